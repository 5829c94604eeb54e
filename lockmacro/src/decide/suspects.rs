//! Chooses the parameters that the compiler must check for a transaction, because their types'
//! names don't tell.

use proc_macro2::Span;
use syn::spanned::Spanned;
use syn::{FnArg, ReceiverKind, Type};

use crate::decide::commits::{can_have_within, is_indirect, must_check_parameters};
use crate::parse::allow::Check;
use crate::parse::args::Args;
use crate::parse::signature::{Function, ungrouped};

pub(crate) struct Suspect {
    /// Its place in the signature.
    pub(crate) index: usize,
    pub(crate) at: Span,
    pub(crate) advice: Advice,
}

/// What the error says if the parameter holds a transaction.
#[derive(Clone, Copy)]
pub(crate) enum Advice {
    AddWithin,
    BorrowAndAddWithin,
    MoveTheLock,
}

/// `below` are the function's other locks, and `has_effect` says whether it calls `start_effect`.
pub(super) fn list(
    args: &Args,
    below: &[Args],
    function: &Function,
    has_effect: bool,
) -> Vec<Suspect> {
    if !must_check_parameters(args, below) || args.allowed.contains(&Check::ReleaseBeforeCommit) {
        return Vec::new();
    }
    // An effect needs the marks that `within` lacks.
    let is_ruled_out = has_effect || !can_have_within(args);
    let mut suspects = Vec::new();
    for (index, input) in function.signature.inputs.iter().enumerate() {
        let (at, advice) = match input {
            FnArg::Typed(typed) if is_primitive(&typed.ty) => continue,
            FnArg::Typed(typed) => (typed.pat.span(), advise(&typed.ty)),
            FnArg::Receiver(receiver) => {
                let advice = match &receiver.kind {
                    ReceiverKind::Reference(..) => Advice::AddWithin,
                    ReceiverKind::Typed(_, ty) => advise(ty),
                    _ => Advice::BorrowAndAddWithin,
                };
                (receiver.self_token.span, advice)
            }
        };
        let advice = if is_ruled_out {
            Advice::MoveTheLock
        } else {
            advice
        };
        suspects.push(Suspect { index, at, advice });
    }
    suspects
}

fn advise(ty: &Type) -> Advice {
    match ungrouped(ty) {
        ty if is_indirect(ty) => Advice::MoveTheLock,
        Type::Reference(_) => Advice::AddWithin,
        _ => Advice::BorrowAndAddWithin,
    }
}

/// Many parameters are such, and a probe for each would only slow the build down.
fn is_primitive(ty: &Type) -> bool {
    const NAMES: [&str; 17] = [
        "String", "bool", "char", "f32", "f64", "i128", "i16", "i32", "i64", "i8", "str", "u128",
        "u16", "u32", "u64", "u8", "usize",
    ];
    match ungrouped(ty) {
        Type::Reference(reference) => is_primitive(&reference.elem),
        Type::Path(ty) => NAMES.iter().any(|name| ty.path.is_ident(name)),
        _ => false,
    }
}
