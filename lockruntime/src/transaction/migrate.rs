//! Applies the migrations.

use sqlx::{Connection, PgPool, Row, raw_sql};

use super::connection::Borrowed;
use super::{AsDatabase, failure};
use crate::error::BackendError;
use crate::schema::{ANY_APPLIED, APPLIED, MIGRATIONS, TAKE_TURN};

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
const NEEDED: i32 = 1;

async fn apply(pool: &PgPool) -> sqlx::Result<usize> {
    let mut connection = Borrowed::from(pool).await?;
    // a stricter level would take its snapshot before the turn
    let begin = "BEGIN ISOLATION LEVEL READ COMMITTED";
    let mut tx = connection.get().begin_with(begin).await?;
    let mut present = Vec::new();
    raw_sql(TAKE_TURN).execute(&mut *tx).await?;
    if !raw_sql(ANY_APPLIED).fetch_all(&mut *tx).await?.is_empty() {
        for row in raw_sql(APPLIED).fetch_all(&mut *tx).await? {
            present.push(row.try_get::<i32, _>(0)?);
        }
    }
    let mut applied = 0;
    for migration in MIGRATIONS {
        if !present.contains(&migration.number.into()) {
            match raw_sql(migration.sql).execute(&mut *tx).await {
                // the connection is closed, which rolls back
                Err(error) if present.contains(&NEEDED) && failure::code(&error) == "42501" => {
                    return Ok(0);
                }
                done => _ = done?,
            }
            applied += 1;
        }
    }
    tx.commit().await?;
    connection.give_back_if(true);
    Ok(applied)
}
