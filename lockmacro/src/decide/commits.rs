//! Finds a lock that doesn't cover its transaction, and two attributes in a harmful order.

use proc_macro2::{Ident, TokenStream};
use quote::ToTokens;
use syn::spanned::Spanned;
use syn::{Error, FnArg, GenericArgument, Pat, PatType, PathArguments, Signature, Type};

use crate::decide::combinations;
use crate::decide::executors::is_executor;
use crate::decide::mistake::Mistake;
use crate::decide::validate::is_owned_transaction;
use crate::parse::allow::Check;
use crate::parse::args::Args;
use crate::parse::argument::Argument;
use crate::parse::signature::{Function, ungrouped};
use crate::parse::spelling::listed;
use crate::parse::value::Mode;
use crate::tokens::mentions;

/// The advice for a function that can't have `within`.
const MOVE_THE_LOCK: &str =
    "Move this attribute to the function that begins and commits the transaction";

/// `below` are the function's other locks, and `has_effect` says whether it calls `start_effect`.
pub(super) fn check(
    args: &Args,
    below: &[Args],
    function: &Function,
    body: TokenStream,
    has_effect: bool,
) -> Vec<Error> {
    let mut errors = Vec::new();
    let parameter = transactions(&function.signature).next();
    if let Some(parameter) = parameter
        && must_check_parameters(args, below)
    {
        let mistake = check_parameter(args, parameter, function, body.clone(), has_effect);
        errors.extend(mistake.report(&args.allowed));
    }
    if let Some(name) = &args.transaction
        && !mentions(body, &|word| word == name)
    {
        let message = format!(
            "the function never uses `{name}`, so none of its writes commit with its result, and a \
             crash can repeat them. Run its statements on `{name}` and not on the pool"
        );
        let exception = "the function has no writes";
        let mistake = Mistake::unless(exception, Check::UnusedTransaction, name.span(), &message);
        errors.extend(mistake.report(&args.allowed));
    }
    errors.extend(below.iter().find_map(|lower| {
        let mistake = match check_order(args, lower, has_effect) {
            // With such a parameter, each attribute without `within` reports itself.
            None if parameter.is_none() => check_kinds(args, lower, has_effect)?,
            mistake => mistake?,
        };
        // A mistake of two attributes can be allowed in either.
        mistake.report(&[&*args.allowed, &*lower.allowed].concat())
    }));
    errors
}

/// Permits only limit concurrency, so they needn't last until the commit.
fn ends_before_commit(args: &Args) -> bool {
    !args.has(Argument::Within) && !args.has(Argument::Permits)
}

pub(super) fn must_check_parameters(args: &Args, below: &[Args]) -> bool {
    // That error has the same fix.
    let stores_too_early = below
        .iter()
        .any(|lower| is_stored_before_commit(args, lower));
    ends_before_commit(args) && !stores_too_early
}

/// The mistake of a function that plainly takes a transaction without `within`.
fn check_parameter(
    args: &Args,
    parameter: &PatType,
    function: &Function,
    body: TokenStream,
    has_effect: bool,
) -> Mistake {
    let name = match &*parameter.pat {
        Pat::Ident(pattern) => pattern.ident.clone(),
        other => Ident::new("tx", other.span()),
    };
    let ty = ungrouped(&parameter.ty);
    let is_generic = is_executor(ty, &function.signature.generics);
    let commits = matches!(ty, Type::Path(_)) && mentions(body, &|word| word == "commit");
    let advise = |edit: String| advise_within(args, &edit, has_effect || is_indirect(ty));
    let (message, exception) = if !is_generic && (is_owned_transaction(ty) || commits) {
        let advice = advise(format!(
            "Take `{name}` by `&mut` reference, commit it in the caller, and write `within = {name}`"
        ));
        let message = format!(
            "this function owns a transaction that began before its lock, so the lock doesn't \
             cover earlier reads or a later commit. {advice}"
        );
        (
            message,
            "this function runs all of the transaction's statements and commits it",
        )
    } else {
        let edit = if is_generic {
            format!("Give `{name}` your driver's transaction type, and write `within = {name}`")
        } else {
            format!("Write `within = {name}`")
        };
        let advice = advise(format!(
            "{edit} to hold the lock until the transaction ends"
        ));
        let message = format!(
            "this function can run in its caller's transaction, but its lock is released before \
             the caller commits: the next holder reads stale rows, and a `once` result survives a \
             rollback. {advice}"
        );
        (
            message,
            "the caller has no open transaction, if the lock protects no rows",
        )
    };
    Mistake::with_unsafe_edit(exception, Check::ReleaseBeforeCommit, name.span(), &message)
}

