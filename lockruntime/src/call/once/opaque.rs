//! Converts the type behind `impl IntoResponse` or `impl Responder` to one that can be stored.
//!
//! Such a type often has a `&'static str` in it. When the compiler checks that a handler is `Send`,
//! it forgets that lifetime, and then can't prove any trait that needs it. So the futures and
//! closures here name their output with a type parameter, and never as an associated type.

use std::marker::PhantomData;
use std::ops::Deref;

use futures_util::FutureExt;
use serde::{Deserialize, Serialize};

use super::{Storable, json};
use crate::error::LockError;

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
pub fn responding<F: Future, W: Framework<F::Output, Response = R>, R>(
    framework: &W,
    function: F,
) -> impl Future<Output = R> + use<F, W, R> {
    let framework = framework.clone();
    function.map(|value| framework.respond(value))
}

/// Like [`responding`], for the closure of `or_else`.
pub fn responding_or<T, W: Framework<T, Response = R>, R, O: FnOnce(LockError) -> T>(
    framework: &W,
    or_else: O,
) -> impl FnOnce(LockError) -> R + use<T, W, R, O> {
    let framework = framework.clone();
    move |error| framework.respond(or_else(error))
}

/// The `Ok` of a function whose hidden type `T` has serde's traits. Such a `T` is stored as a value,
/// because every release reads it that way. But the compiler can't tell whether it has a `&str`,
/// which can't be read back, so the function finds out at run time.
#[derive(Debug)]
pub enum ValueOrResponse<T, R> {
    /// The function's value, with its JSON.
    Value(T, Vec<u8>),
    /// The value of an earlier call.
    Replayed(T),
    /// The response of a value that can't be read back.
    Response(R),
}

/// How a function that returns `Result<impl IntoResponse, E>` converts its hidden type `T`, which is
/// one of the methods `conversion` below. The compiler takes the one with the lowest `RANK` that
/// fits `T`, because each rank dereferences to the next.
#[derive(Debug)]
pub struct Hidden<T, W, const RANK: u8>(PhantomData<fn(T, W)>);

/// A way to convert a hidden type `T` to the stored type `S`, with the framework `W`.
pub trait Conversion<T, W, S> {
    /// Converts the value.
    fn convert(framework: W, value: T) -> S;
}

/// Stores the value itself.
#[derive(Debug)]
pub struct AsValue;

/// Stores a [`ValueOrResponse`].
#[derive(Debug)]
pub struct AsEither;

/// Stores the framework's response.
#[derive(Debug)]
pub struct AsResponse;

/// Carries the hidden type, its [`Conversion`] and the stored type from a function's body to its
/// `or_else`.
type Chosen<T, C, S> = PhantomData<fn() -> (T, C, S)>;

/// Starts the search for a conversion at rank 0.
#[must_use]
pub fn hidden<T, E, W, F: Future<Output = Result<T, E>>>(_: &W, _: &F) -> Hidden<T, W, 0> {
    Hidden(PhantomData)
}

macro_rules! ranks {
    ($($rank:literal => $next:literal)*) => {$(
        impl<T, W> Deref for Hidden<T, W, $rank> {
            type Target = Hidden<T, W, $next>;

            fn deref(&self) -> &Self::Target {
                &Hidden(PhantomData)
            }
        }
    )*};
}

ranks!(0 => 1 1 => 2 2 => 3);

impl<W> Hidden<String, W, 0> {
    /// The most common type needs no decision at run time.
    pub fn conversion(&self, _: Chosen<String, AsValue, String>) {}
}

impl<T: Serialize + Deserialize<'static>, W: Framework<T>> Hidden<T, W, 1> {
    /// For a type with serde's traits.
    pub fn conversion(&self, _: Chosen<T, AsEither, ValueOrResponse<T, W::Response>>) {}
}

impl<T: Storable, W> Hidden<T, W, 2> {
    /// For a response of a framework that we don't know, such as an older axum.
    pub fn conversion(&self, _: Chosen<T, AsValue, T>) {}
}

impl<T, W> Hidden<T, W, 3> {
    /// For any other response.
    pub fn conversion<S>(&self, _: Chosen<T, AsResponse, S>) {}
}

impl<T, W> Conversion<T, W, T> for AsValue {
    fn convert(_: W, value: T) -> T {
        value
    }
}

impl<T, W> Conversion<T, W, ValueOrResponse<T, W::Response>> for AsEither
where
    T: Serialize + Deserialize<'static>,
    W: Framework<T>,
{
    fn convert(framework: W, value: T) -> ValueOrResponse<T, W::Response> {
        match json::write_if_readable(&value) {
            Some(json) => ValueOrResponse::Value(value, json),
            None => ValueOrResponse::Response(framework.respond(value)),
        }
    }
}

impl<T, W: Framework<T, Response = R>, R> Conversion<T, W, R> for AsResponse {
    fn convert(framework: W, value: T) -> R {
        framework.respond(value)
    }
}

/// A function whose `Ok` can be stored.
pub fn responding_ok<
    T,
    C: Conversion<T, W, S>,
    S,
    E,
    W: Clone,
    F: Future<Output = Result<T, E>>,
>(
    _: Chosen<T, C, S>,
    framework: &W,
    function: F,
) -> impl Future<Output = Result<S, E>> + use<T, C, S, E, W, F> {
    let framework = framework.clone();
    function.map(|output| output.map(|value| C::convert(framework, value)))
}

/// Like [`responding_ok`], for the closure of `or_else`.
pub fn responding_ok_or<
    T,
    C: Conversion<T, W, S>,
    S,
    E,
    W: Clone,
    O: FnOnce(LockError) -> Result<T, E>,
>(
    _: Chosen<T, C, S>,
    framework: &W,
    or_else: O,
) -> impl FnOnce(LockError) -> Result<S, E> + use<T, C, S, E, W, O> {
    let framework = framework.clone();
    move |error| or_else(error).map(|value| C::convert(framework, value))
}
