//! Locks that are renewed in one batch don't affect each other.

use lockruntime::LossReason;
use tests::calls::{connect, patient};
use tests::{RedisServer, tidy, timing, wire};
use tokio::task::JoinSet;

const LOCKS: usize = 250;

/// One key is deleted, one has another owner, and one no longer contains a lock. Their holders notice, and the others keep their locks.
#[tokio::test]
async fn one_that_is_lost_takes_no_other_with_it() {
    let server = RedisServer::start();
    // Requests time out after a fifth of the presence or the lease. If a burst takes longer, its calls repeat them, and renewals wait
    // behind those.
    let lease = timing::crash_lease();
    let locks = patient(server.manager_builder()).lease(lease);
    let (locks, raw) = (locks.build().unwrap(), server.raw());
    connect(&locks).await;
    let key = |number| format!("boleto:many:{number}");
    let mut taking = JoinSet::new();
    for number in 0..LOCKS {
        let (locks, key) = (locks.clone(), key(number));
        taking.spawn(async move { locks.lock(lockruntime::raw(&key)).acquire().await.unwrap() });
    }
    let guards = taking.join_all().await;
    timing::pass(lease).await;
    assert!(guards.iter().all(|guard| guard.is_held()));

    let [deleted, taken, replaced] = [3, 5, 8].map(|number| wire::record(&key(number)));
    raw.run::<()>(&["DEL", &deleted]);
    let anothers = raw
        .run::<String>(&["GET", &taken])
        .replace("\"owner\":\"", "\"owner\":\"f0f0");
    raw.run::<()>(&["SET", &taken, &anothers, "PX", "60000"]);
    raw.run::<()>(&["DEL", &replaced]);
    raw.run::<u64>(&["RPUSH", &replaced, "no lock"]);
    let lost = |guard: &&lockruntime::LockGuard| !guard.is_held();
    timing::until("they are lost", timing::timeout(), || {
        guards.iter().filter(lost).count() == 3
    })
    .await;
    for guard in guards.iter().filter(lost) {
        assert_eq!(guard.lost().await, LossReason::Taken);
    }
    timing::pass(lease).await;
    assert_eq!(guards.iter().filter(lost).count(), 3);

    // two renewals of each lock, sent in batches
    let monitor = server.monitor();
    let start = monitor.mark();
    let before = raw.calls("pexpire");
    timing::until("each is renewed twice", timing::timeout(), || {
        raw.calls("pexpire") > before + 2 * LOCKS as u64
    })
    .await;
    let seen = monitor.since(start);
    let calls = wire::executed(&seen, wire::Verb::Renew);
    let renewed = seen
        .iter()
        .filter(|seen| seen.by_script && seen.name() == "pexpire");
    let renewed = renewed.count();
    assert!(calls < renewed / 4, "{calls} calls for {renewed} renewals");
    drop(guards);
    raw.run::<()>(&["DEL", &taken, &replaced]);
    tidy::end(&server, "boleto:many", timing::lease(), 3).await;
}