/// Completes an edit that adds `within` with the other steps that it needs to compile.
/// `is_ruled_out` is set for a function with an effect, which needs the marks that `within` lacks.
fn advise_within(args: &Args, edit: &str, is_ruled_out: bool) -> String {
    if is_ruled_out || !can_have_within(args) {
        return MOVE_THE_LOCK.to_owned();
    }
    let conflicts = combinations::conflicts_with_within(args);
    let obsolete: Vec<_> = conflicts.map(|(name, _)| name.name()).collect();
    let mut steps = vec![edit.to_owned()];
    if !obsolete.is_empty() {
        steps.push(format!("remove {}", listed(&obsolete, "and")));
    }
    if !cfg!(feature = "transaction") {
        steps.push("enable lockruntime's feature for your client, such as `sqlx-0_9`".to_owned());
    }
    format!(
        "{}. If a function without `within` locks this key too, the two wouldn't exclude each \
         other, so {} instead",
        steps.join("; "),
        MOVE_THE_LOCK.to_lowercase()
    )
}

/// Removing any but these arguments for it would drop a limit or a protection.
pub(super) fn can_have_within(args: &Args) -> bool {
    let mut conflicts = combinations::conflicts_with_within(args);
    conflicts.all(|(name, _)| {
        let just_runs = name == Argument::OnInterrupted && !args.refuses_if_interrupted;
        just_runs || name == Argument::Lease || name == Argument::Release
    })
}

/// `within` doesn't take a transaction that is optional, or behind a shared pointer.
pub(super) fn is_indirect(ty: &Type) -> bool {
    let is_wrapper = |word: &Ident| word == "Option" || word == "Arc" || word == "Rc";
    mentions(ty.to_token_stream(), &is_wrapper)
}

fn is_stored_before_commit(upper: &Args, lower: &Args) -> bool {
    let has_transaction =
        |args: &Args| args.has(Argument::Within) || args.has(Argument::Transaction);
    upper.has(Argument::Once) && has_transaction(lower) && !has_transaction(upper)
}

