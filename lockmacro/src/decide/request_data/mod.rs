//! Checks that a function with `once` accounts for every argument, because a replay returns the
//! first call's result whatever the other call's arguments are.
//!
//! The macro only sees names, so it can't tell a bank's client from an order. An argument passes if
//! the key has all of it, the fingerprint reads it, or `ignore` names it.
//!
//! A value's text doesn't show its type, so `Dollars(50)` and `Yen(50)` are equal in a key or a
//! fingerprint. If they read an argument, its type parameters must therefore be accounted for too.

mod arguments;
mod messages;
#[cfg(test)]
mod tests;

use proc_macro2::Ident;
use syn::ext::IdentExt;
use syn::{Error, Expr, UnOp};

use self::arguments::{Variable, list_variables};
use self::messages::{describe, report_hidden, report_unknown};
use crate::decide::reads::{self, InDoubt};
use crate::parse::args::Args;
use crate::parse::argument::Argument;
use crate::parse::signature::Function;

/// The placeholders of the templates, such as `order.id`.
#[derive(Default)]
pub(super) struct Placeholders {
    pub(super) key: Vec<String>,
    pub(super) fingerprint: Vec<String>,
}

pub(super) fn check(args: &Args, function: &Function, placeholders: &Placeholders) -> Vec<Error> {
    let Some(once) = args.span(Argument::Once) else {
        return Vec::new();
    };
    let (variables, hidden) = list_variables(function);
    // These arguments may also be unreadable, which is already reported.
    let is_off = args.has(Argument::Fingerprint) && args.fingerprint.is_none()
        || args.has(Argument::FingerprintExtra) && args.extras.is_none()
        || args.has(Argument::Ignore) && args.ignored.is_none();
    if !is_off && !hidden.is_empty() {
        return hidden.into_iter().map(report_hidden).collect();
    }
    let unknown = report_unknown(args, function);
    if is_off || !unknown.is_empty() {
        return unknown;
    }
    let missing = find_missing(args, &variables, placeholders);
    let types = find_missing_types(args, function, &variables, placeholders);
    if missing.is_empty() && types.is_empty() {
        return Vec::new();
    }
    let message = describe(&missing, &types, args);
    vec![Error::new(once, message)]
}

fn find_missing<'a>(
    args: &Args,
    variables: &'a [Variable<'_>],
    placeholders: &Placeholders,
) -> Vec<&'a str> {
    let read_by_key = reads::trace(&placeholders.key, &[], &args.with, InDoubt::Read).variables;
    let values = args.fingerprint_expressions();
    let mut accounted = reads::trace(
        &placeholders.fingerprint,
        &values,
        &args.with,
        InDoubt::NotRead,
    )
    .variables;
    let resources = [&args.within, &args.pool, &args.manager];
    let resources = resources.into_iter().flatten().filter_map(name_whole);
    let named = args.ignored.iter().flatten().chain(resources);
    accounted.extend(named.map(|name| name.unraw().to_string()));

    let key = placeholders.key.iter().map(|it| it.replace("r#", ""));
    let key: Vec<String> = key.collect();
    let is_missing = |variable: &&Variable<'_>| {
        let Variable { name, is_state, .. } = variable;
        // A computed value hides the argument of that name from the key.
        let is_shadowed = args.with.names().any(|it| it.unraw() == name);
        let is_in_key = !is_shadowed && variable.is_in(&key);
        let is_exempt = *is_state && !read_by_key.contains(name);
        !is_in_key && !is_exempt && !accounted.contains(name)
    };
    let missing = variables.iter().filter(is_missing);
    missing.map(|it| it.name.as_str()).collect()
}

/// The `tx` of `tx` or `&mut *tx`.
fn name_whole(expression: &Expr) -> Option<&Ident> {
    match expression {
        Expr::Path(path) => path.path.get_ident(),
        Expr::Reference(reference) => name_whole(&reference.expr),
        Expr::Unary(unary) if matches!(unary.op, UnOp::Deref(_)) => name_whole(&unary.expr),
        Expr::Paren(parentheses) => name_whole(&parentheses.expr),
        Expr::Group(group) => name_whole(&group.expr),
        _ => None,
    }
}

/// The type parameters of the arguments that are read, unless they are read or ignored themselves.
fn find_missing_types(
    args: &Args,
    function: &Function,
    variables: &[Variable<'_>],
    placeholders: &Placeholders,
) -> Vec<String> {
    let both = [&placeholders.key[..], &placeholders.fingerprint].concat();
    let values = args.fingerprint_expressions();
    let trace = |in_doubt| reads::trace(&both, &values, &args.with, in_doubt);
    let read_variables = trace(InDoubt::Read).variables;
    let mut accounted = trace(InDoubt::NotRead).types;
    let ignored = args.ignored.iter().flatten();
    accounted.extend(ignored.map(|name| name.unraw().to_string()));

    let is_in_read_argument = |name: &&Ident| {
        let mut variables = variables.iter();
        variables.any(|it| read_variables.contains(&it.name) && it.has_type_parameter(name))
    };
    let parameters = function.signature.generics.type_params();
    parameters
        .map(|parameter| &parameter.ident)
        .filter(is_in_read_argument)
        .map(|name| name.unraw().to_string())
        .filter(|name| !accounted.contains(name))
        .collect()
}
