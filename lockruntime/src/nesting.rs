//! Nested calls: a call inside a function that holds its key runs under that lock, without a request.
//!
//! A call chain consists of the calls that a function awaits itself. A task that it spawns has its own call chain, and competes for the
//! lock like any other caller.
//!
//! ```text
//!            its turn                  the function returns, or is stopped
//! waiting -------------> running ----------------------------------------> ended: the next call gets the turn
//!    |
//!    +--> refused: `wait` is over, reject mode, or it would wait for itself
//! ```
//!
//! # Invariants
//!
//! 1. **Nested calls take turns.** A function can start several calls for its key at once, in a `join!`. One of them runs at a time, or
//!    several readers.
//! 2. **A nested function doesn't outlive the functions around it that hold its key.** Its future may be returned or spawned. It is not
//!    polled again after one of those functions has ended, or after the lock has ended, whatever `on_lost` says.
//! 3. **Turns never deadlock.** Two nested calls could have one key each and wait for the other's key. So every wait is registered at the
//!    outermost call, and a wait that would close a circle is refused.
//! 4. **A stolen job isn't nested.** While a function waits for rayon, rayon runs other jobs on its thread, and they see its call chain. So
//!    on rayon's workers a function is polled with a new waker, and a call is only nested if it has that waker or asks for re-entry.
//!
//! A nested call can be dropped at any point, because it has nothing in the storage: [`WaitingCall`] removes its wait, and
//! [`NestedPermit`] ends its turn.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::{Either, select};
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use tokio::task;

use crate::acquisition::CallSpec;
use crate::clock::{self, Moment};
use crate::error::{LockError, LossReason};
use crate::guard::{HeldLock, KeyHold};
use crate::key::LockKey;
use crate::mutex::lock;
use crate::options::{Mode, Sharing};
use crate::run_to_end;
use crate::token::FencingToken;
use crate::watchdog::Watchdog;

tokio::task_local! {
    /// The running function, and the id of its task. A function can poll other tasks, with `block_on` or a `LocalSet`. Those tasks see this
    /// value too, but their calls aren't nested.
    static CHAIN: (Option<task::Id>, Arc<ChainEntry>);
    /// The function that has made this future, see [`as_part`]. Calls of the future aren't nested in it.
    static PART_OF: Weak<ChainEntry>;
}

/// How deep locked calls can be nested. Each level takes a part of the stack, and this many fit into the 2 MiB of a thread.
const DEEPEST: u16 = 256;

/// One key of a running function, and the function that called it. The entry of a function's first key stands for the function.
pub(crate) struct ChainEntry {
    /// All keys that the function holds.
    lock: HeldLock,
    /// The key of this entry.
    key: KeyHold,
    watchdog: Watchdog,
    /// How this function shares the key. A reader inside a writer counts as a reader.
    pub(crate) sharing: Sharing,
    /// Locked by the nested call that runs under this key, or by several readers. Most functions have no nested calls.
    turn: OnceLock<Arc<RwLock<()>>>,
    /// The entries of the function's other keys, sorted by record. They have no `others` and no `outer`.
    others: Vec<Arc<Self>>,
    outer: Option<Arc<Self>>,
    /// How many functions are around this one.
    depth: u16,
    /// The same in all entries of a call chain. A single function only gets it with its first nested call.
    turns: OnceLock<Arc<Turns>>,
    /// The permit under which this function runs, if it is a nested one.
    permit: Option<u64>,
    /// On a worker of rayon, the address of the function's waker while it is polled (invariant 4). Else 0.
    waker: AtomicUsize,
}

/// One key of a function that starts.
pub(crate) struct NewEntry {
    pub(crate) key: KeyHold,
    pub(crate) permit: Option<u64>,
}

impl ChainEntry {
    /// The entry for a function that starts with these keys, which are sorted by record.
    pub(crate) fn begin(
        lock: &HeldLock,
        keys: impl IntoIterator<Item = NewEntry>,
        watchdog: &Watchdog,
        sharing: Sharing,
    ) -> Option<Arc<Self>> {
        let entry = |new: NewEntry| Self {
            lock: lock.clone(),
            key: new.key,
            watchdog: watchdog.clone(),
            sharing,
            turn: OnceLock::new(),
            others: Vec::new(),
            outer: None,
            depth: 0,
            turns: OnceLock::new(),
            permit: new.permit,
            waker: AtomicUsize::new(0),
        };
        let mut keys = keys.into_iter();
        let mut first = entry(keys.next()?);
        if let Some(outer) = innermost() {
            first.turns = Arc::clone(outer.turns()).into();
            (first.depth, first.outer) = (outer.depth + 1, Some(outer));
        }
        for key in keys {
            let turns = Arc::clone(first.turns()).into();
            first.others.push(Arc::new(Self {
                turns,
                ..entry(key)
            }));
        }
        Some(Arc::new(first))
    }

