//! Checks that the arguments fit each other.

use quote::ToTokens;
use syn::Error;

use crate::parse::args::Args;
use crate::parse::argument::Argument;
use crate::parse::value::{Access, Length, Mode};

/// Reports arguments that exclude each other.
pub(crate) fn check(args: &Args, errors: &mut Vec<Error>) {
    if args.has(Argument::Within) && check_within(args, errors) {
        return;
    }
    let refused = match args.mode {
        Mode::Queue => None,
        Mode::Reject => Some(("reject", "rejected")),
        Mode::Skip => Some(("skip", "skipped")),
    };
    if let Some((mode, refused)) = refused {
        for (name, never) in [(Argument::Wait, "waits"), (Argument::MaxWaiters, "queues")] {
            errors.extend(args.span(name).map(|span| {
                let message = format!(
                    "`{name}` can't be combined with `mode = \"{mode}\"`: a {refused} call \
                     never {never}; remove `{name}`, or write `mode = \"queue\"`"
                );
                Error::new(span, message)
            }));
        }
    }
    if let (Some(_), Some(span)) = (args.span(Argument::Permits), args.span(Argument::Access)) {
        let message = "`permits` can't be combined with `access`: any number of readers can \
            share a lock. If a writer must be alone, keep `access`, and move `permits` to a second \
            attribute with its own key. Otherwise remove `access`";
        errors.push(Error::new(span, message));
    }
    check_once(args, errors);
    check_transaction(args, errors);
    if let (Some(Length::Millis(most)), Some(Length::Millis(least)), Some(span)) =
        (&args.max_hold, &args.min_hold, args.span(Argument::MinHold))
        && least > most
    {
        let message = "`min_hold` must not be longer than `max_hold`";
        errors.push(Error::new(span, message));
    }
}

/// Reports the arguments that need a backend, which a function with `within` doesn't use. Returns whether there are any.
fn check_within(args: &Args, errors: &mut Vec<Error>) -> bool {
    let before = errors.len();
    for (name, why) in conflicts_with_within(args) {
        let is_reported = name == Argument::Pool && args.has(Argument::Transaction);
        let advice = advise_beside_within(args, name);
        let message = format!("`{name}` can't be combined with `within`: {why}. {advice}");
        let span = args.span(name).filter(|_| !is_reported);
        errors.extend(span.map(|span| Error::new(span, message)));
    }
    errors.len() > before
}

/// The shortest edit that compiles is to remove the argument, so the advice for a protection or a
/// limit must say to keep it.
fn advise_beside_within(args: &Args, name: Argument) -> String {
    let keep = format!("`{name}`, and write `transaction = tx, pool = db` in place of `within`");
    let limits = [
        Argument::Guard,
        Argument::MaxHold,
        Argument::MinHold,
        Argument::MaxWaiters,
        Argument::Reentrant,
    ];
    if name == Argument::OnMark {
        format!("Keep {keep}, or this function can cancel an order that was charged")
    } else if name == Argument::OnInterrupted && args.refuses_if_interrupted {
        format!("Keep {keep}, or a retry can charge again")
    } else if name == Argument::OnInterrupted {
        format!("If all of its work is safe to repeat, remove `{name}`. Otherwise keep {keep}")
    } else if name == Argument::Transaction || name == Argument::Pool {
        "Remove `within`, unless your caller opens the transaction, and every function with this \
         key has `within`"
            .to_owned()
    } else if limits.contains(&name) {
        format!("If you need it, keep {keep}")
    } else {
        format!("Remove `{name}`")
    }
}

/// The given arguments that `within` excludes, each with the reason.
pub(super) fn conflicts_with_within(args: &Args) -> impl Iterator<Item = (Argument, &'static str)> {
    let given = Argument::ALL.iter().filter(|name| args.has(**name));
    given.filter_map(|name| Some((*name, why_within_excludes(*name)?)))
}

