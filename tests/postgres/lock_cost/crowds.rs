//! Many readers of one key, and many callers for the permits of one key.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use lockruntime::LockManager;
use tests::postgres::{DATABASE, PostgresServer, url};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::server_time;

const PERMITS: u32 = 1_000;

/// Admits all readers, while other calls lock their own key. A call that fails ends the run.
async fn admit_readers(server: &PostgresServer, locks: &LockManager, count: u32) {
    let before = server_time(server);
    let began = Instant::now();
    let readers = JoinSet::from_iter((0..count).map(|_| {
        let locks = locks.clone();
        async move {
            locks
                .lock(lockruntime::raw(format!("doc:{count}")))
                .read()
                .acquire()
                .await
        }
    }));
    let mut slowest = Duration::ZERO;
    let others = async {
        loop {
            let called = Instant::now();
            let other = locks.lock("other").try_acquire().await;
            let guard = other.expect("a crowd fails no other call");
            guard.release().await.expect("it was held");
            slowest = slowest.max(called.elapsed());
            sleep(Duration::from_millis(20)).await;
        }
    };
    let guards = tokio::select! {
        guards = readers.join_all() => guards,
        () = others => unreachable!("it never ends"),
    };
    println!(
        "| {count} | {:.2} s | {:.0} µs | {} ms |",
        began.elapsed().as_secs_f64(),
        (server_time(server) - before) / f64::from(count),
        slowest.as_millis()
    );
    let releases = guards
        .into_iter()
        .map(|guard| guard.expect("it is in").release());
    for released in JoinSet::from_iter(releases).join_all().await {
        released.expect("it was held");
    }
}

/// The mean number of functions that run, after a warm-up.
async fn count_permits_in_use(locks: &LockManager) -> u32 {
    let in_use = Arc::new(AtomicU32::new(0));
    let _callers = JoinSet::from_iter((0..10 * PERMITS).map(|_| {
        let (locks, in_use) = (locks.clone(), Arc::clone(&in_use));
        async move {
            loop {
                let work = async || {
                    assert!(in_use.fetch_add(1, Relaxed) < PERMITS);
                    sleep(Duration::from_secs(1)).await;
                    in_use.fetch_sub(1, Relaxed);
                };
                let export = locks.lock("export").permits(PERMITS);
                let ran = export.wait(Duration::from_secs(600)).run(work).await;
                ran.expect("no failure");
            }
        }
    }));
    sleep(Duration::from_secs(5)).await;
    let mut sum = 0;
    for _ in 0..1_000 {
        sum += in_use.load(Relaxed);
        sleep(Duration::from_millis(10)).await;
    }
    sum / 1_000
}

pub(crate) async fn run(server: &PostgresServer) {
    let locks = LockManager::from_url(&url(&server.address(), DATABASE)).expect("a valid URL");
    locks
        .lock("other")
        .run(async || {})
        .await
        .expect("no failure");
    println!(
        "\n| readers of one key | all are in after | server time a reader | slowest other call |"
    );
    println!("|---|---|---|---|");
    for count in [100, 1_000, 10_000] {
        admit_readers(server, &locks, count).await;
    }
    let in_use = count_permits_in_use(&locks).await;
    println!("\n{in_use} of {PERMITS} permits are in use, with ten times as many callers");
}
