//! Annotated calls that share a transaction and a key take turns (invariant 8 of
//! [`within`](super)).
//!
//! PostgreSQL grants a gate to every call of the transaction that has it, and a `join!` can run
//! such calls concurrently. So the process excludes them itself.
//!
//! A call is either *running*, with a [`Hold`] on each of its keys, or *waiting* in the queue of
//! one hold. When a hold ends, the first waiter that can run inherits the rest of its queue, so a
//! handoff never visits the calls behind that one.
//!
//! 1. A call gets all of its keys at once, and holds none while it waits.
//! 2. A nested call never waits for its callers.
//! 3. A call never waits for a holder that waits for one of the call's callers. It is refused
//!    instead, so turns can't deadlock. Only joining a queue can close such a cycle, because
//!    a call that inherits a queue hasn't made any calls yet.
//! 4. Of the waiters that can run, the one that arrived first starts first.
//!
//! A call can be dropped at any point. Its [`Turn`] then ends its holds. If it was waiting, its
//! token stays in the queue, and is skipped.

mod queue;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;

use self::queue::{Arrival, Group, Queue};
use super::sql::TxName;
use crate::os::mutex::lock;
use crate::token::OwnerToken;

/// Two managers with the same names share their gates, so this belongs to no manager.
static TURNS: Mutex<Turns> = Mutex::new(Turns {
    last_arrival: 0,
    calls: BTreeMap::new(),
    holds: BTreeMap::new(),
    waiting_inside: BTreeMap::new(),
});

/// A transaction, and the full name of a key.
type Key = (TxName, Arc<str>);

struct Turns {
    last_arrival: Arrival,
    calls: BTreeMap<OwnerToken, Call>,
    /// A key only has several holds because of invariant 2.
    holds: BTreeMap<Key, Vec<Hold>>,
    /// For a running call, the waiting calls that are nested in it at any depth.
    waiting_inside: BTreeMap<OwnerToken, BTreeSet<OwnerToken>>,
}

struct Call {
    /// Its callers from the outermost one, and last the call itself.
    chain: Arc<[OwnerToken]>,
    keys: Vec<Key>,
    /// With `once`, the call claims its only key.
    has_once: bool,
    /// Only a waiting call has this.
    wake: Option<oneshot::Sender<Start>>,
    /// A waiter has logged that this call keeps its turn for long.
    is_reported: bool,
}

struct Hold {
    holder: OwnerToken,
    queue: Queue,
}

/// How a call's wait ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    InTurn,
    /// The call holds no key, and must not run (invariant 3).
    WouldDeadlock,
}

pub(super) enum Admission {
    Now,
    /// A refusal comes this way too, so that its call takes its claim back like any waiter.
    Later(oneshot::Receiver<Start>),
}

impl Call {
    fn callers(&self) -> impl Iterator<Item = &OwnerToken> {
        self.chain.iter().rev().skip(1)
    }
}

