//! `within` and the statement cache of deadpool-postgres.

use std::sync::Arc;

use deadpool_postgres::tokio_postgres::{NoTls, types::Type};
use deadpool_postgres::{Manager, Object, Pool, Transaction};
use futures_util::FutureExt;
use futures_util::future::join_all;
use lockruntime::within::{LockStatement, Reply, TransactionClient};
use lockruntime::{LockError, LockManager, distributed_lock};
use tests::timing::soon;
use tests_postgres::ROLE;
use tokio::sync::{Mutex, MutexGuard};

use crate::bank::{Bank, SERVERS};

fn opt_in(mut bank: Bank) -> Bank {
    let builder = LockManager::builder().url("none://?app=app&env=prod");
    bank.locks = builder.cache_statements(true).build().unwrap();
    bank
}

/// A connection with an empty cache.
async fn connect(bank: &Bank) -> Object {
    let manager = Manager::new(bank.url(ROLE).parse().unwrap(), NoTls);
    Pool::builder(manager).build().unwrap().get().await.unwrap()
}

/// A transaction of a service that uses the cache.
async fn begin_warm(client: &mut Object) -> Transaction<'_> {
    client.prepare_cached("SELECT").await.unwrap();
    client.transaction().await.unwrap()
}

/// An aggregate over our statements that the session has prepared.
async fn prepared(tx: &Transaction<'_>, aggregate: &str) -> i64 {
    let query = format!(
        "SELECT {aggregate}::bigint FROM pg_prepared_statements WHERE statement LIKE '%lockruntime%'"
    );
    tx.query_typed_one(&query, &[]).await.unwrap().get(0)
}

#[distributed_lock(key = "<key>", once = "24h", within = tx, manager = locks)]
async fn pay(locks: &LockManager, tx: &Transaction<'_>, key: &str) -> Result<i64, LockError> {
    const BOOK: &str = "INSERT INTO ledger (payment) VALUES ($1) RETURNING receipt";
    Ok(tx
        .query_typed_one(BOOK, &[(&key, Type::TEXT)])
        .await
        .unwrap()
        .get(0))
}

#[tokio::test]
async fn by_default_calls_survive_the_loss_of_prepared_statements() {
    let bank = Bank::new();
    let mut client = connect(&bank).await;
    for _ in 0..3 {
        let tx = begin_warm(&mut client).await;
        pay(&bank.locks, &tx, &bank.key).await.unwrap();
        tx.commit().await.unwrap();
        client.batch_execute("DISCARD ALL").await.unwrap();
    }
    assert_eq!(client.statement_cache.size(), 1, "only the service's own");
    assert_eq!(bank.receipts().await.len(), 1);
}

#[tokio::test]
async fn statements_are_prepared_once_and_then_reused() {
    let bank = opt_in(Bank::new());
    let mut client = connect(&bank).await;
    for payments in 0..3 {
        let tx = begin_warm(&mut client).await;
        pay(&bank.locks, &tx, &bank.key).await.unwrap();
        assert_eq!(prepared(&tx, "count(*)").await, 2);
        if bank.has_version(14).await {
            assert_eq!(
                prepared(&tx, "sum(generic_plans + custom_plans)").await,
                2 * payments
            );
        }
    }
}

#[tokio::test]
async fn a_service_that_only_uses_query_typed_prepares_nothing_behind_a_pooler() {
    SERVERS
        .postgres
        .create_bank("only_typed", "read committed")
        .await;
    let bank = opt_in(Bank::at("only_typed", true));
    let clients = [(); 4].map(async |()| {
        let mut client = connect(&bank).await;
        for key in 0..10 {
            let tx = client.transaction().await.unwrap();
            pay(&bank.locks, &tx, &key.to_string()).await.unwrap();
            assert_eq!(prepared(&tx, "count(*)").await, 0);
            tx.commit().await.unwrap();
        }
    });
    join_all(clients).await;
    assert_eq!(bank.count("ledger").await, 10);
}

#[tokio::test]
async fn a_call_in_a_savepoint_prepares_nothing() {
    #[distributed_lock(key = "<key>", mode = "skip", within = tx, manager = locks)]
    async fn job(locks: &LockManager, tx: &Transaction<'_>, key: &str) -> Option<()> {
        Some(())
    }
    let bank = opt_in(Bank::new());
    let mut client = connect(&bank).await;
    let tx = begin_warm(&mut client).await;
    job(&bank.locks, &tx, &bank.key).await.unwrap();
    assert_eq!(prepared(&tx, "count(*)").await, 0);
}

