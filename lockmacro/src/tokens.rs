//! Helpers for token streams, which every stage uses.

use proc_macro2::{Group, Ident, TokenStream, TokenTree};

/// Whether the tokens contain an identifier for which `predicate` returns true.
pub(crate) fn mentions(tokens: TokenStream, predicate: &dyn Fn(&Ident) -> bool) -> bool {
    tokens.into_iter().any(|token| match token {
        TokenTree::Ident(word) => predicate(&word),
        TokenTree::Group(group) => mentions(group.stream(), predicate),
        // as `format!` reads it
        TokenTree::Literal(text) => text.to_string().split('{').skip(1).any(|rest| {
            let name = rest.split([':', '}']).next().unwrap_or_default();
            syn::parse_str::<Ident>(name).is_ok_and(|word| predicate(&word))
        }),
        TokenTree::Punct(_) => false,
    })
}

/// The same brackets with another content.
pub(crate) fn regrouped(brackets: &Group, content: TokenStream) -> Group {
    let mut group = Group::new(brackets.delimiter(), content);
    group.set_span(brackets.span());
    group
}
