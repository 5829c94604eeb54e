//! The `Idempotency-Key` header: its extractor, and the layer that replays the first response.

#[cfg(feature = "actix")]
mod actix;
mod admission;
mod attempt;
#[cfg(feature = "axum")]
mod axum;
mod choice;
mod completion;
mod extractor;
mod fingerprint;
mod key;
mod problem;
mod request;
mod verdict;

#[cfg(feature = "actix")]
pub use actix::IdempotencyMiddleware;
#[cfg(feature = "axum")]
pub use axum::IdempotencyService;
pub use extractor::{IdempotencyKey, OptionalIdempotencyKey};
pub use problem::IdempotencyKeyRejection;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use self::choice::Unstated;
use super::response::LARGEST_BODY;
use crate::manager::LockManager;
use crate::options::OnInterrupted;

const HEADER: &str = "Idempotency-Key";
/// A byte takes up to six bytes in the storage, and Redis by default closes a subscriber's connection when 32 MiB wait to be sent.
const LARGEST_RESPONSE_LIMIT: usize = 4 * 1_024 * 1_024;

/// An axum layer and actix-web middleware that replays the first response when a request is
/// retried.
///
/// It recognizes retries by their `Idempotency-Key` header, following the IETF draft *The
/// Idempotency-Key HTTP Header Field*. The [guide](crate::guide::idempotency) has
/// [the order of layers](crate::guide::idempotency#the-order-of-layers), which matters.
///
/// The handler runs once, and the layer stores the status, headers and body of its response with
/// the TTL that you set.
///
/// | Request | Response |
/// |---|---|
/// | the first request with this key | from the handler |
/// | a retry, even of a multipart form with a new boundary | the first response, with the `Idempotency-Replayed: true` header |
/// | a retry while the handler is running, or its response is being recorded | 409, with `Retry-After: 1`, unless you set [`wait`](Self::wait) |
/// | the same key with a different body, method, path or query | 422 |
/// | with a key, and a body above [`largest_request`](Self::largest_request) | 413 |
/// | without a key | from the handler, or 400 if you have called [`required`](Self::required) |
/// | with an empty [key](IdempotencyKey) | 400 |
/// | with a key, but no user | 403; see [`per_user`](Self::per_user) |
/// | a method other than `POST` or `PATCH`, unless you set [`methods`](Self::methods) | from the handler, whatever its key |
///
/// You can put the layer on a whole application, a nested router, a scope or a single route. If a
/// request passes two of them, each stores its response by its own settings, and the outer one
/// answers duplicates first. Give both a clone of the same manager: with two managers for one
/// backend, the inner layer always finds its key busy.
///
/// **Responses are stored in clear text, with their headers**, so anyone who can read the backend
/// can read them. Only `Set-Cookie` is neither stored nor replayed. If a retry needs its cookie,
/// set that in a layer outside this one.
///
/// # Methods by task
///
/// | Task | Methods |
/// |---|---|
/// | Create the layer | [`per_user`], and then [`on_interrupted`] |
/// | Choose which requests it covers | [`methods`], [`header`], [`required`], [`allow_anonymous`] |
/// | Choose which responses it stores | [`store_if`] |
/// | Let duplicates wait | [`wait`] |
/// | Recover sooner from a crash | [`lease`] |
/// | Limit body sizes | [`largest_request`], [`largest_response`] |
///
/// [`allow_anonymous`]: Self::allow_anonymous
/// [`header`]: Self::header
/// [`largest_request`]: Self::largest_request
/// [`largest_response`]: Self::largest_response
/// [`lease`]: Self::lease
/// [`methods`]: Self::methods
/// [`on_interrupted`]: Self::on_interrupted
/// [`per_user`]: Self::per_user
/// [`required`]: Self::required
/// [`store_if`]: Self::store_if
/// [`wait`]: Self::wait
///
/// # When the client disconnects
///
/// A handler runs to completion even if its client disconnects, so that a retry gets its response.
/// After a disconnect, the handler moves to a new task, and keeps its lock manager.
///
/// Your server's graceful shutdown doesn't wait for a handler whose client has disconnected, so add
/// `RunToEnd` and run the server in [`LockManager::serve`]. The whole handler counts as started
/// work, so [its locks need a `wait`](crate::guide::idempotency#during-a-shutdown).
///
/// # Locks inside the handler
///
/// The layer can't see a handler's progress. So during a shutdown, a handler that waits for a lock
/// keeps waiting, and counts as interrupted if the time runs out. If a handler returns a lock
/// error, such as a 409, its retry runs from the beginning, so acquire locks before you
/// do any work.
///
/// # When a handler is interrupted
///
/// A crash, a panic, a lost lock or a shutdown deadline can interrupt a handler, which leaves a
/// mark on its key. So does a response that isn't stored, if the handler has called
/// [`start_effect`](crate::start_effect). You choose what a retry then does, with
/// [`on_interrupted`](Self::on_interrupted).
///
/// With [`OnInterrupted::Refuse`], the retry gets status 409 with the type `lock-interrupted` and
/// without `Retry-After`, until the TTL expires or you run `lockctl resolve`. **Every response that
/// isn't stored leaves a mark too**, and so does an `Err` of inner middleware, because the handler
/// may have charged first. So put rate limiters, login checks and redirects outside this layer.
/// There are only these exceptions:
///
/// * The response is that of a [`LockError`](crate::LockError) whose function didn't start, and
///   wasn't nested in another. The layer can't recognize one that you map to a status yourself.
/// * The handler itself has started effects, and all effects were
///   [taken back](crate::StartedEffect). Those of an inner function with `once` say nothing about
///   the rest of the handler, so taking them back isn't enough.
/// * No effect is left, and the layer would store the response by default, but your
///   [`store_if`](Self::store_if) declines it.
/// * No effect is left, and the status is one with which extractors reject a request's form: 405,
///   406, 411, 413 to 415, 417 or 431.
///
/// This layer's keys are hashes, so give a charge
/// [its own key](crate::guide::idempotency#the-layer), by which you can look it up. Then choose
/// `Run`, or this layer still answers 409 after the payment is settled. In a running service, that
/// [takes two deploys](crate::guide::key_changes#from-refuse-to-run).
///
/// With [`OnInterrupted::Run`], the layer logs a warning and the handler runs again. It can call
/// [`HeldLock::was_interrupted`](crate::HeldLock::was_interrupted) to find out whether it must
/// check for earlier work. A lookup that finds nothing is no proof, so return an error then,
/// instead of charging. The handler gets the key's lock in one of two ways:
///
/// * From the request's extensions: `Option<Extension<HeldLock>>` in axum,
///   `Option<ReqData<HeldLock>>` in actix-web. It is `None` for a request without a key.
/// * From [`current`](crate::current), unless the handler has a lock of its own.
///
/// # Responses that aren't stored
///
/// These responses ask the client to retry, so they aren't stored unless you set
/// [`store_if`](Self::store_if). All others are, including 400, 403 and 404. With `Run`, a retry
/// then runs the handler again. With `Refuse`, most of them
/// [leave a mark](Self#when-a-handler-is-interrupted).
///
/// | The client should try | Response |
/// |---|---|
/// | later | 408, 409, 423, 425, 429, 5xx, and any other 4xx with the `Retry-After` header |
/// | at another address, or over another connection | 307, 308, 421, 426. To redirect after the work is done, use 303 |
/// | with credentials | 401, 407 |
/// | in another form | 405, 406, 411 to 415, 417, 428, 431 |
/// | for new events | a stream of the type `text/event-stream` |
///
/// # Streams, large responses and compression
///
/// The layer records a body while it streams to the client. In these cases the request counts as
/// done, but there is no response to replay. The handler doesn't run again, and a retry gets status
/// 500 with the type `lock-no-result`:
///
/// * The body is larger than [`largest_response`](Self::largest_response). The first client still
///   gets all of it.
/// * The body fails with an error or a panic.
/// * The key's lock is lost while the body streams, however small it is.
/// * The body hasn't finished 30 s after its client disconnected, or when a shutdown stops its
///   recording.
///
/// Add a compression layer after this layer, so that it compresses each response for its client. If
/// it is inside this layer, it is only offered `gzip` and `deflate`, and a replay is decompressed
/// for a client that doesn't accept the stored encoding.
///
/// # Examples
#[cfg_attr(feature = "axum", doc = "```")]
#[cfg_attr(not(feature = "axum"), doc = "```ignore")]
/// use std::time::Duration;
///
/// use axum::{Router, http::request::Parts, routing::post};
/// use lockruntime::web::IdempotencyKeys;
/// use lockruntime::{LockManager, OnInterrupted};
///
/// #[derive(Clone)]
/// struct User(String);
///
/// /// Your authentication middleware has stored the user in the request's extensions.
/// fn user(request: &Parts) -> Option<String> {
///     request.extensions.get().map(|User(name)| name.clone())
/// }
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = LockManager::from_url("memory://")?;
/// let day = Duration::from_hours(24);
/// let app: Router = Router::new()
///     .route("/payments", post(async || "paid"))
///     .layer(IdempotencyKeys::per_user(locks, day, user).on_interrupted(OnInterrupted::Refuse));
/// # Ok(()) }
/// ```
#[cfg_attr(feature = "actix", doc = "```")]
#[cfg_attr(not(feature = "actix"), doc = "```ignore")]
/// use std::time::Duration;
///
/// use actix_web::{App, HttpMessage, HttpRequest, web};
/// use lockruntime::web::IdempotencyKeys;
/// use lockruntime::{LockManager, OnInterrupted};
///
/// struct User(String);
///
/// /// Your authentication middleware has stored the user in the request's extensions.
/// fn user(request: &HttpRequest) -> Option<String> {
///     request.extensions().get().map(|User(name)| name.clone())
/// }
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = LockManager::from_url("memory://")?;
/// let day = Duration::from_hours(24);
/// let app = App::new()
///     .route("/payments", web::post().to(async || "paid"))
///     .wrap(IdempotencyKeys::per_user(locks, day, user).on_interrupted(OnInterrupted::Refuse));
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct IdempotencyKeys<U, I = OnInterrupted> {
    settings: Settings,
    user: U,
    required: bool,
    methods: Arc<[&'static str]>,
    allows_anonymous: bool,
    has_warned: Arc<AtomicBool>,
    choice: PhantomData<I>,
}

/// What a request with a key needs.
#[derive(Clone, Debug)]
struct Settings {
    locks: LockManager,
    keep: Duration,
    header: Arc<str>,
    store_if: StoreIf,
    wait: Duration,
    lease: Option<Duration>,
    on_interrupted: OnInterrupted,
    largest_request: usize,
    largest_response: usize,
}

#[derive(Clone)]
struct StoreIf(Arc<dyn Fn(u16, bool) -> bool + Send + Sync>);

impl fmt::Debug for StoreIf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StoreIf").finish_non_exhaustive()
    }
}

