//! Calls that can't return an error: they keep the caller's transaction usable, or they panic.

use std::panic::AssertUnwindSafe;

use deadpool_postgres::tokio_postgres::Transaction;
use futures_util::FutureExt;
use lockruntime::transaction::Connection;
use lockruntime::{LockError, LockManager, distributed_lock};
use sqlx::PgConnection;
use tests_postgres::{Kind, Pool, ROLE, Tx};

use super::commit;
use super::ended::{drop_a_begin, drop_a_failing_query, on_sqlx};
use crate::bank::Bank;

#[distributed_lock(key = "<key>", mode = "skip", within = tx, manager = locks)]
async fn refresh(locks: &LockManager, tx: &mut Tx<'_>, key: &str) -> Option<()> {
    tx.run("SELECT").await.ok()
}

async fn hold_and_commit(bank: &Bank) {
    let (locks, db) = (bank.without_storage(), bank.pool_of(ROLE));
    begin!(other, &db);
    assert_eq!(refresh(&locks, &mut other, &bank.key).await, Some(()));
    commit(other).await;
}

everywhere! {
    async fn a_skipped_call_whose_statement_fails_loses_no_write_of_its_caller(bank: Bank) {
        begin!(tx, &bank.db);
        let receipt = tx.book(&bank.key).await.unwrap();
        hold_and_commit(&bank).await;
        let has_run = refresh(&bank.without_storage(), &mut tx, &bank.key).await.is_some();
        assert_eq!(has_run, bank.database == "read_committed");
        commit(tx).await;
        assert_eq!(bank.receipts().await, [receipt]);
    }
}

#[tokio::test]
async fn the_savepoint_of_a_skipped_call_takes_no_joined_write_with_it() {
    #[distributed_lock(key = "<key>", mode = "skip", within = tx, manager = locks)]
    async fn refresh(locks: &LockManager, tx: &Transaction<'_>, key: &str) -> Option<()> {
        Some(())
    }
    for is_pooled in [false, true] {
        let bank = Bank::on(Kind::TokioPostgres, "repeatable_read", is_pooled);
        let Pool::TokioPostgres(db) = bank.pool_of(ROLE) else {
            unreachable!()
        };
        let (locks, mut client) = (bank.without_storage(), db.get().await.unwrap());
        let tx = client.transaction().await.unwrap();
        tx.batch_execute("SELECT 1").await.unwrap();
        hold_and_commit(&bank).await;
        let book = format!("INSERT INTO ledger (payment) VALUES ('{}')", bank.key);
        let (has_run, booked) =
            tokio::join!(biased; refresh(&locks, &tx, &bank.key), tx.batch_execute(&book));
        assert_eq!(has_run, None);
        tx.commit().await.unwrap();
        booked.unwrap();
        assert_eq!(bank.receipts().await.len(), 1);
        let tx = client.transaction().await.unwrap();
        let (has_run, booked) =
            tokio::join!(biased; refresh(&locks, &tx, &bank.key), tx.batch_execute(&book));
        assert_eq!(has_run, Some(()));
        tx.commit().await.unwrap();
        booked.unwrap();
        assert_eq!(bank.receipts().await.len(), 2);
    }
}

