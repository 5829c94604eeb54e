//! All acquisitions of one manager, with their timers and queues. Callers and the watchdog's thread share this table.
//!
//! It has one mutex, which an uncontended call locks twice: when it enters, and at its end. A step
//! locks it while it holds its acquisition's mutex, so never wait for one of those while this one
//! is locked (invariant 15 of `acquisition`).
//!
//! The table also keeps three rules that concern several acquisitions:
//!
//! - A new call waits at a [`Gate`] while an earlier call releases the same key in the background (invariant 9 of `acquisition`).
//! - A call with `once` finds a result that another call still has to store (invariant 12 of `acquisition`).
//! - If a caller wasn't polled in time, its runtime counts as blocked until any of its callers is polled. Meanwhile its other callers have a
//!   claim timeout of 50 ms. So a blocked runtime delays a queue by one full claim timeout, and not by one for each of its callers.

use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{BinaryHeap, HashMap, HashSet, VecDeque};
use std::hash::BuildHasherDefault;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::runtime::Id;

use super::key_queue::KeyQueue;
use super::withdrawn::WithdrawnTickets;
use crate::acquisition::{Acquisition, Effects, ExitState, Input, QueueChange};
use crate::backend::{Acquired, HeartbeatReply};
use crate::os::clock::Moment;
use crate::os::identity::ProcessFlag;
use crate::os::mutex::{lock, try_lock};
use crate::timing::Timing;
use crate::token::{ByToken, OwnerToken, SecondHalf};

/// Fewer timers than this aren't worth a search.
const LEAST_TIMERS: usize = 4_096;

/// Set while the exit of the process waits for releases.
static HOLDS_BACK_CALLS: ProcessFlag = ProcessFlag::new();

/// Applies to the new calls of every table, even of one that is made later.
pub(super) fn hold_back_calls(holds_back: bool) {
    HOLDS_BACK_CALLS.set(holds_back);
}

#[derive(Default)]
pub(super) struct Table {
    inner: Mutex<TableInner>,
    /// Whether any runtime counts as blocked.
    any_blocked: AtomicBool,
}

#[derive(Default)]
struct TableInner {
    state: TableState,
    acquisitions: ByToken<Arc<Acquisition>>,
    /// How many [`Work`](super::Work)s there are.
    works: usize,
    /// Timers. Replaced ones are ignored when they are due.
    timers: BinaryHeap<Reverse<(Moment, OwnerToken)>>,
    /// When there are this many timers, those of ended calls are removed: theirs can be due in hours.
    most_timers: usize,
    queues: HashMap<Arc<str>, KeyQueue>,
    /// When heartbeats are due. Outdated entries are ignored when they are due.
    heartbeats: BinaryHeap<Reverse<(Moment, Arc<str>)>>,
    /// When the watchdog's thread checks this table next. It begins with a check.
    next_check: Moment,
    gates: HashMap<Arc<str>, Gate>,
    /// For each record, the last acquisition that has left with a result.
    deliveries: HashMap<Arc<str>, Arc<Acquisition>>,
    /// Runtimes that haven't polled a caller in time.
    blocked: HashSet<Id>,
    withdrawn: WithdrawnTickets,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TableState {
    #[default]
    Open,
    /// Only running functions can make calls.
    ShuttingDown,
    /// The shutdown has stopped the functions, or they have all ended.
    Stopped,
    /// The watchdog's thread has ended.
    Ended,
}

/// Calls for one key that have to wait until earlier calls of this process have released it. Without this, a call could be refused because
/// of a cancelled call before it (invariant 9 of `acquisition`).
#[derive(Default)]
struct Gate {
    /// The tickets that are being released.
    releasing: HashSet<OwnerToken, BuildHasherDefault<SecondHalf>>,
    /// In the order of their arrival. A call only waits for the releases before it, because there may always be later ones.
    entries: VecDeque<GateEntry>,
}

enum GateEntry {
    Release(OwnerToken),
    Call(Arc<Acquisition>),
}

/// What a new call may do.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Starts,
    /// The call is started later.
    Waits,
    /// The process is exiting, so the call sends nothing for now.
    HeldBack,
    Refused(TableState),
}

