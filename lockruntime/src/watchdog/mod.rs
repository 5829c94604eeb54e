//! The watchdog renews the leases of held locks, keeps waiting tickets alive (heartbeats, in `key_queue`), and releases the locks of callers
//! that were dropped.
//!
//! ```text
//!   caller --- step ---> Acquisition <--- step --- watchdog's thread <--- timers, replies, handoffs
//!     |                                                  ^
//!     |  effects: table, wakers, reports                 |
//!     +--- request over a connection of its own runtime  |
//!     +--- or a message -------------------------------- +---> backend
//! ```
//!
//! Each manager has one thread for this. It doesn't depend on the callers' runtimes, so it also works while they block. The thread or
//! caller that takes a step of an [`Acquisition`] also performs its effects, in [`Shared::apply`].
//!
//! # Who wakes the next waiter
//!
//! The storage chooses the next ticket when it executes a release: `hand_off` in `backend/redis/scripts/handoff.lua`.
//!
//! | the next ticket belongs to | its process finds that out from | code |
//! |---|---|---|
//! | the releasing process | the reply to the release | `Thread::done`, `Sent::poll_event` |
//! | another process | a handoff message | `Thread::receive` |
//! | either, if that was lost | its next heartbeat | [`KeyQueue::reply`](key_queue::KeyQueue::reply) |
//!
//! Then [`Shared::apply`] wakes the caller's task.

mod key_queue;
mod shared;
#[cfg(test)]
mod simulation;
mod table;
mod thread;
mod window;

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::{self, Either};
use tokio::sync::{mpsc, oneshot};

use crate::acquisition::{
    AcquirePoll, Acquisition, CallSpec, Effects, Input, ReleaseOutcome, Request, watchdog_ended,
};
use crate::backend::{
    AcquireReply, Backend, BackendError, BoxFuture, CallerRoute, Handoff, Pending, Released,
};
use crate::clock::{self, Moment};
use crate::error::LockError;
use crate::identity::Origin;
use crate::options::{Mode, Timing};
use crate::telemetry::{Event, Observer};
use crate::token::{FencingToken, ProcessId};
use shared::{Next, Shared};
use table::{Admission, Changed, TableState};
use thread::{Message, Thread, next_here};
use window::Permit;

/// The settings of a watchdog.
pub(crate) struct Settings {
    pub(crate) process: ProcessId,
    /// The channel for handoff messages to this process.
    pub(crate) channel: Arc<str>,
    pub(crate) timing: Timing,
    pub(crate) observer: Arc<Observer>,
    /// Whether callers may send requests over connections of their own runtimes.
    pub(crate) direct: bool,
    /// The longest lease that the backend supports.
    pub(crate) longest_lease: Duration,
}

/// The handle of a watchdog. Cheap to clone. Its thread ends when the last handle is dropped and all locks are released.
#[derive(Clone)]
pub(crate) struct Watchdog {
    inbox: mpsc::UnboundedSender<Message>,
    shared: Arc<Shared>,
    origin: Origin,
}

impl Drop for Watchdog {
    /// In a forked process, leaks the handle. Dropping its contents could close the other process's connections, or wait forever for a
    /// mutex that was locked during the fork.
    fn drop(&mut self) {
        if self.is_inherited() {
            std::mem::forget((self.inbox.clone(), Arc::clone(&self.shared)));
        }
    }
}

impl Watchdog {
    /// Starts the thread.
    pub(crate) fn start(backend: Arc<dyn Backend>, settings: Settings) -> std::io::Result<Self> {
        let (watchdog, thread) = Self::new(backend, settings);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        std::thread::Builder::new()
            .name("lockruntime".to_owned())
            .spawn(move || runtime.block_on(thread.run()))?;
        Ok(watchdog)
    }

    /// Starts the watchdog as a task of the current runtime, for tests with virtual time.
    #[cfg(feature = "testing")]
    #[expect(clippy::disallowed_methods, reason = "this is the watchdog")]
    pub(crate) fn start_here(backend: Arc<dyn Backend>, settings: Settings) -> Self {
        let (watchdog, thread) = Self::new(backend, settings);
        drop(tokio::spawn(thread.run()));
        watchdog
    }

