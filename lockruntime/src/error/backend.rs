//! The errors of a storage.

use std::error::Error;
use std::panic::Location;

use crate::key::LockKey;

/// The kind of a [`BackendError`].
///
/// The manager [retries a temporary error](crate::guide::errors#errors-of-the-backend), and returns
/// a permanent one at once.
///
/// # What PostgreSQL replies
///
/// For the `postgres://` backend, the errors in this table are permanent, and so is a failed TLS
/// handshake. All others count as temporary. That includes `XX000`, which some providers' proxies
/// send for every outage.
///
/// | SQLSTATE | what it means | kind |
/// |---|---|---|
/// | class `28`, `42501` | wrong user or password, or a missing permission | `Permission` |
/// | `3D000` | the database doesn't exist | `Unsupported` |
/// | `3F000`, `42P01`, `42883` | the schema is missing | `Unsupported` |
/// | `LR001` | the isolation level isn't `READ COMMITTED` | `Unsupported` |
/// | `08P01`, if its message says so | PgBouncer refuses the login, the database or a parameter | `Permission`, `Unsupported` |
///
/// # What Redis replies
///
/// The table lists what servers and proxies reply. An entry in code style is the error's first
/// word. An entry in quotes can be anywhere in the error's text. Other errors count as temporary,
/// except failed TLS handshakes and errors of Lua itself.
///
/// | kind | temporary | errors | what they usually mean |
/// |---|---|---|---|
/// | `NotReady` | yes | `LOADING`, `BUSY`, `MASTERDOWN`, `NOMASTERLINK`, `NOREPLICAS`, `MISCONF`, `CLUSTERDOWN`, `TRYAGAIN`, `MOVED`, `ASK`, `UNBLOCKED`, `IOERR`, `INPROG`, `NOGOODSLAVE`, `NOQUORUM`, `NOSCRIPT`, "max number of clients", "no upstream host", "upstream failure", "upstream protocol error" | The server is loading, busy, failing over, resharding, full of clients or unable to save, or a proxy can't reach it |
/// | `ReadOnly` | yes | `READONLY`, `REDIRECT` | The server is a replica |
/// | `OutOfMemory` | yes | `OOM` | `maxmemory` is reached |
/// | `Permission` | **no** | `NOAUTH`, `WRONGPASS`, `NOPERM`, `DENIED`, "invalid password", "operation not permitted", "no password is set", "without any password configured", "acl failure", "the user executing the script can't", "no permissions to access database" | The login is wrong, the user lacks a permission, or the server is in protected mode |
/// | `Foreign` | **no** | `WRONGTYPE`, `FOREIGN` | The lock's key holds a value that isn't a lock |
/// | `Unsupported` | **no** | `NOPROTO`, `CROSSSLOT`, "unknown command", "unknown redis command", "unsupported command", "not allowed from script", "could not find scripting engine", "cluster support disabled" | A command is disabled, or the server or proxy lacks a feature. For `NOPROTO`, add `protocol=2` to the URL |
/// | `Protocol` | **no** | `EXECABORT`, "wrong number of arguments", "invalid request", "protocol error", "db index is out of range", "select is not allowed" | A proxy alters the requests, or the URL's database number doesn't exist |
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum BackendErrorKind {
    /// The connection couldn't be established, or was lost.
    Unreachable,
    /// The request timed out. It may still have been executed.
    Timeout,
    /// Too few masters of a quorum replied.
    NoQuorum,
    /// Too few replicas confirmed the lock in time (`confirm_replicas`), or the mark of a call with
    /// `on_interrupted = "refuse"`.
    NotReplicated,
    /// The server is loading its data, is running a long script, has no master or too few replicas,
    /// or can't persist its data. On PostgreSQL, this also covers serialization failures and
    /// deadlocks.
    NotReady,
    /// The server is a replica and refuses writes.
    ReadOnly,
    /// The server's memory is full.
    OutOfMemory,
    /// Authentication failed, or the user lacks a permission.
    Permission,
    /// The TLS handshake failed. A certificate isn't trusted, isn't for this host, or is missing.
    Tls,
    /// A Redis key that this lock needs already contains other data. That data isn't changed.
    Foreign,
    /// The server's reply couldn't be understood, or the server refused the request for another reason.
    Protocol,
    /// The backend doesn't support the request, or the database lacks the library's
    /// [schema](crate::schema).
    Unsupported,
    /// Redis [isn't declared](crate::guide::redis#declaring-a-server), so it is new, or has lost its
    /// data. Only a call with `"refuse"` gets this.
    Undeclared,
}

impl BackendErrorKind {
    /// Whether the error may be temporary.
    #[must_use]
    pub fn is_transient(self) -> bool {
        match self {
            Self::Unreachable
            | Self::Timeout
            | Self::NoQuorum
            | Self::NotReplicated
            | Self::NotReady
            | Self::ReadOnly
            | Self::OutOfMemory => true,
            Self::Permission
            | Self::Tls
            | Self::Foreign
            | Self::Protocol
            | Self::Unsupported
            | Self::Undeclared => false,
        }
    }
}

