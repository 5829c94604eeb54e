//! Counts the runs in which a manager loses held locks, because its new calls keep a very slow server busy.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lockruntime::LockManager;
use tests::RedisServer;
use tests::server::Settings;
use tokio::task::JoinSet;

use crate::bench::Bench;
use crate::statistics::median;
use crate::work::count;

const HELD: usize = 20;
/// The numbers of callers, and their leases in seconds.
const LOADS: [(usize, u64); 5] = [(50, 4), (100, 4), (2_000, 4), (2_000, 10), (2_000, 30)];
/// How long the server sleeps whenever it reads its clock.
const PAUSE: Duration = Duration::from_micros(100);

struct Run {
    has_lost_a_lock: bool,
    payments_a_second: f64,
}

pub(crate) fn run(bench: &mut Bench) {
    for (callers, seconds) in LOADS {
        let lease = Duration::from_secs(seconds);
        let length = if bench.quick {
            Duration::from_secs(2)
        } else {
            (lease * 2).max(Duration::from_secs(15))
        };
        // each run has its own server, which mostly sleeps, so the runs can share the machine
        let runs = (0..bench.windows(5)).map(|_| overload(callers, lease, length));
        let runs: Vec<Run> = bench
            .runtime
            .block_on(async { runs.collect::<JoinSet<_>>().join_all().await });
        let losses = runs.iter().filter(|run| run.has_lost_a_lock).count();
        let speed = median(runs.iter().map(|run| run.payments_a_second).collect());
        let what = format!("slow server, {callers} callers, lease {seconds} s, held locks lost in");
        let detail = format!("of {}; {speed:.0} payments a second", runs.len());
        (bench.report).row(&what, "guard", count(losses), "runs", detail, None);
    }
}

async fn overload(callers: usize, lease: Duration, length: Duration) -> Run {
    let server = RedisServer::with(Settings::default().own_clock());
    let locks = LockManager::builder().url(&server.url()).lease(lease);
    let locks = locks.build().expect("the test server's URL is valid");
    let mut held = Vec::new();
    for job in 0..HELD {
        let guard = locks
            .lock(lockruntime::raw(format!("job:{job}")))
            .acquire()
            .await;
        held.push(guard.expect("the lock is free"));
    }
    server.slow_down(PAUSE);
    let paid = Arc::new(AtomicUsize::new(0));
    let _callers: JoinSet<()> = (0..callers)
        .map(|caller| keep_paying(locks.clone(), caller, Arc::clone(&paid)))
        .collect();
    tokio::time::sleep(length).await;
    Run {
        has_lost_a_lock: held.iter().any(|guard| !guard.is_held()),
        payments_a_second: count(paid.load(Ordering::Relaxed)) / length.as_secs_f64(),
    }
}

async fn keep_paying(locks: LockManager, caller: usize, paid: Arc<AtomicUsize>) {
    for call in 0..u64::MAX {
        let key = format!("boleto:{caller}:{call}");
        let payment = async || {
            tokio::time::sleep(Duration::from_millis(10)).await;
            Ok::<u64, ()>(call)
        };
        let request = locks
            .lock(lockruntime::raw(&key))
            .once(Duration::from_secs(3_600))
            .on_interrupted(lockruntime::OnInterrupted::Run);
        if request.run(payment).await.is_ok() {
            paid.fetch_add(1, Ordering::Relaxed);
        }
    }
}
