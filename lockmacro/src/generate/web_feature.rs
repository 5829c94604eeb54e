//! Generates the check that names a missing `axum` or `actix` feature. `attribute/web_feature.rs`
//! in lockruntime explains why it can't break a function that compiles without the check.

use proc_macro2::{Span, TokenStream};
use quote::quote_spanned;
use syn::ReturnType;
use syn::spanned::Spanned;

use crate::decide::locks_below;
use crate::parse::signature::{Function, response_trait};

/// Adds the check to `outcome`, the expression that the function returns, if the feature is off.
pub(crate) fn add_check(function: &Function, outcome: &TokenStream) -> Option<TokenStream> {
    let ReturnType::Type(_, ty) = &function.signature.output else {
        return None;
    };
    let mixed = Span::mixed_site();
    let at_type = ty.span().resolved_at(mixed);
    let (name, path) = response_trait(ty)?;
    let require = match name {
        "IntoResponse" if !cfg!(feature = "axum") => quote_spanned!(at_type=> require_axum),
        "Responder" if !cfg!(feature = "actix") => quote_spanned!(at_type=> require_actix),
        _ => return None,
    };
    // An inner `impl` can't name the function's generics, and a lower lock wraps the outcome again.
    if !path.segments.last()?.arguments.is_none() || locks_below(function).next().is_some() {
        return None;
    }
    Some(quote_spanned! {mixed=>
        match #outcome {
            __lockruntime_outcome => {
                trait __LockruntimeResponds {
                    fn __lockruntime_responds(self) -> Self;
                }
                impl<__LockruntimeR: #path> __LockruntimeResponds for __lockruntime_private::Outcome<__LockruntimeR> {
                    fn __lockruntime_responds(self) -> Self { self }
                }
                __lockruntime_private::Outcome(__lockruntime_outcome).__lockruntime_responds().#require()
            }
        }
    })
}
