//! Replays the first response if an HTTP request is repeated.

#[cfg(feature = "actix")]
mod actix;
#[cfg(feature = "axum")]
mod axum;

#[cfg(feature = "actix")]
pub use actix::IdempotencyMiddleware;
#[cfg(feature = "axum")]
pub use axum::IdempotencyService;

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::runtime::Handle;

use super::Refusal;
use crate::manager::{self, LockManager};

/// The largest content of a request that has a key, in bytes.
const LARGEST_REQUEST: usize = 1_024 * 1_024;
/// These responses ask the client to try again, or to log in first, so they aren't stored. Neither are those from 500 on.
const NOT_YET: [u16; 6] = [401, 408, 409, 423, 425, 429];
const HEADER: &str = "idempotency-key";
/// In responses that are repeated.
const REPLAYED: &str = "idempotency-replayed";

/// Replays the first response if a request is repeated: a layer for axum, a middleware for actix-web. The layer recognizes repeated requests
/// by their header `Idempotency-Key`, and follows the IETF draft *The Idempotency-Key HTTP Header Field*.
///
/// A client that gets no response sends its request again with the same idempotency key. The handler runs once. The layer stores the
/// status, headers and body of the handler's response for the time that you set.
///
/// | Request | Response |
/// |---|---|
/// | the first request with this key | from the handler |
/// | the same request again | the first response, with the header `Idempotency-Replayed: true` |
/// | the same request while the handler still runs | 409 |
/// | the same key with another body, method, path or query | 422 |
/// | with a key, and a body of more than 1 MiB | 413 |
/// | a `POST` or `PATCH` without a key | from the handler, or 400 if you have called [`required`](Self::required) |
/// | a `POST` or `PATCH` with an invalid key | 400 |
/// | a method other than `POST` or `PATCH` | from the handler |
///
/// A handler runs to its end, even if its client closes the connection. So the client gets the response when it sends the request again. If
/// you have a timeout layer, add it after this layer, so that the timeout is the outer layer. Otherwise the timeout stops the handler
/// half-way. When the client leaves, the handler moves to a new task. The handler keeps its lock manager, but loses the other task-local
/// values of outer layers.
///
/// Some responses aren't stored. If the handler returns one of the following, the handler runs again when the client repeats its request:
///
/// * Status 401, 408, 409, 423, 425, 429, and 5xx.
/// * Any other 4xx status with the header `Retry-After`.
/// * Streams, that is, responses whose length isn't known in advance. But a stream with a `Content-Encoding` is stored, unless its content
///   type is `text/event-stream`.
///
/// A response of more than about 125 KB is too large to store. The handler doesn't run again, and later requests with the same key get
/// status 500.
///
/// The last argument of [`new`](Self::new) is a function. It takes a request, and returns the name of the user who sent the request. The
/// name keeps users from getting each other's responses, so use the name that your authentication has checked. Add the authentication layer
/// after this layer, so that authentication runs first. If several tenants or hosts share the storage, include the tenant or host in the
/// name. In axum, put this layer on the outermost router, because nested routers don't see the whole path.
///
/// Your HTTP server's graceful shutdown doesn't wait for a handler whose client has left. So call [`LockManager::shutdown`] too. That
/// method gives these handlers time to finish, and stops them when that time is nearly over.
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
    locks: LockManager,
    keep: Duration,
    user: U,
    required: bool,
}

