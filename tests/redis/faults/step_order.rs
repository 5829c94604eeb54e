//! Two threads take steps of one call, and the first one's event blocks while the second goes on.
//!
//! The tests run on one thread, so a direct reply's event is emitted on the test's own thread.

use std::assert_matches;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::maybe_done;
use lockruntime::{Event, LockError, LockGuard, LockManager};
use tests::calls::patient;
use tests::direct::warm;
use tests::wire::Verb;
use tests::{RedisServer, timing, wire};

use super::until_queued;

const ID: &str = "step-order";
const KEY: &str = "boleto:step-order";

type Reaction = Box<dyn FnOnce() + Send>;

/// What the manager's callback does at the first such event of `KEY`.
#[derive(Default)]
struct Hooks {
    waiting: Mutex<Option<Reaction>>,
    released: Mutex<Option<Reaction>>,
    is_withdrawn: AtomicBool,
}

impl Hooks {
    fn receive(&self, event: &Event<'_>) {
        let is_withdrawn = matches!(event, Event::Withdrawn { .. });
        self.is_withdrawn.fetch_or(is_withdrawn, SeqCst);
        let hook = if matches!(event, Event::Waiting { .. }) {
            &self.waiting
        } else if matches!(event, Event::Released { lock, .. } if lock.key.as_str() == KEY) {
            &self.released
        } else {
            return;
        };
        let reaction = hook.lock().unwrap().take();
        if let Some(react) = reaction {
            react();
        }
    }
}

/// A manager with hooks and a direct connection, and another one that holds `KEY`.
struct Site {
    locks: LockManager,
    hooks: Arc<Hooks>,
    /// The id of `locks`, which its heartbeats name.
    process: String,
    other: LockManager,
    holder: Option<LockGuard>,
    server: RedisServer,
}

impl Site {
    async fn start() -> Self {
        let server = RedisServer::start();
        let other = patient(server.manager_builder()).build().unwrap();
        let holder = Some(other.lock(KEY).acquire().await.unwrap());
        let hooks = Arc::new(Hooks::default());
        let receiver = Arc::clone(&hooks);
        let builder = patient(server.manager_builder()).heartbeat(timing::heartbeat());
        let builder = builder.on_event(move |event| receiver.receive(event));
        let locks = builder.build().unwrap();
        let guard = locks.lock("other").acquire().await.unwrap();
        let process = guard.owner_token().to_string()[..16].to_owned();
        guard.release().await.unwrap();
        warm(&locks, &server.raw()).await;
        Self {
            locks,
            hooks,
            process,
            other,
            holder,
            server,
        }
    }

    /// Queues a call of the other manager. Without it, a heartbeat's reply would pass a dead ticket.
    fn queue_another(&self) -> impl Sized {
        let mut call = Box::pin(self.other.lock(KEY).read().acquire());
        assert!((&mut call).now_or_never().is_none());
        until_queued(&self.server.raw(), ID, 1);
        call
    }

    /// Blocks the thread that emits `Waiting`. Returns a function that waits for that, and a value
    /// whose drop lets the thread continue.
    fn block_at_waiting(&self) -> (impl FnOnce() + use<>, impl Sized + use<>) {
        let (enter, entered) = std::sync::mpsc::channel();
        let (resume, resumed) = std::sync::mpsc::channel::<()>();
        *self.hooks.waiting.lock().unwrap() = Some(Box::new(move || {
            enter.send(()).unwrap();
            resumed.recv().unwrap_err();
        }));
        let await_hook = move || entered.recv_timeout(timing::timeout()).unwrap();
        (await_hook, resume)
    }

    async fn assert_no_heartbeats(&self) {
        let is_withdrawn = || self.hooks.is_withdrawn.load(SeqCst);
        timing::until("it is withdrawn", timing::timeout(), is_withdrawn).await;
        // This follows the last heartbeat on the same connection.
        self.locks.snapshot(KEY).await.unwrap();
        let monitor = self.server.monitor();
        let start = monitor.mark();
        timing::pass(timing::heartbeat() * 3).await;
        let mut seen = monitor.since(start);
        seen.retain(|seen| seen.has(&self.process));
        assert_eq!(wire::executed(&seen, Verb::Heartbeat), 0);
    }
}

