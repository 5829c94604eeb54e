//! Checks that a function with `once` says what follows an attempt whose outcome is unknown.
//!
//! No default is right: `"run"` pays twice, while `"refuse"` leaves a job that is safe to repeat
//! undone after one deploy.

use proc_macro2::{Delimiter, Span, TokenStream, TokenTree};

use crate::decide::mistake::Mistake;
use crate::decide::spawns::without_spawned;
use crate::parse::allow::Check;
use crate::parse::args::Args;
use crate::parse::argument::Argument;

pub(super) fn check(args: &Args, body: &TokenStream) -> Option<Mistake> {
    let effect = find_effect(body.clone());
    if args.has(Argument::Within) {
        // That combination is already reported, with an edit that keeps the refusal.
        if args.refuses_if_interrupted {
            return None;
        }
        return Some(Mistake::unless(
            "the effect belongs to a caller with `once` and `on_interrupted`",
            Check::EffectOfCaller,
            effect?,
            "`start_effect` protects nothing here, because `within` leaves no mark: after a crash \
             or a rollback, a retry repeats the effect. Move that work into its own function with \
             `once = \"forever\"` and `on_interrupted = \"refuse\"`, and without `within`",
        ));
    }
    if args.has(Argument::OnMark) {
        // That combination is already reported.
        if args.has(Argument::Once) {
            return None;
        }
        return Some(Mistake::unless(
            "the effect belongs to a caller or another attribute with `once` and `on_interrupted`",
            Check::EffectOfCaller,
            effect?,
            "`start_effect` protects nothing here, because `on_mark` only reads marks, and leaves \
             none: after a timeout or a crash, a retry repeats the effect. If this function only \
             shares its key with a payment, as a cancellation does, keep `on_mark`, and give that \
             work its own function and key: `#[distributed_lock(key = \"refund:<id>\", once = \
             \"forever\", on_interrupted = \"refuse\")]`. Only the key's payment itself takes \
             `once` and `on_interrupted` in place of `on_mark`",
        ));
    }
    let once = args.span(Argument::Once)?;
    match args.span(Argument::OnInterrupted) {
        // Its writes roll back, so it is safe to repeat.
        None if args.has(Argument::Transaction) && effect.is_none() => None,
        None => Some(Mistake::new(
            once,
            "`once` needs `on_interrupted`, because after a crash, a deploy or a timeout, nobody \
             knows whether the work was done. Write `once = \"forever\", on_interrupted = \
             \"refuse\"` for work that must never repeat, such as a payment, and call \
             `lockruntime::start_effect()` right before that work. Any `Err` after it then blocks \
             the key, so call the effect's `did_not_happen()` where you know that nothing was \
             done, as for a declined card. Write `on_interrupted = \"run\"` for work that is \
             safe to repeat, or that checks `was_interrupted`",
        )),
        Some(at)
            if args.refuses_if_interrupted
                && find_effect(without_spawned(body.clone())).is_none() =>
        {
            Some(Mistake::unless(
                "a function that this one calls starts the effect, or a block that isn't spawned, \
                 or a task in `LockManager::scope`",
                Check::EffectInHelper,
                at,
                "\"refuse\" needs `start_effect` in this function, or an `Err` permits a retry: if \
             the bank charges and then times out, that retry pays again. Call \
             `lockruntime::start_effect()` right before the work that must never repeat, and \
             before you spawn that work, because a spawned task has no mark. A call in an async \
             block or a closure doesn't count if this function spawns anything outside it",
            ))
        }
        Some(_) => None,
    }
}

/// A mark ends with the TTL of `once`, and so does the refusal.
pub(super) fn check_ttl(args: &Args) -> Option<Mistake> {
    // `within` excludes `on_interrupted`, which is already reported.
    if !args.refuses_if_interrupted || args.has(Argument::Within) {
        return None;
    }
    if args.once.as_ref()?.is_forever() {
        return None;
    }
    Some(Mistake::unless(
        "no retry can come that late, or to keep the current behaviour",
        Check::ExpiringMark,
        args.span(Argument::Once)?,
        "\"refuse\" only lasts for this TTL: when the mark of an interrupted attempt ends, a \
         client that still retries is charged again, even if you have resolved that mark as done. \
         Write `once = \"forever\"`, which keeps each result for good",
    ))
}