impl<U> IdempotencyKeys<U> {
    /// Stores responses in the storage of `locks` for the time `keep`: 1 ms to a year. If `keep` is outside this range, requests with a key
    /// get status 500. They also get status 500 on a quorum, which can't store results. If the storage can't be reached, the handler
    /// doesn't run, and the client gets status 503.
    #[must_use]
    pub fn new(locks: LockManager, keep: Duration, user: U) -> Self {
        Self {
            locks,
            keep,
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

    /// The key for the lock. `None` if the request needs none. `header`: the content of `Idempotency-Key`, if there is one.
    fn key(
        &self,
        method: &str,
        header: Option<&[u8]>,
        user: impl FnOnce(&U) -> String,
    ) -> Result<Option<String>, Refusal> {
        if !["POST", "PATCH"].contains(&method) {
            return Ok(None);
        }
        let Some(header) = header else {
            return if self.required { Err(NO_KEY) } else { Ok(None) };
        };
        let text = std::str::from_utf8(header).unwrap_or_default().trim();
        // the draft wants quotes, and many clients send none
        let quoted = text
            .strip_prefix('"')
            .and_then(|text| text.strip_suffix('"'));
        let key = quoted.unwrap_or(text);
        let known = |byte: u8| byte.is_ascii_graphic() && byte != b'"' && byte != b'\\';
        if key.is_empty() || key.len() > 255 || !key.bytes().all(known) {
            return Err(NO_KEY);
        }
        // the user's name may have any length and content
        let user = hash([user(&self.user).as_bytes()]);
        Ok(Some(format!(
            "idempotency:{user}:{}",
            hash([key.as_bytes()])
        )))
    }
}

const NO_KEY: Refusal = Refusal {
    status: 400,
    name: "idempotency-key",
    title: "Idempotency-Key",
    detail: "This request needs the header Idempotency-Key: a text of your choice with 1 to 255 characters, the same when you repeat the request. Nothing was done.",
};
const TOO_LARGE: Refusal = Refusal {
    status: 413,
    name: "idempotency-too-large",
    title: "Too large",
    detail: "A request with an Idempotency-Key can't be that large, or it ended early. Nothing was done.",
};

/// A handler that runs to its end, even if its client closes the connection: dropping this spawns the rest of it. The client will repeat
/// its request, and must get this response.
struct RunToCompletion<F> {
    handler: Option<Pin<Box<F>>>,
    /// The manager of this task.
    locks: Option<LockManager>,
    spawn: fn(Pin<Box<F>>, Option<LockManager>),
}

impl<F> RunToCompletion<F> {
    fn new(handler: F, spawn: fn(Pin<Box<F>>, Option<LockManager>)) -> Self {
        Self {
            handler: Some(Box::pin(handler)),
            locks: manager::current(),
            spawn,
        }
    }
}

impl<F: Future> Future for RunToCompletion<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        // taken out, so that a handler that panics isn't polled again
        let mut handler = self.handler.take().expect("polled after its end");
        let polled = handler.as_mut().poll(context);
        if polled.is_pending() {
            self.handler = Some(handler);
        }
        polled
    }
}

impl<F> Drop for RunToCompletion<F> {
    fn drop(&mut self) {
        if let Some(rest) = self.handler.take()
            && Handle::try_current().is_ok()
        {
            (self.spawn)(rest, self.locks.take());
        }
    }
}

/// The rest of a handler whose client is gone, with its manager.
async fn rest<F: Future>(handler: Pin<Box<F>>, locks: Option<LockManager>) {
    // nobody is there to get the response
    match locks {
        Some(locks) => drop(locks.scope(handler).await),
        None => drop(handler.await),
    }
}

/// Whether a response is stored. `length`: of its content, if it is known.
fn is_final(
    status: u16,
    header: impl Fn(&'static str) -> Option<String>,
    length: Option<u64>,
) -> bool {
    let not_yet = status >= 500
        || NOT_YET.contains(&status)
        || status >= 400 && header("retry-after").is_some();
    // compressed content ends, but its length isn't known in advance
    let is_compressed = || header("content-encoding").is_some();
    let is_event_stream = || {
        let kind = header("content-type").unwrap_or_default();
        kind.starts_with("text/event-stream")
    };
    !not_yet && (length.is_some() || is_compressed() && !is_event_stream())
}

/// A hash of several parts, in hexadecimal.
fn hash<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> String {
    let mut hash = Sha256::new();
    for part in parts {
        // the same bytes in 32-bit and 64-bit processes
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    let mut digits = const_hex::encode(hash.finalize());
    digits.truncate(32);
    digits
}

/// A response in the storage. Header values and content are bytes: each is stored as the character with its number.
#[derive(Debug, Serialize, Deserialize)]
struct StoredResponse {
    status: u16,
    headers: Vec<(String, String)>,
    content: String,
}

fn to_text(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

fn to_bytes(text: &str) -> Vec<u8> {
    text.chars().filter_map(|c| u8::try_from(c).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_with_and_without_quotes() {
        let keys = |required| {
            let keys = IdempotencyKeys::new(LockManager::memory(), Duration::from_secs(1), "ana");
            if required { keys.required() } else { keys }
        };
        let read = |method, header: Option<&str>, user: &str| {
            let header = header.map(str::as_bytes);
            keys(false)
                .key(method, header, |_| user.to_owned())
                .map_err(|refusal| refusal.status)
        };
        let plain = read("POST", Some("8e03"), "ana").unwrap().unwrap();
        assert!(plain.starts_with("idempotency:"), "{plain}");
        assert_eq!(
            read("PATCH", Some("\"8e03\""), "ana"),
            Ok(Some(plain.clone()))
        );
        assert_ne!(read("POST", Some("8e03"), "bia"), Ok(Some(plain)));
        assert_eq!(read("GET", Some("8e03"), "ana"), Ok(None));
        assert_eq!(read("POST", None, "ana"), Ok(None));
        for wrong in ["", "\"\"", "a b", "\"a", "é", &"x".repeat(256)] {
            assert_eq!(read("POST", Some(wrong), "ana"), Err(400), "{wrong}");
        }
        assert!(keys(true).key("POST", None, |_| String::new()).is_err());
    }

    #[test]
    fn all_bytes_survive() {
        let bytes: Vec<u8> = (0..=255).collect();
        assert_eq!(to_bytes(&to_text(&bytes)), bytes);
    }
}
