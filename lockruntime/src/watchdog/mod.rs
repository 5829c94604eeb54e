//! The watchdog renews the leases of held locks, keeps waiting tickets alive (heartbeats, in `key_queue`), and releases the locks of callers
//! that were dropped.
//!
//! ```text
//!   caller --- step ---> Acquisition <--- step --- watchdog's thread <--- timers, replies, handoffs
//!     |                                                  ^
//!     |  effects: table, wakers, events                  |
//!     +--- request over a connection of its own runtime  |
//!     +--- or a message -------------------------------- +---> backend
//! ```
//!
//! Each manager has one thread for this. It doesn't depend on the callers' runtimes, so it also works while they block. The thread or
//! caller that takes a step of an [`Acquisition`] also performs its effects, in `step.rs`. The caller's side is in
//! `caller.rs`, and the thread's in `thread/`.
//!
//! A manager without a storage has nothing to renew, so its thread only starts with the first message to it. When the process exits,
//! `exit.rs` gives the threads a moment to send their releases.
//!
//! # Who wakes the next waiter
//!
//! The storage chooses the next ticket when it executes a release: `hand_off` in `backend/redis/scripts/handoff.lua`.
//!
//! | the next ticket belongs to | its process finds that out from | code |
//! |---|---|---|
//! | the releasing process | the reply to the release | `Thread::reply`, `DirectRequest::poll` |
//! | another process | a handoff message, and then an acquire request | `Thread::receive` |
//! | either, if that was lost | its next heartbeat | [`KeyQueue::reply`](key_queue::KeyQueue::reply) |
//!
//! Then the step wakes the caller's task. On a quorum, the next ticket has to acquire the lock itself: see `backend/redis/quorum`.

mod backlog;
mod caller;
mod drain;
mod durability;
mod exit;
mod key_queue;
mod loss_line;
mod permits;
mod shared;
#[cfg(test)]
mod simulation;
mod step;
mod table;
mod thread;
mod window;
mod withdrawn;
mod work;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, oneshot};

use crate::acquisition::{Acquisition, Input, Request, watchdog_ended};
use crate::backend::{Backend, BackendError, BoxFuture};
use crate::error::LockError;
use crate::os::clock::{self, Moment};
use crate::os::identity::Origin;
use crate::os::mutex::lock;
use crate::telemetry::{self, CallSite, Observer};
use crate::timing::Timing;
use crate::token::{OwnerToken, ProcessId};
use drain::Drain;
use durability::Durability;
pub(crate) use durability::DurabilityCheck;
pub(crate) use exit::{CallWithoutLease, is_watchdog_thread};
use shared::Shared;
use step::Stepper;
use table::TableState;
use thread::{Message, Thread};
pub(crate) use work::Work;

/// Log collectors cut long lines off.
const KEYS_PER_WARNING: usize = 50;

/// The settings of a watchdog.
pub(crate) struct Settings {
    pub(crate) process: ProcessId,
    /// The channel for handoff messages to this process.
    pub(crate) channel: Arc<str>,
    pub(crate) timing: Timing,
    pub(crate) observer: Arc<Observer>,
    /// Whether callers may send requests over connections of their own runtimes.
    pub(crate) direct: bool,
    pub(crate) waits_at_exit: bool,
    pub(crate) durability_check: DurabilityCheck,
    /// Whether requests wait for late replies. Those of a custom backend don't.
    pub(crate) is_patient: bool,
    /// The longest lease that the backend supports.
    pub(crate) longest_lease: Duration,
}

/// The handle of a watchdog. Cheap to clone. Its thread ends when the last handle is dropped and all locks are released.
#[derive(Clone)]
pub(crate) struct Watchdog(Arc<WatchdogInner>);

struct WatchdogInner {
    inbox: mpsc::UnboundedSender<Message>,
    shared: Arc<Shared>,
    origin: Origin,
    drain: Drain,
    durability: Durability,
    is_shutting_down: AtomicBool,
    /// For a thread that starts on demand. It has the thread until then.
    unstarted: Option<Box<Mutex<Option<Thread>>>>,
}

impl WatchdogInner {
    fn new(backend: Arc<dyn Backend>, settings: Settings) -> (Self, Thread) {
        let (inbox, messages) = mpsc::unbounded_channel();
        let durability = Durability::new(settings.durability_check);
        let shared = Arc::new(Shared::new(settings, &*backend));
        let thread = Thread::new(backend, Arc::clone(&shared), messages, inbox.downgrade());
        let inner = Self {
            inbox,
            shared,
            origin: Origin::here(),
            drain: Drain::default(),
            durability,
            is_shutting_down: AtomicBool::new(false),
            unstarted: None,
        };
        (inner, thread)
    }
}

impl Drop for WatchdogInner {
    /// In a forked process, leaks the handle. Dropping its contents could close the other process's connections, or wait forever for a
    /// mutex that was locked during the fork.
    fn drop(&mut self) {
        if self.origin.is_inherited() {
            std::mem::forget((self.inbox.clone(), Arc::clone(&self.shared)));
            std::mem::forget(self.unstarted.take());
            std::mem::forget(self.durability.clone());
        }
    }
}

