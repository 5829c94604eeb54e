//! `resolve`: records what an interrupted attempt has done.

use serde_json::json;

use super::args::Answer;
use super::render::{self, clean};
use super::{NOT_HELD, Outcome, SUCCESS, Screen, Stop, USAGE_ERROR, advice};
use crate::manager::{LockManager, Resolution, Resolved};
use crate::stored::LARGEST_VALUE;

/// `lockctl resolve`.
pub(super) async fn resolve(
    locks: &LockManager,
    key: &str,
    answer: &Answer,
    screen: &mut Screen<'_>,
) -> Outcome {
    let (resolution, option) = match &answer.done {
        Some(Some(json)) => (
            Resolution::Done(Some(check_value(json)?)),
            format!(" --done={}", advice::word(json)),
        ),
        Some(None) => (Resolution::Done(None), " --done".to_owned()),
        None => (Resolution::NotDone, " --not-done".to_owned()),
    };
    let has_value = matches!(resolution, Resolution::Done(Some(_)));
    let resolved = locks.resolve_listed(key, resolution).await?;
    let (outcome, code) = match resolved {
        Resolved::Done => ("done", SUCCESS),
        Resolved::NotDone => ("notDone", SUCCESS),
        Resolved::Busy => ("busy", NOT_HELD),
        Resolved::NotMarked => ("notMarked", NOT_HELD),
    };
    if resolved == Resolved::NotMarked {
        advice::about_pasted(key, "resolve", &option, screen)?;
    }
    if screen.json {
        let value = json!({ "key": key, "resolved": code == SUCCESS, "outcome": outcome });
        writeln!(screen.out, "{}", render::json(&value))?;
        return Ok(code);
    }
    let show = screen.advice.command("show", key, "");
    let key = clean(key);
    match resolved {
        Resolved::Done if has_value => writeln!(
            screen.out,
            "resolved {key} as done: retries get this value for the rest of the mark's TTL"
        ),
        Resolved::Done => writeln!(
            screen.out,
            "resolved {key} as done, without a value: for the rest of the mark's TTL, retries \
             don't run the function, and get the error NoResult"
        ),
        Resolved::NotDone => writeln!(
            screen.out,
            "resolved {key} as not done: the next call will run the function"
        ),
        Resolved::Busy => writeln!(
            screen.complaints,
            "lockctl: {key} is locked, so nothing was changed. A retry may be doing the work now, \
             or a dead holder's lease hasn't expired yet, so check the outcome again once the key is free: {show}"
        ),
        Resolved::NotMarked => {
            let (app, environment) = locks.system();
            writeln!(
                screen.complaints,
                "lockctl: nothing was changed, because {key} has a result already, or no mark \
                 under app {app} and env {environment}. Give the key as `ls --interrupted` prints \
                 it, with escapes such as %3A. To see what it has: {show}"
            )
        }
    }?;
    Ok(code)
}

/// The bytes to store for the argument of `--done`. They aren't parsed and written again, because
/// that would round long numbers.
fn check_value(json: &str) -> Result<Vec<u8>, Stop> {
    let refuse = |why: String| Stop::Failed(format!("nothing was changed: {why}"), USAGE_ERROR);
    if let Err(error) = serde_json::from_str::<serde_json::Value>(json) {
        return Err(refuse(format!(
            "the value of --done isn't JSON ({error}). Quote it for your shell, as in --done \
             '{{\"receipt\":7}}', or --done '\"r-7\"' for a string"
        )));
    }
    // A stored value is one line. In valid JSON, a line break can only be whitespace.
    let line = json.trim().replace(['\n', '\r'], " ");
    if line.len() > LARGEST_VALUE {
        return Err(refuse(format!(
            "the value of --done has {} bytes, and the limit is {LARGEST_VALUE}. Use --done \
             without a value instead",
            line.len()
        )));
    }
    Ok(line.into_bytes())
}
