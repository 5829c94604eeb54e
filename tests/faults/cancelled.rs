//! Callers that are cancelled at random moments.

use rand::RngExt;
use tests::{RedisServer, tidy, timing};
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// 1,000 calls with ten keys, most of them dropped at a random moment: while they acquire, wait, hold or release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_cancelled_callers_leave_nothing() {
    let server = RedisServer::start();
    let managers = [server.manager(), server.manager()];
    let mut callers = JoinSet::new();
    for caller in 0..1_000 {
        let manager = managers[caller % 2].clone();
        callers.spawn(async move {
            let key = format!("boleto:cancelled-{}", caller % 10);
            let (start, stage, cancel_after) = {
                let mut random = rand::rng();
                (
                    random.random_range(0..500_000),
                    random.random_range(0..10),
                    random.random_range(0..4_000),
                )
            };
            timing::pass(timing::micros(start)).await;
            let (holds, releases) = (Notify::new(), Notify::new());
            let body = async {
                holds.notify_one();
                timing::pass(timing::micros(500)).await;
                releases.notify_one();
            };
            let cancel = async {
                // On a slow machine, the random time ends before most calls get the lock. So a tenth of the calls is dropped while it
                // holds the lock, a tenth while it releases, and a tenth never.
                match stage {
                    0 => holds.notified().await,
                    1 => releases.notified().await,
                    2 => std::future::pending().await,
                    _ => timing::pass(timing::micros(cancel_after)).await,
                }
            };
            // long leases, so that leftover locks would still be there at the end
            let call = manager.lock(&key).lease(timing::long_lease()).run(body);
            tokio::select! {
                result = call => result.is_ok(),
                () = cancel => false,
            }
        });
    }
    let done = timing::soon("all callers are gone", callers.join_all()).await;
    let through = done.iter().filter(|through| **through).count();
    assert!(
        (10..990).contains(&through),
        "{through} of 1000 got through; a tenth must get through, and some must be dropped"
    );
    tidy::gone_within(&server, timing::millis(500)).await;
    tidy::end(&server, "boleto:cancelled-", timing::lease(), 0).await;
}
