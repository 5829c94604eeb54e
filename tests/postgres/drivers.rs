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
                assert!(locks.forget_result_in(&db, &key).await?);
                let once = locks.lock(&key).once(DAY);
                assert!(!once.clone().transaction_in(&db, async |tx| book(tx, &key).await).await??.replayed);
                assert!(once.try_transaction_in(&*db, async |tx| book(tx, &key).await).await??.replayed);
                locks.lock(&key).transaction_in(&db.database().evict(false), async |tx| book(tx, &key).await).await??;
                let guard = locks.lock(&key).acquire().await?;
                guard.transaction_in(&db, async |tx| book(tx, &key).await).await??;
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
        let (request, key) = (bank.locks.lock(&bank.key), &bank.key);
        let book = async |tx: &mut sqlx::PgConnection| Ok(tests_postgres::book(tx, key).await?);
        request
            .clone()
            .transaction::<_, Error>(db, book)
            .await?
            .unwrap();
        request
            .clone()
            .once(DAY)
            .transaction::<_, Error>(db, book)
            .await?
            .unwrap();
        request
            .clone()
            .once(DAY)
            .try_transaction::<_, Error>(db, book)
            .await?
            .unwrap();
        let guard = request.acquire().await?;
        guard.transaction::<_, Error>(db, book).await?.unwrap();
        guard
            .held_lock()
            .transaction::<_, Error>(db, book)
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

/// The guide's example for a driver pays once.
macro_rules! from_the_guide {
    ($name:ident, $kind:ident, $file:literal $(, $import:item)?) => {
        mod $name {
            $($import)?
            include!(concat!(env!("OUT_DIR"), "/guide_", $file, ".rs"));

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

from_the_guide!(on_sqlx_0_9, Sqlx09, "sqlx");
from_the_guide!(on_sqlx_0_8, Sqlx08, "sqlx", use sqlx_0_8 as sqlx;);
from_the_guide!(on_tokio_postgres, TokioPostgres, "deadpool");
from_the_guide!(on_diesel, DieselDeadpool, "diesel");