#[tokio::test]
async fn a_call_that_is_left_unpolled_while_it_prepares_blocks_no_other_key() {
    let bank = opt_in(Bank::new());
    let mut client = connect(&bank).await;
    let tx = begin_warm(&mut client).await;
    let mut unpolled = Box::pin(pay(&bank.locks, &tx, &bank.key));
    assert!(unpolled.as_mut().now_or_never().is_none());
    let [second, third] = [2, 3].map(|number| format!("{}-{number}", bank.key));
    soon("another key is paid", pay(&bank.locks, &tx, &second))
        .await
        .unwrap();

    drop(unpolled);
    pay(&bank.locks, &tx, &third).await.unwrap();
    assert_eq!(tx.statement_cache.size(), 3, "the cache is used again");
}

#[tokio::test]
async fn an_error_of_the_prepare_is_the_one_that_the_caller_gets() {
    let bank = opt_in(Bank::at("postgres", false));
    let mut client = connect(&bank).await;
    let tx = begin_warm(&mut client).await;
    let error = pay(&bank.locks, &tx, &bank.key).await.unwrap_err();
    assert!(format!("{error:#}").contains("within.sql"), "{error}");
}

#[tokio::test]
async fn the_cache_is_found_behind_fields_deref_and_calls() {
    let bank = opt_in(Bank::new());
    macro_rules! check {
        ($tx:ident: $type:ty = $value:expr, $within:expr, $cached:literal) => {{
            #[distributed_lock(key = "<key>", within = $within, manager = locks)]
            async fn lock(locks: &LockManager, $tx: $type, key: &str) -> Result<(), LockError> {
                Ok(())
            }
            let mut client = connect(&bank).await;
            let cache = Arc::clone(&client.statement_cache);
            let $tx = begin_warm(&mut client).await;
            // The server may not have rolled the previous transaction back yet, and waiting for
            // its key would prepare one more statement.
            let key = format!("{}-{}", bank.key, stringify!($type, $within));
            // `boxed` needs a future that is `Send`
            lock(&bank.locks, $value, &key).boxed().await.unwrap();
            assert_eq!(cache.size(), $cached, stringify!($type));
        }};
    }
    check!(tx: &Transaction<'_> = &tx, tx, 2);
    check!(tx: &mut Transaction<'_> = &mut { tx }, tx, 2);
    check!(tx: (Transaction<'_>,) = (tx,), tx.0, 2);
    check!(tx: &Arc<Box<Transaction<'_>>> = &Arc::new(Box::new(tx)), tx, 2);
    check!(tx: MutexGuard<'_, Transaction<'_>> = Mutex::new(tx).lock().await, tx, 2);
    check!(tx: &Transaction<'_> = &tx, &**tx, 1);
    check!(tx: &Mutex<Transaction<'_>> = &Mutex::new(tx), tx.lock().await, 2);
}

#[tokio::test]
async fn a_connection_that_has_lost_its_statements_goes_back_to_unprepared_ones() {
    let bank = opt_in(Bank::new());
    let mut client = connect(&bank).await;
    client.prepare_cached("SELECT").await.unwrap();
    for succeeds in [true, false, true, true] {
        let tx = client.transaction().await.unwrap();
        assert_eq!(pay(&bank.locks, &tx, &bank.key).await.is_ok(), succeeds);
        tx.rollback().await.unwrap();
        client.batch_execute("DISCARD ALL").await.unwrap();
    }
}

#[tokio::test]
async fn looking_for_the_cache_runs_no_deref_of_an_own_client() {
    struct Own<'a>(Transaction<'a>);
    impl<'a> std::ops::Deref for Own<'a> {
        type Target = Transaction<'a>;
        fn deref(&self) -> &Self::Target {
            panic!("not begun")
        }
    }
    impl TransactionClient for &mut Own<'_> {
        fn fetch_reply<'a>(
            &'a mut self,
            statement: LockStatement<'a>,
        ) -> Reply<'a, Option<Vec<u8>>> {
            Box::pin(async move { (&*self.0).fetch_reply(statement).await })
        }
    }
    #[distributed_lock(key = "<bank.key>", within = tx, manager = bank.locks)]
    async fn lock(bank: &Bank, tx: &mut Own<'_>) -> Result<(), LockError> {
        Ok(())
    }
    let bank = opt_in(Bank::new());
    let mut client = connect(&bank).await;
    lock(&bank, &mut Own(begin_warm(&mut client).await))
        .await
        .unwrap();
}
