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
            share a lock; remove one of them";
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
        let message = format!("`{name}` can't be combined with `within`: {why}; remove `{name}`");
        let span = args.span(name).filter(|_| !is_reported);
        errors.extend(span.map(|span| Error::new(span, message)));
    }
    errors.len() > before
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
             retry repeats any work outside the database. Give such work an idempotency key, or \
             its own function without `within`"
        }
        Argument::OnMark => {
            "marks are in the manager's backend, whose locks don't exclude this one. To share a \
             key with a payment that leaves marks, use `transaction` in place of `within`"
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
        let message = format!(
            "`{name}` can't be combined with `transaction`: {why}; remove `{name}`, or begin \
             your own transaction in the function"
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
        let message = "`on_mark` can't be combined with `once`, whose `on_interrupted` already says \
                       what a call does at a mark. Write `on_interrupted` instead, or remove \
                       `once` if this function only shares its key with a payment";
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
    let (place, within) = if let Some(tx) = &args.transaction {
        (
            format!("an inner function that takes `{tx}` and does the work"),
            format!(", within = {tx}"),
        )
    } else {
        let within = args
            .within
            .as_ref()
            .map(|tx| format!(", within = {}", tx.to_token_stream()));
        (
            "a second attribute on top of this one".to_owned(),
            // outside of a transaction, a crash can leave a transfer half done
            within.unwrap_or_else(|| ", on_interrupted = \"refuse\"".to_owned()),
        )
    };
    let has_transaction = args.transaction.is_some() || args.within.is_some();
    let ttl = if has_transaction { "24h" } else { "forever" };
    let manager = if args.has(Argument::Manager) {
        ", with the same `manager`"
    } else {
        ""
    };
    format!(
        "`once` requires a single key that identifies the user and the request; keep these \
         keys here, and move `once` to {place}: `#[distributed_lock(key = \
         \"transfer:<user>:<id>\", once = \"{ttl}\", fingerprint = (&from, &to, \
         &amount){within})]`{manager}"
    )
}
