//! Each driver with its own types, as its users write it. The other files run on all of them through one type of the kit.

use std::sync::Arc;

use lockruntime::transaction::{AsDatabase, Database};
use lockruntime::{LockError, LockManager, distributed_lock};
use tests_postgres::{Kind, Pool, ROLE};

use crate::bank::{Bank, DAY};

type Error = Box<dyn std::error::Error + Send + Sync>;

const BOOK: &str = "INSERT INTO ledger (payment) VALUES ($1)";

/// `$book` is a helper that a service has already. The calls are spawned, so their futures are `Send`.
macro_rules! typed {
    ($name:ident, $kind:ident, $pool:ty, $book:item) => {
        #[tokio::test]
        async fn $name() {
            $book

            #[distributed_lock(key = "<key>", once = "24h", transaction = tx, pool = db, manager = locks)]
            async fn pay(locks: &LockManager, db: &Arc<$pool>, key: &str) -> Result<(), Error> {
                Ok(book(tx, key).await?)
            }

            let bank = Bank::on(Kind::$kind, "read_committed", false);
            let Pool::$kind(db) = bank.pool_of(ROLE) else { unreachable!() };
            let (locks, key) = (bank.locks.clone(), bank.key.clone());
            let calls = async move {
                let db = Arc::new(db);
                pay(&locks, &db, &key).await?;
                pay(&locks, &db, &key).await?;
                assert_eq!(locks.forget_result_in(&db, lockruntime::raw(&key)).await?, lockruntime::Forgotten::Deleted);
                let once = locks.lock(lockruntime::raw(&key)).once(DAY);
                assert!(!once.clone().transaction(&db, async |tx| book(tx, &key).await).await??.replayed);
                assert!(once.try_transaction(&*db, async |tx| book(tx, &key).await).await??.replayed);
                locks.lock(lockruntime::raw(&key)).transaction(&db.database().evict(false), async |tx| book(tx, &key).await).await??;
                let guard = locks.lock(lockruntime::raw(&key)).acquire().await?;
                guard.transaction(&db, async |tx| book(tx, &key).await).await??;
                Ok::<_, Error>(())
            };
            tokio::spawn(calls).await.unwrap().unwrap();
            assert_eq!(bank.receipts().await.len(), 4);
        }
    };
}

typed!(
    sqlx_0_9_takes_its_own_types,
    Sqlx09,
    sqlx::PgPool,
    async fn book(tx: &mut sqlx::PgConnection, key: &str) -> sqlx::Result<()> {
        sqlx::query(BOOK).bind(key).execute(tx).await.map(drop)
    }
);

typed!(
    sqlx_0_8_takes_its_own_types,
    Sqlx08,
    sqlx_0_8::PgPool,
    async fn book(tx: &mut sqlx_0_8::PgConnection, key: &str) -> sqlx_0_8::Result<()> {
        sqlx_0_8::query(BOOK).bind(key).execute(tx).await.map(drop)
    }
);

typed!(
    tokio_postgres_takes_its_own_types,
    TokioPostgres,
    deadpool_postgres::Pool,
    async fn book(
        tx: &impl deadpool_postgres::GenericClient,
        key: &str,
    ) -> Result<(), deadpool_postgres::tokio_postgres::Error> {
        tx.execute(&tx.prepare_cached(BOOK).await?, &[&key])
            .await
            .map(drop)
    }
);

use diesel_async::AsyncPgConnection;
use diesel_async::pooled_connection::{bb8, deadpool};

async fn with_diesel(tx: &mut AsyncPgConnection, key: &str) -> diesel::QueryResult<()> {
    let insert = diesel::sql_query(BOOK).bind::<diesel::sql_types::Text, _>(key);
    diesel_async::RunQueryDsl::execute(insert, tx)
        .await
        .map(drop)
}

typed!(
    diesel_with_deadpool_takes_its_own_types,
    DieselDeadpool,
    deadpool::Pool<AsyncPgConnection>,
    use with_diesel as book;
);
typed!(
    diesel_with_bb8_takes_its_own_types,
    DieselBb8,
    bb8::Pool<AsyncPgConnection>,
    use with_diesel as book;
);

