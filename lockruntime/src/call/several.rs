//! Locks several keys in one call: all of them or none.
//!
//! The keys are locked one after the other, in the same order in all processes. While a call waits for a key, it only holds keys that come
//! before it in that order. So two calls never wait for each other. When its `wait` is over, the call waits for no key any more. The order
//! doesn't matter then, so it tries the remaining keys many at a time.
//!
//! If a key can't be locked, the call releases the keys that it has. The function only runs with all keys. With `watchdog = false` the
//! leases are renewed until the function starts, but not after that.
//!
//! A call can be dropped at any point: [`Taken`] has a guard for each key so far, and dropping those releases the keys.

use std::collections::{HashMap, HashSet};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use std::{iter, mem};

use futures_util::future::{FutureExt, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::acquisition::CallSpec;
use crate::backend::BoxFuture;
use crate::call::Entered;
use crate::call::admission::{Granted, ListLeases, admit, lock_key};
use crate::call::nesting::{self, ChainEntry, NestedPermit, NewEntry};
use crate::error::LockError;
use crate::guard::{HeldLock, KeyHold, LockGuard};
use crate::key::LockKey;
use crate::options::{Mode, Sharing};
use crate::os::clock;
use crate::watchdog::Watchdog;

/// How many keys one call can name.
pub(crate) const MOST_KEYS: usize = 10_000;
/// A shorter rest of the wait counts as none.
const ONE_TRY: Duration = Duration::from_millis(20);
/// How many keys a call tries at a time after its wait.
const AT_ONCE: usize = 256;

/// The locks of one call with several keys.
pub(crate) struct Several {
    /// All have different records. In the order in which they are locked.
    pub(super) specs: Vec<CallSpec>,
    /// The keys in the order in which the call names them.
    named: Vec<LockKey>,
    sharing: Sharing,
}

impl Several {
    /// `keys` has at least one key. A key that is named twice is locked once.
    pub(crate) fn new(mut specs: Vec<CallSpec>, sharing: Sharing) -> Self {
        let mut seen = HashSet::new();
        let keys = specs.iter().map(|spec| &spec.key);
        let named = keys.filter(|key| seen.insert(*key)).cloned().collect();
        specs.sort_by(|a, b| a.record.cmp(&b.record));
        specs.dedup_by(|a, b| a.record == b.record);
        Self {
            specs,
            named,
            sharing,
        }
    }

    /// The error for calls with `once`.
    pub(crate) fn not_once(&self) -> LockError {
        let first = self.specs.first().expect("there is a key");
        first.not_once(
            "this call locks several keys; keep locking them, and inside that call use `once` \
             with a key that identifies the user and the request",
        )
    }

    /// The key that is locked first, and how many follow.
    pub(crate) fn first(&self) -> (Option<&CallSpec>, usize) {
        (self.specs.first(), self.specs.len().saturating_sub(1))
    }
}

/// The keys that a call has so far.
#[derive(Default)]
struct Taken {
    own: Vec<LockGuard>,
    /// For each of those, completes when its lock is lost.
    losses: FuturesUnordered<BoxFuture<LockError>>,
    /// The turns of keys that the call chain already holds.
    permits: Vec<NestedPermit>,
    nested_spec: Option<Box<CallSpec>>,
    keys: Vec<NewEntry>,
}

impl Taken {
    /// Keeps all keys that were locked, so that they are released together. Returns the error of the first other key.
    fn add(
        &mut self,
        locks: Vec<Result<(KeyHold, LockGuard), LockError>>,
    ) -> Result<(), LockError> {
        let mut outcome = Ok(());
        for lock in locks {
            let added = lock.map(|(key, guard)| {
                self.own.push(guard);
                self.keys.push(NewEntry {
                    key: key.clone(),
                    permit: None,
                });
                (self.losses).push(Box::pin(async move { key.ended(key.lost().await) }));
            });
            outcome = outcome.and(added);
        }
        outcome
    }
}

/// Locks all keys for a function.
pub(crate) async fn enter(watchdog: &Watchdog, several: Several) -> Result<Entered, LockError> {
    let sharing = several.sharing;
    let (lock, guard, taken) = lock_and_admit(watchdog, several, true).await?;
    Ok(Entered {
        chain: ChainEntry::begin(&lock, taken.keys, watchdog, sharing),
        guard,
        permits: taken.permits,
        nested_spec: taken.nested_spec,
    })
}

/// Locks all keys for a guard.
pub(crate) async fn acquire(watchdog: &Watchdog, several: Several) -> Result<LockGuard, LockError> {
    let (lock, guard, _) = lock_and_admit(watchdog, several, false).await?;
    let guard = guard.expect("a guard takes all its keys itself, and there is one at least");
    Ok(guard.arranged(lock))
}

/// Returns the lock of all keys, and one guard for those that no caller holds.
async fn lock_and_admit(
    watchdog: &Watchdog,
    several: Several,
    runs_function: bool,
) -> Result<(HeldLock, Option<LockGuard>, Taken), LockError> {
    let mut leases = ListLeases::start(several.specs.first().expect("there is a key"));
    let mut taken = take(watchdog, several.specs, &mut leases, runs_function).await?;
    taken.losses.clear();
    let mut guard = LockGuard::joined(mem::take(&mut taken.own));
    let lock = arrange(&several.named, &taken.keys, watchdog);
    let granted = Granted::List {
        lock: &lock,
        nested_spec: taken.nested_spec.as_deref(),
        leases: &mut leases,
    };
    admit(watchdog, &mut guard, granted).await?;
    Ok((lock, guard, taken))
}

/// Locks the keys one after the other. Dropping the future releases those that are locked.
async fn take(
    watchdog: &Watchdog,
    specs: Vec<CallSpec>,
    leases: &mut ListLeases,
    runs_function: bool,
) -> Result<Taken, LockError> {
    let ListLeases { began, wait, .. } = *leases;
    let mut taken = Taken::default();
    let mut specs = specs.into_iter().peekable();
    while let Some(mut spec) = specs.next() {
        // all keys share one `wait`
        let left = wait.map(|wait| {
            let left = (began + wait).since(clock::now());
            // when the wait is over, there is one more attempt, with the timeout of a normal request
            if left < ONE_TRY { Duration::ZERO } else { left }
        });
        spec.wait = left;
        // a guard that doesn't wait needs no check here: the storage replies that the key is busy
        let outer = nesting::holder(watchdog, &spec.record)
            .filter(|_| runs_function || spec.mode == Mode::Queue);
        if let Some(outer) = outer {
            let entered = if runs_function {
                let turn = outer.enter(&spec, &taken.permits);
                next(watchdog, turn, (&taken.own, &mut taken.losses), leases).await
            } else {
                Err(spec.self_deadlock(outer.sharing))
            };
            match entered {
                Ok((permit, key)) => {
                    let permit_id = Some(permit.id);
                    taken.permits.push(permit);
                    taken.nested_spec.get_or_insert_with(|| Box::new(spec));
                    taken.keys.push(NewEntry {
                        key,
                        permit: permit_id,
                    });
                }
                Err(error) => return Err(give_up(taken, error, wait).await),
            }
            continue;
        }
        // of two calls that never wait, one gets all keys only if both keep the order
        let has_waited = spec.mode == Mode::Queue && wait >= Some(ONE_TRY);
        let is_over = has_waited && left == Some(Duration::ZERO);
        let is_own = |spec: &CallSpec| is_over && nesting::holder(watchdog, &spec.record).is_none();
        let others = iter::from_fn(|| specs.next_if(is_own));
        let each = iter::once(spec).chain(others).take(AT_ONCE);
        let each = each.map(|spec| {
            let spec = CallSpec {
                wait: left,
                stoppable: runs_function,
                ..spec
            };
            lock(watchdog, Box::new(spec))
        });
        let acquiring = join_all(each).map(Ok);
        let held = (&*taken.own, &mut taken.losses);
        let added = next(watchdog, acquiring, held, leases).await;
        if let Err(error) = added.and_then(|locks| taken.add(locks)) {
            return Err(give_up(taken, error, wait).await);
        }
    }
    Ok(taken)
}

async fn lock(watchdog: &Watchdog, spec: Box<CallSpec>) -> Result<(KeyHold, LockGuard), LockError> {
    let guard = lock_key(watchdog, spec).await?;
    Ok((guard.held_lock().first().clone(), guard))
}

/// Waits for more keys while the others are held.
async fn next<T>(
    watchdog: &Watchdog,
    acquiring: impl Future<Output = Result<T, LockError>>,
    (held, losses): (&[LockGuard], &mut FuturesUnordered<BoxFuture<LockError>>),
    leases: &mut ListLeases,
) -> Result<T, LockError> {
    let mut acquiring = pin!(acquiring);
    let mut renewing = pin!(leases.renew::<()>(watchdog, held));
    poll_fn(|context| {
        if let Poll::Ready(Some(error)) = losses.poll_next_unpin(context) {
            return Poll::Ready(Err(error));
        }
        // this never completes
        let _ = renewing.as_mut().poll(context);
        acquiring.as_mut().poll(context)
    })
    .await
}

/// Releases the keys that were locked. Waits for that if the storage replies.
async fn give_up(taken: Taken, mut error: LockError, wait: Option<Duration>) -> LockError {
    if let (LockError::WaitTimedOut { waited, .. }, Some(wait)) = (&mut error, wait) {
        *waited = wait;
    }
    if let Some(guard) = LockGuard::joined(taken.own)
        && error.is_busy()
    {
        drop(guard.release().await);
    }
    error
}

/// One lock for all keys, in the order in which the call names them.
fn arrange(named: &[LockKey], keys: &[NewEntry], watchdog: &Watchdog) -> HeldLock {
    let by_key: HashMap<&str, &KeyHold> = (keys.iter())
        .map(|new| (new.key.acquisition.spec.key.as_str(), &new.key))
        .collect();
    let find = |key: &LockKey| by_key.get(key.as_str()).copied().cloned();
    HeldLock::of_keys(
        named.iter().filter_map(find).collect(),
        watchdog.downgrade(),
    )
}
