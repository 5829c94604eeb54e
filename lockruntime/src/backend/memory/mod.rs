//! Locks within one process.
//!
//! The algorithm is in `store.rs`, and is the reference for the [contract](super). Each request
//! runs to completion under one mutex, so dropping its future leaves nothing half done.

mod attempts;
mod store;
mod url;

use std::fmt;
use std::future::ready;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use super::export::{Entry, Export, Exported};
use super::{
    AcquireReply, AcquireRequest, Backend, BackendError, BoxFuture, CallerConnection,
    CallerConnections, Capabilities, DurabilityProof, FindConnection, HeartbeatReply,
    HeartbeatRequest, InterruptedList, Inventory, Listing, Notifier, Pending, ReleaseRequest,
    Released, RenewRequest, Renewed, Replaced, Replacement, Replies, Snapshot, WithdrawRequest,
    Withdrawn,
};
use crate::os::clock;
use crate::os::mutex::lock;
pub(crate) use store::Store;

/// An in-memory backend, whose locks only work within one process.
///
/// Clones share their locks, so give each manager a clone if several should use the same locks.
#[derive(Clone, Default)]
pub struct MemoryBackend {
    store: Arc<Mutex<Store>>,
}

impl MemoryBackend {
    /// Creates an empty backend.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Deletes one lock, or all data. Numbers are still never used twice.
    #[cfg(feature = "testing")]
    pub(crate) fn forget(&self, record: Option<&str>) {
        lock(&self.store).forget(record);
    }
}

impl fmt::Debug for MemoryBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MemoryBackend")
    }
}

impl Backend for MemoryBackend {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            across_processes: false,
            fifo: true,
            handoff_messages: true,
            shares: true,
            once: true,
            marks: true,
            ..Capabilities::new()
        }
    }

    fn name(&self) -> String {
        "memory".to_owned()
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        let channel: Arc<str> = channel.into();
        lock(&self.store).listen(&channel, notifier);
        let subscription = Subscription {
            store: Arc::downgrade(&self.store),
            channel,
        };
        Box::pin(async move {
            let _subscription = subscription;
            std::future::pending().await
        })
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        let reply = lock(&self.store).acquire(&request, clock::now());
        Box::pin(ready(reply))
    }

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        for (index, request) in batch.iter().enumerate() {
            let reply = lock(&self.store).heartbeat(request, clock::now());
            replies.report(index, Ok(reply));
        }
        Box::pin(ready(()))
    }

    fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()> {
        for (index, request) in batch.iter().enumerate() {
            let renewed = lock(&self.store).renew(request, clock::now());
            replies.report(index, Ok(renewed));
        }
        Box::pin(ready(()))
    }

    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        let released = lock(&self.store).release(&request, clock::now());
        Box::pin(ready(Ok(released)))
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        let released = lock(&self.store).withdraw(&request, clock::now());
        // a request is executed at once or never, so none is in doubt
        Box::pin(ready(Ok(Withdrawn::new(released, u64::MAX))))
    }

    fn list(&self, listing: Listing) -> BoxFuture<Result<Inventory, BackendError>> {
        let mut listed = lock(&self.store).list(&listing, clock::now());
        listed.sort_by(|a, b| a.key.cmp(&b.key));
        Box::pin(ready(Ok(listed.into())))
    }

    fn list_interrupted(
        &self,
        listing: Listing,
    ) -> BoxFuture<Result<InterruptedList, BackendError>> {
        let mut keys = lock(&self.store).list_interrupted(&listing, clock::now());
        keys.sort_by(|a, b| a.key.cmp(&b.key));
        Box::pin(ready(Ok(keys.into())))
    }

    fn result(
        &self,
        record: &str,
        forget: bool,
    ) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        let left = lock(&self.store).result(record, forget, clock::now());
        Box::pin(ready(Ok(left)))
    }

    fn read_result(&self, record: &str) -> BoxFuture<Result<Option<Entry>, BackendError>> {
        let entry = lock(&self.store).read_result(record, clock::now());
        Box::pin(ready(Ok(entry)))
    }

    fn replace_result(
        &self,
        record: &str,
        replacement: Replacement,
    ) -> BoxFuture<Result<Replaced, BackendError>> {
        let replaced = lock(&self.store).replace_result(record, replacement, clock::now());
        Box::pin(ready(Ok(replaced)))
    }

    fn export_results(&self, export: Export) -> BoxFuture<Result<Exported, BackendError>> {
        let page = lock(&self.store).list_results(&export.listing, clock::now());
        Box::pin(async move {
            // This only fails if the reader has stopped.
            drop(export.pages.send(page).await);
            Ok(Exported::default())
        })
    }

    fn mark(&self, record: &str) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        let left = lock(&self.store).mark(record, clock::now());
        Box::pin(ready(Ok(left)))
    }

    /// Memory is as durable as its process, which is all that it promises.
    fn check_durability(&self, _: &str) -> BoxFuture<Result<DurabilityProof, BackendError>> {
        Box::pin(std::future::ready(Ok(DurabilityProof::new(|_| true))))
    }

    fn check_data_loss(&self) -> BoxFuture<Result<(), BackendError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn confirm_writes(&self) -> BoxFuture<Result<(), BackendError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn caller_connections(&self) -> Option<CallerConnections> {
        Some(CallerConnections(Arc::new(self.clone())))
    }

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        let snapshot = lock(&self.store).snapshot(record, clock::now());
        Box::pin(ready(Ok(snapshot)))
    }
}

/// Callers access the store directly, because it is in the same process.
impl FindConnection for MemoryBackend {
    fn here(&self) -> Option<Arc<dyn CallerConnection>> {
        // with virtual time all requests must go through the watchdog's task
        (!clock::is_virtual()).then(|| Arc::clone(&self.store) as _)
    }

    fn is_stuck(&self, _: clock::Moment) -> bool {
        // Every request has its reply at once.
        false
    }
}

impl CallerConnection for Mutex<Store> {
    fn last_execution(&self, _valid: Duration) -> u64 {
        0
    }

    fn acquire(self: Arc<Self>, request: AcquireRequest, _last: u64) -> Pending<AcquireReply> {
        Pending::Now(lock(&self).acquire(&request, clock::now()))
    }

    fn release(
        self: Arc<Self>,
        request: ReleaseRequest,
    ) -> Pending<Result<Released, BackendError>> {
        Pending::Now(Ok(lock(&self).release(&request, clock::now())))
    }

    fn timed_out(&self) {}
}

/// A channel that a manager listens to, until the manager is gone.
struct Subscription {
    store: Weak<Mutex<Store>>,
    channel: Arc<str>,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        if let Some(store) = self.store.upgrade() {
            lock(&store).stop_listening(&self.channel);
        }
    }
}
