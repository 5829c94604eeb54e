//! What the next user of the pool finds, and how long a call waits for the pool.

use std::future::pending;
use std::panic::AssertUnwindSafe;

use diesel_async::{AsyncConnection, AsyncPgConnection, SimpleAsyncConnection};
use futures_util::{FutureExt, SinkExt, StreamExt};
use lockruntime::transaction::drivers::{DeadpoolPostgres0_15, Sqlx0_8, Sqlx0_9};
use lockruntime::transaction::{Connection, Driver};
use lockruntime::{BackendErrorKind, LockError};
use lockruntime_diesel_async::{Bb8, Deadpool};
use tests::timing;
use tests_postgres::{Any, Break, Kind, Pool, ROLE, Steps, Tx};
use tokio::sync::Notify;

use crate::bank::{Bank, pay, url};

const COPY_IN: &str = "COPY ledger (payment) FROM STDIN";
const COPY_OUT: &str = "COPY (SELECT generate_series(1, 10000)) TO STDOUT";
const ROWS: &str = "SELECT generate_series(1, 10000)";
const FAILS: &str = "SELECT 1 / 0";

/// How a function ends.
#[derive(Clone, Copy, Debug)]
enum Way {
    Ok,
    Err,
    Panic,
    Drop,
}

/// The rest of a function, which an operation awaits while it is under way.
struct Rest<'a>(Way, &'a Notify);

impl Rest<'_> {
    async fn run(self) -> Result<(), ()> {
        match self.0 {
            Way::Ok => Ok(()),
            Way::Err => Err(()),
            Way::Panic => std::panic::resume_unwind(Box::new("in the function")),
            Way::Drop => {
                self.1.notify_one();
                pending().await
            }
        }
    }
}

fn operations(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Sqlx09 | Kind::Sqlx08 => &[
            "copy in",
            "copy in a savepoint",
            "copy in, and go on",
            "copy out",
            "stream",
            "savepoint",
            "leaked savepoint",
            "guard",
            "guard after an error",
            "unread error",
        ],
        Kind::TokioPostgres => &[
            "copy in",
            "copy out",
            "stream",
            "portal",
            "pipeline",
            "savepoint",
        ],
        Kind::DieselDeadpool | Kind::DieselBb8 => &["stream", "pipeline", "savepoint"],
    }
}

macro_rules! inside_sqlx {
    ($name:ident, $sqlx:ident) => {
        async fn $name(tx: &mut $sqlx::PgConnection, what: &str, rest: Rest<'_>) -> Result<(), ()> {
            use $sqlx::{Connection, Executor};
            let lock = $sqlx::postgres::PgAdvisoryLock::new(rand::random::<u64>().to_string());
            match what {
                "copy in" => {
                    let _copy = tx.copy_in_raw(COPY_IN).await.unwrap();
                    rest.run().await
                }
                "copy in a savepoint" => {
                    let mut nested = tx.begin().await.unwrap();
                    let _copy = nested.copy_in_raw(COPY_IN).await.unwrap();
                    rest.run().await
                }
                // the function itself takes the error that would show the pool a broken connection
                "copy in, and go on" => {
                    let mut nested = tx.begin().await.unwrap();
                    drop(nested.copy_in_raw(COPY_IN).await.unwrap());
                    drop(nested);
                    tx.execute("SELECT").await.unwrap_err();
                    tx.execute("SELECT 1").await.unwrap();
                    rest.run().await
                }
                "copy out" => {
                    let mut copy = tx.copy_out_raw(COPY_OUT).await.unwrap();
                    copy.next().await.unwrap().unwrap();
                    rest.run().await
                }
                "stream" => {
                    let mut rows = tx.fetch(ROWS);
                    rows.next().await.unwrap().unwrap();
                    rest.run().await
                }
                "savepoint" => {
                    let _nested = tx.begin().await.unwrap();
                    rest.run().await
                }
                "leaked savepoint" => {
                    std::mem::forget(tx.begin().await.unwrap());
                    rest.run().await
                }
                "guard" => {
                    let _guard = lock.acquire(tx).await.unwrap();
                    rest.run().await
                }
                // the guard's unlock fails, because the transaction has failed
                "guard after an error" => {
                    let mut guard = lock.acquire(tx).await.unwrap();
                    guard.as_mut().execute(FAILS).await.unwrap_err();
                    rest.run().await
                }
                "unread error" => {
                    drop(tx.execute(FAILS).now_or_never());
                    rest.run().await
                }
                _ => unreachable!("{what}"),
            }
        }
    };
}

