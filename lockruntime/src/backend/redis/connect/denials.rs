//! What each sentinel has last denied.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use crate::os::mutex::lock;

/// Each entry has the advice for a denial, and the address of its sentinel.
#[derive(Default)]
pub(crate) struct Denials(Mutex<BTreeSet<(&'static str, Arc<str>)>>);

impl Denials {
    pub(super) fn note(&self, sentinel: &Arc<str>, advice: &'static str, is_denied: bool) {
        let entry = (advice, Arc::clone(sentinel));
        if is_denied {
            lock(&self.0).insert(entry);
        } else {
            lock(&self.0).remove(&entry);
        }
    }

    pub(super) fn forget(&self, sentinel: &Arc<str>) {
        lock(&self.0).retain(|(_, address)| address != sentinel);
    }

    /// Each advice once.
    pub(crate) fn list(&self) -> Vec<&'static str> {
        let mut advice: Vec<_> = lock(&self.0).iter().map(|(advice, _)| *advice).collect();
        advice.dedup();
        advice
    }
}
