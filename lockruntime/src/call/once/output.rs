//! The return types of functions with `once`, and how each is stored.
//!
//! The traits have a parameter `Kind`, which the compiler infers. It lets the web frameworks' types have implementations beside those for
//! all types with `Serialize`.

use std::future::Future;
use std::marker::PhantomData;
use std::ops::Deref;

use futures_util::FutureExt;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::json;
use crate::error::LockError;
use crate::stored::LARGEST_VALUE;

/// The return type of a function with `once`: `Result<T, E>`, or `()` with `mode = "skip"`. The
/// value `T` is stored as JSON. With the `axum` and `actix` features, it can also be a response;
/// see [`guide::once`](crate::guide::once#handlers).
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
}

/// A value in JSON. `None` if it stands for an error, which isn't stored.
pub(crate) type Written = Option<serde_json::Result<Vec<u8>>>;

/// The kind of the types with `Serialize`.
#[derive(Debug)]
pub struct Plain;

/// The kind of the outputs that can be stored as soon as the function has returned.
#[derive(Debug)]
pub struct Value<Kind>(Kind);

/// How a function's output is stored. The attribute's code takes it from the trait once, so that a missing trait is reported once.
#[derive(Debug)]
pub struct Format<R> {
    pub(crate) write: fn(&R) -> Written,
    /// What a call returns if this value is stored.
    pub(crate) read: fn(&[u8]) -> serde_json::Result<R>,
    /// Whether an output that isn't stored still tells its client of a success, as a stream of events does.
    #[cfg_attr(
        not(feature = "transaction"),
        expect(dead_code, reason = "only a transaction asks")
    )]
    pub(crate) succeeds: fn(&R) -> bool,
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
        let json = (self.write)(output).map(Result::ok);
        json.or_else(|| (self.succeeds)(output).then_some(None))
    }

    /// For an output that is its own value.
    pub(crate) fn of_value<K>() -> (Self, PhantomData<Value<K>>)
    where
        R: Storable<K>,
    {
        let (write, read, largest) = (R::write, R::read, LARGEST_VALUE);
        (
            Self {
                write,
                read,
                succeeds: |_| false,
                largest,
            },
            PhantomData,
        )
    }
}

impl<T: Storable<K>, E, K> OnceOutput<Value<K>> for Result<T, E> {
    fn format() -> (Format<Self>, PhantomData<Value<K>>) {
        let format = Format {
            write: |output: &Self| output.as_ref().ok()?.write(),
            read: |json| T::read(json).map(Ok),
            succeeds: |_| false,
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
        json::read(json)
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

// --- `impl IntoResponse` and `impl Responder`

/// Turns a `T` into the response of a web framework, whose type can be stored.
#[diagnostic::on_unimplemented(
    message = "`once` can't convert `{T}` into a response",
    label = "not a response, or its framework's feature is off",
    note = "`impl IntoResponse` requires lockruntime's feature `axum`, and `impl Responder` \
            requires `actix`"
)]
pub trait Framework<T>: Clone {
    /// The framework's response.
    type Response;

    /// Makes the response.
    fn respond(self, value: T) -> Self::Response;
}

/// Stands for axum.
#[derive(Clone, Debug)]
pub struct Axum;

/// Stands for actix-web, if the handler has no argument with its request.
#[derive(Clone, Debug)]
pub struct Actix;

/// A function that returns the framework's response.
pub fn responding<F: Future, W: Framework<F::Output>>(
    framework: &W,
    function: F,
) -> impl Future<Output = W::Response> + use<F, W> {
    let framework = framework.clone();
    function.map(|value| framework.respond(value))
}

/// The same for the closure of `or_else`.
pub fn responding_or<T, W: Framework<T>, O: FnOnce(LockError) -> T>(
    framework: &W,
    or_else: O,
) -> impl FnOnce(LockError) -> W::Response + use<T, W, O> {
    let framework = framework.clone();
    move |error| framework.respond(or_else(error))
}

/// Has the method `responding` for a function that returns `Result<impl IntoResponse, E>` with the hidden type `T`. A `T` with
/// `Serialize` stays as it is, because older versions have stored it that way. For other types, the compiler finds the method of
/// [`Unstorable`].
#[derive(Debug)]
pub struct Hidden<T>(PhantomData<fn() -> T>);

/// See [`Hidden`].
#[derive(Debug)]
pub struct Unstorable;

/// Sends `&'static str` and similar types to [`Unstorable`]. The compiler ignores lifetimes when it looks for a method, so it would choose
/// that of [`Hidden`], and then fail because a reference can't be deserialized. Other types reach `Hidden` through `Deref`.
#[derive(Debug)]
pub struct Borrowed<T>(Hidden<T>);

/// See `Hidden`.
#[must_use]
pub fn hidden<T, E, F: Future<Output = Result<T, E>>>(_: &F) -> Borrowed<T> {
    Borrowed(Hidden(PhantomData))
}

macro_rules! borrowed {
    ($($body:ty),+) => {$(
        impl Borrowed<$body> {
            /// A function whose `Ok` has the framework's response.
            pub fn responding<E, W: Framework<$body>, F: Future<Output = Result<$body, E>>>(
                &self,
                framework: &W,
                function: F,
            ) -> impl Future<Output = Result<W::Response, E>> + use<E, W, F> {
                Unstorable.responding(framework, function)
            }
        }
    )+};
}

borrowed!(&'static str, &'static [u8], Option<&'static str>);

impl<T> Deref for Borrowed<T> {
    type Target = Hidden<T>;

    fn deref(&self) -> &Hidden<T> {
        &self.0
    }
}

impl<T: Storable> Hidden<T> {
    /// The function as it is.
    pub fn responding<W, F>(&self, _: &W, function: F) -> F {
        function
    }
}

impl<T> Deref for Hidden<T> {
    type Target = Unstorable;

    fn deref(&self) -> &Unstorable {
        &Unstorable
    }
}

impl Unstorable {
    /// A function whose `Ok` has the framework's response.
    pub fn responding<T, E, W: Framework<T>, F: Future<Output = Result<T, E>>>(
        &self,
        framework: &W,
        function: F,
    ) -> impl Future<Output = Result<W::Response, E>> + use<T, E, W, F> {
        let framework = framework.clone();
        function.map(|output| output.map(|value| framework.respond(value)))
    }
}
