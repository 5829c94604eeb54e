//! Applies the migrations.

use super::connect::{Connector, Purpose};
use super::url::Location;
use super::value::odd;
use crate::error::{BackendError, BackendErrorKind};
use crate::schema::script;

/// Applies those of the [migrations](crate::schema) that the database at `url` lacks, in one transaction. Returns how many it has applied.
///
/// `url` has the same form as a lock URL. All replicas of a service can call this at the same time: they take turns. If the database has
/// all that the storage needs, the role only needs the right to read `lockruntime.migrations`. A role that may not apply the other
/// migrations skips them.
///
/// If your manager has credentials or certificates that aren't in its URL, call [`LockManager::migrate`](crate::LockManager::migrate).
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
    apply(&connector).await
}

/// The last migration that the storage needs.
const NEEDED: u16 = 2;

/// Opens a connection of its own, because a migration may wait for longer than a request may.
pub(super) async fn apply(connector: &Connector) -> Result<usize, BackendError> {
    let mut connection = connector.connect(Purpose::Other).await?;
    connection.peer.migrates = true;
    let sql = format!("{}; {}", script::BEGIN, script::script(Some(NEEDED)));
    connection.script(&sql).await?;
    let count = connection.query(script::COUNT, &[]).await?.pop();
    let count: String = count.ok_or_else(|| odd("row"))?.get("reply")?;
    connection.script("COMMIT").await?;
    count.parse().ok().ok_or_else(|| odd("count"))
}
