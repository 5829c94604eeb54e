//! One acquisition of one lock: a single state, from the first request until nothing of it is left in the storage.
//!
//! ```text
//!              acquired                  polled                  left
//!  Acquiring ------------> Granted ----------------> Held -----------------------------+
//!    |    ^                 ^   |                     |                                |
//!    |    | not in the      |   | not polled in time, | lease over, or somebody else   |
//!    |    | queue any more  |   | or cancelled        v has the lock                   v      confirmed, or expired
//!    |    |                 |   |                    Lost ---------- left --------> Leaving -----------------------> Done
//!    +--> Queued -----------+   |                                                      ^
//!  queued   |      handoff      +------------------------------------------------------+
//!           +--- refused, timed out, cancelled (also from Acquiring) ------------------+
//! ```
//!
//! "Left" means that the function has ended, or that the call or its guard was dropped. The drawing omits these transitions:
//!
//! - A call that has nothing in the storage skips `Leaving`, for example after a refusal in reject mode.
//! - `Granted` goes back to `Acquiring` after a reconnect, or if too little of the lease is left to start the function.
//! - A shutdown refuses each call that hasn't reached `Held`. If a running function has made that
//!   call, for another key, it is only refused when the shutdown cancels running functions.
//! - At that moment, or after `max_hold`, a guard goes to `Lost`. For a function, see invariant 8.
//! - If the watchdog's thread panics, `Held` goes to `Lost`, and calls that wait or leave go to `Done`.
//!
//! Everything that happens is an [`Input`]. A [`Step`] changes the state and the deadline under the
//! acquisition's mutex. It does no I/O, reads no clock, and wakes no task, but only notes its
//! [`Effects`]. One function takes all steps and performs their effects: `watchdog/step.rs`.
//!
//! # Invariants
//!
//! 1. **Stopped before replaced.** The function only runs before `deadline`: the moment at which the last confirmed request was *sent*,
//!    plus the lease, minus a margin for clocks that run at different speeds. The server starts to count later, so its lease ends after
//!    `deadline`. `deadline` is an atomic outside the mutex. `LockedCall::poll_function` in `call/run.rs` checks it before each poll.
//!    A function can opt out, with `on_lost = "continue"` or by releasing its lock early.
//! 2. **The release comes last.** While an acquire request has no reply, nothing is released or withdrawn. So the server executes the
//!    withdrawal or release of a ticket after all its acquire requests. A request whose reply was given up is *in doubt*: the server may
//!    still execute it, until a limit that the request contains. The watchdog repeats the withdrawal
//!    after each heartbeat, until the server has executed one after that limit, or until the ticket's
//!    lease and presence are over. A shutdown waits for that too, within its budget.
//! 3. **Only a reply grants the lock.** A handoff message only causes another acquire request. The
//!    reply to this manager's own release grants it too, if it has a token and the number under
//!    which the ticket waits now. Numbers are never reused, so that holds even for a late reply.
//! 4. **A ticket is used once.** If the caller isn't polled in time, its lock is released unused, and the ticket can't be used again.
//!    Otherwise a late copy of that release could free the lock while the function runs. The caller gets a new ticket when it is polled
//!    again.
//! 5. **Renewals never create.** The server compares owner and token, so a late renewal has no effect, and a release needn't wait for it.
//! 6. **A living waiter keeps its place** even if two heartbeats in a row are lost. Heartbeats are in `watchdog/key_queue.rs`, and their
//!    times in [`Timing`].
//! 7. **A lost handoff message costs one heartbeat.** The heartbeat's reply shows that the ticket has left the queue. The ticket then sends
//!    another acquire request, and finds its lock.
//! 8. **Renewed until dropped.** If `max_hold` or a shutdown stops a function, its acquisition stays in `Held`, and the lease is renewed
//!    until the function's locals are dropped. A destructor may block for longer than the lease.
//! 9. **No call overtakes a release.** While a release or withdrawal runs in the background, new calls of this manager for the key wait
//!    for its first reply or failure, and for a lease at most: `Gate` in `watchdog/table.rs`.
//! 10. **Marked before begun.** A function with `once` only begins after an acquire request has set its [mark](crate::backend#marks). So
//!     for such a call a handoff only causes another acquire request. That request also finds the marks of earlier attempts, and a result.
//!     Only the call's own release or withdrawal removes the mark, and only if the function returned or never began.
//! 11. **Renewed until stored.** If a function with `once` has succeeded, its lock is renewed in `Leaving` until the storage has confirmed
//!     the result, for ten leases at most. A release can wait behind thousands of others, and renewals don't wait there: `delivery.rs`.
//! 12. **No call overtakes a result.** Until that confirmation, the manager's other calls with `once` for the key get the result from this
//!     acquisition, even if the storage gives them the lock: `Table::own_result` in `watchdog/table.rs`.
//!     Two connections have no common order, so a direct request looks there before it is sent and
//!     after its grant, and is only granted a new key: `backend/redis/direct/once.rs`.
//! 13. **The whole lease comes first.** A function only starts, and a guard is only returned, after
//!     the backend has confirmed the whole lease. The short reservation of a handoff to another
//!     process, and a quorum's short votes, never carry a function. If the confirmation is older than
//!     [`Timing::oldest_confirmation`], the ticket asks again. A custom backend may grant less than
//!     was requested, and then the first renewal asks for the rest.
//! 14. **Only its own tickets.** A manager never releases the lock of a ticket that it didn't
//!     issue, even if that ticket starts with the manager's id: `watchdog/withdrawn.rs`.
//! 15. **The table follows the state.** A step changes the manager's queues, gates and timers before
//!     it unlocks the state, so no thread can apply or see a later step first. Events, wakers, the
//!     steps of other tickets and requests follow the unlock, and a finished call only leaves the
//!     table after its event. The order of the locks is one acquisition's mutex, and then the table's.
//!     So `Table::own_result`, which reads another acquisition, runs before a step and not in it.
//!
//! # Dropping
//!
//! Each future can be dropped at any `.await`, because its `Drop` takes the next step:
//!
//! | dropped | `Drop` of | effect |
//! |---|---|---|
//! | while it waits for the lock | `WaitingCaller` in `watchdog/caller.rs` | [`Input::Left`]: the ticket is withdrawn in the background (`Step::leave`) |
//! | before the reply to its own request | `DirectRequest` in the same file | the watchdog's thread waits for the reply |
//! | while the function runs | `Run` or `RunInBackground` in `call/run.rs` | the function's locals are dropped, then the guard |
//! | a guard, or its release | `guard::LockGuard` | the release continues in the background |

