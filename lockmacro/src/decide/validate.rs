//! Checks that the attribute's arguments fit the function.
//!
//! A check returns `None` if later checks would only report consequences of the same mistake.

use proc_macro2::{Ident, Span};
use quote::ToTokens;
use syn::{Error, FnArg, Pat};

use crate::decide::key::Names;
use crate::generate::parameter::{Parameters, mentions};
use crate::parse::args::Args;
use crate::parse::signature::{ErrorReturn, Function};
use crate::parse::value::{Fingerprint, Mode};
use crate::parse::words;

pub(crate) fn signature_and_key(
    args: &Args,
    function: &Function,
    errors: &mut Vec<Error>,
) -> Option<()> {
    let error_return = match (&args.or_else, args.mode) {
        (Some(_), _) => ErrorReturn::OrElse,
        (None, Mode::Skip) => ErrorReturn::Skipped,
        (None, Mode::Queue | Mode::Reject) => ErrorReturn::Refused,
    };
    if args.within.is_some() && function.never_returns() {
        let message = "with `within`, the caller commits after the call, so the function must return; write `-> Result<T, E>`";
        errors.push(Error::new_spanned(&function.signature.output, message));
        return None;
    }
    let needs_result = args.has("once") || args.has("within") || args.has("transaction");
    function.check(error_return, needs_result, errors);
    if args.keys.is_empty() || args.keys_are_unknown {
        if !args.has("key") {
            errors.push(Error::new(
                Span::call_site(),
                format!(
                    "the lock needs a key: `key = \"{}\"`. Functions that change the same data \
                     need the same key, such as \"account:<id>\"; with `once`, the key must \
                     identify the user and the request",
                    suggest_key(function)
                ),
            ));
        }
        return None;
    }
    Some(())
}

pub(crate) fn guard_and_transaction(
    args: &Args,
    function: &Function,
    parameters: &Parameters,
    errors: &mut Vec<Error>,
) {
    errors.extend(check_shadowing("guard", args.guard.as_ref(), parameters));
    errors.extend(check_shadowing(
        "transaction",
        args.transaction.as_ref(),
        parameters,
    ));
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
    if let Some(Fingerprint::Value(value)) = &args.fingerprint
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
fn check_shadowing(what: &str, variable: Option<&Ident>, parameters: &Parameters) -> Option<Error> {
    let (variable, example) = (variable?, words::example(what));
    let hidden = parameters.bound.iter().any(|name| name == variable);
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

/// A key to suggest: the function's name and its first argument.
fn suggest_key(function: &Function) -> String {
    let name = &function.signature.ident;
    let argument = function
        .signature
        .inputs
        .iter()
        .find_map(|input| match input {
            FnArg::Typed(typed) => match &*typed.pat {
                Pat::Ident(argument) => Some(&argument.ident),
                _ => None,
            },
            FnArg::Receiver(_) => None,
        });
    argument.map_or_else(
        || name.to_string(),
        |argument| format!("{name}:<{argument}>"),
    )
}
