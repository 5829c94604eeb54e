//! Decides whether a function with `within` still has its transaction after its body.
//!
//! With `once`, it must. Without `once`, a body may consume the transaction, or return something that borrows it. The generated code only
//! asks the transaction again if the syntax shows that this compiles, and that it evaluates nothing twice.

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::ToTokens;
use syn::{Expr, FnArg, Lifetime, Pat, Type, UnOp};

use crate::parameter::mentions;
use crate::signature::Function;
use crate::within::ungrouped;

/// Words in a return type that may hide a lifetime.
const BORROWING: &[&str] = &[
    "impl",
    "Transaction",
    "PgTransaction",
    "Cow",
    "BoxStream",
    "LocalBoxStream",
    "BoxFuture",
    "LocalBoxFuture",
    "Iter",
    "IterMut",
];

pub(crate) fn outlasts_body(expression: &Expr, function: &Function) -> bool {
    let (Some(root), Some(body)) = (root(expression), &function.body) else {
        return false;
    };
    if may_borrow(function.output().to_token_stream()) {
        return false;
    }
    let mut is_lent_self = false;
    for input in &function.signature.inputs {
        match input {
            FnArg::Typed(typed) => {
                if let (Pat::Ident(pattern), Type::Reference(ty)) =
                    (&*typed.pat, ungrouped(&typed.ty))
                    && pattern.ident == *root
                {
                    // the body only gets a new borrow of such an argument
                    return ty.lifetime.as_ref().is_none_or(is_anonymous);
                }
            }
            FnArg::Receiver(receiver) => {
                let first = receiver.to_token_stream().into_iter().next();
                is_lent_self = root == "self" && is(first.as_ref(), "&");
            }
        }
    }
    // `#[async_trait]` has its own block with `move` around the user's, and calls `self` by another name
    let (block, name) = match &function.boxed {
        Some(_) if !is_lent_self => return false,
        Some(boxed) => (boxed.block.stream(), "__self".to_owned()),
        None => (body.block.stream(), root.to_string()),
    };
    !mentions(block.clone(), &|word| word == "move") && only_borrows(block, &name, is_lent_self)
}

/// The variable of an expression that only has fields, borrows and dereferences.
fn root(expression: &Expr) -> Option<&Ident> {
    match expression {
        Expr::Path(path) => path.path.get_ident(),
        Expr::Field(field) => root(&field.base),
        Expr::Reference(reference) => root(&reference.expr),
        Expr::Unary(unary) if matches!(unary.op, UnOp::Deref(_)) => root(&unary.expr),
        Expr::Paren(inner) => root(&inner.expr),
        Expr::Group(inner) => root(&inner.expr),
        _ => None,
    }
}

/// `#[async_trait]` names each elided lifetime `'life0`, `'life1` and so on.
fn is_anonymous(lifetime: &Lifetime) -> bool {
    let name = lifetime.ident.to_string();
    name == "_" || (name.strip_prefix("life")).is_some_and(|rest| rest.parse::<u8>().is_ok())
}

/// Whether a value of this type may borrow from an argument.
fn may_borrow(ty: TokenStream) -> bool {
    let tokens = Vec::from_iter(ty);
    tokens.iter().enumerate().any(|(place, token)| match token {
        TokenTree::Group(group) => may_borrow(group.stream()),
        TokenTree::Punct(punct) if punct.as_char() == '&' => !is(tokens.get(place + 1), "'"),
        TokenTree::Punct(punct) if punct.as_char() == '\'' => !is(tokens.get(place + 1), "static"),
        TokenTree::Ident(word) => BORROWING.iter().any(|name| word == name),
        TokenTree::Punct(_) | TokenTree::Literal(_) => false,
    })
}

/// Whether each use of the variable is `&mut *name`, or for a reference also `name.`, so that none moves it.
fn only_borrows(block: TokenStream, name: &str, is_reference: bool) -> bool {
    let tokens = Vec::from_iter(block);
    tokens.iter().enumerate().all(|(place, token)| match token {
        TokenTree::Group(group) => only_borrows(group.stream(), name, is_reference),
        TokenTree::Ident(word) if word == name => {
            let mut before = tokens.iter().take(place).rev();
            let borrow = before.find(|token| !is(Some(token), "*") && !is(Some(token), "mut"));
            match is(tokens.get(place + 1), ".") {
                true => is_reference,
                false => is(borrow, "&") || name == "__self" && is(borrow, "let"),
            }
        }
        TokenTree::Ident(_) | TokenTree::Punct(_) | TokenTree::Literal(_) => true,
    })
}

fn is(token: Option<&TokenTree>, text: &str) -> bool {
    token.is_some_and(|token| !matches!(token, TokenTree::Group(_)) && token.to_string() == text)
}
