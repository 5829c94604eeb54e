//! Limits how many requests of one key wait for a window, so that a crowd for one key doesn't make
//! the calls for other keys time out.
//!
//! The rest of the crowd waits in its key's lane, in the order of the calls. A lane only exists
//! while a request has its place in it, and dropping that place leaves the lane.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::os::mutex::lock;

#[derive(Default)]
pub(super) struct Lanes(Mutex<HashMap<Arc<str>, Arc<Semaphore>>>);

/// A request's place in the lane of its key.
pub(super) struct Place<'a> {
    lanes: &'a Lanes,
    record: &'a str,
    lane: Arc<Semaphore>,
}

impl Lanes {
    /// A new lane has room for `width` requests at its front.
    pub(super) fn join<'a>(&'a self, record: &'a Arc<str>, width: usize) -> Place<'a> {
        let mut lanes = lock(&self.0);
        let lane = lanes.entry(Arc::clone(record));
        let lane = lane.or_insert_with(|| Arc::new(Semaphore::new(width)));
        Place {
            lanes: self,
            record,
            lane: Arc::clone(lane),
        }
    }
}

impl Place<'_> {
    /// Waits until this request is at the front, where it stays until the permit is dropped.
    pub(super) async fn reach_front(&self) -> Option<SemaphorePermit<'_>> {
        // the semaphore is never closed
        self.lane.acquire().await.ok()
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut lanes = lock(&self.lanes.0);
        // Only the watchdog's thread has places, so the other reference is the map's.
        if Arc::strong_count(&self.lane) == 2 {
            lanes.remove(self.record);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lane_ends_with_its_last_place() {
        let (lanes, record) = (Lanes::default(), Arc::from("a"));
        let (first, second) = (lanes.join(&record, 1), lanes.join(&record, 1));
        drop(first);
        assert_eq!(lock(&lanes.0).len(), 1);
        drop(second);
        assert!(lock(&lanes.0).is_empty());
    }
}
