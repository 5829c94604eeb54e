//! Tells a server whose failure stops locks from a quorum's minority, for the alert rules.

use std::collections::BTreeMap;
use std::sync::Mutex;

use super::{Event, metrics};
use crate::os::mutex::lock;

/// Whether each master of one manager's quorum is up, as `lockruntime_backend_up` has it.
#[derive(Default)]
pub(super) struct Availability(Mutex<BTreeMap<String, bool>>);

impl Availability {
    /// Exports what the event has changed. `backend` is the backend's name, and `majority` is only
    /// used for a quorum.
    pub(super) fn export(&self, backend: &str, majority: usize, event: &Event<'_>) {
        if let Event::Backend {
            address,
            failure,
            is_node: false,
            ..
        } = *event
        {
            metrics::availability(backend, address, failure.is_none());
        } else if let Event::Backend {
            address, failure, ..
        }
        | Event::Node { address, failure } = *event
        {
            let mut masters = lock(&self.0);
            masters.insert(address.to_owned(), failure.is_none());
            let has_majority = masters.values().filter(|is_up| **is_up).count() >= majority;
            for (address, &is_up) in &*masters {
                metrics::availability(backend, address, is_up || has_majority);
            }
        }
    }
}
