//! Applies the migrations.

use super::connect::{Connector, Purpose};
use super::connection::Connection;
use super::failure::Failure;
use super::url::Location;
use crate::error::{BackendError, BackendErrorKind};
use crate::schema::{ANY_APPLIED, APPLIED, MIGRATIONS, TAKE_TURN};

/// Applies those of the [migrations](crate::schema) that the database at `url` lacks, in one transaction. Returns how many it has applied.
///
/// `url` has the same form as a lock URL. All replicas of a service can call this at the same time: they take turns. If the schema is up to
/// date or newer, the function changes nothing, and the role only needs the right to read `lockruntime.migrations`.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let url = "postgres://payments@localhost/payments";
/// lockruntime::backend::postgres::migrate(url).await?;
/// let locks = lockruntime::LockManager::from_url(url)?;
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// If the URL is wrong, the database can't be reached, or the role may not create the schema `lockruntime` and its tables.
///
/// # Panics
///
/// Outside a tokio runtime with time and I/O.
///
/// # Cancel safety
///
/// If you drop the future, its connection is closed. The server then applies all migrations or none.
pub async fn migrate(url: &str) -> Result<usize, BackendError> {
    let connector = Location::of_text(url).and_then(|url| Connector::new(&url, None, None));
    let connector = connector
        .map_err(|error| BackendError::new(BackendErrorKind::Unsupported, error.to_string()))?;
    let mut connection = connector.connect(Purpose::Other).await?;
    connection.peer.migrates = true;
    Ok(apply(&mut connection).await?)
}

async fn apply(connection: &mut Connection) -> Result<usize, Failure> {
    // a stricter level would take its snapshot before the turn
    let begin = format!("BEGIN ISOLATION LEVEL READ COMMITTED; {TAKE_TURN}");
    connection.script(&begin).await?;
    let mut present = Vec::new();
    if !connection.query(ANY_APPLIED, &[]).await?.is_empty() {
        let rows = connection.query(APPLIED, &[]).await?;
        present.extend(rows.iter().filter_map(|row| row.get::<i32>("number").ok()));
    }
    let mut applied = 0;
    for migration in MIGRATIONS {
        if !present.contains(&migration.number.into()) {
            connection.script(migration.sql).await?;
            applied += 1;
        }
    }
    connection.script("COMMIT").await?;
    Ok(applied)
}
