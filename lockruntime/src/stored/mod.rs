//! One call with `once`: how far its function has come, and its result.
//!
//! A result is the function's name, a space, the call's fingerprint, a line break, and the function's value in JSON. If the value is
//! missing, the function has succeeded, but its value couldn't be stored. [`function`] says what follows the value.
//!
//! A *claim* stands in the place of a result, and says that the function has begun. The database writes it as `claim-` and the names of the
//! transaction and the call. If `transaction` has to write it again, it has the function's name and the fingerprint, no value, and a line
//! of blanks. Only that line tells it from a result without a value.

mod effects;
mod function;
mod mark;
pub(crate) mod marking;

use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use sha2::{Digest, Sha256};

use crate::options::OnInterrupted;
use crate::os::clock::Moment;
use effects::Effects;
pub(crate) use function::Function;
pub use mark::MarkLabel;
use mark::Marks;
pub(crate) use mark::Refusal;
use marking::{Failure, Progress, Reason};

/// The largest value that is stored, in bytes of JSON.
pub(crate) const LARGEST_VALUE: usize = 256 * 1_024;
/// A result of more bytes than this is large. It can delay the requests behind it, and a storage may refuse it.
pub(crate) const LARGE_RESULT: usize = 8 * 1_024;
/// How many digits of its hash a fingerprint has.
const FINGERPRINT: usize = 32;
/// The TTL of `once = "forever"`, which is 100 years. The macro has the same constant.
pub(crate) const FOREVER: Duration = Duration::from_secs(36_525 * 24 * 60 * 60);

/// What the caller has set for a call with `once`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OnceOptions {
    /// How long a result or a mark is kept after the lock was acquired.
    pub(crate) keep: Duration,
    pub(crate) function: Function,
    /// Only a transaction can leave this out. Its work rolls back, so its mark binds no retry.
    pub(crate) on_interrupted: Option<OnInterrupted>,
    pub(crate) largest_value: usize,
    /// The function is a middleware's call of a handler. That the middleware has begun says nothing about the handler's work.
    pub(crate) is_middleware: bool,
    /// This is `false` for a period of `every` and for `resolve`, whose marks protect nothing.
    pub(crate) takes_effects: bool,
    /// The lock's storage gets the result. With `transaction`, usually only the database does.
    pub(crate) stores_with_lock: bool,
}

impl OnceOptions {
    pub(crate) fn new(keep: Duration) -> Self {
        Self {
            keep: keep.min(FOREVER),
            function: Function::default(),
            on_interrupted: None,
            largest_value: LARGEST_VALUE,
            is_middleware: false,
            takes_effects: true,
            stores_with_lock: true,
        }
    }
}

/// One call with `once`. Its release tells the storage how the attempt has ended.
#[derive(Debug)]
pub struct OnceCall {
    pub(crate) options: OnceOptions,
    fingerprint: OnceLock<String>,
    /// The call's first arrival number. 0 if it hasn't been in the queue.
    waited_as: AtomicU64,
    marks: Marks,
    /// Set when the function has returned an error.
    failure: OnceLock<Failure>,
    /// A call inside the function was interrupted, so an error of the function may leave work half done.
    interrupted_inside: AtomicBool,
    pub(crate) effects: Effects,
    begun: OnceLock<Moment>,
    /// When the result expires, if it is a copy from another storage.
    copied_until: OnceLock<Moment>,
    /// Set when the function has succeeded. `None` if another storage has the result.
    result: OnceLock<Option<Arc<[u8]>>>,
}

/// A result for the backend to store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredResult {
    /// The result. A backend stores these bytes and returns them unchanged. Only the manager parses them.
    pub text: Arc<[u8]>,
    /// The result's TTL, counted from now.
    pub keep: Duration,
}

impl StoredResult {
    /// Creates a result, for backend tests.
    #[must_use]
    pub fn new(text: &[u8], keep: Duration) -> Self {
        let text = text.into();
        Self { text, keep }
    }
}

/// Whether the text in the place of a result is a claim of `within` or `transaction`. A result has a space after its function's name.
pub(crate) fn is_claim(text: &[u8]) -> bool {
    text.starts_with(b"claim-") && !text.contains(&b' ') || text.ends_with(function::BLANK_LINE)
}

/// How an attempt with `once` finished. See [marks](crate::backend#marks) for what the backend does
/// then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AttemptEnd {
    /// The function has succeeded.
    Succeeded,
    /// The function has returned an error that permits a retry, or never started.
    Failed,
    /// The function started but didn't finish, or failed after it had started an effect.
    Interrupted,
}

impl OnceCall {
    pub(crate) fn new(options: OnceOptions) -> Self {
        Self {
            options,
            fingerprint: OnceLock::new(),
            waited_as: AtomicU64::new(0),
            marks: Marks::default(),
            failure: OnceLock::new(),
            interrupted_inside: AtomicBool::new(false),
            effects: Effects::default(),
            begun: OnceLock::new(),
            copied_until: OnceLock::new(),
            result: OnceLock::new(),
        }
    }

