//! Replays the first response if an HTTP request is repeated.

#[cfg(feature = "actix")]
mod actix;
mod attempt;
#[cfg(feature = "axum")]
mod axum;
mod completion;
mod fingerprint;
mod key;
mod problem;
mod request;

#[cfg(feature = "actix")]
pub use actix::IdempotencyMiddleware;
#[cfg(feature = "axum")]
pub use axum::IdempotencyService;

use std::time::Duration;

use self::fingerprint::hash;
use self::problem::Problem;
use super::response::LARGEST_BODY;
use crate::manager::LockManager;
use crate::options::OnInterrupted;

const HEADER: &str = "idempotency-key";
/// A byte takes up to six bytes in the storage, and Redis by default closes a subscriber's connection when 32 MiB wait to be sent.
const LARGEST_RESPONSE_LIMIT: usize = 4 * 1_024 * 1_024;

/// Replays the first response if a request is repeated: a layer for axum, a middleware for actix-web. The layer recognizes repeated requests
/// by their header `Idempotency-Key`, and follows the IETF draft *The Idempotency-Key HTTP Header Field*. The
/// [guide](crate::guide::idempotency) has [the order of layers](crate::guide::idempotency#the-order-of-layers), which matters.
///
/// A client that gets no response sends its request again with the same idempotency key. The handler runs once. The layer stores the
/// status, headers and body of the handler's response for the time that you set.
///
/// | Request | Response |
/// |---|---|
/// | the first request with this key | from the handler |
/// | the same request again, also a multipart form with a new boundary | the first response, with the header `Idempotency-Replayed: true` |
/// | the same request while the handler still runs, or its response is recorded | 409, with `Retry-After: 1` |
/// | the same key with another body, method, path or query | 422 |
/// | with a key, and a body above [`largest_request`](Self::largest_request) | 413 |
/// | a `POST` or `PATCH` without a key | from the handler, or 400 if you have called [`required`](Self::required) |
/// | a `POST` or `PATCH` with an invalid key | 400, which says what is wrong |
/// | a method other than `POST` or `PATCH` | from the handler |
///
/// A key is a text of printable ASCII characters and spaces, with or without the draft's quotes. It must not be empty.
///
/// The last argument of [`new`](Self::new) is a function. It takes a request, and returns the name of the user who sent the request. The
/// name keeps users from getting each other's responses, so use the name that your authentication has checked. Add the authentication layer
/// after this layer, so that authentication runs first. If several tenants or hosts share the storage, include the tenant or host in the
/// name. In axum, put this layer on the outermost router, because nested routers don't see the whole path.
///
/// **Responses are stored in clear text, with all their headers, `Set-Cookie` too.** Whoever can read the storage can read them, and a
/// replay sets the same cookies again. So add the layer that sets session cookies after this layer.
///
/// # When the client leaves
///
/// A handler runs to its end, even if its client closes the connection. So the client gets the response when it sends the request again.
/// The handler then moves to a new task, and keeps its lock manager. It only keeps the task-local values of outer layers if
/// [`RunToEnd`](super::RunToEnd) is outside of those. A timeout inside this layer stops the handler half-way.
///
/// Your HTTP server's graceful shutdown doesn't wait for a handler whose client has left. So call [`LockManager::shutdown`] too. That
/// method gives these handlers time to finish, and stops them when that time is nearly over. With actix-web, let it return
/// [before you stop the server](crate::guide::shutdown#actix-web).
///
/// # Locks inside the handler
///
/// The layer can't see how far a handler has come. So in a shutdown, a handler that waits for a lock keeps waiting, and counts as interrupted
/// if the time runs out. If a handler returns a lock's refusal, such as 409, its retry runs from the beginning. Take locks before the work.
///
/// # When a handler is interrupted
///
/// A crash, a panic, a lost lock or the end of a shutdown can stop a handler half-way. That leaves a mark on its key. When the client repeats
/// its request, the handler runs again, and can ask [`HeldLock::was_interrupted`](crate::HeldLock::was_interrupted) in order to check first
/// what was done. The handler gets the key's lock in one of two ways:
///
/// * From the request's extensions: `Option<Extension<HeldLock>>` in axum, `Option<ReqData<HeldLock>>` in actix-web. It is `None` for a
///   request without a key.
/// * From [`current`](crate::current), unless the handler has a lock of its own.
///
/// **Catch panics outside of this layer.** Inside, a panic becomes a response with status 500, which leaves no mark.
///
/// If the handler can't check, set [`on_interrupted`](Self::on_interrupted) to [`OnInterrupted::Refuse`]. The repeated request then gets
/// status 409 with the type `lock-interrupted` and without `Retry-After`, until the time `keep` is over or you call `lockctl forget`.
///
/// # Responses that let the handler run again
///
/// These responses ask the client to send its request again, so they aren't stored:
///
/// | The client should try | Response |
/// |---|---|
/// | later | 408, 409, 423, 425, 429, 5xx, and any other 4xx with the header `Retry-After` |
/// | at another address, or over another connection | 307, 308, 421, 426. To redirect after the work is done, use 303 |
/// | with credentials | 401, 407 |
/// | in another form | 405, 406, 411 to 415, 417, 428, 431 |
/// | for new events | a stream of the type `text/event-stream` |
///
/// # Streams, large responses and compression
///
/// The layer records a body while the client gets it. In these cases the request counts as done, but there is no response to replay. The
/// handler doesn't run again, and a repeated request gets status 500 with the type `lock-no-result`:
///
/// * The body is larger than [`largest_response`](Self::largest_response). The first client still gets all of it.
/// * The body breaks with an error or a panic.
/// * The body hasn't ended 30 s after its client has left, or when a shutdown stops its recording.
///
/// Add a compression layer after this layer, so that it compresses each response for its client. If it is inside this layer, it is only
/// offered `gzip` and `deflate`, and a replay is decompressed for a client that doesn't accept the stored encoding.
///
/// # Examples
#[cfg_attr(feature = "axum", doc = "```")]
#[cfg_attr(not(feature = "axum"), doc = "```ignore")]
/// use std::time::Duration;
///
/// use axum::{Router, http::request::Parts, routing::post};
/// use lockruntime::LockManager;
/// use lockruntime::web::IdempotencyKeys;
///
/// #[derive(Clone)]
/// struct User(String);
///
/// /// Your authentication middleware has stored the user in the request's extensions.
/// fn user(request: &Parts) -> String {
///     request.extensions.get().map_or(String::new(), |User(name)| name.clone())
/// }
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = LockManager::from_url("memory://")?;
/// let day = Duration::from_secs(24 * 60 * 60);
/// let app: Router = Router::new()
///     .route("/payments", post(async || "paid"))
///     .layer(IdempotencyKeys::new(locks, day, user));
/// # Ok(()) }
/// ```
#[cfg_attr(feature = "actix", doc = "```")]
#[cfg_attr(not(feature = "actix"), doc = "```ignore")]
/// use std::time::Duration;
///
/// use actix_web::{App, HttpMessage, HttpRequest, web};
/// use lockruntime::LockManager;
/// use lockruntime::web::IdempotencyKeys;
///
/// /// Your authentication middleware has stored the user's name in the request's extensions.
/// fn user(request: &HttpRequest) -> String {
///     request.extensions().get::<String>().cloned().unwrap_or_default()
/// }
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = LockManager::from_url("memory://")?;
/// let day = Duration::from_secs(24 * 60 * 60);
/// let app = App::new()
///     .route("/payments", web::post().to(async || "paid"))
///     .wrap(IdempotencyKeys::new(locks, day, user));
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct IdempotencyKeys<U> {
    settings: Settings,
    user: U,
    required: bool,
}

