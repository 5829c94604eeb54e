//! Describes marks for the people who have to ask their bank about them.

use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use super::{Advice, expiry, label, millis};
use crate::backend::{InterruptedKey, InterruptedList};
use crate::key::decode;
use crate::manager::LONGEST_TTL;
use crate::stored::FOREVER;

/// Whether this is what remains of `once = "forever"`. Any other TTL is at most ten years, and a
/// further day allows for clocks that differ.
pub(crate) fn is_forever(remaining: Duration) -> bool {
    remaining > LONGEST_TTL + Duration::from_hours(24)
}

/// When an attempt started, in the form of an [`expiry`].
pub(crate) fn start(started: Option<SystemTime>) -> Option<String> {
    // Foreign data can hold a time that RFC 3339 can't express, and formatting that would panic.
    let since_epoch = started?.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    if since_epoch > FOREVER * 10 {
        return None;
    }
    Some(humantime::format_rfc3339_seconds(started?).to_string())
}

/// The key's parts without their escapes, for people: `payout | urn:bank:55`.
pub(crate) fn values(key: &str) -> String {
    let Some(parts) = decode(key) else {
        return "unknown, because the key was shortened".to_owned();
    };
    let labels: Vec<_> = parts.iter().map(|part| label(part)).collect();
    labels.join(" | ")
}

/// The keys of interrupted attempts, and why some may be missing.
pub(crate) fn interrupted(list: &InterruptedList, advice: &Advice) -> Value {
    let describe = |entry: &InterruptedKey| {
        json!({
            "key": entry.key,
            "label": label(&entry.key),
            "values": entry.values(),
            "valuesLabel": values(&entry.key),
            "startedAt": start(entry.started),
            "remainingMs": millis(entry.remaining),
            "expiresAt": expiry(entry.ends),
            "neverExpires": is_forever(entry.remaining),
            "commands": { "done": advice.done(entry), "notDone": advice.not_done(entry) },
        })
    };
    let keys: Vec<_> = list.keys.iter().map(describe).collect();
    json!({ "keys": keys, "gaps": list.gaps })
}
