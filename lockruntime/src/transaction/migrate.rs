//! Applies the migrations.

use sqlx::{Connection, PgPool, Row, raw_sql};

use super::connection::Borrowed;
use super::{AsDatabase, failure};
use crate::error::BackendError;
use crate::schema::script;

/// Applies those of the [migrations](crate::schema) that the database lacks, in one transaction. Returns how many it has applied.
///
/// All replicas of a service can call this at the same time: they take turns. If the database has all that `transaction` needs,
/// the pool's role only needs the right to read `lockruntime.migrations`. A role that may not apply the other migrations skips them.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let db = sqlx::PgPool::connect("postgres://localhost/payments").await?;
/// lockruntime::transaction::migrate(&db).await?;
/// # Ok(()) }
/// ```
///
/// # Cancel safety
///
/// If you drop the future, either all migrations are applied or none.
///
/// # Errors
///
/// If the database can't be reached, or the role may not create the schema `lockruntime` and its tables.
pub async fn migrate(pool: &impl AsDatabase) -> Result<usize, BackendError> {
    let pool = pool.database().pool;
    let applied = apply(&pool).await;
    applied.map_err(|error| failure::of_migration(&pool, error))
}

/// The last migration that `transaction` needs.
const NEEDED: u16 = 1;

async fn apply(pool: &PgPool) -> sqlx::Result<usize> {
    let mut connection = Borrowed::from(pool).await?;
    let mut tx = connection.get().begin_with(script::BEGIN).await?;
    let sql = sqlx::AssertSqlSafe(script::script(Some(NEEDED)));
    raw_sql(sql).execute(&mut *tx).await?;
    let count: String = raw_sql(script::COUNT)
        .fetch_one(&mut *tx)
        .await?
        .try_get(0)?;
    tx.commit().await?;
    connection.give_back_if(true);
    Ok(count.parse().unwrap_or_default())
}
