//! Moves the arguments into the body's async block, so that all of them are dropped before the lock is released.
//!
//! A plain `id: u64` is bound again inside: `let id = id;`. This uses the user's own identifier, so the compiler still warns if it is
//! unused. For any other pattern, the parameter gets a hidden name in the signature, and the pattern is matched inside the block. Otherwise,
//! parts that the pattern doesn't bind (`Order { id, .. }`, `_`) would stay outside and be dropped after the release.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, format_ident, quote_spanned};
use syn::spanned::Spanned;
use syn::{Attribute, FnArg, Pat, PatIdent, PatType, Signature};

use crate::parse::pattern;
use crate::tokens::mentions;

/// The parameters of one function.
#[derive(Default)]
pub(crate) struct Parameters {
    /// All names in scope, in order, including `self`.
    pub(crate) bound: Vec<Ident>,
    receiver: Option<Ident>,
    typed: Vec<Parameter>,
}

struct Parameter {
    /// `cfg` and lint attributes, for the new bindings.
    attributes: Vec<Attribute>,
    form: Form,
}

enum Form {
    /// The signature binds these names, and each is bound again inside.
    Named(Vec<PatIdent>),
    /// The signature has a hidden name; the pattern is matched inside.
    Hidden(Ident, Pat),
}

impl Parameters {
    /// Reads the parameters, and changes the signature as the new function needs it. If `named` returns true for a pattern's names, code
    /// outside of the body uses them, and the pattern stays in the signature.
    pub(crate) fn take(signature: &mut Signature, named: impl Fn(&[Ident]) -> bool) -> Self {
        let mut parameters = Self::default();
        for (index, input) in signature.inputs.iter_mut().enumerate() {
            match input {
                FnArg::Receiver(receiver) => {
                    let name = Ident::new("self", receiver.self_token.span);
                    parameters.bound.push(name.clone());
                    parameters.receiver = Some(name);
                }
                FnArg::Typed(typed) => {
                    let names = pattern::names(&typed.pat);
                    let keep = named(&names);
                    parameters.bound.extend(names);
                    parameters.typed.push(Parameter::take(typed, index, keep));
                }
            }
        }
        parameters
    }

    /// Reads the parameters of a function with its own async block, which already moves its arguments. Its signature doesn't change.
    pub(crate) fn read(signature: &Signature) -> Self {
        let mut unused = signature.clone();
        Self {
            bound: Self::take(&mut unused, |_| true).bound,
            ..Self::default()
        }
    }

    /// A statement for the key that binds `name`, if its pattern is only matched inside the block.
    pub(crate) fn borrowed(&self, name: &Ident) -> Option<TokenStream> {
        let mixed = Span::mixed_site();
        self.typed
            .iter()
            .find_map(|parameter| match &parameter.form {
                Form::Hidden(hidden, pattern) if pattern::names(pattern).contains(name) => {
                    let pattern = pattern::borrowing(pattern, name);
                    // `Ok(id)` matches every `Result<u64, !>`, but the compiler doesn't accept that
                    // behind a reference. The body's own `let` still rejects a refutable pattern.
                    Some(quote_spanned! {mixed=>
                        #[allow(clippy::pattern_type_mismatch)]
                        let #pattern = &#hidden else { __lockruntime_private::unreachable!() };
                    })
                }
                Form::Hidden(..) | Form::Named(_) => None,
            })
    }

    /// Statements at the start of the block that move all arguments into it. `used` returns whether the attribute uses a name, to avoid
    /// warnings about unused variables.
    pub(crate) fn moved(&self, used: impl Fn(&Ident) -> bool) -> TokenStream {
        self.moved_if(|_| true, &used)
    }

