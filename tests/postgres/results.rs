//! Reading, changing and listing the results that are in the database.

use std::assert_matches;
use std::sync::mpsc;

use futures_util::future::join_all;
use lockruntime::transaction::AsDatabase;
use lockruntime::{LockError, LockManager, OnInterrupted, ResultLookup};
use serde_json::{Value, json};
use tests::fault::Proxy;
use tests::lockctl::lockctl;
use tests::lookups::Lookups;
use tests::postgres::{DATABASE, PostgresServer};
use tests::{RedisServer, timing};
use tests_postgres::{ROLE, Tx};

use crate::bank::{Bank, DAY, SERVERS, pay};

#[track_caller]
fn value_of(lookup: Result<ResultLookup<i64>, LockError>) -> i64 {
    match lookup {
        Ok(ResultLookup::Found(found)) => found.value.unwrap(),
        other => panic!("{other:?}"),
    }
}

on_each_driver! {
    async fn concurrent_updates_of_a_committed_result_are_all_applied(bank: Bank) {
        let locks = bank.without_storage();
        let missing = locks.result_in::<i64, _>(&bank.db, lockruntime::raw(&bank.key)).await;
        assert!(matches!(missing, Ok(ResultLookup::Missing)), "{missing:?}");
        let receipt = pay(&bank.locks, &bank.db, &bank.key).await.unwrap();
        let before = locks.result_ttl_in(&bank.db, &bank.key).await.unwrap();

        let db = bank.pool(&bank.url(ROLE), 2);
        let add = |_| locks.update_result_in(&db, lockruntime::raw(&bank.key), |number: &mut i64| *number += 1);
        for updated in join_all((0..4).map(add)).await {
            value_of(updated);
        }
        assert_eq!(value_of(locks.result_in(&bank.db, lockruntime::raw(&bank.key)).await), receipt + 4);
        assert_eq!(pay(&bank.locks, &bank.db, &bank.key).await.unwrap(), receipt + 4);
        assert_eq!(bank.receipts().await, [receipt]);
        let after = locks.result_ttl_in(&bank.db, &bank.key).await.unwrap();
        assert!((Some(DAY / 2)..=before).contains(&after));
        bank.assert_closed().await;
    }
}

#[tokio::test]
async fn an_update_changes_the_backends_copy_too_and_fails_while_a_holder_could_copy_again() {
    let bank = Bank::at("serializable", true);
    let db = bank.db.database().copy_results(true);
    pay(&bank.locks, &db, &bank.key).await.unwrap();
    let erase = || {
        (bank.locks).update_result_in(&db, lockruntime::raw(&bank.key), |number: &mut i64| {
            *number = 0
        })
    };
    value_of(erase().await);
    assert_eq!(
        value_of(bank.locks.result(lockruntime::raw(&bank.key)).await),
        0
    );
    assert_eq!(pay(&bank.forgetful(), &db, &bank.key).await.unwrap(), 0);

    assert_eq!(
        bank.locks
            .forget_result(lockruntime::raw(&bank.key))
            .await
            .unwrap(),
        lockruntime::Forgotten::Deleted
    );
    let _guard = bank.guard().await;
    assert!(erase().await.unwrap_err().is_busy());
}

on_each_driver! {
    async fn an_update_is_busy_while_a_keys_first_transaction_stays_open(bank: Bank) {
        let guard = bank.guard().await;
        let open = bank.open(&guard, ROLE).await;
        let locks = bank.without_storage();
        let update = || locks.update_result_in(&bank.db, lockruntime::raw(&bank.key), |_: &mut i64| ());
        assert_matches!(update().await, Err(LockError::Busy { .. }));
        open.end().await.unwrap();
        assert_matches!(update().await, Ok(ResultLookup::Missing));
    }
}

#[tokio::test]
async fn an_update_waits_for_the_commit_of_a_keys_first_result() {
    let bank = Bank::new();
    let locks = bank.without_storage();
    let db = bank.pool_of(ROLE);
    let (is_running, runs) = tokio::sync::oneshot::channel();
    let has_looked = format!(
        "EXISTS (SELECT FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND application_name = '{}')",
        bank.key
    );
    let once = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY);
    let payment = once.transaction(&db, async |_| {
        is_running.send(()).unwrap();
        bank.until(&has_looked).await;
        timing::pass(timing::millis(100)).await;
        Ok::<_, ()>(7)
    });
    let update = async {
        runs.await.unwrap();
        let db = bank.pool(
            &format!("{}?application_name={}", bank.url(ROLE), bank.key),
            1,
        );
        locks
            .update_result_in(&db, lockruntime::raw(&bank.key), |number: &mut i64| {
                *number = 0
            })
            .await
    };
    let (paid, updated) = tokio::join!(payment, update);
    assert_eq!(paid.unwrap().unwrap().value, 7);
    assert_eq!(value_of(updated), 0);
    assert_eq!(
        value_of(locks.result_in(&bank.db, lockruntime::raw(&bank.key)).await),
        0
    );
}

