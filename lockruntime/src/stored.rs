//! The result of a call with `once`, and how it is stored.
//!
//! It is the function's name, a space, the call's fingerprint, a line break, and the function's value in JSON. If the value is missing, the
//! function has succeeded, but its value couldn't be stored.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use sha2::{Digest, Sha256};

use crate::clock::Moment;

/// The largest value that is stored, in bytes of JSON.
pub(crate) const LARGEST_VALUE: usize = 256 * 1_024;
/// How many digits of its hash a fingerprint has.
const FINGERPRINT: usize = 32;

/// One call with `once`. Its lock is released with the result, if there is one.
#[derive(Debug)]
pub struct OnceCall {
    keep: Duration,
    /// The name of an annotated function, without its path, so that the function may move. Else empty.
    function: &'static str,
    fingerprint: OnceLock<String>,
    result: OnceLock<Kept>,
}

/// A result, and until when it is kept.
#[derive(Debug)]
struct Kept {
    text: Arc<[u8]>,
    until: Moment,
}

/// A result on its way to the storage.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredResult {
    /// The result. A backend stores these bytes and returns them unchanged. Only the manager parses them.
    pub text: Arc<[u8]>,
    /// How long the storage must keep the result, from now on.
    pub keep: Duration,
}

impl OnceCall {
    pub(crate) fn new(keep: Duration, function: &'static str) -> Self {
        Self {
            keep,
            function,
            fingerprint: OnceLock::new(),
            result: OnceLock::new(),
        }
    }

    /// How long a result is kept after the lock was acquired.
    pub(crate) fn keep(&self) -> Duration {
        self.keep
    }

    /// The text that must be the same for all calls of a key. Only its hash is stored.
    pub(crate) fn set_fingerprint(&self, text: &str) {
        let mut hash = const_hex::encode(Sha256::digest(text));
        hash.truncate(FINGERPRINT);
        // there is only one fingerprint for each call
        drop(self.fingerprint.set(hash));
    }

    /// The function has succeeded. `json` is its value, if that can be written as JSON.
    pub(crate) fn succeed(&self, json: Option<Vec<u8>>, until: Moment) {
        let fingerprint = self.fingerprint.get().map_or("", String::as_str);
        let mut text = format!("{} {fingerprint}\n", self.function).into_bytes();
        text.extend(
            json.filter(|json| json.len() <= LARGEST_VALUE)
                .unwrap_or_default(),
        );
        let text = text.into();
        // a function ends once
        drop(self.result.set(Kept { text, until }));
    }

    /// Until when the result is kept, if there is one.
    pub(crate) fn kept_until(&self) -> Option<Moment> {
        self.result.get().map(|result| result.until)
    }

    /// The result for a release at `now`, if there is one.
    pub(crate) fn result(&self, now: Moment) -> Option<StoredResult> {
        let Kept { text, until } = self.result.get()?;
        let keep = until.since(now).max(Duration::from_millis(1));
        let text = Arc::clone(text);
        Some(StoredResult { text, keep })
    }

    /// The value of an earlier call.
    pub(crate) fn value_of(&self, text: Arc<[u8]>) -> Result<StoredValue, Mismatch> {
        let at = text.iter().position(|byte| *byte == b'\n').unwrap_or(0);
        let head = String::from_utf8_lossy(text.get(..at).unwrap_or_default());
        let (function, fingerprint) = head.split_once(' ').unwrap_or_default();
        // a call that doesn't name them accepts every result
        let differ =
            |theirs: &str, ours: &str| !theirs.is_empty() && !ours.is_empty() && theirs != ours;
        if differ(function, self.function) {
            return Err(Mismatch::Function(function.to_owned()));
        }
        if differ(
            fingerprint,
            self.fingerprint.get().map_or("", String::as_str),
        ) {
            return Err(Mismatch::Fingerprint);
        }
        Ok(StoredValue { text, at: at + 1 })
    }
}

/// Why a result isn't one of this call.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Mismatch {
    /// It is the result of this function.
    Function(String),
    Fingerprint,
}

/// The value of an earlier call, in JSON.
#[derive(Clone)]
pub struct StoredValue {
    text: Arc<[u8]>,
    at: usize,
}

impl StoredValue {
    /// `None` if the earlier call succeeded, but its value couldn't be stored.
    pub(crate) fn json(&self) -> Option<&[u8]> {
        self.text.get(self.at..).filter(|json| !json.is_empty())
    }
}

/// The output shows only the size of the value, because the value may contain personal data.
impl fmt::Debug for StoredValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "StoredValue({} bytes)",
            self.json().unwrap_or_default().len()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(fingerprint: &str) -> OnceCall {
        let call = OnceCall::new(Duration::from_secs(60), "pay");
        if !fingerprint.is_empty() {
            call.set_fingerprint(fingerprint);
        }
        call
    }

    fn stored(fingerprint: &str, json: &[u8]) -> Arc<[u8]> {
        let call = call(fingerprint);
        call.succeed(Some(json.to_vec()), Moment::ZERO + call.keep());
        call.result(Moment::ZERO).unwrap().text
    }

    #[test]
    fn a_value_is_read_by_calls_with_the_same_fingerprint() {
        for (first, second, same) in [
            ("", "", true),
            ("100:ACME", "100:ACME", true),
            ("100:ACME", "200:ACME", false),
            ("100:ACME", "", true),
            ("", "100:ACME", true),
        ] {
            let value = call(second).value_of(stored(first, b"[\"a\\n\"]"));
            assert_eq!(value.is_ok(), same, "{first} {second}");
            if let Ok(value) = value {
                assert_eq!(value.json(), Some(&b"[\"a\\n\"]"[..]));
            }
        }
    }

    #[test]
    fn functions_do_not_share_results() {
        let value = |function| {
            let call = OnceCall::new(Duration::from_secs(60), function);
            call.value_of(stored("", b"1")).map(|_| ())
        };
        assert_eq!(value("cancel"), Err(Mismatch::Function("pay".to_owned())));
        assert_eq!(value("pay"), Ok(()));
        assert_eq!(value(""), Ok(()), "without the attribute");
    }

    #[test]
    fn a_value_that_is_too_large_is_stored_as_a_success() {
        let text = stored("x", &vec![b'1'; LARGEST_VALUE + 1]);
        assert_eq!(call("x").value_of(text).unwrap().json(), None);
        let text = stored("x", &vec![b'1'; LARGEST_VALUE]);
        assert!(call("x").value_of(text).unwrap().json().is_some());
    }
}