    /// The same for the arguments that bind a chosen name. A pattern that isn't in the signature counts as the name `_`.
    pub(crate) fn moved_if(
        &self,
        is_chosen: impl Fn(&Ident) -> bool,
        used: &dyn Fn(&Ident) -> bool,
    ) -> TokenStream {
        let mixed = Span::mixed_site();
        let mut statements = TokenStream::new();
        for parameter in &self.typed {
            statements.extend(parameter.moved(&is_chosen));
        }
        for name in self.bound.iter().filter(|name| is_chosen(name)) {
            if Some(name) == self.receiver.as_ref() || used(name) {
                let quiet = quiet(name);
                quote_spanned!(mixed=> #quiet let _ = &#name;).to_tokens(&mut statements);
            }
        }
        statements
    }
}

impl Parameter {
    fn take(typed: &mut PatType, index: usize, keep: bool) -> Self {
        let attributes = inner_attributes(&mut typed.attrs);
        let plain = matches!(
            &*typed.pat,
            Pat::Ident(PatIdent {
                by_ref: None,
                subpat: None,
                ..
            })
        ) && !pattern::names(&typed.pat).is_empty();
        if plain || keep {
            let mut bindings = Vec::new();
            pattern::for_each_binding(&mut typed.pat, &mut |binding| {
                let again = PatIdent {
                    attrs: Vec::new(),
                    by_ref: None,
                    subpat: None,
                    ..binding.clone()
                };
                if !bindings
                    .iter()
                    .any(|known: &PatIdent| known.ident == again.ident)
                {
                    bindings.push(again);
                }
                if binding.by_ref.is_none() {
                    // the body changes the inner binding
                    binding.mutability = None;
                }
            });
            return Self {
                attributes,
                form: Form::Named(bindings),
            };
        }
        // Documentation shows this name. Its hygiene separates it from the user's.
        let mut hidden = pattern::parameter_name(&typed.pat)
            .unwrap_or_else(|| format_ident!("__lockruntime_arg{index}"));
        hidden.set_span(hidden.span().resolved_at(Span::mixed_site()));
        let name = PatIdent {
            attrs: Vec::new(),
            by_ref: None,
            mutability: None,
            ident: hidden.clone(),
            subpat: None,
        };
        let pattern = std::mem::replace(&mut *typed.pat, Pat::Ident(name));
        Self {
            attributes,
            form: Form::Hidden(hidden, pattern),
        }
    }

