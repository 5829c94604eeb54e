//! Random calls, nested and with several keys, that start, finish and are dropped.

use super::*;
use crate::token::ProcessId;

/// A test checks that the process's table is empty, so the tests run one at a time.
static ALONE: Mutex<()> = Mutex::new(());

/// Returns a generator of numbers below its argument.
fn seeded_random() -> impl FnMut(usize) -> usize {
    let mut state = 1_usize;
    move |end| {
        state = state.wrapping_mul(1_103_515_245).wrapping_add(12_345);
        (state >> 16) % end
    }
}

struct Simulated {
    turn: Turn,
    keys: Vec<Key>,
    admission: Admission,
    is_refused: bool,
}

impl Simulated {
    fn outermost(accounts: impl IntoIterator<Item = usize>) -> Self {
        let transaction = TxName::new(b"turns".to_vec());
        let accounts: BTreeSet<_> = accounts.into_iter().collect();
        let key_of = |account: usize| (transaction.clone(), account.to_string().into());
        let keys: Vec<Key> = accounts.into_iter().map(key_of).collect();
        let chain = [OwnerToken::new(ProcessId::random())].into();
        let (turn, admission) = Turn::request(chain, keys.clone(), false);
        Self {
            turn,
            keys,
            admission,
            is_refused: false,
        }
    }

    /// Returns whether the call runs.
    fn poll(&mut self) -> bool {
        if let Admission::Later(woken) = &mut self.admission {
            match woken.try_recv() {
                Ok(Start::InTurn) => self.admission = Admission::Now,
                Ok(Start::WouldDeadlock) => self.is_refused = true,
                Err(_) => {}
            }
        }
        self.runs()
    }

    fn runs(&self) -> bool {
        matches!(self.admission, Admission::Now)
    }

    fn is_in(&self, caller: &Self) -> bool {
        self.turn.chain.contains(&caller.turn.owner)
    }

    fn competes_with(&self, other: &Self) -> bool {
        !self.is_in(other) && self.keys.iter().any(|key| other.keys.contains(key))
    }
}

fn assert_invariants(calls: &[Simulated]) {
    let running = || calls.iter().filter(|it| it.runs());
    for call in calls {
        if call.runs() {
            assert!(!running().any(|it| call.competes_with(it) && it.competes_with(call)));
        } else {
            assert!(running().any(|it| call.competes_with(it)));
        }
    }
}

#[test]
fn calls_exclude_each_other_never_deadlock_and_leave_nothing_behind() {
    let _alone = lock(&ALONE);
    let transaction = TxName::new(b"turns".to_vec());
    let process = ProcessId::random();
    let mut below = seeded_random();
    let mut has_refused = false;
    for _ in 0..300 {
        let mut calls: Vec<Simulated> = Vec::new();
        let mut arrivals = 30;
        while arrivals > 0 || !calls.is_empty() {
            let chosen = calls.get(below(calls.len() + 1));
            if arrivals > 0 && (calls.is_empty() || below(3) > 0) {
                arrivals -= 1;
                let caller = chosen.filter(|it| it.runs());
                let callers = caller.iter().flat_map(|it| it.turn.chain.iter().copied());
                let chain = callers.chain([OwnerToken::new(process)]).collect();
                let names: BTreeSet<_> = (0..=below(2)).map(|_| below(4).to_string()).collect();
                let keys: Vec<Key> = names
                    .into_iter()
                    .map(|it| (transaction.clone(), it.into()))
                    .collect();
                let (turn, admission) = Turn::request(chain, keys.clone(), false);
                calls.push(Simulated {
                    turn,
                    keys,
                    admission,
                    is_refused: false,
                });
            } else {
                let can_finish = |call: &&Simulated| {
                    call.runs() && calls.iter().filter(|it| it.is_in(call)).count() == 1
                };
                let finished = calls.iter().find(can_finish).expect("no deadlock");
                let dropped = chosen.filter(|_| below(5) == 0);
                let ended = dropped.unwrap_or(finished).turn.owner;
                calls.retain(|it| !it.turn.chain.contains(&ended));
            }
            for call in &mut calls {
                call.poll();
                assert!(!call.is_refused || call.turn.chain.len() > 1);
                has_refused |= call.is_refused;
            }
            calls.retain(|it| !it.is_refused);
            assert_invariants(&calls);
        }
    }
    assert!(has_refused);
    let turns = lock(&TURNS);
    assert!(turns.calls.is_empty() && turns.holds.is_empty() && turns.waiting_inside.is_empty());
}

#[test]
fn a_transfer_keeps_its_place_when_it_moves_to_the_queue_of_its_other_account() {
    let _alone = lock(&ALONE);
    let [first, second, mut third, mut last] =
        [[1, 2], [3, 4], [2, 3], [3, 5]].map(Simulated::outermost);
    drop(first);
    drop(second);
    assert!(third.poll() && !last.poll());
    drop(third);
    assert!(last.poll());
}

#[test]
fn a_handoff_starts_the_same_calls_as_a_scan_in_the_order_of_arrival() {
    let _alone = lock(&ALONE);
    let mut below = seeded_random();
    for _ in 0..100 {
        let mut calls: Vec<Simulated> = Vec::new();
        for _ in 0..100 {
            if calls.is_empty() || below(5) < 3 {
                calls.push(Simulated::outermost((0..=below(3)).map(|_| below(6))));
                continue;
            }
            calls.remove(below(calls.len()));
            let running = calls.iter().filter(|it| it.runs());
            let mut held: Vec<Key> = running.flat_map(|it| it.keys.clone()).collect();
            for waiter in calls.iter_mut().filter(|it| !it.runs()) {
                let can_run = !waiter.keys.iter().any(|key| held.contains(key));
                assert_eq!(waiter.poll(), can_run);
                if can_run {
                    held.extend_from_slice(&waiter.keys);
                }
            }
        }
    }
}
