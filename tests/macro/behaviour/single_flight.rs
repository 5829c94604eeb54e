//! The rules of `SingleFlight`. The suite `telemetry` checks its span.

use std::future::{pending, ready};
use std::panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Barrier, Once, mpsc};
use std::task::{Context, Wake, Waker};
use std::thread;
use std::time::Duration;

use futures_executor::block_on;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use lockruntime::{Event, FlightError, LockError, LockManager, SingleFlight, distributed_lock};
use tests::timing;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::task::coop;

type Flights = SingleFlight<u8, u8>;

struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// Returns `work` with a function that is called when it is dropped, even before its first poll.
fn with_drop<F: Future>(work: F, on_drop: impl FnMut()) -> impl Future<Output = F::Output> {
    let on_drop = OnDrop(on_drop);
    async move {
        let _on_drop = on_drop;
        work.await
    }
}

fn both_runtimes() -> [Runtime; 2] {
    [Builder::new_current_thread(), Builder::new_multi_thread()]
        .map(|mut builder| builder.worker_threads(2).enable_all().build().unwrap())
}

/// Fails instead of hanging if the test deadlocks.
fn without_deadlock(test: impl FnOnce() + Send + 'static) {
    let (done, ended) = mpsc::channel();
    thread::spawn(move || {
        test();
        done.send(()).unwrap();
    });
    ended.recv_timeout(timing::timeout()).unwrap();
}

#[tokio::test]
async fn the_first_work_starts_at_once_and_later_work_is_dropped_at_once() {
    let flights = Flights::new();
    let (start, started) = oneshot::channel();
    let (finish, finished) = oneshot::channel();
    let first = flights.run(1, async || {
        start.send(thread::current().id()).unwrap();
        finished.await.unwrap()
    });
    let thread = timing::soon("the work starts unpolled", started).await;
    assert_eq!(thread, Ok(thread::current().id()));

    let (on_drop, dropped) = mpsc::channel();
    let second = with_drop(ready(2), move || on_drop.send(()).unwrap());
    let second = flights.clone().run(1, || second);
    assert_eq!(dropped.try_recv(), Ok(()));
    assert_eq!(flights.run(2, || ready(3)).await.unwrap(), 3);
    assert_eq!(format!("{flights:?}"), "SingleFlight { running: 1 }");

    // The futures are `Send`, and outlive the `SingleFlight`.
    drop(flights);
    finish.send(1).unwrap();
    assert_eq!(tokio::spawn(first).await.unwrap().unwrap(), 1);
    assert_eq!(second.await.unwrap(), 1);
}

#[tokio::test]
async fn an_event_callback_cannot_start_work_on_the_watchdog() {
    let (send, mut results) = tokio::sync::mpsc::unbounded_channel();
    let builder = LockManager::builder().url("memory://");
    let builder = builder.on_event(move |event| {
        if let Event::Renewed { .. } = event {
            drop(send.send(Flights::new().run(1, || ready(1))));
        }
    });
    let locks = builder.lease(timing::lease()).build().unwrap();
    let _guard = locks.lock("key").acquire().await.unwrap();
    let result = timing::soon("a renewal", results.recv()).await.unwrap();
    let error = result.await.unwrap_err().to_string();
    assert!(error.contains("event callback"), "{error}");
}

#[tokio::test]
async fn the_work_finishes_after_every_caller_has_left() {
    let flights = Flights::new();
    let (resume, resumed) = oneshot::channel();
    let (finish, finished) = oneshot::channel();
    let first = flights.run(1, async || {
        resumed.await.unwrap();
        finish.send(()).unwrap();
        1
    });
    tokio::task::yield_now().await;
    assert!(first.now_or_never().is_none());
    drop(flights.run(1, || ready(2)));
    tokio::task::yield_now().await;
    assert_eq!(flights.running(), 1);
    resume.send(()).unwrap();
    timing::soon("the work finishes", finished).await.unwrap();
    assert_eq!(flights.running(), 0);
}

/// Reports the number of running keys at the moment when a caller is woken.
struct CountOnWake(Flights, mpsc::Sender<usize>);

impl Wake for CountOnWake {
    fn wake(self: Arc<Self>) {
        self.1.send(self.0.running()).unwrap();
    }
}

