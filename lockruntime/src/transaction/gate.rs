//! Waits while another transaction has a key's gate, and evicts that transaction. The caller holds no connection meanwhile.

use std::time::Duration;

use futures_util::FutureExt;

use super::driver::Driver;
use super::errors::{Step, StepError};
use super::limits::{in_time, reply_limit};
use super::{Database, request, sql};
use crate::error::LockError;
use crate::guard::{HeldLock, KeyHold};
use crate::options::{Mode, SHORTEST_LEASE};
use crate::os::backoff::Backoff;
use crate::os::clock::{self, Moment};
use crate::schema::row::RowId;
use crate::telemetry::Event;

/// The first pause between two tries. Usually the last holder's rollback is just on its way.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));
/// The longest time before an eviction.
const LONGEST_GRACE: Duration = Duration::from_secs(10);
/// The longest time before a call that settles evicts. The idle transaction is most likely its own, which nobody will end.
const GRACE_TO_SETTLE: Duration = Duration::from_secs(1);
/// After this time, a call asks for how long earlier calls have waited for the same transaction.
const BEFORE_ASKING: Duration = Duration::from_millis(50);

/// One call's wait for its gates.
pub(super) struct GateWait<'a, D: Driver> {
    lock: &'a HeldLock,
    database: &'a Database<D>,
    pauses: Backoff,
    /// `None` before the first wait, and again after an eviction.
    blocked: Option<Blocked>,
}

/// The wait for one gate.
struct Blocked {
    /// The place of its key in the lock.
    place: usize,
    since: Moment,
    /// How long earlier calls have waited for the same transaction, in any process. `None` until the call has asked.
    earlier: Option<Duration>,
}

impl<'a, D: Driver> GateWait<'a, D> {
    pub(super) fn new(lock: &'a HeldLock, database: &'a Database<D>) -> Self {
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
        match (self.is_overdue(place, LONGEST_GRACE), self.database.evicts) {
            (true, true) => self.evict(key, false).await?,
            (true, false) => may_wait(key)?,
            (false, true) => self.add_earlier_waits(key).await,
            (false, false) => {}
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

    /// Calls with a short `max_hold` would otherwise all give up before one of them evicts.
    async fn add_earlier_waits(&mut self, key: &KeyHold) {
        let waited = |blocked: &Blocked| clock::now().since(blocked.since);
        let Some(blocked) = (self.blocked.as_mut())
            .filter(|it| it.earlier.is_none() && waited(it) >= BEFORE_ASKING)
        else {
            return;
        };
        let blocked_for = sql::blocked_for(RowId::of(&key.acquisition.spec.record));
        let asks = request::send::<D, u64>(&self.database.pool, blocked_for);
        // without an answer, only the call's own time counts
        let millis = in_time(reply_limit(self.lock), asks).await.ok().flatten();
        let all = Duration::from_millis(millis.unwrap_or_default());
        blocked.earlier = Some(all.saturating_sub(waited(blocked)));
    }

    /// After a third of the lease, an earlier holder that still runs has noticed its loss.
    fn is_overdue(&mut self, place: usize, longest: Duration) -> bool {
        let now = clock::now();
        let same = self.blocked.take().filter(|blocked| blocked.place == place);
        let blocked = self.blocked.insert(same.unwrap_or(Blocked {
            place,
            since: now,
            earlier: None,
        }));
        let lease = self.lock.first().acquisition.spec.lease;
        now.since(blocked.since) + blocked.earlier.unwrap_or_default() >= (lease / 3).min(longest)
    }

    async fn evict(&mut self, key: &KeyHold, only_idle: bool) -> Result<(), LockError> {
        let (acquisition, pool) = (&key.acquisition, &self.database.pool);
        (self.blocked, self.pauses) = (None, PAUSES);
        // A renewal shows that the other transaction isn't a later holder's. A lease that must not grow can only be checked here.
        if acquisition.spec.watchdog {
            self.lock.extend(SHORTEST_LEASE).await?;
        }
        check_held(self.lock)?;
        let evict = sql::evict(RowId::of(&acquisition.spec.record), only_idle);
        let evicts = request::send::<D, i32>(pool, evict);
        let evicted = match in_time(reply_limit(self.lock), evicts).await {
            Ok(evicted) => evicted,
            Err(error) => {
                let error = request::explain::<D>(pool, StepError::new(Step::Evict, error)).await;
                return Err(acquisition.spec.failed(error));
            }
        };
        if let Some(process) = evicted {
            let lock = acquisition.subject();
            acquisition.emit(&Event::TransactionEvicted { lock, process });
        }
        Ok(())
    }
}

/// The error of a lock that has ended.
pub(super) fn check_held(lock: &HeldLock) -> Result<(), LockError> {
    let ended = |key: &KeyHold| Some(key.ended(key.lost().now_or_never()?));
    lock.keys().find_map(ended).map_or(Ok(()), Err)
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
