//! Critical sections that are blocked or interrupted.

use std::future::pending;
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use rand::RngExt;
use tokio::runtime::{Builder, Runtime};

use super::{Answer, Ending, count};

/// A lock with a guard API.
pub(crate) trait GuardLock: Send + Sync + Sized + 'static {
    type Guard: Send + 'static;

    fn connect(address: &str, lease: Duration) -> impl Future<Output = Self> + Send;
    fn acquire(&self, key: &str) -> impl Future<Output = Self::Guard> + Send;
    fn release(&self, guard: Self::Guard) -> impl Future<Output = ()> + Send;
}

/// The parameters of one scenario.
#[derive(Clone, Copy)]
pub(crate) struct Plan<'a> {
    pub(crate) ending: Ending,
    pub(crate) address: &'a str,
    pub(crate) key: &'a str,
    pub(crate) lease: Duration,
    pub(crate) callers: usize,
    /// Called when the lock is held.
    pub(crate) held: fn(),
}

pub(crate) fn run<H: GuardLock>(plan: Plan<'_>) -> Answer {
    match plan.ending {
        Ending::BlockedAlone => blocked::<H>(plan, &current_thread()),
        Ending::BlockedWorkers => blocked::<H>(plan, &workers()),
        Ending::Panic | Ending::Abort | Ending::Shutdown => ended::<H>(plan),
        Ending::Cancelled { own } => cancelled::<H>(plan, own),
    }
}

fn current_thread() -> Runtime {
    let mut builder = Builder::new_current_thread();
    builder.enable_all().build().expect("a runtime can be made")
}

fn workers() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    let builder = builder.worker_threads(2).enable_all();
    builder.build().expect("a runtime can be made")
}

fn blocked<H: GuardLock>(plan: Plan<'_>, runtime: &Runtime) -> Answer {
    let length = plan.lease * 3;
    runtime.block_on(async {
        let locks = H::connect(plan.address, plan.lease).await;
        let guard = locks.acquire(plan.key).await;
        // an idle worker does no harm, because the tasks that matter are on the blocked workers
        let workers = runtime.metrics().num_workers();
        let (ready, started) = channel();
        for _ in 0..if workers > 1 { workers } else { 0 } {
            let ready: Sender<()> = ready.clone();
            tokio::spawn(async move {
                ready.send(()).expect("the receiver waits");
                std::thread::sleep(length);
            });
        }
        for _ in 0..if workers > 1 { workers } else { 0 } {
            started.recv().expect("the tasks start");
        }
        (plan.held)();
        std::thread::sleep(length);
        locks.release(guard).await;
    });
    Answer::default()
}

fn ended<H: GuardLock>(plan: Plan<'_>) -> Answer {
    let runtime = workers();
    let (address, key) = (plan.address.to_owned(), plan.key.to_owned());
    let (held, is_held) = channel();
    let task = runtime.spawn(async move {
        let locks = H::connect(&address, plan.lease).await;
        let _guard = locks.acquire(&key).await;
        held.send(()).expect("the receiver waits");
        if plan.ending == Ending::Panic {
            // the panic is intended, so don't print it
            std::panic::set_hook(Box::new(|_| ()));
            panic!("an intended panic");
        }
        pending::<()>().await;
    });
    is_held.recv().expect("the lock can be acquired");
    (plan.held)();
    if plan.ending == Ending::Shutdown {
        drop(runtime);
        return Answer::default();
    }
    if plan.ending == Ending::Abort {
        task.abort();
    }
    drop(runtime.block_on(task));
    // the program's other tasks keep running
    std::mem::forget(runtime);
    Answer::default()
}

/// Each caller acquires and releases once, and is aborted at a random moment.
fn cancelled<H: GuardLock>(plan: Plan<'_>, own: bool) -> Answer {
    let runtime = workers();
    let mut cut = 0;
    runtime.block_on(async {
        let locks = std::sync::Arc::new(H::connect(plan.address, plan.lease).await);
        let pair = async |key: &str| {
            let begin = Instant::now();
            let guard = locks.acquire(key).await;
            locks.release(guard).await;
            begin.elapsed()
        };
        let mut longest = Duration::ZERO;
        for _ in 0..50 {
            longest = pair("warm").await;
        }
        let most = (longest * 2).clamp(Duration::from_micros(200), Duration::from_millis(1));
        let mut running = Vec::new();
        for caller in 0..plan.callers {
            let place = if own { caller } else { caller % 8 };
            let (locks, key) = (locks.clone(), format!("{}-{place}", plan.key));
            let task = tokio::spawn(async move {
                let guard = locks.acquire(&key).await;
                locks.release(guard).await;
            });
            let (begin, until) = (
                Instant::now(),
                rand::rng().random_range(0..=most.as_nanos()),
            );
            while begin.elapsed().as_nanos() < until {
                std::hint::spin_loop();
            }
            task.abort();
            running.push(task);
        }
        for task in running {
            cut += usize::from(task.await.is_err());
        }
    });
    std::mem::forget(runtime);
    Answer::of([("cut", count(cut))])
}
