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
//! A nested call can be dropped at any point, because it has nothing in the storage: [`WaitingCall`](turns::WaitingCall) removes its wait, and
//! [`NestedPermit`] ends its turn.

mod callers;
mod cut_off;
mod deadlock;
mod dropped_work;
mod turns;

use std::cell::RefCell;
use std::future::poll_fn;
use std::mem::{DropGuard, ManuallyDrop};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::{Either, select};
use tokio::sync::RwLock;
use tokio::task;

use crate::acquisition::CallSpec;
use crate::error::{LockError, LossReason};
use crate::guard::{HeldLock, KeyHold};
use crate::options::{Mode, Sharing};
use crate::os::clock::{self, Moment};
use crate::token::FencingToken;
use crate::watchdog::Watchdog;
pub(crate) use callers::{as_part, failed, interrupted, is_inner, marked_calls, marked_layers};
#[cfg(feature = "transaction")]
pub(crate) use callers::{note_error, run_within, within_chain};
#[cfg(feature = "transaction")]
pub(crate) use cut_off::set_preparing;
pub(crate) use deadlock::warn_of_deadlock;
pub(crate) use dropped_work::{BRIEFLY, DroppedWork, explain, leave_behind};
pub(crate) use turns::NestedPermit;
use turns::{TurnGuard, Turns};

/// The running function, and the id of its task. A function can poll other tasks, with `block_on`
/// or a `LocalSet`. Those tasks see this value too, but their calls aren't nested.
type Chain = Option<(Option<task::Id>, Arc<ChainEntry>)>;

thread_local! {
    /// Only set during [`ChainEntry::run`], so it needs no destructor. With one, as in tokio's
    /// `task_local!`, it would be gone in an exit handler, where `blocking_run` needs it.
    static CHAIN: ManuallyDrop<RefCell<Chain>> = const { ManuallyDrop::new(RefCell::new(None)) };
}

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
    /// What dropped parts of the function have left behind.
    dropped_work: Mutex<Vec<Arc<dyn DroppedWork>>>,
    /// The end of the lock no longer stops the function, see [`never_stop`].
    never_stops: AtomicBool,
    /// The log says why the function was cut off, so the functions inside it add no line.
    is_logged: AtomicBool,
    /// The user's function hasn't started: the call is still opening its transaction, or was
    /// stopped before its first poll.
    is_preparing: AtomicBool,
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
            dropped_work: Mutex::default(),
            never_stops: AtomicBool::new(false),
            is_logged: AtomicBool::new(false),
            is_preparing: AtomicBool::new(false),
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

    /// The entry by which this function holds `record`. `None` if the function doesn't hold that record, holds it through another
    /// manager's watchdog, or is a nested function that has ended.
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

    /// Whether the end of a lock stops the function.
    pub(crate) fn may_stop(&self) -> bool {
        !self.never_stops.load(Ordering::Relaxed)
    }

    /// Whether a lost lock, a limit or a shutdown would stop the user's function at its next poll.
    #[cold]
    pub(crate) fn is_due_to_stop(&self) -> bool {
        let now = clock::now();
        let mut reasons = self.keys().filter_map(|key| key.stops(now));
        self.may_stop()
            && !self.is_preparing.load(Ordering::Relaxed)
            && reasons.any(|reason| reason != LossReason::Released)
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
        let own = Some((task::try_id(), Arc::clone(self)));
        let outer = CHAIN.with(|chain| chain.replace(own));
        // The outer function is the running one again afterwards, also after a panic.
        let _restore = DropGuard::new(outer, |outer| {
            drop(CHAIN.with(|chain| chain.replace(outer)))
        });
        run()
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
        let mut under: Vec<_> = taken.iter().map(|permit| permit.id).collect();
        for function in entries() {
            let others = function.others.iter().filter_map(|entry| entry.permit);
            under.extend(function.permit.into_iter().chain(others));
        }
        let _waiting = self
            .turns()
            .wait(self.turn(), under)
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
    let (owner, entry) = CHAIN.with(|chain| chain.borrow().clone())?;
    (owner == task::try_id()).then_some(entry)
}

/// The functions of this call chain, from the innermost one.
fn entries() -> impl Iterator<Item = Arc<ChainEntry>> {
    std::iter::successors(innermost(), |entry| entry.outer.clone())
}

/// Returns the running function's lock, or the innermost one if calls are nested.
///
/// Returns `None` outside a locked function, including in tasks that the function has spawned.
///
/// ```
/// # async fn example() -> Result<(), lockruntime::LockError> {
/// let locks = lockruntime::LockManager::memory();
/// let token = locks
///     .lock("boleto:42")
///     .run(async || lockruntime::current().map(|lock| lock.fencing_token()))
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

/// Lets the running function end even if its lock ends first. This is for a function of the library that only waits for an outcome any more.
pub(crate) fn never_stop() {
    if let Some(function) = innermost() {
        function.never_stops.store(true, Ordering::Relaxed);
    }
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
