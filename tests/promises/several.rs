//! A call with several keys acquires all or none of them, in an order that can't deadlock.

use tests::{RedisServer, tidy, timing};
use tokio::task::JoinSet;

use super::{long_lived, soon};

/// Callers list two accounts in opposite orders. They would deadlock if each locked its first account first.
///
/// Taken out, in `manager/several.rs`: `specs.sort_by`, which makes all callers acquire keys in the same order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn opposite_orders_end() {
    let server = RedisServer::start();
    let managers = [long_lived(&server), long_lived(&server)];
    let (a, b) = ("account:a", "account:b");
    let mut callers = JoinSet::new();
    for (caller, locks) in managers.iter().cycle().take(6).enumerate() {
        let locks = locks.clone();
        callers.spawn(async move {
            for _ in 0..20 {
                let keys = if caller % 2 == 0 { [a, b] } else { [b, a] };
                let both = locks.lock_all(keys).wait(timing::timeout());
                let body = async {
                    let held_lock = lockruntime::current().unwrap();
                    assert!(held_lock.is_held());
                };
                both.run(body).await.unwrap();
            }
        });
    }
    timing::soon("all had their turns", callers.join_all()).await;
    // if another caller holds one key, the call keeps neither
    let [one, other] = &managers;
    let held = other.lock(b).acquire().await.unwrap();
    let refused = one.lock_all([a, b]).try_acquire().await.unwrap_err();
    assert!(refused.is_busy(), "{refused}");
    let free = other.lock(a).wait(soon());
    free.run(async {}).await.unwrap();
    held.release().await.unwrap();
    tidy::end(&server, "account:", timing::lease(), 0).await;
}
