//! `resolve --replace`: corrects a stored value.
//!
//! It reads the result, prints its value, and then swaps it only if it is still the same. So the
//! key always has a result, and no value is overwritten without having been printed.

use std::sync::Arc;

use serde_json::json;

use super::args::Answer;
use super::render;
use super::resolve::check_value;
use super::{NO_REPLY, NOT_HELD, Outcome, SUCCESS, Screen, Stop, USAGE_ERROR};
use crate::backend::{Replaced, Replacement};
use crate::key::is_layer_key;
use crate::manager::LockManager;
use crate::report::{UNKNOWN_REQUEST, label, one_line};
use crate::stored::{StoredResult, StoredValue};

/// `lockctl resolve --replace`.
pub(super) async fn replace(
    locks: &LockManager,
    key: &str,
    answer: &Answer,
    screen: &mut Screen<'_>,
) -> Outcome {
    let Some(Some(json)) = &answer.done else {
        return Err(refuse(
            "--replace needs a value, as in --done JSON",
            USAGE_ERROR,
        ));
    };
    let json = check_value(json)?;
    if is_layer_key(key) {
        let why = "this key belongs to the Idempotency-Key layer, whose responses can't be \
                   replaced; give the key of the function with `once`";
        return Err(refuse(why, USAGE_ERROR));
    }
    let stored_key = locks.stored_key_as_listed(key).await?;
    if locks.is_held(&stored_key).await? {
        return report(locks, key, &Replaced::Held, screen);
    }
    let entry = locks.read_entry(&stored_key).await?;
    let Some(StoredResult { text: old, .. }) = entry.and_then(|entry| entry.to_result()) else {
        return report(locks, key, &Replaced::Missing, screen);
    };
    let Some(value) = StoredValue::parse(Arc::clone(&old)) else {
        let why = "the key has a claim or foreign data instead of a result; run `show` with \
                   --database URL";
        return Err(refuse(why, NOT_HELD));
    };
    write_old_value(&value, screen)?;
    if value.has_unknown_request() {
        writeln!(screen.complaints, "lockctl: {UNKNOWN_REQUEST}")?;
    }
    let new = value.with_json(&json);
    let replacement = Replacement {
        old,
        new: Arc::clone(&new),
    };
    let replaced = locks.replace_result(&stored_key, replacement).await?;
    // A request that was repeated after a failover finds its own write.
    if matches!(&replaced, Replaced::Kept(text) if *text == new) {
        return report(locks, key, &Replaced::Done, screen);
    }
    report(locks, key, &replaced, screen)
}

fn refuse(why: &str, code: u8) -> Stop {
    Stop::Failed(format!("nothing was changed: {why}"), code)
}

fn write_old_value(value: &StoredValue, screen: &mut Screen<'_>) -> Result<(), Stop> {
    // The output stays valid JSON, so that you can restore the value from it.
    let line = one_line(value.json().unwrap_or(b"(none)"));
    let out = screen.notes();
    let written = writeln!(out, "old value: {line}").and_then(|()| out.flush());
    // Other commands count a closed pipe as a success, but this one hasn't done its work yet.
    written.map_err(|error| refuse(&format!("can't print the old value ({error})"), NO_REPLY))
}

fn report(locks: &LockManager, key: &str, replaced: &Replaced, screen: &mut Screen<'_>) -> Outcome {
    let (app, environment) = locks.system();
    let (outcome, obstacle) = match replaced {
        Replaced::Done => ("replaced", None),
        Replaced::Held => ("busy", Some("is locked".to_owned())),
        Replaced::Kept(_) => ("changed", Some("has just got another result".to_owned())),
        Replaced::Missing => {
            let why = format!(
                "has no result in the backend under app {app} and env {environment}. Check the key \
                 and those names. A mark is resolved without --replace, and `within` and \
                 `transaction` keep their results in your database"
            );
            ("noResult", Some(why))
        }
    };
    if screen.json {
        let value = json!({ "key": key, "values": crate::key::decode(key), "resolved": obstacle.is_none(), "outcome": outcome });
        writeln!(screen.out, "{}", render::json(&value))?;
    }
    if let Some(obstacle) = obstacle {
        let show = screen.advice.command("show", key, "");
        return Err(refuse(
            &format!("{} {obstacle}. To see its state: {show}", label(key)),
            NOT_HELD,
        ));
    }
    if !screen.json {
        writeln!(
            screen.out,
            "replaced the value of {}: the result keeps its TTL and its fingerprint",
            label(key)
        )?;
    }
    // A copy has the same bytes as any other result, so it can't be refused.
    writeln!(
        screen.notes(),
        "if the function has `transaction`, this only changed the backend's copy: your \
         database keeps the old value, and retries get that again once the copy is gone"
    )?;
    Ok(SUCCESS)
}