#[tokio::test]
async fn a_call_that_is_dropped_during_the_watchdogs_event_gets_no_heartbeats() {
    let site = Site::start().await;
    let _ahead = site.queue_another();
    let (await_hook, blocked) = site.block_at_waiting();
    // A reader's requests go through the watchdog.
    let mut call = Box::pin(site.locks.lock(KEY).read().acquire());
    assert!((&mut call).now_or_never().is_none());
    await_hook();
    drop(call);
    drop(blocked);
    site.assert_no_heartbeats().await;
}

#[tokio::test]
async fn a_call_that_times_out_during_its_own_event_gets_no_heartbeats() {
    let site = Site::start().await;
    let _ahead = site.queue_another();
    let hooks = Arc::clone(&site.hooks);
    // The manager catches a panic of its callback.
    let (report, reported) = std::sync::mpsc::channel();
    *site.hooks.waiting.lock().unwrap() = Some(Box::new(move || {
        let is_withdrawn = || hooks.is_withdrawn.load(SeqCst);
        timing::block_until("it times out", timing::timeout(), is_withdrawn);
        report.send(()).unwrap();
    }));
    let call = site.locks.lock(KEY).wait(timing::millis(500)).acquire();
    assert_matches!(call.await, Err(LockError::WaitTimedOut { .. }));
    assert_eq!(reported.try_recv(), Ok(()));
    site.assert_no_heartbeats().await;
}

#[tokio::test]
async fn a_waiter_gets_heartbeats_during_its_own_event() {
    let mut site = Site::start().await;
    let (await_hook, blocked) = site.block_at_waiting();
    let monitor = site.server.monitor();
    let start = monitor.mark();
    let holder = site.holder.take();
    let observer = thread::spawn(move || {
        await_hook();
        let has_heartbeat = || wire::executed(&monitor.since(start), Verb::Heartbeat) > 0;
        timing::block_until("a heartbeat is sent", timing::timeout(), has_heartbeat);
        drop((blocked, holder));
    });
    site.locks.lock(KEY).run(async || {}).await.unwrap();
    observer.join().unwrap();
}

#[tokio::test]
async fn a_caller_that_sees_its_refusal_does_not_overtake_its_withdrawal() {
    let mut site = Site::start().await;
    let (await_hook, blocked) = site.block_at_waiting();
    // One step of the watchdog queues this call, and finds that its wait is over.
    let first = site.locks.lock(KEY).read().wait(Duration::from_nanos(1));
    let mut first = pin!(maybe_done(first.acquire()));
    first.as_mut().now_or_never();
    await_hook();
    first.as_mut().await;
    let refusal = first.take_output().unwrap();
    assert_matches!(refusal, Err(LockError::WaitTimedOut { .. }));

    // The refused ticket gets the lock, so a direct request would find it busy.
    site.holder.take().unwrap().release().await.unwrap();
    let mut second = pin!(maybe_done(site.locks.lock(KEY).try_acquire()));
    second.as_mut().now_or_never();
    drop(blocked);
    second.as_mut().await;
    assert_matches!(second.take_output(), Some(Ok(_)));
}

#[tokio::test]
async fn a_shutdown_waits_for_the_last_event_of_a_call() {
    let mut site = Site::start().await;
    site.holder.take().unwrap().release().await.unwrap();
    let (report, reported) = std::sync::mpsc::channel();
    let locks = site.locks.clone();
    *site.hooks.released.lock().unwrap() = Some(Box::new(move || {
        let shutdown = thread::spawn(move || locks.blocking_shutdown(timing::long_wait()));
        timing::block(timing::moment());
        report.send((shutdown.is_finished(), shutdown)).unwrap();
    }));
    site.locks.lock(KEY).run(async || {}).await.unwrap();
    let (was_finished, shutdown) = reported.recv_timeout(timing::timeout()).unwrap();
    assert!(!was_finished);
    timing::block_until("it ends", timing::timeout(), || shutdown.is_finished());
}
