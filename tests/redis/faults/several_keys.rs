//! Calls with several keys that are cancelled, refused, or lose one of their keys.

use std::collections::HashMap;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use lockruntime::LockManager;
use rand::RngExt;
use rand::seq::IndexedRandom;
use tests::calls::{patient, variant};
use tests::{RedisServer, tidy, timing, wire};
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// Fifty callers of two managers lock pairs of keys in any order, some pairs with the same key twice, and some are cancelled. All finish,
/// no two functions run with the same key, and cancelled calls leave nothing behind.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_with_several_keys_exclude_each_other_and_leave_nothing() {
    const NAMES: [&str; 4] = ["a", "b", "c", "d"];
    let server = RedisServer::start();
    let managers = [(); 2].map(|()| {
        patient(server.manager_builder())
            .heartbeat(timing::heartbeat())
            .build()
            .unwrap()
    });
    let inside: Arc<HashMap<String, AtomicU64>> = Arc::new(
        NAMES
            .map(|name| (format!("boleto:several-keys-{name}"), AtomicU64::new(0)))
            .into(),
    );
    let mut tasks = JoinSet::new();
    for task in 0..50 {
        let (manager, inside) = (managers[task % 2].clone(), Arc::clone(&inside));
        tasks.spawn(async move {
            let (mut ran, mut failed) = (0, 0);
            for _ in 0..10 {
                let (keys, wait, cancel) = {
                    let mut random = rand::rng();
                    let count = random.random_range(1..=3);
                    let keys: Vec<_> = (0..count)
                        .map(|_| {
                            format!("boleto:several-keys-{}", NAMES.choose(&mut random).unwrap())
                        })
                        .collect();
                    let wait = timing::millis(random.random_range(50..400));
                    let cancel = random
                        .random_ratio(1, 3)
                        .then(|| timing::millis(random.random_range(0..100)));
                    (keys, wait, cancel)
                };
                let names: std::collections::HashSet<_> = keys.iter().cloned().collect();
                let body = async || {
                    for name in &names {
                        let before = inside[name].fetch_add(1, Ordering::SeqCst);
                        assert_eq!(before, 0, "another body has {name}");
                    }
                    let _leave = Leave(&inside, &names);
                    timing::pass(timing::millis(2)).await;
                };
                let call = manager.lock_all(keys.iter().map(lockruntime::raw));
                let call = call.wait(wait).run(body);
                let outcome = match cancel {
                    None => Some(call.await),
                    Some(limit) => tokio::time::timeout(limit, call).await.ok(),
                };
                match outcome {
                    Some(Ok(())) => ran += 1,
                    Some(Err(error)) => {
                        // on a busy machine, a call may get no reply within its wait
                        let ends = ["WaitTimedOut", "Backend"];
                        assert!(ends.contains(&variant(&error).as_str()), "{error}");
                        failed += 1;
                    }
                    None => failed += 1,
                }
            }
            (ran, failed)
        });
    }
    let (mut ran, mut failed) = (0, 0);
    for outcome in timing::soon("all finish", tasks.join_all()).await {
        ran += outcome.0;
        failed += outcome.1;
    }
    assert!(ran > 0 && failed > 0, "{ran} ran, {failed} failed");
    // locks of cancelled calls are released in the background
    tidy::gone(&server).await;
    not_even_for_a_moment(&server, &managers).await;

    tidy::end(&server, "boleto:several-keys", timing::lease(), 1).await;
}

struct Leave<'a>(
    &'a HashMap<String, AtomicU64>,
    &'a std::collections::HashSet<String>,
);

impl Drop for Leave<'_> {
    fn drop(&mut self) {
        for name in self.1 {
            self.0[name].fetch_sub(1, Ordering::SeqCst);
        }
    }
}

/// If a call fails, it holds none of its keys when it returns. If one key is lost, the function is stopped, and the other keys are
/// released.
async fn not_even_for_a_moment(server: &RedisServer, managers: &[LockManager; 2]) {
    let raw = server.raw();
    let [a, b] = ["boleto:several-keys-a", "boleto:several-keys-b"];
    let taken = managers[1].lock(b).acquire().await.unwrap();
    let error = managers[0].lock_all([b, a]).try_acquire().await;
    assert_eq!(variant(&error.unwrap_err()), "Busy");
    assert!(!raw.has(&wire::record(a)));
    taken.release().await.unwrap();

    let begun = Arc::new(Notify::new());
    let (take_over, taken_over) = tokio::sync::oneshot::channel();
    let call = tokio::spawn({
        let (manager, begun) = (managers[0].clone(), Arc::clone(&begun));
        async move {
            let body = async || {
                begun.notify_one();
                taken_over.await.unwrap();
                // a renewal now, which finds the loss
                drop(
                    lockruntime::current()
                        .unwrap()
                        .extend(timing::long_lease())
                        .await,
                );
                pending::<()>().await;
            };
            let error = manager
                .lock_all([a, b])
                .on_lost(lockruntime::OnLost::Cancel);
            error.run(body).await.unwrap_err()
        }
    });
    timing::soon("the body begins", begun.notified()).await;
    // from now on another owner has the lock
    raw.run::<()>(&["DEL", &wire::record(b)]);
    let taken = managers[1].lock(b).acquire().await.unwrap();
    take_over.send(()).unwrap();
    let error = timing::soon("the loss of one stops it", call)
        .await
        .unwrap();
    assert!(error.is_lost() && error.key() == b, "{error:?}");
    timing::until("the other is released", timing::timeout(), || {
        !raw.has(&wire::record(a))
    })
    .await;
    assert!(taken.is_held());
    taken.release().await.unwrap();
}
