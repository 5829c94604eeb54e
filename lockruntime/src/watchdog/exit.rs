//! Lets the releases that have begun finish before the process exits.
//!
//! A drop only hands its release to the watchdog's thread, so a `main` that ends next would leave
//! the key locked for its lease. The C library's `exit` calls [`await_releases`], while all other
//! threads still run. It releases nothing and cancels nothing: it reads the calls' states, holds
//! new calls back while it waits, and ends our reports.
//!
//! 1. **It only waits while every call has left.** Otherwise a function would get further than
//!    without the wait, or a waiter would start only to be killed. A call that arrives during the
//!    wait ends it too, and is held back briefly, so that it can't set a mark first. That includes
//!    the calls of a manager that is built meanwhile. Nor does it wait while a dropped call's
//!    request still needs its manager's first connection, because the wait would let that request
//!    lock a key.
//! 2. **It never waits after a lost lock**, not even once that call is gone, because the program
//!    may be exiting to stop threads that work beside the next holder.
//! 3. **The wait is short.** It ends at the manager's `release_timeout`, at the first deadline of a
//!    lease that is being released, and after [`LONGEST_WAIT`]. Releases in memory don't count, and
//!    neither do those of a manager whose shutdown has returned, because its budget is spent, or
//!    of one with `wait_at_exit(false)`. Invariants 1 and 2 still cover all of these.
//! 4. **It can't hang or panic.** The exiting thread may hold any mutex, even the allocator's, and
//!    its thread-locals may be gone. So this code only tries mutexes, allocates and frees nothing,
//!    and runs no code of the user's.
//! 5. **A forked process starts afresh.** It never touches its parent's [`Process`], whose mutex
//!    may have been locked during the fork.
//! 6. **It comes early.** Exit handlers run newest first, and a library such as OpenSSL crashes the
//!    threads that use it after its cleanup. So the hook is registered again at each of the first
//!    [`EARLY_RELEASES`] releases in the background, and then at each power of two. Each
//!    registration may wait, because a handler between two of them can drop a guard, but the limits
//!    of invariant 3 apply to all of their waits together.
//! 7. **Once it has waited, the process stays silent.** We call no callback, logger or recorder of
//!    the user's any more. An exit that has nothing to wait for changes nothing.
//! 8. **A loss still gets a line**, on stderr, because it is the only sign of an overlap. The hook
//!    writes it, because a watchdog would race the end of the process.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use super::loss_line;
use super::shared::Shared;
use super::table::hold_back_calls;
use crate::os::clock::{self, Moment};
use crate::os::identity::Origin;
use crate::os::mutex::{lock, try_lock};
use crate::telemetry;

/// The limit for all managers together.
const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// How long a locked mutex may hide a call. Its owner is either preempted, or the exiting thread.
const LONGEST_BLIND_WAIT: Duration = Duration::from_millis(100);
/// No registration can be removed, so later ones are rare. That makes about 64 at most.
const EARLY_RELEASES: u64 = 32;
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(20);

static FIRST_PROCESS: OnceLock<Box<Process>> = OnceLock::new();

thread_local! {
    /// It has no destructor, so it can still be read during the exit.
    static IS_WATCHDOG: Cell<bool> = const { Cell::new(false) };
}

/// What the exit of one process depends on.
struct Process {
    origin: Origin,
    /// The managers whose threads run.
    managers: Mutex<Vec<Arc<Shared>>>,
    calls_without_lease: AtomicUsize,
    /// Whether a manager that is gone, or that the exit has checked, has lost a lock (invariant 2).
    has_lost_a_lock: AtomicBool,
    /// Whether the exit has seen a loss that its manager was only about to log (invariant 8).
    has_unlogged_loss: AtomicBool,
    has_written_loss: AtomicBool,
    background_releases: AtomicU64,
    /// Whether the hook has been called.
    is_exiting: AtomicBool,
    /// The nanoseconds that the exit has waited since the last release began, and before that.
    waited_since_release: AtomicU64,
    waited_before_release: AtomicU64,
    after_fork: OnceLock<Box<Self>>,
}

