//! Counts the payments of the simulation: each run of a function with `once` that doesn't return an error.

use crate::acquisition::Acquisition;
use crate::options::OnInterrupted;
use crate::os::clock::Moment;
use crate::token::OwnerToken;

#[derive(Default)]
pub(super) struct Payments {
    /// The payments since the last stored result, each with a time before which its `once` isn't over.
    unsettled: Vec<(OwnerToken, Moment)>,
    /// How many functions began after such a payment.
    pub(super) repeated: usize,
}

impl Payments {
    /// A call has its lock. Returns whether its function begins.
    pub(super) fn begins(&mut self, call: &Acquisition, is_stored: bool, now: Moment) -> bool {
        let Some(once) = &call.spec.once else {
            return true;
        };
        if once.refusal().is_some() {
            return false;
        }
        // a late result can arrive between the grant and this moment
        assert!(
            !is_stored || once.found_mark(),
            "a function begins while a result is stored"
        );
        self.unsettled.retain(|(_, until)| *until > now);
        if !self.unsettled.is_empty() {
            assert!(once.found_mark(), "a repeated run wasn't told");
            assert_eq!(
                once.options.on_interrupted,
                Some(OnInterrupted::Run),
                "a call that refuses has run again"
            );
            self.repeated += 1;
        }
        once.begin(now);
        (self.unsettled).push((call.ticket, call.since + once.options.keep));
        true
    }

    pub(super) fn declined(&mut self, ticket: OwnerToken) {
        self.unsettled.retain(|(paid_by, _)| *paid_by != ticket);
    }

    pub(super) fn stored(&mut self) {
        self.unsettled.clear();
    }
}