/// What to do after a change of the table.
#[derive(Default)]
pub(super) struct Changed {
    /// Whether to wake the watchdog's thread, because something is due earlier than its next check.
    pub(super) wakes_thread: bool,
    /// The next steps of other calls.
    pub(super) others: Vec<(Arc<Acquisition>, Input)>,
}

/// What is due.
#[derive(Default)]
pub(super) struct Due {
    pub(super) timers: Vec<(Moment, Arc<Acquisition>)>,
    /// Records, whether a ticket of ours shares the lock, and how long until the next heartbeat.
    pub(super) heartbeats: Vec<(Arc<str>, bool, Duration)>,
}

impl TableInner {
    /// Whether the thread has to be woken for something that is due at `due`.
    fn is_sooner(&mut self, due: Moment) -> bool {
        let sooner = due < self.next_check;
        if sooner {
            self.next_check = due;
        }
        sooner
    }

    fn set_timer(&mut self, due: Moment, ticket: OwnerToken) -> bool {
        if self.timers.len() >= self.most_timers {
            let acquisitions = &self.acquisitions;
            (self.timers).retain(|Reverse((_, ticket))| acquisitions.contains_key(ticket));
            self.most_timers = LEAST_TIMERS.max(self.timers.len() * 2);
        }
        self.timers.push(Reverse((due, ticket)));
        self.is_sooner(due)
    }

    fn change_queue(
        &mut self,
        acquisition: &Arc<Acquisition>,
        change: QueueChange,
        (now, timing): (Moment, &Timing),
    ) -> bool {
        let record = &acquisition.spec.record;
        match change {
            QueueChange::Joined {
                number,
                before,
                rank,
                sent,
                left,
            } => {
                let queue = (self.queues.entry(Arc::clone(record))).or_insert_with(KeyQueue::new);
                if let Some(before) = before {
                    queue.leave(before, acquisition.ticket);
                }
                let planned = queue.next;
                queue.join(acquisition, (number, rank), sent, left, (now, timing));
                let next = queue.next;
                if next < planned {
                    self.heartbeats.push(Reverse((next, Arc::clone(record))));
                }
                self.is_sooner(next)
            }
            QueueChange::Left { number } => {
                if let Entry::Occupied(mut queue) = self.queues.entry(Arc::clone(record)) {
                    queue.get_mut().leave(number, acquisition.ticket);
                    if queue.get().is_empty() {
                        queue.remove();
                    }
                }
                false
            }
        }
    }

    /// Notes that a background release of this key has started (`blocks_key`) or finished. Returns
    /// the new calls that no longer have to wait for one.
    fn update_gate(
        &mut self,
        acquisition: &Acquisition,
        blocks_key: bool,
    ) -> Vec<Arc<Acquisition>> {
        let (record, ticket) = (&acquisition.spec.record, acquisition.ticket);
        let gate = self.gates.entry(Arc::clone(record)).or_default();
        if blocks_key {
            gate.releasing.insert(ticket);
            gate.entries.push_back(GateEntry::Release(ticket));
        } else {
            gate.releasing.remove(&ticket);
        }
        let mut started = Vec::new();
        while let Some(first) = gate.entries.front() {
            match first {
                GateEntry::Release(ticket) if gate.releasing.contains(ticket) => break,
                GateEntry::Release(_) => {}
                GateEntry::Call(call) => started.push(Arc::clone(call)),
            }
            gate.entries.pop_front();
        }
        if gate.releasing.is_empty() {
            self.gates.remove(record);
        }
        started
    }
}