/// An error from the backend. Its message contains the server's address, but never a password.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct BackendError(Box<BackendErrorInner>);

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct BackendErrorInner {
    kind: BackendErrorKind,
    message: String,
    /// What to say instead outside a call, if `message` may quote a key.
    keyless_message: Option<String>,
    source: Option<Box<dyn Error + Send + Sync>>,
    /// No request was sent, so nothing was executed.
    unsent: bool,
    /// A transaction's function has run, and its writes are undone.
    rolled_back: bool,
    /// The request was to end a hold or an attempt, so the work under the lock has run.
    after_work: bool,
    /// A healthy database has refused a transaction, because of its caller or a competing one.
    is_callers_fault: bool,
    unreached: Option<Unreached>,
    /// The nodes of a quorum whose failures the message describes.
    #[cfg(feature = "quorum")]
    failed_nodes: Vec<usize>,
}

/// The backend had never been reached when a call failed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unreached {
    /// The call's place in the user's code.
    pub(crate) location: Option<&'static Location<'static>>,
}

impl BackendError {
    /// Why a manager does nothing in a process that inherited it.
    pub(crate) fn inherited() -> Self {
        Self::new(
            BackendErrorKind::Protocol,
            "this process was forked after its lock manager was built, so it has no watchdog \
             thread and no connections of its own; build a manager in each process, after the \
             fork",
        )
    }

    /// Creates an error in a custom backend. The message should give the address, and say what to
    /// do.
    #[must_use]
    pub fn new(kind: BackendErrorKind, message: impl Into<String>) -> Self {
        Self(Box::new(BackendErrorInner {
            kind,
            message: message.into(),
            keyless_message: None,
            source: None,
            unsent: false,
            rolled_back: false,
            after_work: false,
            is_callers_fault: false,
            unreached: None,
            #[cfg(feature = "quorum")]
            failed_nodes: Vec::new(),
        }))
    }

    pub(crate) fn unsent(mut self) -> Self {
        self.0.unsent = true;
        self
    }

    #[cfg(feature = "quorum")]
    pub(crate) fn with_failed_nodes(mut self, nodes: Vec<usize>) -> Self {
        self.0.failed_nodes = nodes;
        self
    }

    #[cfg(feature = "quorum")]
    pub(crate) fn failed_nodes(&self) -> &[usize] {
        &self.0.failed_nodes
    }

    #[cfg(feature = "transaction")]
    pub(crate) fn rolled_back(mut self) -> Self {
        self.0.message = format!("the transaction was rolled back: {}", self.0.message);
        self.0.rolled_back = true;
        self
    }

    pub(super) fn is_rolled_back(&self) -> bool {
        self.0.rolled_back
    }

    pub(crate) fn after_work(mut self) -> Self {
        self.0.after_work = true;
        self
    }

    pub(crate) fn is_after_work(&self) -> bool {
        self.0.after_work
    }

    #[cfg(feature = "transaction")]
    pub(crate) fn blame_caller(&mut self) {
        self.0.is_callers_fault = true;
    }

    pub(super) fn is_callers_fault(&self) -> bool {
        self.0.is_callers_fault
    }

    pub(crate) fn mark_unreached(&mut self, location: Option<&'static Location<'static>>) {
        self.0.unreached = Some(Unreached { location });
    }

    pub(crate) fn unreached(&self) -> Option<Unreached> {
        self.0.unreached
    }

    /// The same error for another lock, without its source.
    pub(crate) fn again(&self) -> Self {
        let mut again = Self::new(self.0.kind, &*self.0.message);
        again.0.keyless_message.clone_from(&self.0.keyless_message);
        again.0.unsent = self.0.unsent;
        again
    }

    /// Sets the message of [`without_key`](Self::without_key). Every error whose own message names
    /// a key, or quotes a reply that may, needs one.
    #[allow(
        dead_code,
        clippy::allow_attributes,
        reason = "only optional backends use it"
    )]
    pub(crate) fn with_keyless_message(mut self, message: String) -> Self {
        self.0.keyless_message = Some(message);
        self
    }

    /// The same error for a log line or an event that belongs to no call, and so has no key to
    /// redact. It has no source, because that may quote the key too.
    pub(crate) fn without_key(&self) -> Self {
        let message = self.0.keyless_message.as_ref().unwrap_or(&self.0.message);
        Self::new(self.0.kind, message)
    }

    pub(crate) fn was_sent(&self) -> bool {
        !self.0.unsent
    }

    /// Attaches the client library's error as the source.
    #[must_use]
    pub fn with_source(mut self, source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        self.0.source = Some(source.into());
        self
    }

    /// The kind of the error.
    #[must_use]
    pub fn kind(&self) -> BackendErrorKind {
        self.0.kind
    }

    /// The same error without the parts of the key that must not be shown. The server's message may contain the key.
    pub(crate) fn about(mut self, key: &LockKey) -> Self {
        if let Some(message) = key.redacted(&self.0.message) {
            self.0.message = message;
            self.0.source = None;
        }
        self
    }
}
