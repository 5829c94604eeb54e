//! Looks up the names of arguments and modes, and suggests the right name for a wrong one.

use crate::parse::argument::Argument;
use crate::parse::spelling::{listed, nearest, to_snake_case};

/// Whether a name is known.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Word<T> {
    Right(T),
    /// Unknown, but probably this one was meant. With the error message.
    Meant(T, String),
    /// With the error message.
    Wrong(String),
}

pub(crate) const ACCESS: &[&str] = &["read", "write"];
pub(crate) const ON_LOST: &[&str] = &["cancel", "continue"];
pub(crate) const ON_INTERRUPTED: &[&str] = &["run", "refuse"];
pub(crate) const MODES: &[&str] = &["queue", "reject", "skip"];

/// Our names, and what other libraries call the same thing.
const OTHERS: &[(Argument, &[&str])] = &[
    (
        Argument::Key,
        &[
            "name",
            "resource",
            "lock",
            "lock_name",
            "id",
            "keys",
            "template",
        ],
    ),
    (
        Argument::Lease,
        &[
            "ttl",
            "lease_time",
            "expire",
            "expires",
            "expiry",
            "expiration",
            "duration",
        ],
    ),
    (
        Argument::Wait,
        &[
            "timeout",
            "wait_timeout",
            "wait_time",
            "acquire_timeout",
            "max_wait",
            "wait_for",
        ],
    ),
    (Argument::Mode, &["strategy", "policy", "kind"]),
    (
        Argument::Manager,
        &["client", "locks", "backend", "connection"],
    ),
    (
        Argument::OrElse,
        &["on_busy", "on_error", "error", "fallback", "otherwise"],
    ),
    (
        Argument::When,
        &["condition", "enabled", "predicate", "only_if"],
    ),
    (Argument::Guard, &["token", "hold", "binding"]),
    (
        Argument::MaxHold,
        &[
            "lock_at_most_for",
            "max_duration",
            "hold_timeout",
            "deadline",
        ],
    ),
    (Argument::MinHold, &["lock_at_least_for", "min_duration"]),
    (
        Argument::Once,
        &["idempotent", "idempotency", "cache", "result_ttl"],
    ),
    (Argument::Transaction, &["tx", "transactional", "atomic"]),
    (Argument::Within, &["inside", "in_transaction", "in_tx"]),
    (Argument::Pool, &["db", "database"]),
    (Argument::Fingerprint, &["payload", "content", "body"]),
    (Argument::FingerprintExtra, &["extra", "extras"]),
    (Argument::Ignore, &["skip", "skip_all", "exclude"]),
    (
        Argument::MaxWaiters,
        &["max_queue", "queue_limit", "limit", "capacity"],
    ),
    (
        Argument::Permits,
        &["count", "concurrency", "max_concurrency", "slots", "leases"],
    ),
    (Argument::Access, &["rw", "shared", "lock_type"]),
    (
        Argument::Watchdog,
        &[
            "renew",
            "renewal",
            "keep_alive",
            "auto_renew",
            "auto_extend",
        ],
    ),
];
/// What schedulers call the period of a job.
const SCHEDULES: &[&str] = &[
    "every",
    "period",
    "interval",
    "cron",
    "schedule",
    "fixed_rate",
    "fixed_delay",
];
const OTHER_MODES: [(&str, &[&str]); 3] = [
    ("queue", &["wait", "block", "fifo", "mutex", "fair"]),
    (
        "reject",
        &["fail", "try", "nowait", "lock", "error", "refuse"],
    ),
    ("skip", &["ignore", "once", "scheduled", "job", "cron"]),
];

pub(crate) fn argument(word: &str) -> Word<Argument> {
    let snake = to_snake_case(word);
    if let Some(right) = Argument::from_name(word) {
        Word::Right(right)
    } else if let Some(ours) = in_our_words(OTHERS, &snake) {
        let example = ours.example();
        let mut message = format!("unknown argument `{word}`; use `{ours}` instead: `{example}`");
        // In our default mode, every instance would wait for its turn, and then run the job too.
        if snake.starts_with("lock_at_") {
            message += ". To skip a job whose lock is held, as ShedLock does, add \
                        `mode = \"skip\"`";
        }
        Word::Meant(ours, message)
    } else if word == "unless" {
        // Spring's `unless` keeps a result out of the cache, so its opposite isn't `when`.
        Word::Wrong(
            "unknown argument `unless`; `once` doesn't store an `Err`, so return one if a retry \
             may run the function again. To run some calls without a lock, use `when`"
                .to_owned(),
        )
    } else if SCHEDULES.contains(&snake.as_str()) {
        Word::Wrong(format!(
            "unknown argument `{word}`; the attribute doesn't schedule calls, so remove it, and \
             pass the function to `LockManager::every(key, period).until_success().run(…)`"
        ))
    } else if let Some(near) = nearest(word, Argument::NAMES).and_then(Argument::from_name) {
        Word::Meant(
            near,
            format!("unknown argument `{word}`; did you mean `{near}`?"),
        )
    } else {
        let known = listed(Argument::NAMES, "and");
        Word::Wrong(format!(
            "unknown argument `{word}`; the supported arguments are {known}"
        ))
    }
}

pub(crate) fn mode(word: &str) -> Word<&'static str> {
    if let Some(right) = MODES.iter().find(|mode| **mode == word) {
        Word::Right(right)
    } else if let Some(meant) =
        in_our_words(&OTHER_MODES, &word.to_lowercase()).or_else(|| nearest(word, MODES))
    {
        Word::Meant(
            meant,
            format!("unknown mode \"{word}\"; did you mean \"{meant}\"?"),
        )
    } else {
        Word::Wrong(format!("unknown mode \"{word}\"; write {}", modes()))
    }
}

/// `"queue", "reject" or "skip"`
pub(crate) fn modes() -> String {
    listed(MODES, "or").replace('`', "\"")
}

fn in_our_words<T: Copy>(table: &[(T, &[&str])], word: &str) -> Option<T> {
    table
        .iter()
        .find(|(_, words)| words.contains(&word))
        .map(|(ours, _)| *ours)
}