    fn new(backend: Arc<dyn Backend>, settings: Settings) -> (Self, Thread) {
        let (inbox, messages) = mpsc::unbounded_channel();
        let routes = backend.caller_routes().filter(|_| settings.direct);
        let shared = Arc::new(Shared::new(settings, routes));
        let thread = Thread::new(backend, Arc::clone(&shared), messages, inbox.downgrade());
        let watchdog = Self {
            inbox,
            shared,
            origin: Origin::here(),
        };
        (watchdog, thread)
    }

    /// Whether this process was forked after the watchdog started. The thread only exists in the other process.
    pub(crate) fn is_inherited(&self) -> bool {
        self.origin.is_inherited()
    }

    /// The longest lease that the backend supports.
    pub(crate) fn longest_lease(&self) -> Duration {
        self.shared.settings.longest_lease
    }

    /// Completes after this time. Unlike a tokio timer, this works without a runtime.
    pub(crate) async fn sleep(&self, time: Duration) {
        let sleep = move |_: &dyn Backend| -> BoxFuture<Result<(), BackendError>> {
            Box::pin(async move {
                clock::sleep(time).await;
                Ok(())
            })
        };
        // an error means that the thread has ended, and then there is nothing to wait for
        drop(self.call(sleep).await);
    }

    /// Whether both are handles of the same watchdog.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// A handle that doesn't keep the thread alive.
    pub(crate) fn downgrade(&self) -> WeakWatchdog {
        WeakWatchdog {
            inbox: self.inbox.downgrade(),
            shared: Arc::downgrade(&self.shared),
            origin: self.origin.clone(),
        }
    }

    /// Takes a step for an acquisition, and performs its effects. Requests go through the thread. Returns the step's time.
    pub(crate) fn step(&self, acquisition: &Arc<Acquisition>, input: Input) -> Moment {
        let now = clock::now();
        if self.is_inherited() {
            return now;
        }
        let effects = acquisition.step(input, now, &self.shared.timing(acquisition));
        if let Some(request) = self.apply(acquisition, effects, now) {
            self.send(acquisition, request, now);
        }
        now
    }

    /// Performs the effects of a step, except for its request, which is returned.
    fn apply(
        &self,
        acquisition: &Arc<Acquisition>,
        effects: Effects,
        now: Moment,
    ) -> Option<Request> {
        let Next { request, table } = self.shared.apply(acquisition, effects, now);
        self.follow(table);
        request
    }

    fn follow(&self, table: Changed) {
        for (acquisition, input) in table.others {
            self.step(&acquisition, input);
        }
        if table.wakes_thread {
            // fails if the thread has ended; then there are no timers
            drop(self.inbox.send(Message::CheckTimers));
        }
    }

    /// Sends a request through the thread.
    fn send(&self, acquisition: &Arc<Acquisition>, request: Request, sent: Moment) {
        let message = Message::Send {
            acquisition: Arc::clone(acquisition),
            request,
            sent,
        };
        if self.inbox.send(message).is_err() {
            let effects =
                acquisition.step(Input::WatchdogEnded, sent, &self.shared.timing(acquisition));
            let nothing = self.apply(acquisition, effects, sent);
            debug_assert_eq!(nothing, None, "nobody would send it");
        }
    }

    /// Waits for a lock. Dropping the future releases the lock, or leaves the queue.
    pub(crate) fn acquire(&self, spec: Box<CallSpec>) -> Acquire {
        Acquire {
            watchdog: self.clone(),
            stage: AcquireStage::New(spec),
            since: clock::now(),
        }
    }

    /// Releases a lock, and waits until that is confirmed or timed out. This also works if the release has already begun in the background.
    /// If the future is dropped, the thread continues.
    pub(crate) async fn release(&self, acquisition: &Arc<Acquisition>) -> ReleaseOutcome {
        if let Some(mut request) = self.send_release(acquisition) {
            let reply = {
                let reply = pin!(poll_fn(|context| request.poll_event(context)));
                // if this runtime's connection gives no reply, the thread uses its own
                let confirmed = pin!(acquisition.changed(|_now| acquisition.outcome()));
                match future::select(reply, confirmed).await {
                    Either::Left((reply, _)) => reply,
                    Either::Right(_) => None,
                }
            };
            // only now, because the step wakes all tasks that wait for a change, and this one is running
            if let Some(input) = reply {
                self.step(acquisition, input);
            }
        }
        acquisition.changed(|_now| acquisition.outcome()).await
    }