impl Watchdog {
    /// Starts the thread.
    pub(crate) fn start(backend: Arc<dyn Backend>, settings: Settings) -> std::io::Result<Self> {
        let (watchdog, mut thread) = Self::new(backend, settings);
        let run = start_idle_thread()?;
        thread.register_for_exit();
        run(thread);
        Ok(watchdog)
    }

    /// Opens nothing, and starts the thread with the first message to it.
    pub(crate) fn on_demand(backend: Arc<dyn Backend>, settings: Settings) -> Self {
        let (mut inner, thread) = WatchdogInner::new(backend, settings);
        inner.unstarted = Some(Box::new(Mutex::new(Some(thread))));
        Self(Arc::new(inner))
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
        let (inner, thread) = WatchdogInner::new(backend, settings);
        (Self(Arc::new(inner)), thread)
    }

    /// Sends a message to the thread. Returns `false` if the thread has ended, or can't start.
    fn post(&self, message: Message) -> bool {
        if let Some(unstarted) = &self.0.unstarted
            && let Err(error) = start_late(unstarted)
        {
            telemetry::advise(&format!(
                "failed to start the lock manager's watchdog thread, so a wait or a shutdown may \
                 end early: {error}"
            ));
            return false;
        }
        self.0.inbox.send(message).is_ok()
    }

    /// Whether the thread starts on demand, and nothing has needed it yet.
    pub(crate) fn is_unstarted(&self) -> bool {
        (self.0.unstarted.as_ref()).is_some_and(|thread| lock(thread).is_some())
    }

    /// Whether this process was forked after the watchdog started. The thread only exists in the other process.
    pub(crate) fn is_inherited(&self) -> bool {
        self.0.origin.is_inherited()
    }

    /// Marks the error if the backend has never been reached, which tells it from an outage.
    #[cold]
    pub(crate) fn mark_unreached(&self, mut error: LockError, site: CallSite) -> LockError {
        let shared = &self.0.shared;
        if let LockError::Backend { source, .. } = &mut error
            && !shared.is_in_memory()
            && !shared.has_connected.load(Ordering::Relaxed)
            && !shared.settings.observer.has_reached_backend()
        {
            source.mark_unreached(site.location());
        }
        error
    }

    /// The id of the manager in the storage.
    pub(crate) fn process(&self) -> ProcessId {
        self.0.shared.settings.process
    }

    /// Receives the manager's events.
    pub(crate) fn observer(&self) -> &Observer {
        &self.0.shared.settings.observer
    }

    /// The current times of the protocol.
    pub(crate) fn timing(&self) -> Timing {
        self.0.shared.general_timing()
    }

    /// The longest lease that the backend supports.
    pub(crate) fn longest_lease(&self) -> Duration {
        self.0.shared.settings.longest_lease
    }

    /// Completes after this time. Unlike a tokio timer, this works without a runtime.
    pub(crate) async fn sleep(&self, time: Duration) {
        // if this future is dropped, the thread stops sleeping too
        let (_waiting, dropped) = oneshot::channel::<()>();
        let sleep = move |_: &dyn Backend| -> BoxFuture<Result<(), BackendError>> {
            Box::pin(async move {
                let _ended = clock::within(time, dropped).await;
                Ok(())
            })
        };
        // an error means that the thread has ended, and then there is nothing to wait for
        drop(self.call(sleep).await);
    }

    /// Whether both are handles of the same watchdog.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// A handle that doesn't keep the thread alive.
    pub(crate) fn downgrade(&self) -> WeakWatchdog {
        WeakWatchdog(Arc::downgrade(&self.0))
    }

    /// Takes a step for an acquisition, and performs its effects. Requests go through the thread.
    pub(crate) fn step(&self, acquisition: &Arc<Acquisition>, input: Input) {
        if !self.is_inherited() {
            self.stepper().step(acquisition, input);
        }
    }

    fn stepper(&self) -> impl Stepper {
        self
    }

    /// Releases a lock, or leaves the queue, in the background. Never blocks.
    pub(crate) fn leave(&self, acquisition: &Arc<Acquisition>) {
        let (awaited, direct) = (false, false);
        self.step(acquisition, Input::Left { awaited, direct });
    }

    /// Tells the exit that a release or withdrawal goes on without a caller that awaits it.
    #[cold]
    pub(crate) fn note_background_release(&self) {
        if !self.is_inherited() {
            exit::note_background_release(&self.0.shared);
        }
    }

