//! The cases for all backends. Each case gets its own [`Storage`] and ends with [`Scene::end`].

pub(crate) mod exits;
pub(crate) mod holding;
pub(crate) mod loss;
pub(crate) mod marks;
pub(crate) mod nesting;
pub(crate) mod once;
pub(crate) mod processes;
pub(crate) mod queueing;
pub(crate) mod several;
pub(crate) mod sharing;
pub(crate) mod taking;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use lockruntime::backend::Snapshot;
use lockruntime::{LockError, LockManager};
use tests::fault::Proxy;
use tests::timing;

/// One backend.
pub(crate) trait Storage {
    /// Starts an empty storage.
    fn start() -> Self;

    /// A new manager with the tests' timings, like in another process.
    fn manager(&self) -> LockManager;

    /// A manager whose connection can be cut.
    fn fragile(&self) -> (LockManager, Box<dyn Connection>);

    /// Checks that nothing of `boleto:<id>` is left, that nothing panicked, and that there were exactly `warnings` warnings.
    async fn end(&self, id: &str, warnings: usize);
}

/// The connection of one manager.
pub(crate) trait Connection: Send {
    /// Makes the storage unreachable, silently.
    fn cut(&self);
    /// Makes the storage reachable again.
    fn heal(&self);
}

/// The proxies of all servers.
impl Connection for Arc<Vec<Proxy>> {
    fn cut(&self) {
        self.iter().for_each(Proxy::black_hole);
    }

    fn heal(&self) {
        self.iter().for_each(Proxy::heal);
    }
}

/// A new environment, for a case that shares its servers with others.
pub(crate) fn new_environment() -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    format!("case{}", COUNT.fetch_add(1, Ordering::Relaxed))
}

/// One case on one backend.
pub(crate) struct Scene<S> {
    pub(crate) storage: S,
    /// The boleto, different in every test of the process.
    pub(crate) id: String,
    pub(crate) key: String,
}

impl<S: Storage> Scene<S> {
    pub(crate) fn start(id: String) -> Self {
        Self {
            storage: S::start(),
            key: format!("boleto:{id}"),
            id,
        }
    }

    /// Uses the manager once, so that a time that a case measures doesn't include connecting.
    pub(crate) async fn connect(&self, manager: &LockManager) {
        let key = format!("{}-first", self.key);
        let first = manager.lock(&key).wait(timing::timeout());
        first.run(async {}).await.unwrap();
    }

    /// Waits until the key's snapshot meets the condition.
    pub(crate) async fn until(
        &self,
        manager: &LockManager,
        what: &str,
        condition: impl Fn(&Snapshot) -> bool,
    ) {
        let polling = async {
            loop {
                if condition(&manager.snapshot(&self.key).await.unwrap()) {
                    return;
                }
                timing::pass(timing::tick()).await;
            }
        };
        timing::soon(what, polling).await;
    }

    /// Waits until `count` tickets wait.
    pub(crate) async fn until_waiting(&self, manager: &LockManager, count: usize) {
        self.until(manager, &format!("{count} wait"), |snapshot| {
            snapshot.waiting.len() == count
        })
        .await;
    }

    /// Checks that another caller gets the lock within a moment. The last holder's lease is longer, so it must have released the lock.
    pub(crate) async fn assert_free(&self, manager: &LockManager) {
        let start = tokio::time::Instant::now();
        loop {
            match manager.lock(&self.key).try_acquire().await {
                Ok(guard) => return guard.release().await.unwrap(),
                Err(LockError::Busy { .. }) if start.elapsed() < timing::moment() => {
                    timing::pass(timing::tick()).await
                }
                Err(error) => panic!("not free after {:?}: {error}", start.elapsed()),
            }
        }
    }

    pub(crate) async fn end(self, warnings: usize) {
        self.storage.end(&self.id, warnings).await;
    }
}

/// Events in order.
#[derive(Debug, Default)]
pub(crate) struct Log(Mutex<Vec<String>>);

impl Log {
    pub(crate) fn note(&self, what: impl Into<String>) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(what.into());
    }

    pub(crate) fn all(&self) -> Vec<String> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