impl Process {
    /// Finds the place of this process, behind those that it was forked from (invariant 5).
    fn find_place() -> &'static OnceLock<Box<Self>> {
        let mut place = &FIRST_PROCESS;
        while let Some(parent) = place.get().filter(|it| it.origin.is_inherited()) {
            place = &parent.after_fork;
        }
        place
    }

    fn new() -> Self {
        Self {
            origin: Origin::here(),
            managers: Mutex::default(),
            calls_without_lease: AtomicUsize::new(0),
            has_lost_a_lock: AtomicBool::new(false),
            has_unlogged_loss: AtomicBool::new(false),
            has_written_loss: AtomicBool::new(false),
            background_releases: AtomicU64::new(0),
            is_exiting: AtomicBool::new(false),
            waited_since_release: AtomicU64::new(0),
            waited_before_release: AtomicU64::new(0),
            after_fork: OnceLock::new(),
        }
    }

    fn current() -> &'static Self {
        Self::find_place().get_or_init(|| Box::new(Self::new()))
    }

    /// Returns whether to register the hook again (invariant 6).
    fn count_background_release(&self) -> bool {
        if self.is_exiting.load(Relaxed) {
            // This release gets its own `release_timeout`, from what is left of the second.
            let waited = self.waited_since_release.swap(0, Relaxed);
            self.waited_before_release.fetch_add(waited, Relaxed);
        }
        // A hook that is registered during the exit runs next.
        let count = self.background_releases.fetch_add(1, Relaxed) + 1;
        count <= EARLY_RELEASES || count.is_power_of_two()
    }

    fn latest_end(&self, start: Moment) -> Moment {
        let waited = Duration::from_nanos(self.waited_before_release.load(Relaxed));
        start + LONGEST_WAIT.saturating_sub(waited)
    }

    fn must_exit(&self) -> bool {
        self.has_lost_a_lock.load(Relaxed) || self.calls_without_lease.load(Relaxed) > 0
    }

    /// Returns until when the exit may wait, as things are now. `last_seen` is when no mutex hid a
    /// call, and is updated.
    fn find_end(&self, managers: &[Arc<Shared>], start: Moment, last_seen: &mut Moment) -> Moment {
        if self.must_exit() {
            return Moment::ZERO;
        }
        let mut needed_until = Moment::ZERO;
        let mut allowed_until = self.latest_end(start);
        let mut is_blind = false;
        for manager in managers {
            let calls = manager.table.exit_state();
            // The flag is read second, because a step sets it before its state can be seen.
            if manager.has_lost_a_lock.load(Relaxed) {
                self.has_lost_a_lock.store(true, Relaxed);
                self.has_unlogged_loss.store(calls.has_found_loss, Relaxed);
                return Moment::ZERO;
            }
            if calls.is_unanswered && !manager.has_connected.load(Relaxed) {
                return Moment::ZERO;
            }
            allowed_until = allowed_until.min(calls.limit);
            is_blind |= calls.is_hidden;
            if calls.is_pending && manager.waits_at_exit() && !manager.has_shut_down.load(Relaxed) {
                needed_until = needed_until.max(start + manager.settings.timing.release_timeout);
            }
        }
        if is_blind {
            allowed_until = allowed_until.min(*last_seen + LONGEST_BLIND_WAIT);
        } else {
            *last_seen = clock::machine_now();
        }
        needed_until.min(allowed_until)
    }

    /// Invariant 8. A loss from before the wait would have prevented it, and so the silence.
    fn report_loss(&self) {
        let is_unlogged = self.has_unlogged_loss.load(Relaxed)
            || telemetry::is_silenced() && self.has_lost_a_lock.load(Relaxed);
        if is_unlogged && !self.has_written_loss.swap(true, Relaxed) {
            loss_line::write();
        }
    }
}