/// The lower attribute expands last, so the upper one's call is a part of its function.
fn check_order(upper: &Args, lower: &Args, has_effect: bool) -> Option<Mistake> {
    if is_stored_before_commit(upper, lower) {
        let advice = match &lower.transaction {
            Some(_) if has_effect || upper.refuses_if_interrupted => {
                "Move `once` and its arguments to the attribute with `transaction`".to_owned()
            }
            Some(tx) => format!("Move `once` to an inner function with `within = {tx}`"),
            None => advise_within(upper, "Give both attributes the same `within`", has_effect),
        };
        let message = format!(
            "this result is stored before the lower attribute's transaction commits, so after a \
             rollback, a retry returns `Ok` and writes nothing. {advice}"
        );
        return Some(Mistake::with_unsafe_edit(
            "the result doesn't depend on those rows",
            Check::ResultBeforeCommit,
            upper.span(Argument::Once)?,
            &message,
        ));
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
    let message = format!(
        "the lower attribute is the outer one, so the upper lock is taken inside `once`, and \
         {harm}. Put the attribute with `once` on top"
    );
    let exception = "this order is intended";
    Some(Mistake::with_unsafe_edit(
        exception,
        Check::OnceBelow,
        once,
        &message,
    ))
}

/// The parameter's type may be unknown, but the other attribute's `within` shows a transaction.
fn check_kinds(upper: &Args, lower: &Args, has_effect: bool) -> Option<Mistake> {
    let plain = match (upper.has(Argument::Within), lower.has(Argument::Within)) {
        (true, false) => lower,
        (false, true) => upper,
        _ => return None,
    };
    if !ends_before_commit(plain) || plain.has(Argument::Transaction) {
        return None;
    }
    let advice = advise_within(plain, "Give both attributes the same `within`", has_effect);
    let message = format!(
        "the other attribute has `within`, but this lock is released before the caller commits, \
         so the next holder reads stale rows. {advice}"
    );
    Some(Mistake::with_unsafe_edit(
        "this lock protects no rows",
        Check::ReleaseBeforeCommit,
        plain.span(Argument::Key)?,
        &message,
    ))
}

/// The parameters whose type is plainly a database's transaction, a borrowed connection, or a
/// driver's executor.
fn transactions(signature: &Signature) -> impl Iterator<Item = &PatType> {
    signature.inputs.iter().filter_map(|input| {
        let FnArg::Typed(typed) = input else {
            return None;
        };
        let is_mutable = matches!(&*typed.pat, Pat::Ident(pattern) if pattern.mutability.is_some());
        let is_found =
            is_transaction(&typed.ty, is_mutable) || is_executor(&typed.ty, &signature.generics);
        is_found.then_some(typed)
    })
}

/// sqlx and diesel lend a transaction as its connection. A caller can't commit one that it has
/// given away, so only a reference counts.
fn is_connection(ty: &Type) -> bool {
    let Type::Path(ty) = ungrouped(ty) else {
        return false;
    };
    let last = ty.path.segments.last();
    last.is_some_and(|last| last.ident == "PgConnection" || last.ident == "AsyncPgConnection")
}

/// A payment service has types of its own with these names. Its `Transaction` has no lifetime, and its `Tx` isn't passed as `mut`.
fn is_transaction(ty: &Type, is_mutable: bool) -> bool {
    let path = match ungrouped(ty) {
        Type::Reference(reference) => {
            return is_connection(&reference.elem)
                || is_transaction(&reference.elem, reference.mutability.is_some());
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
    let is_named = |name: &str| mentions(path.to_token_stream(), &|word| word == name);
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
    fn only_harmful_orders_of_two_attributes_are_rejected() {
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
            ("once = '1h'", "within = tx", "a retry returns `Ok`"),
            (
                "once = '1h'",
                "transaction = tx, pool = db",
                "a retry returns `Ok`",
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
            let below: Vec<_> = crate::decide::locks_below(&function).collect();
            let errors = check(&args, &below, &function, TokenStream::new(), false);
            let errors: String = errors.iter().map(ToString::to_string).collect();
            assert!(errors.contains(words), "{upper} / {lower}: {errors}");
            assert_eq!(errors.is_empty(), words.is_empty(), "{upper} / {lower}");
        }
    }

    #[test]
    fn a_permission_check_that_wraps_the_error_of_a_transaction_is_rejected() {
        let args = Args::parse(
            quote::quote!(key = "a", transaction = tx, pool = db),
            &mut Vec::new(),
        );
        let function = Function::read(quote::quote!(
            async fn f(_auth_details_0: A) {}
        ))
        .unwrap();
        let mistake = crate::decide::other_macros::check_permissions(&args, &function).unwrap();
        assert!(mistake.to_string().contains("which commits"), "{mistake}");
    }

    #[test]
    fn within_is_never_advised_for_a_function_with_an_effect() {
        for (upper, item) in [
            ("", "async fn f(tx: &mut PgConnection) {}"),
            ("", "async fn f(tx: PgTransaction) {}"),
            (
                "once = '1h'",
                "#[lock(key = 'b', within = tx)] async fn f() {}",
            ),
            (
                "once = '1h'",
                "#[lock(key = 'b', transaction = tx, pool = db)] async fn f() {}",
            ),
        ] {
            let tokens = |text: &str| text.replace('\'', "\"").parse().unwrap();
            let args = Args::parse(tokens(&format!("key = 'a', {upper}")), &mut Vec::new());
            let function = Function::read(tokens(item)).unwrap();
            let below: Vec<_> = crate::decide::locks_below(&function).collect();
            for has_effect in [false, true] {
                let errors = check(&args, &below, &function, TokenStream::new(), has_effect);
                let error = errors[0].to_string();
                assert_eq!(error.contains("within"), !has_effect, "{error}");
            }
        }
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
            "db: &mut sqlx::PgConnection",
            "db: Option<&mut AsyncPgConnection>",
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
            "mut db: PgConnection",
        ] {
            assert!(!finds(parameter), "{parameter}");
        }
    }
}