/// What a request with a key needs.
#[derive(Clone, Debug)]
struct Settings {
    locks: LockManager,
    keep: Duration,
    lease: Option<Duration>,
    on_interrupted: OnInterrupted,
    largest_request: usize,
    largest_response: usize,
}

impl<U> IdempotencyKeys<U> {
    /// Stores responses in the storage of `locks` for the time `keep`: 1 ms to a year. If `keep` is outside this range, requests with a key
    /// get status 500. They also get status 500 on a quorum, which can't store results. If the storage can't be reached, the handler
    /// doesn't run, and the client gets status 503.
    #[must_use]
    pub fn new(locks: LockManager, keep: Duration, user: U) -> Self {
        let settings = Settings {
            locks,
            keep,
            lease: None,
            on_interrupted: OnInterrupted::Run,
            largest_request: 1_024 * 1_024,
            largest_response: LARGEST_BODY,
        };
        Self {
            settings,
            user,
            required: false,
        }
    }

    /// Refuses a `POST` or `PATCH` without a key.
    #[must_use]
    pub fn required(mut self) -> Self {
        self.required = true;
        self
    }

    /// The lease of a key's lock; by default that of the manager. If a process dies while a handler runs, repeated requests get status 409
    /// for up to this time. The lease is renewed, so it doesn't limit how long a handler runs. With a lease that
    /// [`LockRequest::lease`](crate::LockRequest::lease) doesn't allow, requests with a key get status 500.
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> Self {
        self.settings.lease = Some(lease);
        self
    }

