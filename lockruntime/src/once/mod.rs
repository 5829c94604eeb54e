//! Functions that run once: their values are stored, and later calls return them.

mod attempt;
mod json;

use std::future::Future;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::LockError;
use crate::stored::OnceCall;
pub(crate) use attempt::Attempt;

/// The return type of a function with `once`: `Result<T, E>`, or `()` with `mode = "skip"`. The value `T` is stored as JSON.
#[diagnostic::on_unimplemented(
    message = "with `once`, a function returns a `Result`, and `{Self}` is none",
    label = "no value that could be stored",
    note = "return `Result<T, E>`: `T` is stored, and after an `E` the next call tries again; with `mode = \"skip\"` also `()`"
)]
pub trait OnceOutput: Sized {
    #[doc(hidden)]
    fn format() -> Format<Self>;
}

/// How a function's output is stored. The attribute's code takes it from the trait once, so that a missing trait is reported once.
#[derive(Debug)]
pub struct Format<R> {
    /// The value in JSON. `None` for an error, which isn't stored.
    write: fn(&R) -> Option<serde_json::Result<Vec<u8>>>,
    /// What a call returns if this value is stored.
    read: fn(&[u8]) -> serde_json::Result<R>,
}

impl<R> Clone for Format<R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<R> Copy for Format<R> {}

impl<T: Storable, E> OnceOutput for Result<T, E> {
    fn format() -> Format<Self> {
        Format {
            write: |output| output.as_ref().ok().map(T::write),
            read: |json| T::read(json).map(Ok),
        }
    }
}

#[diagnostic::do_not_recommend]
impl OnceOutput for () {
    fn format() -> Format<Self> {
        Format {
            write: |output| Some(output.write()),
            read: Self::read,
        }
    }
}

/// A value that `once` can store. Its type must implement `serde::Serialize` and `serde::Deserialize`, and must not borrow data.
#[diagnostic::on_unimplemented(
    message = "`once` can't store a `{Self}`: it needs `serde::Serialize` and `serde::Deserialize`",
    label = "`{Self}` can't be stored",
    note = "write `#[derive(serde::Serialize, serde::Deserialize)]` for `{Self}`, or return a part of it that has them, such as an id"
)]
pub trait Storable: Sized {
    #[doc(hidden)]
    fn write(&self) -> serde_json::Result<Vec<u8>>;
    #[doc(hidden)]
    fn read(json: &[u8]) -> serde_json::Result<Self>;
}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned> Storable for T {
    fn write(&self) -> serde_json::Result<Vec<u8>> {
        json::write(self)
    }

    fn read(json: &[u8]) -> serde_json::Result<Self> {
        json::read(json)
    }
}

/// Runs the function, unless its call refuses to. If it succeeds, its lock is released together with its value.
pub async fn stored<R, F: Future<Output = R>>(
    call: Arc<OnceCall>,
    format: Format<R>,
    function: F,
) -> Result<R, LockError> {
    let attempt = Attempt::begin(call)?;
    let output = function.await;
    match (format.write)(&output) {
        Some(json) => attempt.succeed(json.ok()),
        None => attempt.fail(),
    }
    Ok(output)
}

/// Converts the error of a call that didn't run: to the stored value, or else with `refused`.
pub(crate) fn replayed<R, O: FnOnce(LockError) -> R>(
    format: Format<R>,
    refused: O,
) -> impl FnOnce(LockError) -> R {
    move |error| replay(format, error).unwrap_or_else(refused)
}

/// The stored value, if `error` says that there is one.
pub(crate) fn replay<R>(format: Format<R>, error: LockError) -> Result<R, LockError> {
    let LockError::AlreadyDone { key, mode, value } = error else {
        return Err(error);
    };
    let reason = match value.json().map(format.read) {
        Some(Ok(output)) => return Ok(output),
        // without the parser's message, which may contain personal data
        Some(Err(_)) => format!(
            "the stored value is not of the type {}",
            std::any::type_name::<R>()
        ),
        None => "the value was too large to be stored, or JSON can't represent it".to_owned(),
    };
    Err(LockError::NoResult { key, mode, reason })
}