mod context;
mod delivery;
mod effects;
mod exit_state;
mod in_doubt;
mod lease;
mod leaving;
mod long_wait;
mod renewals;
mod reports;
mod spec;
mod state;
#[cfg(test)]
pub(crate) mod tests;

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::Waker;
use std::time::Duration;

use tokio::runtime::Id;
use tokio::sync::Notify;

use crate::backend::{Patience, ReleaseRequest};
use crate::error::{BackendError, LockError, LossReason};
use crate::options::Mode;
use crate::os::clock::Moment;
use crate::os::identity::Origin;
use crate::os::mutex::{lock, try_lock};
use crate::stored::{AttemptEnd, LARGE_RESULT, MarkLabel, OnceCall, StoredResult};
use crate::telemetry::{CutOff, Event, Stuck, Subject};
use crate::timing::Timing;
use crate::token::{FencingToken, OwnerToken};
pub(crate) use context::ManagerContext;
pub(crate) use effects::{Effects, Input, QueueChange, Request};
pub(crate) use exit_state::ExitState;
pub(crate) use leaving::ReleaseOutcome;
pub(crate) use long_wait::Reminder;
pub(crate) use spec::{CallSpec, FindCommit};
use state::State;
pub(crate) use state::{Step, watchdog_ended};

/// Returns when the reply to an acquire request on the caller's own connection is overdue: `valid`
/// after `sent`. The time is rounded up, so that the watchdog wakes once for many such timers.
fn times_out(sent: Moment, valid: Duration) -> Moment {
    let step = Duration::from_millis(20);
    (sent + valid + (step - Duration::from_nanos(1))).floor(step)
}