#[test]
fn the_key_is_free_before_a_caller_is_woken_however_the_work_ends() {
    for end in ["returns", "panics", "is stopped", "never starts"] {
        let [runtime, _] = both_runtimes();
        let flights = Flights::new();
        let work = async move || match end {
            "returns" => 1,
            "panics" => panic!("on purpose"),
            _ => pending().await,
        };
        let entered = runtime.enter();
        let mut caller = pin!(flights.run(1, work));
        drop(entered);
        let (send, counts) = mpsc::channel();
        let waker = Waker::from(Arc::new(CountOnWake(flights.clone(), send)));
        let polled = caller.as_mut().poll(&mut Context::from_waker(&waker));
        assert!(polled.is_pending());
        if end != "never starts" {
            runtime.block_on(tokio::task::yield_now());
        }
        drop(runtime);
        assert_eq!(counts.try_recv(), Ok(0), "the work {end}");
        assert_eq!(block_on(caller).is_ok(), end == "returns");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn runs_of_one_key_never_overlap_and_no_output_is_cached() {
    let flights = SingleFlight::new();
    let steps = Arc::new(AtomicUsize::new(0));
    let call_repeatedly = |_| {
        let flights = flights.clone();
        let steps = Arc::clone(&steps);
        tokio::spawn(async move {
            let mut last = 0;
            for _ in 0..500 {
                let steps = Arc::clone(&steps);
                let work = async move || {
                    let start = steps.fetch_add(1, SeqCst);
                    tokio::task::yield_now().await;
                    assert_eq!(steps.fetch_add(1, SeqCst), start + 1);
                    start + 1
                };
                let output = flights.run("key", work).await.unwrap();
                assert!(output > last);
                last = output;
            }
        })
    };
    for caller in join_all((0..8).map(call_repeatedly)).await {
        caller.unwrap();
    }
}

#[distributed_lock(key = "shared", mode = "reject")]
async fn locked() -> Result<(), LockError> {
    Ok(())
}

async fn is_refused() -> bool {
    locked().await.is_err()
}

#[tokio::test]
async fn the_work_has_the_manager_of_its_first_caller() {
    let flights = SingleFlight::new();
    let [holding, idle] = [LockManager::memory(), LockManager::memory()];
    let _guard = holding.lock("shared").acquire().await.unwrap();
    for (first, second, expected) in [(&holding, &idle, true), (&idle, &holding, false)] {
        let call = || async { flights.run(1, is_refused).await.unwrap() };
        let both = tokio::join!(biased; first.scope(call()), second.scope(call()));
        assert_eq!(both, (expected, expected));
    }
}

#[tokio::test]
async fn in_a_shutdown_the_work_only_gets_locks_if_a_locked_function_has_started_it() {
    let flights = SingleFlight::new();
    let locks = LockManager::memory();
    let mut shutdown = pin!(locks.shutdown(timing::timeout()));
    let from_another_task = || {
        let locks = locks.clone();
        let flights = flights.clone();
        let call = async move { flights.run(1, is_refused).await.unwrap() };
        tokio::spawn(async move { locks.scope(call).await }).map(Result::unwrap)
    };
    let function = async || {
        assert!(shutdown.as_mut().now_or_never().is_none());
        timing::until_async("another task's work is refused", from_another_task).await;
        assert!(!flights.run(1, is_refused).await.unwrap());
    };
    locks
        .scope(locks.lock("outer").run(function))
        .await
        .unwrap();
}

#[tokio::test]
async fn a_panic_gives_each_caller_an_error_and_runs_no_other_work() {
    let flights = Flights::new();
    let runs = Arc::new(AtomicUsize::new(0));
    let work = || {
        let runs = Arc::clone(&runs);
        async move {
            runs.fetch_add(1, SeqCst);
            panic!("on purpose")
        }
    };
    let callers: Vec<_> = (0..10).map(|_| flights.run(1, &work)).collect();
    for result in join_all(callers).await {
        let error: FlightError = result.unwrap_err();
        let error: Box<dyn std::error::Error + Send + Sync> = error.clone().into();
        assert!(error.to_string().contains("panicked"), "{error}");
    }
    assert_eq!(runs.load(SeqCst), 1);
    assert_eq!(flights.run(1, || ready(1)).await.unwrap(), 1);
}

#[tokio::test]
async fn a_panic_of_the_work_leaves_no_mark_on_its_callers_payment() {
    let locks = LockManager::memory();
    let once = || {
        locks
            .lock("pay")
            .once(Duration::from_secs(60))
            .on_interrupted(lockruntime::OnInterrupted::Run)
    };
    let pay = async || Flights::new().run(1, async || panic!("on purpose")).await;
    locks.scope(once().run(pay)).await.unwrap().unwrap_err();
    let retry = once().on_interrupted(lockruntime::OnInterrupted::RefuseAfter(
        lockruntime::EffectStart::AtStartEffect,
    ));
    assert!(retry.run(|| ready(Ok::<u8, ()>(1))).await.unwrap().is_ok());
}

#[test]
fn a_runtime_that_stops_gives_an_error_to_the_callers_on_another() {
    for stopping in both_runtimes() {
        let [_, other] = both_runtimes();
        let flights = Flights::new();
        stopping.block_on(async { drop(flights.run(1, pending)) });
        let entered = other.enter();
        let caller = flights.run(1, || ready(1));
        drop(entered);
        drop(stopping);
        other.block_on(caller).unwrap_err();
        let next = other.block_on(async { flights.run(1, || ready(2)).await });
        assert_eq!(next.unwrap(), 2);
    }
}

#[test]
fn without_a_runtime_or_on_a_stopped_one_no_key_is_kept() {
    without_deadlock(|| {
        let flights = Flights::new();
        let error = block_on(flights.run(1, || ready(1)))
            .unwrap_err()
            .to_string();
        assert!(error.contains("needs your tokio runtime"), "{error}");
        for runtime in both_runtimes() {
            let handle = runtime.handle().clone();
            drop(runtime);
            let _entered = handle.enter();
            block_on(flights.run(1, || ready(1))).unwrap_err();
        }
        assert_eq!(flights.running(), 0);
    });
}

#[test]
fn the_work_and_its_drop_can_use_other_keys() {
    without_deadlock(|| {
        for runtime in both_runtimes() {
            let flights = Flights::new();
            let drops = Arc::new(AtomicUsize::new(0));
            let work = |finishes: bool| {
                let inner = flights.clone();
                let work = async move {
                    if !finishes {
                        pending::<()>().await;
                    }
                    inner.run(2, || ready(2)).await.unwrap()
                };
                let inner = flights.clone();
                let drops = Arc::clone(&drops);
                with_drop(work, move || {
                    drop(inner.run(3, pending));
                    drops.fetch_add(1, SeqCst);
                })
            };
            // The work is dropped at its end and in a shutdown. The other two calls never create it.
            drop(flights.run(1, || work(true)));
            runtime.block_on(async {
                assert_eq!(flights.run(1, || work(true)).await.unwrap(), 2);
                drop(flights.run(1, || work(false)));
                drop(flights.run(1, || work(false)));
            });
            drop(runtime);
            assert_eq!(drops.load(SeqCst), 2);
            assert_eq!(flights.running(), 0);
        }
    });
}

/// Counts how often a caller is woken.
#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, SeqCst);
    }
}

