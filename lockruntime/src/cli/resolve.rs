//! `resolve`: records what an interrupted attempt has done.

use std::time::{Duration, SystemTime};

use serde_json::json;

use super::args::Answer;
use super::render;
use super::{NOT_HELD, Outcome, SUCCESS, Screen, Stop, USAGE_ERROR, advice};
use crate::error::LockError;
use crate::key::LockKey;
use crate::manager::{LockManager, Resolution, Resolved};
use crate::os::clock;
use crate::report::{self, label};
use crate::stored::{LARGEST_VALUE, StoredValue};

/// How far a mark's end may be from `--expires`, which lacks the fraction of its second and
/// includes the delay of a reply.
pub(super) const EXPIRY_TOLERANCE: Duration = Duration::from_secs(2);

const ROWS_FIRST: &str = "This wrote none of the function's own rows, which belong in your database \
    first. If they are missing, write them now, because the function won't run again, and no list \
    or reconciling job sees this key any more.";

/// `lockctl resolve`.
pub(super) async fn resolve(
    locks: &LockManager,
    key: &str,
    answer: &Answer,
    expires: Option<SystemTime>,
    screen: &mut Screen<'_>,
) -> Outcome {
    let resolution = match &answer.done {
        Some(json) => Resolution::Done(json.as_deref().map(check_value).transpose()?),
        None if expires.is_some() => Resolution::NotDone,
        None => {
            let message = format!(
                "nothing was changed: --not-done requires --expires, so that it can't clear the \
                 mark of a retry that has paid since you looked. This prints the whole command; \
                 ask your bank after you have run it: {}",
                screen.advice.command("show", key, "")
            );
            return Err(Stop::Failed(message, USAGE_ERROR));
        }
    };
    let has_value = matches!(resolution, Resolution::Done(Some(_)));
    let stored_key = locks.stored_key_as_listed(key).await?;
    // This read fails as soon as a connection is refused, while a lock call would keep trying.
    let ttl = locks.mark(stored_key.clone()).await?;
    let started = report::start(locks.mark_start(stored_key.clone()).await?);
    let attempt = || try_resolve(locks, &stored_key, resolution.clone(), expires);
    let resolved = match attempt().await? {
        // A late reply makes a mark seem to end later. Nothing has changed, so it is safe to look
        // again, while a wider tolerance would accept the mark of a newer attempt.
        None => attempt().await?,
        resolved => resolved,
    };
    let is_other_mark = resolved.is_none();
    let resolved = resolved.unwrap_or(Resolved::Busy);
    let (outcome, code) = match resolved {
        Resolved::Done => ("done", SUCCESS),
        Resolved::NotDone => ("notDone", SUCCESS),
        Resolved::Busy if is_other_mark => ("otherMark", NOT_HELD),
        Resolved::Busy => ("busy", NOT_HELD),
        Resolved::NotMarked => ("notMarked", NOT_HELD),
    };
    if resolved == Resolved::NotMarked {
        advice::about_pasted(key, "resolve", &options(answer, expires), screen)?;
    }
    let is_withheld =
        resolved == Resolved::Done && has_value && has_unknown_request(locks, &stored_key).await;
    if is_withheld {
        writeln!(screen.complaints, "lockctl: {}", report::UNKNOWN_REQUEST)?;
    }
    if screen.json {
        let value = json!({
            "key": key,
            "values": crate::key::decode(key),
            // The start of another mark would give its expiry away.
            "startedAt": if code == SUCCESS { started.as_deref() } else { None },
            "resolved": code == SUCCESS,
            "outcome": outcome,
        });
        writeln!(screen.out, "{}", render::json(&value))?;
        if code == SUCCESS {
            return Ok(code);
        }
    }
    let period = if ttl.is_some_and(report::is_forever) {
        "for good (the result never expires)"
    } else {
        "for the rest of the mark's TTL"
    };
    let values = report::values(key);
    let show = screen.advice.command("show", key, "");
    let key = label(key);
    match resolved {
        Resolved::Done if is_withheld => writeln!(
            screen.out,
            "resolved {key} as done: {period}, retries don't run, and only get this value if \
             their function has no fingerprint"
        ),
        Resolved::Done if has_value => writeln!(
            screen.out,
            "resolved {key} as done: retries get this value {period}"
        ),
        Resolved::Done => writeln!(
            screen.out,
            "resolved {key} as done, without a value: {period}, retries \
             don't run the function, and get the error NoResult"
        ),
        Resolved::NotDone => writeln!(
            screen.out,
            "resolved {key} as not done: the next call will run the function"
        ),
        // This leaves out the mark's real time, which people would paste without asking again.
        Resolved::Busy if is_other_mark => writeln!(
            screen.complaints,
            "lockctl: the mark of {key} doesn't expire at that time, so nothing was changed. \
             Another attempt may have done the work since you looked, so don't just change the \
             time. Start again, on this machine: note the new time, wait for late requests, and \
             ask your bank once more: {show}"
        ),
        Resolved::Busy => writeln!(
            screen.complaints,
            "lockctl: {key} is locked, so nothing was changed. A retry may be doing the work now, \
             or a dead holder's lease hasn't expired yet, so check the outcome again once the key is free: {show}"
        ),
        Resolved::NotMarked if locks.result_ttl(stored_key).await?.is_some() => writeln!(
            screen.complaints,
            "lockctl: {key} has a result already, so nothing was changed, and retries don't run \
             the function. To see what you can do: {show}"
        ),
        Resolved::NotMarked => {
            let (app, environment) = locks.system();
            writeln!(
                screen.complaints,
                "lockctl: {key} has no mark and no result under app {app} and env {environment}, \
                 so your answer wasn't recorded. Check those names, and give the key as `ls \
                 --interrupted` prints it, with escapes such as %3A. If all are right, the mark \
                 has expired or was cleared, and no longer stops a retry. To search other apps \
                 and envs: {show}"
            )
        }
    }?;
    if code == SUCCESS {
        let started = started.as_deref().unwrap_or("unknown");
        writeln!(screen.out, "  values   {values}\n  started  {started}")?;
    }
    if resolved == Resolved::Done {
        writeln!(screen.out, "{ROWS_FIRST}")?;
    }
    Ok(code)
}