    /// The text that must be the same for all calls of a key. Only its hash is stored.
    pub(crate) fn set_fingerprint(&self, text: &str) {
        let mut hash = const_hex::encode(Sha256::digest(text));
        hash.truncate(FINGERPRINT);
        // there is only one fingerprint for each call
        drop(self.fingerprint.set(hash));
    }

    /// Its hash, which is empty if the call has no fingerprint.
    fn fingerprint(&self) -> &str {
        self.fingerprint.get().map_or("", String::as_str)
    }

    /// The call has joined the queue under this number.
    pub(crate) fn queued(&self, number: u64) {
        if self.waited_as().is_none() {
            self.waited_as.store(number, Ordering::Relaxed);
        }
    }

    pub(crate) fn waited_as(&self) -> Option<u64> {
        Some(self.waited_as.load(Ordering::Relaxed)).filter(|number| *number > 0)
    }

    /// The function begins. From now on, the attempt counts as interrupted until it has ended.
    pub(crate) fn begin(&self, now: Moment) {
        self.begun.get_or_init(|| now);
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.begun.get().is_some()
    }

    /// A call inside the function was interrupted.
    pub(crate) fn interrupt_inside(&self) {
        self.interrupted_inside.store(true, Ordering::SeqCst);
    }

    /// The function has returned an error. Returns why that leaves a mark, if it does.
    pub(crate) fn fail(&self) -> Option<Reason> {
        self.failure.get_or_init(|| Failure {
            on_interrupted: self.options.on_interrupted.unwrap_or(OnInterrupted::Run),
            // This comes first, so that no effect can start while the others are read.
            own_effects: self.effects.close(),
            has_interrupted_inner: self.interrupted_inside.load(Ordering::SeqCst),
            has_unknown_inner: self.effects.has_unknown_inner(),
            handler: self.effects.handler.summarize(),
        });
        marking::decide(self.progress())
    }

    /// The function has succeeded. `json` is its value, if that can be written as JSON.
    pub(crate) fn succeed(&self, json: Option<Vec<u8>>) {
        self.result.get_or_init(|| Some(self.text(json)));
    }

    /// The outcome is known from elsewhere: from a transaction's rows, or from `resolve`. The
    /// release clears the marks, and only stores a result if there is a `copy`.
    pub(crate) fn succeed_elsewhere(&self, copy: Option<StoredResult>, now: Moment) {
        if let Some(copy) = &copy {
            self.copied_until.get_or_init(|| now + copy.keep);
        }
        self.result.get_or_init(|| copy.map(|copy| copy.text));
    }

    /// The result for a function with this value.
    pub(crate) fn text(&self, json: Option<Vec<u8>>) -> Arc<[u8]> {
        let OnceOptions {
            function,
            largest_value,
            ..
        } = self.options;
        let json = json.filter(|json| json.len() <= largest_value);
        let header = [function.name, " ", self.fingerprint(), "\n"];
        let header_size: usize = header.map(str::len).iter().sum();
        let value_size = json.as_ref().map_or(0, Vec::len);
        let mut text = Vec::with_capacity(header_size + value_size + function::BLANK_LINE.len());
        for part in header {
            text.extend(part.as_bytes());
        }
        if let Some(json) = json {
            text.extend(json);
            function.write(&mut text);
        }
        text.into()
    }

    /// The claim that `transaction` writes after its function has ended the transaction.
    #[cfg(feature = "transaction")]
    pub(crate) fn claim_text(&self) -> Arc<[u8]> {
        [&self.text(None)[..], function::BLANK_LINE].concat().into()
    }

    /// How the attempt has ended, if the function is over.
    pub(crate) fn end(&self) -> AttemptEnd {
        match self.progress() {
            Progress::Succeeded => AttemptEnd::Succeeded,
            progress if marking::decide(progress).is_some() => AttemptEnd::Interrupted,
            Progress::NotStarted | Progress::Unfinished | Progress::Failed(_) => AttemptEnd::Failed,
        }
    }

    fn progress(&self) -> Progress {
        if self.result.get().is_some() {
            Progress::Succeeded
        } else if self.has_begun() {
            (self.failure.get().copied()).map_or(Progress::Unfinished, Progress::Failed)
        } else {
            Progress::NotStarted
        }
    }

    /// Until when the result or the mark of this attempt is kept.
    pub(crate) fn kept_until(&self, now: Moment) -> Moment {
        let own = || self.begun.get().copied().unwrap_or(now) + self.options.keep;
        self.copied_until.get().copied().unwrap_or_else(own)
    }

    /// The result for a release at `now`, if there is one.
    pub(crate) fn result(&self, now: Moment) -> Option<StoredResult> {
        Some(self.kept(self.result.get()?.clone()?, now))
    }

    /// The length of the result, if there is one.
    pub(crate) fn result_size(&self) -> Option<usize> {
        Some(self.result.get()?.as_ref()?.len())
    }

    /// The same as [`result`](Self::result), for a storage that doesn't take the value.
    pub(crate) fn result_without_value(&self, now: Moment) -> StoredResult {
        self.kept(self.text(None), now)
    }