#[tokio::test]
async fn a_payment_between_the_reads_of_the_database_and_the_backend_is_read_and_updated() {
    let (bank, redis) = (Bank::new(), RedisServer::start());
    let proxy = Proxy::before(&redis.address());
    let payer = redis.manager();
    let reader = tests::server::manager_builder(&redis.url_at(&proxy.address()));
    let reader = reader.build().unwrap();
    let db = bank.pool_of(ROLE);
    for (number, (copies, updates)) in [(false, false), (false, true), (true, true)]
        .into_iter()
        .enumerate()
    {
        let key = format!("{}-{number}", bank.key);
        let (has_asked, asks) = tokio::sync::oneshot::channel();
        let (has_paid, paid) = mpsc::channel();
        let (mut has_asked, own_key) = (Some(has_asked), key.clone());
        let _holds_first_read = proxy.swallow_requests(move |request| {
            let is_read = request.arguments().concat().contains(&own_key);
            if let Some(has_asked) = has_asked.take_if(|_| is_read) {
                has_asked.send(()).unwrap();
                paid.recv().unwrap()
            }
            false
        });
        let payment = async {
            timing::soon("the backend is asked", asks).await.unwrap();
            let db = db.database().copy_results(copies);
            let receipt = pay(&payer, &db, &key).await.unwrap();
            has_paid.send(()).unwrap();
            receipt
        };
        let lookup = async {
            if updates {
                let erase = |number: &mut i64| *number = 0;
                reader
                    .update_result_in(&bank.db, lockruntime::raw(&key), erase)
                    .await
            } else {
                reader.result_in(&bank.db, lockruntime::raw(&key)).await
            }
        };
        let (receipt, lookup) = tokio::join!(payment, lookup);
        let expected = if updates { 0 } else { receipt };
        assert_eq!(value_of(lookup), expected);
        assert_eq!(
            value_of(payer.result_in(&bank.db, lockruntime::raw(&key)).await),
            expected
        );
    }
}

#[tokio::test]
async fn an_update_that_row_level_security_ignores_is_an_error() {
    let server = PostgresServer::start(&[]);
    let url = format!("postgres://{ROLE}@{}/{DATABASE}", server.address());
    let db = tests_postgres::pool(&url, 2);
    let locks = LockManager::memory();
    let once = locks.lock("invoice:1").once(DAY);
    let stored = once.transaction(&db, async |_| Ok::<i64, ()>(7)).await;
    stored.unwrap().unwrap();
    let mut owner = server.sql(DATABASE);
    owner.run("ALTER TABLE lockruntime.commits ENABLE ROW LEVEL SECURITY");
    owner.run("CREATE POLICY reads ON lockruntime.commits FOR SELECT USING (true)");

    let update = locks.update_result_in(&db, "invoice:1", |number: &mut i64| *number = 0);
    let error = timing::soon("it gives up", update).await.unwrap_err();
    assert!(error.to_string().contains("row-level security"), "{error}");
    assert_eq!(value_of(locks.result_in(&db, "invoice:1").await), 7);
}

#[tokio::test]
async fn an_update_is_busy_while_an_outer_function_can_still_store_the_committed_value() {
    let bank = Bank::new();
    let once = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY);
    let outer = once.on_interrupted(OnInterrupted::Run).run(async || {
        let receipt = pay(&bank.forgetful(), &bank.db, &bank.key).await.unwrap();
        let erase = |number: &mut i64| *number = 0;
        let updated = bank
            .locks
            .update_result_in(&bank.db, lockruntime::raw(&bank.key), erase)
            .await;
        assert_matches!(updated, Err(LockError::Busy { .. }));
        Ok::<_, ()>(receipt)
    });
    outer.await.unwrap().unwrap();
}