    /// Sends a release over this runtime's own connection, if it has one, or else through the thread.
    fn send_release(
        &self,
        acquisition: &Arc<Acquisition>,
    ) -> Option<Sent<Result<Released, BackendError>>> {
        if self.is_inherited() {
            return None;
        }
        let route = self.shared.route(&acquisition.spec);
        let now = clock::now();
        let timing = self.shared.timing(acquisition);
        let input = Input::Left {
            awaited: true,
            direct: route.is_some(),
        };
        let effects = acquisition.step(input, now, &timing);
        let request = self.apply(acquisition, effects, now)?;
        if let Some(route) = route
            && let Request::Release { keep: None } = request
        {
            let release = self.shared.release_request(acquisition, None, &timing);
            let reply = Arc::clone(&route).release(release);
            return Some(Sent::new(self, acquisition, route, now, reply));
        }
        self.send(acquisition, request, now);
        None
    }

    /// Releases a lock, or leaves the queue, in the background. Never blocks.
    pub(crate) fn leave(&self, acquisition: &Arc<Acquisition>) {
        let (awaited, direct) = (false, false);
        self.step(acquisition, Input::Left { awaited, direct });
    }

    /// Calls the backend for something other than a lock: a health check, or an operator's request.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn Backend) -> BoxFuture<Result<T, BackendError>> + Send + 'static,
    ) -> Result<T, BackendError> {
        if self.is_inherited() {
            return Err(BackendError::inherited());
        }
        let (reply, answer) = oneshot::channel();
        let message = Message::Call(Box::new(move |backend| {
            let called = call(backend);
            Box::pin(async move {
                // fails if the caller is gone
                drop(reply.send(called.await));
            })
        }));
        self.inbox
            .send(message)
            .map_err(|_closed| watchdog_ended())?;
        answer.await.map_err(|_closed| watchdog_ended())?
    }

    /// Refuses new calls, ends waiting ones, lets functions run for most of `budget`, and then stops them. Completes when nothing is left,
    /// or when the budget is over.
    pub(crate) async fn shutdown(&self, budget: Duration) {
        if self.is_inherited() {
            return;
        }
        let (done, ended) = oneshot::channel();
        let message = Message::Shutdown { budget, done };
        if self.inbox.send(message).is_ok() {
            // an error means that the thread has ended: nothing is left to wait for
            drop(ended.await);
        }
    }
}

/// A handle that doesn't keep the thread alive.
#[derive(Clone)]
pub(crate) struct WeakWatchdog {
    inbox: mpsc::WeakUnboundedSender<Message>,
    shared: Weak<Shared>,
    origin: Origin,
}

impl WeakWatchdog {
    pub(crate) fn upgrade(&self) -> Option<Watchdog> {
        Some(Watchdog {
            inbox: self.inbox.upgrade()?,
            shared: self.shared.upgrade()?,
            origin: self.origin.clone(),
        })
    }
}

/// A request that the caller has sent over a connection of its own runtime. Dropping it leaves the reply to the thread.
struct Sent<T: Reply> {
    watchdog: Watchdog,
    acquisition: Arc<Acquisition>,
    route: Arc<dyn CallerRoute>,
    at: Moment,
    reply: Option<Pending<T>>,
    /// Of an acquire request.
    place: Option<Permit>,
}

/// The reply to a request of a caller.
trait Reply: Sized + Send + 'static {
    /// Whether this is the reply to a release. Calls for the same key wait until it is confirmed.
    const RELEASES: bool;

    fn input(self, sent: Moment) -> Input;

    /// The ticket of this process that got the lock, if the reply names one.
    fn handoff(&self) -> Option<Handoff> {
        None
    }
}

impl Reply for AcquireReply {
    const RELEASES: bool = false;

    fn input(self, sent: Moment) -> Input {
        // true, because a caller's connection is only opened after the storage has replied
        let known = true;
        Input::AcquireReply {
            reply: self,
            step: sent,
            sent,
            known,
        }
    }
}

