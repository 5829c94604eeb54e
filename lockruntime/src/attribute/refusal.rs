//! Converts a [`LockError`] to the return type of an annotated function.

use std::panic::Location;

use crate::error::LockError;
use crate::telemetry::{self, CallSite};

/// A return type of an annotated function that can represent a [`LockError`], such as
/// `Result<T, E>` where `E: From<LockError>`.
#[cfg_attr(
    not(feature = "axum"),
    diagnostic::on_unimplemented(
        note = "if you use axum, first enable lockruntime's feature `axum` in Cargo.toml"
    )
)]
#[cfg_attr(
    not(feature = "actix"),
    diagnostic::on_unimplemented(
        note = "if you use actix-web, first enable lockruntime's feature `actix` in Cargo.toml"
    )
)]
#[diagnostic::on_unimplemented(
    message = "a locked function must be able to return a `LockError`, but `{Self}` can't hold one",
    label = "can't hold a `LockError`",
    note = "in a web handler without `within` or `transaction`, keep the body, and write \
            `-> impl IntoResponse` (axum) or `-> impl Responder` (actix-web)",
    note = "otherwise, return `Result<T, E>` where `E: From<lockruntime::LockError>`, or convert \
            the error with `or_else`"
)]
pub trait FromLockError {
    /// Converts the error to a return value.
    fn from_lock_error(error: LockError) -> Self;
}

impl<T, E: FromRefusal> FromLockError for Result<T, E> {
    fn from_lock_error(error: LockError) -> Self {
        Err(E::from_refusal(error))
    }
}

/// The error type of an annotated function, which must implement `From<LockError>`.
///
/// With the `axum` feature, it can also be `(StatusCode, Json<serde_json::Value>)`.
#[cfg_attr(
    not(feature = "axum"),
    diagnostic::on_unimplemented(
        note = "if you use axum, first enable lockruntime's feature `axum` in Cargo.toml"
    )
)]
#[cfg_attr(
    not(feature = "actix"),
    diagnostic::on_unimplemented(
        note = "if you use actix-web, first enable lockruntime's feature `actix` in Cargo.toml"
    )
)]
#[diagnostic::on_unimplemented(
    message = "the error type of a locked function must implement `From<LockError>`, but `{Self}` \
               doesn't",
    label = "`{Self}` doesn't implement `From<LockError>`",
    note = "if the type is yours, add `impl From<lockruntime::LockError>` for it; otherwise, add \
            `or_else = |error| Err(…)` to the attribute. In skip mode, `or_else` also gets \
            skipped calls, so check `error.is_busy()`",
    note = "don't send the error's `Display` text to a client, because it contains the key"
)]
#[cfg_attr(
    feature = "axum",
    diagnostic::on_unimplemented(
        note = "in axum, keep the lock's status: store the error and respond with \
                `error.into_response()`, or use `let (status, text) = error.into();`, whose text \
                is safe to send. If your type derives `Clone` or `PartialEq`, or your axum is \
                older than 0.8, store the status and text of \
                `lockruntime::web::LockProblem::from(&error)` instead. If a foreign type has no \
                status, return `axum::response::Result<T>` instead"
    )
)]
#[cfg_attr(
    feature = "actix",
    diagnostic::on_unimplemented(
        note = "in actix-web, keep the lock's status: store the error, and forward both \
                `status_code()` and `error_response()` to it in your `ResponseError`. \
                If your type derives `Clone` or `PartialEq`, or only has a status and a text, \
                take both from `lockruntime::web::LockProblem::from(&error)` instead. If a \
                foreign type has no status, return `actix_web::Result<T>` instead"
    )
)]
pub trait FromRefusal {
    /// Converts the error to the function's error type.
    fn from_refusal(error: LockError) -> Self;
}

#[diagnostic::do_not_recommend]
impl<E: From<LockError>> FromRefusal for E {
    fn from_refusal(error: LockError) -> Self {
        Self::from(error)
    }
}

/// A type that an annotated function with `mode = "skip"` can return. The type must have a value
/// for calls that don't run.
///
/// These types are `()`, `Option<T>`, `Result<(), E>` and `Result<Option<T>, E>` where
/// `E: From<LockError>`. If the lock is held, the call returns `()`, `None`, `Ok(())` or
/// `Ok(None)`. For any other type, use `or_else`, because you can't implement this trait.
///
/// The call can also fail, for example if Redis is down. A `Result` then returns `Err`. `()` and
/// `Option<T>` can't hold an error, so it is logged instead. An error that comes from one call's
/// own key or arguments is logged each time, such as an empty id, or a key that is held with other
/// `permits`. An outage, a shutdown, a wrong set-up of the backend, or a duration that is out of
/// range is logged once a minute for each function.
#[diagnostic::on_unimplemented(
    message = "`mode = \"skip\"` requires a return type that can represent a skipped call, found \
               `{Self}`",
    label = "can't represent a skipped call",
    note = "return `()`, `Option<T>`, `Result<(), E>` or `Result<Option<T>, E>`, or convert the error with `or_else`",
    note = "in a web handler, write `mode = \"reject\"` instead, which answers 409"
)]
pub trait FromSkipped {
    /// Whether the type is unable to hold an error.
    #[doc(hidden)]
    const IS_MUTE: bool = true;

    /// Converts the error to a return value. Each `function` has its own limit in the log.
    #[doc(hidden)]
    #[track_caller]
    fn from_skipped(function: &'static str, error: LockError, _: Seal) -> Self;
}

/// Only the generated code can name this, so users can neither implement nor call the methods that
/// take it.
#[derive(Debug)]
pub struct Seal;

impl FromSkipped for () {
    fn from_skipped(function: &'static str, error: LockError, _: Seal) -> Self {
        unless_skipped(CallSite::of_function(Location::caller(), function), &error);
    }
}

impl<T> FromSkipped for Option<T> {
    fn from_skipped(function: &'static str, error: LockError, seal: Seal) -> Self {
        <()>::from_skipped(function, error, seal);
        None
    }
}

impl<T: Unrun, E: FromRefusal> FromSkipped for Result<T, E> {
    const IS_MUTE: bool = false;

    fn from_skipped(_: &'static str, error: LockError, _: Seal) -> Self {
        if error.is_busy() {
            Ok(T::unrun())
        } else {
            Err(E::from_refusal(error))
        }
    }
}

/// The value in the `Result` of an annotated function with `mode = "skip"`: `()` or an `Option`.
#[diagnostic::on_unimplemented(
    message = "`mode = \"skip\"` requires a return type that can represent a skipped call, found \
               a `Result` of `{Self}`",
    label = "a skipped call has no `{Self}` to return",
    note = "return `Result<Option<{Self}>, E>`, or `Result<(), E>`, or convert the error with `or_else`",
    note = "in a web handler, write `mode = \"reject\"` instead, which answers 409"
)]
pub trait Unrun {
    /// The value of a call that didn't run.
    fn unrun() -> Self;
}

impl Unrun for () {
    fn unrun() -> Self {}
}

impl<T> Unrun for Option<T> {
    fn unrun() -> Self {
        None
    }
}

/// Logs an error that the function can't return. Lost locks and reached limits are logged elsewhere.
fn unless_skipped(site: CallSite, error: &LockError) {
    let ended = error.is_lost() || matches!(error, LockError::HoldCapReached { .. });
    if !error.is_busy() && !ended {
        site.report_skipped(error);
        telemetry::report_unreached(error);
    }
}
