//! For code that `#[distributed_lock]` generates. This module isn't stable: don't use it directly.

pub use std::any::type_name_of_val;
pub use std::boxed::Box;
pub use std::clone::Clone;
pub use std::marker::PhantomData;
pub use std::option::Option::{None, Some};
pub use std::primitive::{bool, u32};
pub use std::result::Result::{Err, Ok};
pub use std::time::Duration;
pub use std::{concat, module_path, unreachable};

use std::convert::identity;
use std::future::Future;
use std::pin::Pin;

pub use crate::attribute::Call;
pub use crate::attribute::argument::{AsManager, OrElse};
pub use crate::attribute::error_hint::ErrorHint;
pub use crate::attribute::key_value::KeyValue;
pub use crate::attribute::parameter_probe::{
    AddWithin, BorrowAndAddWithin, MoveTheLock, Parameter, never, parameter_probes,
};
#[cfg(feature = "transaction")]
pub use crate::attribute::probe::{Pointer, TypeOf, probes};
pub use crate::attribute::refusal::{FromLockError, FromRefusal, FromSkipped, Seal};
#[cfg(feature = "transaction")]
pub use crate::attribute::transaction::transact;
pub use crate::attribute::web_feature::Outcome;
#[cfg(feature = "transaction")]
pub use crate::attribute::within::{Lend, ending, run_within};
pub use crate::call::once::{
    Actix, Axum, OnceOutput, complete, hidden, responding, responding_ok, responding_ok_or,
    responding_or, stored,
};
use crate::call::once::{Format, replay_or_report};
use crate::call::run::{AwaitedCall, BackgroundCall, Run, RunInBackground};
use crate::error::LockError;
pub use crate::fingerprint::Extras;
use crate::guard::HeldLock;
pub use crate::key::KeyText;
pub use crate::options::{Mode, OnInterrupted, OnLost, OnMark, Sharing};
use crate::telemetry::CallSite;
#[cfg(feature = "transaction")]
pub use crate::transaction::{AsDatabase, Plan, TransactionOutput};
#[cfg(feature = "transaction")]
pub use crate::within::ErrorRoute;
#[cfg(feature = "macros")]
pub use lockmacro::fill_key;

/// The value of `fingerprint = expression`: any type that implements `Serialize`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` can't be a fingerprint because it doesn't implement `serde::Serialize`",
    label = "this has type `{Self}`",
    note = "add `#[derive(serde::Serialize)]` to your type, or list its fields: `fingerprint = \
            (order.amount, &order.payee)`"
)]
pub trait FingerprintValue {
    #[doc(hidden)]
    fn compare(&self, call: Call) -> Call;
}

#[diagnostic::do_not_recommend]
impl<V: serde::Serialize + ?Sized> FingerprintValue for V {
    fn compare(&self, call: Call) -> Call {
        call.fingerprint_text(crate::fingerprint::fingerprint(self))
    }
}

/// A value of `fingerprint_extra`: an `Option` of a type that implements `Serialize`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` can't be an extra, which must be an `Option` of a `serde::Serialize` type",
    label = "this has type `{Self}`",
    note = "`None` stands for the value that all earlier requests had, so that their retries keep \
            their fingerprint: `currency = (currency != Usd).then_some(currency)`"
)]
pub trait FingerprintExtra {
    #[doc(hidden)]
    fn add_to(&self, extras: Extras, name: &str) -> Extras;
}

#[diagnostic::do_not_recommend]
impl<V: serde::Serialize> FingerprintExtra for Option<V> {
    fn add_to(&self, mut extras: Extras, name: &str) -> Extras {
        extras.add(name, self.as_ref());
        extras
    }
}

#[diagnostic::do_not_recommend]
impl<V: FingerprintExtra> FingerprintExtra for &V {
    fn add_to(&self, extras: Extras, name: &str) -> Extras {
        V::add_to(self, extras, name)
    }
}

#[diagnostic::do_not_recommend]
impl<V: FingerprintExtra> FingerprintExtra for &mut V {
    fn add_to(&self, extras: Extras, name: &str) -> Extras {
        V::add_to(self, extras, name)
    }
}

/// Runs `body` under the lock of `call`. If the call doesn't get the lock, it converts the error with `refused`, and doesn't poll `body`.
///
/// `refused` is a function pointer. With a generic function, the compiler would report a missing trait twice.
pub fn run<R, F: Future<Output = R>>(
    call: Call,
    body: Pin<Box<F>>,
    refused: fn(LockError) -> R,
) -> impl Future<Output = R> {
    Run::new(AwaitedCall::new(call.enter(), or_refusal(refused)), body)
}

