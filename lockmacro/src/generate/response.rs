//! With `once`: converts an `impl IntoResponse` or `impl Responder` to its framework's response, because only that can be stored.

use proc_macro2::{Span, TokenStream};
use quote::quote_spanned;
use syn::spanned::Spanned;
use syn::{FnArg, GenericArgument, Pat, PathArguments, ReturnType, Signature, Type};

use crate::parse::signature::response_trait;

/// A return type with such an `impl Trait`.
pub(crate) struct OpaqueResponse {
    /// An expression that stands for the framework.
    framework: TokenStream,
    /// It is the first argument of a type such as `Result`.
    in_result: bool,
    span: Span,
}

impl OpaqueResponse {
    pub(crate) fn read(signature: &Signature) -> Option<Self> {
        let ReturnType::Type(_, returned) = &signature.output else {
            return None;
        };
        let inner = first_argument(returned);
        let ty = inner.unwrap_or(returned);
        let (mixed, span) = (
            Span::mixed_site(),
            ty.span().resolved_at(Span::mixed_site()),
        );
        let framework = match (response_trait(ty)?.0, request(signature)) {
            ("IntoResponse", _) => quote_spanned!(span=> __lockruntime_private::Axum),
            (_, Some(request)) => {
                quote_spanned!(mixed=> __lockruntime_private::Clone::clone(&#request))
            }
            (_, None) => quote_spanned!(span=> __lockruntime_private::Actix),
        };
        let in_result = inner.is_some();
        Some(Self {
            framework,
            in_result,
            span,
        })
    }

    /// A statement that has to come before the arguments move into the function's body.
    pub(crate) fn prepared(&self) -> TokenStream {
        let framework = &self.framework;
        let chosen = self.in_result.then(|| {
            quote_spanned!(self.span=> let __lockruntime_chosen = __lockruntime_private::PhantomData;)
        });
        quote_spanned! {Span::mixed_site()=>
            #[allow(clippy::used_underscore_binding)] let __lockruntime_framework = #framework;
            #chosen
        }
    }

    /// The future of the function's body, with the converted output.
    pub(crate) fn body(&self, body: &TokenStream) -> TokenStream {
        if !self.in_result {
            return quote_spanned!(self.span=> __lockruntime_private::responding(&__lockruntime_framework, #body));
        }
        quote_spanned! {self.span=> {
            let __lockruntime_function = #body;
            __lockruntime_private::hidden(&__lockruntime_framework, &__lockruntime_function).conversion(__lockruntime_chosen);
            __lockruntime_private::responding_ok(__lockruntime_chosen, &__lockruntime_framework, __lockruntime_function)
        }}
    }

    /// The closure of `or_else`, with the converted output.
    pub(crate) fn or_else(&self, or_else: TokenStream) -> TokenStream {
        if self.in_result {
            return quote_spanned!(self.span=> __lockruntime_private::responding_ok_or(__lockruntime_chosen, &__lockruntime_framework, #or_else));
        }
        quote_spanned!(self.span=> __lockruntime_private::responding_or(&__lockruntime_framework, #or_else))
    }
}

fn first_argument(ty: &Type) -> Option<&Type> {
    if let Type::Path(path) = ty
        && let PathArguments::AngleBracketed(arguments) = &path.path.segments.last()?.arguments
        && let GenericArgument::Type(first) = arguments.args.first()?
    {
        return Some(first);
    }
    None
}

/// The parameter with actix-web's request, which some responders read.
fn request(signature: &Signature) -> Option<&syn::Ident> {
    signature.inputs.iter().find_map(|input| {
        if let FnArg::Typed(typed) = input
            && let (Pat::Ident(name), Type::Path(ty)) = (&*typed.pat, &*typed.ty)
            && ty.path.segments.last()?.ident == "HttpRequest"
        {
            return Some(&name.ident);
        }
        None
    })
}
