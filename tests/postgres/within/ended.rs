//! A function that ends its caller's transaction, or leaves an error behind in it.

use futures_util::FutureExt;
use lockruntime::transaction::Connection;
use lockruntime::{Claimed, LockError, LockManager, distributed_lock};
use sqlx::PgConnection;
use tests_postgres::{Kind, Pool, ROLE, Tx};
use tokio::sync::Barrier;

use super::{commit, is_waited_for, lock_error, pay, request, roll_back};
use crate::bank::{Bank, DAY, Failure};

pub(super) type Error = Box<dyn std::error::Error + Send + Sync>;

pub(super) fn on_sqlx() -> (Bank, sqlx::PgPool) {
    let bank = Bank::on(Kind::Sqlx09, "read_committed", false);
    let Pool::Sqlx09(db) = bank.pool_of(ROLE) else {
        unreachable!()
    };
    (bank, db)
}

pub(super) async fn book(tx: &mut PgConnection, key: &str) -> Result<(), Error> {
    let insert = sqlx::query("INSERT INTO ledger (payment) VALUES ($1)");
    Ok(insert.bind(key).execute(tx).await.map(drop)?)
}

/// Drops a query that has been sent, and that fails later, once the test lets it.
pub(super) async fn drop_a_failing_query(bank: &Bank, tx: &mut PgConnection) {
    let db = bank.pool_of(ROLE);
    let number = format!("hashtext('{}')", bank.key);
    begin!(other, &db);
    other
        .run(&format!("SELECT pg_advisory_xact_lock(1, {number})"))
        .await
        .unwrap();
    let fails = format!("SELECT pg_advisory_xact_lock(1, {number}); SELECT 1 / 0");
    let waits = format!(
        "EXISTS (SELECT FROM pg_locks WHERE NOT granted AND classid = 1 AND objid = {number}::oid)"
    );
    tokio::select! {
        ended = sqlx::raw_sql(sqlx::AssertSqlSafe(fails)).execute(tx) => panic!("{ended:?}"),
        () = bank.until(&waits) => {}
    }
    roll_back(other).await;
}

/// sqlx rolls the whole transaction back if a savepoint is dropped while it begins.
pub(super) async fn drop_a_begin(bank: &Bank, tx: &mut PgConnection) {
    drop_a_begin_behind(bank, tx, "").await;
}

/// Drops this query first.
async fn drop_a_begin_behind(bank: &Bank, tx: &mut PgConnection, query: &str) {
    let db = bank.pool_of(ROLE);
    begin!(other, &db);
    let lock = format!("SELECT pg_advisory_xact_lock(2, hashtext('{}'))", bank.key);
    other.run(&lock).await.unwrap();
    // the savepoint waits behind this query
    assert!(
        sqlx::raw_sql(sqlx::AssertSqlSafe(format!("{lock}; {query}")))
            .execute(&mut *tx)
            .now_or_never()
            .is_none()
    );
    assert!(sqlx::Connection::begin(tx).now_or_never().is_none());
    roll_back(other).await;
}

fn downcast(outcome: Result<(), Error>) -> LockError {
    *outcome.unwrap_err().downcast().unwrap()
}

#[distributed_lock(key = "<key>", once = "24h", result_name = "pay", within = tx, manager = locks, fingerprint = false)]
async fn ends(
    locks: &LockManager,
    tx: &mut Tx<'_>,
    key: &str,
    sql: &str,
    succeeds: bool,
) -> Result<i64, Failure> {
    tx.run(sql).await?;
    let receipt = tx.book(key).await?;
    succeeds.then_some(receipt).ok_or(Failure::Declined)
}

