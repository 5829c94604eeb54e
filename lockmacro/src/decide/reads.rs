//! Finds the variables that a key or a fingerprint reads.

use proc_macro2::{Delimiter, Spacing, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::Expr;
use syn::ext::IdentExt;

use crate::parse::computed::Computed;
use crate::parse::{closure, pattern};
use crate::tokens::{is_punct, is_word, list_captured};

/// The names, without `r#`, that the placeholders and the expression read, also through `with`.
pub(super) fn trace(placeholders: &[String], value: Option<&Expr>, with: &Computed) -> Vec<String> {
    let mut names = list_variables(value.to_token_stream());
    let roots = placeholders.iter().filter_map(|it| it.split('.').next());
    names.extend(roots.map(|root| root.replace("r#", "")));
    let computed: Vec<_> = with.names().zip(with.expressions()).collect();
    // Backwards, because each value can read and shadow the ones before it.
    for (computed, expression) in computed.into_iter().rev() {
        if names.iter().any(|name| computed.unraw() == name) {
            names.retain(|name| computed.unraw() != name);
            names.extend(list_variables(expression.to_token_stream()));
        }
    }
    names
}

fn list_variables(tokens: TokenStream) -> Vec<String> {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let mut names = Vec::new();
    let mut index = 0;
    while let Some((before, rest @ [token, after @ ..])) = tokens.split_at_checked(index) {
        if let Some((closure, length)) = closure::read(before, rest) {
            let own: Vec<_> = closure.inputs.iter().flat_map(pattern::names).collect();
            let read = list_variables(closure.body.to_token_stream()).into_iter();
            names.extend(read.filter(|name| !own.iter().any(|it| it.unraw() == name)));
            index += length;
            continue;
        }
        if is_word(token, "let") {
            return [names, list_after_let(after)].concat();
        }
        match token {
            TokenTree::Group(arms) if before.iter().any(|it| is_word(it, "match")) => {
                let bound = list_bound_by_arms(arms.stream());
                let read = list_variables(arms.stream()).into_iter();
                names.extend(read.filter(|name| !bound.contains(name)));
            }
            TokenTree::Group(group) => names.extend(list_variables(group.stream())),
            TokenTree::Literal(text) => {
                names.extend(list_captured(text).iter().map(ToString::to_string));
            }
            TokenTree::Ident(name) if is_variable(before, after) => {
                names.push(name.unraw().to_string());
            }
            TokenTree::Ident(_) | TokenTree::Punct(_) => {}
        }
        index += 1;
    }
    names
}

/// A `let` hides the arguments with its names from everything after its value.
fn list_after_let(tokens: &[TokenTree]) -> Vec<String> {
    let mut sides = tokens.splitn(2, |token| is_punct(token, '='));
    let bound = list_variables(sides.next().into_iter().flatten().cloned().collect());
    let rest = sides.next().unwrap_or_default();
    let ends_value = |token: &&TokenTree| match token {
        TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
        token => is_punct(token, ';'),
    };
    let value = rest.iter().take_while(|token| !ends_value(token));
    let mut names = list_variables(value.cloned().collect());
    let all = list_variables(rest.iter().cloned().collect());
    names.extend(all.into_iter().filter(|name| !bound.contains(name)));
    names
}

/// The names that the patterns of a `match` bind, or none if these tokens aren't its arms.
fn list_bound_by_arms(arms: TokenStream) -> Vec<String> {
    let Ok(Expr::Match(parsed)) = syn::parse2(quote!(match x { #arms })) else {
        return Vec::new();
    };
    let names = parsed.arms.iter().flat_map(|arm| pattern::names(&arm.pat));
    names.map(|name| name.unraw().to_string()).collect()
}

/// Whether the name between these tokens is no field, method, macro or part of a path.
fn is_variable(before: &[TokenTree], after: &[TokenTree]) -> bool {
    let is_member = match before {
        [.., TokenTree::Punct(first), second]
            if first.spacing() == Spacing::Joint && is_punct(second, first.as_char()) =>
        {
            first.as_char() == ':'
        }
        [.., last] => is_punct(last, '.'),
        [] => false,
    };
    let is_prefix = match after {
        [next, TokenTree::Group(_), ..] if is_punct(next, '!') => true,
        [next, ..] => is_punct(next, ':'),
        [] => false,
    };
    !is_member && !is_prefix
}
