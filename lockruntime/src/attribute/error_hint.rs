//! Chooses the type behind `impl` in `Result<T, (StatusCode, impl Trait)>` if the body doesn't.
//!
//! Two such pairs can hold a `LockError`, so the compiler can't infer it from that bound. But it
//! picks the first method whose receiver fits: the one for `String` in `web/axum.rs`, unless the
//! body has chosen another type, and otherwise that of [`NoHint`].

use std::marker::PhantomData;
use std::ops::Deref;

/// Stands for the output of a function's body.
#[derive(Debug)]
pub struct ErrorHint<R>(PhantomData<R>);

impl<R> ErrorHint<R> {
    /// For the output of this future.
    #[must_use]
    pub fn of(_: &impl Future<Output = R>) -> Self {
        Self(PhantomData)
    }
}

impl<R> Deref for ErrorHint<R> {
    type Target = NoHint;

    fn deref(&self) -> &NoHint {
        &NoHint
    }
}

/// The fallback, which leaves the type as it is.
#[derive(Debug)]
pub struct NoHint;

impl NoHint {
    /// Its name can't collide with a method of the program's traits.
    pub fn __lockruntime_prefer_text(&self) {}
}
