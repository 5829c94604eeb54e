//! A pool, and the settings of its transactions.

use std::sync::Arc;

use sqlx::PgPool;

/// A pool with settings for its transactions. You only need it to change a setting: wherever it is accepted, a `PgPool` is too.
///
/// ```
/// # fn example(pool: sqlx::PgPool) {
/// let db = lockruntime::transaction::Database::new(pool).evict(false);
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Database {
    pub(super) pool: PgPool,
    pub(super) evicts: bool,
    pub(super) copies_results: bool,
}

impl Database {
    /// This pool, with the default settings. Cheap, because clones of a pool share their connections.
    #[must_use]
    pub fn new(pool: PgPool) -> Self {
        Self {
            pool,
            evicts: true,
            copies_results: false,
        }
    }

    /// Whether a holder ends the connection of an earlier holder whose transaction is still open. The default is `true`. The holder first
    /// waits for a third of its lease, at most 10 s.
    ///
    /// With `false`, a paused process blocks its key until it wakes up or its connection ends. A call then waits as long as its `wait`
    /// allows. In reject and skip mode it counts as busy.
    #[must_use]
    pub fn evict(mut self, evicts: bool) -> Self {
        self.evicts = evicts;
        self
    }

    /// Whether results of `once` are also stored with the lock, where calls without `transaction` find them. The default is `false`. Turn it
    /// on while you [add `transaction` to a running service](crate::guide::transaction#adding-it-to-a-running-service).
    #[must_use]
    pub fn copy_results(mut self, copies: bool) -> Self {
        self.copies_results = copies;
        self
    }

    pub(crate) fn copies_results(&self) -> bool {
        self.copies_results
    }

    /// The pool, for your other queries.
    #[must_use]
    pub fn pool(&self) -> &PgPool {
        &self.pool
    }
}

/// The value of the argument `pool`: a `sqlx::PgPool` or a [`Database`], also behind a reference, an `Arc`, or actix-web's `Data`.
#[diagnostic::on_unimplemented(
    message = "`pool` must be a `PgPool` of sqlx 0.9, and this is a `{Self}`",
    label = "not a pool",
    note = "use a `PgPool` or a `lockruntime::transaction::Database`, a reference to one, or an `Arc` of one: `pool = self.db`"
)]
pub trait AsDatabase {
    #[doc(hidden)]
    fn database(&self) -> Database;
}

impl AsDatabase for PgPool {
    fn database(&self) -> Database {
        Database::new(self.clone())
    }
}

impl AsDatabase for Database {
    fn database(&self) -> Database {
        self.clone()
    }
}

#[diagnostic::do_not_recommend]
impl<D: AsDatabase + ?Sized> AsDatabase for &D {
    fn database(&self) -> Database {
        D::database(self)
    }
}

#[diagnostic::do_not_recommend]
impl<D: AsDatabase + ?Sized> AsDatabase for Arc<D> {
    fn database(&self) -> Database {
        D::database(self)
    }
}

#[cfg(feature = "actix")]
#[diagnostic::do_not_recommend]
impl<D: AsDatabase + ?Sized> AsDatabase for actix_web::web::Data<D> {
    fn database(&self) -> Database {
        D::database(self)
    }
}