extern "C" fn await_releases() {
    let Some(process) = Process::find_place().get() else {
        return;
    };
    process.is_exiting.store(true, Relaxed);
    // A watchdog can't send its releases while it waits here.
    if IS_WATCHDOG.get() {
        return;
    }
    // Not `clock::now`, because this thread may have a test's paused clock.
    let called = clock::machine_now();
    // This continues the waits of earlier calls, without the time of the handlers in between.
    let start = called - Duration::from_nanos(process.waited_since_release.load(Relaxed));
    // Backdated too, so that all hooks share `LONGEST_BLIND_WAIT`.
    let mut last_seen = start;
    let mut find_end = || match try_lock(&process.managers) {
        Some(managers) => process.find_end(&managers, start, &mut last_seen),
        None if process.must_exit() => Moment::ZERO,
        None => process
            .latest_end(start)
            .min(last_seen + LONGEST_BLIND_WAIT),
    };
    if find_end() <= called {
        return process.report_loss();
    }
    telemetry::silence_process();
    hold_back_calls(true);
    loop {
        let check_start = clock::machine_now();
        let end = find_end();
        // A check blocks the watchdog, and takes long if thousands of calls are leaving.
        let length = clock::machine_now().since(check_start).saturating_mul(4);
        if !pause(length.clamp(SHORTEST_PAUSE, LONGEST_PAUSE), end) {
            break;
        }
    }
    process.report_loss();
    // Another exit handler can run after this one, and need a lock.
    hold_back_calls(false);
    let ended = clock::machine_now();
    let waited = ended.as_nanos().saturating_sub(called.as_nanos());
    process.waited_since_release.fetch_add(waited, Relaxed);
}

fn register_hook() {
    // SAFETY: `atexit` only stores the function, which takes no arguments and never unwinds. If it
    // fails for lack of memory, the exit doesn't wait.
    #[expect(unsafe_code, reason = "the standard library has no exit hook")]
    let _status = unsafe { libc::atexit(await_releases) };
}

#[cold]
pub(super) fn note_background_release(manager: &Shared) {
    // On Windows, `atexit` blocks while an exit handler runs, which may be waiting for this thread.
    if manager.waits_at_exit() && Process::current().count_background_release() && cfg!(unix) {
        register_hook();
    }
}

/// Sleeps, but not beyond `end`. Returns `false` at once if that has passed.
fn pause(length: Duration, end: Moment) -> bool {
    let left = end.since(clock::machine_now());
    clock::block(left.min(length));
    !left.is_zero()
}

/// Keeps a manager in the list. Its thread owns this, because releases outlast the last handle.
pub(super) struct Registration(Arc<Shared>);

impl Registration {
    pub(super) fn new(manager: &Arc<Shared>) -> Self {
        static HAS_HOOK: AtomicBool = AtomicBool::new(false);
        if manager.waits_at_exit() && !HAS_HOOK.swap(true, Relaxed) {
            register_hook();
        }
        lock(&Process::current().managers).push(Arc::clone(manager));
        Self(Arc::clone(manager))
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let process = Process::current();
        let has_lost_a_lock = self.0.has_lost_a_lock.load(Relaxed);
        process.has_lost_a_lock.fetch_or(has_lost_a_lock, Relaxed);
        if telemetry::is_silenced() {
            // Dropping the user's callback would run their code too (invariant 7).
            std::mem::forget(Arc::clone(&self.0.settings.observer));
        }
        lock(&process.managers).retain(|other| !Arc::ptr_eq(other, &self.0));
    }
}

