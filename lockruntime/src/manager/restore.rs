//! Stores a result or a mark that is known from elsewhere, for `lockctl copy` and `record`.
//!
//! 1. **Each write is an ordinary call with `once`, in reject mode.** So it never waits, and a key
//!    that has a result never gives it the lock.
//! 2. **A call that stores a result has a mark that expires at once**, as in [`super::resolve`]. So
//!    a crash leaves the key as it was.
//! 3. **A late result stays.** Only an attempt with a mark can store its result while we hold the
//!    lock, so a call that finds a mark looks for a result before it releases.
//! 4. **A mark is the call's own**, which it keeps by ending as interrupted. Other marks stay, so
//!    the key is marked until the last one ends.
//!
//! The futures can be dropped at any point, because that releases the lock.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc::Sender;

use super::LockManager;
use super::resolve::OWN_MARK_TTL;
use super::results::Write;
use crate::backend::Listing;
use crate::backend::export::{Entry, Export, Exported, Scope, Server};
use crate::error::{BackendError, LockError};
use crate::key::LockKey;
use crate::os::clock;
use crate::stored::{LARGE_RESULT, MarkLabel, StoredResult};

/// For how long a command that is killed keeps its keys locked. It outlasts the stall that
/// `lockctl` waits for.
const RESTORE_LEASE: Duration = Duration::from_secs(10);

/// What a key had before it was written.
#[derive(Debug)]
pub(crate) enum Found {
    Nothing,
    /// A mark, with its end and its label if those were read.
    Mark(Option<Entry>),
    /// A result, with its bytes if those were read.
    Result(Option<Arc<[u8]>>),
    Locked,
}

impl LockManager {
    /// Reads what a key has, without the bytes of its result, which can be large.
    pub(crate) async fn find_stored(&self, key: &LockKey) -> Result<Found, LockError> {
        if self.result_ttl(key.clone()).await?.is_some() {
            return Ok(Found::Result(None));
        }
        self.fetch_stored(key).await
    }

    /// Reads what a key has, with the bytes of its result.
    pub(crate) async fn fetch_stored(&self, key: &LockKey) -> Result<Found, LockError> {
        let entry = self.read_entry(key).await?;
        if let Some(result) = entry.as_ref().and_then(Entry::to_result) {
            return Ok(Found::Result(Some(result.text)));
        }
        Ok(match entry {
            Some(mark) if mark.is_running => Found::Locked,
            _ if self.is_held(key).await? => Found::Locked,
            Some(mark) => Found::Mark(Some(mark)),
            None => Found::Nothing,
        })
    }

    /// Stores a result, unless the key has one or is locked.
    ///
    /// A backend that keeps refusing a large result gets it without its value, so read that back.
    pub(crate) async fn restore_result(
        &self,
        key: &LockKey,
        text: &Arc<[u8]>,
        ttl: Duration,
    ) -> Result<Found, LockError> {
        let started = clock::now();
        // Invariant 2.
        let mut write = Write::new("restore", OWN_MARK_TTL);
        // Each refusal of a large value closes the connection, until the watchdog leaves the value
        // out. That would fail the next keys, and the caller couldn't tell what was stored.
        write.grace = (text.len() > LARGE_RESULT).then_some(RESTORE_LEASE);
        let result = StoredResult {
            text: Arc::clone(text),
            keep: ttl,
        };
        self.restore(key, write, |write| write.succeed(Some(result), started))
            .await
    }

    /// Stores a mark, unless the key has a result or is locked.
    pub(crate) async fn restore_mark(
        &self,
        key: &LockKey,
        ttl: Duration,
        label: MarkLabel,
    ) -> Result<Found, LockError> {
        let started = clock::now();
        // Invariant 4.
        let write = Write::new("restore", ttl);
        write.call.set_label(label);
        self.restore(key, write, |write| write.interrupt(started))
            .await
    }

    async fn restore(
        &self,
        key: &LockKey,
        mut write: Write,
        make: impl FnOnce(&Write),
    ) -> Result<Found, LockError> {
        write.lease = Some(RESTORE_LEASE);
        let function = async {
            let mut found = Found::Nothing;
            if write.call.found_mark() {
                // Invariant 3.
                if self.result_ttl(key.clone()).await?.is_some() {
                    return Ok(None);
                }
                found = Found::Mark(None);
            }
            make(&write);
            Ok(Some(found))
        };
        // Invariant 1.
        match self.run_write(key, &write, function).await? {
            Ok(Some(found)) => Ok(found),
            Err(LockError::Busy { .. }) => Ok(Found::Locked),
            Err(LockError::AlreadyDone { value, .. }) => Ok(Found::Result(Some(value.into_text()))),
            Ok(None) | Err(LockError::NoResult { .. }) => {
                Ok(match self.fetch_stored(key).await? {
                    found @ Found::Result(_) => found,
                    Found::Nothing | Found::Mark(_) | Found::Locked => Found::Locked,
                })
            }
            Err(error) => Err(error),
        }
    }

    /// Waits until a failover would keep all that the backend has stored.
    pub(crate) async fn confirm_writes(&self) -> Result<(), BackendError> {
        let watchdog = self.watchdog();
        watchdog.call(|backend| backend.confirm_writes()).await
    }

    /// Describes the servers that store results.
    pub(crate) async fn describe_servers(&self) -> Result<Vec<Server>, BackendError> {
        self.watchdog()
            .call(|backend| backend.describe_servers())
            .await
    }

    /// Sends the entries of `listing` to `pages`.
    pub(crate) async fn export(
        &self,
        listing: Listing,
        scope: Scope,
        pages: Sender<Vec<Entry>>,
    ) -> Result<Exported, BackendError> {
        let export = Export {
            listing,
            scope,
            pages,
        };
        self.watchdog()
            .call(move |backend| backend.export_results(export))
            .await
    }
}