    /// This function's entry for a record of this watchdog, unless it is that of a nested function that has ended.
    fn holding(self: &Arc<Self>, watchdog: &Watchdog, record: &str) -> Option<&Arc<Self>> {
        let compare = |entry: &Arc<Self>| (*entry.key.acquisition.spec.record).cmp(record);
        let entry = match compare(self).is_eq() {
            true => self,
            false => self
                .others
                .get(self.others.binary_search_by(compare).ok()?)?,
        };
        (entry.watchdog.is(watchdog) && !entry.key.function_has_ended()).then_some(entry)
    }

    /// All keys that the function holds.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &KeyHold> {
        self.lock.keys()
    }

    /// The token of the first key.
    pub(crate) fn token(&self) -> FencingToken {
        self.lock.fencing_token()
    }

    /// Polls the function once.
    pub(crate) fn poll(
        self: &Arc<Self>,
        context: &mut Context<'_>,
        function: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Poll<()> {
        if rayon_core::current_thread_index().is_none() {
            return self.run(|| function(context));
        }
        // invariant 4: an executor may have one waker for all futures of a thread. Functions that await each other share the new one.
        let given = context.waker();
        let is_own = |outer: &Arc<Self>| outer.is_polled_with(given.data().addr());
        let waker = match self.outer.as_ref().is_some_and(is_own) {
            true => given.clone(),
            false => Arc::new(OwnWaker(given.clone())).into(),
        };
        self.waker.store(waker.data().addr(), Ordering::Relaxed);
        let polled = self.run(|| function(&mut Context::from_waker(&waker)));
        self.waker.store(0, Ordering::Relaxed);
        polled
    }

    /// Runs one poll of the function, or drops it.
    pub(crate) fn run<T>(self: &Arc<Self>, run: impl FnOnce() -> T) -> T {
        CHAIN.sync_scope((task::try_id(), Arc::clone(self)), run)
    }

    /// Waits for the turn of a nested call, which then runs under this lock. `taken`: the turns of its other keys.
    pub(crate) async fn enter(
        self: &Arc<Self>,
        spec: &CallSpec,
        taken: &[NestedPermit],
    ) -> Result<(NestedPermit, KeyHold), LockError> {
        spec.nests_in(self.sharing)?;
        // invariant 4
        if spec.reentrant.is_none() && rayon_core::current_thread_index().is_some() {
            let waker = poll_fn(|context| Poll::Ready(context.waker().data().addr())).await;
            if !self.has_waker(waker) {
                let (key, mode) = (spec.key.clone(), spec.mode);
                return Err(LockError::SharedThread { key, mode });
            }
        }
        // invariant 1
        let turn = match self.try_turn(spec.sharing) {
            Some(turn) => turn,
            None => self.wait_for_turn(spec, taken).await?,
        };
        let key = self.key.for_nested();
        if let Some(reason) = key.stops(clock::now()) {
            return Err(key.ended(reason));
        }
        Ok((self.turns().hold(self.turn(), turn, key.clone()), key))
    }

    /// Whether this entry's function is being polled with this waker. Only called inside of that poll.
    fn has_waker(&self, waker: usize) -> bool {
        let record = &self.key.acquisition.spec.record;
        let function = entries().find(|entry| entry.holding(&self.watchdog, record).is_some());
        function.is_some_and(|function| function.is_polled_with(waker))
    }

    fn is_polled_with(&self, waker: usize) -> bool {
        waker != 0 && self.waker.load(Ordering::Relaxed) == waker
    }

    fn turn(&self) -> &Arc<RwLock<()>> {
        self.turn.get_or_init(Arc::default)
    }

    fn turns(&self) -> &Arc<Turns> {
        self.turns.get_or_init(Arc::default)
    }

    fn try_turn(&self, sharing: Sharing) -> Option<TurnGuard> {
        let turn = Arc::clone(self.turn());
        if sharing == Sharing::Read {
            turn.try_read_owned().ok().map(TurnGuard::Reads)
        } else {
            turn.try_write_owned().ok().map(TurnGuard::Alone)
        }
    }

    async fn wait_for_turn(
        &self,
        spec: &CallSpec,
        taken: &[NestedPermit],
    ) -> Result<TurnGuard, LockError> {
        let (key, mode) = (spec.key.clone(), spec.mode);
        let since = clock::now();
        if mode != Mode::Queue {
            let (remaining, waiting) = (None, None);
            return Err(LockError::Busy {
                key,
                mode,
                remaining,
                waiting,
                inner: false,
            });
        }
        let _waiting = self
            .turns()
            .wait(self.turn(), taken)
            .ok_or_else(|| spec.self_deadlock(self.sharing))?;
        let turn = Arc::clone(self.turn());
        let turn = Box::pin(async {
            if spec.sharing == Sharing::Read {
                TurnGuard::Reads(turn.read_owned().await)
            } else {
                TurnGuard::Alone(turn.write_owned().await)
            }
        });
        let Some(wait) = spec.wait else {
            return Ok(turn.await);
        };
        match select(turn, Box::pin(self.watchdog.sleep(wait))).await {
            Either::Left((turn, _)) => Ok(turn),
            Either::Right(_) => Err(spec.wait_timed_out(clock::now().since(since), None)),
        }
    }
}