    /// Calls the backend for something other than a lock: a health check, or an operator's request.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn Backend) -> BoxFuture<Result<T, BackendError>> + Send + 'static,
    ) -> Result<T, BackendError> {
        if self.is_inherited() {
            return Err(BackendError::inherited());
        }
        let (sender, reply) = oneshot::channel();
        let message = Message::Call(Box::new(move |backend| {
            let called = call(backend);
            Box::pin(async move {
                // fails if the caller is gone
                drop(sender.send(called.await));
            })
        }));
        if !self.post(message) {
            return Err(watchdog_ended());
        }
        reply.await.map_err(|_closed| watchdog_ended())?
    }

    pub(crate) fn drain(&self) -> &Drain {
        &self.0.drain
    }

    /// Whether a shutdown has used up the time that it gives running functions.
    pub(crate) fn has_stopped_functions(&self) -> bool {
        *self.0.shared.stopped.borrow()
    }

    /// Whether this ticket's call still waits for its lock.
    pub(crate) fn is_waiting(&self, ticket: OwnerToken) -> bool {
        let call = self.0.shared.table.get(ticket);
        call.is_some_and(|call| call.waits())
    }

    /// How many releases the backend hasn't confirmed yet, and how many of those carry a result.
    pub(crate) fn count_unconfirmed_releases(&self) -> (usize, usize) {
        if self.is_inherited() {
            return (0, 0);
        }
        let mut calls = self.0.shared.table.all();
        calls.retain(|call| call.is_releasing());
        let now = clock::now();
        let results = calls.iter().filter_map(|call| call.result_to_store(now));
        (calls.len(), results.count())
    }

    /// Whether [`shutdown`](Self::shutdown) was called, even if the thread hasn't seen it yet.
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.0.is_shutting_down.load(Ordering::Relaxed)
    }

    /// Refuses new calls, ends waiting ones, lets functions run for most of `budget`, and then stops them. Completes when nothing is left,
    /// or when the budget is over.
    pub(crate) async fn shutdown(&self, budget: Duration) {
        self.0.is_shutting_down.store(true, Ordering::Relaxed);
        self.0.drain.start();
        if self.is_inherited() {
            return;
        }
        if self.is_unstarted() && self.0.shared.table.is_idle() {
            return self.0.shared.table.close(TableState::Stopped);
        }
        let (done, ended) = oneshot::channel();
        let message = Message::Shutdown { budget, done };
        if self.post(message) {
            // an error means that the thread has ended: nothing is left to wait for
            drop(ended.await);
        }
        self.0.shared.has_shut_down.store(true, Ordering::Relaxed);
        self.report_needless_marks();
    }

    /// Only this process knows that these marks had no effect, so it names each of them.
    fn report_needless_marks(&self) {
        let mut calls = self.0.shared.table.all();
        calls.retain(|call| call.has_needless_mark());
        for some in calls.chunks(KEYS_PER_WARNING) {
            let keys = some.iter().map(|call| call.spec.key.logged().to_string());
            telemetry::advise(&format!(
                "if the process exits now, these keys may keep a mark, although this process's \
                 attempts never started or failed without an effect: {}. Their retries then count \
                 as interrupted, so resolve those that `lockctl ls --interrupted` lists",
                keys.collect::<Vec<_>>().join(", ")
            ));
        }
    }
}

impl Stepper for &Watchdog {
    fn shared(&self) -> &Shared {
        &self.0.shared
    }

    fn wake_thread(&self) {
        // fails if the thread has ended; then there are no timers
        self.post(Message::CheckTimers);
    }

    fn send(&mut self, acquisition: &Arc<Acquisition>, request: Request, sent: Moment) {
        let message = Message::Send {
            acquisition: Arc::clone(acquisition),
            request,
            sent,
        };
        if !self.post(message) {
            self.step(acquisition, Input::WatchdogEnded);
        }
    }
}

/// Starts an idle thread, and returns the function that gives it its work. If the thread owned the
/// runtime from the start, a failed start would drop that in the caller's task, which panics.
fn start_idle_thread() -> std::io::Result<impl FnOnce(Thread)> {
    let (sender, work) = std::sync::mpsc::channel::<(Runtime, Thread)>();
    let builder = std::thread::Builder::new().name("lockruntime".to_owned());
    builder.spawn(move || {
        exit::note_watchdog_thread();
        if let Ok((runtime, thread)) = work.recv() {
            runtime.block_on(thread.run());
        }
    })?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    Ok(move |thread| drop(sender.send((runtime, thread))))
}

/// Starts the thread unless it has started. After an error, the next message tries again.
#[cold]
fn start_late(unstarted: &Mutex<Option<Thread>>) -> std::io::Result<()> {
    let mut unstarted = lock(unstarted);
    if unstarted.is_some() {
        let run = start_idle_thread()?;
        run(unstarted.take().expect("the mutex is still locked"));
    }
    Ok(())
}

/// A handle that doesn't keep the thread alive.
#[derive(Clone)]
pub(crate) struct WeakWatchdog(Weak<WatchdogInner>);

impl WeakWatchdog {
    pub(crate) fn upgrade(&self) -> Option<Watchdog> {
        self.0.upgrade().map(Watchdog)
    }
}
