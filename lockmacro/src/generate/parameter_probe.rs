//! Generates code that never runs, but only compiles if no parameter holds a transaction.
//! `attribute/parameter_probe.rs` in lockruntime explains its steps.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote_spanned;
use syn::{FnArg, Signature};

use super::parameter::{is_cfg, quiet};
use crate::decide::suspects::{Advice, Suspect};
use crate::parse::pattern;

/// `signature` is that of the new function, so it has a name for each parameter that matters.
pub(super) fn build(
    suspects: &[Suspect],
    signature: &Signature,
    runtime: &TokenStream,
) -> Option<TokenStream> {
    let mut probes = TokenStream::new();
    for suspect in suspects {
        let (attributes, names) = match signature.inputs.iter().nth(suspect.index)? {
            FnArg::Receiver(it) => (&it.attrs, vec![Ident::new("self", it.self_token.span)]),
            FnArg::Typed(it) => (&it.attrs, pattern::names(&it.pat)),
        };
        for name in names {
            let conditions = attributes.iter().filter(|it| is_cfg(it));
            let probe = probe(&name, suspect);
            probes.extend(mixed!(#(#conditions)* { #probe }));
        }
    }
    if probes.is_empty() {
        return None;
    }
    Some(mixed! {
        if false && #runtime::__private::never() {
            use #runtime::__private as __lockruntime_private;
            use __lockruntime_private::parameter_probes::*;
            #probes
        }
    })
}

/// A probe can't recurse, so this opens four containers, as in `&Arc<Mutex<Option<T>>>`, and three
/// more behind a `Deref`.
fn probe(name: &Ident, suspect: &Suspect) -> TokenStream {
    let at = suspect.at.resolved_at(Span::mixed_site());
    let quiet = quiet(name);
    let verdict = match suspect.advice {
        Advice::AddWithin => quote_spanned!(at=> AddWithin),
        Advice::BorrowAndAddWithin => quote_spanned!(at=> BorrowAndAddWithin),
        Advice::MoveTheLock => quote_spanned!(at=> MoveTheLock),
    };
    let open = quote_spanned!(at=> .open_container().open_container().open_container());
    let judge = |parameter: TokenStream| {
        quote_spanned! {at=> {
            let __lockruntime_subject = (&&&&#parameter).choose_subject();
            __lockruntime_subject.subject_value().rollback()
                .choose_committer(__lockruntime_subject).commit()
        }}
    };
    let direct = judge(quote_spanned!(at=> __lockruntime_parameter));
    let behind_deref = judge(quote_spanned!(at=> __lockruntime_parameter.follow_deref() #open));
    quote_spanned! {at=>
        #quiet
        let __lockruntime_parameter = __lockruntime_private::Parameter::of(&#name).open_container() #open;
        let _: &__lockruntime_private::#verdict = &(#direct, #behind_deref);
    }
}
