//! Annotated calls that share a transaction and a key take turns (invariant 8 of [`within`](super)).
//!
//! PostgreSQL gives a gate to every call of the transaction that has it. Some clients lend their transaction by `&`, so a `join!` can run
//! such calls at once. The process therefore keeps, for each transaction, the calls that run and those that wait.
//!
//! A call gets the turn for all of its keys at once. It doesn't wait for a running call that can't end before it: one around it, or one
//! inside which a call waits for one around it. So turns never deadlock.
//!
//! A call can be dropped at any point. Its [`Turn`] then leaves both lists, and the next calls go on.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;
use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;

use super::sql;
use crate::mutex::lock;
use crate::token::OwnerToken;

/// By the name of the transaction. Two managers with the same names share their gates, so this belongs to no manager.
static TRANSACTIONS: Mutex<BTreeMap<Arc<[u8]>, Calls>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Calls {
    running: Vec<Call>,
    /// In the order of their arrival.
    waiting: Vec<(Call, oneshot::Sender<()>)>,
}

struct Call {
    /// The calls around this one, and last this one.
    chain: Arc<[OwnerToken]>,
    /// The full names of its keys, sorted.
    records: Vec<Arc<str>>,
    /// With `once`, the call claims its first key.
    has_once: bool,
}

impl Call {
    fn is_inside(&self, other: &Self) -> bool {
        (other.chain.last()).is_some_and(|other| self.chain.contains(other))
    }

    fn shares_a_key_with(&self, other: &Self) -> bool {
        (self.records.iter()).any(|record| other.records.binary_search(record).is_ok())
    }
}

impl Calls {
    fn may_run(&self, call: &Call) -> bool {
        (self.in_the_way_of(call)).all(|other| self.ends_after(other, call, &mut Vec::new()))
    }

    fn in_the_way_of<'a>(&'a self, call: &'a Call) -> impl Iterator<Item = &'a Call> {
        (self.running.iter())
            .filter(|other| other.shares_a_key_with(call) && !call.is_inside(other))
    }

    /// Whether `running` can only end after `call` has ended.
    fn ends_after<'a>(&'a self, running: &'a Call, call: &Call, seen: &mut Vec<&'a Call>) -> bool {
        if call.is_inside(running) {
            return true;
        }
        // nothing waits for an outermost call that has no turn
        if call.chain.len() == 1 || seen.iter().any(|other| std::ptr::eq(*other, running)) {
            return false;
        }
        seen.push(running);
        (self.waiting.iter())
            .filter(|(inner, _)| inner.is_inside(running))
            .flat_map(|(inner, _)| self.in_the_way_of(inner))
            .any(|awaited| self.ends_after(awaited, call, seen))
    }

    /// Moves the calls that may run now to `running`, and returns what wakes them.
    fn admit(&mut self) -> Vec<oneshot::Sender<()>> {
        let (mut admitted, mut place) = (Vec::new(), 0);
        while let Some((call, _)) = self.waiting.get(place) {
            if self.may_run(call) {
                let (call, wake) = self.waiting.remove(place);
                self.running.push(call);
                admitted.push(wake);
            } else {
                place += 1;
            }
        }
        admitted
    }
}

/// Whether a call of this chain has claimed the key in an earlier transaction of this connection. Its function has then ended that
/// transaction, so the server may no longer have its claim (invariant 7).
pub(super) fn is_claimed_around(
    transaction: &[u8],
    chain: &[OwnerToken],
    record: &Arc<str>,
) -> bool {
    if chain.len() == 1 {
        return false;
    }
    let connection = sql::connection_of(transaction);
    let is_around = |call: &Call| call.chain.last().is_some_and(|it| chain.contains(it));
    lock(&TRANSACTIONS)
        .range::<[u8], _>((Bound::Included(connection), Bound::Unbounded))
        .take_while(|(name, _)| name.starts_with(connection))
        .filter(|(name, _)| ***name != *transaction)
        .flat_map(|(_, calls)| &calls.running)
        .any(|call| call.has_once && call.records.first() == Some(record) && is_around(call))
}

/// A call's place among the calls of its transaction. Dropping it ends the turn, or the wait for it.
pub(super) struct Turn {
    transaction: Arc<[u8]>,
    chain: Arc<[OwnerToken]>,
}

impl Turn {
    /// Takes the turn. If the call has to wait for it, the receiver says when the turn has come.
    pub(super) fn take(
        transaction: Arc<[u8]>,
        chain: Arc<[OwnerToken]>,
        records: Vec<Arc<str>>,
        has_once: bool,
    ) -> (Self, Option<oneshot::Receiver<()>>) {
        let turn = Self { transaction, chain };
        let chain = Arc::clone(&turn.chain);
        let call = Call {
            chain,
            records,
            has_once,
        };
        let mut transactions = lock(&TRANSACTIONS);
        let calls = (transactions.entry(Arc::clone(&turn.transaction))).or_default();
        if calls.may_run(&call) {
            calls.running.push(call);
            return (turn, None);
        }
        let (wake, comes) = oneshot::channel();
        calls.waiting.push((call, wake));
        (turn, Some(comes))
    }

    /// The calls around this one, and last this one.
    pub(super) fn chain(&self) -> &Arc<[OwnerToken]> {
        &self.chain
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut transactions = lock(&TRANSACTIONS);
        let Entry::Occupied(mut entry) = transactions.entry(Arc::clone(&self.transaction)) else {
            return;
        };
        let calls = entry.get_mut();
        let is_other = |call: &Call| !Arc::ptr_eq(&call.chain, &self.chain);
        calls.running.retain(is_other);
        calls.waiting.retain(|(call, _)| is_other(call));
        let admitted = calls.admit();
        if calls.running.is_empty() {
            entry.remove();
        }
        // a waker may poll its call at once, which takes this mutex
        drop(transactions);
        for wake in admitted {
            // a call that was dropped meanwhile passes the turn on itself
            let _is_gone = wake.send(());
        }
    }
}
