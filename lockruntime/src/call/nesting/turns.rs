//! The turns of nested calls, and the waits that would close a circle (invariants 1 and 3 of [`nesting`](super)).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

use crate::guard::KeyHold;
use crate::os::mutex::lock;

/// The turn of one nested call. Dropping it ends the turn.
pub(crate) struct NestedPermit {
    pub(crate) id: u64,
    turns: Arc<Turns>,
    key: KeyHold,
    _turn: TurnGuard,
}

#[expect(dead_code, reason = "the guards are there to be dropped")]
pub(super) enum TurnGuard {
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
pub(super) struct Turns(Mutex<AllTurns>);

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
    pub(super) fn hold(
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

    /// Registers that a call that runs `under` these permits waits for a turn; `None` if it would wait for itself.
    pub(super) fn wait(
        self: &Arc<Self>,
        mutex: &Arc<RwLock<()>>,
        under: Vec<u64>,
    ) -> Option<WaitingCall> {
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

pub(super) struct WaitingCall {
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
