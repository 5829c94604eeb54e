//! The kind of a call, which selects the code that runs it.

use syn::{Expr, Ident};

use crate::parse::args::Args;
use crate::parse::signature::Function;
use crate::parse::value::Mode;

#[derive(Clone, Copy)]
pub(crate) struct Kind<'a> {
    pub(crate) holder: Holder<'a>,
    /// With `once`.
    pub(crate) stores_result: bool,
    pub(crate) refusal: Refusal<'a>,
}

/// Who holds the lock.
#[derive(Clone, Copy)]
pub(crate) enum Holder<'a> {
    /// The manager, with a lease in its backend.
    Manager,
    /// `transaction = tx`: the manager, and a transaction that the call opens.
    OwnTransaction(&'a Ident),
    /// `within = tx`: only the caller's transaction.
    CallersTransaction(&'a Expr),
}

/// How the function returns a `LockError`.
#[derive(Clone, Copy)]
pub(crate) enum Refusal<'a> {
    /// Through the return type's `FromLockError`.
    Converted,
    /// Through the return type's `FromSkipped`.
    Skipped,
    /// Through the expression of `or_else`.
    OrElse(&'a Expr),
    /// As the `Err` of a `Result` that hides behind `impl IntoResponse` or `impl Responder`.
    Wrapped,
}

impl<'a> Kind<'a> {
    pub(crate) fn of(args: &'a Args, function: &Function) -> Self {
        let holder = match (&args.within, &args.transaction) {
            (Some(expression), _) => Holder::CallersTransaction(expression),
            (None, Some(connection)) => Holder::OwnTransaction(connection),
            (None, None) => Holder::Manager,
        };
        let stores_result = args.once.is_some();
        let refusal = match &args.or_else {
            Some(or_else) => Refusal::OrElse(or_else),
            None if args.mode == Mode::Skip => Refusal::Skipped,
            // A stored response has its framework's type, which can hold the error.
            None if function.returns_opaque_response() && !stores_result => Refusal::Wrapped,
            None => Refusal::Converted,
        };
        Self {
            holder,
            stores_result,
            refusal,
        }
    }
}