/// Counts a call that is in no manager's table, such as one with `within` (invariant 1).
pub(crate) struct CallWithoutLease(&'static Process);

impl CallWithoutLease {
    pub(crate) fn begin() -> Self {
        let process = Process::current();
        process.calls_without_lease.fetch_add(1, Relaxed);
        Self(process)
    }
}

impl Drop for CallWithoutLease {
    fn drop(&mut self) {
        self.0.calls_without_lease.fetch_sub(1, Relaxed);
    }
}

pub(super) fn note_watchdog_thread() {
    IS_WATCHDOG.set(true);
}

pub(crate) fn is_watchdog_thread() -> bool {
    IS_WATCHDOG.get()
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;
    use crate::acquisition::Input;
    use crate::acquisition::tests::{held, new_call};
    use crate::backend::none::NoStorage;
    use crate::backend::{AcquireReply, Released};
    use crate::manager::LockManager;
    use crate::timing::Timing;
    use crate::token::ProcessId;
    use crate::watchdog::Settings;

    const START: Moment = Moment::ZERO;
    const MILLI: Duration = Duration::from_millis(1);

    /// A manager without a thread, whose call has held its lock of 30 s from `START`.
    fn manager(release_timeout: Duration, has_left: bool) -> Arc<Shared> {
        let timing = Timing {
            release_timeout,
            ..Timing::default()
        };
        let settings = Settings {
            process: ProcessId::random(),
            channel: "channel".into(),
            timing,
            observer: Arc::default(),
            direct: false,
            waits_at_exit: true,
            durability_check: crate::watchdog::DurabilityCheck::Off,
            is_patient: false,
            longest_lease: Duration::MAX,
        };
        let manager = Arc::new(Shared::new(settings, &NoStorage));
        let call = new_call();
        manager.table.enter(&call, None);
        let step = |input| drop(call.step(input, START, &timing));
        step(Input::Started { last: None });
        step(Input::AcquireReply {
            reply: AcquireReply::new(Ok(held(9)), 0),
            step: START,
            sent: START,
            backlog: Duration::ZERO,
            known: true,
        });
        let (polled, _) = call.step_with((START, &timing), |it| it.poll_acquire(Waker::noop()));
        assert!(polled.is_ready());
        if has_left {
            step(Input::Left {
                awaited: false,
                direct: false,
            });
        }
        manager
    }

    /// How long an exit that begins `after` the locks were acquired may wait.
    fn allowed_wait(managers: &[Arc<Shared>], after: Duration) -> Duration {
        let mut start = START + after;
        let end = Process::new().find_end(managers, start, &mut start);
        end.since(START + after)
    }

    #[test]
    fn the_wait_ends_at_the_release_timeout_the_deadline_or_one_second() {
        let short = manager(50 * MILLI, true);
        let long = manager(Duration::MAX, true);
        assert_eq!(allowed_wait(&[], MILLI), Duration::ZERO);
        assert_eq!(allowed_wait(&[Arc::clone(&short)], MILLI), 50 * MILLI);
        let both = [short, long];
        assert_eq!(allowed_wait(&both, MILLI), LONGEST_WAIT);
        assert_eq!(allowed_wait(&both, 29_600 * MILLI), 98 * MILLI);
        assert_eq!(allowed_wait(&both, 30_000 * MILLI), Duration::ZERO);
    }

    #[test]
    fn a_running_call_a_loss_or_a_shutdown_leaves_no_wait_at_all() {
        let releasing = || manager(LONGEST_WAIT, true);
        let running = manager(LONGEST_WAIT, false);
        let has_lost = releasing();
        has_lost.has_lost_a_lock.store(true, Relaxed);
        let has_shut_down = releasing();
        has_shut_down.has_shut_down.store(true, Relaxed);
        for managers in [
            &[releasing(), running][..],
            &[releasing(), has_lost],
            &[has_shut_down],
        ] {
            assert_eq!(allowed_wait(managers, MILLI), Duration::ZERO);
        }
    }

    #[test]
    fn the_exit_sees_a_loss_before_its_manager_has_logged_it() {
        let manager = manager(LONGEST_WAIT, true);
        let reply = Input::ReleaseReply(Ok(Released::NotHeld));
        drop(manager.table.all()[0].step(reply, START, &manager.settings.timing));
        manager.has_lost_a_lock.store(true, Relaxed);
        let process = Process::new();
        let mut last_seen = START;
        let end = process.find_end(&[manager], START, &mut last_seen);
        assert_eq!(end, Moment::ZERO);
        assert!(process.has_unlogged_loss.load(Relaxed));
    }

    #[test]
    fn the_hook_is_registered_again_at_the_first_releases_and_then_at_each_power_of_two() {
        let process = Process::new();
        let registers = |_: &u32| process.count_background_release();
        let registering: Vec<_> = (1..=300).filter(registers).collect();
        let expected: Vec<_> = (1..=32).chain([64, 128, 256]).collect();
        assert_eq!(registering, expected);
    }

    #[test]
    fn a_dropped_manager_leaves_nothing_behind() {
        let locks = LockManager::memory();
        let shared = Arc::downgrade(&locks.watchdog().0.shared);
        let is_listed = |it: &Arc<Shared>| std::ptr::eq(Arc::as_ptr(it), shared.as_ptr());
        assert!(lock(&Process::current().managers).iter().any(is_listed));
        drop(locks);
        let end = clock::machine_now() + Duration::from_secs(60);
        while shared.strong_count() > 0 {
            assert!(pause(MILLI, end), "the manager's state is still allocated");
        }
    }
}
