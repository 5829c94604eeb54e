//! Applies the migrations.

use super::AsDatabase;
use super::borrowed::BorrowedConnection;
use super::driver::{Connection, Driver, DriverError};
use super::errors::{Step, StepError};
use super::limits::LONGEST_REPLY;
use super::outcome::Progress;
use super::sql::unexpected;
use crate::error::BackendError;
use crate::schema::script;

/// Applies any missing [migrations](crate::schema) to the database. Returns how many it applied.
///
/// All instances of a service can call this at the same time, because they take turns. If the
/// database already has everything that `transaction` needs, the pool's role only needs permission
/// to read `lockruntime.migrations`. It
/// [can skip the other migrations](crate::schema#ways-to-apply-it).
///
/// ```
/// # use lockruntime::transaction::{AsDatabase, Driver};
/// # async fn example<D: Driver>(db: impl AsDatabase<D>) -> Result<(), Box<dyn std::error::Error>> {
/// lockruntime::transaction::migrate(&db).await?;
/// # Ok(()) }
/// ```
///
/// # Cancel safety
///
/// If you drop the future, each migration is applied completely or not at all. The server never
/// waits for this client while a table is locked.
///
/// # Errors
///
/// Fails if the database can't be reached, or the role isn't allowed to create the schema
/// `lockruntime` and its tables.
pub async fn migrate<D: Driver>(pool: &impl AsDatabase<D>) -> Result<usize, BackendError> {
    let pool = pool.database().pool;
    let failed = |step, error| StepError::new(step, error).explained(D::address(&pool), None);
    let borrowed =
        BorrowedConnection::<D>::acquire(&pool, &Progress::default(), LONGEST_REPLY).await;
    let borrowed = borrowed.map_err(|error| failed(Step::Connect, error))?;
    apply(borrowed)
        .await
        .map_err(|error| failed(Step::Migrate, error))
}

/// The last migration that `transaction` needs.
const NEEDED: u16 = 1;

async fn apply<D: Driver>(mut borrowed: BorrowedConnection<D>) -> Result<usize, DriverError> {
    let mut applied = 0;
    for request in script::requests(NEEDED) {
        let mut tx = borrowed.begin().await?;
        let before = format!("{}; {}; {request}", script::ISOLATION, tx.info.tag.take());
        let count = Connection::fetch(tx.connection(), &before, script::COUNT).await?;
        tx.commit().await.map_err(|failed| failed.error)?;
        let count = count.and_then(|count| count.parse::<usize>().ok());
        applied += count.ok_or_else(unexpected)?;
    }
    borrowed.give_back();
    Ok(applied)
}