impl Reply for Result<Released, BackendError> {
    const RELEASES: bool = true;

    fn input(self, _sent: Moment) -> Input {
        Input::ReleaseReply(self)
    }

    fn handoff(&self) -> Option<Handoff> {
        self.as_ref().ok().copied().and_then(next_here)
    }
}

impl<T: Reply> Sent<T> {
    fn new(
        watchdog: &Watchdog,
        acquisition: &Arc<Acquisition>,
        route: Arc<dyn CallerRoute>,
        at: Moment,
        reply: Pending<T>,
    ) -> Self {
        Self {
            watchdog: watchdog.clone(),
            acquisition: Arc::clone(acquisition),
            route,
            at,
            reply: Some(reply),
            place: None,
        }
    }

    /// The reply as an event.
    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Option<Input>> {
        let reply = match self.reply.take() {
            None => return Poll::Ready(None),
            Some(Pending::Now(reply)) => Some(reply),
            Some(Pending::Later(mut later)) => match later.as_mut().poll(context) {
                Poll::Ready(reply) => reply,
                Poll::Pending => {
                    self.reply = Some(Pending::Later(later));
                    return Poll::Pending;
                }
            },
        };
        let (input, next) = read(reply, self.at);
        // first: somebody waits for it
        if let Some(next) = next
            && let Some((acquisition, input)) = self.watchdog.shared.handoff(next, Some(self.at))
        {
            self.watchdog.step(&acquisition, input);
        }
        Poll::Ready(Some(input))
    }
}

/// The event of a reply, and the ticket of this process that got the lock.
fn read<T: Reply>(reply: Option<T>, sent: Moment) -> (Input, Option<Handoff>) {
    match reply {
        Some(reply) => {
            let next = reply.handoff();
            (reply.input(sent), next)
        }
        None => (Input::NoReply { sent }, None),
    }
}

impl<T: Reply> Drop for Sent<T> {
    fn drop(&mut self) {
        let Some(Pending::Later(reply)) = self.reply.take() else {
            return;
        };
        if self.watchdog.is_inherited() {
            // leak them in a forked process, because the connection belongs to the other process
            std::mem::forget((reply, Arc::clone(&self.route)));
            return;
        }
        if T::RELEASES {
            self.watchdog.leave(&self.acquisition);
        }
        let (acquisition, sent) = (Arc::clone(&self.acquisition), self.at);
        let reply = Box::pin(async move { read(reply.await, sent) });
        // fails if the thread has ended; then there is nothing to release
        drop(self.watchdog.inbox.send(Message::Listen {
            acquisition,
            route: Arc::clone(&self.route),
            sent,
            reply,
        }));
    }
}

/// Waits for a lock.
pub(crate) struct Acquire {
    watchdog: Watchdog,
    stage: AcquireStage,
    since: Moment,
}

enum AcquireStage {
    New(Box<CallSpec>),
    Waits {
        acquisition: Arc<Acquisition>,
        /// The first request, if this runtime has sent it. Must be dropped after [`Input::Left`].
        sent: Option<Sent<AcquireReply>>,
    },
    Over,
}

impl Acquire {
    /// Sends the first request over this runtime's own connection, if it has one, or else through the thread.
    fn begin(&self, spec: CallSpec) -> Result<AcquireStage, LockError> {
        let shared = &self.watchdog.shared;
        let route = shared.route(&spec);
        let now = clock::now();
        let mut acquisition = shared.acquisition(spec, self.since);
        let timing = shared.timing(&acquisition);
        let valid = acquisition.valid(&timing);
        let route = route.and_then(|route| {
            // if there are too many requests already, the thread sends this one later
            let place = shared.direct.try_enter(now, valid)?;
            Some((route, place))
        });
        let timer = route
            .is_some()
            .then(|| acquisition.expect_reply(now, valid));
        let acquisition = Arc::new(acquisition);
        let (entered, changed) = shared.table.enter(&acquisition, timer);
        self.watchdog.follow(changed);
        match entered {
            Admission::Starts => {}
            Admission::Waits => {
                return Ok(AcquireStage::Waits {
                    acquisition,
                    sent: None,
                });
            }
            Admission::Refused(state) => {
                let (key, mode) = (acquisition.spec.key.clone(), acquisition.spec.mode);
                let error = match state {
                    TableState::Ended => LockError::from_backend(key, mode, watchdog_ended()),
                    TableState::Open | TableState::ShuttingDown => {
                        LockError::ShuttingDown { key, mode }
                    }
                };
                acquisition.emit(&Event::refused(acquisition.subject(), &error));
                return Err(error);
            }
        }
        let last = route.as_ref().map(|(route, _)| route.last_execution(valid));
        let effects = acquisition.step(Input::Started { last }, now, &timing);
        let mut sent = None;
        match (
            self.watchdog.apply(&acquisition, effects, now),
            route.zip(last),
        ) {
            (Some(Request::Acquire), Some(((route, place), last))) => {
                let request = shared.acquire_request(&acquisition, &timing);
                let reply = Arc::clone(&route).acquire(request, last);
                let request =
                    sent.insert(Sent::new(&self.watchdog, &acquisition, route, now, reply));
                request.place = Some(place);
            }
            (Some(request), _) => self.watchdog.send(&acquisition, request, now),
            (None, _) => {}
        }
        Ok(AcquireStage::Waits { acquisition, sent })
    }
}

