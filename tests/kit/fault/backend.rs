//! A backend whose storage can be made unreachable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lockruntime::backend::{
    AcquireReply, AcquireRequest, Backend, BackendError, BackendErrorKind, BoxFuture, Capabilities,
    Entry, HeartbeatReply, HeartbeatRequest, InterruptedList, Listing, Notifier, ReleaseRequest,
    Released, RenewRequest, Renewed, Replaced, Replacement, Replies, Snapshot, WithdrawRequest,
    Withdrawn,
};
use tokio::sync::watch;

/// Any backend, behind a connection that can be cut. While it is cut, no request reaches the storage, and there are no replies.
#[derive(Clone, Debug)]
pub struct FaultyBackend<B> {
    inner: B,
    cut: watch::Sender<bool>,
    congested: Option<&'static str>,
    loses_reply: Arc<AtomicBool>,
    is_refusing: fn() -> bool,
}

impl<B: Backend + Clone> FaultyBackend<B> {
    /// A working one.
    pub fn around(inner: B) -> Self {
        Self {
            inner,
            cut: watch::Sender::new(false),
            congested: None,
            loses_reply: Arc::default(),
            is_refusing: || false,
        }
    }

    /// Acquire requests for keys that contain this text never get a reply, and all handoff messages are lost.
    #[must_use]
    pub fn congested_by(mut self, keys: &'static str) -> Self {
        self.congested = Some(keys);
        self
    }

    /// Acquire requests fail at once while `is_refusing` returns true, as on a closed connection.
    #[must_use]
    pub fn refusing_while(mut self, is_refusing: fn() -> bool) -> Self {
        self.is_refusing = is_refusing;
        self
    }

    /// The next acquire request is executed, but reported as timed out.
    pub fn lose_next_reply(&self) {
        self.loses_reply.store(true, Ordering::Relaxed);
    }

    /// Makes the storage unreachable.
    pub fn cut(&self) {
        self.cut.send_replace(true);
    }

    /// Makes the storage reachable again.
    pub fn heal(&self) {
        self.cut.send_replace(false);
    }

    /// Returns an error after `timeout` if the storage is unreachable.
    fn reach(
        &self,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), BackendError>> + Send + 'static {
        let cut = *self.cut.borrow();
        async move {
            if !cut {
                return Ok(());
            }
            tokio::time::sleep(timeout).await;
            Err(BackendError::new(
                BackendErrorKind::Timeout,
                "the test has put the storage out of reach",
            ))
        }
    }
}

impl<B: Backend + Clone> Backend for FaultyBackend<B> {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        let channel = self.congested.map_or(channel, |_| "another channel");
        self.inner.run(channel, notifier)
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        if self
            .congested
            .is_some_and(|keys| request.record.contains(keys))
        {
            return Box::pin(std::future::pending());
        }
        if (self.is_refusing)() {
            let error = BackendError::new(BackendErrorKind::NotReady, "the test refuses it");
            return Box::pin(std::future::ready(AcquireReply::new(Err(error), 0)));
        }
        let (reach, inner) = (self.reach(request.valid), self.inner.clone());
        let loses_reply = self.loses_reply.swap(false, Ordering::Relaxed);
        Box::pin(async move {
            match reach.await {
                Ok(()) if loses_reply => {
                    drop(inner.acquire(request).await);
                    let lost = BackendError::new(BackendErrorKind::Timeout, "the reply was lost");
                    AcquireReply::new(Err(lost), 1)
                }
                Ok(()) => inner.acquire(request).await,
                Err(error) => AcquireReply::new(Err(error), 0),
            }
        })
    }

    // a request that is never reported counts as timed out

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        let timeout = batch.iter().map(|request| request.timeout).max();
        let (reach, inner) = (self.reach(timeout.unwrap_or_default()), self.inner.clone());
        Box::pin(async move {
            if reach.await.is_ok() {
                inner.heartbeat(batch, replies).await;
            }
        })
    }

    fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()> {
        let timeout = batch.iter().map(|request| request.timeout).max();
        let (reach, inner) = (self.reach(timeout.unwrap_or_default()), self.inner.clone());
        Box::pin(async move {
            if reach.await.is_ok() {
                inner.renew(batch, replies).await;
            }
        })
    }

    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        let (reach, inner) = (self.reach(request.timeout), self.inner.clone());
        Box::pin(async move {
            reach.await?;
            inner.release(request).await
        })
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        let (reach, inner) = (self.reach(request.timeout), self.inner.clone());
        Box::pin(async move {
            reach.await?;
            inner.withdraw(request).await
        })
    }

    fn list_interrupted(
        &self,
        listing: Listing,
    ) -> BoxFuture<Result<InterruptedList, BackendError>> {
        let reach = self.reach(Duration::ZERO);
        let inner = self.inner.clone();
        Box::pin(async move {
            reach.await?;
            inner.list_interrupted(listing).await
        })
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
        let (reach, inner, record) = (
            self.reach(Duration::ZERO),
            self.inner.clone(),
            record.to_owned(),
        );
        Box::pin(async move {
            reach.await?;
            inner.snapshot(&record).await
        })
    }
}
