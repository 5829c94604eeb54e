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
    Acquisition, CallSpec, Effects, Ending, Event, Request, Turn, watchdog_ended,
};
use crate::backend::{
    AcquireReply, Backend, BackendError, BoxFuture, CallerRoute, Handoff, Pending, Released,
};
use crate::clock::{self, Moment};
use crate::error::LockError;
use crate::identity::Origin;
use crate::options::{Mode, Timing};
use crate::telemetry::{Event as Report, Observer};
use crate::token::{FencingToken, ProcessId};
use shared::{Next, Shared};
use table::{Admission, Changed, TableState};
use thread::{Message, Thread, next_here};
use window::Place;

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
    pub(crate) fn step(&self, of: &Arc<Acquisition>, event: Event) -> Moment {
        let now = clock::now();
        if self.is_inherited() {
            return now;
        }
        let effects = of.step(event, now, &self.shared.timing(of));
        if let Some(request) = self.apply(of, effects, now) {
            self.send(of, request, now);
        }
        now
    }

    /// Performs the effects of a step, except for its request, which is returned.
    fn apply(&self, of: &Arc<Acquisition>, effects: Effects, now: Moment) -> Option<Request> {
        let Next { request, table } = self.shared.apply(of, effects, now);
        self.follow(table);
        request
    }

    fn follow(&self, table: Changed) {
        for (of, event) in table.others {
            self.step(&of, event);
        }
        if table.wakes_thread {
            // fails if the thread has ended; then there are no timers
            drop(self.inbox.send(Message::LookAtTable));
        }
    }

    /// Sends a request through the thread.
    fn send(&self, of: &Arc<Acquisition>, request: Request, sent: Moment) {
        let message = Message::Send {
            of: Arc::clone(of),
            request,
            sent,
        };
        if self.inbox.send(message).is_err() {
            let effects = of.step(Event::WatchdogEnded, sent, &self.shared.timing(of));
            let nothing = self.apply(of, effects, sent);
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
    pub(crate) async fn release(&self, of: &Arc<Acquisition>) -> Ending {
        if let Some(mut request) = self.send_release(of) {
            let reply = {
                let reply = pin!(poll_fn(|context| request.poll_event(context)));
                // if this runtime's connection gives no reply, the thread uses its own
                let confirmed = pin!(of.changed(|_now| of.ending()));
                match future::select(reply, confirmed).await {
                    Either::Left((reply, _)) => reply,
                    Either::Right(_) => None,
                }
            };
            // only now, because the step wakes all tasks that wait for a change, and this one is running
            if let Some(event) = reply {
                self.step(of, event);
            }
        }
        of.changed(|_now| of.ending()).await
    }

    /// Sends a release over this runtime's own connection, if it has one, or else through the thread.
    fn send_release(&self, of: &Arc<Acquisition>) -> Option<Sent<Result<Released, BackendError>>> {
        if self.is_inherited() {
            return None;
        }
        let route = self.shared.route(&of.spec);
        let now = clock::now();
        let timing = self.shared.timing(of);
        let event = Event::Left {
            awaited: true,
            direct: route.is_some(),
        };
        let effects = of.step(event, now, &timing);
        let request = self.apply(of, effects, now)?;
        if let Some(route) = route
            && let Request::Release { keep: None } = request
        {
            let release = self.shared.release_request(of, None, &timing);
            let reply = Arc::clone(&route).release(release);
            return Some(Sent::new(self, of, route, now, reply));
        }
        self.send(of, request, now);
        None
    }

    /// Releases a lock, or leaves the queue, in the background. Never blocks.
    pub(crate) fn leave(&self, of: &Arc<Acquisition>) {
        let (awaited, direct) = (false, false);
        self.step(of, Event::Left { awaited, direct });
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
    of: Arc<Acquisition>,
    route: Arc<dyn CallerRoute>,
    at: Moment,
    reply: Option<Pending<T>>,
    /// Of an acquire request.
    place: Option<Place>,
}

/// The reply to a request of a caller.
trait Reply: Sized + Send + 'static {
    /// Whether this is the reply to a release. Calls for the same key wait until it is confirmed.
    const RELEASES: bool;

    fn event(self, sent: Moment) -> Event;

    /// The ticket of this process that got the lock, if the reply names one.
    fn handoff(&self) -> Option<Handoff> {
        None
    }
}

impl Reply for AcquireReply {
    const RELEASES: bool = false;

    fn event(self, sent: Moment) -> Event {
        // true, because a caller's connection is only opened after the storage has replied
        let known = true;
        Event::AcquireReply {
            reply: self,
            step: sent,
            sent,
            known,
        }
    }
}

impl Reply for Result<Released, BackendError> {
    const RELEASES: bool = true;

    fn event(self, _sent: Moment) -> Event {
        Event::ReleaseReply(self)
    }

    fn handoff(&self) -> Option<Handoff> {
        self.as_ref().ok().copied().and_then(next_here)
    }
}

impl<T: Reply> Sent<T> {
    fn new(
        watchdog: &Watchdog,
        of: &Arc<Acquisition>,
        route: Arc<dyn CallerRoute>,
        at: Moment,
        reply: Pending<T>,
    ) -> Self {
        Self {
            watchdog: watchdog.clone(),
            of: Arc::clone(of),
            route,
            at,
            reply: Some(reply),
            place: None,
        }
    }

    /// The reply as an event.
    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Option<Event>> {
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
        let (event, next) = read(reply, self.at);
        // first: somebody waits for it
        if let Some(next) = next
            && let Some((of, event)) = self.watchdog.shared.handoff(next, Some(self.at))
        {
            self.watchdog.step(&of, event);
        }
        Poll::Ready(Some(event))
    }
}

/// The event of a reply, and the ticket of this process that got the lock.
fn read<T: Reply>(reply: Option<T>, sent: Moment) -> (Event, Option<Handoff>) {
    match reply {
        Some(reply) => {
            let next = reply.handoff();
            (reply.event(sent), next)
        }
        None => (Event::NoReply { sent }, None),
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
            self.watchdog.leave(&self.of);
        }
        let (of, sent) = (Arc::clone(&self.of), self.at);
        let reply = Box::pin(async move { read(reply.await, sent) });
        // fails if the thread has ended; then there is nothing to release
        drop(self.watchdog.inbox.send(Message::Listen {
            of,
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
        of: Arc<Acquisition>,
        /// The first request, if this runtime has sent it. Must be dropped after [`Event::Left`].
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
        let mut of = shared.acquisition(spec, self.since);
        let timing = shared.timing(&of);
        let valid = of.valid(&timing);
        let route = route.and_then(|route| {
            // if there are too many requests already, the thread sends this one later
            let place = shared.direct.try_enter(now, valid)?;
            Some((route, place))
        });
        let timer = route.is_some().then(|| of.expect_reply(now, valid));
        let of = Arc::new(of);
        let (entered, changed) = shared.table.enter(&of, timer);
        self.watchdog.follow(changed);
        match entered {
            Admission::Goes => {}
            Admission::Waits => return Ok(AcquireStage::Waits { of, sent: None }),
            Admission::Refused(state) => {
                let (key, mode) = (of.spec.key.clone(), of.spec.mode);
                let error = match state {
                    TableState::Ended => LockError::from_backend(key, mode, watchdog_ended()),
                    TableState::Open | TableState::ShuttingDown => {
                        LockError::ShuttingDown { key, mode }
                    }
                };
                of.emit(&Report::refused(of.subject(), &error));
                return Err(error);
            }
        }
        let last = route.as_ref().map(|(route, _)| route.last_execution(valid));
        let effects = of.step(Event::Started { last }, now, &timing);
        let mut sent = None;
        match (self.watchdog.apply(&of, effects, now), route.zip(last)) {
            (Some(Request::Acquire), Some(((route, place), last))) => {
                let request = shared.acquire_request(&of, &timing);
                let reply = Arc::clone(&route).acquire(request, last);
                let request = sent.insert(Sent::new(&self.watchdog, &of, route, now, reply));
                request.place = Some(place);
            }
            (Some(request), _) => self.watchdog.send(&of, request, now),
            (None, _) => {}
        }
        Ok(AcquireStage::Waits { of, sent })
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
            let AcquireStage::Waits { of, sent } = &mut this.stage else {
                return Poll::Pending;
            };
            if this.watchdog.is_inherited() {
                let (key, mode) = (of.spec.key.clone(), of.spec.mode);
                let error = LockError::from_backend(key, mode, BackendError::inherited());
                return Poll::Ready(Err(error));
            }
            let shared = &this.watchdog.shared;
            shared.runs(of);
            let reply = match sent {
                Some(request) => match request.poll_event(context) {
                    Poll::Ready(event) => {
                        *sent = None;
                        event
                    }
                    Poll::Pending => None,
                },
                None => None,
            };
            let (now, timing) = (clock::now(), shared.timing(of));
            let (turn, effects) = of.poll_turn(reply, now, &timing, context.waker());
            if let Some(request) = this.watchdog.apply(of, effects, now) {
                this.watchdog.send(of, request, now);
            }
            match ready!(turn) {
                Turn::Held(token) => {
                    let of = Arc::clone(of);
                    this.stage = AcquireStage::Over;
                    of.emit(&Report::Acquired {
                        lock: of.subject(),
                        token,
                        waited: now.since(this.since),
                    });
                    return Poll::Ready(Ok((of, token)));
                }
                Turn::Refused(error) => {
                    of.emit(&Report::refused(of.subject(), &error));
                    this.stage = AcquireStage::Over;
                    return Poll::Ready(Err(error));
                }
                Turn::Missed => {
                    let (spec, waited) = (of.spec.clone(), now.since(this.since));
                    // this runtime was blocked until the wait was over
                    if spec.wait.is_some_and(|wait| waited >= wait) {
                        let error = LockError::WaitTimedOut {
                            key: spec.key,
                            mode: spec.mode,
                            waited,
                            rank: None,
                        };
                        of.emit(&Report::refused(of.subject(), &error));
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
        if let AcquireStage::Waits { of, .. } = &self.stage {
            self.watchdog.leave(of);
        }
    }
}