impl Table {
    /// Adds a call, and its timer if it has one. Also returns whether to wake the watchdog's thread.
    pub(super) fn enter(
        &self,
        acquisition: &Arc<Acquisition>,
        timer: Option<Moment>,
    ) -> (Admission, bool) {
        let mut inner = lock(&self.inner);
        if inner.state != TableState::Open
            && (inner.state != TableState::ShuttingDown || !acquisition.spec.inner)
        {
            return (Admission::Refused(inner.state), false);
        }
        let ticket = acquisition.ticket;
        inner.acquisitions.insert(ticket, Arc::clone(acquisition));
        let wakes_thread = timer.is_some_and(|due| inner.set_timer(due, ticket));
        if HOLDS_BACK_CALLS.is_set() {
            return (Admission::HeldBack, wakes_thread);
        }
        if !inner.gates.is_empty()
            && let Some(gate) = inner.gates.get_mut(&acquisition.spec.record)
        {
            (gate.entries).push_back(GateEntry::Call(Arc::clone(acquisition)));
            return (Admission::Waits, wakes_thread);
        }
        (Admission::Starts, wakes_thread)
    }

    /// Decides whether to release a lock that the backend has handed to a ticket without a call in
    /// this table. If so, adds `acquisition`, which does that.
    ///
    /// That is right if our call has given up, and its withdrawal didn't remove the ticket. Any
    /// other ticket may belong to a clone of this process, whose function is running. A shutdown
    /// adopts none, because it also forgets tickets whose locks have to stay for `min_hold`.
    pub(super) fn adopt(&self, acquisition: &Arc<Acquisition>) -> bool {
        let mut inner = lock(&self.inner);
        let is_ours = inner.withdrawn.contains(acquisition.ticket);
        let is_adopted = is_ours && inner.state == TableState::Open;
        if is_adopted {
            (inner.acquisitions).insert(acquisition.ticket, Arc::clone(acquisition));
        }
        is_adopted
    }

    /// Applies the effects of a step, whose acquisition must still be locked.
    pub(super) fn apply(
        &self,
        acquisition: &Arc<Acquisition>,
        effects: &Effects,
        (now, timing): (Moment, &Timing),
    ) -> Changed {
        let mut changed = Changed::default();
        let table_changes = effects.queue.is_some()
            || effects.timer.is_some()
            || effects.blocks_key.is_some()
            || effects.missed
            || effects.result.is_some()
            || effects.delivers;
        if !table_changes {
            return changed;
        }
        let mut inner = lock(&self.inner);
        if let Some(change) = effects.queue {
            changed.wakes_thread |= inner.change_queue(acquisition, change, (now, timing));
        }
        if let Some(blocks_key) = effects.blocks_key {
            let started = inner.update_gate(acquisition, blocks_key).into_iter();
            let started = started.map(|acquisition| (acquisition, Input::Started { last: None }));
            changed.others = started.collect();
        }
        if let Some(result) = &effects.result
            && let Some(queue) = inner.queues.get(&acquisition.spec.record)
        {
            let done = |acquisition: &Arc<_>| {
                let result = Arc::clone(result);
                (Arc::clone(acquisition), Input::AlreadyDone { result })
            };
            changed.others.extend(queue.once().map(done));
        }
        if effects.missed
            && let Some(runtime) = acquisition.runtime
        {
            inner.blocked.insert(runtime);
            self.any_blocked.store(true, Ordering::Relaxed);
        }
        if effects.delivers {
            let record = Arc::clone(&acquisition.spec.record);
            inner.deliveries.insert(record, Arc::clone(acquisition));
        }
        if let Some(due) = effects.timer {
            changed.wakes_thread |= inner.set_timer(due, acquisition.ticket);
        }
        changed
    }

    /// Removes a call after its last step. Returns whether to wake the watchdog's thread, because a
    /// shutdown waits for this.
    pub(super) fn remove(&self, acquisition: &Acquisition, effects: &Effects) -> bool {
        let mut inner = lock(&self.inner);
        if acquisition.spec.once.is_some()
            && let Entry::Occupied(last) =
                inner.deliveries.entry(Arc::clone(&acquisition.spec.record))
            && last.get().ticket == acquisition.ticket
        {
            last.remove();
        }
        inner.acquisitions.remove(&acquisition.ticket);
        if effects.may_stay_queued {
            inner.withdrawn.insert(acquisition.ticket);
        }
        if !inner.acquisitions.is_empty() {
            return false;
        }
        inner.timers.clear();
        // a runtime that has ended would stay there forever
        inner.blocked.clear();
        inner.state != TableState::Open
    }

