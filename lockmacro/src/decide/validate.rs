//! Checks that the attribute's arguments fit the function.
//!
//! A check returns `None` if later checks would only report consequences of the same mistake.

use proc_macro2::{Ident, Span};
use quote::ToTokens;
use syn::{Error, Expr, FnArg, Pat, Type};

use crate::decide::key::Names;
use crate::decide::kind::Refusal;
use crate::decide::lockable;
use crate::parse::args::Args;
use crate::parse::argument::Argument;
use crate::parse::signature::{Function, ungrouped};
use crate::tokens::mentions;

pub(crate) fn signature_and_key(
    args: &Args,
    function: &Function,
    refusal: Refusal<'_>,
    errors: &mut Vec<Error>,
) -> Option<()> {
    if args.within.is_some() && function.never_returns() {
        let message = "with `within`, the caller commits after the call, so the function must return; write `-> Result<T, E>`";
        errors.push(Error::new_spanned(&function.signature.output, message));
        return None;
    }
    let needs_result =
        args.has(Argument::Once) || args.has(Argument::Within) || args.has(Argument::Transaction);
    lockable::check(function, refusal, needs_result, errors);
    if args.keys.is_empty() || args.keys_are_unknown {
        if !args.has(Argument::Key) {
            errors.push(Error::new(
                Span::call_site(),
                "the lock needs a key, such as `key = \"account:<id>\"`. Functions that change the \
                 same data need the same key; with `once`, the key must identify the user and the \
                 request",
            ));
        }
        return None;
    }
    Some(())
}

/// The error for a function whose transaction nobody could commit, or for a build without a client.
pub(crate) fn within(expression: &Expr, function: &Function) -> Option<Error> {
    let owned = function.signature.inputs.iter().find_map(|input| {
        if let FnArg::Typed(typed) = input
            && let Pat::Ident(pattern) = &*typed.pat
            && mentions(expression.to_token_stream(), &|word| *word == pattern.ident)
        {
            return is_owned_transaction(&typed.ty).then_some(&typed.ty);
        }
        None
    });
    // Unlike a bare name, a call such as `current_transaction()` may find it elsewhere.
    let name = syn::parse2::<Ident>(expression.to_token_stream());
    if name.is_ok_and(|name| !function.parameter_names().contains(&name)) {
        let message = "`within` must name the argument that holds the caller's transaction: \
            `within = tx`. If this function begins the transaction itself, move the locked \
            part into a separate function";
        Some(Error::new_spanned(expression, message))
    } else if let Some(owned) = owned {
        let message = "this function owns the transaction, but the caller must commit it \
            after the call; take it by `&mut` reference, and move any `commit` to the caller";
        Some(Error::new_spanned(owned, message))
    } else if !cfg!(feature = "transaction") {
        let message = "`within` needs a client; in Cargo.toml, add lockruntime's feature \
            `sqlx-0_9`, `sqlx-0_8` or `tokio-postgres-0_7`, or the crate \
            `lockruntime-diesel-async`. For a custom client, add the feature `transaction`";
        Some(Error::new_spanned(expression, message))
    } else {
        None
    }
}

/// Whether it is a transaction that rolls back when its owner drops it.
pub(crate) fn is_owned_transaction(ty: &Type) -> bool {
    let Type::Path(ty) = ungrouped(ty) else {
        return false;
    };
    let owned = ["Transaction", "PgTransaction", "DatabaseTransaction"];
    ty.path
        .segments
        .last()
        .is_some_and(|last| owned.iter().any(|name| last.ident == name))
}

pub(crate) fn guard_and_transaction(args: &Args, function: &Function, errors: &mut Vec<Error>) {
    for (what, variable) in [
        (Argument::Guard, &args.guard),
        (Argument::Transaction, &args.transaction),
    ] {
        errors.extend(check_shadowing(what, variable.as_ref(), function));
    }
    if let Some(name) = args.transaction.as_ref().filter(|_| errors.is_empty()) {
        if function.returns_opaque_response() || function.never_returns() {
            // an `Err` behind `impl IntoResponse` would become a response, and commit
            let message = "`transaction` requires the function to return a `Result<T, E>`: `Ok` \
                commits, and `Err` rolls back";
            errors.push(Error::new_spanned(&function.signature.output, message));
        } else if !cfg!(feature = "transaction") {
            let message = "`transaction` needs a driver; in Cargo.toml, add lockruntime's feature `sqlx-0_9`, `sqlx-0_8` or \
                           `deadpool-postgres-0_15`, or the crate `lockruntime-diesel-async`";
            errors.push(Error::new(name.span(), message));
        }
    }
}

pub(crate) fn once(
    args: &Args,
    function: &Function,
    readable: &Names,
    errors: &mut Vec<Error>,
) -> Option<()> {
    if args.once.is_some() && function.never_returns() {
        let message = "`once` requires the function to return a `Result<T, E>`, whose `T` is \
                       stored; this return type has no value to store";
        errors.push(Error::new_spanned(&function.signature.output, message));
        return None;
    }
    if let Some(value) = args.fingerprint_value()
        && !mentions(value.to_token_stream(), &|word| {
            readable.bound.contains(word)
        })
    {
        let message = "this fingerprint doesn't use any argument, so it would be the same for \
                       every request; write one template, `fingerprint = \"<amount>:<payee>\"`, \
                       or values, `fingerprint = (amount, &payee)`";
        errors.push(Error::new_spanned(value, message));
    }
    Some(())
}

/// The error for the name of a guard or a transaction that is also an argument's.
fn check_shadowing(what: Argument, variable: Option<&Ident>, function: &Function) -> Option<Error> {
    let variable = variable?;
    let example = what.example();
    let hidden = function.parameter_names().contains(variable);
    hidden.then(|| {
        Error::new(
            variable.span(),
            format!(
                "`{what} = {variable}` shadows the function's argument `{variable}`; choose \
                 another name, as in `{example}`"
            ),
        )
    })
}