inside_sqlx!(inside_sqlx_0_9, sqlx);
inside_sqlx!(inside_sqlx_0_8, sqlx_0_8);

async fn inside_tokio_postgres(
    tx: &mut deadpool_postgres::Transaction<'_>,
    what: &str,
    rest: Rest<'_>,
) -> Result<(), ()> {
    match what {
        "copy in" => {
            let mut copy = Box::pin(tx.copy_in(COPY_IN).await.unwrap());
            copy.send(&b"copied\n"[..]).await.unwrap();
            rest.run().await
        }
        "copy out" => {
            let mut copy = Box::pin(tx.copy_out(COPY_OUT).await.unwrap());
            copy.next().await.unwrap().unwrap();
            rest.run().await
        }
        "stream" => {
            let mut rows = Box::pin(tx.query_raw(ROWS, [0; 0]).await.unwrap());
            rows.next().await.unwrap().unwrap();
            rest.run().await
        }
        "portal" => {
            let portal = tx.bind(ROWS, &[]).await.unwrap();
            tx.query_portal(&portal, 1).await.unwrap();
            rest.run().await
        }
        "pipeline" => {
            let mut sent = [ROWS, FAILS, ROWS].map(|sql| Box::pin(tx.batch_execute(sql)));
            for request in &mut sent {
                drop(request.now_or_never());
            }
            rest.run().await
        }
        "savepoint" => {
            let _nested = tx.transaction().await.unwrap();
            rest.run().await
        }
        _ => unreachable!("{what}"),
    }
}

async fn inside_diesel(tx: &mut AsyncPgConnection, what: &str, rest: Rest<'_>) -> Result<(), ()> {
    #[derive(diesel::QueryableByName)]
    struct Row {
        #[diesel(sql_type = diesel::sql_types::Integer, column_name = generate_series)]
        _number: i32,
    }
    match what {
        "stream" => {
            let rows = diesel_async::RunQueryDsl::load_stream::<Row>(diesel::sql_query(ROWS), tx);
            let mut rows = Box::pin(rows.await.unwrap());
            rows.next().await.unwrap().unwrap();
            rest.run().await
        }
        "pipeline" => {
            let tx = &*tx;
            let send = |sql| Box::pin(async move { (&mut &*tx).batch_execute(sql).await });
            let mut sent = [ROWS, FAILS, ROWS].map(send);
            for request in &mut sent {
                drop(request.now_or_never());
            }
            rest.run().await
        }
        "savepoint" => {
            let refusal = |()| diesel::result::Error::RollbackTransaction;
            let nested = tx.transaction(async move |_| rest.run().await.map_err(refusal));
            nested.await.map_err(drop)
        }
        _ => unreachable!("{what}"),
    }
}

async fn inside(tx: &mut Tx<'_>, what: &str, rest: Rest<'_>) -> Result<(), ()> {
    match tx {
        Tx::Sqlx09(open) => inside_sqlx_0_9(Sqlx0_9::tx(open), what, rest).await,
        Tx::Sqlx08(open) => inside_sqlx_0_8(Sqlx0_8::tx(open), what, rest).await,
        Tx::TokioPostgres(open) => {
            inside_tokio_postgres(DeadpoolPostgres0_15::tx(open), what, rest).await
        }
        Tx::DieselDeadpool(open) => inside_diesel(Deadpool::tx(open), what, rest).await,
        Tx::DieselBb8(open) => inside_diesel(Bb8::tx(open), what, rest).await,
    }
}