impl Future for Acquire {
    type Output = Result<(Arc<Acquisition>, FencingToken), LockError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        loop {
            if let AcquireStage::New(_) = self.stage
                && let AcquireStage::New(spec) =
                    std::mem::replace(&mut self.stage, AcquireStage::Over)
            {
                if self.watchdog.is_inherited() {
                    let error =
                        LockError::from_backend(spec.key, spec.mode, BackendError::inherited());
                    return Poll::Ready(Err(error));
                }
                self.stage = self.begin(*spec)?;
            }
            let this = &mut *self;
            let AcquireStage::Waits { acquisition, sent } = &mut this.stage else {
                return Poll::Pending;
            };
            if this.watchdog.is_inherited() {
                let (key, mode) = (acquisition.spec.key.clone(), acquisition.spec.mode);
                let error = LockError::from_backend(key, mode, BackendError::inherited());
                return Poll::Ready(Err(error));
            }
            let shared = &this.watchdog.shared;
            shared.runs(acquisition);
            let reply = match sent {
                Some(request) => match request.poll_event(context) {
                    Poll::Ready(input) => {
                        *sent = None;
                        input
                    }
                    Poll::Pending => None,
                },
                None => None,
            };
            let (now, timing) = (clock::now(), shared.timing(acquisition));
            let (turn, effects) = acquisition.poll_acquire(reply, now, &timing, context.waker());
            if let Some(request) = this.watchdog.apply(acquisition, effects, now) {
                this.watchdog.send(acquisition, request, now);
            }
            match ready!(turn) {
                AcquirePoll::Held(token) => {
                    let acquisition = Arc::clone(acquisition);
                    this.stage = AcquireStage::Over;
                    acquisition.emit(&Event::Acquired {
                        lock: acquisition.subject(),
                        token,
                        waited: now.since(this.since),
                    });
                    return Poll::Ready(Ok((acquisition, token)));
                }
                AcquirePoll::Refused(error) => {
                    acquisition.emit(&Event::refused(acquisition.subject(), &error));
                    this.stage = AcquireStage::Over;
                    return Poll::Ready(Err(error));
                }
                AcquirePoll::Missed => {
                    let (spec, waited) = (acquisition.spec.clone(), now.since(this.since));
                    // this runtime was blocked until the wait was over
                    if spec.wait.is_some_and(|wait| waited >= wait) {
                        let error = LockError::WaitTimedOut {
                            key: spec.key,
                            mode: spec.mode,
                            waited,
                            rank: None,
                        };
                        acquisition.emit(&Event::refused(acquisition.subject(), &error));
                        this.stage = AcquireStage::Over;
                        return Poll::Ready(Err(error));
                    }
                    if spec.mode != Mode::Queue {
                        // a single attempt gets its time anew
                        this.since = now;
                    }
                    this.stage = AcquireStage::New(Box::new(spec));
                }
            }
        }
    }
}

impl Drop for Acquire {
    fn drop(&mut self) {
        if let AcquireStage::Waits { acquisition, .. } = &self.stage {
            self.watchdog.leave(acquisition);
        }
    }
}
