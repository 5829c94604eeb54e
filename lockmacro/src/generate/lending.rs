//! Generates the check after the body of a function with `within` and without `once`, which asks
//! the client whether its transaction is still open.
//!
//! Such a body may consume the transaction, commit it through a wrapper, or return something that
//! borrows it, and the check must never break those programs. The syntax rules out moves, written
//! lifetimes and expressions with side effects. For all that depends on a type, the generated code
//! asks the compiler, see `attribute/probe.rs` in lockruntime.

use proc_macro2::{Ident, Span, TokenStream, TokenTree};
use quote::{ToTokens, quote_spanned};
use syn::{Expr, FnArg, Lifetime, Pat, ReceiverKind, Type, UnOp};

use crate::parse::pattern;
use crate::parse::signature::{Function, ungrouped};
use crate::tokens::mentions;

/// Whether the syntax allows evaluating the expression again after the body.
pub(crate) fn outlasts_body(expression: &Expr, function: &Function) -> bool {
    let (Some(root), Some(body)) = (root(expression), &function.body) else {
        return false;
    };
    if shows_a_borrow(function.output()) {
        return false;
    }
    let mut is_self_reference = false;
    for input in &function.signature.inputs {
        match input {
            FnArg::Typed(typed) if pattern::names(&typed.pat).contains(root) => {
                match (&*typed.pat, ungrouped(&typed.ty)) {
                    (_, Type::Reference(ty)) if is_named(ty.lifetime.as_ref()) => return false,
                    // the body only gets a new borrow of such an argument
                    (Pat::Ident(_), Type::Reference(_)) => return true,
                    (_, Type::Reference(_)) => {}
                    (_, ty) if has_named_lifetime(ty.to_token_stream()) => return false,
                    _ => {}
                }
            }
            FnArg::Receiver(receiver) if root == "self" => {
                let lifetime = match &receiver.kind {
                    ReceiverKind::Reference(_, lifetime, _) => lifetime,
                    ReceiverKind::Typed(_, ty) => match ungrouped(ty) {
                        Type::Reference(ty) => &ty.lifetime,
                        _ => continue,
                    },
                    _ => continue,
                };
                if is_named(lifetime.as_ref()) {
                    return false;
                }
                is_self_reference = true;
            }
            _ => {}
        }
    }
    // In an impl for a reference, an associated type can have that reference's lifetime.
    if root == "self" && !is_self_reference && mentions(function.output(), &|word| word == "Self") {
        return false;
    }
    let block = match &function.boxed {
        Some(_) if !is_self_reference => return false,
        Some(boxed) => boxed.block.stream(),
        None => body.block.stream(),
    };
    // `#[async_trait]` calls `self` by another name
    let name = if is_self_reference && mentions(block.clone(), &|word| word == "__self") {
        "__self".to_owned()
    } else {
        root.to_string()
    };
    // If `within` takes its client by value, locking moves the variable, and a check after the body
    // wouldn't compile. A body that uses the variable shows that it wasn't moved. A body that
    // doesn't use it can't have ended the transaction through it, so it needs no check.
    mentions(block.clone(), &|word| *word == name) && only_borrows(block, &name, is_self_reference)
}

