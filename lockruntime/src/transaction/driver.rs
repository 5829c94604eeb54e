//! What `transaction` needs of a client library.

use std::error::Error;
use std::pin::Pin;

use crate::error::{BackendError, BackendErrorKind};
use crate::schema::sqlstate::ServerError;

/// The reply to a request of a [`Driver`].
pub type Reply<'a, T> = Pin<Box<dyn Future<Output = Result<T, DriverError>> + Send + 'a>>;

/// An adapter for a PostgreSQL connection pool.
///
/// Implement this for a marker type, and [`AsDatabase<Marker>`](super::AsDatabase) for the pool.
/// The `lockruntime-diesel-async` crate does that using only this module's public items.
///
/// # Contract
///
/// 1. **All connections use the same database and role.** That includes those from
///    [`connect`](Self::connect).
/// 2. **Requests run in order, and only once.** Never retry one, and never switch to another
///    connection.
/// 3. **Any future can be dropped.** Its request may still run, and the next request waits behind
///    it. That next request may fail with the dropped one's error, but it must not mistake the
///    dropped one's success for its own.
/// 4. **No state stays in the session.** Behind a pooler, the next transaction gets a different
///    session, so a named statement must be closed within its transaction.
/// 5. **A server error carries its SQLSTATE**; see [`DriverError::of_server`]. No other error has
///    one.
///
/// The library sets the timeouts. Any method added to this trait will have a default
/// implementation.
pub trait Driver: Sized + 'static {
    /// The pool. Its clones share their connections.
    type Pool: Clone + Send + Sync + 'static;
    /// A connection that is checked out of the pool. Dropping it returns it to the pool.
    type Pooled: Connection + 'static;
    /// The client library's own transaction type, in which it creates savepoints.
    type Open<'c>: Connection;
    /// The type that the transaction's function receives by `&mut`.
    type Tx<'c>: Send;

    /// Returns the server's address for error messages, if the pool exposes it. It must not contain
    /// a password.
    fn address(_pool: &Self::Pool) -> Option<String> {
        None
    }

    /// Waits for a connection from the pool.
    fn acquire(pool: &Self::Pool) -> Reply<'_, Self::Pooled>;

    /// Whether all of the pool's connections are in use.
    ///
    /// Implement this if [`acquire`](Self::acquire) can wait indefinitely for an unresponsive
    /// server. The library then times out such a wait, and calls this to tell an unresponsive
    /// server from a busy pool. With the default, `None`, it relies on the pool's own timeouts.
    fn is_exhausted(_pool: &Self::Pool) -> Option<bool> {
        None
    }

    /// Opens a connection that doesn't count towards the pool's limit. Dropping it closes it.
    fn connect(pool: &Self::Pool) -> Reply<'_, Box<dyn Connection>>;

    /// Closes the connection and frees its pool slot, without waiting for the server.
    fn close(pooled: Self::Pooled);

    /// Sends `BEGIN`, with the connection's default isolation level.
    fn begin(pooled: &mut Self::Pooled) -> Reply<'_, Self::Open<'_>>;

    /// Returns the value to pass to the function.
    fn tx<'a, 'c>(open: &'a mut Self::Open<'c>) -> &'a mut Self::Tx<'c>;

    /// Sends `COMMIT`. If the function has left a savepoint open, the client library may release
    /// that instead. The library detects that with [`Connection::has_open_transaction`].
    fn commit<'a, 'c: 'a>(open: Self::Open<'c>) -> Reply<'a, ()>;

    /// Sends `ROLLBACK`. If that succeeds, the connection must be safe to return to the pool.
    fn roll_back<'a, 'c: 'a>(open: Self::Open<'c>) -> Reply<'a, ()>;

    /// Like [`roll_back`](Self::roll_back), for a transaction in which no function has run. This needn't wait for the reply, if the
    /// `ROLLBACK` is sent when the connection returns to the pool.
    fn leave<'a, 'c: 'a>(open: Self::Open<'c>) -> Reply<'a, ()> {
        Self::roll_back(open)
    }

    /// Abandons the transaction **without sending anything**, because the library still has to
    /// check whether it is open. The connection is closed afterwards.
    fn abandon(open: Self::Open<'_>) {
        std::mem::forget(open);
    }
}

/// A [`Driver`]'s connection, which must follow the same contract. All SQL is ASCII, and contains
/// no user-supplied values.
pub trait Connection: Send {
    /// Runs statements as one simple query. The text may be empty. If that is an error for your client, the library closes the connection after each
    /// rollback.
    fn run<'a>(&'a mut self, statements: &'a str) -> Reply<'a, ()>;

