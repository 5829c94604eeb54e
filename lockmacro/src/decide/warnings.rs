//! Warnings for code that compiles, but whose lock doesn't cover its transaction, or whose
//! attributes are in a harmful order.

use proc_macro2::{Ident, TokenStream};
use syn::spanned::Spanned;
use syn::{FnArg, GenericArgument, Pat, PatType, PathArguments, Signature, Type};

use crate::decide::deprecation::warning;
use crate::decide::validate::is_owned_transaction;
use crate::decide::{combinations, other_macros, stacked_keys};
use crate::parse::args::Args;
use crate::parse::argument::Argument;
use crate::parse::signature::{Function, ungrouped};
use crate::parse::spelling::listed;
use crate::parse::value::Mode;
use crate::tokens::mentions;

/// The advice for a function that can't have `within`.
const MOVE_THE_LOCK: &str =
    "Move this attribute to the function that begins and commits the transaction";

/// Statements that cause the warnings for this function.
pub(crate) fn of(args: &Args, function: &Function, body: TokenStream) -> TokenStream {
    let mut warnings = TokenStream::new();
    if let Some(parameter) = transactions(&function.signature)
        .next()
        .filter(|_| args.within.is_none())
    {
        warnings.extend(warn_of_parameter(args, parameter, body.clone()));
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
    let below: Vec<Args> = locks_below(function).collect();
    warnings.extend(
        below
            .iter()
            .find_map(|lower| check_order(args, lower).or_else(|| check_kinds(args, lower))),
    );
    warnings.extend(stacked_keys::check(args, &below));
    warnings.extend(other_macros::warn(args, function));
    warnings
}

/// The warning for a function that takes a transaction without `within`.
fn warn_of_parameter(args: &Args, parameter: &PatType, body: TokenStream) -> TokenStream {
    let name = match &*parameter.pat {
        Pat::Ident(pattern) => pattern.ident.clone(),
        other => Ident::new("tx", other.span()),
    };
    let ty = ungrouped(&parameter.ty);
    let is_optional = mentions(quote::ToTokens::to_token_stream(ty), &|word| {
        word == "Option"
    });
    let commits = matches!(ty, Type::Path(_)) && mentions(body, &|word| word == "commit");
    let advise = |edit: String| {
        if is_optional {
            MOVE_THE_LOCK.to_owned()
        } else {
            advise_within(args, &edit)
        }
    };
    let note = if is_owned_transaction(ty) || commits {
        let advice = advise(format!(
            "Take `{name}` by `&mut` reference, commit it in the caller, and write `within = {name}`"
        ));
        format!(
            "this function owns a transaction that began before its lock, so the lock doesn't \
             cover earlier reads or a later commit. {advice}. If this function runs all of the \
             transaction's statements and commits it, just add `#[allow(deprecated)]`"
        )
    } else {
        let advice = advise(format!(
            "Write `within = {name}` to hold the lock until the transaction ends"
        ));
        format!(
            "this function takes its caller's transaction, but its lock is released before the \
             caller commits: the next holder reads stale rows, and a `once` result survives a \
             rollback. {advice}. If the lock is unrelated to this transaction, add \
             `#[allow(deprecated)]`"
        )
    };
    warning("LOCK_ENDS_BEFORE_THE_COMMIT", &note, name.span())
}

/// Completes an edit that adds `within` with the other steps that it needs to compile.
fn advise_within(args: &Args, edit: &str) -> String {
    let mut obsolete = Vec::new();
    for (name, _) in combinations::conflicts_with_within(args) {
        // Removing any other argument would drop a limit or a protection.
        if ![Argument::Lease, Argument::Release].contains(&name) {
            return MOVE_THE_LOCK.to_owned();
        }
        obsolete.push(name.name());
    }
    let mut steps = vec![edit.to_owned()];
    if !obsolete.is_empty() {
        steps.push(format!("remove {}", listed(&obsolete, "and")));
    }
    if !cfg!(feature = "transaction") {
        steps.push("enable lockruntime's feature for your client, such as `sqlx-0_9`".to_owned());
    }
    steps.join("; ")
}

/// The other locks of the function. They are recognized by their arguments, because an import can
/// rename the attribute.
pub(crate) fn locks_below(function: &Function) -> impl Iterator<Item = Args> {
    function.macros_below().filter_map(|attribute| {
        let tokens = &attribute.meta.require_list().ok()?.tokens;
        if !mentions(tokens.clone(), &|word| word == "key") {
            return None;
        }
        let mut errors = Vec::new();
        let args = Args::parse(tokens.clone(), &mut errors);
        combinations::check(&args, &mut errors);
        errors.is_empty().then_some(args)
    })
}

/// The lower attribute expands last, so the upper one's call is a part of its function.
fn check_order(upper: &Args, lower: &Args) -> Option<TokenStream> {
    let has_transaction =
        |args: &Args| args.has(Argument::Within) || args.has(Argument::Transaction);
    if let Some(once) = upper.span(Argument::Once)
        && has_transaction(lower)
        && !has_transaction(upper)
    {
        let advice = match &lower.transaction {
            Some(tx) => format!("Move `once` to an inner function with `within = {tx}`"),
            None => advise_within(upper, "Give both attributes the same `within`"),
        };
        let note = format!(
            "this result is stored before the lower attribute's transaction commits, so after a \
             rollback, a retry returns `Ok` and writes nothing. {advice}. If that is intended, \
             add `#[allow(deprecated)]`"
        );
        return Some(warning("RESULT_IS_STORED_BEFORE_THE_COMMIT", &note, once));
    }
    let once = lower.span(Argument::Once)?;
    let harm = if upper.mode == Mode::Skip {
        "a skipped call is stored as completed"
    } else if upper.has(Argument::OrElse) {
        "the value of its `or_else` can be stored as the result"
    } else if lower.has(Argument::Within) || upper.has(Argument::Once) {
        // `within` leaves no mark, and of two attributes with `once`, one has to be the lower
        return None;
    } else {
        "a call that only waited for that lock, or was refused, counts as interrupted"
    };
    let note = format!(
        "the lower attribute is the outer one, so the upper lock is taken inside `once`, and \
         {harm}. Put the attribute with `once` on top. If this order is intended, add \
         `#[allow(deprecated)]`"
    );
    Some(warning("ONCE_BELONGS_ON_TOP", &note, once))
}

/// A `&mut PgConnection` may be in no transaction, but the other attribute's `within` shows that it
/// is. Permits only limit concurrency, so they needn't last until the commit.
fn check_kinds(upper: &Args, lower: &Args) -> Option<TokenStream> {
    let plain = match (upper.has(Argument::Within), lower.has(Argument::Within)) {
        (true, false) => lower,
        (false, true) => upper,
        _ => return None,
    };
    if plain.has(Argument::Permits) || plain.has(Argument::Transaction) {
        return None;
    }
    let advice = advise_within(plain, "Give both attributes the same `within`");
    let note = format!(
        "the other attribute has `within`, but this lock is released before the caller commits, \
         so the next holder reads stale rows. {advice}. If this lock protects no rows, add \
         `#[allow(deprecated)]`"
    );
    Some(warning(
        "LOCK_ENDS_BEFORE_THE_COMMIT",
        &note,
        plain.span(Argument::Key)?,
    ))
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
    fn only_harmful_orders_of_two_attributes_are_warned_of() {
        for (upper, lower, words) in [
            ("mode = 'skip'", "once = '1h'", "stored as completed"),
            (
                "mode = 'skip', within = tx",
                "once = '1h', within = tx",
                "stored as completed",
            ),
            (
                "or_else = busy, within = tx",
                "once = '1h', within = tx",
                "`or_else`",
            ),
            ("", "once = '1h'", "counts as interrupted"),
            ("mode = 'reject'", "once = '1h'", "counts as interrupted"),
            (
                "",
                "once = '1h', transaction = tx, pool = db",
                "counts as interrupted",
            ),
            ("once = '1h'", "within = tx", "BEFORE_THE_COMMIT"),
            (
                "once = '1h'",
                "transaction = tx, pool = db",
                "BEFORE_THE_COMMIT",
            ),
            ("within = tx", "once = '1h', within = tx", ""),
            ("once = '1h', within = tx", "within = tx", ""),
            ("once = '1h'", "mode = 'skip'", ""),
            ("once = '1h'", "once = '1h'", ""),
            ("mode = 'skip'", "", ""),
        ] {
            let tokens = |text: String| text.replace('\'', "\"").parse().unwrap();
            let args = Args::parse(tokens(format!("key = 'a', {upper}")), &mut Vec::new());
            let item = format!(
                "#[instrument(skip(key))] #[renamed(key = 'b', {lower})] async fn f() {{}}"
            );
            let function = Function::read(tokens(item)).unwrap();
            let warnings = of(&args, &function, TokenStream::new()).to_string();
            assert!(warnings.contains(words), "{upper} / {lower}: {warnings}");
            assert_eq!(warnings.is_empty(), words.is_empty(), "{upper} / {lower}");
        }
    }

    #[test]
    fn a_permission_check_that_wraps_the_error_of_a_transaction_is_warned_of() {
        let args = Args::parse(
            quote::quote!(key = "a", transaction = tx, pool = db),
            &mut Vec::new(),
        );
        let function = Function::read(quote::quote!(
            async fn f(_auth_details_0: A) {}
        ))
        .unwrap();
        let warnings = of(&args, &function, quote::quote!(tx)).to_string();
        assert!(warnings.contains("which commits"), "{warnings}");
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
