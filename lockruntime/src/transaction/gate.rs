//! Waits while another transaction has a key's gate, and evicts that transaction. The caller holds no connection meanwhile.

use std::time::Duration;

use super::connection::in_time;
use super::statements::{self, RowId};
use super::{Database, failure};
use crate::backoff::Backoff;
use crate::clock::{self, Moment};
use crate::error::LockError;
use crate::guard::{HeldLock, KeyHold};
use crate::options::{Mode, SHORTEST_LEASE};
use crate::telemetry::Event;

/// The first pause between two tries. Usually the last holder's rollback is just on its way.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));
/// The longest time before an eviction.
const LONGEST_GRACE: Duration = Duration::from_secs(10);
/// The longest time before a call that settles evicts. The idle transaction is most likely its own, which nobody will end.
const GRACE_TO_SETTLE: Duration = Duration::from_secs(1);

/// One call's wait for its gates.
pub(super) struct GateWait<'a> {
    lock: &'a HeldLock,
    database: &'a Database,
    pauses: Backoff,
    /// The place of the key that blocks the call, and since when it does, or when the call last evicted.
    blocked: Option<(usize, Moment)>,
}

impl<'a> GateWait<'a> {
    pub(super) fn new(lock: &'a HeldLock, database: &'a Database) -> Self {
        Self {
            lock,
            database,
            pauses: PAUSES,
            blocked: None,
        }
    }

    pub(super) async fn pause(&mut self) {
        clock::sleep(self.pauses.advance()).await;
    }

    /// Waits until the next try to enter is due. `place` is that of the blocked key.
    pub(super) async fn wait(&mut self, place: usize) -> Result<(), LockError> {
        let key = self.lock.keys().nth(place).unwrap_or(self.lock.first());
        if self.is_overdue(place, LONGEST_GRACE) {
            match self.database.evicts {
                true => self.evict(key, false).await?,
                false => may_wait(key)?,
            }
        }
        self.pause().await;
        Ok(())
    }

    /// Waits until the next try to settle is due. A busy transaction isn't evicted, because it may be this call's slow `COMMIT`.
    pub(super) async fn wait_to_settle(&mut self) {
        if self.is_overdue(0, GRACE_TO_SETTLE) && self.database.evicts {
            // without its lock or the right, the call can still learn the outcome when the transaction ends
            drop(self.evict(self.lock.first(), true).await);
        }
        self.pause().await;
    }

    /// After a third of the lease, an earlier holder that still runs has noticed its loss.
    fn is_overdue(&mut self, place: usize, longest: Duration) -> bool {
        let now = clock::now();
        let same = self.blocked.filter(|(blocked, _)| *blocked == place);
        let (_, since) = *self.blocked.insert(same.unwrap_or((place, now)));
        let lease = self.lock.first().acquisition.spec.lease;
        now.since(since) >= (lease / 3).min(longest)
    }

    async fn evict(&mut self, key: &KeyHold, only_idle: bool) -> Result<(), LockError> {
        let (acquisition, pool) = (&key.acquisition, &self.database.pool);
        (self.blocked, self.pauses) = (None, PAUSES);
        // A renewal shows that the other transaction isn't a later holder's. A lease that must not grow can only be checked here.
        if acquisition.spec.watchdog {
            self.lock.extend(SHORTEST_LEASE).await?;
        }
        super::shield::check(self.lock)?;
        let evicted = statements::evict(pool, RowId::of(&acquisition.spec.record), only_idle);
        let evicted = in_time(self.lock, evicted).await;
        let evicted = evicted.map_err(|error| failure::of_eviction(pool, error));
        if let Some(process) = evicted.map_err(|error| acquisition.spec.failed(error))? {
            let lock = acquisition.subject();
            acquisition.emit(&Event::TransactionEvicted { lock, process });
        }
        Ok(())
    }
}

/// Without evictions, the gate counts as part of the lock.
fn may_wait(key: &KeyHold) -> Result<(), LockError> {
    let spec = &key.acquisition.spec;
    if spec.mode != Mode::Queue {
        return Err(LockError::Busy {
            key: spec.key.clone(),
            mode: spec.mode,
            remaining: None,
            waiting: None,
            inner: false,
        });
    }
    let waited = clock::now().since(key.acquisition.since);
    match spec.wait {
        Some(wait) if waited >= wait => Err(spec.wait_timed_out(waited, None)),
        Some(_) | None => Ok(()),
    }
}
