//! Each client with its own types, as its users write it. The calls are spawned, so their futures are `Send`.

use diesel_async::{AsyncConnection, AsyncPgConnection};
use lockruntime::within::{LockStatement, Reply, TransactionClient};
use lockruntime::{Claimed, LockError, distributed_lock};
use tests_postgres::{Kind, Pool, ROLE};

use crate::bank::{Bank, DAY};

type Error = Box<dyn std::error::Error + Send + Sync>;

const BOOK: &str = "INSERT INTO ledger (payment) VALUES ($1)";

fn assert_no_transaction(outcome: Result<(), Error>) {
    let error = outcome.unwrap_err().downcast::<LockError>().unwrap();
    assert!(error.to_string().contains("no open transaction"), "{error}");
}

async fn assert_pays_once(
    bank: &Bank,
    calls: impl Future<Output = Result<(), Error>> + Send + 'static,
) {
    let calls = tokio::spawn(bank.without_storage().scope(calls));
    calls.await.unwrap().unwrap();
    assert_eq!(bank.receipts().await.len(), 1);
}

macro_rules! with_sqlx {
    ($name:ident, $kind:ident, $sqlx:ident) => {
        #[tokio::test]
        async fn $name() {
            use $sqlx::{PgConnection, Postgres, Transaction};

            /// The body hands `tx` to a generic function, which would consume it.
            #[distributed_lock(key = "<key>", once = "24h", within = tx)]
            async fn pay(tx: &mut PgConnection, key: &str) -> Result<(), Error> {
                $sqlx::query(BOOK).bind(key).execute(tx).await?;
                Ok(())
            }

            #[distributed_lock(key = "<key>", once = "24h", result_name = "pay", within = tx)]
            async fn pay_in(
                tx: &mut Transaction<'static, Postgres>,
                key: &str,
            ) -> Result<(), Error> {
                $sqlx::query(BOOK).bind(key).execute(&mut **tx).await?;
                Ok(())
            }

            let bank = Bank::on(Kind::$kind, "read_committed", false);
            let Pool::$kind(db) = bank.pool_of(ROLE) else {
                unreachable!()
            };
            let (locks, key) = (bank.without_storage(), bank.key.clone());
            assert_pays_once(&bank, async move {
                assert_no_transaction(pay(&mut *db.acquire().await?, &key).await);
                let mut tx = db.begin().await?;
                pay(&mut tx, &key).await?;
                pay_in(&mut tx, &key).await?;
                locks
                    .lock(lockruntime::raw(&key))
                    .acquire_within(&mut tx)
                    .await?;
                Ok(tx.commit().await?)
            })
            .await;
        }
    };
}

with_sqlx!(sqlx_0_9_takes_its_own_types, Sqlx09, sqlx);
with_sqlx!(sqlx_0_8_takes_its_own_types, Sqlx08, sqlx_0_8);

#[tokio::test]
async fn tokio_postgres_takes_its_own_types_and_those_of_a_pool() {
    #[distributed_lock(key = "<key>", once = "24h", within = tx)]
    async fn pay(
        tx: &deadpool_postgres::tokio_postgres::Transaction<'_>,
        key: &str,
    ) -> Result<(), Error> {
        Ok(tx.execute(BOOK, &[&key]).await.map(drop)?)
    }

    #[distributed_lock(key = "<key>", once = "24h", result_name = "pay", within = tx)]
    async fn pay_pooled(
        tx: &mut deadpool_postgres::Transaction<'_>,
        key: &str,
    ) -> Result<(), Error> {
        Ok(tx
            .execute(&tx.prepare_cached(BOOK).await?, &[&key])
            .await
            .map(drop)?)
    }

    let bank = Bank::on(Kind::TokioPostgres, "read_committed", false);
    let Pool::TokioPostgres(db) = bank.pool_of(ROLE) else {
        unreachable!()
    };
    let key = bank.key.clone();
    assert_pays_once(&bank, async move {
        let mut client = db.get().await?;
        let mut tx = client.transaction().await?;
        pay_pooled(&mut tx, &key).await?;
        pay(&tx, &key).await?;
        Ok(tx.commit().await?)
    })
    .await;
}

#[tokio::test]
async fn diesel_takes_its_own_types_also_in_a_test_transaction() {
    #[distributed_lock(key = "<key>", once = "24h", within = connection)]
    async fn pay(connection: &mut AsyncPgConnection, key: &str) -> Result<(), Error> {
        let insert = diesel::sql_query(BOOK).bind::<diesel::sql_types::Text, _>(key);
        Ok(diesel_async::RunQueryDsl::execute(insert, connection)
            .await
            .map(drop)?)
    }

    let bank = Bank::new();
    let (url, key) = (bank.url(ROLE), bank.key.clone());
    assert_pays_once(&bank, async move {
        let mut connection = AsyncPgConnection::establish(&url).await?;
        assert_no_transaction(pay(&mut connection, &key).await);
        for key in [key.clone(), key.clone()] {
            connection
                .transaction(async move |tx| pay(tx, &key).await)
                .await?;
        }
        connection.begin_test_transaction().await?;
        pay(&mut connection, &format!("{key} in a test")).await
    })
    .await;
}

/// A client of a user's own, which lets the server infer the types of the parameters.
struct Untyped<'a>(&'a deadpool_postgres::tokio_postgres::Client);

impl TransactionClient for Untyped<'_> {
    fn fetch_reply<'a>(&'a mut self, statement: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>> {
        Box::pin(async move {
            let parameters = Vec::from_iter(statement.parameters.iter().map(|it| it as _));
            let row = self.0.query_opt(statement.sql, &parameters).await.unwrap();
            Ok(row.map(|row| row.get(0)))
        })
    }
}

#[tokio::test]
async fn a_client_need_not_name_the_types_of_the_parameters() {
    let bank = Bank::on(Kind::TokioPostgres, "read_committed", false);
    let Pool::TokioPostgres(db) = &bank.db else {
        unreachable!()
    };
    let (locks, mut client) = (bank.without_storage(), db.get().await.unwrap());
    let tx = client.transaction().await.unwrap();
    let untyped = || Untyped(tx.client());
    let both = locks.lock_all([&*bank.key, "untyped"].map(lockruntime::raw));
    both.acquire_within(untyped()).await.unwrap();
    for stores in [false, true] {
        match locks
            .lock(lockruntime::raw(&bank.key))
            .once(DAY)
            .claim_within(untyped())
            .await
            .unwrap()
        {
            Claimed::New(claim) if stores => claim.store(untyped(), &7).await.unwrap(),
            Claimed::New(claim) => claim.try_remove(untyped()).await.unwrap(),
            Claimed::Stored(_) => panic!("it is stored"),
        }
    }
    lockruntime::within::sweep(untyped(), 0).await.unwrap();
}