impl IdempotencyKeys<()> {
    /// Stores each user's responses in the backend of `locks`, with the TTL `keep`. The result
    /// becomes a layer when you call [`on_interrupted`](Self::on_interrupted).
    ///
    /// `user` takes the request, as `&Parts` in axum and `&HttpRequest` in actix-web, and returns
    /// the user whom your authentication has verified. That name keeps users from getting each
    /// other's responses. **If user ids repeat across tenants or hosts, include those in the
    /// name**, as in `format!("{tenant}:{id}")`.
    ///
    /// If `user` returns `None` or an empty name, a request with a key gets 403, and the first one
    /// logs a warning. Add your authentication layer after this one, so that it runs first. For
    /// public routes, see [`allow_anonymous`](Self::allow_anonymous).
    ///
    /// Requests with a key get 500 unless `keep` is between 1 ms and ten years or is
    /// `Duration::MAX`, and on a quorum, which can't store results. If the backend is unreachable,
    /// they get 503 and the handler doesn't run.
    #[must_use]
    pub fn per_user<R>(
        locks: LockManager,
        keep: Duration,
        user: impl Fn(&R) -> Option<String> + Clone,
    ) -> IdempotencyKeys<impl Fn(&R) -> String + Clone, Unstated> {
        let user = move |request: &R| user(request).unwrap_or_default();
        IdempotencyKeys::with_defaults(locks, keep, user)
    }
}

