//! Prepared statements: only without a pooler, and never needed.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use lockruntime::schema::MIGRATIONS;
use lockruntime::{LockManager, OnInterrupted};
use tests::fault::{Proxy, Trap};
use tests::postgres::{ROLE, url};

use super::{LONG, SERVER, database, manager};

/// Counts the statements that managers prepare through this proxy.
fn count_prepared(proxy: &Proxy) -> (Arc<AtomicUsize>, Trap) {
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    let trap = proxy.swallow_requests(move |request| {
        counted.fetch_add(usize::from(request.has("PREPARE")), SeqCst);
        false
    });
    (count, trap)
}

/// Pays ten new keys, each of which must run exactly once, and then replay.
async fn pay_some(locks: &LockManager) {
    for _ in 0..10 {
        let key = format!("boleto:{}", rand::random::<u64>());
        for is_replay in [false, true] {
            let once = locks.lock(lockruntime::raw(&key)).once(LONG);
            let once = once.on_interrupted(OnInterrupted::RefuseAfter(
                lockruntime::EffectStart::AtStartEffect,
            ));
            // Reject mode repeats no request, so a failed statement would show.
            let done = once.try_run(async || Ok::<_, ()>(1)).await;
            assert_eq!(done.unwrap().unwrap().replayed, is_replay);
        }
    }
}

async fn connect(address: &str, name: &str) -> LockManager {
    let locks = manager(&format!("{}&listen=no&connections=1", url(address, name)));
    super::assert_works(&locks).await;
    locks
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn statements_are_prepared_once_behind_a_plain_proxy_and_never_behind_a_pooler() {
    let (_, mut owner) = database("prepares");
    let pooler = SERVER.pooler(&[ROLE]);
    for (address, expected) in [(SERVER.address(), 3), (pooler.address(), 0)] {
        let proxy = Proxy::before(&address);
        let (prepared, _trap) = count_prepared(&proxy);
        let locks = connect(&proxy.address(), "prepares").await;
        pay_some(&locks).await;
        for migration in MIGRATIONS {
            owner.run(migration.sql);
        }
        pay_some(&locks).await;
        assert_eq!(prepared.load(SeqCst), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_name_that_the_server_rejects_fails_no_call_and_is_the_last() {
    let deallocate = "
        CREATE FUNCTION deallocate() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN EXECUTE 'DEALLOCATE ALL'; RETURN NULL; END $$;
        CREATE TRIGGER deallocate AFTER DELETE ON lockruntime.holders EXECUTE FUNCTION deallocate()";
    let more_columns = MIGRATIONS[4]
        .sql
        .replace("found_header bytea)", "found_header bytea, more bigint)");
    let other_rows = format!("DROP FUNCTION lockruntime.acquire_batch; {more_columns}");
    for (name, change) in [("deallocated", deallocate), ("retyped", &other_rows)] {
        let (_, mut owner) = database(name);
        let proxy = Proxy::before(&SERVER.address());
        let (prepared, _trap) = count_prepared(&proxy);
        let locks = connect(&proxy.address(), name).await;
        pay_some(&locks).await;
        assert_eq!(prepared.load(SeqCst), 3);
        owner.run(change);
        pay_some(&locks).await;
        proxy.cut(tests::fault::Close::Reset);
        super::assert_works(&locks).await;
        super::assert_works(&locks).await;
        assert_eq!(prepared.load(SeqCst), 3, "{name}");
    }
}
