//! Connects the key's placeholders with the function's arguments.

use proc_macro2::{Ident, Literal, Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::ext::IdentExt;
use syn::{Error, LitStr};

use crate::parse::spelling::{is_typo, listed, nearest};
use crate::parse::template::{self, Field, Piece, Placeholder};

/// The key of one function.
pub(crate) struct Key {
    pub(crate) literal: LitStr,
    pub(crate) parts: Vec<KeyPart>,
}

/// A part of the key.
pub(crate) enum KeyPart {
    Text(String),
    Value(Value),
}

/// A placeholder and the value that it stands for.
pub(crate) struct Value {
    pub(crate) name: String,
    /// The function's own identifier, with its hygiene.
    pub(crate) root: Ident,
    fields: Vec<Field>,
    at: Span,
}

/// What a placeholder can start with, besides a constant.
#[derive(Default)]
pub(crate) struct Names {
    /// Parameters, `self`, const parameters and computed values. A later one hides an earlier one.
    pub(crate) bound: Vec<Ident>,
    /// Type parameters, which look like constants.
    pub(crate) types: Vec<Ident>,
    /// Every other name is a variable at the template's place, which the compiler checks.
    pub(crate) captures: bool,
}

impl Key {
    pub(crate) fn new(literal: LitStr, names: &Names, errors: &mut Vec<Error>) -> Option<Self> {
        let (at, bound) = (literal.span(), &names.bound);
        let pieces = match template::parse(&literal.value()) {
            Ok(pieces) => pieces,
            Err(mistakes) => {
                errors.extend(mistakes.into_iter().map(|mistake| Error::new(at, mistake)));
                return None;
            }
        };
        let roots: Vec<String> = pieces
            .iter()
            .filter_map(|piece| match piece {
                Piece::Value(placeholder) => Some(placeholder.root.clone()),
                Piece::Text(_) => None,
            })
            .collect();
        let before = errors.len();
        let mut parts = Vec::new();
        for piece in pieces {
            match piece {
                Piece::Text(text) => parts.push(KeyPart::Text(text)),
                Piece::Value(placeholder) => {
                    match bound.iter().rfind(|name| is_named(name, &placeholder.root)) {
                        Some(root) => parts.push(KeyPart::Value(Value {
                            name: placeholder.name,
                            root: root.clone(),
                            fields: placeholder.fields,
                            at,
                        })),
                        None if names
                            .types
                            .iter()
                            .any(|name| is_named(name, &placeholder.root)) =>
                        {
                            let name = &placeholder.root;
                            let message = format!(
                                "`<{name}>` in the key is a type, but a placeholder must be a \
                                 value; compute one, as in `with(kind = {name}::NAME)`, or write \
                                 `<<{name}>>` for the literal text"
                            );
                            errors.push(Error::new(at, message));
                        }
                        // a constant of the module or of the `impl`: the compiler checks it
                        None if names.captures || is_constant(&placeholder.root) => {
                            parts.push(KeyPart::Value(Value {
                                root: match &*placeholder.root {
                                    "self" => Ident::new("self", at),
                                    name => field_name(name, at),
                                },
                                name: placeholder.name,
                                fields: placeholder.fields,
                                at,
                            }));
                        }
                        None => errors.push(Error::new(at, unknown(&placeholder, bound, &roots))),
                    }
                }
            }
        }
        (errors.len() == before).then_some(Self { literal, parts })
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Value> {
        self.parts.iter().filter_map(|part| match part {
            KeyPart::Value(value) => Some(value),
            KeyPart::Text(_) => None,
        })
    }
}

impl Value {
    /// Whether the value comes from a method.
    pub(crate) fn calls(&self) -> bool {
        self.fields
            .iter()
            .any(|field| matches!(field, Field::Call(_)))
    }

    /// A literal whose inferred type rejects a JSON value, as `attribute/json_probe.rs` in
    /// lockruntime explains. Its error points to the key.
    pub(crate) fn json_probe(&self) -> Literal {
        let mut probe = Literal::u8_unsuffixed(0);
        probe.set_span(self.at);
        probe
    }

    /// `&req.id`. Compiler errors about it point to the key.
    pub(crate) fn borrowed(&self) -> TokenStream {
        // The identifier keeps its own hygiene and only gets the literal's location. With the literal's hygiene, the compiler wouldn't find it
        // if one of the two came from a `macro_rules` macro.
        let mut root = self.root.clone();
        root.set_span(root.span().located_at(self.at));
        let mut tokens = quote_spanned!(self.at=> & #root);
        for field in &self.fields {
            quote_spanned!(self.at=> .).to_tokens(&mut tokens);
            match field {
                Field::Name(name) => field_name(name, self.at).to_tokens(&mut tokens),
                Field::Call(name) => {
                    let name = field_name(name, self.at);
                    quote_spanned!(self.at=> #name()).to_tokens(&mut tokens);
                }
                Field::Index(index) => {
                    let mut index = Literal::u32_unsuffixed(*index);
                    index.set_span(self.at);
                    index.to_tokens(&mut tokens);
                }
            }
        }
        tokens
    }
}

fn field_name(name: &str, at: Span) -> Ident {
    // a keyword as a field's name must be a raw identifier
    syn::parse_str::<Ident>(name)
        .map_or_else(|_| Ident::new_raw(name, at), |_| Ident::new(name, at))
}

pub(crate) fn is_named(ident: &Ident, name: &str) -> bool {
    ident.unraw() == name
}

/// Whether it is written like a constant: `N` or `SHARD_COUNT`.
fn is_constant(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_uppercase())
        && (name.chars()).all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_')
}

/// `roots` has the first name of each placeholder in the key.
fn unknown(placeholder: &Placeholder, bound: &[Ident], roots: &[String]) -> String {
    let (name, root) = (&placeholder.name, &placeholder.root);
    let mut names: Vec<String> = bound.iter().map(|name| name.unraw().to_string()).collect();
    let all = names.len();
    // `#[async_trait]` gives such names to parameters that are patterns
    names.retain(|name| !name.starts_with("__arg"));
    let found = if root == "self" {
        format!("`<{name}>` in the key can only be used in a method: this function has no `self`")
    } else {
        format!("`<{name}>` in the key is not an argument of this function")
    };
    let words: Vec<&str> = names.iter().map(String::as_str).collect();
    // A merely similar name, or that of another placeholder, would leave the key without a value.
    let is_meant = |near: &&str| {
        is_typo(root, near) && (name != root || roots.iter().all(|used| used != near))
    };
    if let Some(near) = nearest(root, &words).filter(is_meant) {
        let fields = name
            .find('.')
            .and_then(|dot| name.get(dot..))
            .unwrap_or_default();
        format!("{found}; did you mean `<{near}{fields}>`?")
    } else if names.len() < all {
        format!(
            "{found}; under `#[async_trait]`, a key can't use a variable bound by a pattern, so \
             give that parameter a plain name"
        )
    } else if names.is_empty() {
        format!("{found}, which takes no arguments")
    } else {
        format!("{found}; you can use {}", listed(&words, "and"))
    }
}

/// The placeholders of all these keys.
pub(crate) fn values(keys: &[Key]) -> impl Iterator<Item = &Value> {
    keys.iter().flat_map(Key::values)
}

#[cfg(test)]
mod tests {
    use proc_macro2::Span;

    use super::*;

    fn key(template: &str, bound: &[&str]) -> Result<Key, Vec<String>> {
        let bound: Vec<Ident> = bound
            .iter()
            .map(|name| syn::parse_str::<Self_>(name).unwrap().0)
            .collect();
        let mut errors = Vec::new();
        Key::new(
            LitStr::new(template, Span::call_site()),
            &Names {
                bound,
                ..Names::default()
            },
            &mut errors,
        )
        .ok_or_else(|| errors.iter().map(ToString::to_string).collect())
    }

    /// An identifier or `self`.
    struct Self_(Ident);

    impl syn::parse::Parse for Self_ {
        fn parse(input: syn::parse::ParseStream<'_>) -> syn::Result<Self> {
            Ident::parse_any(input).map(Self_)
        }
    }

    fn borrowed(template: &str, bound: &[&str]) -> String {
        key(template, bound)
            .map_err(|errors| errors.join("\n"))
            .unwrap()
            .values()
            .next()
            .unwrap()
            .borrowed()
            .to_string()
    }

    #[test]
    fn values_are_borrowed_from_the_function() {
        assert_eq!(borrowed("<id>", &["id"]), "& id");
        assert_eq!(
            borrowed("<req.pair.0.type>", &["req"]),
            "& req . pair . 0 . r#type"
        );
        assert_eq!(borrowed("<self.tenant>", &["self"]), "& self . tenant");
        assert_eq!(borrowed("<req.id().0>", &["req"]), "& req . id () . 0");
        assert_eq!(borrowed("<type>", &["r#type"]), "& r#type");
        assert_eq!(borrowed("<r#id>", &["id"]), "& id");
    }

    #[test]
    fn only_a_typo_is_corrected_to_another_argument() {
        for (template, bound, expected) in [
            ("<userId>", "user_id", "did you mean `<user_id>`?"),
            ("<form>", "from", "did you mean `<from>`?"),
            ("<req.a>:<rep.b>", "req", "did you mean `<req.b>`?"),
            ("<user_id>", "order_id", "you can use `order_id`"),
            ("<tenant_id>", "tenant", "you can use `tenant`"),
            ("<user_a>:<user_b>", "user_b", "you can use `user_b`"),
        ] {
            let errors = key(template, &[bound]).err().unwrap();
            assert!(errors[0].ends_with(expected), "{errors:?}");
        }
    }

    #[test]
    fn unknown_names_are_reported_with_the_known_ones() {
        let message = |template, bound: &[&str]| key(template, bound).err().unwrap().join("\n");
        assert_eq!(
            message("<boletto.id>", &["boleto", "self"]),
            "`<boletto.id>` in the key is not an argument of this function; did you mean `<boleto.id>`?"
        );
        assert_eq!(
            message("<customer>", &["id", "self"]),
            "`<customer>` in the key is not an argument of this function; you can use `id` and `self`"
        );
        assert_eq!(
            message("<id>", &[]),
            "`<id>` in the key is not an argument of this function, which takes no arguments"
        );
        assert_eq!(
            message("<self.tenant>", &["id"]),
            "`<self.tenant>` in the key can only be used in a method: this function has no `self`; you can use `id`"
        );
        assert!(
            message("<id>", &["self", "__arg1"]).ends_with("so give that parameter a plain name")
        );
        assert_eq!(key("<a>:<b>", &[]).err().unwrap().len(), 2);
    }
}