/// One acquisition, shared by its caller and the watchdog.
#[derive(Debug)]
pub(crate) struct Acquisition {
    pub(crate) spec: CallSpec,
    /// The name of this acquisition in the storage, and the owner of the lock once it has it.
    pub(crate) ticket: OwnerToken,
    /// When the call began to wait.
    pub(crate) since: Moment,
    /// The tokio runtime that polls the call.
    pub(crate) runtime: Option<Id>,
    /// Why the backend isn't known to keep this call's result, so that its function must not start.
    pub(crate) durability_problem: OnceLock<BackendError>,
    /// Whether the latest call with `on_mark` under this lock has found a mark.
    pub(crate) found_mark: AtomicBool,
    /// The size of a large result that a direct request has found, which saves the watchdog a round trip.
    pub(crate) large_result: OnceLock<NonZeroU32>,
    /// Invariant 1, in nanoseconds of the boot-time clock; 0 while the lock isn't held.
    deadline: AtomicU64,
    state: Mutex<State>,
    /// Notified when the lock was lost, extended or released. The call itself uses the waker in `state`.
    changed: Notify,
    context: Arc<ManagerContext>,
    origin: Origin,
}

/// The result for a caller that waits for its lock.
#[derive(Debug)]
pub(crate) enum AcquirePoll {
    /// The caller holds the lock from now on.
    Held(FencingToken),
    Refused(LockError),
    /// The lock was acquired, but the caller wasn't polled in time. It needs a new acquisition (invariant 4).
    Missed,
}

impl Acquisition {
    pub(crate) fn new(
        spec: CallSpec,
        ticket: OwnerToken,
        since: Moment,
        runtime: Option<Id>,
        context: Arc<ManagerContext>,
    ) -> Self {
        Self {
            spec,
            ticket,
            since,
            runtime,
            durability_problem: OnceLock::new(),
            found_mark: AtomicBool::new(false),
            large_result: OnceLock::new(),
            deadline: AtomicU64::new(0),
            state: Mutex::new(State::new()),
            changed: Notify::new(),
            context,
            origin: Origin::here(),
        }
    }

    /// The timeout of an acquire request. It is longer in reject mode, because there is no second request.
    pub(crate) fn acquire_timeout(&self, timing: &Timing) -> Duration {
        match self.spec.request_mode() {
            Mode::Queue => timing.waiting_request_timeout(self.spec.lease),
            Mode::Reject | Mode::Skip => timing.request_timeout(self.spec.lease),
        }
    }

    /// When an acquire request on the caller's own connection is late. A long `presence_timeout`
    /// must not hide a dead connection.
    pub(crate) fn direct_timeout(&self, timing: &Timing) -> Duration {
        let longest = timing.request_timeout(self.spec.lease);
        self.acquire_timeout(timing).min(longest)
    }

    /// Sets the timer for a request that the caller is about to send itself, and that is late after `valid`. The caller must add it to
    /// the table together with this acquisition.
    pub(crate) fn expect_reply(&mut self, now: Moment, valid: Duration) -> Moment {
        let due = times_out(now, valid);
        let state = self.state.get_mut();
        state.unwrap_or_else(PoisonError::into_inner).timer = due;
        due
    }

