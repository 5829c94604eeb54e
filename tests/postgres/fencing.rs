//! Holders that overlap: an earlier one still believes in its lock.

use std::time::Duration;

use lockruntime::transaction::{AsDatabase, Connection};
use lockruntime::{LockError, LockGuard};
use tests::{logs, meters, timing};
use tests_postgres::{Postgres, ROLE, STRANGER, Tx, pool};

use crate::bank::{Bank, SERVERS, Sql};

everywhere! {
    async fn an_earlier_holder_does_not_run_after_a_later_one_has_committed(bank: Bank) {
        let (old, new) = (bank.guard().await, bank.successor(timing::long_lease()).await);
        let receipt = bank.pay(&new).await.unwrap();
        let late = old.transaction(&bank.db, async |_| -> Sql<()> { panic!("it ran") });
        assert!(late.await.unwrap_err().is_lost());
        assert_eq!((bank.receipts().await, bank.events("failed")), (vec![receipt], 1));
        bank.assert_closed().await;
    }

    /// A check of the token alone would let both read the same state.
    async fn a_later_holder_waits_for_the_open_transaction_and_sees_its_writes(bank: Bank) {
        let old = bank.guard().await;
        let open = bank.open(&old, ROLE).await;
        let new = bank.successor(timing::long_lease()).await;
        let db = bank.db.database().evict(false);
        let all = format!("SELECT coalesce(string_agg(receipt::text, ' '), '') FROM ledger WHERE payment = '{}'", bank.key);
        let reads = new.transaction(&db, async |tx| tx.value(&all).await);
        let (seen, receipt) = tokio::join!(reads, async {
            timing::until("the call has connected", timing::timeout(), || bank.db.size() == 1).await;
            // the pool has one connection, so the call that waits can't keep it
            bank.db.run("SELECT").await.unwrap();
            open.end().await
        });
        let seen = seen.unwrap().unwrap();
        assert_ne!(seen, "", "it ran before the open transaction had committed");
        assert_eq!(seen, receipt.unwrap().to_string());
    }

    async fn a_paused_holder_is_evicted_and_cannot_commit(bank: Bank) {
        let old = bank.guard().await;
        let open = bank.open(&old, ROLE).await;
        let (new, since) = (bank.successor(timing::lease()).await, std::time::Instant::now());
        let receipt = bank.pay(&new).await.unwrap();
        assert!(since.elapsed() >= timing::lease() / 3, "the old holder had its time");
        assert!(bank.events("evicted") > 0);
        let warnings = logs::warnings_about(&[&bank.key]);
        assert!(warnings.concat().contains("terminated the connection"), "{warnings:?}");
        assert!(open.end().await.unwrap_err().is_safe_to_retry());
        assert_eq!(bank.receipts().await, [receipt]);
    }

    async fn without_evictions_a_call_waits_as_for_its_lock(bank: Bank) {
        let old = bank.guard().await;
        let open = bank.open(&old, ROLE).await;
        let db = bank.db.database().evict(false);
        let locks = [bank.forgetful(), bank.forgetful()];
        let [queues, rejects] = locks.each_ref().map(|locks| locks.lock(lockruntime::raw(&bank.key)).lease(timing::lease()));
        let queues = queues.wait(timing::lease() / 2).acquire().await.unwrap();
        let rejects = rejects.try_acquire().await.unwrap();
        let pay = async |tx: &mut Tx<'_>| tx.book(&bank.key).await;
        let errors = tokio::join!(queues.transaction(&db, pay), rejects.transaction(&db, pay));
        assert!(matches!(errors, (Err(LockError::WaitTimedOut { .. }), Err(LockError::Busy { .. }))), "{errors:?}");
        assert_eq!(vec![open.end().await.unwrap()], bank.receipts().await);
        assert_eq!(bank.events("evicted"), 0);
    }

    async fn a_holder_that_has_lost_its_lock_evicts_nobody(bank: Bank) {
        let old = bank.locks.lock(lockruntime::raw(&bank.key)).lease(timing::lease()).acquire().await.unwrap();
        let new = bank.successor(timing::long_lease()).await;
        let open = bank.open(&new, ROLE).await;
        _ = bank.locks.evict(lockruntime::raw(&bank.key), old.owner_token()).await.unwrap();
        assert!(bank.pay(&old).await.unwrap_err().is_lost());
        assert_eq!(vec![open.end().await.unwrap()], bank.receipts().await);
    }

    async fn evicting_another_role_needs_a_right_that_the_error_names(bank: Bank) {
        let old = bank.guard().await;
        let open = bank.open(&old, STRANGER).await;
        let error = bank.pay(&bank.successor(timing::lease()).await).await.unwrap_err();
        assert!(matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::Permission), "{error}");
        assert!(format!("{error:#}").contains("GRANT pg_signal_backend TO \"app\""), "{error}");
        assert_eq!(vec![open.end().await.unwrap()], bank.receipts().await);
    }

    async fn one_old_token_among_several_keys_is_enough_to_be_fenced(bank: Bank) {
        let (old, new) = (both(&bank).await, bank.successor(timing::long_lease()).await);
        bank.pay(&old).await.unwrap();
        bank.pay(&new).await.unwrap();
        let error = bank.pay(&old).await.unwrap_err();
        assert!(error.is_lost() && error.key() == bank.key, "{error}");
        assert_eq!(bank.receipts().await.len(), 2);
    }

    async fn a_transaction_of_several_keys_has_the_gates_of_all(bank: Bank) {
        let old = both(&bank).await;
        let open = bank.open(&old, ROLE).await;
        let receipt = bank.pay(&bank.successor(timing::lease()).await).await.unwrap();
        assert!(open.end().await.is_err());
        assert_eq!(bank.receipts().await, [receipt]);
    }

    async fn transactions_of_different_keys_do_not_conflict(bank: Bank) {
        let other = format!("{}:other", bank.key);
        let (one, other) = (bank.guard().await, bank.locks.lock(lockruntime::raw(&other)).acquire().await.unwrap());
        // with new rows, and with rows that exist
        for _ in 0..2 {
            for open in [bank.open(&one, ROLE).await, bank.open(&other, ROLE).await] {
                open.end().await.unwrap();
            }
        }
        assert_eq!(bank.receipts().await.len(), 4);
    }
}