/// A waker with an address that no other has.
struct OwnWaker(Waker);

impl Wake for OwnWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake_by_ref();
    }
}

fn innermost() -> Option<Arc<ChainEntry>> {
    let (owner, entry) = CHAIN.try_with(Clone::clone).ok()?;
    (owner == task::try_id()).then_some(entry)
}

/// The functions of this call chain, from the innermost one.
fn entries() -> impl Iterator<Item = Arc<ChainEntry>> {
    std::iter::successors(innermost(), |entry| entry.outer.clone())
}

/// The innermost function of this call chain, or else the running function that has made this future.
fn caller() -> Option<Arc<ChainEntry>> {
    innermost().or_else(|| PART_OF.try_with(Weak::upgrade).ok().flatten())
}

/// That function, and those around it.
fn callers() -> impl Iterator<Item = Arc<ChainEntry>> {
    std::iter::successors(caller(), |entry| entry.outer.clone())
}

/// Makes a future a part of the running function's work, even if it is spawned. It stays one until that function ends.
pub(crate) fn as_part<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let function = caller().as_ref().map(Arc::downgrade);
    PART_OF.scope(function.unwrap_or_default(), future)
}

/// Whether a call that is made now is part of work that has begun. An error if it would be nested too deep.
pub(crate) fn is_inner(key: &LockKey, mode: Mode) -> Result<bool, LockError> {
    match innermost() {
        None => Ok(run_to_end::has_begun()
            || PART_OF
                .try_with(Weak::strong_count)
                .is_ok_and(|count| count > 0)),
        Some(outer) if outer.depth + 1 < DEEPEST => Ok(true),
        Some(_) => Err(LockError::InvalidKey {
            template: key.shown().to_owned(),
            mode,
            reason: format!(
                "locked calls can be nested {DEEPEST} deep at most; use a loop, or lock all keys in one call"
            ),
            misused: true,
        }),
    }
}

/// A call of this call chain ends with this error. Notes in the error whether outer functions have begun, and tells those with `once` if the
/// call was interrupted.
pub(crate) fn failed(mut error: LockError) -> LockError {
    let is_middleware = |entry: Arc<ChainEntry>| {
        (entry.key.acquisition.spec.once.as_ref()).is_some_and(|once| once.options.is_middleware)
    };
    // the error of a rollback says itself that the function has run
    if !error.is_rolled_back() && (run_to_end::has_begun() || !callers().all(is_middleware)) {
        error.set_inner();
    }
    if let LockError::Lost { .. }
    | LockError::HoldCapReached { .. }
    | LockError::CommitUnknown { .. }
    | LockError::ShuttingDown { .. } = error
    {
        interrupted();
    }
    error
}

/// Work of this call chain was interrupted. Its functions with `once` leave a mark, even if they return an error.
pub(crate) fn interrupted() {
    for entry in callers() {
        if let Some(once) = &entry.key.acquisition.spec.once {
            once.interrupt_inside();
        }
    }
}

/// The lock of the running function. If calls are nested, this returns the innermost call's lock. `None` outside of a locked function, and
/// in a task that the function spawned.
///
/// ```
/// # async fn example() -> Result<(), lockruntime::LockError> {
/// let locks = lockruntime::LockManager::memory();
/// let token = locks
///     .lock("boleto:42")
///     .run(async { lockruntime::current().map(|lock| lock.fencing_token()) })
///     .await?;
/// assert!(token.is_some());
/// assert!(lockruntime::current().is_none());
/// # Ok(()) }
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(example()).unwrap();
/// ```
#[must_use]
pub fn current() -> Option<HeldLock> {
    innermost().map(|entry| entry.lock.clone())
}

/// The innermost function of this call chain that holds this key of this manager. A function that has ended, has released the key, or
/// runs on after a loss, doesn't hold it.
pub(crate) fn holder(watchdog: &Watchdog, record: &str) -> Option<Arc<ChainEntry>> {
    let entry = entries().find_map(|function| function.holding(watchdog, record).cloned())?;
    covers(&entry.key, clock::now()).then_some(entry)
}