    /// Locks the state while `take` makes a step, which must end with [`Step::end`].
    pub(crate) fn lock_step<T>(
        &self,
        (now, timing): (Moment, &Timing),
        effects: &mut Effects,
        take: impl FnOnce(Step<'_>) -> T,
    ) -> T {
        let mut state = lock(&self.state);
        take(Step::new(self, &mut state, (now, timing), effects))
    }

    /// Returns how long to wait for the reply to an acquire request that is sent now, and until
    /// when the backend may execute it. `served` is when the backend last answered another request,
    /// so the time before it doesn't count as an outage.
    pub(crate) fn patience(&self, served: Moment, now: Moment, timing: &Timing) -> Patience {
        let effects = &mut Effects::default();
        self.lock_step((now, timing), effects, |mut step| step.patience(served))
    }

    /// The limits of a release or withdrawal that is sent now.
    pub(crate) fn patience_to_leave(&self, now: Moment) -> Patience {
        lock(&self.state).patience_to_leave(now + self.spec.lease)
    }

    /// Whether the request that was sent at `sent` still has no reply.
    pub(crate) fn awaits(&self, sent: Moment) -> bool {
        lock(&self.state).awaits(sent)
    }

    /// Whether the lock is held at `now`, judged by the local deadline (invariant 1).
    pub(crate) fn is_held(&self, now: Moment) -> bool {
        now < self.deadline()
    }

    /// Until when the lock is held if no further renewal is confirmed. Zero if it isn't held.
    pub(crate) fn deadline(&self) -> Moment {
        if self.is_inherited() {
            return Moment::ZERO;
        }
        Moment::from_nanos(self.deadline.load(Ordering::Acquire))
    }

    fn set_deadline(&self, deadline: Moment) {
        self.deadline.store(deadline.as_nanos(), Ordering::Release);
    }

    /// Whether this process was forked after the acquisition began. The state must not be locked then: if it was locked during the fork,
    /// nobody unlocks it in this process.
    pub(crate) fn is_inherited(&self) -> bool {
        self.origin.is_inherited()
    }

    /// Why the lock is no longer held: it was lost, reached its limit, or was released. `None` while it is held.
    #[inline]
    pub(crate) fn ended(&self, now: Moment) -> Option<LossReason> {
        if self.is_inherited() {
            return Some(LossReason::WatchdogEnded);
        }
        (!self.is_held(now)).then(|| lock(&self.state).loss(&self.spec, now))
    }

    /// With `watchdog = false`, whether the lease has run out. That ends a function with the same
    /// reason as `max_hold`, but the backend frees the key without a release.
    pub(crate) fn is_unrenewed_lease_over(&self, now: Moment) -> bool {
        !self.spec.watchdog && !lock(&self.state).has_lease(now)
    }

    /// Why the function has to be dropped now. `None` if it may run: the lock is held, the function released it early, or `on_lost` allows
    /// it to continue after a loss.
    pub(crate) fn stops(&self, now: Moment) -> Option<LossReason> {
        let reason = self.ended(now)?;
        let runs_on = reason == LossReason::Released || self.spec.runs_on(reason);
        (!runs_on || self.is_inherited()).then_some(reason)
    }

    /// Wakes this task when the lock ends, or at once if it has ended. Stores only one waker, so only the call itself may use it. All
    /// others use [`changed`](Self::changed).
    pub(crate) fn wake_at_end(&self, waker: &Waker, now: Moment) {
        if self.is_inherited() {
            return;
        }
        lock(&self.state).register(waker);
        if self.stops(now).is_some() {
            waker.wake_by_ref();
        }
    }

    /// Waits until `check` returns `Some`. Calls it again after each change of the state.
    pub(crate) async fn changed<T>(&self, check: impl Fn() -> Option<T>) -> T {
        loop {
            // it receives `notify_waiters` from its creation on, so no change after the check is missed
            let changed = self.changed.notified();
            if let Some(found) = check() {
                return found;
            }
            changed.await;
        }
    }

    /// The number of the latest [`Input::Extended`].
    pub(crate) fn latest_extension(&self) -> u64 {
        if self.is_inherited() {
            return 0;
        }
        (lock(&self.state).extensions()).map_or(0, |extensions| extensions.requested)
    }

    /// The result of the extension with this number. `None` while there is none.
    pub(crate) fn extended(&self, number: u64, now: Moment) -> Option<Result<(), LossReason>> {
        match self.ended(now) {
            Some(reason) => Some(Err(reason)),
            None => (lock(&self.state).extensions()?.confirmed >= number).then_some(Ok(())),
        }
    }

    /// Whether the call still needs the lock.
    pub(crate) fn waits(&self) -> bool {
        lock(&self.state).waits()
    }

    /// Whether the ticket waits in the storage's queue, as far as this process knows.
    pub(crate) fn is_queued(&self) -> bool {
        lock(&self.state).is_queued()
    }

    /// What the call has been doing for `warn_after` or longer.
    pub(crate) fn find_stuck(&self, now: Moment, warn_after: Duration) -> Option<Stuck> {
        let (what, _) = lock(&self.state).find_stuck(self, now, warn_after)?;
        Some(what)
    }

    /// Returns each reminder once, for a call that may be in a deadlock.
    pub(crate) fn take_long_wait(&self) -> Option<Reminder> {
        if !self.spec.may_deadlock() {
            return None;
        }
        lock(&self.state).long_wait.take()
    }

    /// Whether the caller has left, and its ticket or lock is still being released.
    pub(crate) fn is_leaving(&self) -> bool {
        lock(&self.state).is_leaving()
    }

    /// Whether the caller has left its lock, and the backend hasn't confirmed the release yet.
    pub(crate) fn is_releasing(&self) -> bool {
        lock(&self.state).is_releasing()
    }

    pub(crate) fn has_needless_mark(&self) -> bool {
        lock(&self.state).has_needless_mark(&self.spec)
    }

    /// Never blocks, because the exiting thread may hold the mutex.
    pub(crate) fn exit_state(&self) -> ExitState {
        try_lock(&self.state).map_or(ExitState::HIDDEN, |state| state.exit_state())
    }

    /// Whether the next acquire request may find that this ticket has the lock: after a lost handoff message, or a lost reply.
    pub(crate) fn may_have_lock(&self) -> bool {
        lock(&self.state).may_have_lock()
    }

    /// The limit of the queue for the next acquire request. It only applies until the ticket has joined the queue. Later, one master of a
    /// quorum may lack the ticket and have a full queue, and that must not end the call.
    pub(crate) fn max_waiters(&self) -> Option<u32> {
        (self.spec.max_waiters).filter(|_| !lock(&self.state).was_queued())
    }

    /// The result of `once` for a release at `now`.
    pub(crate) fn result_to_store(&self, now: Moment) -> Option<StoredResult> {
        self.spec.once.as_ref()?;
        lock(&self.state).result_to_store(&self.spec, now)
    }

    /// Builds the release that the step at `step` has asked for, for whoever sends it at `now`.
    /// Returns `None` if the reply to an earlier request has made it unnecessary.
    pub(crate) fn release_request(
        &self,
        keep: Option<Duration>,
        step: Moment,
        (now, timing): (Moment, &Timing),
    ) -> Option<ReleaseRequest> {
        let spec = &self.spec;
        let state = lock(&self.state);
        if !state.awaits(step) {
            return None;
        }
        let attempt = state.mark_end(spec);
        Some(ReleaseRequest {
            record: Arc::clone(&spec.record),
            ticket: self.ticket,
            sharing: spec.sharing,
            keep,
            result: state.result_to_store(spec, now),
            date: state.date_store(now),
            attempt,
            label: match &spec.once {
                Some(once) if attempt == Some(AttemptEnd::Interrupted) => once.kept_label(),
                Some(_) | None => MarkLabel::default(),
            },
            queued_as: state.was_queued().then(|| spec.holder.clone().into()),
            timeout: timing.request_timeout(spec.lease),
            patience: Patience::default(),
        })
    }

    /// Whether this call's result will probably be large. That goes through the watchdog, and a
    /// call that uses both connections is slower than one that only uses the watchdog's.
    pub(crate) fn expects_large_result(&self) -> bool {
        self.spec.once.is_some() && self.context.has_large_results()
    }

    /// Whether the caller may send its release over a direct connection. With `once`, that only
    /// goes for the first try to store a small result.
    pub(crate) fn may_release_directly(&self) -> bool {
        let is_usual = |once: &OnceCall| {
            let is_small = once.result_size().is_some_and(|size| size <= LARGE_RESULT);
            self.spec.marks && is_small && lock(&self.state).is_in_held()
        };
        self.spec.sharing.is_alone() && self.spec.once.as_deref().is_none_or(is_usual)
    }

    /// The result that the storage hasn't confirmed yet, for a call that began at `since` (invariant 12). As in the storage, a call that
    /// began before the function ended gets the result even after its time.
    pub(crate) fn unconfirmed_result(&self, since: Moment) -> Option<Arc<[u8]>> {
        let once = self.spec.once.as_ref()?;
        let ended = lock(&self.state).delivers_since()?;
        let result = once.result(ended)?;
        (since < ended + result.keep).then_some(result.text)
    }

    /// For how long an acquire request sets the mark, if it sets one (invariant 10).
    pub(crate) fn mark(&self) -> Option<Duration> {
        let once = self.spec.once.as_ref().filter(|_| self.spec.marks)?;
        Some(once.options.keep)
    }

    /// The label of that mark.
    pub(crate) fn label(&self) -> MarkLabel {
        match &self.spec.once {
            Some(once) if self.spec.marks => once.own_label(),
            Some(_) | None => MarkLabel::default(),
        }
    }

    /// What a release or withdrawal tells the storage about the mark.
    pub(crate) fn attempt_end(&self) -> Option<AttemptEnd> {
        lock(&self.state).mark_end(&self.spec)
    }

    /// The result of the release. `None` while the caller still has to wait for it.
    pub(crate) fn outcome(&self) -> Option<ReleaseOutcome> {
        if self.is_inherited() {
            return Some(ReleaseOutcome::NotHeld);
        }
        lock(&self.state).outcome()
    }

    /// The storage's error for the release, if there was one.
    pub(crate) fn release_error(&self) -> Option<BackendError> {
        lock(&self.state).release_error().map(BackendError::again)
    }

    /// The description of this lock for events.
    pub(crate) fn subject(&self) -> Subject<'_> {
        Subject {
            key: &self.spec.key,
            template: self.spec.template,
            mode: self.spec.mode,
            owner: self.ticket,
        }
    }

    pub(crate) fn emit(&self, event: &Event<'_>) {
        self.context.observer.emit(event);
    }

    /// Counts and logs that the call didn't get its lock because of this error.
    #[cold]
    pub(crate) fn report_backend_failure(&self, error: &BackendError) {
        self.context
            .observer
            .report_backend_failure(self.subject(), error, self.spec.has_own_log);
    }

    /// Emits the event. With a `warning`, the log shows that instead of the event's own line.
    pub(crate) fn emit_with_warning(&self, event: &Event<'_>, warning: Option<CutOff>) {
        let Some(warning) = warning else {
            return self.emit(event);
        };
        self.log_cut_off(warning, &self.spec);
        self.context.observer.emit_unlogged(event);
    }

    /// Logs what has happened to the function of `call`, which is this call or one nested in it.
    #[cold]
    pub(crate) fn log_cut_off(&self, what: CutOff, call: &CallSpec) {
        let function = &call.holder.name_of;
        self.context
            .observer
            .log_cut_off(what, self.subject(), function, call.identify_code());
    }

    /// Wakes all tasks in [`changed`](Self::changed). Don't call this while the state is locked.
    pub(crate) fn notify(&self) {
        self.changed.notify_waiters();
    }
}
