//! What `within` needs of a client library.

use super::Reply;

/// A reference to an open transaction in PostgreSQL: the value of the `within` argument.
///
/// It is implemented for these types, and the attribute also accepts them behind `Deref`:
///
/// | client | type | enable |
/// |---|---|---|
/// | sqlx | `&mut Transaction<'_, Postgres>`, `&mut PgConnection` | the `sqlx-0_8` or `sqlx-0_9` feature |
/// | tokio-postgres | `&Transaction<'_>` | the `tokio-postgres-0_7` feature |
/// | diesel-async | `&mut AsyncPgConnection` | the `lockruntime-diesel-async` crate |
///
/// For another client, implement it for a reference to that client's transaction. Rust only allows
/// that for a foreign type if `Marker` is your own type, so declare an empty one, and make it `pub`
/// because the compiler infers it. [`examples/clients`](crate::guide#examples) has implementations
/// for sea-orm and blocking diesel.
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
    /// Runs the statement once, in the transaction. Returns the only column of its only row, or
    /// `None` if it has no row.
    ///
    /// A server error must carry its SQLSTATE; see
    /// [`DriverError::of_server`](super::DriverError::of_server).
    fn fetch_reply<'a>(&'a mut self, statement: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>>;

    /// Whether a transaction is open.
    ///
    /// Implement this if your type is a connection that might not be in a transaction. If it isn't
    /// in one, the call returns an error without running its function. The call checks again
    /// afterwards, to detect a function that has ended the transaction.
    fn is_transaction_open(&mut self) -> bool {
        true
    }

    /// Like `fetch_reply`, for a client that sends a statement at the first poll, without waiting for earlier replies.
    #[doc(hidden)]
    fn pipelined<'a>(&'a self, _: LockStatement<'a>) -> Option<Reply<'a, Option<Vec<u8>>>> {
        None
    }
}

/// A statement that the library sends through your client.
///
/// It returns at most one row, with one column: a `bytea` named `reply`, which is never `NULL`. It
/// may also be a command without rows, such as `SAVEPOINT`.
#[derive(Clone, Copy)]
#[non_exhaustive]
#[expect(
    missing_debug_implementations,
    reason = "its parameters may be personal data"
)]
pub struct LockStatement<'a> {
    /// The SQL text, which contains no user-supplied values.
    pub sql: &'static str,
    /// The values of `$1`, `$2` and so on. Each is a `bytea`.
    pub parameters: &'a [&'a [u8]],
    /// Whether the client may keep the statement prepared in the session, like its other
    /// statements.
    pub may_cache: bool,
    /// Whether the manager has an explicit `cache_statements(true)`.
    #[cfg(feature = "deadpool-postgres-0_15")]
    pub(super) is_cache_requested: bool,
}