impl<U> IdempotencyKeys<U, Unstated> {
    fn with_defaults(locks: LockManager, keep: Duration, user: U) -> Self {
        let settings = Settings {
            locks,
            keep,
            header: HEADER.into(),
            store_if: StoreIf(Arc::new(|_, by_default| by_default)),
            wait: Duration::ZERO,
            lease: None,
            on_interrupted: OnInterrupted::Refuse,
            largest_request: 1_024 * 1_024,
            largest_response: LARGEST_BODY,
        };
        Self {
            settings,
            user,
            required: false,
            methods: ["POST", "PATCH"].into(),
            allows_anonymous: false,
            has_warned: Arc::default(),
            choice: PhantomData,
        }
    }
}

impl<U, I> IdempotencyKeys<U, I> {
    /// Sets what a request does if an earlier handler for its key
    /// [was interrupted](Self#when-a-handler-is-interrupted). The layer doesn't compile without it.
    ///
    /// Choose [`OnInterrupted::Refuse`] if your handlers must never run twice, and
    /// [`OnInterrupted::Run`] if they are safe to repeat. A refusal ends with the layer's TTL, and
    /// a client that still retries is then charged again, unless that TTL is `Duration::MAX`.
    #[must_use]
    pub fn on_interrupted(mut self, on_interrupted: OnInterrupted) -> IdempotencyKeys<U> {
        self.settings.on_interrupted = on_interrupted;
        self.into_stated()
    }