/// Whether the key's result lacks its request. This is only for a note, so an error must not hide
/// that the key was resolved.
async fn has_unknown_request(locks: &LockManager, key: &LockKey) -> bool {
    let entry = locks.read_entry(key).await.ok().flatten();
    let result = entry.and_then(|entry| entry.to_result());
    result.is_some_and(|result| StoredValue::of(result.text).has_unknown_request())
}

/// Resolves the key's mark. Returns `None`, and changes nothing, if it doesn't end at `expires`.
async fn try_resolve(
    locks: &LockManager,
    key: &LockKey,
    resolution: Resolution<Option<Vec<u8>>>,
    expires: Option<SystemTime>,
) -> Result<Option<Resolved>, LockError> {
    let mut is_other_mark = false;
    let is_expected = |_, ttl| {
        is_other_mark = expires.is_some_and(|time| !ends_at(time, ttl));
        !is_other_mark
    };
    let ask = std::future::ready(Ok::<_, LockError>(resolution));
    let resolved = locks.resolve_mark(key.clone(), is_expected, ask).await??;
    Ok((!is_other_mark).then_some(resolved))
}

/// Whether a mark that has just been read with this `ttl` ends at `time`.
fn ends_at(time: SystemTime, ttl: Duration) -> bool {
    let distance = match report::date(clock::now() + ttl).duration_since(time) {
        Ok(later) => later,
        Err(earlier) => earlier.duration(),
    };
    distance <= EXPIRY_TOLERANCE
}

/// The options that repeat this answer in an advised command.
fn options(answer: &Answer, expires: Option<SystemTime>) -> String {
    let guard = match expires {
        Some(time) => format!(" --expires {}", humantime::format_rfc3339_seconds(time)),
        None => String::new(),
    };
    match &answer.done {
        Some(Some(json)) => format!(" --done={}{guard}", advice::word(json)),
        Some(None) => format!(" --done{guard}"),
        None => format!(" --not-done{guard}"),
    }
}

/// The bytes to store for the argument of `--done`.
pub(super) fn check_value(json: &str) -> Result<Vec<u8>, Stop> {
    to_stored_json(json).map_err(|invalid| {
        let why = match invalid {
            InvalidValue::NotJson(error) => format!(
                "the value of --done isn't JSON ({error}). Quote it for your shell, as in --done \
                 '{{\"receipt\":7}}', or --done '\"r-7\"' for a string"
            ),
            InvalidValue::TooLarge { size, limit } => format!(
                "the value of --done has {size} bytes, and the limit is {limit}. Shorten it, \
                 or resolve a mark with --done alone"
            ),
        };
        Stop::Failed(format!("nothing was changed: {why}"), USAGE_ERROR)
    })
}

/// Why an operator's value can't be stored.
pub(super) enum InvalidValue {
    NotJson(serde_json::Error),
    TooLarge { size: usize, limit: usize },
}

/// The bytes to store for an operator's value. They aren't parsed and written again, because that
/// would round long numbers.
pub(super) fn to_stored_json(json: &str) -> Result<Vec<u8>, InvalidValue> {
    if let Err(error) = serde_json::from_str::<serde_json::Value>(json) {
        return Err(InvalidValue::NotJson(error));
    }
    // A stored value is one line. In valid JSON, a line break can only be whitespace.
    let line = json.trim().replace(['\n', '\r'], " ");
    if line.len() > LARGEST_VALUE {
        return Err(InvalidValue::TooLarge {
            size: line.len(),
            limit: LARGEST_VALUE,
        });
    }
    Ok(line.into_bytes())
}
