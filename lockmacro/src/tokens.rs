//! Helpers for token streams, which every stage uses.

use proc_macro2::{Group, Ident, Literal, TokenStream, TokenTree};

/// Whether the tokens contain an identifier for which `predicate` returns true.
pub(crate) fn mentions(tokens: TokenStream, predicate: &dyn Fn(&Ident) -> bool) -> bool {
    tokens.into_iter().any(|token| match token {
        TokenTree::Ident(word) => predicate(&word),
        TokenTree::Group(group) => mentions(group.stream(), predicate),
        TokenTree::Literal(text) => list_captured(&text).iter().any(predicate),
        TokenTree::Punct(_) => false,
    })
}

/// The variables that `format!` would capture for this text.
pub(crate) fn list_captured(text: &Literal) -> Vec<Ident> {
    let read = |rest: &str| syn::parse_str(rest.split([':', '}']).next()?).ok();
    let text = text.to_string();
    text.split('{').skip(1).filter_map(read).collect()
}

pub(crate) fn is_word(token: &TokenTree, word: &str) -> bool {
    matches!(token, TokenTree::Ident(ident) if ident == word)
}

pub(crate) fn is_punct(token: &TokenTree, character: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == character)
}

/// The same brackets with another content.
pub(crate) fn regrouped(brackets: &Group, content: TokenStream) -> Group {
    let mut group = Group::new(brackets.delimiter(), content);
    group.set_span(brackets.span());
    group
}
