//! A pool, and the settings of its transactions.

use std::fmt;
use std::sync::Arc;

use super::Driver;

/// A connection pool with settings for its transactions.
///
/// You only need this to change a setting, because a plain pool is accepted in the same places.
///
/// ```
/// use lockruntime::transaction::{AsDatabase, Driver};
///
/// # fn example<D: Driver>(pool: impl AsDatabase<D>) {
/// let db = pool.database().evict(false);
/// # }
/// ```
pub struct Database<
    #[cfg(feature = "sqlx-0_9")] D: Driver = super::drivers::Sqlx0_9,
    #[cfg(not(feature = "sqlx-0_9"))] D: Driver,
> {
    pub(super) pool: D::Pool,
    pub(super) evicts: bool,
    pub(super) copies_results: bool,
    /// The call relies on its mark, which a success removes. A failover of this database can still
    /// lose the commit, so only a copy of the result keeps a retry from repeating the effect.
    pub(crate) copies_for_mark: bool,
}

#[cfg(feature = "sqlx-0_9")]
impl Database {
    /// Wraps a sqlx 0.9 pool with the default settings. For any driver's pool, call
    /// [`AsDatabase::database`].
    #[must_use]
    pub fn new(pool: sqlx::PgPool) -> Self {
        Self::with_pool(pool)
    }
}

impl<D: Driver> Database<D> {
    /// Wraps a pool with the default settings. Drivers use this to implement [`AsDatabase`].
    #[must_use]
    pub fn with_pool(pool: D::Pool) -> Self {
        Self {
            pool,
            evicts: true,
            copies_results: false,
            copies_for_mark: false,
        }
    }

    /// Sets whether a new holder terminates the connection of an earlier holder whose transaction
    /// is still open. Defaults to `true`.
    ///
    /// That transaction first gets a grace period of a third of the new holder's lease, up to 10 s.
    ///
    /// With `false`, a paused process blocks its key until it resumes or its connection closes.
    /// Other calls wait for as long as their `wait` allows, or find the key busy in reject and skip
    /// mode.
    #[must_use]
    pub fn evict(mut self, evicts: bool) -> Self {
        self.evicts = evicts;
        self
    }

    /// Sets whether `once` results are also stored in the lock backend, where calls without
    /// `transaction` find them. Defaults to `false`.
    ///
    /// Turn it on while you
    /// [add `transaction` to a running service](crate::guide::key_changes#adding-or-removing-transaction).
    ///
    /// With `on_interrupted = "refuse"`, a success is copied even without this setting, so that a
    /// failover of your database can't make it pay twice. That doesn't apply to a function that has
    /// declared that it started no effect, to locks in memory, or with `Durability::Off`.
    ///
    /// A call checks the copy first. If the lock backend rejects a large value, the copy has no
    /// value. Retries then return [`NoResult`](crate::LockError::NoResult), although PostgreSQL has
    /// the value.
    #[must_use]
    pub fn copy_results(mut self, copies: bool) -> Self {
        self.copies_results = copies;
        self
    }

    pub(crate) fn copies_results(&self) -> bool {
        self.copies_results
    }

    /// Returns the pool, for your other queries.
    #[must_use]
    pub fn pool(&self) -> &D::Pool {
        &self.pool
    }
}

impl<D: Driver> Clone for Database<D> {
    fn clone(&self) -> Self {
        let pool = self.pool.clone();
        Self { pool, ..*self }
    }
}

impl<D: Driver> fmt::Debug for Database<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database")
            .field("address", &D::address(&self.pool))
            .field("evicts", &self.evicts)
            .field("copies_results", &self.copies_results)
            .finish()
    }
}

/// The value of the `pool` argument: the pool of a [`Driver`] or a [`Database`], which can be
/// behind a reference, an `Arc`, or actix-web's `Data`.
#[diagnostic::on_unimplemented(
    message = "`pool` must be a connection pool of an enabled driver, found `{Self}`",
    label = "not a supported pool",
    note = "sqlx's `PgPool` requires lockruntime's feature `sqlx-0_9` or `sqlx-0_8`, and \
            deadpool-postgres's `Pool` requires `deadpool-postgres-0_15`",
    note = "if the feature is enabled, check the version: sqlx must be 0.8 or 0.9, \
            deadpool-postgres 0.15, and diesel-async 0.10; with any other version, open the \
            transaction yourself and use `within`",
    note = "a diesel-async 0.10 pool requires the crate `lockruntime-diesel-async` with its \
            feature `deadpool` or `bb8`, and the line `use lockruntime_diesel_async as _;`",
    note = "you can also pass a reference to a pool, or an `Arc` of one: `pool = self.db`"
)]
pub trait AsDatabase<
    #[cfg(feature = "sqlx-0_9")] D: Driver = super::drivers::Sqlx0_9,
    #[cfg(not(feature = "sqlx-0_9"))] D: Driver,
>
{
    /// Returns the pool with its settings. This is cheap, because clones of a pool share their
    /// connections.
    fn database(&self) -> Database<D>;
}

impl<D: Driver> AsDatabase<D> for Database<D> {
    fn database(&self) -> Self {
        self.clone()
    }
}

#[diagnostic::do_not_recommend]
impl<D: Driver, P: AsDatabase<D> + ?Sized> AsDatabase<D> for &P {
    fn database(&self) -> Database<D> {
        P::database(self)
    }
}

#[diagnostic::do_not_recommend]
impl<D: Driver, P: AsDatabase<D> + ?Sized> AsDatabase<D> for Arc<P> {
    fn database(&self) -> Database<D> {
        P::database(self)
    }
}

#[cfg(feature = "actix")]
#[diagnostic::do_not_recommend]
impl<D: Driver, P: AsDatabase<D> + ?Sized> AsDatabase<D> for actix_web::web::Data<P> {
    fn database(&self) -> Database<D> {
        P::database(self)
    }
}