    /// Runs the statements in `before`, and then `query`, which returns at most one row with one
    /// text column, named `reply`. Returns `None` if there is no row, or the value is `NULL`.
    ///
    /// Outside a transaction, both must run in a single transaction. Send them as one simple query
    /// if that returns rows.
    fn fetch<'a>(&'a mut self, before: &'a str, query: &'a str) -> Reply<'a, Option<String>>;

    /// Runs the statements in `before`, and then `statement`, with `keys` as `$1`, a `text[]`, and
    /// `result` as `$2`, a `bytea`. You may pipeline the two. If both fail, this returns the first
    /// error.
    fn execute<'a>(
        &'a mut self,
        before: &'a str,
        statement: &'a str,
        keys: &'a [String],
        result: Option<&'a [u8]>,
    ) -> Reply<'a, ()>;

    /// Whether the client library has queued a rollback of the whole transaction, to be sent with
    /// the next request. sqlx does so if the function is dropped while it is creating a savepoint.
    fn has_unsent_rollback(&self) -> bool {
        false
    }

    /// Whether the client library is still in a transaction after [`Driver::commit`] or [`Driver::roll_back`], because it has only ended a
    /// savepoint that the function has leaked. With the default, `None`, the library asks the server, which costs a round trip.
    fn has_open_transaction(&mut self) -> Option<bool> {
        None
    }
}

/// An error from a [`Driver`] or a [`TransactionClient`](crate::within::TransactionClient).
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct DriverError {
    cause: Cause,
    message: String,
    source: Option<Box<dyn Error + Send + Sync>>,
}

#[derive(Debug)]
enum Cause {
    /// With this SQLSTATE.
    Server(String),
    Client(BackendErrorKind),
}

impl DriverError {
    /// Creates an error from the SQLSTATE and message that the server or a pooler sent.
    #[must_use]
    pub fn of_server(code: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            cause: Cause::Server(code.into()),
            message: message.into(),
            source: None,
        }
    }

    /// Creates a client-side error. A broken connection is
    /// [`Unreachable`](BackendErrorKind::Unreachable), and an exhausted pool is
    /// [`Timeout`](BackendErrorKind::Timeout).
    #[must_use]
    pub fn of_client(kind: BackendErrorKind, message: impl Into<String>) -> Self {
        Self {
            cause: Cause::Client(kind),
            message: message.into(),
            source: None,
        }
    }

    /// Adds the client library's own error. It becomes the source of the [`BackendError`](crate::BackendError).
    #[must_use]
    pub fn with_source(mut self, source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// The SQLSTATE. Empty if the error isn't from the server.
    pub(crate) fn code(&self) -> &str {
        match &self.cause {
            Cause::Server(code) => code,
            Cause::Client(_) => "",
        }
    }

    /// Otherwise the connection has broken, the reply is missing, or the client library has failed.
    pub(crate) fn is_from_server(&self) -> bool {
        !self.code().is_empty()
    }

    /// The code and the message, if the server or a pooler has sent this error.
    pub(crate) fn of_the_server(&self) -> Option<ServerError<'_>> {
        let (code, message) = (self.code(), &self.message);
        self.is_from_server()
            .then_some(ServerError { code, message })
    }

    /// Whether the connection has ended, and with it any open transaction.
    pub(crate) fn ends_connection(&self) -> bool {
        matches!(self.cause, Cause::Client(BackendErrorKind::Unreachable))
            || self
                .of_the_server()
                .is_some_and(|error| error.ends_connection())
    }

    /// The error for the user. `context` says what has failed. `judge` gives an error of the server its kind, and advice, which may be empty.
    pub(crate) fn explained(
        self,
        context: &str,
        judge: impl FnOnce(&ServerError<'_>) -> (BackendErrorKind, String),
    ) -> BackendError {
        let message = &self.message;
        let (kind, advice) = match &self.cause {
            Cause::Client(kind) => (*kind, String::new()),
            Cause::Server(code) => judge(&ServerError { code, message }),
        };
        let separator = if advice.is_empty() { "" } else { "; " };
        let mut error = BackendError::new(kind, format!("{context}: {message}{separator}{advice}"));
        if (self.of_the_server()).is_some_and(|error| error.is_callers_fault()) {
            error.blame_caller();
        }
        match self.source {
            Some(source) => error.with_source(source),
            None => error,
        }
    }
}
