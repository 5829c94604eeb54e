//! Recognizes code that depends on the build's configuration, which a macro can't see.

use proc_macro2::{Delimiter, TokenTree};
use quote::ToTokens;
use syn::{BinOp, Expr};

use crate::tokens::{is_punct, is_word, mentions};

/// Whether the code has `#[cfg(…)]` before it, or `#![cfg(…)]` at the start of its own block. That
/// includes a `cfg` inside `cfg_attr`.
pub(super) fn has_attribute(code: &dyn ToTokens) -> bool {
    let tokens = Vec::from_iter(code.to_token_stream());
    let has_inner = match tokens.last() {
        Some(TokenTree::Group(block)) if block.delimiter() == Delimiter::Brace => {
            let inside = Vec::from_iter(block.stream());
            inside.get(1).is_some_and(|it| is_punct(it, '!')) && starts_with_cfg(&inside)
        }
        _ => false,
    };
    has_inner || starts_with_cfg(&tokens)
}

fn starts_with_cfg(tokens: &[TokenTree]) -> bool {
    match tokens {
        [hash, TokenTree::Group(attribute), rest @ ..]
        | [
            hash,
            TokenTree::Punct(_),
            TokenTree::Group(attribute),
            rest @ ..,
        ] if is_punct(hash, '#') => {
            mentions(attribute.stream(), &|word| word == "cfg") || starts_with_cfg(rest)
        }
        _ => false,
    }
}

/// The part of an expression whose `cfg!` decides whether the other parts count, as in
/// `if cfg!(…) { … }` or `cfg!(…).then_some(…)`.
pub(super) fn find_switch(expression: &Expr) -> Option<&Expr> {
    let switch = match expression {
        Expr::If(it) => &it.cond,
        Expr::While(it) => &it.cond,
        Expr::Match(it) => &it.expr,
        Expr::MethodCall(it) => &it.receiver,
        Expr::Binary(it) if matches!(it.op, BinOp::And(_) | BinOp::Or(_)) => &it.left,
        _ => return None,
    };
    has_macro(switch).then_some(switch)
}

/// Whether the code has a `cfg!` anywhere.
pub(super) fn has_macro(code: &dyn ToTokens) -> bool {
    let tokens = Vec::from_iter(code.to_token_stream());
    let is_call = |[name, bang, arguments]: &[TokenTree; 3]| {
        is_word(name, "cfg") && is_punct(bang, '!') && matches!(arguments, TokenTree::Group(_))
    };
    let is_inside =
        |token: &TokenTree| matches!(token, TokenTree::Group(it) if has_macro(&it.stream()));
    tokens.array_windows().any(is_call) || tokens.iter().any(is_inside)
}
