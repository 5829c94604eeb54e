//! Any backend, with obstacles between a function's end and the storing of its result.

use std::sync::{Arc, Mutex};

use lockruntime::backend::{
    AcquireReply, AcquireRequest, Backend, BoxFuture, Capabilities, Entry, HeartbeatReply,
    HeartbeatRequest, Notifier, ReleaseRequest, Released, RenewRequest, Renewed, Replaced,
    Replacement, Replies, Snapshot, WithdrawRequest, Withdrawn,
};
use lockruntime::{BackendError, BackendErrorKind};

use crate::timing;

#[derive(Debug, Default)]
pub(crate) struct Obstacles {
    /// The release of a result of more bytes than this fails with this error.
    pub(crate) refuses: Option<(usize, BackendErrorKind)>,
    pub(crate) loses_renewals: bool,
    /// How many bytes of results are under way, and the most so far.
    under_way: usize,
    pub(crate) most_under_way: usize,
}

#[derive(Debug)]
pub(crate) struct Obstructed {
    pub(crate) inner: Arc<dyn Backend>,
    pub(crate) obstacles: Arc<Mutex<Obstacles>>,
}

impl Backend for Obstructed {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        self.inner.run(channel, notifier)
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        self.inner.acquire(request)
    }

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        self.inner.heartbeat(batch, replies)
    }

    fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()> {
        if self.obstacles.lock().unwrap().loses_renewals {
            return Box::pin(async {});
        }
        self.inner.renew(batch, replies)
    }

    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        let (inner, obstacles) = (Arc::clone(&self.inner), Arc::clone(&self.obstacles));
        let size = (request.result.as_ref()).map_or(0, |result| result.text.len());
        Box::pin(async move {
            let refuses = {
                let mut obstacles = obstacles.lock().unwrap();
                obstacles.under_way += size;
                obstacles.most_under_way = obstacles.most_under_way.max(obstacles.under_way);
                obstacles.refuses.filter(|(most, _)| size > *most)
            };
            timing::pass(timing::TICK).await;
            let reply = match refuses {
                Some((_, kind)) => Err(BackendError::new(kind, "the case keeps the result out")),
                None => inner.release(request).await,
            };
            obstacles.lock().unwrap().under_way -= size;
            reply
        })
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        self.inner.withdraw(request)
    }

    fn read_result(&self, record: &str) -> BoxFuture<Result<Option<Entry>, BackendError>> {
        self.inner.read_result(record)
    }

    fn replace_result(
        &self,
        record: &str,
        replacement: Replacement,
    ) -> BoxFuture<Result<Replaced, BackendError>> {
        self.inner.replace_result(record, replacement)
    }

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        self.inner.snapshot(record)
    }
}
