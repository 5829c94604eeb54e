//! One call with `once`: how far its function has come, and its result. [`mod@format`] has the bytes
//! of that result.

#[cfg(feature = "testing")]
pub(crate) mod changes;
mod effects;
mod format;
mod function;
mod json_text;
pub(crate) mod leaves_mark;
mod lossless;
mod mark_label;
#[cfg(feature = "testing")]
mod recorded;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::options::OnInterrupted;
use crate::os::clock::Moment;
use effects::Effects;
pub use format::FingerprintMatch;
pub(crate) use format::{Mismatch, StoredValue, is_claim, write_job_status};
#[cfg(feature = "cli")]
pub(crate) use format::{are_same_request, are_same_result, write_for_unknown_request};
pub(crate) use function::Function;
use leaves_mark::{Failure, Progress, Reason};
pub(crate) use lossless::{keeps_all, restore_layout};
pub use mark_label::MarkLabel;
use mark_label::Marks;
pub(crate) use mark_label::Refusal;
#[cfg(feature = "testing")]
pub(crate) use recorded::RecordedHeader;

/// The largest value that is stored, in bytes of JSON.
pub(crate) const LARGEST_VALUE: usize = 256 * 1_024;
/// A result of more bytes than this is large. It can delay the requests behind it, and a storage may refuse it.
pub(crate) const LARGE_RESULT: usize = 8 * 1_024;
/// The TTL of `once = "forever"`, which is 100 years. The macro has the same constant.
pub(crate) const FOREVER: Duration = Duration::from_hours(36_525 * 24);

/// Who makes a call with `once`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// A user's function, through the attribute or a builder.
    Function,
    /// A middleware's call of a handler. That it has begun says nothing about the handler's work.
    Middleware,
    /// A period of `every`.
    Period,
    /// `resolve`, `copy` or `record`, whose call only exists for what its release stores.
    Operator,
}

impl CallKind {
    /// Whether `start_effect` counts for the call. The other kinds' marks protect nothing.
    pub(crate) fn takes_effects(self) -> bool {
        matches!(self, Self::Function | Self::Middleware)
    }
}

/// What the caller has set for a call with `once`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OnceOptions {
    /// How long a result or a mark is kept after the lock was acquired.
    pub(crate) keep: Duration,
    pub(crate) function: Function,
    /// Only a transaction can leave this out. Its work rolls back, so its mark binds no retry.
    pub(crate) on_interrupted: Option<OnInterrupted>,
    /// The attempt starts an effect before its function does anything.
    pub(crate) starts_effect: bool,
    pub(crate) largest_value: usize,
    pub(crate) kind: CallKind,
    /// The lock's storage gets the result. With `transaction`, usually only the database does.
    pub(crate) stores_with_lock: bool,
}

impl OnceOptions {
    pub(crate) fn new(keep: Duration) -> Self {
        Self {
            keep: keep.min(FOREVER),
            function: Function::default(),
            on_interrupted: None,
            starts_effect: false,
            largest_value: LARGEST_VALUE,
            kind: CallKind::Function,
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
    pub(crate) fn set_fingerprint(&self, text: &str, extras: &str) {
        let hash = crate::fingerprint::hash(text, extras);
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
        leaves_mark::decide(self.progress())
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
        let json = json.filter(|json| json.len() <= self.options.largest_value);
        format::write(self.options.function, self.fingerprint(), json.as_deref())
    }

    /// The claim that `transaction` writes after its function has ended the transaction.
    #[cfg(feature = "transaction")]
    pub(crate) fn claim_text(&self) -> Arc<[u8]> {
        format::write_claim(self.options.function, self.fingerprint())
    }

    /// How the attempt has ended, if the function is over.
    pub(crate) fn end(&self) -> AttemptEnd {
        match self.progress() {
            Progress::Succeeded => AttemptEnd::Succeeded,
            progress if leaves_mark::decide(progress).is_some() => AttemptEnd::Interrupted,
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
        // A copy has another header than this call would write, and must keep its fingerprint.
        let text = match self.result.get() {
            Some(Some(text)) => format::without_value(text),
            Some(None) | None => self.text(None),
        };
        self.kept(text, now)
    }

    /// This result, for the rest of its time.
    pub(crate) fn kept(&self, text: Arc<[u8]>, now: Moment) -> StoredResult {
        let keep = (self.kept_until(now).since(now)).max(Duration::from_millis(1));
        StoredResult { text, keep }
    }

    /// The value of an earlier call.
    pub(crate) fn value_of(&self, text: Arc<[u8]>) -> Result<StoredValue, Mismatch> {
        let mut value = StoredValue::for_call(text, self.options.function, self.fingerprint())?;
        value.is_replaceable &= self.options.stores_with_lock && !self.is_middleware();
        Ok(value)
    }

    pub(crate) fn is_middleware(&self) -> bool {
        self.options.kind == CallKind::Middleware
    }

    /// Whether a job has found the result of a user's call, or a user's call that of a job. Names
    /// alone miss the calls without the attribute, which have none.
    pub(crate) fn is_job_mixed_up(&self, result: &[u8]) -> bool {
        let is_of_job = format::has_bare_header(result, Function::JOB.name);
        match self.options.kind {
            CallKind::Function | CallKind::Middleware => is_of_job,
            // A stored period can also have neither a name nor a fingerprint, or be an operator's.
            CallKind::Period => {
                !is_of_job
                    && !format::has_bare_header(result, "")
                    && !format::has_unknown_request(result)
            }
            CallKind::Operator => false,
        }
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
            call.set_fingerprint(fingerprint, "");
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
    fn a_result_that_loses_its_value_keeps_its_header() {
        let recorded = format::write_for_unknown_request(Some(b"1"));
        for (text, mismatch) in [
            (recorded, Mismatch::UnknownRequest),
            (stored("100", b"1"), Mismatch::Fingerprint),
        ] {
            let operator = call_of("");
            let copy = StoredResult::new(&text, FOREVER);
            operator.succeed_elsewhere(Some(copy), Moment::ZERO);
            let bare = operator.result_without_value(Moment::ZERO).text;
            assert_eq!(call("").value_of(Arc::clone(&bare)).unwrap().json(), None);
            assert_eq!(call("200").value_of(bare).unwrap_err(), mismatch);
        }
    }

    #[test]
    fn a_job_takes_a_recorded_result_for_its_period() {
        let period = OnceCall::new(OnceOptions {
            function: Function::JOB,
            kind: CallKind::Period,
            ..OnceOptions::new(FOREVER)
        });
        let recorded = format::write_for_unknown_request(Some(b"null"));
        assert!(!period.is_job_mixed_up(&recorded));
        assert!(period.value_of(recorded).is_ok());
        assert!(period.is_job_mixed_up(&stored("100", b"null")));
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
