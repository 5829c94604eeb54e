//! A connection that only returns to its pool if it is known to be idle.

use sqlx::pool::PoolConnection;
use sqlx::{Connection, PgConnection, PgPool, Postgres};

/// A connection of the pool. Dropping it closes it.
///
/// sqlx would return a dropped connection to the pool after its last request has a reply. On a silent network that never happens, and the
/// pool would lose a place.
pub(super) struct Borrowed(Option<PoolConnection<Postgres>>);

impl Borrowed {
    pub(super) async fn from(pool: &PgPool) -> sqlx::Result<Self> {
        Ok(Self(Some(pool.acquire().await?)))
    }

    pub(super) fn get(&mut self) -> &mut PgConnection {
        self.0.as_mut().expect("only `give_back_if` takes it")
    }

    /// Returns the connection to the pool if all its requests have their replies, and it isn't in a transaction.
    pub(super) fn give_back_if(mut self, has_replied: bool) {
        if has_replied && !self.get().is_in_transaction() {
            self.0 = None;
        }
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        if let Some(connection) = &mut self.0 {
            connection.close_on_drop();
        }
    }
}