    fn moved(&self, is_chosen: &dyn Fn(&Ident) -> bool) -> TokenStream {
        let mixed = Span::mixed_site();
        let attributes = &self.attributes;
        match &self.form {
            Form::Hidden(..) if !is_chosen(&Ident::new("_", mixed)) => TokenStream::new(),
            Form::Named(bindings) => bindings
                .iter()
                .filter(|binding| is_chosen(&binding.ident))
                .map(|PatIdent { mutability, ident, .. }| {
                    let (again, quiet) = (again(), quiet(ident));
                    // it may be a variant, so the pattern is refutable; but the value has matched it before
                    let other = pattern::is_like_a_path(ident)
                        .then(|| quote_spanned!(mixed=> else { __lockruntime_private::unreachable!() }));
                    quote_spanned!(mixed=> #again #quiet #(#attributes)* let #mutability #ident = #ident #other;)
                })
                .collect(),
            Form::Hidden(hidden, Pat::Wild(_)) => quote_spanned!(mixed=> #(#attributes)* let #hidden = #hidden;),
            Form::Hidden(hidden, pattern) => {
                let at_pattern = pattern.span().resolved_at(mixed);
                let inside = quote_spanned!(at_pattern=> let #pattern = #hidden;);
                let again = again();
                let mutability = pattern::borrows_mutably(pattern).then(|| quote_spanned!(mixed=> mut));
                quote_spanned!(mixed=> #(#attributes)* let #mutability #hidden = #hidden; #again #(#attributes)* #inside)
            }
        }
    }
}

/// For our statements that bind a name a second time. Lists single lints: in a crate that forbids one lint of a group, allowing the group is an
/// error.
fn again() -> TokenStream {
    quote_spanned! {Span::mixed_site()=>
        #[allow(clippy::shadow_reuse, clippy::shadow_same, clippy::shadow_unrelated)]
    }
}

/// For our statements that use a name with an underscore.
pub(crate) fn quiet(name: &Ident) -> Option<TokenStream> {
    name.to_string().starts_with('_').then(|| {
        quote_spanned! {Span::mixed_site()=>
            #[allow(clippy::no_effect_underscore_binding, clippy::used_underscore_binding)]
        }
    })
}

/// Moves lint attributes from the signature to the bindings inside. `cfg` is needed in both places.
fn inner_attributes(attributes: &mut Vec<Attribute>) -> Vec<Attribute> {
    let is = |attribute: &Attribute, names: &[&str]| {
        names.iter().any(|name| attribute.path().is_ident(name))
    };
    let inner = |attribute: &Attribute| {
        is(
            attribute,
            &[
                "allow", "cfg", "cfg_attr", "deny", "expect", "forbid", "warn",
            ],
        )
    };
    let copies = attributes
        .iter()
        .filter(|attribute| inner(attribute))
        .cloned()
        .collect();
    attributes.retain(|attribute| !inner(attribute) || is_cfg(attribute));
    copies
}

/// Whether the attribute can remove its parameter.
pub(super) fn is_cfg(attribute: &Attribute) -> bool {
    attribute.path().is_ident("cfg")
        || attribute.path().is_ident("cfg_attr")
            && mentions(attribute.meta.to_token_stream(), &|word| word == "cfg")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(signature: &str, keep: bool) -> (String, String) {
        let mut signature: Signature = syn::parse_str(signature).unwrap();
        let parameters = Parameters::take(&mut signature, |_| keep);
        let moved = parameters.moved(|_| false).to_string();
        (
            signature.inputs.to_token_stream().to_string(),
            moved.replace(&format!("{} ", again()), ""),
        )
    }

    #[test]
    fn plain_names_are_rebound() {
        assert_eq!(
            expanded("fn f(id: u64, mut n: u8)", false),
            (
                "id : u64 , n : u8".to_owned(),
                "let id = id ; let mut n = n ;".to_owned()
            )
        );
    }

    #[test]
    fn patterns_move_as_a_whole() {
        let (inputs, moved) = expanded("fn f(Path(id): Path<u64>, _: Tx)", false);
        assert_eq!(inputs, "id : Path < u64 > , __lockruntime_arg1 : Tx");
        assert_eq!(
            moved,
            "let id = id ; let Path (id) = id ; let __lockruntime_arg1 = __lockruntime_arg1 ;"
        );
    }

    #[test]
    fn what_a_pattern_borrows_mutably_is_mutable() {
        let (_, moved) = expanded("fn f(ref mut a: u8, (ref b, _): (u8, u8))", false);
        assert_eq!(
            moved,
            "let mut a = a ; let ref mut a = a ; let b = b ; let (ref b , _) = b ;"
        );
    }

    #[test]
    fn patterns_stay_for_code_outside_of_the_body() {
        let (inputs, moved) = expanded("fn f((mut a, b): (u8, u8))", true);
        assert_eq!(inputs, "(a , b) : (u8 , u8)");
        assert_eq!(moved, "let mut a = a ; let b = b ;");
    }

    #[test]
    fn attributes_follow_the_binding() {
        let (inputs, moved) = expanded(
            "fn f(#[expect(unused)] a: u8, #[cfg(x)] b: u8, #[path] c: u8)",
            false,
        );
        assert_eq!(inputs, "a : u8 , # [cfg (x)] b : u8 , # [path] c : u8");
        assert_eq!(
            moved,
            "# [expect (unused)] let a = a ; # [cfg (x)] let b = b ; let c = c ;"
        );
    }

    #[test]
    fn receivers_are_forced_in() {
        assert_eq!(
            expanded("fn f(self: Arc<Self>)", false).1,
            "let _ = & self ;"
        );
    }
}