/// Polls a caller that must still wait, and returns the count of its wake-ups from now on.
fn start_waiting(caller: &mut (impl Future + Unpin)) -> Arc<Wakes> {
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(Arc::clone(&wakes));
    let polled = caller.poll_unpin(&mut Context::from_waker(&waker));
    assert!(polled.is_pending());
    wakes
}

/// Returns `count` callers of work that has ended. None of them has been polled.
fn callers_of_ended_work<T: Clone + Send + Sync + 'static>(
    flights: &SingleFlight<u8, T>,
    output: T,
    count: usize,
) -> Vec<BoxFuture<'static, Result<T, FlightError>>> {
    let runtime = Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        drop(flights.run(1, || ready(output)));
        let callers = (0..count).map(|_| flights.run(1, pending).boxed());
        let callers = callers.collect();
        while flights.running() > 0 {
            tokio::task::yield_now().await;
        }
        callers
    })
}

/// Lets the other callers start while the caller with this waker is still inside its poll.
struct StartOthers(Barrier, Once);

impl Wake for StartOthers {
    fn wake(self: Arc<Self>) {
        self.1.call_once(|| {
            self.0.wait();
            timing::block(Duration::from_millis(1));
        });
    }
}

/// The lost wake-up needs a caller whose last poll is `Pending` as the work ends. That is rare with
/// a `timeout`, but certain if that caller has used up tokio's budget.
#[test]
fn a_caller_that_leaves_as_the_work_ends_takes_no_wake_up_with_it() {
    const PATIENT: usize = 8;
    let [_, runtime] = both_runtimes();
    for _ in 0..500 {
        let mut callers = callers_of_ended_work(&Flights::new(), 1, PATIENT + 1);
        let mut hasty = callers.pop().unwrap();
        let start = Arc::new(StartOthers(Barrier::new(PATIENT + 1), Once::new()));
        let poll_once = |mut caller: BoxFuture<'static, _>| {
            let start = Arc::clone(&start);
            thread::spawn(move || {
                let wakes = Arc::new(Wakes::default());
                let waker = Waker::from(Arc::clone(&wakes));
                start.0.wait();
                let polled = caller.poll_unpin(&mut Context::from_waker(&waker));
                (polled.is_ready(), wakes, caller)
            })
        };
        let patient: Vec<_> = callers.into_iter().map(poll_once).collect();
        let waker = Waker::from(Arc::clone(&start));
        runtime.block_on(async {
            while coop::has_budget_remaining() {
                coop::consume_budget().await;
            }
            drop(hasty.poll_unpin(&mut Context::from_waker(&waker)));
        });
        drop(hasty);
        waker.wake();
        let patient: Vec<_> = patient.into_iter().map(|it| it.join().unwrap()).collect();
        for (is_ready, wakes, _) in &patient {
            assert!(*is_ready || wakes.0.load(SeqCst) > 0, "a caller hangs");
        }
    }
}