/// The test's key, as the second of two.
async fn both(bank: &Bank) -> LockGuard {
    let first = format!("{}:first", bank.key);
    let keys = bank
        .locks
        .lock_all([&*first, &*bank.key].map(lockruntime::raw));
    keys.acquire().await.unwrap()
}

/// The old holder's snapshot is taken, then the new holder commits, and only then the old one gets the gate. The test stops it in between:
/// its database has a `gate` that first waits for another advisory lock, if the connection has a certain name.
#[tokio::test]
async fn a_snapshot_that_is_older_than_the_gate_begins_again_before_the_function_runs() {
    for (database, level) in [
        ("old_repeatable", "repeatable read"),
        ("old_serializable", "serializable"),
    ] {
        SERVERS.postgres.create_bank(database, level).await;
        for pooled in [false, true] {
            let bank = Bank::at(database, pooled);
            bank.sql(
                "CREATE OR REPLACE FUNCTION lockruntime.gate(id bytea) RETURNS bigint LANGUAGE sql VOLATILE AS $$
                     SELECT pg_advisory_xact_lock_shared(1) WHERE current_setting('application_name') = 'slow';
                     SELECT ('x' || encode(substr(id, 1, 8), 'hex'))::bit(64)::bigint $$",
            )
            .await;
            let mut stop = bank.admin.begin().await.unwrap();
            let lock = sqlx::raw_sql("SELECT pg_advisory_xact_lock(1)");
            lock.execute(&mut *stop).await.unwrap();
            let slow = bank
                .kind
                .pool(&format!("{}?application_name=slow", bank.url(ROLE)), 1);
            let (old, new) = (
                bank.guard().await,
                bank.successor(timing::long_lease()).await,
            );
            let late = old.transaction(&slow, async |_| -> Sql<()> { panic!("it ran") });
            let (late, ()) = tokio::join!(late, async {
                bank.until("EXISTS (SELECT FROM pg_locks WHERE objid = 1 AND NOT granted)")
                    .await;
                bank.pay(&new).await.unwrap();
                stop.commit().await.unwrap();
            });
            assert!(late.unwrap_err().is_lost(), "{level}, pooled: {pooled}");
        }
    }
}

/// Ending that connection would show a commit that a failover can still undo.
#[tokio::test]
async fn a_commit_that_waits_for_a_synchronous_replica_is_not_evicted() {
    let settings = [
        "fsync=off",
        "synchronous_standby_names=missing",
        "synchronous_commit=local",
    ];
    let postgres = Postgres::start(&settings).await;
    postgres.create_bank("bank", "read committed").await;
    let (bank, db) = (Bank::new(), pool(&postgres.url(ROLE, "bank"), 2));
    let guard = bank.guard().await;
    let own = bank.pool(&postgres.url(ROLE, "bank"), 1);
    // the call overrides the server's `local`
    let waits = guard.transaction(&own, async |tx| tx.run("SELECT").await);
    let evicts = async {
        let sql = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')";
        let is_waiting = || async { sqlx::query_scalar(sql).fetch_one(&db).await.unwrap() };
        timing::until_async("the commit waits", is_waiting).await;
        let evict =
            sqlx::query_scalar::<_, Option<i32>>("SELECT lockruntime.evict(sha256($1), false)");
        evict.bind(bank.record().into_bytes()).fetch_one(&db).await
    };
    tokio::select! {
        ended = waits => panic!("{ended:?}"),
        evicted = evicts => assert_eq!(evicted.unwrap(), None),
    }
}

