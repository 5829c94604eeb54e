//! Recognizes what the attributes of other crates have made of a function, and names the fix.
//!
//! An attribute above ours has already expanded, so we only see its traces. These can change with
//! its version.

use proc_macro2::{Ident, Span, TokenStream, TokenTree};
use quote::ToTokens;
use syn::{Error, Item};

use crate::decide::mistake::Mistake;
use crate::parse::args::Args;
use crate::parse::argument::Argument;
use crate::parse::signature::Function;
use crate::tokens::{is_punct, is_word, mentions};

/// `#[protect]` of protect-axum and actix-web-grants adds a parameter with this prefix.
const PROTECT: &str = "_auth_details_";

/// What stood in the place of a parameter whose name another macro has chosen.
pub(super) enum Renamed {
    /// A `_`, or no parameter at all, so the user's code can't read it.
    Nothing,
    /// A pattern, whose variables only exist in the body.
    Pattern,
}

pub(super) fn find_renamed(name: &Ident, function: &Function) -> Option<Renamed> {
    let name = name.to_string();
    // An upper lock only renames a pattern that has no variables.
    if name.starts_with("__lockruntime_arg") || name.starts_with(PROTECT) {
        return Some(Renamed::Nothing);
    }
    let boxed = function.boxed.as_ref()?;
    name.strip_prefix("__arg")?.parse::<usize>().ok()?;
    Some(if binds_wildcard(&name, boxed.block.stream()) {
        Renamed::Nothing
    } else {
        Renamed::Pattern
    })
}

/// `#[async_trait]` writes `let __arg1 = __arg1;` for a `_`, and
/// `let (a, b) = { let __arg1 = __arg1; __arg1 };` for a pattern.
fn binds_wildcard(name: &str, tokens: TokenStream) -> bool {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let is_binding = |statement: &[TokenTree]| {
        matches!(statement, [keyword, left, _, right, end, next]
            if is_word(keyword, "let") && is_word(left, name) && is_word(right, name)
                && is_punct(end, ';') && !is_word(next, name))
    };
    tokens.windows(6).any(is_binding)
        || tokens.iter().any(|token| match token {
            TokenTree::Group(group) => binds_wildcard(name, group.stream()),
            _ => false,
        })
}

fn is_protected(function: &Function) -> bool {
    let names = function.parameter_names();
    names
        .iter()
        .any(|name| name.to_string().starts_with(PROTECT))
}

/// Finds a permission check that has become a part of the locked body.
pub(super) fn check_permissions(args: &Args, function: &Function) -> Option<Mistake> {
    let (at, harm) = match args.span(Argument::Once) {
        Some(once) => (
            once,
            "a replay skips it, and anybody can get a stored result",
        ),
        None => (
            args.span(Argument::Transaction)?,
            "the function's `Err` is wrapped in `Ok`, which commits",
        ),
    };
    let note = format!(
        "`#[protect]` runs inside this lock, so {harm}. Put `#[distributed_lock]` above \
         `#[protect]`"
    );
    is_protected(function).then(|| Mistake::new(at, &note))
}

/// The error for actix-web-grants' return type, which can neither hold an error nor be stored.
pub(super) fn check_return_type(args: &Args, function: &Function) -> Option<Error> {
    let may_compile = args.has(Argument::OrElse) && !args.has(Argument::Once);
    if may_compile || !is_protected(function) {
        return None;
    }
    let output = function.output().to_string().replace(' ', "");
    let message = "`#[protect]` has changed the return type; put `#[distributed_lock]` above it";
    output
        .starts_with("actix_web::Either<")
        .then(|| report_at_key(args, message))
}

/// For an item that has errors: the one that replaces them, if another macro has caused them.
pub(crate) fn explain_errors(args: &Args, item: &TokenStream) -> Option<Error> {
    let has = |tokens: &dyn ToTokens, name: &str| {
        mentions(tokens.to_token_stream(), &|word| word == name)
    };
    let mock = "mockall copies this attribute into its mock; mock a trait without the attribute, \
                and lock the trait's implementation";
    let message = match syn::parse2(item.clone()).ok()? {
        Item::Fn(function) if function.sig.asyncness.is_none() => {
            let name = function.sig.ident.to_string();
            let returns = |name: &str| has(&function.sig.output, name);
            if returns("PathItemDefinition") || returns("apistos") {
                "`#[api_operation]` has removed the `async`; put `#[distributed_lock]` above it"
            } else if name.starts_with("expect_") && returns("Expectation")
                || name
                    .strip_suffix("_context")
                    .is_some_and(|name| returns(&format!("__{name}")))
            {
                mock
            } else {
                return None;
            }
        }
        Item::Mod(module) if has(&module, "mockall") => mock,
        _ => return None,
    };
    Some(report_at_key(args, message))
}

/// The other macro has generated the signature, so an error there would point at that macro.
fn report_at_key(args: &Args, message: &str) -> Error {
    Error::new(
        args.span(Argument::Key).unwrap_or_else(Span::call_site),
        message,
    )
}
