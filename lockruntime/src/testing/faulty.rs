//! Any backend, with the faults of a test.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::backend::export::{Entry, Export, Exported};
use crate::backend::{
    AcquireReply, AcquireRequest, Backend, BackendError, BackendErrorKind, BoxFuture, Capabilities,
    DurabilityProof, HeartbeatReply, HeartbeatRequest, InterruptedList, Inventory, Listing,
    Notification, Notifier, ReleaseRequest, Released, RenewRequest, Renewed, Replaced, Replacement,
    Replies, ServerInfo, Snapshot, WithdrawRequest, Withdrawn,
};
use crate::health::Health;
use crate::os::clock;
use crate::os::mutex::lock;

/// How long an operator's request may take.
const INSPECTION: Duration = Duration::from_secs(1);

/// What goes wrong at the moment.
#[derive(Clone, Copy, Debug, Default)]
struct Faulty {
    cut: bool,
    loses_replies: bool,
    slow: Duration,
    loses_handoffs: bool,
}

/// The faults between one process and the storage.
#[derive(Debug, Default)]
struct Faults {
    now: Mutex<Faulty>,
    notifier: Mutex<Option<Notifier>>,
}

impl Faults {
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
            false => "simulated fault: the backend is disconnected",
            true => "simulated fault: the backend's reply was lost",
        };
        Self::new(BackendErrorKind::Timeout, message)
    }
}

/// Wraps one manager's backend to inject faults.
///
/// Clones share their faults, so give one clone to the manager and keep another to control them.
///
/// ```
/// use lockruntime::LockManager;
/// use lockruntime::backend::memory::MemoryBackend;
/// use lockruntime::testing::FaultyBackend;
///
/// let backend = FaultyBackend::new(MemoryBackend::new());
/// let locks = LockManager::builder().backend(backend.clone()).build()?;
/// backend.cut();
/// # Ok::<(), lockruntime::ConfigError>(())
/// ```
#[derive(Clone, Debug)]
pub struct FaultyBackend {
    inner: Arc<dyn Backend>,
    faults: Arc<Faults>,
}

impl FaultyBackend {
    /// Wraps `backend`, with no faults enabled.
    pub fn new(backend: impl Backend) -> Self {
        Self {
            inner: Arc::new(backend),
            faults: Arc::default(),
        }
    }

    /// Simulates a network partition: every request times out without being executed.
    pub fn cut(&self) {
        lock(&self.faults.now).cut = true;
    }

    /// Drops all replies, so every request is executed but times out.
    pub fn lose_replies(&self) {
        lock(&self.faults.now).loses_replies = true;
    }

    /// Delays every request by `time`. If that reaches a request's timeout, the request isn't
    /// executed.
    pub fn slow_down(&self, time: Duration) {
        lock(&self.faults.now).slow = time;
    }

    /// Drops the handoff messages that tell a waiting call that it has the lock.
    pub fn lose_handoffs(&self) {
        lock(&self.faults.now).loses_handoffs = true;
    }

    /// Clears all faults, and tells the manager that it has reconnected.
    pub fn heal(&self) {
        *lock(&self.faults.now) = Faulty::default();
        if let Some(notifier) = &*lock(&self.faults.notifier) {
            notifier.reconnected();
        }
    }

    /// Sends one request.
    fn call<T: Send + 'static>(
        &self,
        limit: Duration,
        call: impl FnOnce(&dyn Backend) -> BoxFuture<Result<T, BackendError>> + Send + 'static,
    ) -> BoxFuture<Result<T, BackendError>> {
        let Self { inner, faults } = self.clone();
        Box::pin(async move { faults.through(limit, async { call(&*inner).await }).await? })
    }

    /// Sends a batch of requests. A request without a reported reply counts as timed out.
    fn batch<T: Send + 'static>(
        &self,
        limit: Option<Duration>,
        replies: Replies<T>,
        send: impl FnOnce(&dyn Backend, Replies<T>) -> BoxFuture<()> + Send + 'static,
    ) -> BoxFuture<()> {
        let Self { inner, faults } = self.clone();
        Box::pin(async move {
            let received = Arc::new(Mutex::new(Vec::new()));
            let keeps = Arc::clone(&received);
            let keep = Replies::new(move |index, reply| lock(&keeps).push((index, reply)));
            let call = async { send(&*inner, keep).await };
            if (faults.through(limit.unwrap_or_default(), call).await).is_ok() {
                let mut received = lock(&received);
                for (index, reply) in received.drain(..) {
                    replies.report(index, reply);
                }
            }
        })
    }
}