    /// For a call with `once`: the result of its key, if another call of this manager still has to store it.
    pub(super) fn own_result(&self, call: &Acquisition) -> Option<Arc<[u8]>> {
        call.spec.once.as_ref()?;
        let last = lock(&self.inner).deliveries.get(&call.spec.record).cloned();
        last?.unconfirmed_result(call.since)
    }

    /// Whether this call may send its first request itself. The watchdog answers a call that has an
    /// [own result](Self::own_result), whose store a direct request could overtake.
    pub(super) fn may_acquire_directly(&self, call: &Acquisition) -> bool {
        call.spec.may_acquire_directly()
            && !call.expects_large_result()
            && self.own_result(call).is_none()
    }

    /// The input that must precede this reply to a caller's own request, if that is a grant, and
    /// another call's function has succeeded while it was under way.
    pub(super) fn before_direct_reply(&self, call: &Acquisition, reply: &Input) -> Option<Input> {
        let Input::AcquireReply { reply, .. } = reply else {
            return None;
        };
        if !matches!(reply.outcome, Ok(Acquired::Held { .. })) {
            return None;
        }
        let result = self.own_result(call)?;
        Some(Input::OwnResult { result })
    }

    /// Whether the runtime of a caller counts as blocked.
    pub(super) fn is_blocked(&self, runtime: Option<Id>) -> bool {
        self.any_blocked.load(Ordering::Relaxed)
            && runtime.is_some_and(|runtime| lock(&self.inner).blocked.contains(&runtime))
    }

    /// A caller on this runtime is polled.
    pub(super) fn runs(&self, runtime: Option<Id>) {
        if self.any_blocked.load(Ordering::Relaxed)
            && let Some(runtime) = runtime
        {
            let mut inner = lock(&self.inner);
            inner.blocked.remove(&runtime);
            self.any_blocked
                .store(!inner.blocked.is_empty(), Ordering::Relaxed);
        }
    }

    // --- the watchdog's thread

    /// Returns what is due. The thread must call this again at [`next_check`](Self::next_check).
    pub(super) fn due(&self, now: Moment) -> Due {
        let mut inner = lock(&self.inner);
        let mut due = Due::default();
        while let Some(&Reverse((at, ticket))) = inner.timers.peek()
            && at <= now
        {
            inner.timers.pop();
            if let Some(acquisition) = inner.acquisitions.get(&ticket) {
                due.timers.push((at, Arc::clone(acquisition)));
            }
        }
        let inner = &mut *inner;
        while let Some(Reverse((at, _))) = inner.heartbeats.peek()
            && *at <= now
            && let Some(Reverse((at, record))) = inner.heartbeats.pop()
        {
            if let Some(queue) = inner.queues.get_mut(&record)
                && queue.next == at
            {
                let interval = queue.heartbeat_sent(now);
                let next = Reverse((queue.next, Arc::clone(&record)));
                inner.heartbeats.push(next);
                due.heartbeats.push((record, queue.shares(), interval));
            }
        }
        due
    }

    /// When the thread has to check the table again.
    pub(super) fn next_check(&self) -> Moment {
        let mut inner = lock(&self.inner);
        let timer = inner.timers.peek().map(|Reverse((at, _))| *at);
        let heartbeat = inner.heartbeats.peek().map(|Reverse((at, _))| *at);
        let next = [timer, heartbeat].into_iter().flatten().min();
        inner.next_check = next.unwrap_or(Moment::END);
        inner.next_check
    }