impl Turns {
    /// The holders of the call's keys, apart from its callers (invariant 2).
    fn rivals<'a>(&'a self, call: &'a Call) -> impl Iterator<Item = (&'a Key, OwnerToken)> {
        call.keys
            .iter()
            .flat_map(|key| self.holds_of(key).map(move |hold| (key, hold.holder)))
            .filter(|(_, holder)| !call.chain.contains(holder))
    }

    fn holds_of(&self, key: &Key) -> impl Iterator<Item = &Hold> {
        self.holds.get(key).into_iter().flatten()
    }

    fn queue_of(&mut self, key: &Key, holder: OwnerToken) -> &mut Queue {
        let mut holds = self.holds.get_mut(key).into_iter().flatten();
        let hold = holds.find(|hold| hold.holder == holder);
        &mut hold.expect("a running call holds its keys").queue
    }

    fn is_awaited(&self, holder: &OwnerToken) -> bool {
        let keys = self.calls.get(holder).into_iter().flat_map(|it| &it.keys);
        keys.flat_map(|key| self.holds_of(key))
            .any(|hold| hold.holder == *holder && !hold.queue.is_empty())
    }

    /// Whether `holder` can only finish after one of the callers of `call` has (invariant 3).
    fn would_deadlock(&self, call: &Call, holder: OwnerToken) -> bool {
        // Without this shortcut, each call of a large batch could search all the others.
        if !call.callers().any(|caller| self.is_awaited(caller)) {
            return false;
        }
        let mut seen = BTreeSet::from([holder]);
        let mut unvisited = vec![holder];
        while let Some(running) = unvisited.pop() {
            let waiting = self.waiting_inside.get(&running).into_iter().flatten();
            let waiting = waiting.filter_map(|inner| self.calls.get(inner));
            for (_, awaited) in waiting.flat_map(|inner| self.rivals(inner)) {
                if call.chain.contains(&awaited) {
                    return true;
                }
                if seen.insert(awaited) {
                    unvisited.push(awaited);
                }
            }
        }
        false
    }

    /// Gives a call its keys or refuses it, or else returns a key that it must wait for, and its holder.
    fn try_start(&mut self, owner: OwnerToken) -> Result<Start, (Key, OwnerToken)> {
        let call = self.calls.get(&owner).expect("dropped calls are skipped");
        let closes_cycle = |(_, holder)| self.would_deadlock(call, holder);
        if self.rivals(call).any(closes_cycle) {
            return Ok(Start::WouldDeadlock);
        }
        if let Some((key, holder)) = self.rivals(call).next() {
            return Err((key.clone(), holder));
        }
        for key in &call.keys {
            self.holds.entry(key.clone()).or_default().push(Hold {
                holder: owner,
                queue: Queue::default(),
            });
        }
        Ok(Start::InTurn)
    }

    fn begin_wait(&mut self, owner: OwnerToken) -> oneshot::Receiver<Start> {
        let (wake, woken) = oneshot::channel();
        let call = self.calls.get_mut(&owner).expect("the call was just added");
        call.wake = Some(wake);
        for caller in call.callers() {
            self.waiting_inside
                .entry(*caller)
                .or_default()
                .insert(owner);
        }
        woken
    }

    /// Returns what wakes the call, if it was waiting.
    fn end_wait(&mut self, owner: OwnerToken) -> Option<oneshot::Sender<Start>> {
        let call = self.calls.get_mut(&owner)?;
        let wake = call.wake.take()?;
        for caller in call.callers() {
            if let Entry::Occupied(mut waiting) = self.waiting_inside.entry(*caller) {
                waiting.get_mut().remove(&owner);
                if waiting.get().is_empty() {
                    waiting.remove();
                }
            }
        }
        Some(wake)
    }

    /// Removes a call with its holds, and returns the queues that it leaves behind.
    fn remove(&mut self, owner: OwnerToken) -> Vec<(Key, Queue)> {
        let mut queues = Vec::new();
        for key in self.calls.remove(&owner).into_iter().flat_map(|it| it.keys) {
            let Entry::Occupied(mut holds) = self.holds.entry(key) else {
                continue;
            };
            let own = holds
                .get_mut()
                .extract_if(.., |it| it.holder == owner)
                .next();
            if let Some(hold) = own.filter(|hold| !hold.queue.is_empty()) {
                queues.push((holds.key().clone(), hold.queue));
            }
            if holds.get().is_empty() {
                holds.remove();
            }
        }
        queues
    }

    /// Starts the first waiter of each queue that can run, and returns what wakes those calls. The
    /// waiters before it move to the holders of their other keys.
    fn hand_off(&mut self, queues: Vec<(Key, Queue)>) -> Vec<(oneshot::Sender<Start>, Start)> {
        let mut heirs = BTreeSet::new();
        let mut wakes = Vec::new();
        // Waiters of different queues can want the same key, so the earliest of all goes first.
        let by_arrival = |(key, queue): (Key, Queue)| Some((queue.first_arrival()?, (key, queue)));
        let mut queues: BTreeMap<_, _> = queues.into_iter().filter_map(by_arrival).collect();
        while let Some((_, (key, mut queue))) = queues.pop_first() {
            let heir = self
                .holds_of(&key)
                .map(|it| it.holder)
                .find(|it| heirs.contains(it));
            if let Some(heir) = heir {
                self.queue_of(&key, heir).merge(queue);
                continue;
            }
            let Some(mut group) = queue.pop() else {
                continue;
            };
            let next = group.first();
            let is_waiting = self.calls.contains_key(&next);
            match is_waiting.then(|| self.try_start(next)) {
                Some(Ok(start)) => {
                    heirs.insert(next);
                    wakes.extend(self.end_wait(next).map(|wake| (wake, start)));
                    group.remove_first();
                }
                Some(Err((busy, holder))) => {
                    let blocked = group.take_blocked_by(&busy);
                    self.queue_of(&busy, holder).insert(blocked);
                }
                None => group.remove_first(),
            }
            queue.insert(group);
            queues.extend(by_arrival((key, queue)));
        }
        wakes
    }
}