    fn into_stated(self) -> IdempotencyKeys<U> {
        IdempotencyKeys {
            settings: self.settings,
            user: self.user,
            required: self.required,
            methods: self.methods,
            allows_anonymous: self.allows_anonymous,
            has_warned: self.has_warned,
            choice: PhantomData,
        }
    }

    /// Answers 400 if a request with one of the [`methods`](Self::methods) has no key.
    #[must_use]
    pub fn required(mut self) -> Self {
        self.required = true;
        self
    }

    /// Passes requests without a user straight to the handler, even with
    /// [`required`](Self::required). Nothing is stored or replayed for them, so each retry runs.
    ///
    /// If your authentication runs after this layer, every request looks anonymous and none is
    /// protected. So test that a signed-in user's retry gets a replay.
    #[must_use]
    pub fn allow_anonymous(mut self) -> Self {
        self.allows_anonymous = true;
        self
    }

    /// Reads the key from this header instead of `Idempotency-Key`. So does [`IdempotencyKey`] in
    /// the handlers under this layer.
    ///
    /// # Panics
    ///
    /// Panics if `name` isn't a valid header name.
    #[must_use]
    #[track_caller]
    pub fn header(mut self, name: impl AsRef<str>) -> Self {
        let name = name.as_ref();
        let is_token = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
        assert!(
            !name.is_empty() && name.chars().all(is_token),
            "{name:?} isn't a valid header name; pass only the name, such as \"X-Idempotency-Key\""
        );
        self.settings.header = name.into();
        self
    }