fn why_within_excludes(argument: Argument) -> Option<&'static str> {
    Some(match argument {
        Argument::Lease | Argument::Watchdog | Argument::OnLost => {
            "the lock has no lease: it can't be lost while your transaction is open"
        }
        Argument::Guard => "the lock has neither a lease nor a fencing token",
        Argument::MaxHold => {
            "PostgreSQL holds the lock, so limit it with `idle_in_transaction_session_timeout`"
        }
        Argument::MinHold | Argument::Release | Argument::Endless => {
            "the lock lasts exactly as long as your transaction"
        }
        Argument::Permits | Argument::Access => "only one transaction can hold a key at a time",
        Argument::MaxWaiters => {
            "calls wait in PostgreSQL's queue, which is only limited by the size of your pool"
        }
        Argument::Reentrant => "a transaction can always lock its own key again",
        Argument::OnInterrupted => {
            "an interrupted attempt rolls back with your transaction, and leaves no mark, so a \
             retry repeats any work outside the database"
        }
        Argument::OnMark => {
            "marks are in the manager's backend, whose locks don't exclude this one"
        }
        Argument::Transaction | Argument::Pool => {
            "`within` uses a transaction that you have opened, while `transaction` opens one from \
             a `pool`"
        }
        Argument::Key
        | Argument::With
        | Argument::Mode
        | Argument::Wait
        | Argument::Once
        | Argument::Fingerprint
        | Argument::FingerprintExtra
        | Argument::Ignore
        | Argument::ResultName
        | Argument::Within
        | Argument::Manager
        | Argument::OrElse
        | Argument::When
        | Argument::Allow
        | Argument::Crate => return None,
    })
}

/// Reports what a function with `transaction` needs, and what it can't have.
fn check_transaction(args: &Args, errors: &mut Vec<Error>) {
    let Some(transaction) = args.span(Argument::Transaction) else {
        let message = "`pool` requires `transaction`, which names the connection inside the \
            function: `transaction = tx`";
        errors.extend(
            args.span(Argument::Pool)
                .map(|span| Error::new(span, message)),
        );
        return;
    };
    if !args.has(Argument::Pool) {
        let message = "`transaction` requires a pool to take its connection from: `pool = db`";
        errors.push(Error::new(transaction, message));
    }
    // `once` has reported the same
    let is_new = !args.has(Argument::Once);
    let shared = "only one transaction can hold a key at a time";
    for (name, forbidden, why) in [
        (Argument::Permits, is_new, shared),
        (
            Argument::Access,
            is_new && matches!(args.access, Some(Access::Read)),
            shared,
        ),
        (
            Argument::OnLost,
            is_new && args.continues_if_lost,
            "a transaction that loses its lock is rolled back",
        ),
    ] {
        // Nothing would keep your own transaction from committing after a lost lock.
        let other_way = if name == Argument::OnLost {
            ""
        } else {
            ", or begin your own transaction in the function"
        };
        let message = format!(
            "`{name}` can't be combined with `transaction`: {why}; remove `{name}`{other_way}"
        );
        errors.extend(
            args.span(name)
                .filter(|_| forbidden)
                .map(|span| Error::new(span, message)),
        );
    }
    if let Some(guard) = args
        .guard
        .as_ref()
        .filter(|_| args.guard == args.transaction)
    {
        let message =
            "`guard` and `transaction` need different names: `guard = lock, transaction = tx`";
        errors.push(Error::new(guard.span(), message));
    }
}

/// Reports what a function with `once` can't have.
fn check_once(args: &Args, errors: &mut Vec<Error>) {
    let Some(once) = args.span(Argument::Once) else {
        let ttl = if args.refuses_if_interrupted {
            "forever"
        } else {
            "24h"
        };
        for (name, what) in [
            (
                Argument::Fingerprint,
                "distinguishes a retry from a different request",
            ),
            (
                Argument::Ignore,
                "names the arguments that a retry may change",
            ),
            (Argument::FingerprintExtra, "extends a fingerprint"),
            (Argument::ResultName, "names stored results"),
        ] {
            let message = format!("`{name}` {what}, so it requires `once`: `once = \"{ttl}\"`");
            errors.extend(args.span(name).map(|span| Error::new(span, message)));
        }
        if let Some(span) = args.span(Argument::OnInterrupted) {
            let message = format!(
                "`on_interrupted` controls retries after an interrupted attempt, so it requires \
                 `once`: `once = \"{ttl}\"`. If this function only shares its key with a payment, \
                 as its cancellation does, write `on_mark` instead"
            );
            errors.push(Error::new(span, message));
        }
        return;
    };
    if let Some(span) = args.span(Argument::OnMark) {
        let message = "`on_mark` can't be combined with `once`, because a key's marks and its one \
                       result belong to its payment. If this function only shares that key, as a \
                       cancellation does, keep `on_mark`, and move `once` to an inner function \
                       with its own key, such as \"refund:<id>\". If it is the payment, keep \
                       `once`, and write `on_interrupted = \"refuse\"` in place of `on_mark`";
        errors.push(Error::new(span, message));
    }
    if let Some(extras) = args.span(Argument::FingerprintExtra)
        && (!args.has(Argument::Fingerprint) || args.has_fingerprint_off)
    {
        let message = "`fingerprint_extra` requires a `fingerprint`, because a result without one \
                       fits every request. Put these values into a first fingerprint instead: \
                       `fingerprint = (amount, &coupon)`";
        errors.push(Error::new(extras, message));
    }
    let others = "several calls would run concurrently, each with its own result";
    for (name, forbidden, why) in [
        (Argument::Permits, true, others),
        (
            Argument::Access,
            matches!(args.access, Some(Access::Read)),
            others,
        ),
        (
            Argument::OnLost,
            args.continues_if_lost,
            "a function that continues without its lock may run twice",
        ),
    ] {
        errors.extend(args.span(name).filter(|_| forbidden).map(|span| {
            Error::new(
                span,
                format!("`{name}` can't be combined with `once`: {why}; remove `{name}`"),
            )
        }));
    }
    if args.keys.len() > 1 {
        errors.push(Error::new(once, advise_a_key_for_once(args)));
    }
}

