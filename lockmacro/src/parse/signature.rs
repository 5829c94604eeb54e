//! Parses the function.

use proc_macro2::{Delimiter, Group, Span, TokenStream, TokenTree};
use quote::{ToTokens, quote_spanned};
use syn::ext::IdentExt;
use syn::parse::discouraged::Speculative;
use syn::parse::{Parse, ParseStream};
use syn::{
    Attribute, Error, FnArg, Ident, Path, ReturnType, Signature, Type, TypeParamBound, Visibility,
};

use crate::parse::boxed::Boxed;
use crate::parse::pattern;
use crate::tokens::mentions;

/// A function. Its body stays a token stream that isn't parsed here, so the compiler itself reports syntax errors in it.
pub(crate) struct Function {
    pub(crate) attributes: Vec<Attribute>,
    pub(crate) visibility: Visibility,
    pub(crate) signature: Signature,
    /// `None` for a method that ends in `;`.
    pub(crate) body: Option<Body>,
    /// Set for a function that isn't async itself.
    pub(crate) boxed: Option<Boxed>,
}

/// The body in its braces. Inner attributes (`#![allow(…)]`) are separate, because they belong to the whole function.
pub(crate) struct Body {
    pub(crate) attributes: TokenStream,
    pub(crate) block: Group,
}

/// Attributes of the compiler. Every other attribute is a macro that still has to expand.
const BUILT_IN: [&str; 21] = [
    "allow",
    "automatically_derived",
    "cfg",
    "cfg_attr",
    "cold",
    "coverage",
    "deny",
    "deprecated",
    "doc",
    "expect",
    "export_name",
    "forbid",
    "inline",
    "link_section",
    "must_use",
    "no_mangle",
    "optimize",
    "target_feature",
    "track_caller",
    "unsafe",
    "warn",
];
const TOOLS: [&str; 4] = ["clippy", "diagnostic", "rust_analyzer", "rustfmt"];

impl Function {
    /// The names that the parameters bind, in order, including `self`.
    pub(crate) fn parameter_names(&self) -> Vec<Ident> {
        let names = self.signature.inputs.iter().flat_map(|input| match input {
            FnArg::Receiver(receiver) => vec![Ident::new("self", receiver.self_token.span)],
            FnArg::Typed(typed) => pattern::names(&typed.pat),
        });
        names.collect()
    }

    /// Whether another attribute macro will process the function that we generate.
    pub(crate) fn has_macros_below(&self) -> bool {
        self.macros_below().next().is_some()
    }

    /// Whether such an attribute has this name in an expression, or in a placeholder of a key. The body then needn't use the name.
    pub(crate) fn is_used_below(&self, name: &Ident) -> bool {
        self.macros_below().any(|attribute| {
            let tokens = attribute.meta.to_token_stream();
            let (text, name) = (tokens.to_string(), name.unraw());
            let in_placeholder = text.split(['<', '{']).skip(1).any(|rest| {
                let root = rest.split(['.', '>', '}']).next().unwrap_or_default();
                name == root.trim().trim_start_matches("r#")
            });
            in_placeholder || mentions(tokens, &|word| word.unraw() == name)
        })
    }

    pub(crate) fn macros_below(&self) -> impl Iterator<Item = &Attribute> {
        self.attributes.iter().filter(|attribute| {
            let path = attribute.path();
            let first = path
                .segments
                .first()
                .map(|first| first.ident.to_string())
                .unwrap_or_default();
            let known: &[&str] = if path.segments.len() == 1 {
                &BUILT_IN
            } else {
                &TOOLS
            };
            !known.contains(&first.as_str())
        })
    }

    /// The type that the body returns, as written.
    pub(crate) fn output(&self) -> TokenStream {
        match (&self.boxed, &self.signature.output) {
            (Some(boxed), _) => boxed.output.clone(),
            (None, ReturnType::Type(_, ty)) => ty.to_token_stream(),
            (None, ReturnType::Default) => quote_spanned!(self.signature.ident.span()=> ()),
        }
    }

    /// Whether its output is `!`, as far as the type's spelling shows.
    pub(crate) fn never_returns(&self) -> bool {
        syn::parse2(self.output()).is_ok_and(|output| is_never(&output))
    }

