//! `key!("boleto:<id>")`: fills a template at run time, as the attribute does.

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::quote_spanned;
use syn::parse::{ParseStream, Parser};
use syn::{Error, LitStr, Token};

use crate::decide::foreign_placeholders;
use crate::decide::key::{Key, KeyPart, Names};
use crate::parse::allow;
use crate::parse::computed::Computed;

/// The input is the path of the runtime, the template, an optional `allow(…)`, and the computed
/// values.
pub(crate) fn expand(input: TokenStream) -> TokenStream {
    let parse = |input: ParseStream<'_>| {
        let runtime: TokenTree = input.parse()?;
        let literal: LitStr = (input.parse()).map_err(|error| {
            Error::new(
                error.span(),
                "expected a key template, as in the attribute: `key!(\"boleto:<id>\")`",
            )
        })?;
        input.parse::<Option<Token![,]>>()?;
        let mut allowed = Vec::new();
        let is_allow = input
            .cursor()
            .ident()
            .is_some_and(|(name, _)| name == "allow");
        if is_allow && input.peek2(syn::token::Paren) {
            input.parse::<syn::Ident>()?;
            allowed = allow::parse(input)?;
            input.parse::<Option<Token![,]>>()?;
        }
        Ok((runtime, literal, allowed, Computed::parse(input)?))
    };
    // This keeps a wrong template from causing a second error, about the key's type.
    let runtime = input.clone().into_iter().next();
    let fallback = quote_spanned!(Span::mixed_site()=> #runtime::raw(""));
    let mut errors = Vec::new();
    match parse.parse2(input) {
        Ok((runtime, literal, allowed, computed)) => {
            let names = Names {
                bound: computed.names().cloned().collect(),
                types: Vec::new(),
                captures: true,
            };
            if let Some(key) = Key::new(literal, &names, &mut errors) {
                errors
                    .extend(computed.unused(|name| key.values().any(|value| value.root == *name)));
                let mistake = foreign_placeholders::check_macro(&key);
                errors.extend(mistake.and_then(|it| it.report(&allowed)));
                if errors.is_empty() {
                    return filled(&runtime, &key, &computed);
                }
            }
        }
        Err(error) => errors.push(error),
    }
    let errors = errors.iter().map(Error::to_compile_error);
    quote_spanned!(Span::mixed_site()=> { #(#errors;)* #fallback })
}

fn filled(runtime: &TokenTree, key: &Key, computed: &Computed) -> TokenStream {
    let mixed = Span::mixed_site();
    let parts = key.parts.iter().map(|part| match part {
        KeyPart::Text(text) => quote_spanned!(mixed=> __lockruntime_key.text(#text);),
        KeyPart::Value(value) => {
            let (name, borrowed) = (&value.name, value.borrowed());
            let json_probe = value.json_probe();
            quote_spanned!(mixed=> #runtime::__private::KeyValue::add_to(#borrowed, &mut __lockruntime_key, #name, #json_probe);)
        }
    });
    let bindings = computed.bindings();
    let template = &key.literal;
    quote_spanned! {mixed=> {
        #bindings
        let mut __lockruntime_key = #runtime::__private::KeyText::new(#template);
        #(#parts)*
        __lockruntime_key.finish()
    }}
}
