//! `none://`: no storage, for a service whose locks are all [within its transactions](crate::guide::within).

use std::future::{pending, ready};
use std::time::Duration;

use super::{
    AcquireReply, AcquireRequest, Backend, BackendError, BackendErrorKind, BoxFuture, Capabilities,
    Entry, HeartbeatReply, HeartbeatRequest, InterruptedList, Listing, Notifier, ReleaseRequest,
    Released, RenewRequest, Renewed, Replaced, Replacement, Replies, Snapshot, WithdrawRequest,
    Withdrawn, refuse_results,
};
use crate::error::ConfigError;
use crate::net::lock_url::{self, LockUrl};

/// Refuses every lock, so it never has anything to renew or release.
#[derive(Debug)]
pub(crate) struct NoStorage;

impl NoStorage {
    pub(crate) fn from_url(url: &LockUrl) -> Result<Self, ConfigError> {
        url.check()?;
        match url.parameters.first() {
            Some((name, _)) => Err(lock_url::unknown_parameter(
                name,
                &[],
                url.has_slipped_password(),
            )),
            None => Ok(Self),
        }
    }
}

impl Backend for NoStorage {
    /// With these, a call gets as far as the error that says what to do.
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            shares: true,
            once: true,
            marks: true,
            ..Capabilities::new()
        }
    }

    fn name(&self) -> String {
        "none".to_owned()
    }

    fn run(&self, _: &str, _: Notifier) -> BoxFuture<()> {
        Box::pin(pending())
    }

    fn acquire(&self, _: AcquireRequest) -> BoxFuture<AcquireReply> {
        let message = "this manager has no backend, so it only supports calls with `within`; add \
                       `within = tx`, or build the manager with a backend URL";
        let error = BackendError::new(BackendErrorKind::Unsupported, message).unsent();
        Box::pin(ready(AcquireReply::new(Err(error), 0)))
    }

    fn heartbeat(&self, _: Vec<HeartbeatRequest>, _: Replies<HeartbeatReply>) -> BoxFuture<()> {
        Box::pin(ready(()))
    }

    fn renew(&self, _: Vec<RenewRequest>, _: Replies<Renewed>) -> BoxFuture<()> {
        Box::pin(ready(()))
    }

    fn release(&self, _: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        Box::pin(ready(Ok(Released::NotHeld)))
    }

    fn withdraw(&self, _: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        Box::pin(ready(Ok(Withdrawn::new(Released::NotHeld, u64::MAX))))
    }

    fn list_interrupted(&self, _: Listing) -> BoxFuture<Result<InterruptedList, BackendError>> {
        let message = "none:// has no backend, so it has no marks of interrupted attempts to \
                       list; use the backend URL of the service that has them";
        let error = BackendError::new(BackendErrorKind::Unsupported, message);
        Box::pin(ready(Err(error)))
    }

    fn mark(&self, _: &str) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        Box::pin(ready(Ok(None)))
    }

    fn result(&self, _: &str, _: bool) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        Box::pin(ready(Ok(None)))
    }

    fn read_result(&self, _: &str) -> BoxFuture<Result<Option<Entry>, BackendError>> {
        refuse_results()
    }

    fn replace_result(&self, _: &str, _: Replacement) -> BoxFuture<Result<Replaced, BackendError>> {
        refuse_results()
    }

    fn snapshot(&self, _: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        Box::pin(ready(Ok(Snapshot::default())))
    }
}
