//! The backend. Its table is behind a mutex; in a database, each request would be one transaction on one row.

use std::collections::HashMap;
use std::fmt;
use std::future::{pending, ready};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use lockruntime::backend::{
    AcquireReply, AcquireRequest, Backend, BackendError, BackendErrorKind, BoxFuture, Capabilities,
    Entry, HeartbeatReply, HeartbeatRequest, Notifier, ReleaseRequest, Released, RenewRequest,
    Renewed, Replaced, Replacement, Replies, Snapshot, WithdrawRequest, Withdrawn,
};
use tokio::time::Instant;

use super::row::Row;

/// Clones share their locks.
#[derive(Clone)]
pub(crate) struct Table(Arc<Mutex<Data>>);

struct Data {
    rows: HashMap<String, Row>,
    channels: HashMap<String, Notifier>,
    /// One moment by tokio's clock, which never goes back and which tests can pause, and as the time since 1970.
    start: (Instant, Duration),
}

impl Table {
    pub(crate) fn new() -> Self {
        let since_1970 = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self(Arc::new(Mutex::new(Data {
            rows: HashMap::new(),
            channels: HashMap::new(),
            start: (Instant::now(), since_1970),
        })))
    }

    fn data(&self) -> MutexGuard<'_, Data> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Executes one request atomically.
    fn execute<T>(&self, record: &str, request: impl FnOnce(&mut Row, Duration) -> T) -> T {
        let data = &mut *self.data();
        let now = data.start.1 + data.start.0.elapsed();
        let row = data.rows.entry(record.to_owned()).or_default();
        let reply = request(row, now);
        for (channel, handoff) in row.handoffs.drain(..) {
            if let Some(notifier) = data.channels.get(&*channel) {
                notifier.handoff(handoff);
            }
        }
        // a large table would do this in the background
        data.rows.retain(|_, row| !row.is_over(now));
        reply
    }
}

/// This storage executes each request at once. Over a network, an acquire request must carry the time at which it expires: see
/// `AcquireRequest::valid` and `AcquireReply::last`.
impl Backend for Table {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::new();
        capabilities.fifo = true;
        capabilities.handoff_messages = true;
        capabilities
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        self.data().channels.insert(channel.to_owned(), notifier);
        let listener = Listener(self.clone(), channel.to_owned());
        Box::pin(async move {
            let _listener = listener;
            pending().await
        })
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        let acquired = self.execute(&request.record, |row, now| row.acquire(&request, now));
        Box::pin(ready(AcquireReply::new(Ok(acquired), 0)))
    }

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        for (index, request) in batch.iter().enumerate() {
            let reply = self.execute(&request.record, |row, now| row.heartbeat(request, now));
            replies.report(index, Ok(reply));
        }
        Box::pin(ready(()))
    }

    fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()> {
        for (index, request) in batch.iter().enumerate() {
            let reply = self.execute(&request.record, |row, now| row.renew(request, now));
            replies.report(index, Ok(reply));
        }
        Box::pin(ready(()))
    }

    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        let (ticket, keep) = (request.ticket, request.keep);
        let released = self.execute(&request.record, |row, now| row.leave(ticket, keep, now));
        Box::pin(ready(Ok(released)))
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        let withdrawn = self.execute(&request.record, |row, now| {
            let millis = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
            Withdrawn::new(row.leave(request.ticket, None, now), millis)
        });
        Box::pin(ready(Ok(withdrawn)))
    }

    fn read_result(&self, _: &str) -> BoxFuture<Result<Option<Entry>, BackendError>> {
        Box::pin(ready(Err(has_no_results())))
    }

    fn replace_result(&self, _: &str, _: Replacement) -> BoxFuture<Result<Replaced, BackendError>> {
        Box::pin(ready(Err(has_no_results())))
    }

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        let snapshot = self.execute(record, |row, now| row.snapshot(now));
        Box::pin(ready(Ok(snapshot)))
    }
}

/// An empty reply would tell the caller that its key was never paid.
fn has_no_results() -> BackendError {
    BackendError::new(
        BackendErrorKind::Unsupported,
        "this table stores no results",
    )
}

/// A manager's channel, until the manager ends.
struct Listener(Table, String);

impl Drop for Listener {
    fn drop(&mut self) {
        self.0.data().channels.remove(&self.1);
    }
}

impl fmt::Debug for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Table")
    }
}
