//! What a mark remembers of its attempt, and which calls it refuses.
//!
//! A mark's *header* has the format of a result without a value, so `resolve` only has to fill the
//! value in. The header of `IdempotencyKeys` already has a value, which describes its request more
//! exactly than the fingerprint does.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::SystemTime;

use super::OnceCall;
use super::format::{self, Parts, StoredValue, differ};
use crate::options::OnInterrupted;
use crate::os::clock;
use crate::os::mutex::lock;

/// What a [mark](crate::backend#marks) remembers of its attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MarkLabel {
    /// Names the function and its request. It is never empty. A backend stores these bytes and
    /// returns them unchanged.
    pub header: Option<Arc<[u8]>>,
    /// When the attempt started, by its process's clock. A backend may round it to milliseconds.
    pub started: Option<SystemTime>,
}

/// What one call knows about its own mark, and about those of earlier attempts.
#[derive(Debug, Default)]
pub(super) struct Marks {
    /// Replaces the call's own label, if its mark stands for an attempt that was made elsewhere.
    given: OnceLock<MarkLabel>,
    /// The value in the call's own header.
    request: OnceLock<Vec<u8>>,
    found: Mutex<Option<FoundMark>>,
}

/// The backend had the mark of an earlier attempt when this call got the lock.
#[derive(Debug)]
struct FoundMark {
    header: Option<Arc<[u8]>>,
}

/// Why a mark keeps a function from starting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Interrupted,
    OtherRequest,
}

impl OnceCall {
    /// Gives the call's mark this label.
    pub(crate) fn set_label(&self, label: MarkLabel) {
        self.marks.given.get_or_init(|| label);
    }

    pub(crate) fn has_given_label(&self) -> bool {
        self.marks.given.get().is_some()
    }

    /// Makes marks compare this JSON instead of the fingerprint. It becomes the value of a mark
    /// that is resolved without one.
    pub(crate) fn set_request(&self, json: &[u8]) {
        self.marks.request.get_or_init(|| json.to_vec());
    }

    fn request(&self) -> &[u8] {
        self.marks.request.get().map_or(&[], Vec::as_slice)
    }

    /// The label for an acquire request that is sent now.
    pub(crate) fn own_label(&self) -> MarkLabel {
        if let Some(label) = self.marks.given.get() {
            return label.clone();
        }
        let header = || self.text(Some(self.request().to_vec()));
        let running = self.begun.get().map(|begun| clock::now().since(*begun));
        MarkLabel {
            header: self.options.on_interrupted.is_some().then(header),
            started: clock::wall_time().checked_sub(running.unwrap_or_default()),
        }
    }

    /// The label that the call's mark has in the backend, where it inherits an earlier header.
    ///
    /// A copied mark keeps its own if the earlier ones have none, or any request could run at it.
    pub(crate) fn kept_label(&self) -> MarkLabel {
        let mut label = self.own_label();
        if let Some(found) = &*lock(&self.marks.found)
            && (found.header.is_some() || !self.has_given_label())
        {
            label.header.clone_from(&found.header);
        }
        label
    }

    /// The backend has given this call the lock, and has said whether an earlier attempt was
    /// interrupted.
    pub(crate) fn granted(&self, found_mark: bool, header: Option<Arc<[u8]>>) {
        *lock(&self.marks.found) = found_mark.then_some(FoundMark { header });
    }

    pub(crate) fn found_mark(&self) -> bool {
        lock(&self.marks.found).is_some()
    }

    fn found_header(&self) -> Option<Arc<[u8]>> {
        lock(&self.marks.found).as_ref()?.header.clone()
    }

    /// Why the function must not begin, because of an earlier attempt.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        match self.options.on_interrupted? {
            OnInterrupted::Refuse => self.found_mark().then_some(Refusal::Interrupted),
            OnInterrupted::Run => {
                let header = self.found_header()?;
                self.is_other_request(&header)
                    .then_some(Refusal::OtherRequest)
            }
        }
    }

    /// The function's name doesn't count, because a renamed function must still finish its work.
    fn is_other_request(&self, header: &[u8]) -> bool {
        let theirs = Parts::of(header);
        if theirs.json.is_empty() || self.request().is_empty() {
            differ(theirs.fingerprint, self.fingerprint())
        } else {
            theirs.json != self.request()
        }
    }

    /// The result that settles the mark that this call has found. It belongs to that mark's
    /// request, which is unknown if the mark has no header.
    pub(crate) fn text_for_mark(&self, json: Option<Vec<u8>>) -> Arc<[u8]> {
        let json = json.filter(|json| json.len() <= self.options.largest_value);
        let header = self.found_header().filter(|it| format::has_header(it));
        match (header, json) {
            (Some(header), Some(json)) => StoredValue::of(header).with_json(&json),
            (Some(header), None) => header,
            (None, json) => format::write_for_unknown_request(json.as_deref()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::stored::{Function, Mismatch, OnceOptions};

    const RUN: Option<OnInterrupted> = Some(OnInterrupted::Run);
    const REFUSE: Option<OnInterrupted> = Some(OnInterrupted::Refuse);

    fn call(function: &'static str, amount: &str, choice: Option<OnInterrupted>) -> OnceCall {
        let call = OnceCall::new(OnceOptions {
            function: Function::named(function),
            on_interrupted: choice,
            ..OnceOptions::new(Duration::from_secs(60))
        });
        if !amount.is_empty() {
            call.set_fingerprint(amount, "");
        }
        call
    }

    fn after(first: &OnceCall, second: OnceCall) -> OnceCall {
        second.granted(true, first.own_label().header);
        second
    }

    #[test]
    fn only_run_with_another_fingerprint_is_another_request() {
        for (marked, function, amount, choice, refusal) in [
            ("100", "pay", "100", RUN, None),
            ("100", "pay", "200", RUN, Some(Refusal::OtherRequest)),
            ("100", "renamed", "100", RUN, None),
            ("100", "renamed", "200", RUN, Some(Refusal::OtherRequest)),
            ("100", "pay", "", RUN, None),
            ("", "pay", "200", RUN, None),
            ("100", "pay", "100", REFUSE, Some(Refusal::Interrupted)),
            ("100", "pay", "200", REFUSE, Some(Refusal::Interrupted)),
        ] {
            let retry = after(&call("pay", marked, RUN), call(function, amount, choice));
            assert_eq!(retry.refusal(), refusal, "{marked} {function} {amount}");
        }
    }

    #[test]
    fn a_transaction_without_on_interrupted_neither_writes_nor_compares_a_header() {
        let corrected = after(&call("pay", "100", RUN), call("pay", "200", None));
        assert_eq!(corrected.refusal(), None);
        let later = after(&call("pay", "100", None), call("pay", "200", RUN));
        assert_eq!(later.refusal(), None);
        assert_eq!(later.kept_label().header, None);
    }

    #[test]
    fn a_resolved_mark_is_the_result_that_its_attempt_would_have_stored() {
        let first = call("Payment::pay", "100", REFUSE);
        let resolver = after(&first, call("", "", None));
        let value = || Some(b"7".to_vec());
        assert_eq!(resolver.text_for_mark(value()), first.text(value()));

        let bare = resolver.text_for_mark(None);
        assert_eq!(first.value_of(Arc::clone(&bare)).unwrap().json(), None);
        let other = call("Payment::pay", "200", REFUSE).value_of(bare);
        assert_eq!(other.unwrap_err(), Mismatch::Fingerprint);
    }
}
