//! Programs for which a wait at the exit would be harmful or useless.
//!
//! Each has a thread that prints `step` every 10 ms from the start of the exit. So the test counts
//! how far other threads get, which a busy machine doesn't increase.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, RawWaker, RawWakerVTable, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use lockruntime::within::{LockStatement, Reply, TransactionClient};
use lockruntime::{Event, LockError, LockManager, distributed_lock};
use tests::timing;
use tokio::runtime::Runtime;

use crate::{Outcome, at_exit, await_test, builder};

pub(crate) const STEP: Duration = Duration::from_millis(10);

fn start_steps() {
    std::thread::spawn(|| {
        loop {
            timing::block(STEP);
            println!("step");
        }
    });
}

pub(crate) fn exit() -> ! {
    start_steps();
    std::process::exit(0)
}

#[distributed_lock(key = "payment", once = "1h", on_interrupted = "run", manager = locks)]
async fn pay(locks: &LockManager) -> Result<(), LockError> {
    println!("paying");
    std::future::pending().await
}

fn pay_on_thread(locks: &LockManager, runtime: &Runtime, after_steps: u32) {
    let locks = locks.clone();
    let runtime = runtime.handle().clone();
    std::thread::spawn(move || {
        for _ in 0..after_steps {
            timing::block(STEP);
        }
        runtime.block_on(pay(&locks))
    });
}

static HAS_WORKER_FINISHED: AtomicBool = AtomicBool::new(false);

fn await_worker() {
    while !HAS_WORKER_FINISHED.load(SeqCst) {
        timing::block(STEP);
    }
}

/// Gives a request that isn't held back the time to be sent.
fn linger() {
    timing::block(STEP * 2);
}

/// A transaction whose key is busy.
struct Waiting;

impl TransactionClient for Waiting {
    fn fetch_reply<'a>(&'a mut self, _: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>> {
        Box::pin(std::future::pending())
    }
}

/// A waker that exits when the library clones it, which it does while it holds a call's mutex.
fn exiting_waker() -> Waker {
    static TABLE: RawWakerVTable = RawWakerVTable::new(|_| exit(), |_| {}, |_| {}, |_| {});
    #[expect(unsafe_code, reason = "a safe waker runs no code when it is cloned")]
    unsafe {
        Waker::from_raw(RawWaker::new(std::ptr::null(), &TABLE))
    }
}