    /// What a request does if an earlier handler for its key [was interrupted](Self#when-a-handler-is-interrupted). By default the handler
    /// runs again.
    #[must_use]
    pub fn on_interrupted(mut self, on_interrupted: OnInterrupted) -> Self {
        self.settings.on_interrupted = on_interrupted;
        self
    }

    /// The largest body of a request with a key, in bytes; 1 MiB by default. The layer reads the body into memory before the handler starts.
    #[must_use]
    pub fn largest_request(mut self, bytes: usize) -> Self {
        self.settings.largest_request = bytes;
        self
    }

    /// The largest body of a response that is stored, in bytes; 256 KiB by default. The layer keeps no more than this of a body in memory
    /// while it records. In the storage, a byte of ASCII text takes about one byte, and a binary one up to six.
    ///
    /// # Panics
    ///
    /// If `bytes` is more than 4 MiB.
    #[must_use]
    #[track_caller]
    pub fn largest_response(mut self, bytes: usize) -> Self {
        assert!(
            bytes <= LARGEST_RESPONSE_LIMIT,
            "largest_response is {bytes} bytes, and can be at most {LARGEST_RESPONSE_LIMIT} (4 MiB); keep larger bodies elsewhere, and respond with their address"
        );
        self.settings.largest_response = bytes;
        self
    }

    /// The key for the lock. `None` if the request needs none. `header`: the content of `Idempotency-Key`, if there is one.
    fn key(
        &self,
        method: &str,
        header: Option<&[u8]>,
        user: impl FnOnce(&U) -> String,
    ) -> Result<Option<String>, Problem> {
        if !["POST", "PATCH"].contains(&method) || header.is_none() && !self.required {
            return Ok(None);
        }
        let key = key::parse(header.ok_or(Problem::NoKey)?)?;
        // both may have any length, and the user's name any content
        let (user, key) = (hash([user(&self.user).as_bytes()]), hash([key.as_bytes()]));
        Ok(Some(format!("idempotency:{user}:{key}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_post_or_patch_needs_a_key_and_only_if_it_is_required() {
        let keys = IdempotencyKeys::new(LockManager::memory(), Duration::from_secs(1), ());
        let read = |keys: &IdempotencyKeys<()>, method, header| {
            keys.key(method, header, |()| "ana".to_owned())
        };
        assert!(read(&keys, "PATCH", Some(b"8e03")).unwrap().is_some());
        assert_eq!(read(&keys, "GET", Some(b"8e03")), Ok(None));
        assert_eq!(read(&keys, "POST", None), Ok(None));
        let keys = keys.required();
        assert_eq!(read(&keys, "POST", None), Err(Problem::NoKey));
        assert_eq!(read(&keys, "GET", None), Ok(None));
    }

    #[test]
    #[should_panic(expected = "can be at most 4194304")]
    fn a_limit_that_the_storage_cannot_serve_is_refused_at_the_start() {
        let keys = IdempotencyKeys::new(LockManager::memory(), Duration::from_secs(1), ());
        drop(keys.largest_response(usize::MAX));
    }
}