/// Whether a caller has claimed the key in an earlier transaction of this connection. Its function
/// has then ended that transaction, so the server may no longer have its claim (invariant 7 of
/// [`within`](super)).
pub(super) fn is_claimed_by_caller(
    transaction: &TxName,
    chain: &[OwnerToken],
    record: &str,
) -> bool {
    if chain.len() == 1 {
        return false;
    }
    let turns = lock(&TURNS);
    chain
        .iter()
        .filter_map(|caller| turns.calls.get(caller))
        .filter(|caller| caller.has_once)
        .flat_map(|caller| &caller.keys)
        .any(|(name, claimed)| {
            **claimed == *record && name != transaction && name.shares_connection(transaction)
        })
}

/// A call's place among the calls of its transaction. Dropping it ends the turn, or the wait.
pub(super) struct Turn {
    owner: OwnerToken,
    chain: Arc<[OwnerToken]>,
}

impl Turn {
    pub(super) fn request(
        chain: Arc<[OwnerToken]>,
        keys: Vec<Key>,
        has_once: bool,
    ) -> (Self, Admission) {
        let owner = *chain.last().expect("a chain ends with its call");
        let call = Call {
            chain: Arc::clone(&chain),
            keys,
            has_once,
            wake: None,
            is_reported: false,
        };
        let caller = call.callers().next().copied();
        let mut turns = lock(&TURNS);
        turns.calls.insert(owner, call);
        turns.last_arrival += 1;
        let arrival = turns.last_arrival;
        let admission = match turns.try_start(owner) {
            Ok(Start::InTurn) => Admission::Now,
            Ok(refusal @ Start::WouldDeadlock) => {
                let (wake, woken) = oneshot::channel();
                wake.send(refusal).expect("the receiver is alive");
                Admission::Later(woken)
            }
            Err((key, holder)) => {
                let queue = turns.queue_of(&key, holder);
                queue.insert(Group::new((caller, [key].into()), arrival, owner));
                Admission::Later(turns.begin_wait(owner))
            }
        };
        (Self { owner, chain }, admission)
    }

    /// The call's callers from the outermost one, and last the call itself.
    pub(super) fn chain(&self) -> &Arc<[OwnerToken]> {
        &self.chain
    }

    /// A running call that keeps this one waiting.
    pub(super) fn blocker(&self) -> Option<OwnerToken> {
        let turns = lock(&TURNS);
        let (_, holder) = turns.rivals(turns.calls.get(&self.owner)?).last()?;
        Some(holder)
    }
}

/// Returns `true` once for a call that still runs, so that only one of its waiters logs a warning.
pub(super) fn mark_reported(holder: OwnerToken) -> bool {
    let mut turns = lock(&TURNS);
    let call = turns.calls.get_mut(&holder);
    call.is_some_and(|call| !std::mem::replace(&mut call.is_reported, true))
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut turns = lock(&TURNS);
        let _own_wake = turns.end_wait(self.owner);
        let queues = turns.remove(self.owner);
        let started = turns.hand_off(queues);
        // a waker may poll its call at once, which takes this mutex
        drop(turns);
        for (wake, start) in started {
            // a call that was dropped meanwhile passes the turn on itself
            let _is_gone = wake.send(start);
        }
    }
}

#[cfg(test)]
mod tests;