    /// The methods that the layer protects, as strings or as your framework's `Method`. They
    /// replace the default, `["POST", "PATCH"]`.
    ///
    /// # Panics
    ///
    /// Panics if the list is empty, or has anything but `POST`, `PUT`, `PATCH` and `DELETE`.
    #[must_use]
    #[track_caller]
    pub fn methods(mut self, methods: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        const WRITING: [&str; 4] = ["POST", "PUT", "PATCH", "DELETE"];
        let mut chosen = Vec::new();
        for method in methods {
            let method = method.as_ref();
            let Some(known) = WRITING.into_iter().find(|known| *known == method) else {
                panic!(
                    "`methods` can't include {method:?}; choose from the methods that modify \
                     data: {WRITING:?}"
                );
            };
            chosen.push(known);
        }
        assert!(
            !chosen.is_empty(),
            "`methods` is empty; choose from {WRITING:?}"
        );
        self.methods = chosen.into();
        self
    }

    /// Chooses which responses are stored. `rule` gets the status, and whether the layer would
    /// store the response [by default](Self#responses-that-arent-stored). After a
    /// response that isn't stored, a retry runs the handler again, unless it is
    /// [refused](Self#when-a-handler-is-interrupted).
    ///
    /// ```
    /// # fn rules(keys: lockruntime::web::IdempotencyKeys<()>) {
    /// // A retry gets the first failure, too.
    /// let keys = keys.store_if(|status, by_default| by_default || status >= 500);
    /// // Or: the service answers temporary errors with 400.
    /// let keys = keys.store_if(|status, by_default| by_default && status != 400);
    /// // Or: only successes.
    /// let keys = keys.store_if(|status, _| (200..300).contains(&status));
    /// # }
    /// ```
    ///
    /// Whatever the rule says, the layer never stores:
    ///
    /// * An event stream.
    /// * An `Err` of inner middleware, which isn't a response yet.
    /// * The 409 or 503 of a [`LockError`](crate::LockError) whose function didn't start and can be
    ///   retried, unless it is "half-way" (see below). The layer can't recognize one that you map
    ///   to a status yourself, or that a spawned task has reduced to its status. Once a handler has
    ///   converted such an error, its own response with the same status isn't stored either.
    ///
    /// So if your handler charges and then takes a lock, **give the charge its own `once`**, or
    /// start an effect and refuse interrupted requests. Otherwise each retry after a busy lock
    /// charges again.
    ///
    /// A ["half-way"](crate::LockError::is_inner) response follows your rule. It comes from a
    /// nested lock, or under [`RunToEnd`](super::RunToEnd), from any lock after a function with
    /// `once`. **If the charge protects itself, keep the default rule**, because a stored 409 or
    /// 503 keeps retries from finishing the work: the customer is charged, and nothing is booked.
    ///
    /// # Panics
    ///
    /// Panics if `rule` stores no 2xx status, because each retry of a success would then run again.
    #[must_use]
    #[track_caller]
    pub fn store_if(mut self, rule: impl Fn(u16, bool) -> bool + Send + Sync + 'static) -> Self {
        assert!(
            (200..300).any(|status| rule(status, true)),
            "`store_if` rejects every 2xx status, so each retry of a successful request would run \
             again; to store additional statuses, use `|status, by_default| by_default || status \
             >= 500`"
        );
        self.settings.store_if = StoreIf(Arc::new(rule));
        self
    }

    /// How long a duplicate waits for the first response. By default it gets 409 immediately.
    ///
    /// A duplicate that has waited never runs the handler. It gets the replay, or 409 if the time
    /// runs out, the first response isn't stored, the backend fails or the manager shuts down.
    /// While it waits, it keeps its body in memory and polls the backend, at intervals that grow
    /// from 10 to 100 ms. With stacked layers, set this on the outermost one.
    #[must_use]
    pub fn wait(mut self, wait: Duration) -> Self {
        self.settings.wait = wait;
        self
    }

    /// Sets the lease of each key's lock. Defaults to the manager's lease.
    ///
    /// If a process dies while a handler is running, retries get a 409 for up to this long. The
    /// lease is renewed, so it doesn't limit how long a handler runs. If it is outside the range of
    /// [`LockRequest::lease`](crate::LockRequest::lease), requests with a key get a 500.
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> Self {
        self.settings.lease = Some(lease);
        self
    }