/// One key made of all the others would lock none of them, and would replay the first transfer
/// between two accounts for every later one. The result also has to commit with the writes.
fn advise_a_key_for_once(args: &Args) -> String {
    let on_top = "a second attribute on top of this one";
    let refuse = ", on_interrupted = \"refuse\"";
    let (moved, place, others) = match (&args.transaction, &args.within) {
        // `within` has no marks, and a result must not be stored before its transaction commits.
        (Some(tx), _) if args.refuses_if_interrupted => (
            "`once`, `on_interrupted`, `transaction` and `pool`",
            on_top.to_owned(),
            format!("{refuse}, transaction = {tx}, pool = db"),
        ),
        (Some(tx), _) => (
            "`once`",
            format!("an inner function that takes `{tx}` and does the work"),
            format!(", within = {tx}"),
        ),
        (None, Some(tx)) => (
            "`once`",
            on_top.to_owned(),
            format!(", within = {}", tx.to_token_stream()),
        ),
        // outside of a transaction, a crash can leave a transfer half done
        (None, None) => ("`once`", on_top.to_owned(), refuse.to_owned()),
    };
    let manager = if args.has(Argument::Manager) {
        ", with the same `manager`"
    } else {
        ""
    };
    format!(
        "`once` requires a single key that identifies the user and the request; keep these \
         keys here, and move {moved} to {place}: `#[distributed_lock(key = \
         \"transfer:<user>:<id>\", once = \"forever\", fingerprint = (&from, &to, \
         &amount){others})]`{manager}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_advice_removes_a_protection() {
        let refuse = "once = 'forever', on_interrupted = 'refuse'";
        let transaction = "and write `transaction = tx, pool = db` in place of `within`";
        for (arguments, words) in [
            (
                "key = 'a', within = tx, on_mark = 'refuse'".to_owned(),
                format!("Keep `on_mark`, {transaction}"),
            ),
            (
                format!("key = 'a', within = tx, {refuse}"),
                format!("Keep `on_interrupted`, {transaction}"),
            ),
            (
                "key = 'a', within = tx, min_hold = '1s'".to_owned(),
                format!("keep `min_hold`, {transaction}"),
            ),
            (
                "key = 'a', once = '1h', on_mark = 'refuse'".to_owned(),
                "keep `on_mark`, and move `once`".to_owned(),
            ),
            (
                format!("key = ['a', 'b'], transaction = tx, pool = db, {refuse}"),
                "on_interrupted = \"refuse\", transaction = tx".to_owned(),
            ),
        ] {
            let mut errors = Vec::new();
            let tokens = arguments.replace('\'', "\"").parse().unwrap();
            check(&Args::parse(tokens, &mut Vec::new()), &mut errors);
            let [error] = &errors[..] else {
                panic!("{arguments}: {errors:?}");
            };
            let message = error.to_string();
            assert!(message.contains(&words), "{arguments}: {message}");
            assert!(!message.to_lowercase().contains("remove"), "{message}");
        }
    }
}
