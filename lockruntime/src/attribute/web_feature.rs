//! Names the missing feature for a function that returns `impl IntoResponse` or `impl Responder`.
//!
//! A trait of that name may be the program's own, which needs no feature. So the generated code
//! gives [`Outcome<R>`] a method that takes and returns `self` if `R` implements the trait.
//! The compiler only falls back to the method here for a function that can't compile anyway.

use crate::error::LockError;

/// The `Result` that the function returns.
#[derive(Debug)]
pub struct Outcome<R>(pub R);

impl<R> Outcome<R> {
    /// The fallback. Its name can't collide with a method of the program's traits.
    pub fn __lockruntime_responds(&self) -> NoResponse {
        NoResponse
    }

    /// A response needs nothing more.
    pub fn require_axum(self) -> R {
        self.0
    }

    /// A response needs nothing more.
    pub fn require_actix(self) -> R {
        self.0
    }
}

/// An outcome that isn't a response. Its methods return a type that the compiler can't infer,
/// which suppresses further errors about the return type.
#[derive(Debug)]
pub struct NoResponse;

impl NoResponse {
    /// Never compiles.
    pub fn require_axum<R>(self) -> R
    where
        LockError: AxumFeature<R>,
    {
        unreachable!("the trait has no implementation")
    }

    /// Never compiles.
    pub fn require_actix<R>(self) -> R
    where
        LockError: ActixFeature<R>,
    {
        unreachable!("the trait has no implementation")
    }
}

/// Only exists for its error.
#[diagnostic::on_unimplemented(
    message = "a locked handler that returns `impl IntoResponse` needs lockruntime's feature `axum`",
    label = "a `LockError` isn't a response without that feature",
    note = "in Cargo.toml, add `\"axum\"` to the `features` of lockruntime",
    note = "if this trait isn't axum's, convert the error with `or_else`"
)]
pub trait AxumFeature<R> {}

/// Only exists for its error.
#[diagnostic::on_unimplemented(
    message = "a locked handler that returns `impl Responder` needs lockruntime's feature `actix`",
    label = "a `LockError` isn't a response without that feature",
    note = "in Cargo.toml, add `\"actix\"` to the `features` of lockruntime",
    note = "if this trait isn't actix-web's, convert the error with `or_else`"
)]
pub trait ActixFeature<R> {}