#[tokio::test]
async fn a_dropped_call_whose_statement_fails_leaves_a_transaction_of_tokio_postgres_usable() {
    #[distributed_lock(key = "<key>", mode = "skip", within = tx, manager = locks)]
    async fn refresh(locks: &LockManager, tx: &Transaction<'_>, key: &str) {}
    let bank = Bank::on(Kind::TokioPostgres, "repeatable_read", false);
    let Pool::TokioPostgres(db) = bank.pool_of(ROLE) else {
        unreachable!()
    };
    let (locks, mut client) = (bank.without_storage(), db.get().await.unwrap());
    let tx = client.transaction().await.unwrap();
    let book = format!("INSERT INTO ledger (payment) VALUES ('{}')", bank.key);
    tx.batch_execute(&book).await.unwrap();
    hold_and_commit(&bank).await;
    assert_eq!(refresh(&locks, &tx, &bank.key).now_or_never(), None);
    tx.commit().await.unwrap();
    assert_eq!(bank.receipts().await.len(), 1);
}

#[tokio::test]
async fn or_else_and_an_opaque_type_keep_the_savepoint_of_a_skipped_call() {
    #[distributed_lock(key = "<key>", mode = "skip", within = tx, manager = locks, or_else = drop)]
    async fn logged(locks: &LockManager, tx: &mut Tx<'_>, key: &str) {}
    #[distributed_lock(key = "<key>", mode = "skip", within = tx, manager = locks, or_else = |_| Some(7))]
    async fn replaced(locks: &LockManager, tx: &mut Tx<'_>, key: &str) -> std::option::Option<u8> {
        None
    }
    #[distributed_lock(key = "<key>", mode = "skip", within = tx, manager = locks)]
    async fn opaque(
        locks: &LockManager,
        tx: &mut Tx<'_>,
        key: &str,
    ) -> Option<impl Iterator<Item = Result<u8, u8>> + use<>> {
        Some(std::iter::empty())
    }
    let bank = Bank::on(Kind::Sqlx09, "repeatable_read", false);
    let locks = bank.without_storage();
    begin!(tx, &bank.db);
    let receipt = tx.book(&bank.key).await.unwrap();
    hold_and_commit(&bank).await;
    logged(&locks, &mut tx, &bank.key).await;
    assert_eq!(replaced(&locks, &mut tx, &bank.key).await, Some(7));
    assert!(opaque(&locks, &mut tx, &bank.key).await.is_none());
    commit(tx).await;
    assert_eq!(bank.receipts().await, [receipt]);
}

#[tokio::test]
async fn a_skipped_call_gives_or_else_the_error_instead_of_a_panic() {
    #[distributed_lock(key = "<bank.key>", mode = "skip", within = tx, manager = bank.locks, or_else = Some)]
    async fn job(bank: &Bank, tx: &mut PgConnection) -> Option<LockError> {
        drop_a_begin(bank, tx).await;
        None
    }
    let (bank, db) = on_sqlx();
    let error = job(&bank, &mut db.begin().await.unwrap()).await;
    assert!(
        matches!(error, Some(LockError::CommitUnknown { .. })),
        "{error:?}"
    );

    let mut tx = db.begin().await.unwrap();
    drop_a_failing_query(&bank, &mut tx).await;
    let error = job(&bank, &mut tx).await;
    assert!(
        matches!(error, Some(LockError::Backend { .. })),
        "{error:?}"
    );
}

#[tokio::test]
async fn a_skipped_call_notices_another_transaction_in_which_its_last_statement_fails() {
    #[distributed_lock(key = "<bank.key>", once = "24h", mode = "skip", within = tx, manager = bank.locks, fingerprint = false)]
    async fn job(bank: &Bank, tx: &mut Tx<'_>, sql: &str) {
        tx.run(sql).await.unwrap();
    }
    for (sql, has_ended) in [
        ("SET TRANSACTION READ ONLY", false),
        ("ROLLBACK; BEGIN READ ONLY", true),
    ] {
        let bank = Bank::new();
        begin!(tx, &bank.db);
        let ended = AssertUnwindSafe(job(&bank, &mut tx, sql))
            .catch_unwind()
            .await;
        assert_eq!(ended.is_err(), has_ended, "{sql}");
    }
}

#[tokio::test]
async fn a_skipped_call_only_panics_if_it_alone_knows_that_writes_are_lost() {
    #[distributed_lock(key = "<bank.key>", mode = "skip", within = tx, manager = bank.locks)]
    async fn job(bank: &Bank, tx: &mut PgConnection) {
        drop_a_begin(bank, tx).await;
    }
    let (bank, db) = on_sqlx();
    let panics = async |tx: &mut PgConnection| {
        AssertUnwindSafe(job(&bank, tx))
            .catch_unwind()
            .await
            .is_err()
    };

    let mut tx = db.begin().await.unwrap();
    assert!(
        panics(&mut tx).await,
        "its function has ended the transaction"
    );
    assert!(!panics(&mut tx).await, "there is no transaction");
    drop(tx);

    let mut tx = db.begin().await.unwrap();
    drop_a_failing_query(&bank, &mut tx).await;
    assert!(
        panics(&mut tx).await,
        "it has got the error of the caller's query"
    );
    assert!(!panics(&mut tx).await, "the transaction was aborted before");
    tx.rollback().await.unwrap();

    let mut tx = db.begin().await.unwrap();
    let ends = sqlx::raw_sql("SELECT pg_terminate_backend(pg_backend_pid())");
    ends.execute(&mut *tx).await.unwrap_err();
    assert!(!panics(&mut tx).await, "the connection is broken");
}

#[tokio::test]
async fn a_skipped_function_may_return_an_opaque_value() {
    #[distributed_lock(key = "<bank.key>", mode = "skip", within = tx, manager = bank.locks)]
    async fn job(bank: &Bank, tx: &mut PgConnection) -> Option<impl ToString + use<>> {
        Some(7)
    }
    let (bank, db) = on_sqlx();
    let value = job(&bank, &mut db.begin().await.unwrap()).await;
    assert_eq!(value.unwrap().to_string(), "7");
}

#[tokio::test]
async fn or_else_gets_a_savepoint_by_its_type_in_skip_and_reject_mode() {
    type Maybe<T> = Option<T>;
    type MaybeResult<T> = Option<T>;
    let bank = Bank::on(Kind::Sqlx09, "repeatable_read", false);
    begin!(tx, &bank.db);
    let receipt = tx.book(&bank.key).await.unwrap();
    hold_and_commit(&bank).await;
    macro_rules! meet_a_conflict {
        ($output:ty, $value:expr, $($argument:tt)*) => {{
            #[distributed_lock(key = "<bank.key>", within = tx, manager = bank.locks, $($argument)*)]
            async fn step(bank: &Bank, tx: &mut Tx<'_>, runs: &mut u8) -> $output {
                *runs += 1;
                $value
            }
            let mut runs = 0;
            step(&bank, &mut tx, &mut runs).await;
            assert_eq!(runs, 0);
            tx.run("SELECT").await.expect(stringify!($output));
        }};
    }
    meet_a_conflict!(bool, true, mode = "skip", or_else = |_| false);
    meet_a_conflict!(bool, true, mode = "reject", or_else = |_| false);
    meet_a_conflict!((), (), mode = "reject", or_else = drop);
    meet_a_conflict!(Maybe<u8>, Some(1), mode = "skip", or_else = |_| None);
    meet_a_conflict!(
        Maybe<impl Sized + use<>>,
        Some(1),
        mode = "reject",
        or_else = |_| None
    );
    meet_a_conflict!(MaybeResult<impl Sized + use<>>, Some(1), mode = "skip");
    commit(tx).await;
    assert_eq!(bank.receipts().await, [receipt]);
}

#[tokio::test]
async fn a_skipped_call_panics_if_sqlx_would_commit_nothing_on_a_dead_connection() {
    async fn die_and_begin(tx: &mut PgConnection) {
        let ends = sqlx::raw_sql("SELECT pg_terminate_backend(pg_backend_pid())");
        ends.execute(&mut *tx).await.unwrap_err();
        sqlx::Connection::begin(tx).await.unwrap_err();
    }
    #[distributed_lock(key = "<bank.key>", mode = "skip", within = tx, manager = bank.locks)]
    async fn plain(bank: &Bank, tx: &mut PgConnection) {
        die_and_begin(tx).await;
    }
    #[distributed_lock(key = "<bank.key>-once", once = "1h", mode = "skip", within = tx, manager = bank.locks, fingerprint = false)]
    async fn once(bank: &Bank, tx: &mut PgConnection) {
        die_and_begin(tx).await;
    }
    let (bank, db) = on_sqlx();
    for has_once in [false, true] {
        let mut tx = db.begin().await.unwrap();
        let call = if has_once {
            once(&bank, &mut tx).boxed()
        } else {
            plain(&bank, &mut tx).boxed()
        };
        let panic = AssertUnwindSafe(call).catch_unwind().await.unwrap_err();
        let message = panic.downcast::<String>().unwrap();
        assert!(message.contains("its connection was lost"), "{message}");
        tx.commit().await.expect("sqlx sends nothing");
    }
}