/// Runs `check` unless the output borrows, or the expression would run a wrapper's `Deref`. That
/// may panic once the function has committed through the wrapper, as `self.0.as_mut().unwrap()` does.
pub(crate) fn guard_by_types(
    expression: &Expr,
    output: &TokenStream,
    check: &TokenStream,
) -> TokenStream {
    let mixed = Span::mixed_site();
    let mut place = strip_borrows(expression);
    let client_type = type_behind_pointers(place);
    let client = quote_spanned!(mixed=> __lockruntime_client.ask());
    let mut runs_no_deref = quote_spanned! {mixed=>
        (!#client.has_deref() || #client.is_mutable_client() || #client.is_shared_client())
    };
    while let Expr::Field(field) = place {
        place = strip_borrows(&field.base);
        let owner = type_behind_pointers(place);
        // The field may be behind the owner's `Deref`, unless that leads to a client, which has no
        // such field, or couldn't lend the field mutably.
        runs_no_deref.extend(quote_spanned! {mixed=>
            && (!#owner.has_deref()
                || #owner.derefs_to_client()
                || !#owner.has_deref_mut() && #client.is_mutable_client())
        });
    }
    let type_of = quote_spanned!(mixed=> __lockruntime_private::TypeOf);
    quote_spanned! {mixed=>
        use __lockruntime_private::probes::*;
        let __lockruntime_signature = #type_of::<fn(&()) -> #type_of<#output>>::named();
        // After `&&`, a call that never returns causes no warning about unreachable code.
        if __lockruntime_signature.ask().is_owned_output()
            && __lockruntime_signature.ask().assume_owned_output()
        {
            let __lockruntime_client = #client_type;
            if #runs_no_deref {
                #check
            }
        }
    }
}

/// A probe can't recurse, so this follows three pointers, as in `&mut MutexGuard<Box<T>>`. A fourth
/// counts as a wrapper.
fn type_behind_pointers(place: &Expr) -> TokenStream {
    quote_spanned! {Span::mixed_site()=>
        __lockruntime_private::TypeOf::place(|| &#place)
            .follow_pointer().follow_pointer().follow_pointer()
    }
}

/// For `&mut *self.tx`, that is `self.tx`.
fn strip_borrows(expression: &Expr) -> &Expr {
    match expression {
        Expr::Reference(reference) => strip_borrows(&reference.expr),
        Expr::Unary(unary) if matches!(unary.op, UnOp::Deref(_)) => strip_borrows(&unary.expr),
        Expr::Paren(inner) => strip_borrows(&inner.expr),
        Expr::Group(inner) => strip_borrows(&inner.expr),
        _ => expression,
    }
}

/// The variable of an expression that only has fields, borrows and dereferences.
fn root(expression: &Expr) -> Option<&Ident> {
    match strip_borrows(expression) {
        Expr::Path(path) => path.path.get_ident(),
        Expr::Field(field) => root(&field.base),
        _ => None,
    }
}

/// The body can lend the transaction for all of a named lifetime, for example to a closure.
fn is_named(lifetime: Option<&Lifetime>) -> bool {
    lifetime.is_some_and(|lifetime| {
        // `#[async_trait]` names each elided lifetime `'life0`, `'life1` and so on.
        let name = lifetime.ident.to_string();
        let number = name.strip_prefix("life");
        name != "_" && number.is_none_or(|number| number.parse::<u8>().is_err())
    })
}

fn has_named_lifetime(ty: TokenStream) -> bool {
    any_pair(ty, &|token, next| {
        is(token, "'") && !is(next, "_") && !is(next, "static")
    })
}

/// Whether the type has `impl`, or a reference or lifetime that isn't `'static`.
fn shows_a_borrow(ty: TokenStream) -> bool {
    any_pair(ty, &|token, next| {
        is(token, "impl")
            || is(token, "&") && !is(next, "'")
            || is(token, "'") && !is(next, "static")
    })
}

/// Whether a token at any depth, and the one after it, meet the condition.
fn any_pair(
    tokens: TokenStream,
    condition: &impl Fn(Option<&TokenTree>, Option<&TokenTree>) -> bool,
) -> bool {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    tokens.iter().enumerate().any(|(place, token)| match token {
        TokenTree::Group(group) => any_pair(group.stream(), condition),
        _ => condition(Some(token), tokens.get(place + 1)),
    })
}

/// Whether each use of the variable is `&mut *name`, or for a reference also `name.`, and no
/// `move` can capture it, not even through a macro.
fn only_borrows(block: TokenStream, name: &str, is_reference: bool) -> bool {
    let tokens: Vec<TokenTree> = block.into_iter().collect();
    tokens.iter().enumerate().all(|(place, token)| match token {
        TokenTree::Group(group) => only_borrows(group.stream(), name, is_reference),
        TokenTree::Ident(word) if word == "move" => false,
        TokenTree::Ident(word) if word == name => {
            if is(tokens.get(place + 1), ".") {
                return is_reference;
            }
            let mut before = tokens.iter().take(place).rev();
            let borrow = before.find(|token| !is(Some(token), "*") && !is(Some(token), "mut"));
            is(borrow, "&") || name == "__self" && is(borrow, "let")
        }
        TokenTree::Ident(_) | TokenTree::Punct(_) | TokenTree::Literal(_) => true,
    })
}

fn is(token: Option<&TokenTree>, text: &str) -> bool {
    token.is_some_and(|token| !matches!(token, TokenTree::Group(_)) && token.to_string() == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_moves_written_borrows_and_calls_rule_the_check_out() {
        for (within, function, expected) in [
            ("tx", "(tx: &mut C) -> Transaction { drop(tx) }", true),
            ("tx", "(tx: &mut C) -> Cow<'static, str> {}", true),
            ("tx", "(tx: &mut C) -> (&str,) {}", false),
            ("tx", "(tx: &mut C) -> impl Sized {}", false),
            ("tx", "(tx: &'a mut C) {}", false),
            ("tx", "(tx: C<'_>) { g(&mut *tx) }", true),
            ("tx", "(tx: C<'a>) { g(&mut *tx) }", false),
            ("tx", "(tx: C) {}", false),
            ("tx", "(tx: C) { tx.commit() }", false),
            ("self.tx", "(&mut self) { g(|| 1); self.h() }", true),
            ("self.tx", "(&mut self) { g(move || self.h()) }", false),
            (
                "self.tx",
                r#"(&mut self) { self.h(move || m!("{self}")) }"#,
                false,
            ),
            ("self.tx", "(&mut self) { g(self) }", false),
            ("self.tx", "(&'a mut self) { self.h() }", false),
            ("self", "(self) -> Self::Rows { g(&mut *self) }", false),
            ("self.tx()", "(&mut self) { self.h() }", false),
        ] {
            let item = format!("async fn f{function}").parse().unwrap();
            let expression = syn::parse_str(within).unwrap();
            let outlasts = outlasts_body(&expression, &Function::read(item).unwrap());
            assert_eq!(outlasts, expected, "{within}: {function}");
        }
    }
}
