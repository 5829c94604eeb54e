//! Error responses and middleware for axum 0.8 (the `axum` feature) and actix-web 4 (the `actix`
//! feature). For [any other framework](crate::guide::frameworks) or a worker, the `web` feature
//! only has [`LockProblem`] and [`shutdown_signal`].
//!
//! You can annotate handlers as they are. [`LockError`] is a response in both frameworks, so a
//! handler can return `Result<T, LockError>`, or any error type with `From<LockError>`. If a
//! handler returns a plain response, such as `Response` or `HttpResponse`, the error is converted
//! to that type.
//!
//! | Return type | axum | actix-web |
//! |---|---|---|
//! | `Result<T, LockError>`, even if `T` is an `impl Trait` | yes | yes |
//! | `Result<T, E>`, `E: From<LockError>` | yes, for example `StatusCode`, `(StatusCode, String)`, `Response` and `ErrorResponse`; also `(StatusCode, Json<serde_json::Value>)` | yes, for example `actix_web::Error` |
//! | a response | `Response`, `StatusCode`, `(StatusCode, String)` | `HttpResponse` |
//! | `impl` of the framework's trait | `impl IntoResponse` | `impl Responder` |
//! | anything else | with `or_else` | with `or_else` |
//!
//! | Layer | What it does |
//! |---|---|
//! | [`RunToEnd`] | gives handlers their manager, and lets one that has acquired a lock finish even if its client disconnects. Without it, handlers use the process's default manager |
//! | [`IdempotencyKeys`] | replays the first response if a request with the `Idempotency-Key` header is retried |
//!
//! Their [order](crate::guide::idempotency#the-order-of-layers) matters. To read the
//! `Idempotency-Key` header in a handler, use [`IdempotencyKey`] or [`OptionalIdempotencyKey`].
//!
//! [The table of errors](crate::guide::errors) has each error's status, and says whether the
//! function ran. A busy lock's response has `Retry-After` if the rest of the lease is known.
//!
//! The response body follows RFC 9457 (`application/problem+json`), with one of the
//! [types below](#problem-types). It says nothing about the backend, and only has the key with
//! [`Redact::in_problems`](crate::Redact::in_problems). Your middleware finds the error itself in
//! the response: in axum as an `Arc<LockError>` in the response's extensions, in actix-web with
//! `HttpResponse::error`.
//!
//! # Problem types
//!
//! A client can match the body's `type`, which is `urn:problem-type:` and one of these names:
//!
//! | Name | Cause |
//! |---|---|
//! | `lock-busy` | `Busy` |
//! | `lock-wait-timed-out` | `WaitTimedOut` |
//! | `lock-shutting-down` | `ShuttingDown` |
//! | `lock-unavailable` | `Backend`, unless its kind is `Permission` |
//! | `lock-half-way` | any of the above with `is_inner` |
//! | `lock-lost` | `Lost` |
//! | `lock-hold-cap-reached` | `HoldCapReached` |
//! | `lock-rolled-back` | an error with `is_rolled_back` |
//! | `lock-not-released` | any other error of the backend after the work: from storing the outcome of `within` or `resolve` |
//! | `lock-commit-unknown` | `CommitUnknown` |
//! | `lock-invalid-key` | `InvalidKey` |
//! | `lock-other-request` | `OtherRequest` |
//! | `lock-interrupted` | `Interrupted` |
//! | `lock-no-result` | `NoResult` or `AlreadyDone` |
//! | `lock-misconfigured` | any other `LockError` |
//! | `idempotency-key` | a missing or empty `Idempotency-Key` (400) |
//! | `idempotency-no-user` | a request with that header, but without a user (403) |
//! | `idempotency-too-large` | a body above the limit of [`IdempotencyKeys`] (413) |
//! | `idempotency-incomplete` | a body that this layer couldn't read to its end (400) |
//!
//! # When the client disconnects
//!
//! A handler that is dropped leaves the queue, or releases its lock, in the background. axum drops
//! the handler when the client closes the connection. **actix-web keeps the handler running**,
//! because the client may still read the response. It then waits for a lock, or holds it, even if
//! the client has gone. To have actix-web drop the handler, use
//! `HttpServer::new(…).h1_allow_half_closed(false)`.
//!
//! A call with `within` is an exception: its statement stays in PostgreSQL's queue, and keeps its
//! connection, until its `wait` runs out.
//!
//! A dropped function may have charged the bank already, or have a write in flight. To let it
//! finish, add [`RunToEnd`].

#[cfg(feature = "actix")]
mod actix;
#[cfg(feature = "axum")]
mod axum;
#[cfg(feature = "dashboard")]
mod dashboard;
#[cfg(any(feature = "actix", feature = "axum"))]
mod idempotency;
#[cfg(any(feature = "actix", feature = "axum"))]
mod moved;
#[cfg(any(feature = "actix", feature = "axum"))]
mod once;
mod problem;
mod refusal;
#[cfg(any(feature = "actix", feature = "axum"))]
mod response;
#[cfg(any(feature = "actix", feature = "axum"))]
mod run_to_end;

#[cfg(feature = "dashboard")]
pub use dashboard::Dashboard;
#[cfg(feature = "actix")]
pub use idempotency::IdempotencyMiddleware;
#[cfg(feature = "axum")]
pub use idempotency::IdempotencyService;
#[cfg(any(feature = "actix", feature = "axum"))]
pub use idempotency::{
    IdempotencyKey, IdempotencyKeyRejection, IdempotencyKeys, OptionalIdempotencyKey,
};
pub use problem::LockProblem;
#[cfg(any(feature = "actix", feature = "axum"))]
use refusal::{PROBLEM_JSON, Refusal, retry_after};
#[cfg(any(feature = "actix", feature = "axum"))]
pub use run_to_end::{RunToEnd, RunToEndService};

#[cfg(doc)]
use crate::error::LockError;
pub use crate::os::signal::shutdown_signal;