/// Creates the suite's tests for one backend.
macro_rules! conformance {
    ($storage:ty) => {
        $crate::suite::conformance! { @[flavor = "multi_thread", worker_threads = 2] $storage, shared }
        $crate::suite::conformance! { @[flavor = "multi_thread", worker_threads = 2] $storage, in_real_time }
    };
    ($storage:ty, alone) => {
        $crate::suite::conformance! { @[flavor = "multi_thread", worker_threads = 2] $storage, alone }
        $crate::suite::conformance! { @[flavor = "multi_thread", worker_threads = 2] $storage, in_real_time }
    };
    // cases with other processes
    ($storage:ty, across_processes) => {
        $crate::suite::conformance! { @[flavor = "multi_thread", worker_threads = 2] $storage:
            processes::holder_killed, processes::holder_paused, processes::d09_waiters_killed,
        }
    };
    // cases in virtual time
    ($storage:ty, paused) => {
        $crate::suite::conformance! { @[start_paused = true] $storage, shared }
    };
    (@$runtime:tt $storage:ty, shared) => {
        $crate::suite::conformance! { @$runtime $storage, alone }
        $crate::suite::conformance! { @$runtime $storage:
            sharing::permits, sharing::permits_in_order, sharing::readers_and_writers, sharing::groups_in_order,
            sharing::a_writer_that_leaves, sharing::permits_differ, sharing::leases_of_their_own,
            sharing::bounds_of_shared_locks, sharing::nested_access, sharing::shared_limits,
            once::later_calls_get_the_value, once::waiting_calls_get_the_value, once::stored_after_an_outage, once::results_expire,
            once::values_that_do_not_fit, once::no_lock_of_its_own, once::with_the_attribute, once::waiting_calls_get_a_value_that_has_expired,
            marks::every_interruption_leaves_a_mark, marks::a_lost_lock_leaves_a_mark, marks::refuse_runs_nothing_until_the_mark_is_gone,
            marks::a_call_that_never_began_leaves_no_mark, marks::an_error_that_arrives_late_still_removes_its_mark,
            marks::a_mark_ends_with_the_time_of_once, marks::a_mark_can_be_forgotten_during_min_hold,
        }
    };
    (@$runtime:tt $storage:ty, alone) => {
        $crate::suite::conformance! { @$runtime $storage:
            taking::exclusion, taking::fencing_order, taking::reject, taking::reject_behind_a_live_queue, taking::skip, taking::different_keys,
            queueing::fifo, queueing::wait_limit, queueing::no_wait, queueing::cancelled_waiter, queueing::woken_at_once,
            exits::value, exits::question_mark, exits::early_return, exits::panic, exits::abort, exits::select_loss,
            exits::guard_dropped_outside_of_a_runtime, exits::manager_shutdown,
            holding::max_hold, holding::max_hold_of_a_guard, holding::min_hold, holding::min_hold_on_every_exit_path,
            holding::no_watchdog, holding::no_watchdog_after_a_handoff,
            holding::extend, holding::extend_without_a_watchdog, holding::failed_extension,
            holding::early_release, holding::nested_release, holding::max_waiters, holding::no_waiters,
            holding::on_lost_continue, holding::runs_on_to_its_end, holding::release_in_background,
            holding::release_after_a_drop,
            nesting::outlives_its_outer, nesting::outlives_a_nested_outer, nesting::released_meanwhile, nesting::lost_under_a_body_that_runs_on,
            several::all_at_once, several::all_or_none, several::one_wait_budget, several::d17_unrenewed_keys, several::opposite_orders,
            several::cancelled_half_way, several::nested, several::nested_turns,
            loss::renewal_past_many_leases, loss::lost_lease, loss::owner_check, loss::guard_learns_of_the_loss,
        }
    };
    // cases that need real time: a second runtime has its own virtual time, and with a caller that is never idle, virtual time doesn't
    // advance
    (@$runtime:tt $storage:ty, in_real_time) => {
        $crate::suite::conformance! { @$runtime $storage: exits::runtime_shutdown, queueing::nobody_barges }
    };
    (@$runtime:tt $storage:ty: $($module:ident :: $case:ident),* $(,)?) => {
        $($crate::suite::conformance! { @$runtime $storage => $module :: $case })*
    };
    (@[$($runtime:tt)*] $storage:ty => $module:ident :: $case:ident) => {
            #[tokio::test($($runtime)*)]
            async fn $case() {
                let id = concat!(module_path!(), "-", stringify!($case)).replace("::", "-");
                $crate::suite::$module::$case($crate::suite::Scene::<$storage>::start(id)).await;
            }
    };
}
pub(crate) use conformance;