on_each_driver! {
    async fn a_function_that_ends_the_transaction_fails_and_blocks_its_key(bank: Bank) {
        let locks = bank.without_storage();
        for (sql, succeeds) in [("ROLLBACK", true), ("ROLLBACK", false), ("COMMIT", true), ("COMMIT", false)] {
            begin!(tx, &bank.db);
            let error = lock_error(ends(&locks, &mut tx, &bank.key, sql, succeeds).await);
            assert!(matches!(error, LockError::CommitUnknown { .. }) && !error.is_safe_to_retry(), "{sql} {succeeds}: {error}");
            roll_back(tx).await;
            let again = lock_error(request(&locks, &bank.pool_of(ROLE), &bank.key).await);
            assert!(matches!(again, LockError::NoResult { .. }), "{sql} {succeeds}: {again}");
            assert_eq!(locks.forget_result_in(&bank.pool_of(ROLE), lockruntime::raw(&bank.key)).await.unwrap(), lockruntime::Forgotten::Deleted);
        }
        assert_eq!(bank.receipts().await.len(), 4);
    }
}

#[tokio::test]
async fn a_rollback_that_sqlx_sends_by_itself_is_reported_with_and_without_once() {
    async fn moves(bank: &Bank, tx: &mut PgConnection, succeeds: bool) -> Result<(), Error> {
        book(tx, &bank.key).await?;
        drop_a_begin(bank, tx).await;
        book(tx, &bank.key).await?;
        Ok(succeeds.then_some(()).ok_or("declined")?)
    }
    #[distributed_lock(key = "<bank.key>", within = tx)]
    async fn plain(bank: &Bank, tx: &mut PgConnection, succeeds: bool) -> Result<(), Error> {
        moves(bank, tx, succeeds).await
    }
    #[distributed_lock(key = "<bank.key>", once = "24h", within = tx, fingerprint = false)]
    async fn once(bank: &Bank, tx: &mut PgConnection, succeeds: bool) -> Result<(), Error> {
        moves(bank, tx, succeeds).await
    }
    for succeeds in [true, false] {
        let (bank, db) = on_sqlx();
        let calls = async {
            let first = downcast(plain(&bank, &mut db.begin().await.unwrap(), succeeds).await);
            let second = downcast(once(&bank, &mut db.begin().await.unwrap(), succeeds).await);
            for error in [first, second] {
                assert!(matches!(error, LockError::CommitUnknown { .. }), "{error}");
            }
            let retry = downcast(once(&bank, &mut db.begin().await.unwrap(), true).await);
            assert!(matches!(retry, LockError::NoResult { .. }), "{retry}");
        };
        bank.without_storage().scope(calls).await;
        assert_eq!(bank.receipts().await.len(), 2);
    }
}

#[distributed_lock(key = "<bank.key>", once = "24h", within = tx, manager = locks, fingerprint = false)]
async fn gives_up(
    locks: &LockManager,
    bank: &Bank,
    tx: &mut PgConnection,
    in_savepoint: bool,
    succeeds: bool,
) -> Result<(), Error> {
    match in_savepoint {
        true => drop_a_failing_query(bank, &mut *sqlx::Connection::begin(tx).await?).await,
        false => drop_a_failing_query(bank, tx).await,
    }
    Ok(succeeds.then_some(()).ok_or("declined")?)
}

