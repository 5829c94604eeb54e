//! Sends requests to a backend without a manager, so that a case chooses their order.

use std::cell::Cell;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lockruntime::backend::{
    AcquireReply, AcquireRequest, Acquired, Backend, BoxFuture, Handoff, HeartbeatReply,
    HeartbeatRequest, Notification, Notifier, ProcessId, ReleaseRequest, Released, RenewRequest,
    Renewed, Replies, WithdrawRequest,
};
use lockruntime::{BackendError, BackendErrorKind, FencingToken, OwnerToken};
use tokio::task::JoinHandle;

use crate::scene::{APP, Scene};
use crate::timing::{self, LONG, TIMEOUT};

/// A lease that a case only waits to end.
pub(crate) const BRIEF: Duration = Duration::from_millis(100);

/// One process with its backend. Each method panics if the backend returns an error.
pub(crate) struct Process {
    pub(crate) backend: Arc<dyn Backend>,
    id: ProcessId,
    record: String,
    channel: String,
    handoffs: Arc<Mutex<Vec<Handoff>>>,
    work: JoinHandle<()>,
    has_reply: Cell<bool>,
}

impl Scene {
    pub(crate) fn process(&self) -> Process {
        self.process_on(self.storage.backend())
    }

    pub(crate) fn process_on(&self, backend: Arc<dyn Backend>) -> Process {
        let (id, environment) = (ProcessId::random(), &self.environment);
        let channel = format!("lib_lock_wake:{APP}:{environment}:{id}");
        let handoffs = Arc::<Mutex<Vec<_>>>::default();
        let received = Arc::clone(&handoffs);
        let notifier = Notifier::new(move |notification| {
            if let Notification::Handoff(handoff) = notification {
                received.lock().unwrap().push(handoff);
            }
        });
        Process {
            // on the thread of the requests, as in a watchdog
            work: tokio::task::spawn_local(backend.run(&channel, notifier)),
            record: format!("lib_lock:{APP}:{environment}:{}", self.key),
            backend,
            id,
            channel,
            handoffs,
            has_reply: Cell::new(false),
        }
    }

    /// Asks the backend itself, because `result` doesn't show a mark beside a result.
    pub(crate) async fn read_stored_mark(&self) -> Option<Duration> {
        let process = self.process();
        loop {
            match process.backend.mark(&process.record).await {
                Ok(mark) => return mark,
                Err(error) => assert!(error.kind().is_transient(), "{error}"),
            }
            timing::pass(timing::TICK).await;
        }
    }

    pub(crate) async fn assert_no_mark(&self) {
        assert_eq!(self.read_stored_mark().await, None);
    }

    /// Checks who holds the key.
    pub(crate) async fn assert_holder(&self, ticket: &AcquireRequest, token: FencingToken) {
        let held = self.held().await;
        assert_eq!((held.owner, held.token), (ticket.ticket, token));
    }

    pub(crate) async fn until_expired(&self) {
        self.until("the lease ends", |snapshot| snapshot.held.is_none())
            .await;
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.work.abort();
    }
}

impl Process {
    /// The request of a new ticket in queue mode. None of its times runs out during a case.
    pub(crate) fn ticket(&self) -> AcquireRequest {
        self.ticket_with(|_| {})
    }

    pub(crate) fn ticket_with(&self, change: impl FnOnce(&mut AcquireRequest)) -> AcquireRequest {
        let mut request =
            AcquireRequest::new(&self.record, OwnerToken::new(self.id), &self.channel);
        (request.lease, request.presence_timeout) = (LONG, LONG);
        request.valid = TIMEOUT / 2;
        request.holder.host_name = "conformance".into();
        change(&mut request);
        request
    }

    pub(crate) async fn acquire(&self, ticket: &AcquireRequest) -> Acquired {
        self.acquire_with_mark(ticket).await.0
    }

    /// Also returns whether the key has the mark of an interrupted attempt.
    pub(crate) async fn acquire_with_mark(&self, ticket: &AcquireRequest) -> (Acquired, bool) {
        let reply = self.acquire_whole(ticket).await;
        (reply.outcome.unwrap(), reply.interrupted)
    }

    /// Returns the whole of a successful reply.
    pub(crate) async fn acquire_whole(&self, ticket: &AcquireRequest) -> AcquireReply {
        self.once_connected(async || {
            let mut reply = self.backend.acquire(ticket.clone()).await;
            reply.outcome = Ok(reply.outcome?);
            Ok(reply)
        })
        .await
    }

    /// Acquires, and checks that the ticket holds the lock.
    pub(crate) async fn holds(&self, ticket: &AcquireRequest) -> FencingToken {
        let acquired = self.acquire(ticket).await;
        let Acquired::Held { token, lease } = acquired else {
            panic!("the ticket should hold the lock: {acquired:?}")
        };
        assert!(lease <= ticket.lease && token.get() > 0, "{acquired:?}");
        token
    }

