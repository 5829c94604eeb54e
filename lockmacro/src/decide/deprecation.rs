//! A macro can't emit a warning on stable Rust. So each of ours is the use of a deprecated
//! constant, which `#[allow(deprecated)]` silences.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote_spanned;

pub(super) fn warning(name: &str, note: &str, at: Span) -> TokenStream {
    let name = Ident::new(name, at);
    quote_spanned! {Span::mixed_site()=>
        const _: () = {
            #[deprecated(note = #note)]
            const #name: () = ();
            #name
        };
    }
}
