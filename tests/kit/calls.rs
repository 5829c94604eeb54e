//! What the tests of several suites do with calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lockruntime::{LockError, LockManager, LockManagerBuilder, distributed_lock};

use crate::fault::{Close, Proxy};
use crate::timing;

/// Counts how often the function ran.
#[distributed_lock(key = "boleto:<id>", mode = "queue", wait = "300ms")]
pub async fn count_in_turn(id: &str, count: Arc<AtomicU64>) -> Result<(), LockError> {
    count.fetch_add(1, Ordering::SeqCst);
    Ok(())
}

/// The same in reject mode.
#[distributed_lock(key = "boleto:<id>", mode = "reject")]
pub async fn count_or_not(id: &str, count: Arc<AtomicU64>) -> Result<(), LockError> {
    count.fetch_add(1, Ordering::SeqCst);
    Ok(())
}

/// The variant's name.
#[must_use]
pub fn variant(error: &LockError) -> String {
    format!("{error:?}")
        .chars()
        .take_while(char::is_ascii_alphanumeric)
        .collect()
}

/// Takes a lock once, so that the manager is connected and the server knows the scripts. Do this before a test cuts a manager off, or
/// counts its requests.
pub async fn connect(locks: &LockManager) {
    let first = locks.lock("first-call").lease(timing::lease());
    let first = first.wait(timing::timeout()).run(async || {}).await;
    first.expect("the storage is reachable");
}

/// Makes leases and presences longer than [`timing::timeout`], and heartbeats rare. Then nothing ends by itself while a test waits for it,
/// and three handoffs that each need a heartbeat take too long for [`timing::soon`].
pub fn patient(builder: LockManagerBuilder) -> LockManagerBuilder {
    let longest = Duration::from_secs(60);
    builder
        .lease(timing::long_lease())
        .wait(timing::long_wait())
        .heartbeat(longest / 4)
        .presence_timeout(longest)
        .claim_timeout(longest)
}

/// Hands a lock back and forth between two managers, each time to a call that has just begun to wait.
pub async fn hand_off(managers: [&LockManager; 2], key: &str, times: usize) {
    let lock = |locks: &LockManager| {
        let (locks, key) = (locks.clone(), key.to_owned());
        tokio::spawn(async move {
            let lock = locks
                .lock(lockruntime::raw(&key))
                .lease(timing::long_lease());
            lock.wait(timing::timeout()).acquire().await
        })
    };
    let handoffs = async {
        let mut guard = lock(managers[1]).await.expect("no panic")?;
        for locks in managers.into_iter().cycle().take(times) {
            let next = lock(locks);
            timing::until_async("the next call waits", async || {
                let seen = locks.snapshot(lockruntime::raw(key)).await;
                seen.is_ok_and(|seen| !seen.waiting.is_empty())
            })
            .await;
            guard.release().await?;
            guard = next.await.expect("no panic")?;
        }
        guard.release().await
    };
    let done = timing::soon("all handoffs are done", handoffs).await;
    done.expect("no call fails");
}

/// The round trip grows to 80 ms, and a request for a short lease times out after 60 ms. The renewals of another lock still get their
/// replies. The manager needs a long `wait`.
pub async fn outlast_a_slower_network(locks: &LockManager, proxies: &[Proxy]) {
    let other = locks.lock("boleto:other").lease(timing::long_lease());
    let other = other.acquire().await.expect("the lock is free");
    for proxy in proxies {
        proxy.delay(Duration::from_millis(40));
    }
    let renewing = async {
        loop {
            other
                .extend(timing::long_lease())
                .await
                .expect("it is held");
        }
    };
    let call = locks
        .lock("boleto:slower")
        .lease(Duration::from_millis(300));
    let outcome = tokio::select! {
        outcome = timing::soon("the call ends", call.acquire()) => outcome,
        () = renewing => unreachable!(),
    };
    drop(outcome.expect("the call gets its lock"));
}

/// The manager adapts to a round trip of a fifth of the lease, so that two timeouts of a renewal would outlast the lease. Then the network
/// recovers, a call gets a lock, and all connections are dropped silently. The manager must be connected.
pub async fn outlast_a_silent_drop_after_a_slow_period(locks: &LockManager, proxies: &[Proxy]) {
    let lease = timing::millis(3_000);
    let acquire = async |lease| {
        let lock = locks.lock("boleto:recovered").lease(lease);
        let guard = lock.wait(timing::long_wait()).acquire().await;
        guard.expect("the lock is free")
    };
    // a new connection measures the round trip
    for proxy in proxies {
        proxy.delay(lease / 10);
        proxy.cut(Close::Reset);
    }
    let far = acquire(timing::long_lease()).await;
    // The manager measures a slow network again after pauses of 1, 2 and 4 s. The slow period ends in the third pause.
    timing::pass(Duration::from_secs(6)).await;
    for proxy in proxies {
        proxy.delay(Duration::ZERO);
    }
    far.release().await.expect("it is held");
    let guard = acquire(lease).await;
    for proxy in proxies {
        proxy.forget(None);
    }
    let remaining = guard.remaining();
    timing::pass(lease).await;
    assert!(
        guard.is_held(),
        "the lock is lost; it had {remaining:?} left at the drop"
    );
    guard.release().await.expect("it is held");
}