/// Converts the result of a call. This is generic over the output and not over the body, so it is compiled once for all functions with the
/// same output.
fn or_refusal<R>(refused: impl FnOnce(LockError) -> R) -> impl FnOnce(Result<R, LockError>) -> R {
    |outcome| outcome.unwrap_or_else(refused)
}

/// Like [`run_or`], for a function with `once`. `body` is the future of [`stored`].
pub fn run_once<R, F: Future<Output = Result<R, LockError>>, O: FnOnce(LockError) -> R>(
    or_else: O,
    call: Call,
    format: Format<R>,
    body: Pin<Box<F>>,
) -> impl Future<Output = R> {
    let end = or_replay(call.call_site(), call.template(), format, or_else);
    Run::new(AwaitedCall::new(call.enter(), end), body)
}

/// Like [`run_once`] with `release = "background"`.
pub fn run_once_in_background<
    R,
    F: Future<Output = Result<R, LockError>>,
    O: FnOnce(LockError) -> R,
>(
    or_else: O,
    call: Call,
    format: Format<R>,
    body: Pin<Box<F>>,
) -> impl Future<Output = R> {
    let end = or_replay(call.call_site(), call.template(), format, or_else);
    RunInBackground::new(BackgroundCall::new(call.enter(), end), body)
}

/// Like [`or_refusal`], but returns the stored value if there is one.
fn or_replay<R>(
    site: CallSite,
    template: &'static str,
    format: Format<R>,
    refused: impl FnOnce(LockError) -> R,
) -> impl FnOnce(Result<Result<R, LockError>, LockError>) -> R {
    let replay = move |error| replay_or_report(format, error, site, template);
    move |outcome| outcome.flatten().or_else(replay).unwrap_or_else(refused)
}

/// Makes a function pointer. With a generic function as an argument, the compiler would report a missing trait twice.
pub fn refusal<R>(refused: fn(LockError) -> R) -> fn(LockError) -> R {
    refused
}

/// Like [`run`], with the closure of the argument `or_else`. The bound `FnOnce` lets the compiler infer the closure's types.
pub fn run_or<R, F: Future<Output = R>, O: FnOnce(LockError) -> R>(
    or_else: O,
    call: Call,
    body: Pin<Box<F>>,
) -> impl Future<Output = R> {
    Run::new(AwaitedCall::new(call.enter(), or_refusal(or_else)), body)
}

/// Like [`run`], for a function that returns `impl IntoResponse` or `impl Responder`. A `LockError` can't be converted to such a type, but
/// a `Result` of the type is also a response.
pub fn run_opaque<R, F: Future<Output = R>>(
    call: Call,
    body: Pin<Box<F>>,
) -> impl Future<Output = Result<R, LockError>> {
    Run::new(
        AwaitedCall::new(call.enter(), identity::<Result<R, LockError>>),
        body,
    )
}

/// Like [`run`], with `release = "background"`. It doesn't wait for the release, so the future is `Send` even if the body's output isn't.
pub fn run_in_background<R, F: Future<Output = R>>(
    call: Call,
    body: Pin<Box<F>>,
    refused: fn(LockError) -> R,
) -> impl Future<Output = R> {
    RunInBackground::new(BackgroundCall::new(call.enter(), or_refusal(refused)), body)
}

/// Like [`run_or`] with `release = "background"`.
pub fn run_or_in_background<R, F: Future<Output = R>, O: FnOnce(LockError) -> R>(
    or_else: O,
    call: Call,
    body: Pin<Box<F>>,
) -> impl Future<Output = R> {
    RunInBackground::new(BackgroundCall::new(call.enter(), or_refusal(or_else)), body)
}

/// Like [`run_opaque`] with `release = "background"`.
pub fn run_opaque_in_background<R, F: Future<Output = R>>(
    call: Call,
    body: Pin<Box<F>>,
) -> impl Future<Output = Result<R, LockError>> {
    RunInBackground::new(
        BackgroundCall::new(call.enter(), identity::<Result<R, LockError>>),
        body,
    )
}

/// Awaits a call with `transaction` or `within`, and converts its error with `or_else`.
#[cfg(feature = "transaction")]
pub async fn transact_or<R, F: Future<Output = Result<R, LockError>>, O: FnOnce(LockError) -> R>(
    or_else: O,
    transaction: F,
) -> R {
    transaction.await.unwrap_or_else(or_else)
}

/// The lock of the running function, for the argument `guard`.
#[must_use]
pub fn held_lock() -> HeldLock {
    crate::call::nesting::current().expect("the function runs under its lock")
}

/// The same if there is also an argument `when`.
#[must_use]
pub fn held_lock_when(when: bool) -> Option<HeldLock> {
    when.then(held_lock)
}