    /// The reply to a heartbeat. Returns the tickets that have to send another acquire request.
    pub(super) fn heartbeat_reply(
        &self,
        record: &Arc<str>,
        reply: Option<HeartbeatReply>,
        sent: Moment,
        (now, timing): (Moment, &Timing),
    ) -> Vec<Arc<Acquisition>> {
        let mut inner = lock(&self.inner);
        let Some(queue) = inner.queues.get_mut(record) else {
            return Vec::new();
        };
        let planned = queue.next;
        let passed = queue.reply(reply, sent, (now, timing));
        let (next, is_empty) = (queue.next, queue.is_empty());
        if is_empty {
            inner.queues.remove(record);
        } else if next < planned {
            inner.heartbeats.push(Reverse((next, Arc::clone(record))));
        }
        passed
    }

    /// Makes a heartbeat due for each queue now, because the storage may have lost data.
    pub(super) fn hurry_heartbeats(&self, now: Moment) {
        let mut inner = lock(&self.inner);
        let inner = &mut *inner;
        for (record, queue) in &mut inner.queues {
            queue.next = now;
            inner.heartbeats.push(Reverse((now, Arc::clone(record))));
        }
    }

    pub(super) fn get(&self, ticket: OwnerToken) -> Option<Arc<Acquisition>> {
        lock(&self.inner).acquisitions.get(&ticket).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<Acquisition>> {
        lock(&self.inner).acquisitions.values().cloned().collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.inner).acquisitions.is_empty()
    }

    /// Whether a shutdown has nothing to wait for.
    pub(super) fn is_idle(&self) -> bool {
        let inner = lock(&self.inner);
        inner.acquisitions.is_empty() && (inner.works == 0 || inner.state >= TableState::Stopped)
    }

    pub(super) fn begin_work(&self) {
        lock(&self.inner).works += 1;
    }

    /// Returns whether the watchdog's thread has to be woken, because a shutdown waits for this.
    pub(super) fn end_work(&self) -> bool {
        let mut inner = lock(&self.inner);
        inner.works -= 1;
        inner.state != TableState::Open
    }

    pub(super) fn is_open(&self) -> bool {
        lock(&self.inner).state == TableState::Open
    }

    /// The state of all calls together. Never blocks or allocates (invariant 4 of `exit`).
    pub(super) fn exit_state(&self) -> ExitState {
        let Some(inner) = try_lock(&self.inner) else {
            return ExitState::HIDDEN;
        };
        let states = inner.acquisitions.values().map(|call| call.exit_state());
        states.fold(ExitState::DONE, ExitState::join)
    }

    /// Refuses further calls. The state never goes back.
    pub(super) fn close(&self, state: TableState) {
        let mut inner = lock(&self.inner);
        inner.state = inner.state.max(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acquisition::tests::new_call;
    use crate::token::ProcessId;

    #[test]
    fn timers_of_ended_calls_are_removed() {
        let mut inner = TableInner::default();
        for _ in 0..LEAST_TIMERS * 10 {
            inner.set_timer(Moment::END, OwnerToken::new(ProcessId::random()));
        }
        assert!(inner.timers.len() <= LEAST_TIMERS);
    }

    #[test]
    fn the_last_call_of_a_shutdown_wakes_the_thread() {
        let table = Table::default();
        let calls = [new_call(), new_call()];
        for call in &calls {
            table.enter(call, None);
        }
        table.close(TableState::ShuttingDown);
        let wakes = calls.map(|call| table.remove(&call, &Effects::default()));
        assert_eq!(wakes, [false, true]);
    }

    /// If calls time out all the time, there is always one that is leaving.
    #[test]
    fn a_call_only_waits_for_those_that_left_before_it() {
        let (table, timing) = (Table::default(), Timing::default());
        let started = |call, blocks_key| {
            let mut effects = Effects::default();
            effects.blocks_key = Some(blocks_key);
            let changed = table.apply(call, &effects, (Moment::ZERO, &timing));
            changed.others.len()
        };
        let [first, second, later] = [(); 3].map(|()| new_call());
        started(&first, true);
        started(&second, true);
        assert_eq!(table.enter(&new_call(), None).0, Admission::Waits);
        started(&later, true);
        assert_eq!(started(&second, false), 0);
        assert_eq!(started(&first, false), 1);
        assert_eq!(started(&later, false), 0);
        assert!(lock(&table.inner).gates.is_empty());
    }
}
