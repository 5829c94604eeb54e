//! The errors for data that `once` doesn't account for.

use proc_macro2::{Ident, Span};
use quote::quote;
use syn::Error;
use syn::ext::IdentExt;

use crate::parse::args::Args;
use crate::parse::argument::Argument;
use crate::parse::signature::Function;
use crate::parse::spelling::{listed, nearest};
use crate::tokens::mentions;

pub(super) fn report_hidden(at: Span) -> Error {
    let message = "`#[async_trait]` hides this pattern's variables, so `once` can't check them. \
                   Give the argument a plain name, and destructure it in the body with `let`. Then \
                   use that name in the key, the `fingerprint` or `ignore(…)`";
    Error::new(at, message)
}

pub(super) fn report_unknown(args: &Args, function: &Function) -> Vec<Error> {
    let mut known = function.parameter_names();
    let types = function.signature.generics.type_params();
    known.extend(types.map(|parameter| parameter.ident.clone()));
    let known: Vec<String> = known.iter().map(|it| it.unraw().to_string()).collect();
    let known: Vec<&str> = known.iter().map(String::as_str).collect();
    let report = |name: &Ident| {
        let word = name.unraw().to_string();
        if known.contains(&word.as_str()) {
            return None;
        }
        let fix = match nearest(&word, &known) {
            Some(meant) => format!("did you mean `{meant}`?"),
            None => "remove it from `ignore`".to_owned(),
        };
        let message = format!("this function has no argument `{name}`; {fix}");
        Some(Error::new(name.span(), message))
    };
    args.ignored.iter().flatten().filter_map(report).collect()
}

/// Offers no edit to paste, because only the author knows which argument is an amount.
pub(super) fn describe(missing: &[&str], types: &[String], args: &Args) -> String {
    let running = if args.fingerprint.is_some() {
        "If this function already runs in production, don't change its fingerprint: that refuses \
         the retries of paid requests until their results expire, and with \"forever\" for good. \
         Instead:\n\
         - Data that was equal in all earlier requests, such as a new currency, goes into \
         `fingerprint_extra(…)`, as an `Option` that is `None` for that value. Clients may only \
         send other values once the deploy has finished.\n\
         - An argument that has already varied goes into `ignore(…)`. Then check a user before the \
         call, and compare other data with the result after it"
    } else if args.has(Argument::OnInterrupted) && !args.refuses_if_interrupted {
        "If this function already runs in production, deploy `ignore(…)` first. Add the \
         fingerprint when no older process is left and its marks are resolved, because at such a \
         mark another request would run, and take the result from the first. Changing a \
         fingerprint later refuses the retries of paid requests"
    } else {
        "A first fingerprint is safe to add in a running service, but changing it later refuses \
         the retries of paid requests"
    };
    let types: Vec<&str> = types.iter().map(String::as_str).collect();
    let (other, advice) = match (missing, &types[..]) {
        (_, []) => ("value", advise_on_arguments(missing, args)),
        ([], _) => ("type", advise_on_types(&types)),
        _ => (
            "value or type",
            advise_on_arguments(missing, args) + &advise_on_types(&types),
        ),
    };
    format!(
        "`once` doesn't account for {}: a call with another {other} would get the first call's \
         result, without running. {advice}{running}.\n\
         Before you change a key, see `lockruntime::guide::key_changes`",
        listed(&[missing, &types].concat(), "and")
    )
}

fn advise_on_arguments(missing: &[&str], args: &Args) -> String {
    let unread = explain_unread(missing, args);
    format!(
        "Each argument must be in the key as a whole, read by the `fingerprint`, or named in \
         `ignore(…)`.\n\
         {unread}\
         - An amount, or other data of the request, goes into the `fingerprint`.\n\
         - So does a user, because a replay skips this function's own permission check. If each \
         user has their own ids, the user belongs in the key instead.\n\
         - A client, or what changes between retries, such as a trace id, goes into `ignore(…)`.\n"
    )
}

/// Doesn't offer `type_name`, whose text can change with the compiler or with a moved type.
fn advise_on_types(types: &[&str]) -> String {
    let first = types.first().unwrap_or(&"T");
    format!(
        "A key or a fingerprint doesn't contain the types of its values, so `Dollars(50)` and \
         `Yen(50)` are equal there.\n\
         - If a type tells requests apart, give its trait a constant that never changes, and read \
         that in the `fingerprint`, as in `{first}::CODE`.\n\
         - Otherwise write `ignore({})`, which keeps the current key and fingerprint.\n",
        types.join(", ")
    )
}

/// The author of `"{cents}".to_string()` believes that the fingerprint already reads `cents`.
fn explain_unread(missing: &[&str], args: &Args) -> String {
    let values = args.fingerprint_expressions();
    let is_named = |name: &&str| mentions(quote!(#(#values)*), &|word| word.unraw() == name);
    let named: Vec<&str> = missing.iter().copied().filter(is_named).collect();
    if named.is_empty() {
        return String::new();
    }
    format!(
        "The fingerprint names {}, but not as a value that it reads. Braces only read in a \
         template or a format string, a variable of its own hides an argument, nothing under `cfg` \
         counts, and the only macros that count are `format!`, `write!`, `vec!`, `matches!` and \
         `json!`.\n",
        listed(&named, "and")
    )
}