/// Each query gets its own reply, the session has nothing left, and a write commits.
async fn assert_fit(bank: &Bank, case: &str) {
    let mut connection = Any::acquire(&bank.db).await.unwrap();
    for number in ["1", "2", "3"] {
        let query = format!("SELECT '{number}' AS reply");
        let reply = connection.fetch("", &query).await;
        assert_eq!(reply.unwrap().as_deref(), Some(number), "{case}");
    }
    let left = "SELECT ((SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'advisory') \
        + (SELECT count(*) FROM pg_cursors WHERE name <> ''))::text AS reply";
    let left = connection.fetch("", left).await;
    assert_eq!(left.unwrap().as_deref(), Some("0"), "{case}");
    let note = format!("{} after {case}", bank.key);
    let insert = format!("INSERT INTO ledger (payment) VALUES ('{note}')");
    connection.run(&insert).await.unwrap();
    let kept = bank
        .count(&format!("ledger WHERE payment = '{note}'"))
        .await;
    assert_eq!(kept, 1, "{case}");
}

/// With sqlx, a function that prepares a statement also has the library's statement prepared.
async fn prepare_a_statement(tx: &mut Tx<'_>) {
    if let Tx::Sqlx09(open) = tx {
        let query = sqlx::query("SELECT $1").bind(1);
        query.execute(Sqlx0_9::tx(open)).await.unwrap();
    }
}

on_each_driver! {
    async fn the_pool_is_fit_however_a_function_ends_inside_any_operation(bank: Bank) {
        let ways = [Way::Ok, Way::Err, Way::Panic, Way::Drop];
        for (what, way) in operations(bank.kind).iter().flat_map(|what| ways.map(|way| (what, way))) {
            let (case, waits) = (format!("{what}, {way:?}"), Notify::new());
            let (request, key) = (bank.locks.lock(lockruntime::raw(&bank.key)), format!("{} {case}", bank.key));
            let prepares = request.clone().transaction(&bank.db, async |tx| {
                prepare_a_statement(tx).await;
                Ok::<_, ()>(())
            });
            prepares.await.unwrap().unwrap();
            let call = request.transaction(&bank.db, async |tx| {
                tx.book(&key).await.unwrap();
                inside(tx, what, Rest(way, &waits)).await
            });
            let has_succeeded = tokio::select! {
                ended = AssertUnwindSafe(call).catch_unwind() => matches!(ended, Ok(Ok(Ok(())))),
                () = waits.notified() => false,
            };
            assert_fit(&bank, &case).await;
            let rows = bank.count(&format!("ledger WHERE payment = '{key}'")).await;
            assert_eq!(rows, i64::from(has_succeeded), "{case}");
        }
    }

    async fn an_ordinary_err_keeps_its_connection(bank: Bank) {
        let mut processes = Vec::new();
        for sql in ["SELECT", FAILS, "SELECT"] {
            let call = bank.locks.lock(lockruntime::raw(&bank.key)).transaction(&bank.db, async |tx| {
                let process = tx.value("pg_backend_pid()").await.unwrap();
                drop(tx.run(sql).await);
                Err::<(), _>(process)
            });
            processes.push(call.await.unwrap().unwrap_err());
        }
        processes.dedup();
        assert_eq!(processes.len(), 1);
    }
}

/// A pool of diesel-async whose requests pass these proxies. deadpool has no time limits by default.
async fn proxied(bank: &Bank, steps: &Steps) -> Pool {
    let port = steps.before(bank.port).await;
    Kind::DieselDeadpool.pool(&url(ROLE, port, bank.database), 1)
}

