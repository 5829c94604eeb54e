//! `within` for a `DatabaseTransaction` of sea-orm. `DATABASE_URL` names an empty database.

use std::error::Error;

use lockruntime::{LockError, LockManager, distributed_lock, within};
use sea_orm::{
    ConnectionTrait, Database, DatabaseTransaction, DbBackend, Statement, TransactionError,
    TransactionTrait,
};

/// The client: copy this module.
mod client {
    use lockruntime::BackendErrorKind;
    use lockruntime::within::{DriverError, LockStatement, Reply, TransactionClient};
    use sea_orm::{ConnectionTrait, DatabaseTransaction, DbBackend, DbErr, RuntimeErr, Statement};

    /// Rust only lets you implement the trait for a type of sea-orm if the marker is yours. It must be visible wherever you use `within`.
    pub enum SeaOrm {}

    /// sea-orm keeps every statement prepared, so this client ignores `may_cache`.
    /// It can't tell whether a transaction is still open, so never run `COMMIT` or `ROLLBACK` on it.
    impl TransactionClient<SeaOrm> for &DatabaseTransaction {
        fn fetch_reply<'a>(
            &'a mut self,
            statement: LockStatement<'a>,
        ) -> Reply<'a, Option<Vec<u8>>> {
            let values = statement.parameters.iter().map(|it| it.to_vec().into());
            let query = Statement::from_sql_and_values(DbBackend::Postgres, statement.sql, values);
            Box::pin(async move {
                let row = self.query_one_raw(query).await.map_err(failed)?;
                row.map(|row| row.try_get("", "reply").map_err(failed))
                    .transpose()
            })
        }
    }

    /// The library needs the SQLSTATE to tell you whether a retry can help.
    fn failed(error: DbErr) -> DriverError {
        let DbErr::Query(RuntimeErr::SqlxError(cause)) = &error else {
            return DriverError::of_client(BackendErrorKind::Protocol, error.to_string());
        };
        match cause.as_database_error() {
            Some(refusal) => {
                DriverError::of_server(refusal.code().unwrap_or_default(), refusal.message())
            }
            None => DriverError::of_client(BackendErrorKind::Unreachable, cause.to_string()),
        }
    }
}

type Failure = Box<dyn Error + Send + Sync>;

#[distributed_lock(key = "boleto:<id>", once = "forever", fingerprint = cents, wait = "5s", within = tx, manager = locks)]
async fn pay(
    locks: &LockManager,
    tx: &DatabaseTransaction,
    id: i64,
    cents: i64,
) -> Result<i64, Failure> {
    let sql = "INSERT INTO payments (boleto, cents) VALUES ($1, $2) RETURNING receipt";
    let insert =
        Statement::from_sql_and_values(DbBackend::Postgres, sql, [id.into(), cents.into()]);
    let row = tx.query_one_raw(insert).await?.ok_or("no row")?;
    Ok(row.try_get("", "receipt")?)
}

/// `db.transaction` wraps your error. Inside that wrapper, `downcast` wouldn't find a `LockError`,
/// and your client would get status 500 instead of 409 or 422.
fn unwrap_error(error: TransactionError<Failure>) -> Failure {
    match error {
        TransactionError::Connection(error) => error.into(),
        TransactionError::Transaction(error) => error,
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let locks = LockManager::without_storage("billing", "demo")?;
    let db = Database::connect(std::env::var("DATABASE_URL")?).await?;
    let tx = db.begin().await?;
    within::migrate(&tx).await?;
    tx.execute_unprepared("CREATE TABLE payments (receipt bigserial, boleto bigint, cents bigint)")
        .await?;
    tx.commit().await?;

    let request = async |cents| {
        let locks = locks.clone();
        let paid = db.transaction(|tx| Box::pin(async move { pay(&locks, tx, 42, cents).await }));
        paid.await.map_err(unwrap_error)
    };
    for _ in 0..2 {
        let receipt = request(990).await?;
        println!("sea-orm: boleto 42 has receipt {receipt}");
        assert_eq!(receipt, 1);
    }
    let refusal = request(5).await.expect_err("the amount differs");
    assert!(matches!(
        refusal.downcast_ref(),
        Some(LockError::OtherRequest { .. })
    ));
    let rows = db.execute_unprepared("SELECT FROM payments").await?;
    assert_eq!(rows.rows_affected(), 1);
    Ok(())
}
