//! The return types of functions with `once`, and how each is stored.
//!
//! The traits have a parameter `Kind`, which the compiler infers. It lets the web frameworks' types have implementations beside those for
//! all types with `Serialize`.

use std::future::Future;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::json;
use crate::stored::LARGEST_VALUE;

/// The return type of a function with `once`: `Result<T, E>`, or `()` with `mode = "skip"`. The
/// value `T` is stored as JSON. With the `axum` and `actix` features, it can also be a response;
/// see [the attribute](crate::distributed_lock#handlers).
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
    message = "`once` requires the function to return a `Result`, found `{Self}`",
    label = "expected a `Result` with a value to store",
    note = "return `Result<T, E>`: `T` is stored, while an `E` lets the next call run again. With \
            `mode = \"skip\"`, you can also return `()`. In a web handler, `T` can be \
            `impl IntoResponse` (axum) or `impl Responder` (actix-web)"
)]
pub trait OnceOutput<Kind = Value<Plain>>: Sized {
    #[doc(hidden)]
    fn format() -> (Format<Self>, PhantomData<Kind>);
}

/// A value that `once` can store. Its type must implement `serde::Serialize` and
/// `serde::Deserialize`, and must not borrow data. With the `axum` and `actix` features, you can
/// also store such a value in `Json`, a status, or a status with a value.
///
/// The first call reads the value's JSON back. If that gives another value, as with a
/// `#[serde(skip_deserializing)]` field, only the success is stored, and later calls return
/// [`NoResult`](crate::LockError::NoResult). The first call then logs a warning.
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
    message = "`once` can't store `{Self}`: it must implement `serde::Serialize` and \
               `serde::Deserialize`",
    label = "`{Self}` can't be stored",
    note = "add `#[derive(serde::Serialize, serde::Deserialize)]` to your type, or return a \
            serializable part of it, such as an id; a handler can return `Result<impl \
            IntoResponse, E>` or `Result<impl Responder, E>` for any other response",
    note = "if you didn't write this type, another attribute has wrapped yours; put \
            `#[distributed_lock]` above that attribute"
)]
pub trait Storable<Kind = Plain>: Sized {
    #[doc(hidden)]
    fn write(&self) -> Written;
    #[doc(hidden)]
    fn read(json: &[u8]) -> serde_json::Result<Self>;
    #[doc(hidden)]
    fn has_error_status(&self) -> bool {
        false
    }
}

/// A value in JSON. `None` if it stands for an error, which isn't stored.
pub(crate) type Written = Option<serde_json::Result<Vec<u8>>>;

/// Where a result goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoredIn {
    Backend,
    /// It commits with the function's rows, with `within` or `transaction`.
    #[cfg(feature = "transaction")]
    Transaction,
}

/// The kind of the types with `Serialize`.
#[derive(Debug)]
pub struct Plain;

/// The kind of the outputs that can be stored as soon as the function has returned.
#[derive(Debug)]
pub struct Value<Kind>(Kind);

/// How a function's output is stored. The attribute's code takes it from the trait once, so that a missing trait is reported once.
#[derive(Debug)]
pub struct Format<R> {
    pub(crate) write: fn(&R, StoredIn) -> Written,
    /// What a call returns if this value is stored.
    pub(crate) read: fn(&[u8]) -> serde_json::Result<R>,
    /// Whether an output that isn't stored still tells its client of a success, as a stream of events does.
    #[cfg_attr(
        not(feature = "transaction"),
        expect(dead_code, reason = "only a transaction asks")
    )]
    pub(crate) succeeds: fn(&R) -> bool,
    /// Whether the output is an `Ok` with a status of 400 or more.
    pub(crate) has_error_status: fn(&R) -> bool,
    /// The limit for the JSON, in bytes.
    pub(crate) largest: usize,
}

impl<R> Clone for Format<R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<R> Copy for Format<R> {}

impl<R> Format<R> {
    /// `None` if the output is a failure. Otherwise its value in JSON, if that can be stored.
    #[cfg(feature = "transaction")]
    pub(crate) fn success(&self, output: &R) -> Option<Option<Vec<u8>>> {
        let json = (self.write)(output, StoredIn::Transaction).map(Result::ok);
        json.or_else(|| (self.succeeds)(output).then_some(None))
    }

    /// For an output that is its own value.
    pub(crate) fn of_value<K>() -> (Self, PhantomData<Value<K>>)
    where
        R: Storable<K>,
    {
        (
            Self {
                write: |output, _| output.write(),
                read: R::read,
                succeeds: |_| false,
                has_error_status: |_| false,
                largest: LARGEST_VALUE,
            },
            PhantomData,
        )
    }
}

impl<T: Storable<K>, E, K> OnceOutput<Value<K>> for Result<T, E> {
    fn format() -> (Format<Self>, PhantomData<Value<K>>) {
        let format = Format {
            write: |output: &Self, _| output.as_ref().ok()?.write(),
            read: |json| T::read(json).map(Ok),
            succeeds: |_| false,
            has_error_status: |output| output.as_ref().is_ok_and(T::has_error_status),
            largest: LARGEST_VALUE,
        };
        (format, PhantomData)
    }
}

#[diagnostic::do_not_recommend]
impl OnceOutput for () {
    fn format() -> (Format<Self>, PhantomData<Value<Plain>>) {
        Format::of_value()
    }
}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned> Storable for T {
    fn write(&self) -> Written {
        Some(json::write(self))
    }

    fn read(json: &[u8]) -> serde_json::Result<Self> {
        let value = json::read(json);
        #[cfg(feature = "testing")]
        if let Ok(copy) = &value {
            super::probe::compare_with_original(copy, json);
        }
        value
    }
}

/// Prepares the output of the function `F` for storing. Each kind of output implements this trait: a value needs no further step, and
/// a response needs its body read.
pub trait Complete<F> {
    /// The function with that step.
    type Function;

    /// Adds the step.
    fn complete(function: F) -> Self::Function;
}

impl<F, K> Complete<F> for Value<K> {
    type Function = F;

    fn complete(function: F) -> F {
        function
    }
}

/// `Complete::complete` for the kind that the compiler has inferred. The format tells it what an `impl Trait` stands for.
pub fn complete<K: Complete<F>, F: Future>(
    _: Format<F::Output>,
    _: PhantomData<K>,
    function: F,
) -> K::Function {
    K::complete(function)
}
