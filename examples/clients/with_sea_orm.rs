//! `within` for a `DatabaseTransaction` of sea-orm. `DATABASE_URL` names an empty database.

use std::error::Error;

use lockruntime::{LockManager, distributed_lock, within};
use sea_orm::{
    ConnectionTrait, Database, DatabaseTransaction, DbBackend, Statement, TransactionTrait,
};

/// The client: copy this module.
mod client {
    use lockruntime::BackendErrorKind;
    use lockruntime::within::{DriverError, LockStatement, Reply, TransactionClient};
    use sea_orm::{ConnectionTrait, DatabaseTransaction, DbBackend, DbErr, RuntimeErr, Statement};

    /// Rust only lets you implement the trait for a type of sea-orm if the marker is yours. It must be visible wherever you use `within`.
    pub enum SeaOrm {}

    /// sea-orm keeps every statement prepared, so this client ignores `may_cache`.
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

#[distributed_lock(key = "boleto:<id>", once = "24h", wait = "5s", within = tx, manager = locks)]
async fn pay(locks: &LockManager, tx: &DatabaseTransaction, id: i64) -> Result<i64, Failure> {
    let sql = "INSERT INTO payments (boleto) VALUES ($1) RETURNING receipt";
    let insert = Statement::from_sql_and_values(DbBackend::Postgres, sql, [id.into()]);
    let row = tx.query_one_raw(insert).await?.ok_or("no row")?;
    Ok(row.try_get("", "receipt")?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let locks = LockManager::without_storage("billing", "demo")?;
    let db = Database::connect(std::env::var("DATABASE_URL")?).await?;
    let tx = db.begin().await?;
    within::migrate(&tx).await?;
    tx.execute_unprepared("CREATE TABLE payments (receipt bigserial, boleto bigint)")
        .await?;
    tx.commit().await?;

    for _ in 0..2 {
        let tx = db.begin().await?;
        let receipt = pay(&locks, &tx, 42).await?;
        tx.commit().await?;
        println!("sea-orm: boleto 42 has receipt {receipt}");
        assert_eq!(receipt, 1);
    }
    let rows = db.execute_unprepared("SELECT FROM payments").await?;
    assert_eq!(rows.rows_affected(), 1);
    Ok(())
}
