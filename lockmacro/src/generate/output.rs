//! The return type, in a form that can be used inside a function.

use proc_macro2::{Delimiter, Group, Ident, Spacing, TokenStream, TokenTree};
use quote::ToTokens;
use syn::{PathArguments, Type};

use crate::parse::signature::ungrouped;
use crate::tokens::{mentions, regrouped};

/// Whether the error type of a `Result`, or of its alias, contains `impl`.
pub(crate) fn has_opaque_error(output: TokenStream) -> bool {
    if let Ok(ty) = syn::parse2::<Type>(output)
        && let Type::Path(ty) = ungrouped(&ty)
        && let Some(last) = ty.path.segments.last()
        && let PathArguments::AngleBracketed(arguments) = &last.arguments
    {
        let mut after_value = arguments.args.iter().skip(1);
        return after_value.any(|error| mentions(error.to_token_stream(), &|word| word == "impl"));
    }
    false
}

/// Replaces each `impl Trait` in the type by `_`. It can't be named inside a function, but the compiler can infer it.
pub(crate) fn erased(ty: TokenStream) -> TokenStream {
    let mut tokens = ty.into_iter().peekable();
    let mut erased = TokenStream::new();
    while let Some(token) = tokens.next() {
        match token {
            TokenTree::Ident(word) if word == "impl" => {
                erased.extend([TokenTree::Ident(Ident::new("_", word.span()))]);
                skip_bounds(&mut tokens);
            }
            TokenTree::Group(group) => erased.extend([inside(&group)]),
            other => erased.extend([other]),
        }
    }
    erased
}

fn inside(group: &Group) -> TokenTree {
    let inner = erased(group.stream());
    let mut alone = inner.clone().into_iter();
    if group.delimiter() == Delimiter::Parenthesis
        && let (Some(TokenTree::Ident(only)), None) = (alone.next(), alone.next())
        && only == "_"
    {
        // `&(impl A + B)`: around `_`, the parentheses would cause a warning
        return TokenTree::Ident(only);
    }
    TokenTree::Group(regrouped(group, inner))
}

/// Skips the bounds after `impl`, up to the comma or bracket that ends the type.
fn skip_bounds(tokens: &mut std::iter::Peekable<proc_macro2::token_stream::IntoIter>) {
    let mut depth = 0_usize;
    let mut arrow = false;
    while let Some(token) = tokens.peek() {
        if let TokenTree::Punct(punct) = token {
            match punct.as_char() {
                ',' | ';' | '=' if depth == 0 => return,
                '<' => depth += 1,
                '>' if arrow => {}
                '>' if depth == 0 => return,
                '>' => depth -= 1,
                _ => {}
            }
            arrow = punct.as_char() == '-' && punct.spacing() == Spacing::Joint;
        } else {
            arrow = false;
        }
        tokens.next();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_impl_in_the_error_type_needs_a_hint() {
        for (output, expected) in [
            ("Result<u8, (Status, impl A)>", true),
            ("api::Result<impl A, impl B>", true),
            ("Result<impl A, E>", false),
            ("Result<impl A>", false),
            ("impl A", false),
        ] {
            assert_eq!(
                has_opaque_error(output.parse().unwrap()),
                expected,
                "{output}"
            );
        }
    }

    #[test]
    fn impl_trait_is_erased_at_any_depth() {
        for (ty, expected) in [
            ("Result<u8, E>", "Result < u8 , E >"),
            ("impl Future<Output = Vec<u8>>", "_"),
            (
                "Result<impl Iterator<Item = &'a u8> + 'a, E>",
                "Result < _ , E >",
            ),
            ("Result<impl Fn(u8) -> Vec<u8>, E>", "Result < _ , E >"),
            (
                "Result<(impl A, &'a (impl B + C)), E>",
                "Result < (_ , &'a _) , E >",
            ),
            (
                "Result<Box<dyn Fn(u8) -> u8>, E>",
                "Result < Box < dyn Fn (u8) -> u8 >, E >",
            ),
            ("[impl A; 3]", "[_ ; 3]"),
        ] {
            assert_eq!(erased(ty.parse().unwrap()).to_string(), expected, "{ty}");
        }
    }
}
