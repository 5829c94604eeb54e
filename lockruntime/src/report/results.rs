//! Describes a stored result for `lockctl`. The dashboard shows none.

use std::time::Duration;

use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::{is_forever, millis, start};
use crate::backend::export::{Content, Entry};
use crate::deceptive::{escape_deceptive, is_deceptive};
use crate::key::decode;
use crate::os::clock;
use crate::stored::{FOREVER, StoredResult, StoredValue, is_claim};

/// What an operator must know about a result that was stored without its request.
pub(crate) const UNKNOWN_REQUEST: &str = "a recorded value doesn't say whose request it answers, so \
    a function with a fingerprint returns the error \"Already done\" (NoResult) instead, even to \
    the owner. To serve owners, your service must read the value and compare it with the request: \
    see \"Serving recorded results\" in guide::lasting_results";

/// A result, or a claim in its place.
pub(crate) struct ResultReport {
    pub(crate) key: String,
    pub(crate) remaining: Duration,
    pub(crate) is_in_database: bool,
    /// `None` for a claim.
    stored: Option<StoredValue>,
    /// Without its TTL, a result doesn't tell its start.
    has_ttl: bool,
    shows_value: bool,
}

impl ResultReport {
    /// `None` if the row has foreign data.
    pub(crate) fn of_row(key: &str, result: &StoredResult) -> Option<Self> {
        let stored = StoredValue::parse(result.text.clone());
        (stored.is_some() || is_claim(&result.text)).then(|| Self {
            key: key.to_owned(),
            remaining: result.keep,
            is_in_database: true,
            stored,
            has_ttl: true,
            shows_value: false,
        })
    }

    /// `None` if the backend has a mark or foreign data.
    pub(crate) fn of_entry(key: &str, entry: &Entry) -> Option<Self> {
        Some(Self {
            is_in_database: false,
            has_ttl: !matches!(entry.content, Content::WithoutTtl(_)),
            ..Self::of_row(key, &entry.to_result()?)?
        })
    }

    pub(crate) fn showing_value(self, shows_value: bool) -> Self {
        Self {
            shows_value,
            ..self
        }
    }

    pub(crate) fn is_claim(&self) -> bool {
        self.stored.is_none()
    }

    pub(crate) fn function(&self) -> Option<String> {
        self.stored.as_ref()?.function()
    }

    pub(crate) fn has_unknown_request(&self) -> bool {
        self.stored
            .as_ref()
            .is_some_and(StoredValue::has_unknown_request)
    }

    fn json(&self) -> Option<&[u8]> {
        self.stored.as_ref()?.json()
    }

    pub(crate) fn has_value(&self) -> bool {
        self.json().is_some()
    }

    /// The value on one line, if the operator has asked for it.
    pub(crate) fn shown_value(&self) -> Option<String> {
        if !self.shows_value {
            return None;
        }
        self.json().map(one_line)
    }

    /// When the attempt started. Only `"forever"` tells that, because no other TTL is known. The
    /// TTL of a recorded result began with its recording instead.
    pub(crate) fn started(&self) -> Option<String> {
        if !self.has_ttl || self.has_unknown_request() || !is_forever(self.remaining) {
            return None;
        }
        start(clock::wall_time().checked_sub(FOREVER.checked_sub(self.remaining)?))
    }

    fn expiry(&self) -> Option<String> {
        start(clock::wall_time().checked_add(self.remaining))
    }

    pub(crate) fn describe_expiry(&self) -> String {
        match self.expiry() {
            Some(expiry) if !is_forever(self.remaining) => expiry,
            Some(_) | None => "never".to_owned(),
        }
    }

    /// A JSON object on one line.
    pub(crate) fn to_json(&self) -> String {
        let object = json!({
            "key": self.key,
            "values": decode(&self.key),
            "storedIn": if self.is_in_database { "database" } else { "backend" },
            "function": self.function(),
            "hasFingerprint": self.stored.as_ref().is_some_and(StoredValue::has_fingerprint),
            "hasValue": self.has_value(),
            "claimed": self.is_claim(),
            "startedAt": self.started(),
            "remainingMs": millis(self.remaining),
            "expiresAt": self.expiry(),
            "neverExpires": is_forever(self.remaining),
        });
        let Some(mut value) = self.shown_value() else {
            return escape_deceptive(&object.to_string()).into_owned();
        };
        // Text that something else has stored must not end the object, or add fields to it.
        if serde_json::from_str::<IgnoredAny>(&value).is_err() {
            value = Value::String(value).to_string();
        }
        with_raw_field(&object, "value", &value)
    }
}

/// Stored JSON as the same JSON on one line, without characters that could control a terminal.
pub(crate) fn one_line(json: &[u8]) -> String {
    escape_deceptive(&String::from_utf8_lossy(json))
        .replace(['\t', '\n', '\r'], " ")
        .replace(is_deceptive, "\u{fffd}")
}

/// Adds a field to an object that has others. Its JSON stays as it is, because parsing it would
/// round large numbers.
pub(crate) fn with_raw_field(object: &Value, name: &str, json: &str) -> String {
    let mut text = escape_deceptive(&object.to_string()).into_owned();
    text.pop();
    format!(r#"{text},"{name}":{json}}}"#)
}