    /// This result, for the rest of its time.
    pub(crate) fn kept(&self, text: Arc<[u8]>, now: Moment) -> StoredResult {
        let keep = (self.kept_until(now).since(now)).max(Duration::from_millis(1));
        StoredResult { text, keep }
    }

    /// The value of an earlier call.
    pub(crate) fn value_of(&self, text: Arc<[u8]>) -> Result<StoredValue, Mismatch> {
        let Parts {
            name,
            fingerprint,
            json,
            stored_by,
        } = Parts::of(&text);
        if differ(name, self.options.function.name) {
            let name = String::from_utf8_lossy(name);
            return Err(Mismatch::Function(format!("the function `{name}`")));
        }
        if let Some(other) = self.options.function.namesake(stored_by) {
            return Err(Mismatch::Function(other));
        }
        if differ(fingerprint, self.fingerprint()) {
            return Err(Mismatch::Fingerprint);
        }
        if is_claim(&text) {
            return Err(Mismatch::Claim);
        }
        let is_own = name.is_empty() || name == self.options.function.name.as_bytes();
        Ok(StoredValue {
            is_replaceable: is_own && self.options.stores_with_lock && !self.options.is_middleware,
            text,
            json,
        })
    }
}

/// The parts of a result, or of a mark's header.
struct Parts<'a> {
    name: &'a [u8],
    fingerprint: &'a [u8],
    json: Range<usize>,
    stored_by: Function,
}

impl<'a> Parts<'a> {
    fn of(text: &'a [u8]) -> Self {
        let at = text.iter().position(|byte| *byte == b'\n').unwrap_or(0);
        let head = text.get(..at).unwrap_or_default();
        let mut words = head.splitn(2, |byte| *byte == b' ');
        let (name, fingerprint) = words.next().zip(words.next()).unwrap_or_default();
        let (json, stored_by) = Function::read(text.get(at + 1..).unwrap_or_default());
        Self {
            name,
            fingerprint,
            json: at + 1..at + 1 + json.len(),
            stored_by,
        }
    }
}

/// Compares two names or two fingerprints. One that is empty fits every other.
fn differ(theirs: &[u8], ours: &str) -> bool {
    !theirs.is_empty() && !ours.is_empty() && theirs != ours.as_bytes()
}

/// Why a result isn't one of this call.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Mismatch {
    /// It is the result of the function with this description.
    Function(String),
    Fingerprint,
    /// It is no result, but a claim that has committed.
    Claim,
}

/// The value of an earlier call, in JSON.
#[derive(Clone)]
pub struct StoredValue {
    text: Arc<[u8]>,
    json: Range<usize>,
    /// Whether an error may advise `--replace`: the value is in the backend, and neither the layer
    /// nor a function with another name has stored it.
    pub(crate) is_replaceable: bool,
}

#[cfg(feature = "cli")]
impl StoredValue {
    /// Reads any function's result. `None` if the text is a claim or foreign data.
    pub(crate) fn parse(text: Arc<[u8]>) -> Option<Self> {
        if !text.contains(&b'\n') {
            return None;
        }
        let nameless = OnceCall::new(OnceOptions::new(Duration::ZERO));
        nameless.value_of(text).ok()
    }

    /// The whole result, as the backend stores it.
    pub(crate) fn into_text(self) -> Arc<[u8]> {
        self.text
    }
}

impl StoredValue {
    fn of(text: Arc<[u8]>) -> Self {
        Self {
            json: Parts::of(&text).json,
            text,
            is_replaceable: false,
        }
    }

    /// The result with another value, but the same function and fingerprint.
    pub(crate) fn with_json(&self, json: &[u8]) -> Arc<[u8]> {
        let mut text = self.text.to_vec();
        text.splice(self.json.clone(), json.iter().copied());
        text.into()
    }

    /// `None` if the earlier call succeeded, but its value couldn't be stored.
    pub(crate) fn json(&self) -> Option<&[u8]> {
        (self.text.get(self.json.clone())).filter(|json| !json.is_empty())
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

    fn call_of(function: &'static str) -> OnceCall {
        OnceCall::new(OnceOptions {
            function: Function::named(function),
            ..OnceOptions::new(Duration::from_secs(60))
        })
    }

    fn call(fingerprint: &str) -> OnceCall {
        let call = call_of("Payment::pay");
        if !fingerprint.is_empty() {
            call.set_fingerprint(fingerprint);
        }
        call
    }

    fn stored(fingerprint: &str, json: &[u8]) -> Arc<[u8]> {
        let call = call(fingerprint);
        call.succeed(Some(json.to_vec()));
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
        let value = |function| call_of(function).value_of(stored("", b"1")).map(|_| ());
        let of = |function: &str| Err(Mismatch::Function(function.to_owned()));
        assert_eq!(value("cancel"), of("the function `pay`"));
        assert_eq!(value("Refund::pay"), of("the method `pay` of another type"));
        assert_eq!(value("Payment::pay"), Ok(()));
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