/// The test stalls the server of `locks`, so the release of "job" would keep the exit waiting.
pub(crate) fn run(hazard: &str, runtime: &Runtime) -> Outcome {
    // Exit handlers run in reverse order, so these follow the library's.
    match hazard {
        "later_handler" => at_exit(await_worker),
        "late_call" => at_exit(linger),
        "late_manager" => at_exit(|| timing::block(STEP * 5)),
        _ => {}
    }
    let locks = match hazard {
        "short_timeout" => builder("LOCK_URL").release_timeout(STEP * 10),
        "short_lease" => builder("LOCK_URL").lease(STEP * 30),
        "long_timeout" => builder("LOCK_URL").release_timeout(timing::timeout()),
        "switched_off" => builder("LOCK_URL").wait_at_exit(false),
        _ => builder("LOCK_URL"),
    };
    let locks = locks.build()?;
    let exits_in_callback = hazard == "callback";
    let was_direct = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&was_direct);
    let other = builder("OTHER_URL").on_event(move |event| {
        if exits_in_callback && matches!(event, Event::Released { .. }) {
            exit();
        }
        if matches!(event, Event::Released { .. }) {
            seen.store(std::thread::current().name() != Some("lockruntime"), SeqCst);
        }
        if matches!(event, Event::NotOurs { .. }) && seen.load(SeqCst) {
            exit();
        }
    });
    let (hazard, other) = match hazard.strip_suffix("_switched_off") {
        Some(hazard) => (hazard, other.wait_at_exit(false).build()?),
        None => (hazard, other.build()?),
    };
    let guard = locks.lock("job").blocking_acquire()?;
    match hazard {
        "none" | "short_timeout" | "short_lease" | "switched_off" => await_test(),
        "long_timeout" => {
            let second = builder("LOCK_URL").release_timeout(timing::timeout());
            let _guard = second.build()?.lock("job:2").blocking_acquire()?;
            await_test();
        }
        "inside" => other.lock("leader").blocking_run(|| {
            await_test();
            drop(guard.held_lock().release().now_or_never());
            exit()
        })?,
        "panic_hook" => other.lock("leader").blocking_run(|| {
            await_test();
            drop(guard.held_lock().release().now_or_never());
            std::panic::set_hook(Box::new(|_| exit()));
            panic!("the job has failed")
        })?,
        "in_memory" => {
            std::mem::forget(LockManager::memory().lock("leader").blocking_acquire()?);
            await_test();
        }
        "within" => {
            let mut call = Box::pin(other.lock("row").acquire_within(Waiting));
            assert!(
                runtime
                    .block_on(async { (&mut call).now_or_never() })
                    .is_none()
            );
            std::mem::forget(call);
            await_test();
        }
        "lost" => {
            let leader = other.lock("leader").lease(timing::crash_lease());
            let leader = leader.blocking_acquire()?;
            await_test();
            runtime.block_on(leader.lost());
            drop(leader);
            // The lost call is then gone from its manager.
            other.blocking_shutdown(timing::timeout());
        }
        "lost_at_release" => {
            let leader = other.lock("leader").blocking_acquire()?;
            await_test();
            assert!(leader.blocking_release().unwrap_err().is_lost());
            // Its thread ends, so the process has to remember the loss.
            drop(other);
            timing::block(STEP * 10);
        }
        "lost_in_callback" => runtime.block_on(async {
            while !was_direct.load(SeqCst) {
                let warm_up = other.lock("warm-up").run(|| timing::pass(timing::tick()));
                warm_up.await.unwrap();
            }
            let leader = other.lock("leader").acquire().await.unwrap();
            await_test();
            drop(guard.held_lock().release().now_or_never());
            leader.release().await.unwrap_err();
        }),
        "waiter" => {
            pay_on_thread(&other, runtime, 0);
            let waits = async || other.snapshot("payment").await.unwrap().waiting.len() == 1;
            runtime.block_on(timing::until_async("the payment waits", waits));
            await_test();
        }
        "late_call" => {
            other.lock("warm-up").blocking_run(|| ())?;
            await_test();
            pay_on_thread(&other, runtime, 20);
        }
        "late_manager" => {
            await_test();
            let runtime = runtime.handle().clone();
            std::thread::spawn(move || {
                timing::block(STEP * 20);
                runtime.block_on(pay(&builder("OTHER_URL").build().unwrap()))
            });
        }
        "later_handler" => {
            await_test();
            std::thread::spawn(move || {
                timing::block(STEP * 20);
                other.lock("flush").blocking_run(|| ()).unwrap();
                HAS_WORKER_FINISHED.store(true, SeqCst);
            });
        }
        "first_call" => {
            guard.blocking_release()?;
            await_test();
            let unconnected = builder("LOCK_URL").build()?;
            let call = async { tokio::time::timeout(STEP * 10, pay(&unconnected)).await };
            assert!(runtime.block_on(call).is_err());
            exit();
        }
        "shutdown" => {
            await_test();
            drop(guard);
            locks.blocking_shutdown(STEP);
            exit();
        }
        "serve" => {
            await_test();
            drop(guard);
            let server = |stop| async move {
                stop.await;
                Ok::<(), LockError>(())
            };
            runtime.block_on(locks.serve(async {}, STEP, server))?;
            exit();
        }
        "min_hold" => {
            guard.blocking_release()?;
            let request = locks.lock("job").min_hold(timing::long_lease());
            request.blocking_run(|| ())?;
            await_test();
            exit();
        }
        "callback" => {
            let last = other.lock("leader").blocking_acquire()?;
            await_test();
            drop((guard, last));
            timing::block(timing::timeout());
            panic!("the callback hasn't exited");
        }
        "mutex" => {
            await_test();
            drop(guard);
            let call = pin!(locks.lock("job:2").acquire());
            drop(call.poll(&mut Context::from_waker(&exiting_waker())));
            panic!("the waker hasn't exited");
        }
        _ => panic!("there is no hazard {hazard}"),
    }
    drop(guard);
    exit()
}