impl Backend for FaultyBackend {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn name(&self) -> String {
        self.inner.name()
    }

    fn part(&self, record: &str) -> usize {
        self.inner.part(record)
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        *lock(&self.faults.notifier) = Some(notifier.clone());
        let faults = Arc::clone(&self.faults);
        let received = notifier.filter_map(move |notification| {
            let now = *lock(&faults.now);
            let is_handoff = matches!(notification, Notification::Handoff(_));
            let is_lost = is_handoff && (now.cut || now.loses_handoffs);
            (!is_lost).then_some(notification)
        });
        self.inner.run(channel, received)
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        let Self { inner, faults } = self.clone();
        Box::pin(async move {
            let (valid, mut last) = (request.valid, 0);
            let call = async {
                let reply = inner.acquire(request).await;
                // once the request was executed, any withdrawal undoes it
                last = reply.last.max(1);
                reply
            };
            let reply = faults.through(valid, call).await;
            reply.unwrap_or_else(|no| AcquireReply::new(Err(no.into()), last))
        })
    }

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        let limit = batch.iter().map(|request| request.timeout).max();
        self.batch(limit, replies, |inner, replies| {
            inner.heartbeat(batch, replies)
        })
    }

    fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()> {
        let limit = batch.iter().map(|renew| renew.timeout).max();
        self.batch(limit, replies, |inner, replies| inner.renew(batch, replies))
    }

    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        self.call(request.timeout, |inner| inner.release(request))
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        self.call(request.timeout, |inner| inner.withdraw(request))
    }

    fn health(&self) -> BoxFuture<Result<Health, BackendError>> {
        self.call(INSPECTION, |inner| inner.health())
    }

    fn check_durability(&self, record: &str) -> BoxFuture<Result<DurabilityProof, BackendError>> {
        self.inner.check_durability(record)
    }

    fn confirm_writes(&self) -> BoxFuture<Result<(), BackendError>> {
        self.inner.confirm_writes()
    }

    fn check_data_loss(&self) -> BoxFuture<Result<(), BackendError>> {
        self.call(INSPECTION, |inner| inner.check_data_loss())
    }

    fn migrate(&self) -> BoxFuture<Result<usize, BackendError>> {
        self.inner.migrate()
    }

    fn finish(&self) -> BoxFuture<()> {
        self.inner.finish()
    }

    fn server_info(&self, listing: Listing) -> BoxFuture<Result<Vec<ServerInfo>, BackendError>> {
        self.call(INSPECTION, |inner| inner.server_info(listing))
    }

    fn list(&self, listing: Listing) -> BoxFuture<Result<Inventory, BackendError>> {
        self.call(INSPECTION, |inner| inner.list(listing))
    }

    fn list_interrupted(
        &self,
        listing: Listing,
    ) -> BoxFuture<Result<InterruptedList, BackendError>> {
        self.call(INSPECTION, |inner| inner.list_interrupted(listing))
    }

    fn result(
        &self,
        record: &str,
        forget: bool,
    ) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        let record = record.to_owned();
        self.call(INSPECTION, move |inner| inner.result(&record, forget))
    }

    fn read_result(&self, record: &str) -> BoxFuture<Result<Option<Entry>, BackendError>> {
        let record = record.to_owned();
        self.call(INSPECTION, move |inner| inner.read_result(&record))
    }

    fn replace_result(
        &self,
        record: &str,
        replacement: Replacement,
    ) -> BoxFuture<Result<Replaced, BackendError>> {
        let record = record.to_owned();
        self.call(INSPECTION, move |inner| {
            inner.replace_result(&record, replacement)
        })
    }

    fn export_results(&self, export: Export) -> BoxFuture<Result<Exported, BackendError>> {
        self.call(INSPECTION, |inner| inner.export_results(export))
    }

    fn mark(&self, record: &str) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        let record = record.to_owned();
        self.call(INSPECTION, move |inner| inner.mark(&record))
    }

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        let record = record.to_owned();
        self.call(INSPECTION, move |inner| inner.snapshot(&record))
    }
}
