//! Values for placeholders that come from expressions: `with(id = order.id(), tenant = tenant.unwrap_or("none"))`.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::parse::ParseStream;
use syn::{Error, Expr, Ident, Token};

use crate::tokens::mentions;

/// Names with their expressions. Each expression can use the names before it.
#[derive(Default)]
pub(crate) struct Computed(Vec<(Ident, Expr)>);

impl Computed {
    /// Parses `name = expression, …` to the end of the input.
    pub(crate) fn parse(input: ParseStream<'_>) -> Result<Self, Error> {
        let mut values: Vec<(Ident, Expr)> = Vec::new();
        while !input.is_empty() {
            if !input.peek(Ident) || !input.peek2(Token![=]) {
                return Err(
                    input.error("expected a name and an expression, as in `id = order.id()`")
                );
            }
            let (name, _): (Ident, Token![=]) = (input.parse()?, input.parse()?);
            if values.iter().any(|(known, _)| *known == name) {
                return Err(Error::new(
                    name.span(),
                    format!("`{name}` is specified twice; remove one"),
                ));
            }
            values.push((name, input.parse()?));
            if !input.is_empty() {
                input.parse::<Token![,]>()?;
            }
        }
        Ok(Self(values))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &Ident> {
        self.0.iter().map(|(name, _)| name)
    }

    pub(crate) fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.0.iter().map(|(_, expression)| expression)
    }

    /// An error for each value that neither `is_used` nor a later expression uses. The key would lack it in silence.
    pub(crate) fn unused(&self, is_used: impl Fn(&Ident) -> bool) -> Vec<Error> {
        let in_later = |place: usize, name: &Ident| {
            let mut later = self.expressions().skip(place + 1);
            later.any(|expression| mentions(expression.to_token_stream(), &|word| word == name))
        };
        let unused = (self.names().enumerate())
            .filter(|(place, name)| !is_used(name) && !in_later(*place, name));
        let error = |(_, name): (_, &Ident)| {
            Error::new(
                name.span(),
                format!("no placeholder uses `{name}`; write `<{name}>` in the key"),
            )
        };
        unused.map(error).collect()
    }

    /// Statements that evaluate each expression once. They only borrow, so an expression can be a field.
    pub(crate) fn bindings(&self) -> TokenStream {
        let binding = |(name, expression): &(Ident, Expr)| {
            quote_spanned! {Span::mixed_site()=>
                #[allow(unused_parens, clippy::shadow_reuse, clippy::shadow_same, clippy::shadow_unrelated)]
                let #name = &(#expression);
            }
        };
        self.0.iter().map(binding).collect()
    }
}
