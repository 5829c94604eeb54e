//! Lists a function's arguments, with what their types reveal.

use proc_macro2::{Ident, Span};
use quote::ToTokens;
use syn::ext::IdentExt;
use syn::{FnArg, Pat, Type};

use crate::decide::other_macros::{self, Renamed};
use crate::decide::variables::find_wrapped;
use crate::parse::pattern;
use crate::parse::signature::{Function, ungrouped};
use crate::tokens::mentions;

/// `self`, or a variable of a parameter's pattern.
pub(super) struct Variable<'a> {
    /// Without `r#`.
    pub(super) name: String,
    ty: Option<&'a Type>,
    /// The type of its whole parameter. `None` for `self`.
    parameter_type: Option<&'a Type>,
    /// Whether it normally belongs to the service, and not to the request.
    pub(super) is_state: bool,
}

impl Variable<'_> {
    /// Whether these placeholders have all of it.
    pub(super) fn is_in(&self, key: &[String]) -> bool {
        has_all(key, &self.name, self.ty)
    }

    /// A pattern doesn't show which of its variables has the type, so each one counts.
    pub(super) fn has_type_parameter(&self, name: &Ident) -> bool {
        let tokens = self.parameter_type.to_token_stream();
        mentions(tokens, &|word| word.unraw() == name.unraw())
    }
}

/// Whether the key has the value at `path`, or every part of it.
fn has_all(key: &[String], path: &str, ty: Option<&Type>) -> bool {
    key.iter().any(|it| it == path) || ty.is_some_and(|ty| has_every_part(key, path, ty))
}

fn has_every_part(key: &[String], path: &str, ty: &Type) -> bool {
    match dereference(ty) {
        Type::Tuple(tuple) => {
            let mut parts = tuple.elems.iter().enumerate();
            parts.all(|(index, ty)| has_all(key, &format!("{path}.{index}"), Some(ty)))
        }
        // actix-web's `Path` dereferences to its tuple, while axum's has it as a field.
        ty if is_named(ty, &["Path"]) => find_wrapped(ty).is_some_and(|tuple| {
            has_every_part(key, path, tuple) || has_every_part(key, &format!("{path}.0"), tuple)
        }),
        _ => false,
    }
}

/// Also returns the places of the patterns whose variables another macro has hidden.
pub(super) fn list_variables(function: &Function) -> (Vec<Variable<'_>>, Vec<Span>) {
    let mut variables = Vec::new();
    let mut hidden = Vec::new();
    for input in &function.signature.inputs {
        let FnArg::Typed(typed) = input else {
            variables.push(Variable {
                name: "self".to_owned(),
                ty: None,
                parameter_type: None,
                is_state: true,
            });
            continue;
        };
        let is_state = is_state(&typed.ty);
        for name in pattern::names(&typed.pat) {
            let is_unit_struct = pattern::is_like_a_path(&name)
                && mentions(typed.ty.to_token_stream(), &|word| *word == name);
            match other_macros::find_renamed(&name, function) {
                Some(Renamed::Pattern) if !is_state => hidden.push(name.span()),
                None if !is_unit_struct => variables.push(Variable {
                    name: name.unraw().to_string(),
                    ty: find_type(&name, &typed.pat, &typed.ty),
                    parameter_type: Some(&typed.ty),
                    is_state,
                }),
                Some(_) | None => {}
            }
        }
    }
    (variables, hidden)
}

/// The type of a pattern's variable, if the parameter's type shows it.
fn find_type<'a>(name: &Ident, pattern: &Pat, ty: &'a Type) -> Option<&'a Type> {
    match (pattern, dereference(ty)) {
        (Pat::Ident(binding), _) if binding.ident == *name => Some(ty),
        (Pat::Reference(reference), ty) => find_type(name, &reference.pat, ty),
        (Pat::TupleStruct(wrapper), ty) if wrapper.elems.len() == 1 => {
            find_type(name, wrapper.elems.first()?, find_wrapped(ty)?)
        }
        (Pat::Tuple(tuple), Type::Tuple(types)) if tuple.elems.len() == types.elems.len() => {
            let mut parts = tuple.elems.iter().zip(&types.elems);
            parts.find_map(|(pattern, ty)| find_type(name, pattern, ty))
        }
        _ => None,
    }
}

/// A framework's state wraps a type, unlike a user's own `State` or Rocket's body, `Data<'_>`.
/// poem's `Data<&T>` comes from the request's extensions, where a middleware puts the user.
fn is_state(ty: &Type) -> bool {
    let ty = dereference(ty);
    match find_wrapped(ty).map(ungrouped) {
        Some(Type::Reference(_)) if is_named(ty, &["Data"]) => false,
        Some(_) => is_named(ty, &["Pool", "PgPool", "State", "Data", "ThinData"]),
        None => is_named(ty, &["Pool", "PgPool"]),
    }
}

fn is_named(ty: &Type, names: &[&str]) -> bool {
    let Type::Path(ty) = ty else {
        return false;
    };
    let last = ty.path.segments.last();
    last.is_some_and(|last| names.iter().any(|name| last.ident == name))
}

fn dereference(ty: &Type) -> &Type {
    match ungrouped(ty) {
        Type::Reference(reference) => dereference(&reference.elem),
        ty => ty,
    }
}
