//! Applies the migrations.

use sqlx::{Connection, PgPool, Row, raw_sql};

use super::connection::Borrowed;
use super::{AsDatabase, failure};
use crate::error::BackendError;
use crate::schema::MIGRATIONS;

/// Applies those of the [migrations](crate::schema) that the database lacks, in one transaction. Returns how many it has applied.
///
/// All replicas of a service can call this at the same time: they take turns. If the schema is up to date or newer, the function changes
/// nothing, and the pool's role only needs the right to read `lockruntime.migrations`.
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

/// Waits for the turn, and asks whether a migration was ever applied. The lock's number is "lockrunt" in ASCII, and must never change.
const TURN: &str = "SELECT pg_advisory_xact_lock(x'6c6f636b72756e74'::bigint); \
    SELECT FROM pg_catalog.pg_tables WHERE schemaname = 'lockruntime' AND tablename = 'migrations'";

async fn apply(pool: &PgPool) -> sqlx::Result<usize> {
    let mut connection = Borrowed::from(pool).await?;
    // a stricter level would take its snapshot before the turn
    let begin = "BEGIN ISOLATION LEVEL READ COMMITTED";
    let mut tx = connection.get().begin_with(begin).await?;
    let mut present = Vec::new();
    // the first row is the lock's
    if raw_sql(TURN).fetch_all(&mut *tx).await?.len() > 1 {
        let numbers = raw_sql("SELECT number FROM lockruntime.migrations");
        for row in numbers.fetch_all(&mut *tx).await? {
            present.push(row.try_get::<i32, _>(0)?);
        }
    }
    let mut applied = 0;
    for migration in MIGRATIONS {
        if !present.contains(&migration.number.into()) {
            raw_sql(migration.sql).execute(&mut *tx).await?;
            applied += 1;
        }
    }
    tx.commit().await?;
    connection.give_back_if(true);
    Ok(applied)
}