/// All drivers are enabled here.
#[tokio::test]
async fn the_spellings_that_name_no_driver_mean_sqlx_0_9() {
    struct State(sqlx::PgPool);
    impl From<State> for sqlx::PgPool {
        fn from(state: State) -> Self {
            state.0
        }
    }
    impl AsDatabase for State {
        fn database(&self) -> Database {
            Database::new(self.0.clone())
        }
    }
    async fn forwards(bank: &Bank, db: &impl AsDatabase) -> Result<(), LockError> {
        let (request, key) = (bank.locks.lock(lockruntime::raw(&bank.key)), &bank.key);
        let book = async |tx: &mut sqlx::PgConnection| Ok(tests_postgres::book(tx, key).await?);
        request
            .clone()
            .transaction::<_, _, Error>(db, book)
            .await?
            .unwrap();
        request
            .clone()
            .once(DAY)
            .transaction::<_, _, Error>(db, book)
            .await?
            .unwrap();
        request
            .clone()
            .once(DAY)
            .try_transaction::<_, _, Error>(db, book)
            .await?
            .unwrap();
        let guard = request.acquire().await?;
        guard.transaction::<_, _, Error>(db, book).await?.unwrap();
        guard
            .held_lock()
            .transaction::<_, _, Error>(db, book)
            .await?
            .unwrap();
        guard.release().await
    }
    let bank = Bank::new();
    let converted = Database::new(State(bank.admin.clone()).into());
    let _: &sqlx::PgPool = converted.pool();
    forwards(&bank, &converted).await.unwrap();
    let erased: Arc<dyn AsDatabase> = Arc::new(State(bank.admin.clone()));
    forwards(&bank, &erased).await.unwrap();
    assert_eq!(lockruntime::transaction::migrate(&erased).await.unwrap(), 0);
    assert_eq!(bank.receipts().await.len(), 7);
}

#[path = "../pages/guide/code/with_deadpool.rs"]
mod with_deadpool;
#[path = "../pages/guide/code/with_diesel.rs"]
mod with_diesel;
#[path = "../pages/guide/code/with_sqlx.rs"]
pub(crate) mod with_sqlx;
mod with_sqlx_0_8 {
    use sqlx_0_8 as sqlx;

    include!("../pages/guide/code/with_sqlx.rs");
}

/// The guide's example for a driver pays once.
macro_rules! from_the_guide {
    ($name:ident, $kind:ident, $example:ident) => {
        mod $name {
            use super::$example::pay;

            #[tokio::test]
            async fn the_example_of_the_guide_pays_once() {
                let bank = super::Bank::on(super::Kind::$kind, "read_committed", false);
                let role = bank.role(&[concat!("search_path = ", stringify!($name))]).await;
                let table = concat!(stringify!($name), ".ledger");
                bank.sql(&format!(
                    "CREATE SCHEMA {} AUTHORIZATION {role} CREATE TABLE ledger (id bigserial, boleto bigint)",
                    stringify!($name)
                ))
                .await;
                let super::Pool::$kind(db) = bank.pool_of(&role) else { unreachable!() };
                let locks = bank.manager(&format!("memory://?env={role}"));
                for _ in 0..2 {
                    assert_eq!(locks.scope(pay(&db, 42)).await.unwrap(), 1);
                }
                assert_eq!(bank.count(table).await, 1);
            }
        }
    };
}

from_the_guide!(on_sqlx_0_9, Sqlx09, with_sqlx);
from_the_guide!(on_sqlx_0_8, Sqlx08, with_sqlx_0_8);
from_the_guide!(on_tokio_postgres, TokioPostgres, with_deadpool);
from_the_guide!(on_diesel, DieselDeadpool, with_diesel);

/// A driver with only the required methods of the traits. It lets the server infer the types of the parameters.
mod minimal {
    use deadpool_postgres::{Object, Pool};
    use lockruntime::transaction::{Connection, Database, Driver, DriverError, Reply};

    use crate::bank::{Bank, DAY};

    enum Bare {}
    struct Link<C>(C);

    fn failed(error: deadpool_postgres::tokio_postgres::Error) -> DriverError {
        let error = error.as_db_error().unwrap();
        DriverError::of_server(error.code().code(), error.message())
    }

    impl<C: std::borrow::Borrow<Object> + Send> Connection for Link<C> {
        fn run<'a>(&'a mut self, statements: &'a str) -> Reply<'a, ()> {
            let client = self.0.borrow();
            Box::pin(async move { client.batch_execute(statements).await.map_err(failed) })
        }

