//! Finds a generic parameter that can be its caller's transaction, such as `impl PgExecutor<'_>`.
//!
//! The compiler doesn't know which type the caller will pass, so this goes by the names of the
//! drivers' traits.

use quote::ToTokens;
use syn::punctuated::Punctuated;
use syn::{
    GenericArgument, Generics, Path, PathArguments, Token, Type, TypeParamBound, WherePredicate,
};

use crate::parse::signature::ungrouped;

type Bounds = Punctuated<TypeParamBound, Token![+]>;

/// Traits of sqlx, tokio-postgres, deadpool, sea-orm and lockruntime with unmistakable names.
const DISTINCT: [&str; 8] = [
    "AnyExecutor",
    "ConnectionTrait",
    "GenericClient",
    "MySqlExecutor",
    "PgExecutor",
    "SqliteExecutor",
    "TransactionClient",
    "TransactionTrait",
];

/// `generics` are those of the parameter's function.
pub(super) fn is_executor(ty: &Type, generics: &Generics) -> bool {
    let bounds: Vec<&Bounds> = match unwrap(ty) {
        Type::ImplTrait(ty) => vec![&ty.bounds],
        Type::TraitObject(ty) => vec![&ty.bounds],
        Type::Path(ty) => find_bounds(&ty.path, generics),
        _ => return false,
    };
    let traits = || {
        bounds.iter().copied().flatten().filter_map(|it| match it {
            TypeParamBound::Trait(bound) => Some(&bound.path),
            _ => None,
        })
    };
    // Only a pool can be cloned.
    let is_pool = traits().any(|path| path.is_ident("Copy") || path.is_ident("Clone"));
    !is_pool && traits().any(is_drivers_trait)
}

/// Removes the references, `Option`s and `Box`es around a type.
fn unwrap(ty: &Type) -> &Type {
    let ty = ungrouped(ty);
    match ty {
        Type::Reference(reference) => unwrap(&reference.elem),
        Type::Path(named) if ["Arc", "Box", "Option"].contains(&&*name(&named.path)) => {
            match arguments(&named.path).next() {
                Some(GenericArgument::Type(inner)) => unwrap(inner),
                _ => ty,
            }
        }
        _ => ty,
    }
}

/// The bounds of a type such as `E` or `DB::Connection`, also those on a reference to it.
fn find_bounds<'a>(path: &Path, generics: &'a Generics) -> Vec<&'a Bounds> {
    // Code for any database repeats what sqlx implements, as in `&'e Pool<DB>: Executor<'e>`.
    if arguments(path).next().is_some() {
        return Vec::new();
    }
    let text = path.to_token_stream().to_string();
    let mut bounds = Vec::new();
    for parameter in generics.type_params() {
        if parameter.ident == text {
            bounds.push(&parameter.bounds);
        }
    }
    for predicate in generics.where_clause.iter().flat_map(|it| &it.predicates) {
        if let WherePredicate::Type(predicate) = predicate
            && unwrap(&predicate.bounded_ty).to_token_stream().to_string() == text
        {
            bounds.push(&predicate.bounds);
        }
    }
    bounds
}

/// A program can have its own `Executor` or `Connection`, so a common name also needs the driver's
/// crate or associated type.
fn is_drivers_trait(path: &Path) -> bool {
    let is_from = |driver: &str| {
        let first = path.segments.first();
        first.is_some_and(|first| first.ident.to_string().starts_with(driver))
    };
    let binds = |associated: &str| {
        arguments(path)
            .any(|it| matches!(it, GenericArgument::AssocType(it) if it.ident == associated))
    };
    let has_lifetime = matches!(arguments(path).next(), Some(GenericArgument::Lifetime(_)));
    let is_diesel = is_from("diesel") || binds("Backend");
    match &*name(path) {
        "Acquire" | "Executor" => is_from("sqlx") || has_lifetime && binds("Database"),
        "Connection" => is_from("sqlx") || binds("Database") || is_diesel,
        "AsyncConnection" | "AsyncConnectionCore" | "LoadConnection" => is_diesel,
        other => DISTINCT.contains(&other),
    }
}

fn name(path: &Path) -> String {
    let last = path.segments.last();
    last.map(|last| last.ident.to_string()).unwrap_or_default()
}

/// The generic arguments at the end of a path.
fn arguments(path: &Path) -> impl Iterator<Item = &GenericArgument> {
    let arguments = match path.segments.last().map(|last| &last.arguments) {
        Some(PathArguments::AngleBracketed(arguments)) => Some(&arguments.args),
        _ => None,
    };
    arguments.into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use syn::{FnArg, Signature};

    use super::*;

    fn finds(signature: &str) -> bool {
        let signature: Signature = syn::parse_str(&format!("fn f{signature}")).unwrap();
        let Some(FnArg::Typed(typed)) = signature.inputs.first() else {
            panic!("no parameter");
        };
        is_executor(&typed.ty, &signature.generics)
    }

    #[test]
    fn the_drivers_traits_are_found_wherever_a_bound_can_stand() {
        for signature in [
            "(db: impl PgExecutor<'_>)",
            "(db: impl Send + sqlx::Executor<'_>)",
            "(db: Option<impl sqlx::MySqlExecutor<'_>>)",
            "(db: impl Acquire<'_, Database = Postgres>)",
            "(db: &impl GenericClient)",
            "(db: &(dyn ConnectionTrait + Sync))",
            "(db: &mut Box<dyn ConnectionTrait>)",
            "(db: &mut impl AsyncConnection<Backend = Pg>)",
            "(db: &mut impl diesel::Connection)",
            "<'e, E: Executor<'e, Database = Postgres>>(db: E)",
            "<C: Sync>(db: &C) where C: deadpool_postgres::GenericClient",
            "<C>(db: &mut C) where for<'e> &'e mut C: PgExecutor<'e>",
            "<D>(db: &mut D::Connection) where for<'e> &'e mut D::Connection: sqlx::Executor<'e>",
        ] {
            assert!(finds(signature), "{signature}");
        }
    }

    #[test]
    fn a_pool_and_a_programs_own_executor_pass() {
        for signature in [
            "(jobs: impl Executor)",
            "(jobs: &dyn Executor<'_>)",
            "(jobs: impl hyper::rt::Executor<Job>)",
            "(jobs: impl Executor<Database = Mongo>)",
            "(socket: &mut impl AsyncConnection)",
            "(socket: impl Connection + Acquire)",
            "(db: impl PgExecutor<'_> + Copy)",
            "<'e, E: Clone>(db: E) where E: PgExecutor<'e>",
            "<'e, E: PgExecutor<'e>, T>(other: T)",
            "<D>(db: &Pool<D>) where for<'e> &'e Pool<D>: Executor<'e, Database = D>",
        ] {
            assert!(!finds(signature), "{signature}");
        }
    }
}
