//! Warnings for code that compiles, but whose lock doesn't cover its transaction.
//!
//! A macro can't emit a warning on stable Rust. So each is the use of a deprecated constant, which `#[allow(deprecated)]` silences.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote_spanned;
use syn::spanned::Spanned;
use syn::{FnArg, GenericArgument, Pat, PatType, PathArguments, Signature, Type};

use crate::args::Args;
use crate::parameter::mentions;
use crate::within::ungrouped;

/// Statements that cause the warnings for this function. Must see the signature as the user has written it.
pub(crate) fn of(args: &Args, signature: &Signature, body: TokenStream) -> TokenStream {
    let mut warnings = TokenStream::new();
    if let Some(parameter) = transactions(signature)
        .next()
        .filter(|_| args.within.is_none())
    {
        let name = match &*parameter.pat {
            Pat::Ident(pattern) => pattern.ident.clone(),
            other => Ident::new("tx", other.span()),
        };
        let note = format!(
            "this function takes its caller's transaction, but its lock ends before the caller commits: the next holder reads old rows, and \
             a result of `once` outlasts a rollback. Write `within = {name}`, so that the lock ends with the transaction. If the lock \
             has nothing to do with this transaction, add `#[allow(deprecated)]`"
        );
        warnings.extend(warning("LOCK_ENDS_BEFORE_THE_COMMIT", &note, name.span()));
    }
    if let Some(name) = &args.transaction
        && !mentions(body, &|word| word == name)
    {
        let note = format!(
            "the function never uses `{name}`, so none of its writes commit with its result, and a crash can repeat them. Run its statements \
             on `{name}` and not on the pool. If the function has no writes, add `#[allow(deprecated)]`"
        );
        warnings.extend(warning("TRANSACTION_IS_NEVER_USED", &note, name.span()));
    }
    warnings
}

fn warning(name: &str, note: &str, at: Span) -> TokenStream {
    let name = Ident::new(name, at);
    quote_spanned! {Span::mixed_site()=>
        const _: () = {
            #[deprecated(note = #note)]
            const #name: () = ();
            #name
        };
    }
}

/// The parameters whose type is plainly a database's transaction.
fn transactions(signature: &Signature) -> impl Iterator<Item = &PatType> {
    signature.inputs.iter().filter_map(|input| {
        let FnArg::Typed(typed) = input else {
            return None;
        };
        let is_mutable = matches!(&*typed.pat, Pat::Ident(pattern) if pattern.mutability.is_some());
        is_transaction(&typed.ty, is_mutable).then_some(typed)
    })
}

/// A payment service has types of its own with these names. Its `Transaction` has no lifetime, and its `Tx` isn't passed as `mut`.
fn is_transaction(ty: &Type, is_mutable: bool) -> bool {
    let path = match ungrouped(ty) {
        Type::Reference(reference) => {
            return is_transaction(&reference.elem, reference.mutability.is_some());
        }
        Type::Path(ty) => &ty.path,
        _ => return false,
    };
    let Some(last) = path.segments.last() else {
        return false;
    };
    let first_argument = match &last.arguments {
        PathArguments::AngleBracketed(arguments) => arguments.args.first(),
        _ => None,
    };
    let is_named =
        |name: &str| mentions(quote::ToTokens::to_token_stream(path), &|word| word == name);
    match (&*last.ident.to_string(), first_argument) {
        ("Option", Some(GenericArgument::Type(inner))) => is_transaction(inner, is_mutable),
        ("PgTransaction" | "DatabaseTransaction", _)
        | ("Transaction", Some(GenericArgument::Lifetime(_))) => true,
        ("Transaction", _) => ["Postgres", "tokio_postgres", "deadpool_postgres"]
            .into_iter()
            .any(is_named),
        ("Tx", None | Some(GenericArgument::Lifetime(_))) if is_mutable => true,
        ("Tx", _) => ["Postgres", "axum_sqlx_tx"].into_iter().any(is_named),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finds(parameter: &str) -> bool {
        let signature = syn::parse_str(&format!("fn f({parameter})")).unwrap();
        transactions(&signature).next().is_some()
    }

    #[test]
    fn the_transactions_of_the_usual_clients_are_found() {
        for parameter in [
            "tx: &mut Transaction<'_, Postgres>",
            "tx: &mut sqlx::PgTransaction<'static>",
            "tx: &Transaction<'_>",
            "tx: &deadpool_postgres::Transaction",
            "tx: Option<&mut Transaction<'a, Postgres>>",
            "tx: &DatabaseTransaction",
            "mut tx: Tx",
            "tx: Tx<Postgres>",
            "tx: &mut Tx<'_>",
        ] {
            assert!(finds(parameter), "{parameter}");
        }
    }

    #[test]
    fn a_payment_that_is_called_a_transaction_is_not() {
        for parameter in [
            "tx: Transaction",
            "tx: &mut Transaction",
            "tx: Json<Transaction>",
            "tx: Transaction<Pending>",
            "tx: &Tx",
            "mut tx: Tx<Message>",
            "db: &mut PgConnection",
        ] {
            assert!(!finds(parameter), "{parameter}");
        }
    }
}
