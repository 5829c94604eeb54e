//! Remembers which call retries the splits of each key, for the decision in `retry.rs`.
//!
//! All requests run on the watchdog's thread, so nothing changes between reading an entry and the
//! step that follows it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::Quorum;
use super::attempt::Ballot;
use super::retry::Retrier;
use crate::backend::AcquireRequest;
use crate::os::clock::Moment;
use crate::os::mutex::lock;

/// The retrier of each record that has one.
#[derive(Default)]
pub(super) struct Retriers(Mutex<BTreeMap<Arc<str>, Entry>>);

struct Entry {
    ballot: Arc<Ballot>,
    split_retry_deadline: Moment,
    owes_attempt: bool,
}

/// A request's part in the retries of its key. It stops being the retrier when this is dropped.
pub(super) struct RetryRole<'a> {
    quorum: &'a Quorum,
    request: &'a AcquireRequest,
    has_retried: bool,
}

impl<'a> RetryRole<'a> {
    pub(super) fn new(quorum: &'a Quorum, request: &'a AcquireRequest) -> Self {
        Self {
            quorum,
            request,
            has_retried: false,
        }
    }

    pub(super) fn find_retrier(&self) -> Retrier {
        match lock(&self.quorum.retriers.0).get(&self.request.record) {
            None => Retrier::Nobody,
            Some(entry) if self.is_own(entry) => Retrier::ThisCall {
                owes_attempt: entry.owes_attempt,
            },
            Some(entry) => Retrier::OtherCall {
                is_abandoned: self.quorum.has_left(&entry.ballot.request),
                split_retry_deadline: entry.split_retry_deadline,
                until: entry.ballot.until,
            },
        }
    }

    /// Makes this request the retrier, which has lost with `ballot` and is about to try again.
    pub(super) fn retry(&mut self, ballot: Arc<Ballot>, split_retry_deadline: Moment) {
        self.has_retried = true;
        let entry = Entry {
            ballot,
            split_retry_deadline,
            owes_attempt: false,
        };
        lock(&self.quorum.retriers.0).insert(Arc::clone(&self.request.record), entry);
    }

    /// Records that this request is refused because another one retries.
    pub(super) fn leave_to_retrier(&self) {
        if let Some(entry) = lock(&self.quorum.retriers.0).get_mut(&self.request.record) {
            entry.owes_attempt = true;
        }
    }

    fn is_own(&self, entry: &Entry) -> bool {
        entry.ballot.request.ticket == self.request.ticket
    }
}

impl Drop for RetryRole<'_> {
    fn drop(&mut self) {
        if !self.has_retried {
            return;
        }
        let mut retriers = lock(&self.quorum.retriers.0);
        let record = &self.request.record;
        if retriers.get(record).is_some_and(|entry| self.is_own(entry)) {
            retriers.remove(record);
        }
    }
}