#[tokio::test]
async fn evictions_and_failures_are_counted_by_template() {
    meters::count();
    let bank = Bank::new();
    let managers = [bank.forgetful(), bank.forgetful()];
    let [old, new] = managers
        .each_ref()
        .map(|locks| locks.lock(lockruntime::raw(&bank.key).template("counted")));
    let old = old.acquire().await.unwrap();
    let open = bank.open(&old, ROLE).await;
    bank.pay(&new.lease(timing::lease()).acquire().await.unwrap())
        .await
        .unwrap();
    open.end().await.unwrap_err();
    let count = |what| {
        meters::value(
            &format!("lockruntime_transactions_{what}_total"),
            &["template=\"counted\""],
        )
    };
    assert!(
        count("evicted") >= 1.0 && count("failed") == 1.0,
        "{}",
        meters::scrape()
    );
}

#[tokio::test]
async fn calls_that_give_up_early_add_up_their_time_until_one_evicts() {
    let bank = Bank::new();
    let old = bank.guard().await;
    let open = bank.open(&old, ROLE).await;
    let (lease, since) = (timing::lease() * 3, std::time::Instant::now());
    let last = timing::soon("a call gets past the gate", async {
        loop {
            let locks = bank.forgetful();
            let call = locks
                .lock(lockruntime::raw(&bank.key))
                .lease(lease)
                .max_hold(lease / 6);
            match call.transaction(&bank.db, async |_| Sql::Ok(())).await {
                // its function never began, so it isn't half done
                Err(LockError::WaitTimedOut { .. }) if bank.events("evicted") == 0 => {}
                last => return last,
            }
        }
    })
    .await;
    assert!(
        since.elapsed() >= lease / 3,
        "the old holder had its time: {last:?}"
    );
    bank.assert_closed().await;
    assert!(open.end().await.is_err());
    let receipt = bank.pay(&bank.successor(lease).await).await.unwrap();
    assert_eq!(bank.receipts().await, [receipt]);
}

/// The call and its transaction both watch the lock. Some of these limits end between the two looks.
#[tokio::test]
async fn a_limit_that_ends_before_the_function_begins_is_a_wait_at_any_moment() {
    let bank = Bank::new();
    let old = bank.guard().await;
    let open = bank.open(&old, ROLE).await;
    let (locks, db) = (bank.forgetful(), bank.db.database().evict(false));
    for micros in 1..=400 {
        let call = locks
            .lock(lockruntime::raw(&bank.key))
            .max_hold(Duration::from_micros(micros));
        let ended = call.transaction(&db, async |_| Sql::Ok(())).await;
        let waited = matches!(ended, Err(LockError::WaitTimedOut { .. }));
        assert!(waited, "{micros} µs: {ended:?}");
    }
    open.end().await.unwrap();
}

/// As with the short-lived logins of Vault.
#[tokio::test]
async fn a_login_that_works_as_another_role_evicts_its_own_and_with_the_advised_right_others() {
    SERVERS
        .postgres
        .create_bank("leased", "read committed")
        .await;
    let bank = Bank::at("leased", false);
    bank.sql(
        "REVOKE SELECT ON pg_stat_activity FROM PUBLIC; CREATE ROLE worker IN ROLE app;
         CREATE ROLE monday LOGIN NOINHERIT IN ROLE worker; ALTER ROLE monday SET role = worker;
         CREATE ROLE tuesday LOGIN NOINHERIT IN ROLE worker; ALTER ROLE tuesday SET role = worker",
    )
    .await;
    let pay_as = async |login| {
        let (guard, db) = (bank.successor(timing::lease()).await, bank.pool_of(login));
        guard
            .transaction(&db, async |tx| tx.book(&bank.key).await)
            .await
    };
    for login in ["monday", "tuesday"] {
        let old = bank.successor(timing::long_lease()).await;
        let open = bank.open(&old, "monday").await;
        if login == "tuesday" {
            let advice = format!("{:#}", pay_as(login).await.unwrap_err());
            bank.sql(
                advice
                    .split("run: ")
                    .nth(1)
                    .unwrap()
                    .split(" (")
                    .next()
                    .unwrap(),
            )
            .await;
        }
        pay_as(login).await.unwrap().unwrap();
        assert!(open.end().await.is_err());
    }
    assert_eq!(bank.receipts().await.len(), 2);
}