#[tokio::test]
async fn a_caller_is_woken_although_the_others_are_dropped_forgotten_or_never_polled_again() {
    for panics in [false, true] {
        let flights = Flights::new();
        let work = async move || {
            if panics { panic!("on purpose") } else { 1 }
        };
        drop(flights.run(1, work));
        let join = || {
            let mut caller = flights.run(1, || ready(2)).boxed();
            let wakes = start_waiting(&mut caller);
            (caller, wakes)
        };
        let _never_polled = flights.run(1, || ready(2));
        let _never_polled_again = join();
        let (patient, wakes) = join();
        drop(join());
        std::mem::forget(join());
        let is_woken = || wakes.0.load(SeqCst) > 0;
        timing::until("the caller is woken", timing::timeout(), is_woken).await;
        assert_eq!(patient.now_or_never().unwrap().is_err(), panics);
        assert_eq!(flights.run(1, || ready(3)).await.unwrap(), 3);
    }
}

#[tokio::test]
async fn callers_that_leave_running_work_leave_no_waker_behind() {
    let flights = Flights::new();
    let wakes = start_waiting(&mut flights.run(1, pending).boxed());
    assert_eq!((flights.running(), Arc::strong_count(&wakes)), (1, 1));
}

#[test]
fn one_task_can_collect_any_number_of_finished_callers_without_yielding() {
    let callers = callers_of_ended_work(&Flights::new(), 1, 1_000);
    let [runtime, _] = both_runtimes();
    runtime.block_on(async {
        for caller in callers {
            assert_eq!(caller.now_or_never().unwrap().unwrap(), 1);
        }
    });
}

/// An output that calls a function in its `Clone`, or in the `Drop` of the original.
struct Output {
    on_clone: Option<Box<dyn Fn() + Send + Sync>>,
    on_drop: Option<Box<dyn Fn() + Send + Sync>>,
}

impl Output {
    const PLAIN: Self = Self {
        on_clone: None,
        on_drop: None,
    };

    fn on_clone(hook: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            on_clone: Some(Box::new(hook)),
            on_drop: None,
        }
    }

    fn on_drop(hook: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            on_clone: None,
            on_drop: Some(Box::new(hook)),
        }
    }
}

impl Clone for Output {
    fn clone(&self) -> Self {
        if let Some(hook) = &self.on_clone {
            hook();
        }
        Self::PLAIN
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        if let Some(hook) = &self.on_drop {
            hook();
        }
    }
}

/// Checks that the key is free, and can run new work.
fn run_again(flights: &SingleFlight<u8, Output>) {
    let runtime = Builder::new_current_thread().build().unwrap();
    let again = async { flights.run(1, || ready(Output::PLAIN)).await };
    assert_eq!(flights.running(), 0);
    assert!(runtime.block_on(again).is_ok());
}

