//! The master's replicas, as each sentinel has last listed them.

use std::sync::Mutex;

use super::promotion::{self, Replica, Trust};
use crate::os::mutex::lock;

#[derive(Default)]
pub(crate) struct ReplicaViews(Mutex<Views>);

#[derive(Default)]
struct Views {
    /// The address of the master whose replicas these are.
    master: String,
    lists: Vec<Vec<Replica>>,
    has_majority: bool,
}

impl ReplicaViews {
    /// Takes the `lists` of the sentinels that name this master. Without any, the last ones stay.
    pub(crate) fn learn(&self, master: String, lists: Vec<Vec<Replica>>, has_majority: bool) {
        if lists.is_empty() {
            return self.distrust();
        }
        *lock(&self.0) = Views {
            master,
            lists,
            has_majority,
        };
    }

    /// The lists are out of date, so a replica that was down may have returned.
    pub(crate) fn distrust(&self) {
        lock(&self.0).has_majority = false;
    }

    /// The most confirmations that any sentinel's list needs, because any may lead the failover.
    /// `None` until they have named this master.
    pub(crate) fn count_needed(
        &self,
        master: &str,
        info: &str,
        has_confirmed: bool,
    ) -> Option<usize> {
        let views = lock(&self.0);
        if views.master != master {
            return None;
        }
        let trust = Trust {
            has_majority: views.has_majority,
            has_confirmed,
        };
        let count = |list: &Vec<Replica>| promotion::count_needed_by_sentinel(info, list, trust);
        views.lists.iter().map(count).max()
    }
}
