//! A failover that loses a handoff puts the holder's ticket back into the queue.

use tests::{RedisServer, calls, timing, wire};

const ID: &str = "lost-handoff";
const KEY: &str = "boleto:lost-handoff";

/// The test imitates the failover by restoring the keys, because after a real one, the release
/// only sometimes overtakes the manager's replay of the earlier release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ticket_whose_handoff_was_lost_does_not_get_the_lock_again() {
    let server = RedisServer::start();
    let raw = server.raw();
    let locks = calls::patient(server.manager_builder()).build().unwrap();
    let first = locks.lock(KEY).acquire().await.unwrap();
    let first_owner = first.owner_token();
    let [second, third] = [1, 2].map(|rank| {
        let locks = locks.clone();
        let waiter = tokio::spawn(async move { locks.lock(KEY).acquire().await.unwrap() });
        super::until_queued(&raw, ID, rank);
        waiter
    });

    let keys = raw.keys(&format!("*{ID}*"));
    for key in &keys {
        raw.run::<()>(&["COPY", key, &format!("replica:{key}")]);
    }
    first.release().await.unwrap();
    let second = second.await.unwrap();
    for key in &keys {
        raw.run::<()>(&["RENAME", &format!("replica:{key}"), key]);
    }
    assert_eq!(raw.run::<u64>(&["ZCARD", &wire::queue(KEY)]), 2);
    drop(second);
    super::until_queued(&raw, ID, 1);

    _ = locks.evict(KEY, first_owner).await.unwrap();
    let third = timing::soon("the next waiter gets the lock", third).await;
    third.unwrap().release().await.unwrap();
}