    /// Whether it returns `()` or an `Option`, as far as the type's spelling shows.
    pub(crate) fn returns_unit_or_option(&self) -> bool {
        let output: String = self.output().to_string().split_whitespace().collect();
        let path = output.split('<').next().unwrap_or_default();
        matches!(path.rsplit("::").next(), Some("()" | "Option"))
    }

    /// Whether it returns `impl IntoResponse` or `impl Responder`. Errors can then only be returned by wrapping the value into a `Result`,
    /// which both web frameworks accept.
    pub(crate) fn returns_opaque_response(&self) -> bool {
        matches!(&self.signature.output, ReturnType::Type(_, ty) if response_trait(ty).is_some())
    }
}

impl Function {
    /// Only parses what comes before the body: the parser would copy every token of the body.
    pub(crate) fn read(item: TokenStream) -> Result<Self, Error> {
        let mut head: Vec<TokenTree> = item.into_iter().collect();
        let braces = match head.pop() {
            Some(TokenTree::Group(last)) if last.delimiter() == Delimiter::Brace => Some(last),
            Some(TokenTree::Group(last)) if last.delimiter() == Delimiter::None => {
                if head.is_empty() {
                    // an `$item:item` of macro_rules
                    return Self::read(last.stream());
                }
                Some(last)
            }
            Some(other) => {
                head.push(other);
                None
            }
            None => None,
        };
        let head = syn::parse2::<Head>(head.into_iter().collect())?;
        let Head {
            attributes,
            visibility,
            signature,
        } = head;
        let body = braces.and_then(|braces| Body::read(&braces));
        let boxed = body
            .as_ref()
            .filter(|_| signature.asyncness.is_none())
            .and_then(|body| Boxed::read(&signature, &body.block.stream()));
        Ok(Self {
            attributes,
            visibility,
            signature,
            body,
            boxed,
        })
    }
}

/// Everything before the body.
struct Head {
    attributes: Vec<Attribute>,
    visibility: Visibility,
    signature: Signature,
}

impl Parse for Head {
    fn parse(input: ParseStream<'_>) -> Result<Self, Error> {
        let attributes = input.call(Attribute::parse_outer)?;
        let visibility: Visibility = input.parse()?;
        let ahead = input.fork();
        let Ok(signature) = ahead.parse::<Signature>() else {
            return Err(not_a_function(input));
        };
        input.advance_to(&ahead);
        // anything else instead of a body, such as `;`, is reported as a missing body
        input.parse::<TokenStream>()?;
        Ok(Self {
            attributes,
            visibility,
            signature,
        })
    }
}

impl Body {
    fn read(group: &Group) -> Option<Self> {
        match group.delimiter() {
            Delimiter::Brace => Some(Self::new(group)),
            // a `$body:block` of macro_rules
            Delimiter::None => {
                let mut inside = group.stream().into_iter();
                match (inside.next(), inside.next()) {
                    (Some(TokenTree::Group(group)), None) => Self::read(&group),
                    _ => None,
                }
            }
            Delimiter::Parenthesis | Delimiter::Bracket => None,
        }
    }

    fn new(braces: &Group) -> Self {
        let mut attributes = TokenStream::new();
        let mut rest = braces.stream().into_iter();
        let mut statements = rest.clone();
        while let (
            Some(TokenTree::Punct(hash)),
            Some(TokenTree::Punct(not)),
            Some(TokenTree::Group(group)),
        ) = (rest.next(), rest.next(), rest.next())
        {
            if hash.as_char() != '#'
                || not.as_char() != '!'
                || group.delimiter() != Delimiter::Bracket
            {
                break;
            }
            attributes.extend([
                TokenTree::Punct(hash),
                TokenTree::Punct(not),
                TokenTree::Group(group),
            ]);
            statements = rest.clone();
        }
        let mut block = braces.clone();
        if !attributes.is_empty() {
            block = Group::new(Delimiter::Brace, statements.collect());
            block.set_span(braces.span());
        }
        Self { attributes, block }
    }
}