/// The first call of `start_effect`. An import alone starts nothing.
pub(super) fn find_effect(tokens: TokenStream) -> Option<Span> {
    let mut name = None;
    for token in tokens {
        name = match token {
            TokenTree::Ident(word) if word == "start_effect" => Some(word.span()),
            TokenTree::Group(group) => {
                let is_call = group.delimiter() == Delimiter::Parenthesis && name.is_some();
                let found = if is_call {
                    name
                } else {
                    find_effect(group.stream())
                };
                if found.is_some() {
                    return found;
                }
                None
            }
            _ => None,
        };
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_that_expires_must_be_allowed() {
        for (arguments, is_reported) in [
            ("once = '24h', on_interrupted = 'refuse'", true),
            ("once = '3653d', on_interrupted = 'refuse'", true),
            ("once = Duration::MAX, on_interrupted = 'refuse'", true),
            (
                "once = '1h', on_interrupted = 'refuse', transaction = tx",
                true,
            ),
            (
                "once = '1h', on_interrupted = 'refuse', allow(effect_in_helper)",
                true,
            ),
            (
                "once = '1h', on_interrupted = 'refuse', allow(expiring_mark)",
                false,
            ),
            ("once = 'forever', on_interrupted = 'refuse'", false),
            ("once = '1h', on_interrupted = 'run'", false),
            ("once = '1h', transaction = tx", false),
            // These have other errors.
            ("once = '1y', on_interrupted = 'refuse'", false),
            ("once = '1h', on_interrupted = 'refuse', within = tx", false),
        ] {
            let tokens = arguments.replace('\'', "\"").parse().unwrap();
            let args = Args::parse(tokens, &mut Vec::new());
            let error = check_ttl(&args).and_then(|it| it.report(&args.allowed));
            assert_eq!(error.is_some(), is_reported, "{arguments}");
        }
    }

    #[test]
    fn a_function_states_its_choice_unless_its_work_rolls_back() {
        let effect = "if due { lockruntime::start_effect(); }";
        let import = "use lockruntime::start_effect; charge()";
        let spawned = "{ tokio::task::spawn_blocking(move || { start_effect(); charge() }).await }";
        let branch = "if block { start_effect(); }";
        for (arguments, body, words) in [
            ("once = '1h', on_interrupted = 'refuse'", branch, ""),
            (
                "once = '1h', on_interrupted = 'refuse'",
                spawned,
                "before you spawn",
            ),
            (
                "once = '1h', transaction = tx",
                spawned,
                "needs `on_interrupted`",
            ),
            ("once = '1h'", "", "needs `on_interrupted`"),
            ("once = '1h'", effect, "`did_not_happen()`"),
            (
                "once = '1h', transaction = tx",
                effect,
                "needs `on_interrupted`",
            ),
            ("once = '1h', transaction = tx", "", ""),
            ("once = '1h', within = tx", "", ""),
            ("once = '1h', within = tx", effect, "protects nothing"),
            ("within = tx", effect, "protects nothing"),
            (
                "once = 'forever', on_interrupted = 'refuse', within = tx",
                effect,
                "",
            ),
            ("once = '1h', on_interrupted = 'run'", "", ""),
            ("once = '1h', on_interrupted = 'refuse'", effect, ""),
            (
                "once = '1h', on_interrupted = 'refuse'",
                "",
                "needs `start_effect`",
            ),
            (
                "once = '1h', on_interrupted = 'refuse'",
                import,
                "needs `start_effect`",
            ),
            ("lease = '1s'", effect, ""),
            ("on_mark = 'refuse'", "", ""),
            ("on_mark = 'refuse'", effect, "keep `on_mark`"),
            ("on_mark = 'run'", spawned, "only reads marks"),
            ("once = '1h', on_mark = 'run'", effect, ""),
        ] {
            let tokens = arguments.replace('\'', "\"").parse().unwrap();
            let args = Args::parse(tokens, &mut Vec::new());
            let found = check(&args, &body.parse().unwrap());
            let message = found.map(|it| it.to_string()).unwrap_or_default();
            assert!(message.contains(words), "{arguments}: {message}");
            assert_eq!(message.is_empty(), words.is_empty(), "{arguments}");
        }
    }
}