#[test]
fn a_panic_in_the_outputs_clone_only_reaches_its_caller_and_the_last_caller_needs_no_clone() {
    let flights = SingleFlight::new();
    let clones = AtomicUsize::new(0);
    let output = Output::on_clone(move || assert_eq!(clones.fetch_add(1, SeqCst), 1, "on purpose"));
    let callers = callers_of_ended_work(&flights, output, 4);
    let has_output = |caller: BoxFuture<'_, Result<Output, _>>| {
        catch_unwind(AssertUnwindSafe(|| caller.now_or_never().unwrap().unwrap())).is_ok()
    };
    let outputs: Vec<bool> = callers.into_iter().map(has_output).collect();
    assert_eq!(outputs, [false, true, false, true]);
    run_again(&flights);
}

#[test]
fn a_panic_in_the_outputs_drop_keeps_no_key_and_fails_no_other_caller() {
    // Without callers, the work's task drops the output.
    for count in [0, 3] {
        let flights = SingleFlight::new();
        let output = Output::on_drop(|| panic!("on purpose"));
        let mut callers = callers_of_ended_work(&flights, output, count);
        if let Some(leaving) = callers.pop() {
            for caller in callers {
                assert!(caller.now_or_never().unwrap().is_ok());
            }
            catch_unwind(AssertUnwindSafe(|| drop(leaving))).unwrap_err();
        }
        run_again(&flights);
    }
}

/// Returns a function whose first call waits twice at the barrier.
fn block_once(barrier: &Arc<Barrier>) -> impl Fn() + use<> {
    let barrier = Arc::clone(barrier);
    let calls = AtomicUsize::new(0);
    move || {
        if calls.fetch_add(1, SeqCst) == 0 {
            barrier.wait();
            barrier.wait();
        }
    }
}

#[test]
fn an_output_whose_clone_blocks_holds_up_no_other_caller() {
    without_deadlock(|| {
        let flights = SingleFlight::new();
        let barrier = Arc::new(Barrier::new(2));
        let output = Output::on_clone(block_once(&barrier));
        let mut callers = callers_of_ended_work(&flights, output, 3);
        let blocked = callers.pop().unwrap();
        let blocked = thread::spawn(|| block_on(blocked));
        barrier.wait();
        assert!(block_on(join_all(callers)).iter().all(Result::is_ok));
        run_again(&flights);
        barrier.wait();
        assert!(blocked.join().unwrap().is_ok());
    });
}

#[test]
fn an_output_whose_drop_blocks_holds_up_no_later_work() {
    without_deadlock(|| {
        for count in [0, 2] {
            let flights = SingleFlight::new();
            let barrier = Arc::new(Barrier::new(2));
            let output = Output::on_drop(block_once(&barrier));
            thread::scope(|scope| {
                scope.spawn(|| drop(callers_of_ended_work(&flights, output, count)));
                barrier.wait();
                run_again(&flights);
                barrier.wait();
            });
        }
    });
}

#[test]
fn the_outputs_clone_and_drop_can_use_the_same_key() {
    without_deadlock(|| {
        for (count, expected) in [(0, 1), (1, 1), (3, 3)] {
            let flights = SingleFlight::new();
            let uses = Arc::new(AtomicUsize::new(0));
            let hook = || {
                let flights = flights.clone();
                let uses = Arc::clone(&uses);
                Box::new(move || {
                    // A runtime can't be started on a thread that is running one.
                    thread::scope(|scope| scope.spawn(|| run_again(&flights)).join().unwrap());
                    uses.fetch_add(1, SeqCst);
                })
            };
            let output = Output {
                on_clone: Some(hook()),
                on_drop: Some(hook()),
            };
            for caller in callers_of_ended_work(&flights, output, count) {
                assert!(block_on(caller).is_ok());
            }
            assert_eq!(uses.load(SeqCst), expected);
        }
    });
}

/// This only has to compile, for any key and output that `run` accepts.
fn check_auto_traits<K, T>(key: K, output: T) -> impl Future + Send + Sync + 'static
where
    K: Clone + Eq + std::hash::Hash + Send + 'static,
    T: Clone + Send + Sync + 'static,
{
    fn check(_: &(impl Send + Sync + Unpin + UnwindSafe + RefUnwindSafe)) {}
    let flights = SingleFlight::new();
    check(&flights);
    // The work itself needn't be `Sync`.
    flights.run(key, || ready(output).boxed())
}

#[tokio::test]
async fn the_type_and_its_futures_keep_their_auto_traits_and_need_no_further_bounds() {
    struct Bare;
    drop(check_auto_traits(1, 1));
    let flights = SingleFlight::<Bare, Bare>::default().clone();
    assert_eq!(format!("{flights:?}"), "SingleFlight { running: 0 }");
}
