//! The memory backend with the faults of a test.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::backend::memory::MemoryBackend;
use crate::backend::{
    AcquireReply, AcquireRequest, Backend, BackendError, BackendErrorKind, BoxFuture, Capabilities,
    HeartbeatReply, HeartbeatRequest, Inventory, Listing, Notification, Notifier, ReleaseRequest,
    Released, RenewRequest, Renewed, Replies, Snapshot, WithdrawRequest, Withdrawn,
};
use crate::clock;
use crate::mutex::lock;

/// How long an operator's request may take.
const INSPECTION: Duration = Duration::from_secs(1);

/// What goes wrong at the moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Faulty {
    pub(super) cut: bool,
    pub(super) loses_replies: bool,
    pub(super) slow: Duration,
    pub(super) loses_handoffs: bool,
}

/// The faults between one process and the storage.
#[derive(Debug, Default)]
pub(super) struct Faults {
    pub(super) now: Mutex<Faulty>,
    notifier: Mutex<Option<Notifier>>,
}

impl Faults {
    pub(super) fn heal(&self) {
        *lock(&self.now) = Faulty::default();
        if let Some(notifier) = &*lock(&self.notifier) {
            notifier.reconnected();
        }
    }

    /// Calls the storage, unless a fault prevents that. Without a reply within `limit`, returns whether the call was executed.
    async fn through<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = T>,
    ) -> Result<T, ReplyFault> {
        let Faulty { cut, slow, .. } = *lock(&self.now);
        if cut || slow >= limit {
            clock::sleep(limit).await;
            return Err(ReplyFault { executed: false });
        }
        clock::sleep(slow).await;
        let reply = call.await;
        if lock(&self.now).loses_replies {
            clock::sleep(limit - slow).await;
            return Err(ReplyFault { executed: true });
        }
        Ok(reply)
    }
}

struct ReplyFault {
    executed: bool,
}

impl From<ReplyFault> for BackendError {
    fn from(no: ReplyFault) -> Self {
        let message = match no.executed {
            false => "the test has cut the connection to the storage",
            true => "the test has lost the storage's reply",
        };
        Self::new(BackendErrorKind::Timeout, message)
    }
}

/// The storage as one process sees it.
#[derive(Clone, Debug)]
pub(super) struct Storage {
    memory: MemoryBackend,
    faults: Arc<Faults>,
}

impl Storage {
    pub(super) fn new(memory: MemoryBackend, faults: Arc<Faults>) -> Self {
        Self { memory, faults }
    }

    /// Sends one request.
    fn call<T: Send + 'static>(
        &self,
        limit: Duration,
        call: impl FnOnce(&MemoryBackend) -> BoxFuture<Result<T, BackendError>> + Send + 'static,
    ) -> BoxFuture<Result<T, BackendError>> {
        let Self { memory, faults } = self.clone();
        Box::pin(async move { faults.through(limit, async { call(&memory).await }).await? })
    }

    /// Sends a batch of requests. A request without a reported reply counts as timed out.
    fn batch<T: Send + 'static>(
        &self,
        limit: Option<Duration>,
        replies: Replies<T>,
        send: impl FnOnce(&MemoryBackend, Replies<T>) -> BoxFuture<()> + Send + 'static,
    ) -> BoxFuture<()> {
        let Self { memory, faults } = self.clone();
        Box::pin(async move {
            let received = Arc::new(Mutex::new(Vec::new()));
            let keeps = Arc::clone(&received);
            let keep = Replies::new(move |index, reply| lock(&keeps).push((index, reply)));
            let call = async { send(&memory, keep).await };
            if (faults.through(limit.unwrap_or_default(), call).await).is_ok() {
                let mut received = lock(&received);
                for (index, reply) in received.drain(..) {
                    replies.report(index, reply);
                }
            }
        })
    }
}

impl Backend for Storage {
    fn capabilities(&self) -> Capabilities {
        self.memory.capabilities()
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        *lock(&self.faults.notifier) = Some(notifier.clone());
        let faults = Arc::clone(&self.faults);
        let received = Notifier::new(move |notification| {
            let now = *lock(&faults.now);
            let is_handoff = matches!(notification, Notification::Handoff(_));
            if !(is_handoff && (now.cut || now.loses_handoffs)) {
                notifier.notify(notification);
            }
        });
        self.memory.run(channel, received)
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        let Self { memory, faults } = self.clone();
        Box::pin(async move {
            let reply = faults.through(request.valid, async { memory.acquire(request).await });
            reply.await.unwrap_or_else(|no| {
                // a request is executed at once or never, so any later withdrawal undoes it
                let last = u64::from(no.executed);
                AcquireReply::new(Err(no.into()), last)
            })
        })
    }

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        let limit = batch.iter().map(|request| request.timeout).max();
        self.batch(limit, replies, |memory, replies| {
            memory.heartbeat(batch, replies)
        })
    }

    fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()> {
        let limit = batch.iter().map(|renew| renew.timeout).max();
        self.batch(limit, replies, |memory, replies| {
            memory.renew(batch, replies)
        })
    }

    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        self.call(request.timeout, |memory| memory.release(request))
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        self.call(request.timeout, |memory| memory.withdraw(request))
    }

    fn list(&self, listing: Listing) -> BoxFuture<Result<Inventory, BackendError>> {
        self.call(INSPECTION, |memory| memory.list(listing))
    }

    fn result(
        &self,
        record: &str,
        forget: bool,
    ) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        let record = record.to_owned();
        self.call(INSPECTION, move |memory| memory.result(&record, forget))
    }

    fn mark(&self, record: &str) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        let record = record.to_owned();
        self.call(INSPECTION, move |memory| memory.mark(&record))
    }

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        let record = record.to_owned();
        self.call(INSPECTION, move |memory| memory.snapshot(&record))
    }
}