#[tokio::test]
async fn a_call_gives_up_a_silent_connection_of_the_pool() {
    let (bank, steps) = (Bank::new(), Steps::default());
    let db = proxied(&bank, &steps).await;
    db.run("SELECT").await.unwrap();
    // the pool checks the connection before it hands it out
    steps.plan(Some((1, Break::RequestHeld)));
    let request = bank
        .locks
        .lock(lockruntime::raw(&bank.key))
        .lease(timing::lease());
    let call = request.transaction(&db, async |tx| tx.book(&bank.key).await);
    let receipt = timing::soon("it takes a new connection", call).await;
    assert!(steps.go_on());
    assert_eq!(bank.receipts().await, [receipt.unwrap().unwrap()]);
}

#[tokio::test]
async fn a_call_ends_if_the_pool_never_gets_a_connection() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = url(ROLE, listener.local_addr().unwrap().port(), "bank");
    let bank = Bank::new();
    let call = async |kind: Kind| {
        let (db, key) = (kind.pool(&silent, 1), format!("{}:{kind:?}", bank.key));
        let request = bank
            .locks
            .lock(lockruntime::raw(&key))
            .lease(timing::lease());
        let ended = request.transaction(&db, async |_| Ok::<_, ()>(())).await;
        let is_timeout = matches!(&ended, Err(LockError::Backend { source, .. }) if source.kind() == BackendErrorKind::Timeout);
        assert!(is_timeout, "{ended:?}");
    };
    let both = async { tokio::join!(call(Kind::DieselDeadpool), call(Kind::TokioPostgres)) };
    timing::soon("they give up", both).await;
}

#[tokio::test]
async fn a_call_outwaits_a_busy_pool() {
    let bank = Bank::on(Kind::DieselDeadpool, "read_committed", false);
    let busy = Any::acquire(&bank.db).await.unwrap();
    let request = bank
        .locks
        .lock(lockruntime::raw(&bank.key))
        .lease(timing::lease());
    let call = request.transaction(&bank.db, async |tx| tx.book(&bank.key).await);
    let (receipt, ()) = tokio::join!(call, async {
        // longer than a call waits for two silent connections
        timing::pass(timing::lease().max(std::time::Duration::from_secs(5)) * 11 / 5).await;
        drop(busy);
    });
    assert_eq!(bank.receipts().await, [receipt.unwrap().unwrap()]);
}

#[tokio::test]
async fn a_test_transaction_of_diesel_is_named_and_stays_open() {
    for kind in [Kind::DieselDeadpool, Kind::DieselBb8] {
        let bank = Bank::on(kind, "read_committed", false);
        let begun = match &bank.db {
            Pool::DieselDeadpool(db) => db.get().await.unwrap().begin_test_transaction().await,
            Pool::DieselBb8(db) => db.get().await.unwrap().begin_test_transaction().await,
            Pool::Sqlx09(_) | Pool::Sqlx08(_) | Pool::TokioPostgres(_) => unreachable!(),
        };
        begun.unwrap();
        let error = pay(&bank.locks, &bank.db, &bank.key).await.unwrap_err();
        let error = format!("{error:?}");
        assert!(error.contains("test transaction"), "{error}");
        let insert = format!("INSERT INTO ledger (payment) VALUES ('{}')", bank.key);
        let inserted = match &bank.db {
            Pool::DieselDeadpool(db) => db.get().await.unwrap().batch_execute(&insert).await,
            Pool::DieselBb8(db) => db.get().await.unwrap().batch_execute(&insert).await,
            Pool::Sqlx09(_) | Pool::Sqlx08(_) | Pool::TokioPostgres(_) => unreachable!(),
        };
        inserted.unwrap();
        assert_eq!(bank.receipts().await.len(), 0);
    }
}

#[tokio::test]
async fn an_extra_connection_leaves_nothing_in_a_pool_of_deadpool_postgres() {
    let bank = Bank::on(Kind::TokioPostgres, "read_committed", false);
    let Pool::TokioPostgres(db) = &bank.db else {
        unreachable!()
    };
    let caches = || format!("{:?}", db.manager().statement_caches);
    let before = caches();
    drop(DeadpoolPostgres0_15::connect(db).await.unwrap());
    assert_eq!(caches(), before);
}