#[tokio::test]
async fn the_error_of_a_dropped_query_reaches_the_caller_if_it_has_aborted_the_transaction() {
    for succeeds in [true, false] {
        let (bank, db) = on_sqlx();
        let mut tx = db.begin().await.unwrap();
        let error =
            downcast(gives_up(&bank.without_storage(), &bank, &mut tx, false, succeeds).await);
        assert!(
            error.is_rolled_back() && format!("{error:#}").contains("division by zero"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn the_error_of_a_dropped_savepoint_keeps_no_claim_and_loses_no_result() {
    for succeeds in [true, false] {
        let (bank, db) = on_sqlx();
        let mut tx = db.begin().await.unwrap();
        book(&mut tx, &bank.key).await.unwrap();
        let outcome = gives_up(&bank.without_storage(), &bank, &mut tx, true, succeeds).await;
        assert_eq!(
            outcome
                .map_err(|error| format!("{error:#}"))
                .err()
                .as_deref(),
            (!succeeds).then_some("declined")
        );
        tx.commit().await.unwrap();
        let row = format!("lockruntime.commits WHERE key = '{}'", bank.record());
        assert_eq!(
            bank.count(&format!("{row} AND result IS NOT NULL")).await,
            i64::from(succeeds)
        );
        assert_eq!(
            bank.count(&format!("{row} AND position('claim-' IN result) = 1"))
                .await,
            0
        );
        assert_eq!(bank.receipts().await.len(), 1);
    }
}

#[tokio::test]
async fn removing_a_claim_that_was_rolled_back_leaves_an_ordinary_row() {
    let bank = Bank::new();
    let locks = bank.without_storage();
    begin!(tx, &bank.db);
    tx.run("SAVEPOINT before").await.unwrap();
    let once = locks.lock(lockruntime::raw(&bank.key)).once(DAY);
    let Claimed::<i64>::New(claim) = once.claim_within(&mut tx).await.unwrap() else {
        panic!("it is stored")
    };
    tx.run("ROLLBACK TO before").await.unwrap();
    claim.try_remove(&mut tx).await.unwrap();
    commit(tx).await;
    let row = format!("lockruntime.commits WHERE id = sha256('{}')", bank.record());
    assert_eq!(
        bank.count(&format!("{row} AND expires > now() AND result IS NULL"))
            .await,
        1
    );
}

#[tokio::test]
async fn a_late_claim_of_either_kind_never_replaces_the_result_of_a_waiting_call() {
    async fn rolls_back(bank: &Bank, tx: &mut Tx<'_>) -> Result<i64, Failure> {
        let waiter =
            async { request(&bank.without_storage(), &bank.pool_of(ROLE), &bank.key).await };
        let lets_go = async {
            bank.until(&is_waited_for(bank, "")).await;
            tx.run("ROLLBACK").await
        };
        // boxed, so that the waiter is a future of its own size
        let (paid, ended) = tokio::join!(Box::pin(waiter), lets_go);
        ended?;
        paid
    }
    #[distributed_lock(key = "<bank.key>", once = "24h", result_name = "pay", within = tx, manager = bank.locks, fingerprint = false)]
    async fn in_callers(bank: &Bank, tx: &mut Tx<'_>) -> Result<i64, Failure> {
        rolls_back(bank, tx).await
    }
    #[distributed_lock(key = "<bank.key>", once = "24h", result_name = "pay", transaction = tx, pool = bank.db, manager = bank.locks, fingerprint = false)]
    async fn in_own(bank: &Bank) -> Result<i64, Failure> {
        rolls_back(bank, tx).await
    }
    for is_within in [true, false] {
        let bank = Bank::new();
        let error = lock_error(match is_within {
            true => {
                begin!(tx, &bank.db);
                in_callers(&bank, &mut tx).await
            }
            false => in_own(&bank).await,
        });
        assert!(matches!(error, LockError::CommitUnknown { .. }), "{error}");
        let replay = request(&bank.without_storage(), &bank.pool_of(ROLE), &bank.key).await;
        assert_eq!(vec![replay.unwrap()], bank.receipts().await);
    }
}

#[tokio::test]
async fn a_late_claim_of_either_kind_outlasts_a_conflict_with_a_holder_without_once() {
    #[distributed_lock(key = "<bank.key>", once = "24h", result_name = "pay", within = tx, manager = bank.locks, fingerprint = false)]
    async fn in_callers(
        bank: &Bank,
        tx: &mut PgConnection,
        meeting: &Barrier,
    ) -> Result<(), Error> {
        drop_a_begin(bank, tx).await;
        book(tx, &bank.key).await?;
        meeting.wait().await;
        meeting.wait().await;
        Ok(())
    }
    #[distributed_lock(key = "<bank.key>", once = "24h", result_name = "pay", transaction = tx, pool = bank.db, manager = bank.locks, fingerprint = false)]
    async fn in_own(bank: &Bank, meeting: &Barrier) -> Result<i64, Failure> {
        tx.run("ROLLBACK").await?;
        let receipt = tx.book(&bank.key).await?;
        meeting.wait().await;
        meeting.wait().await;
        Ok(receipt)
    }
    for is_within in [true, false] {
        let (bank, meeting) = (
            Bank::on(Kind::Sqlx09, "repeatable_read", false),
            Barrier::new(2),
        );
        let (locks, db) = (bank.without_storage(), bank.pool_of(ROLE));
        // takes the key between the two meetings, and commits when the claim waits for its row
        let holds = async {
            meeting.wait().await;
            begin!(other, &db);
            let lock = locks.lock(lockruntime::raw(&bank.key));
            lock.acquire_within(&mut other).await.unwrap();
            meeting.wait().await;
            let holder = format!(
                "(SELECT pid FROM pg_locks WHERE locktype = 'advisory' \
                 AND (classid::bigint << 32 | objid::bigint) = lockruntime.gate(sha256('{}')) AND granted)",
                bank.record()
            );
            let blocks = format!(
                "EXISTS (SELECT FROM pg_locks WHERE NOT granted AND {holder} = ANY (pg_blocking_pids(pid)))"
            );
            bank.until(&blocks).await;
            commit(other).await;
        };
        let pays = async {
            let Pool::Sqlx09(own) = &bank.db else {
                unreachable!()
            };
            match is_within {
                true => {
                    downcast(in_callers(&bank, &mut own.begin().await.unwrap(), &meeting).await)
                }
                false => lock_error(in_own(&bank, &meeting).await),
            }
        };
        let (error, ()) = tokio::join!(pays, holds);
        assert!(matches!(error, LockError::CommitUnknown { .. }), "{error}");
        let again = lock_error(request(&locks, &db, &bank.key).await);
        assert!(matches!(again, LockError::NoResult { .. }), "{again}");
        assert_eq!(bank.receipts().await.len(), 1);
    }
}

on_each_driver! {
    async fn an_ended_transaction_is_reported_also_if_the_last_statement_times_out(bank: Bank) {
        #[distributed_lock(key = "<bank.key>", once = "24h", within = tx, manager = bank.locks, fingerprint = false)]
        async fn ends(bank: &Bank, tx: &mut Tx<'_>, other: &mut Tx<'_>) -> Result<i64, Failure> {
            tx.run("ROLLBACK").await?;
            let receipt = tx.book(&bank.key).await?;
            bank.locks.lock(lockruntime::raw(&bank.key)).acquire_within(other).await?;
            // last, because other tests write to the ledger too
            tx.run("SET lock_timeout = '10ms'").await?;
            Ok(receipt)
        }
        let db = bank.pool_of(ROLE);
        begin!(other, &db);
        begin!(tx, &bank.db);
        let error = lock_error(ends(&bank, &mut tx, &mut other).await);
        assert!(matches!(error, LockError::CommitUnknown { .. }), "{error}");
        assert_eq!(bank.receipts().await.len(), 1);
    }
}

/// Without `once`, a function may consume its transaction, return what borrows it, or return what isn't `Send`.
#[tokio::test]
async fn a_function_without_once_may_keep_or_consume_its_transaction() {
    struct Unit {
        tx: sqlx::PgTransaction<'static>,
        key: String,
    }
    impl Unit {
        #[distributed_lock(key = "<self.key>", within = self.tx)]
        async fn key(&mut self) -> Result<&mut String, Error> {
            Ok(&mut self.key)
        }

        #[distributed_lock(key = "<self.key>", within = self.tx)]
        async fn local(&mut self) -> Result<std::rc::Rc<usize>, Error> {
            Ok(self.key.len().into())
        }
    }
    #[distributed_lock(key = "<unit.key>", within = unit.tx)]
    async fn commits(mut unit: Unit) -> Result<(), Error> {
        book(&mut unit.tx, &unit.key).await?;
        Ok(unit.tx.commit().await?)
    }
    let (bank, db) = on_sqlx();
    let (tx, key) = (db.begin().await.unwrap(), bank.key.clone());
    let calls = async {
        let mut unit = Unit { tx, key };
        unit.key().await?;
        unit.local().await?;
        commits(unit).await
    };
    tokio::spawn(bank.without_storage().scope(calls))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(bank.receipts().await.len(), 1);
}

#[tokio::test]
async fn the_claim_is_written_again_behind_several_errors_of_dropped_statements() {
    #[distributed_lock(key = "<bank.key>", once = "24h", within = tx, manager = bank.locks, fingerprint = false)]
    async fn times_out(bank: &Bank, tx: &mut PgConnection, query: &str) -> Result<(), Error> {
        sqlx::raw_sql("ROLLBACK").execute(&mut *tx).await?;
        book(tx, &bank.key).await?;
        // outside of a transaction, both the `SAVEPOINT` and the `ROLLBACK TO` fail
        drop_a_begin_behind(bank, tx, query).await;
        Ok(())
    }
    for (in_savepoint, query) in [(false, ""), (true, ""), (true, "SELECT 1 / 0")] {
        let (bank, db) = on_sqlx();
        let mut tx = db.begin().await.unwrap();
        let first = downcast(match in_savepoint {
            true => {
                times_out(
                    &bank,
                    &mut sqlx::Connection::begin(&mut *tx).await.unwrap(),
                    query,
                )
                .await
            }
            false => times_out(&bank, &mut tx, query).await,
        });
        assert!(matches!(first, LockError::CommitUnknown { .. }), "{first}");
        drop(tx);
        let retry = downcast(times_out(&bank, &mut db.begin().await.unwrap(), "").await);
        assert!(matches!(retry, LockError::NoResult { .. }), "{retry}");
        assert_eq!(bank.receipts().await.len(), 1);
    }
}

on_each_driver! {
    async fn a_call_inside_itself_is_refused_also_after_a_rollback(bank: Bank) {
        #[distributed_lock(key = "<key>", once = "24h", result_name = "pay", within = tx, manager = locks)]
        async fn outer(locks: &LockManager, tx: &mut Tx<'_>, key: &str) -> Result<i64, Failure> {
            tx.run("ROLLBACK").await?;
            let inner = lock_error(pay(locks, tx, key, "").await);
            assert!(matches!(inner, LockError::Misuse { .. }), "{inner}");
            Ok(tx.book(key).await?)
        }
        let locks = bank.without_storage();
        begin!(tx, &bank.db);
        let error = lock_error(outer(&locks, &mut tx, &bank.key).await);
        assert!(matches!(error, LockError::CommitUnknown { .. }), "{error}");
        roll_back(tx).await;
        let again = lock_error(request(&locks, &bank.pool_of(ROLE), &bank.key).await);
        assert!(matches!(again, LockError::NoResult { .. }), "{again}");
        assert_eq!(bank.receipts().await.len(), 1);
    }
}

#[tokio::test]
async fn a_function_may_call_its_own_key_in_another_database() {
    #[distributed_lock(key = "<key>", once = "24h", within = tx, manager = locks)]
    async fn outer(
        locks: &LockManager,
        tx: &mut Tx<'_>,
        key: &str,
        other: &Pool,
    ) -> Result<i64, Failure> {
        request(locks, other, key).await
    }
    let (bank, mut other) = (Bank::new(), Bank::at("repeatable_read", false));
    other.key.clone_from(&bank.key);
    begin!(tx, &bank.db);
    let receipt = outer(&bank.without_storage(), &mut tx, &bank.key, &other.db)
        .await
        .unwrap();
    commit(tx).await;
    assert_eq!(other.receipts().await, [receipt]);
}