#[tokio::test]
async fn an_update_through_value_keeps_the_order_of_a_committed_result() {
    let bank = Bank::new();
    pay(&bank.locks, &bank.db, &bank.key).await.unwrap();
    let row = format!("WHERE key = '{}'", bank.record());
    let result = |email| format!(r#"E' \n{{"type":"Card","data":1,"email":{email}}}'::bytea"#);
    let old = result("\"anna\"");
    bank.sql(&format!(
        "UPDATE lockruntime.commits SET result = {old} {row}"
    ))
    .await;
    let erase = |receipt: &mut Value| receipt["email"] = Value::Null;
    let updated = bank
        .locks
        .update_result_in(&bank.db, lockruntime::raw(&bank.key), erase)
        .await;
    assert!(matches!(updated, Ok(ResultLookup::Found(_))), "{updated:?}");
    let erased = format!("lockruntime.commits {row} AND result = {}", result("null"));
    assert_eq!(bank.count(&erased).await, 1);
}

#[tokio::test]
async fn a_claim_is_neither_a_result_nor_nothing_and_stays_as_it_is() {
    let bank = Bank::new();
    let locks = bank.without_storage();
    pay(&bank.locks, &bank.db, &bank.key).await.unwrap();
    let row = format!("WHERE key = '{}'", bank.record());
    bank.sql(&format!(
        r"UPDATE lockruntime.commits SET result = E'claim-1-a\n' {row}"
    ))
    .await;
    for lookup in [
        locks
            .result_in::<i64, _>(&bank.db, lockruntime::raw(&bank.key))
            .await,
        (locks.update_result_in(&bank.db, lockruntime::raw(&bank.key), |_| panic!())).await,
    ] {
        assert!(matches!(lookup, Ok(ResultLookup::Claimed)), "{lookup:?}");
    }
}

#[tokio::test]
async fn an_update_does_not_bring_back_a_committed_result_that_ends_meanwhile() {
    let bank = Bank::new();
    let locks = bank.without_storage();
    let url = bank.url(ROLE);
    pay(&bank.locks, &bank.db, &bank.key).await.unwrap();
    let forget = |_: &mut i64| {
        let line = ["forget", &bank.key, "--database", &url];
        assert_eq!(lockctl("none://?app=app&env=prod", &line).code, 0);
    };
    let updated = locks
        .update_result_in(&bank.db, lockruntime::raw(&bank.key), forget)
        .await;
    assert!(matches!(updated, Ok(ResultLookup::Missing)), "{updated:?}");
}

#[tokio::test]
async fn lockctl_lists_the_databases_results_and_claims_over_many_pages() {
    SERVERS
        .postgres
        .create_bank("listed_results", "read committed")
        .await;
    let bank = Bank::at("listed_results", false);
    let url = bank.url(ROLE);
    let run = |words: &[&str]| {
        lockctl(
            "none://?app=app&env=prod",
            &[words, &["--database", &url]].concat(),
        )
    };
    let large = "x".repeat(250_000);
    for number in 0..6 {
        let key = format!("large:{number}");
        let once = bank.locks.lock(lockruntime::raw(&key)).once(DAY);
        let store = async |_: &mut Tx<'_>| Ok::<_, ()>(large.clone());
        once.transaction(&bank.db, store).await.unwrap().unwrap();
    }
    let receipt = pay(&bank.locks, &bank.db, "it's:1").await.unwrap();
    bank.sql(
        r"INSERT INTO lockruntime.commits (id, key, token, expires, result_until, result)
          SELECT sha256(key::bytea), key, 0, now() + '2 days', now() + keep::interval, result::bytea
          FROM (SELECT 'lib_lock:app:prod:many:' || n, '1 day', E' \n1' FROM generate_series(1, 2100) n
                UNION ALL VALUES ('lib_lock:app:prod:claimed', '1 day', E'claim-1-a\n'),
                                 ('lib_lock:app:prod:expired', '-1 day', E' \n1'),
                                 ('lib_lock:app:other:many:1', '1 day', E' \n1')) AS rows (key, keep, result)",
    )
    .await;

    let output = run(&["results", "--json"]);
    assert_eq!((output.code, &output.json()["count"]), (0, &json!(2_108)));
    assert!(!output.out.contains("xxx"));
    let results =
        |pattern| run(&["results", pattern, "--values", "--json"]).json()["results"].take();
    assert_eq!(results("claimed")[0]["claimed"], true);
    assert_eq!(results("it's:1")[0]["value"], receipt);
    let is_whole = |entry: &&Value| entry["value"] == large && entry["storedIn"] == "database";
    assert_eq!(
        results("large:*")
            .as_array()
            .unwrap()
            .iter()
            .filter(is_whole)
            .count(),
        6
    );
    let shown = run(&["show", "it's%3A1", "--value"]).out;
    assert!(shown.contains(&format!("value     {receipt}\n")), "{shown}");

    bank.sql("UPDATE lockruntime.commits SET key = '' WHERE key LIKE '%:claimed'")
        .await;
    let output = run(&["results", "--count", "--json"]);
    assert_eq!((output.code, &output.json()["unnamed"]), (1, &json!(1)));
}