/// Whether a nested call uses this lock. That includes a lost lock whose function is about to be dropped: the nested call then returns the
/// loss, and must not wait for a lock of its own.
fn covers(key: &KeyHold, now: Moment) -> bool {
    let acquisition = &key.acquisition;
    match acquisition.ended(now) {
        None => true,
        Some(LossReason::Released) => false,
        Some(reason) => !acquisition.spec.runs_on(reason),
    }
}

/// The turn of one nested call. Dropping it ends the turn.
pub(crate) struct NestedPermit {
    pub(crate) id: u64,
    turns: Arc<Turns>,
    key: KeyHold,
    _turn: TurnGuard,
}

#[expect(dead_code, reason = "the guards are there to be dropped")]
enum TurnGuard {
    Reads(OwnedRwLockReadGuard<()>),
    Alone(OwnedRwLockWriteGuard<()>),
}

impl Drop for NestedPermit {
    fn drop(&mut self) {
        // before the next call gets the turn (invariant 2)
        self.key.end_nested();
        lock(&self.turns.0).held.remove(&self.id);
    }
}

/// Which nested calls inside one outermost call have a turn, and which wait for one.
#[derive(Default)]
struct Turns(Mutex<AllTurns>);

#[derive(Default)]
struct AllTurns {
    last: u64,
    /// The id of each permit, and the address of its turn.
    held: BTreeMap<u64, usize>,
    /// Calls that wait: their id, the permits under which they run, and the address of the turn that they wait for.
    waiting: Vec<(u64, Vec<u64>, usize)>,
}

impl AllTurns {
    fn next(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Whether a call that runs under these permits would wait for itself if it waited for the turn `awaited`.
    fn is_deadlock(&self, under: &[u64], awaited: usize, seen: &mut Vec<usize>) -> bool {
        if seen.contains(&awaited) {
            return false;
        }
        seen.push(awaited);
        let holders = self.held.iter().filter(|(_, turn)| **turn == awaited);
        holders.into_iter().any(|(holder, _)| {
            let inside = |(_, permits, _): &&(u64, Vec<u64>, usize)| permits.contains(holder);
            under.contains(holder)
                || (self.waiting.iter().filter(inside))
                    .any(|(_, _, awaited)| self.is_deadlock(under, *awaited, seen))
        })
    }
}

impl Turns {
    fn hold(
        self: &Arc<Self>,
        mutex: &Arc<RwLock<()>>,
        turn: TurnGuard,
        key: KeyHold,
    ) -> NestedPermit {
        let mut all = lock(&self.0);
        let id = all.next();
        all.held.insert(id, Arc::as_ptr(mutex).addr());
        NestedPermit {
            id,
            turns: Arc::clone(self),
            key,
            _turn: turn,
        }
    }

    /// Registers that this call chain waits for a turn; `None` if it would wait for itself.
    fn wait(
        self: &Arc<Self>,
        mutex: &Arc<RwLock<()>>,
        taken: &[NestedPermit],
    ) -> Option<WaitingCall> {
        let mut under: Vec<_> = taken.iter().map(|permit| permit.id).collect();
        for function in entries() {
            let others = function.others.iter().filter_map(|entry| entry.permit);
            under.extend(function.permit.into_iter().chain(others));
        }
        let awaited = Arc::as_ptr(mutex).addr();
        let mut all = lock(&self.0);
        // invariant 3
        if all.is_deadlock(&under, awaited, &mut Vec::new()) {
            return None;
        }
        let id = all.next();
        all.waiting.push((id, under, awaited));
        Some(WaitingCall {
            id,
            turns: Arc::clone(self),
        })
    }
}

struct WaitingCall {
    id: u64,
    turns: Arc<Turns>,
}

impl Drop for WaitingCall {
    fn drop(&mut self) {
        (lock(&self.turns.0).waiting).retain(|(id, ..)| *id != self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_circle_of_any_length_is_found() {
        // three functions, each with a turn of its own (1, 2, 3), of which two wait for the next one's
        let all = AllTurns {
            held: [(1, 10), (2, 20), (3, 30)].into(),
            waiting: vec![(4, vec![1], 20), (5, vec![2], 30)],
            ..AllTurns::default()
        };
        let circle = |under: &[u64], awaited| all.is_deadlock(under, awaited, &mut Vec::new());
        assert!(circle(&[3], 10));
        assert!(circle(&[3], 30), "its own");
        assert!(!circle(&[3], 40), "free");
        assert!(!circle(&[], 10), "it holds nothing");
    }
}