    /// Acquires, and checks that the ticket waits. Returns its arrival number and its rank.
    pub(crate) async fn waits(&self, ticket: &AcquireRequest) -> (u64, u64) {
        let acquired = self.acquire(ticket).await;
        let Acquired::Queued { number, rank, .. } = acquired else {
            panic!("the ticket should wait: {acquired:?}")
        };
        (number, rank)
    }

    pub(crate) async fn release(&self, ticket: &AcquireRequest) -> Released {
        self.release_with(ticket, |_| {}).await
    }

    pub(crate) async fn release_with(
        &self,
        ticket: &AcquireRequest,
        change: impl FnOnce(&mut ReleaseRequest),
    ) -> Released {
        let mut request = ReleaseRequest::of(ticket);
        change(&mut request);
        self.once_connected(async || self.backend.release(request.clone()).await)
            .await
    }

    pub(crate) async fn withdraw(&self, ticket: &AcquireRequest) -> Released {
        let send = async || self.backend.withdraw(WithdrawRequest::of(ticket)).await;
        self.once_connected(send).await.released
    }

    /// Withdraws as a manager does after an acquire request without a reply: until that request can't be executed any more.
    pub(crate) async fn withdraw_after(&self, ticket: &AcquireRequest, last: u64) {
        timing::until("the storage's clock is past the request", async || {
            let withdrawn = self.backend.withdraw(WithdrawRequest::of(ticket)).await;
            withdrawn.is_ok_and(|withdrawn| withdrawn.now > last)
        })
        .await;
    }

    pub(crate) async fn renew(&self, ticket: &AcquireRequest, token: FencingToken) -> Renewed {
        self.renew_all(vec![RenewRequest::of(ticket, token)]).await[0]
    }

    pub(crate) async fn renew_all(&self, batch: Vec<RenewRequest>) -> Vec<Renewed> {
        let send = |replies| self.backend.renew(batch.clone(), replies);
        self.once_connected(async || replies(batch.len(), send).await)
            .await
    }

    pub(crate) async fn heartbeat(&self, ticket: &AcquireRequest) -> HeartbeatReply {
        self.heartbeat_all(vec![HeartbeatRequest::of(ticket)]).await[0]
    }

    pub(crate) async fn heartbeat_all(&self, batch: Vec<HeartbeatRequest>) -> Vec<HeartbeatReply> {
        let send = |replies| self.backend.heartbeat(batch.clone(), replies);
        self.once_connected(async || replies(batch.len(), send).await)
            .await
    }

    /// The handoff message for this ticket, if one has arrived.
    pub(crate) fn handoff(&self, ticket: &AcquireRequest) -> Option<Handoff> {
        let handoffs = self.handoffs.lock().unwrap();
        (handoffs.iter().copied()).find(|handoff| handoff.ticket == ticket.ticket)
    }

    /// Sends a request, and does so again while there is no connection, as a manager does. Connecting takes long on a busy machine. A
    /// quorum with only some of its first connections says `NoQuorum`.
    async fn once_connected<T>(&self, send: impl AsyncFn() -> Result<T, BackendError>) -> T {
        let connects = |error: &BackendError| {
            error.kind() == BackendErrorKind::Unreachable
                || (error.kind() == BackendErrorKind::NoQuorum && !self.has_reply.get())
        };
        let sending = async {
            loop {
                match send().await {
                    Err(error) if connects(&error) => timing::pass(timing::TICK).await,
                    reply => return reply.unwrap(),
                }
            }
        };
        let reply = timing::soon("the storage can be reached", sending).await;
        self.has_reply.set(true);
        reply
    }
}

/// The last reply to each request of a batch.
async fn replies<T: Send + 'static>(
    count: usize,
    send: impl FnOnce(Replies<T>) -> BoxFuture<()>,
) -> Result<Vec<T>, BackendError> {
    let all = Arc::new(Mutex::new((0..count).map(|_| None).collect::<Vec<_>>()));
    let reported = Arc::clone(&all);
    send(Replies::new(move |index, reply| {
        reported.lock().unwrap()[index] = Some(reply);
    }))
    .await;
    let mut all = all.lock().unwrap();
    let replies = all.iter_mut().map(Option::take);
    replies
        .map(|reply| reply.expect("each request has a reply"))
        .collect()
}

/// The same request with a change.
pub(crate) fn changed(
    ticket: &AcquireRequest,
    change: impl FnOnce(&mut AcquireRequest),
) -> AcquireRequest {
    let mut request = ticket.clone();
    change(&mut request);
    request
}
