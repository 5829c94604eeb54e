//! The variables that a key could use, and what the signature reveals about their types.

use syn::ext::IdentExt;
use syn::{FnArg, GenericArgument, Pat, PathArguments, Type};

use crate::parse::args::Args;
use crate::parse::pattern;
use crate::parse::signature::{Function, ungrouped};
use crate::parse::spelling::to_snake_case;

const SCALARS: [&str; 15] = [
    "u8", "u16", "u32", "u64", "u128", "usize", "i8", "i16", "i32", "i64", "i128", "isize", "str",
    "String", "Uuid",
];

pub(super) struct Variable {
    /// Without `r#`.
    pub(super) name: String,
    /// Whether it is a number or a text, and so has no fields.
    pub(super) is_scalar: bool,
    /// Whether it plainly belongs in a placeholder, unlike a pool or a whole request.
    pub(super) is_value: bool,
    /// Whether it comes from `with`, and so only exists for a placeholder.
    pub(super) is_computed: bool,
}

#[derive(Default)]
pub(super) struct Variables {
    pub(super) all: Vec<Variable>,
    /// For each parameter after `self`, the variable that holds all of its value.
    pub(super) positions: Vec<Option<String>>,
    /// Whether any other name may be a variable too.
    pub(super) are_hidden: bool,
    /// Whether calls with the same key also share a result.
    pub(super) has_once: bool,
}

impl Variables {
    /// Those around a call of `key!`.
    pub(super) fn hidden() -> Self {
        Self {
            are_hidden: true,
            ..Self::default()
        }
    }

    pub(super) fn read(args: &Args, function: &Function) -> Self {
        let mut variables = Self {
            has_once: args.once.is_some(),
            ..Self::default()
        };
        for input in &function.signature.inputs {
            match input {
                FnArg::Receiver(_) => variables.add("self".to_owned(), false, false),
                FnArg::Typed(typed) => {
                    variables.add_pattern(&typed.pat, Some(&typed.ty));
                    variables.positions.push(name_whole(&typed.pat));
                }
            }
        }
        for name in args.with.names() {
            variables.add(name.unraw().to_string(), false, true);
        }
        variables
    }

    /// Prefers the exact name, but also finds `user_id` or `_user_id` for Java's `userId`.
    pub(super) fn find(&self, word: &str) -> Option<&Variable> {
        let snake = to_snake_case(word);
        let exact = self.all.iter().find(|it| it.name == word);
        exact.or_else(|| {
            let mut all = self.all.iter();
            all.find(|it| it.name.trim_matches('_') == snake)
        })
    }

    pub(super) fn at(&self, position: usize) -> Option<&Variable> {
        self.find(self.positions.get(position)?.as_ref()?)
    }

    fn add(&mut self, name: String, is_scalar: bool, is_computed: bool) {
        // Other macros, such as `#[async_trait]`, give these names to patterns.
        if name.starts_with("__") {
            return;
        }
        self.all.retain(|shadowed| shadowed.name != name);
        self.all.push(Variable {
            is_value: is_scalar || is_computed || is_id(&name),
            is_scalar,
            is_computed,
            name,
        });
    }

    fn add_pattern(&mut self, pattern: &Pat, ty: Option<&Type>) {
        match (pattern, ty.map(ungrouped)) {
            (_, Some(Type::Reference(reference))) => {
                self.add_pattern(pattern, Some(&reference.elem));
            }
            (Pat::Ident(binding), Some(Type::Path(ty))) if binding.subpat.is_none() => {
                let last = ty.path.segments.last();
                let is_scalar = last.is_some_and(|last| SCALARS.iter().any(|it| last.ident == it));
                self.add(binding.ident.unraw().to_string(), is_scalar, false);
            }
            (Pat::Tuple(tuple), Some(Type::Tuple(ty))) if tuple.elems.len() == ty.elems.len() => {
                for (pattern, ty) in tuple.elems.iter().zip(&ty.elems) {
                    self.add_pattern(pattern, Some(ty));
                }
            }
            (Pat::TupleStruct(wrapper), Some(ty)) if wrapper.elems.len() == 1 => {
                for pattern in &wrapper.elems {
                    self.add_pattern(pattern, find_wrapped(ty));
                }
            }
            _ => {
                for name in pattern::names(pattern) {
                    self.add(name.unraw().to_string(), false, false);
                }
            }
        }
    }
}

/// The `id` of `id` or `Path(id)`.
fn name_whole(pattern: &Pat) -> Option<String> {
    match pattern {
        Pat::Ident(binding) => Some(binding.ident.unraw().to_string()),
        Pat::TupleStruct(wrapper) if wrapper.elems.len() == 1 => name_whole(wrapper.elems.first()?),
        _ => None,
    }
}

/// The `u64` of `Path<u64>`.
pub(super) fn find_wrapped(ty: &Type) -> Option<&Type> {
    if let Type::Path(ty) = ungrouped(ty)
        && let PathArguments::AngleBracketed(generics) = &ty.path.segments.last()?.arguments
    {
        return generics.args.iter().find_map(|argument| match argument {
            GenericArgument::Type(wrapped) => Some(wrapped),
            _ => None,
        });
    }
    None
}

/// Whether a name, or the last field of a path, is that of an identifier.
pub(super) fn is_id(path: &str) -> bool {
    path.rsplit(['_', '.']).next() == Some("id")
}