        fn fetch<'a>(&'a mut self, before: &'a str, query: &'a str) -> Reply<'a, Option<String>> {
            Box::pin(async move {
                self.run(before).await?;
                let row = self
                    .0
                    .borrow()
                    .query_opt(query, &[])
                    .await
                    .map_err(failed)?;
                Ok(row.and_then(|row| row.get("reply")))
            })
        }

        fn execute<'a>(
            &'a mut self,
            before: &'a str,
            statement: &'a str,
            keys: &'a [String],
            result: Option<&'a [u8]>,
        ) -> Reply<'a, ()> {
            Box::pin(async move {
                self.run(before).await?;
                let done = self.0.borrow().execute(statement, &[&keys, &result]).await;
                done.map(drop).map_err(failed)
            })
        }
    }

    /// The transaction, and the statement that ends it. As in sqlx, that only ends a savepoint if one is open.
    struct Open<'c>(Link<&'c Object>, Option<&'static str>);

    impl Connection for Open<'_> {
        fn run<'a>(&'a mut self, statements: &'a str) -> Reply<'a, ()> {
            self.0.run(statements)
        }

        fn fetch<'a>(&'a mut self, before: &'a str, query: &'a str) -> Reply<'a, Option<String>> {
            self.0.fetch(before, query)
        }

        fn execute<'a>(
            &'a mut self,
            before: &'a str,
            statement: &'a str,
            keys: &'a [String],
            result: Option<&'a [u8]>,
        ) -> Reply<'a, ()> {
            self.0.execute(before, statement, keys, result)
        }
    }

    impl Driver for Bare {
        type Pool = Pool;
        type Pooled = Link<Object>;
        type Open<'c> = Open<'c>;
        type Tx<'c> = Open<'c>;

        fn acquire(pool: &Pool) -> Reply<'_, Link<Object>> {
            Box::pin(async { Ok(Link(pool.get().await.unwrap())) })
        }

        fn connect(_: &Pool) -> Reply<'_, Box<dyn Connection>> {
            Box::pin(std::future::pending())
        }

        fn close(pooled: Link<Object>) {
            drop(Object::take(pooled.0));
        }

        fn begin(pooled: &mut Link<Object>) -> Reply<'_, Open<'_>> {
            Box::pin(async {
                pooled
                    .run("BEGIN")
                    .await
                    .map(|()| Open(Link(&pooled.0), None))
            })
        }

        fn tx<'a, 'c>(open: &'a mut Self::Open<'c>) -> &'a mut Self::Tx<'c> {
            open
        }

        fn commit<'a, 'c: 'a>(mut open: Self::Open<'c>) -> Reply<'a, ()> {
            Box::pin(async move { open.0.run(open.1.unwrap_or("COMMIT")).await })
        }

        fn roll_back<'a, 'c: 'a>(mut open: Self::Open<'c>) -> Reply<'a, ()> {
            Box::pin(async move { open.0.run(open.1.unwrap_or("ROLLBACK")).await })
        }
    }

    #[tokio::test]
    async fn it_pays_once_and_a_leaked_savepoint_is_no_commit() {
        let bank = Bank::on(tests_postgres::Kind::TokioPostgres, "read_committed", false);
        let tests_postgres::Pool::TokioPostgres(pool) = bank.db.clone() else {
            unreachable!()
        };
        let db = Database::<Bare>::with_pool(pool);
        let book = format!("INSERT INTO ledger (payment) VALUES ('{}')", bank.key);
        let call = async |leaks: bool, succeeds: bool| {
            let once = bank
                .locks
                .lock(lockruntime::raw(&bank.key))
                .once(DAY)
                .on_interrupted(lockruntime::OnInterrupted::Run);
            let call = once.transaction(&db, async |tx| {
                if leaks {
                    tx.run("SAVEPOINT leaked").await.unwrap();
                    tx.1 = Some("RELEASE leaked");
                }
                tx.run(&book).await.unwrap();
                succeeds.then_some(()).ok_or(())
            });
            let ended = call.await;
            bank.assert_closed().await;
            ended
        };
        assert!(call(true, true).await.unwrap_err().is_rolled_back());
        assert_eq!(call(true, false).await.unwrap(), Err(()));
        for replayed in [false, true] {
            assert_eq!(call(false, true).await.unwrap().unwrap().replayed, replayed);
        }
        assert_eq!(bank.receipts().await.len(), 1);
    }
}
