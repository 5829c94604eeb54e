//! What `within` needs of a client library.

use super::Reply;

/// A reference to an open transaction in PostgreSQL: the value of the argument `within`.
///
/// It is implemented for these types, and the attribute also finds them behind `Deref`:
///
/// | client | type | enable |
/// |---|---|---|
/// | sqlx | `&mut Transaction<'_, Postgres>`, `&mut PgConnection` | the feature `sqlx-0_8` or `sqlx-0_9` |
/// | tokio-postgres | `&Transaction<'_>` | the feature `tokio-postgres-0_7` |
/// | diesel-async | `&mut AsyncPgConnection` | the crate `lockruntime-diesel-async` |
///
/// For another client, implement it for a reference to that client's transaction. Rust only allows that for a type of another crate if
/// `Marker` is a type of yours, so declare an empty one. The compiler infers it, so make it `pub`. The folder `examples/clients` has sea-orm
/// and blocking diesel.
#[diagnostic::on_unimplemented(
    message = "`within` must be an open transaction of an enabled driver, found `{Self}`",
    label = "not a supported transaction",
    note = "sqlx's `Transaction` and `PgConnection` require lockruntime's feature `sqlx-0_9` or \
            `sqlx-0_8`, and tokio-postgres's `Transaction` requires `tokio-postgres-0_7`",
    note = "`AsyncPgConnection` requires the crate `lockruntime-diesel-async`, and the line `use \
            lockruntime_diesel_async as _;`",
    note = "for your own type, pass the field that holds the transaction: `within = unit.tx`; for \
            a pool, use `transaction = tx, pool = db` instead"
)]
pub trait TransactionClient<Marker = ()>: Send {
    /// Runs the statement once, in the transaction. Returns the only column of its only row, or `None` if it has no row.
    ///
    /// An error of the server must have its SQLSTATE, see [`DriverError::of_server`](super::DriverError::of_server).
    fn fetch_reply<'a>(&'a mut self, statement: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>>;

    /// Whether a transaction is open. Implement this if your type is a connection that may be in none. The call then returns an error, and
    /// its function doesn't run. The call asks again after the function, to notice if that has ended the transaction.
    fn is_transaction_open(&mut self) -> bool {
        true
    }

    /// Like `fetch_reply`, for a client that sends a statement at the first poll, without waiting for earlier replies.
    #[doc(hidden)]
    fn pipelined<'a>(&'a self, _: LockStatement<'a>) -> Option<Reply<'a, Option<Vec<u8>>>> {
        None
    }
}

/// One statement of the library. It returns at most one row, with one column: a `bytea` named `reply`, which is never `NULL`. It may
/// also be a command without rows, such as `SAVEPOINT`.
#[derive(Clone, Copy)]
#[non_exhaustive]
#[expect(
    missing_debug_implementations,
    reason = "its parameters may be personal data"
)]
pub struct LockStatement<'a> {
    /// The text. It has no value of a user.
    pub sql: &'static str,
    /// The values of `$1`, `$2` and so on. Each is a `bytea`.
    pub parameters: &'a [&'a [u8]],
    /// Whether the client may keep the statement prepared in the session, as it keeps its other statements.
    pub may_cache: bool,
    /// Whether the manager has an explicit `cache_statements(true)`.
    #[cfg(feature = "deadpool-postgres-0_15")]
    pub(super) is_cache_requested: bool,
}
