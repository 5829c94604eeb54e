//! Lets the releases that have begun finish before the process exits.
//!
//! A drop only hands its release to the watchdog's thread, so a `main` that ends next would leave
//! the key locked for its lease. The C library's `exit` calls [`await_releases`], while all other
//! threads still run. It only reads the calls' states, so it releases nothing and stops nothing.
//!
//! 1. **It only waits while every call has left.** Otherwise a function would get further than
//!    without the wait, or a waiter would start only to be killed. A call that arrives during the
//!    wait ends it too, and is held back briefly, so that it can't set a mark first. Nor does it
//!    wait while a dropped call's request still needs its manager's first connection, because the
//!    wait would let that request lock a key.
//! 2. **It never waits after a lost lock**, not even once that call is gone, because the program
//!    may be exiting to stop threads that work beside the next holder.
//! 3. **The wait is short.** It ends at the manager's `release_timeout`, at the first deadline of a
//!    lease that is being released, and after [`LONGEST_WAIT`]. Releases in memory don't count, and
//!    neither do those of a manager whose shutdown has returned, because its budget is spent.
//! 4. **It can't hang or panic.** The exiting thread may hold any mutex, even the allocator's, and
//!    its thread-locals may be gone. So this code only tries mutexes, allocates and frees nothing,
//!    and runs no code of the user's.
//! 5. **A forked process starts afresh.** It never touches its parent's [`Process`], whose mutex
//!    may have been locked during the fork.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use super::shared::Shared;
use crate::clock::{self, Moment};
use crate::identity::Origin;
use crate::mutex::{lock, try_lock};

/// The limit for all managers together.
const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// How long a locked mutex may hide a call. Its owner is either preempted, or the exiting thread.
const LONGEST_BLIND_WAIT: Duration = Duration::from_millis(100);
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
    /// Whether a manager that is gone has lost a lock (invariant 2).
    has_lost_a_lock: AtomicBool,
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
            after_fork: OnceLock::new(),
        }
    }

    fn current() -> &'static Self {
        Self::find_place().get_or_init(|| Box::new(Self::new()))
    }

    /// Locks the list for the whole wait, so that no new manager can make a call meanwhile.
    fn lock_managers(&self, start: Moment) -> Option<MutexGuard<'_, Vec<Arc<Shared>>>> {
        loop {
            let managers = try_lock(&self.managers);
            let end = start + LONGEST_BLIND_WAIT;
            if managers.is_some() || self.must_exit() || !pause(SHORTEST_PAUSE, end) {
                return managers;
            }
        }
    }

    fn must_exit(&self) -> bool {
        self.has_lost_a_lock.load(Relaxed) || self.calls_without_lease.load(Relaxed) > 0
    }

    /// Returns until when the exit may wait, as things are now. `last_seen` is when no mutex hid a
    /// call, and is updated.
    fn find_end(&self, managers: &[Arc<Shared>], start: Moment, last_seen: &mut Moment) -> Moment {
        let has_lost_a_lock = |manager: &Arc<Shared>| manager.has_lost_a_lock.load(Relaxed);
        if self.must_exit() || managers.iter().any(has_lost_a_lock) {
            return Moment::ZERO;
        }
        let mut needed_until = Moment::ZERO;
        let mut allowed_until = start + LONGEST_WAIT;
        let mut is_blind = false;
        for manager in managers {
            let calls = manager.table.exit_state();
            if calls.is_unanswered && !manager.has_connected.load(Relaxed) {
                return Moment::ZERO;
            }
            allowed_until = allowed_until.min(calls.limit);
            is_blind |= calls.is_hidden;
            if calls.is_pending && !manager.is_in_memory() && !manager.has_shut_down.load(Relaxed) {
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
}

extern "C" fn await_releases() {
    let Some(process) = Process::find_place().get() else {
        return;
    };
    // A watchdog can't send its releases while it waits here.
    if IS_WATCHDOG.get() {
        return;
    }
    // Not `clock::now`, because this thread may have a test's paused clock.
    let start = clock::machine_now();
    let Some(managers) = process.lock_managers(start) else {
        return;
    };
    let mut last_seen = start;
    let mut find_end = || process.find_end(&managers, start, &mut last_seen);
    if find_end() <= start {
        return;
    }
    let hold_back_calls = |holds_back| {
        for manager in managers.iter() {
            manager.table.hold_back_calls(holds_back);
        }
    };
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
    // Another exit handler can run after this one, and need a lock.
    hold_back_calls(false);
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
        if !manager.is_in_memory() && !HAS_HOOK.swap(true, Relaxed) {
            // SAFETY: `atexit` only stores the function, which takes no arguments and never
            // unwinds. If it fails for lack of memory, the exit doesn't wait.
            #[expect(unsafe_code, reason = "the standard library has no exit hook")]
            let _status = unsafe { libc::atexit(await_releases) };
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

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;
    use crate::acquisition::Input;
    use crate::acquisition::tests::{held, new_call};
    use crate::backend::AcquireReply;
    use crate::backend::none::NoStorage;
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
            is_patient: false,
            longest_lease: Duration::MAX,
        };
        let manager = Arc::new(Shared::new(settings, &NoStorage));
        let call = new_call();
        drop(manager.table.enter(&call, None));
        let step = |input| drop(call.step(input, START, &timing));
        step(Input::Started { last: None });
        step(Input::AcquireReply {
            reply: AcquireReply::new(Ok(held(9)), 0),
            step: START,
            sent: START,
            backlog: Duration::ZERO,
            known: true,
        });
        assert!(
            call.poll_acquire(None, START, &timing, Waker::noop())
                .0
                .is_ready()
        );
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
