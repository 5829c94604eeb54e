//! Backends that forward to another one: `Arc<dyn Backend>`, and that of `backend_from_url`.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::export::{Entry, Export, Exported, Server};
use super::{
    AcquireReply, AcquireRequest, Backend, BackendError, BoxFuture, CallerConnections,
    Capabilities, DurabilityProof, HeartbeatReply, HeartbeatRequest, InterruptedList, Inventory,
    Listing, Notifier, ReleaseRequest, Released, RenewRequest, Renewed, Replaced, Replacement,
    Replies, ServerInfo, Snapshot, UrlNames, WithdrawRequest, Withdrawn,
};
use crate::health::Health;

/// Every method but `capabilities`, for a type that dereferences to a backend.
macro_rules! forward {
    () => {
        fn name(&self) -> String {
            (**self).name()
        }

        fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
            (**self).run(channel, notifier)
        }

        fn part(&self, record: &str) -> usize {
            (**self).part(record)
        }

        fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
            (**self).acquire(request)
        }

        fn heartbeat(
            &self,
            batch: Vec<HeartbeatRequest>,
            replies: Replies<HeartbeatReply>,
        ) -> BoxFuture<()> {
            (**self).heartbeat(batch, replies)
        }

        fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()> {
            (**self).renew(batch, replies)
        }

        fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
            (**self).release(request)
        }

        fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
            (**self).withdraw(request)
        }

        fn health(&self) -> BoxFuture<Result<Health, BackendError>> {
            (**self).health()
        }

        fn check_durability(
            &self,
            record: &str,
        ) -> BoxFuture<Result<DurabilityProof, BackendError>> {
            (**self).check_durability(record)
        }

        fn migrate(&self) -> BoxFuture<Result<usize, BackendError>> {
            (**self).migrate()
        }

        fn finish(&self) -> BoxFuture<()> {
            (**self).finish()
        }

        fn list(&self, listing: Listing) -> BoxFuture<Result<Inventory, BackendError>> {
            (**self).list(listing)
        }

        fn list_interrupted(
            &self,
            listing: Listing,
        ) -> BoxFuture<Result<InterruptedList, BackendError>> {
            (**self).list_interrupted(listing)
        }

        fn server_info(
            &self,
            listing: Listing,
        ) -> BoxFuture<Result<Vec<ServerInfo>, BackendError>> {
            (**self).server_info(listing)
        }

        fn result(
            &self,
            record: &str,
            forget: bool,
        ) -> BoxFuture<Result<Option<Duration>, BackendError>> {
            (**self).result(record, forget)
        }

        fn read_result(&self, record: &str) -> BoxFuture<Result<Option<Entry>, BackendError>> {
            (**self).read_result(record)
        }

        fn replace_result(
            &self,
            record: &str,
            replacement: Replacement,
        ) -> BoxFuture<Result<Replaced, BackendError>> {
            (**self).replace_result(record, replacement)
        }

        fn confirm_writes(&self) -> BoxFuture<Result<(), BackendError>> {
            (**self).confirm_writes()
        }

        fn describe_servers(&self) -> BoxFuture<Result<Vec<Server>, BackendError>> {
            (**self).describe_servers()
        }

        fn check_hosts(&self) -> BoxFuture<Result<Vec<super::Check>, BackendError>> {
            (**self).check_hosts()
        }

        fn check_data_loss(&self) -> BoxFuture<Result<(), BackendError>> {
            (**self).check_data_loss()
        }

        fn request_declaration(
            &self,
            request: super::declaration::DeclarationRequest,
        ) -> BoxFuture<Result<Option<super::declaration::DeclarationState>, BackendError>> {
            (**self).request_declaration(request)
        }

        fn export_results(&self, export: Export) -> BoxFuture<Result<Exported, BackendError>> {
            (**self).export_results(export)
        }

        fn mark(&self, record: &str) -> BoxFuture<Result<Option<Duration>, BackendError>> {
            (**self).mark(record)
        }

        fn mark_start(&self, record: &str) -> BoxFuture<Result<Option<SystemTime>, BackendError>> {
            (**self).mark_start(record)
        }

        fn caller_connections(&self) -> Option<CallerConnections> {
            (**self).caller_connections()
        }

        fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
            (**self).snapshot(record)
        }
    };
}

#[warn(clippy::missing_trait_methods)]
impl<B: Backend + ?Sized> Backend for Arc<B> {
    fn capabilities(&self) -> Capabilities {
        B::capabilities(self)
    }

    forward!();
}

/// A backend that tells its manager the names in its URL.
pub(crate) struct Named {
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) names: UrlNames,
}

impl Backend for Named {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            url_names: self.names,
            ..self.backend.capabilities()
        }
    }

    forward!();
}

impl Deref for Named {
    type Target = dyn Backend;

    fn deref(&self) -> &Self::Target {
        &*self.backend
    }
}

impl fmt::Debug for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.backend.fmt(f)
    }
}