    /// Sets the maximum body size of a request with a key, in bytes. Defaults to 1 MiB.
    ///
    /// The layer reads the body into memory before the handler starts.
    #[must_use]
    pub fn largest_request(mut self, bytes: usize) -> Self {
        self.settings.largest_request = bytes;
        self
    }

    /// Sets the maximum body size of a stored response, in bytes. Defaults to 256 KiB.
    ///
    /// The layer buffers at most this much of a body while recording it. In the backend, each byte
    /// of ASCII text takes about one byte, and each byte of binary data up to six.
    ///
    /// A replay gets status 503 if its body takes over a second to arrive from the backend. On a
    /// slow link, raise [`release_timeout`](crate::LockManagerBuilder::release_timeout).
    ///
    /// # Panics
    ///
    /// Panics if `bytes` is more than 4 MiB.
    #[must_use]
    #[track_caller]
    pub fn largest_response(mut self, bytes: usize) -> Self {
        assert!(
            bytes <= LARGEST_RESPONSE_LIMIT,
            "largest_response is {bytes} bytes, but must be at most {LARGEST_RESPONSE_LIMIT} (4 \
             MiB); store larger bodies elsewhere, and respond with their URL"
        );
        self.settings.largest_response = bytes;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::admission::Admitted;
    use super::problem::Problem;
    use super::*;

    type Keys = IdempotencyKeys<()>;

    fn keys() -> Keys {
        let keys =
            IdempotencyKeys::with_defaults(LockManager::memory(), Duration::from_secs(1), ());
        keys.on_interrupted(OnInterrupted::Run)
    }

    #[test]
    fn only_a_post_or_patch_needs_a_key_and_only_if_it_is_required() {
        let keys = keys();
        let read = |keys: &IdempotencyKeys<()>, method, header| {
            keys.admit(
                method,
                header,
                |()| "ana".to_owned(),
                &mut Admitted::default(),
            )
        };
        assert!(read(&keys, "PATCH", Some(b"8e03")).unwrap().is_some());
        assert_eq!(read(&keys, "GET", Some(b"8e03")), Ok(None));
        assert_eq!(read(&keys, "POST", None), Ok(None));
        let keys = keys.required();
        assert_eq!(read(&keys, "POST", None), Err(Problem::NoKey));
        assert_eq!(read(&keys, "GET", None), Ok(None));
    }

    #[test]
    fn the_extractor_is_left_the_header_that_the_request_has() {
        let keys = keys();
        for sent in ["Outer", "Inner"] {
            let mut admitted = Admitted::default();
            for name in ["Outer", "Inner"] {
                let value = (name == sent).then_some(b"8e03".as_slice());
                let layer = keys.clone().header(name);
                layer
                    .admit("PUT", value, |()| String::new(), &mut admitted)
                    .unwrap();
            }
            assert_eq!(&*admitted.header, sent);
        }
    }

    #[test]
    fn a_bad_setting_is_refused_at_the_start() {
        let refuses = |set: fn(Keys) -> Keys, words: &str| {
            let panic = std::panic::catch_unwind(|| set(keys())).unwrap_err();
            let formatted = panic.downcast_ref().map(String::as_str);
            let message = formatted.or(panic.downcast_ref().copied()).unwrap();
            assert!(message.contains(words), "{message}");
        };
        refuses(|keys| keys.methods(["POST", "GET"]), "include \"GET\"");
        refuses(|keys| keys.methods(["put"]), "include \"put\"");
        refuses(|keys| keys.methods([""; 0]), "is empty");
        refuses(|keys| keys.header(""), "header name");
        refuses(|keys| keys.header("X-Key:"), "header name");
        refuses(|keys| keys.header("Cobrança"), "header name");
        refuses(
            |keys| keys.store_if(|status, _| status >= 500),
            "rejects every 2xx",
        );
    }

    #[test]
    #[should_panic(expected = "must be at most 4194304")]
    fn a_limit_that_the_storage_cannot_serve_is_refused_at_the_start() {
        drop(keys().largest_response(usize::MAX));
    }
}