fn not_a_function(input: ParseStream<'_>) -> Error {
    let (word, span) = match input.cursor().ident() {
        Some((word, _)) => (word.to_string(), word.span()),
        None => (String::new(), input.span()),
    };
    let message = match word.as_str() {
        "impl" | "trait" => format!(
            "this attribute only applies to async functions; put it on each method of this {word} \
             that needs it"
        ),
        "struct" | "enum" | "union" | "mod" | "static" | "const" | "type" | "use"
        | "macro_rules" => {
            format!("this attribute only applies to async functions, not to a `{word}`")
        }
        _ => return unreadable(input, span),
    };
    Error::new(span, message)
}

fn unreadable(input: ParseStream<'_>, span: Span) -> Error {
    match input.fork().parse::<Signature>() {
        Err(error) if mentions(input.cursor().token_stream(), &|word: &Ident| word == "fn") => {
            error
        }
        _ => Error::new(span, "this attribute only applies to async functions"),
    }
}

/// A type that `macro_rules` has passed on is in an invisible group.
pub(crate) fn ungrouped(ty: &Type) -> &Type {
    match ty {
        Type::Group(group) => ungrouped(&group.elem),
        Type::Paren(parentheses) => ungrouped(&parentheses.elem),
        _ => ty,
    }
}

/// Whether the type is `!`, or its alias `Infallible`.
pub(crate) fn is_never(ty: &Type) -> bool {
    match ungrouped(ty) {
        Type::Never(_) => true,
        Type::Path(ty) => {
            let last = ty.path.segments.last();
            last.is_some_and(|last| last.ident == "Infallible" && last.arguments.is_none())
        }
        _ => false,
    }
}

/// The name and the path of the trait, if the type is `impl IntoResponse` or `impl Responder`.
pub(crate) fn response_trait(ty: &Type) -> Option<(&'static str, &Path)> {
    let Type::ImplTrait(opaque) = ty else {
        return None;
    };
    opaque.bounds.iter().find_map(|bound| {
        let TypeParamBound::Trait(bound) = bound else {
            return None;
        };
        let last = &bound.path.segments.last()?.ident;
        ["IntoResponse", "Responder"]
            .into_iter()
            .find(|name| last == name)
            .map(|name| (name, &bound.path))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(item: &str) -> Function {
        Function::read(item.parse().unwrap()).unwrap()
    }

    #[test]
    fn bodies_are_tokens() {
        let function = read(
            "#[inline] pub(crate) async unsafe fn f<T>(a: T) -> R where T: X { let x = ; foo. }",
        );
        assert_eq!(
            function.body.as_ref().unwrap().block.to_string(),
            "{ let x = ; foo . }"
        );
        assert!(!function.has_macros_below());
    }

    #[test]
    fn attributes_at_the_top_of_the_body_go_apart() {
        let body = read("async fn f() -> R { #![allow(x)] #![doc = \"y\"] #[cfg(z)] g(); }")
            .body
            .unwrap();
        assert_eq!(
            body.attributes.to_string(),
            "#! [allow (x)] #! [doc = \"y\"]"
        );
        assert_eq!(body.block.to_string(), "{ # [cfg (z)] g () ; }");
    }

    #[test]
    fn macros_below_are_seen() {
        let has = |attribute: &str| {
            read(&format!("{attribute}\n async fn f() -> R {{}}")).has_macros_below()
        };
        assert!(has("#[instrument]") && has("#[tracing::instrument(skip_all)]"));
        assert!(!has("/// docs") && !has("#[clippy::msrv = \"1\"]") && !has("#[allow(x)]"));
    }

    #[test]
    fn opaque_responses_are_known_by_their_last_name() {
        let opaque = |returns: &str| {
            read(&format!("async fn f() -> {returns} {{}}")).returns_opaque_response()
        };
        assert!(opaque("impl IntoResponse") && opaque("impl axum::response::IntoResponse + use<>"));
        assert!(opaque("impl actix_web::Responder<Body = BoxBody>"));
        assert!(!opaque("impl Display") && !opaque("Result<impl IntoResponse, E>"));
        assert!(!opaque("Response") && !opaque("IntoResponse"));
    }
}
