//! Completes a list with the holders of its shared locks.
//!
//! A backend lists a shared lock as one entry, with the age of its latest holder. That would hide a
//! holder that is stuck, or has stopped renewing.

use std::collections::HashMap;

use futures_util::stream::{self, StreamExt};

use super::explain;
use crate::backend::{Held, Inventory, LockState, RenewalState, Snapshot};
use crate::error::BackendError;
use crate::manager::LockManager;

/// For how many shared locks the holders are read at the same time.
const CONCURRENT_READS: usize = 16;
/// A snapshot has at most this many holders.
const MAX_HOLDERS: usize = 1_000;

/// A list of locks as the tools show it.
#[derive(Debug, Default)]
pub(crate) struct LockList {
    pub(crate) inventory: Inventory,
    /// The holders of each shared lock, by key.
    pub(crate) shared: HashMap<String, Holders>,
}

/// The holders of one shared lock.
#[derive(Debug)]
pub(crate) struct Holders {
    pub(crate) count: usize,
    pub(crate) overdue: usize,
    pub(crate) oldest: Held,
}

impl Holders {
    fn of(snapshot: &Snapshot) -> Option<Self> {
        let holders = || snapshot.held.iter().chain(&snapshot.other_holders);
        let is_overdue =
            |held: &&Held| matches!(held.renewal_state(), RenewalState::Overdue { .. });
        Some(Self {
            count: holders().count(),
            overdue: holders().filter(is_overdue).count(),
            oldest: holders().min_by_key(|held| held.token)?.clone(),
        })
    }

    /// Whether no other holder, which could be older, was left out.
    pub(crate) fn is_complete(&self) -> bool {
        self.count < MAX_HOLDERS
    }
}

impl LockList {
    pub(crate) async fn read(locks: &LockManager, pattern: &str) -> Result<Self, BackendError> {
        let mut inventory = locks.list(pattern).await?;
        let mut keys = Vec::new();
        for lock in &inventory.locks {
            if matches!(&lock.state, LockState::Held(held) if held.is_of_several()) {
                keys.push(lock.key.clone());
            }
        }
        let mut snapshots = stream::iter(keys)
            .map(|key| async move { (locks.listed_snapshot(&key).await, key) })
            .buffered(CONCURRENT_READS);
        let mut shared = HashMap::new();
        while let Some((snapshot, key)) = snapshots.next().await {
            match snapshot {
                Ok(snapshot) => shared.extend(Holders::of(&snapshot).map(|it| (key, it))),
                Err(error) => {
                    inventory.gaps.push(format!(
                        "shared locks may have older holders than it shows: {}",
                        explain(&error)
                    ));
                    // During an outage, each further read would wait for its timeout too.
                    break;
                }
            }
        }
        Ok(Self { inventory, shared })
    }
}
