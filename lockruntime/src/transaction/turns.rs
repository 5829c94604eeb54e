//! Transactions of one holder take turns (invariant 6), and no transaction begins inside another one.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};

use tokio::sync::OwnedMutexGuard;
use tokio::task;

use crate::error::LockError;
use crate::guard::HeldLock;
use crate::key::LockKey;
use crate::options::{Mode, Sharing};
use crate::os::mutex::lock;
use crate::token::OwnerToken;
use crate::{os::clock, telemetry};

type Turn = Arc<tokio::sync::Mutex<()>>;

/// The acquisitions for which a transaction runs or waits. They are kept here, so that locks without transactions don't pay for them.
static TURNS: Mutex<BTreeMap<OwnerToken, Turn>> = Mutex::new(BTreeMap::new());

tokio::task_local! {
    /// The task whose transaction's function is being polled. That function can poll other tasks, with a `LocalSet`.
    static INSIDE: Option<task::Id>;
}

/// The turns of all keys of one transaction. Dropping it ends them.
pub(super) struct Turns {
    owners: Vec<OwnerToken>,
    taken: Vec<OwnedMutexGuard<()>>,
}

impl Turns {
    pub(super) async fn wait(held: &HeldLock) -> Self {
        let mut owners: Vec<_> = held.keys().map(|key| key.acquisition.ticket).collect();
        // in one order, so that two transactions don't wait for each other
        owners.sort_unstable();
        owners.dedup();
        let mut turns = Self {
            owners: owners.clone(),
            taken: Vec::new(),
        };
        for owner in owners {
            let turn = Arc::clone(lock(&TURNS).entry(owner).or_default());
            let mut waits = pin!(turn.lock_owned());
            let spec = &held.first().acquisition.spec;
            turns
                .taken
                .push(match clock::within(spec.lease, &mut waits).await {
                    Some(turn) => turn,
                    None => {
                        telemetry::advise(&format!(
                            "a transaction under lock {:?} has waited a full lease for another \
                             transaction of the same holder. If the other one spawned this call \
                             and is awaiting it, they are deadlocked: pass `tx` down instead",
                            spec.key.logged().to_string()
                        ));
                        waits.await
                    }
                });
        }
        turns
    }
}

impl Drop for Turns {
    fn drop(&mut self) {
        self.taken.clear();
        let mut all = lock(&TURNS);
        for owner in &self.owners {
            if (all.get(owner)).is_some_and(|turn| Arc::strong_count(turn) == 1) {
                all.remove(owner);
            }
        }
    }
}

/// Runs the function of a transaction.
pub(super) async fn inside<F: Future>(function: F) -> F::Output {
    let mut function = pin!(function);
    poll_fn(|context| INSIDE.sync_scope(task::try_id(), || function.as_mut().poll(context))).await
}

/// Refuses a transaction if the function of another one awaits the caller.
pub(super) fn check_outside(key: &LockKey, mode: Mode) -> Result<(), LockError> {
    if INSIDE.try_with(|owner| *owner == task::try_id()) != Ok(true) {
        return Ok(());
    }
    Err(LockError::SelfDeadlock {
        key: key.clone(),
        mode,
        held: Sharing::Alone,
        requested: Sharing::Alone,
        in_transaction: true,
    })
}
