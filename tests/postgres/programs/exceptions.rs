//! Where the rules end. Apart from the first, each exception is a limit in the reference, `lockruntime/src/docs/transactions.md`.
//!
//! An exception is only right if the library can't cure its case without sending more statements in calls where nothing fails.

use crate::actions::Action;
use crate::program::{Key, Lock};
use crate::trace::{ActionRecord, CallRecord, EndedBy, Failure, Trace};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Exception {
    /// The excuse of rule 1 itself. For example, a caller commits after a statement of its function has failed, or tokio-postgres and
    /// diesel-async discard the error of a dropped query.
    LostWithoutALockToo,
    /// A function with `within` ends the transaction, and then panics or is dropped.
    EndedAndInterrupted,
    /// A function ends the transaction, and another call takes the key.
    EndedAndOvertaken,
    /// A function ends the transaction, and begins another one.
    EndedAndBegunAgain,
    /// A function with `within` and without `once` sends `COMMIT` or `ROLLBACK` as plain SQL.
    PlainSqlWithoutOnce,
    /// The transaction ends after `acquire_within` has returned.
    EndedAfterAcquireWithin,
    /// Joined calls of `acquire_within` or `claim_within` take no turns.
    JoinedWithoutTheAttribute,
}

impl Exception {
    pub(crate) const ALL: [Self; 7] = [
        Self::LostWithoutALockToo,
        Self::EndedAndInterrupted,
        Self::EndedAndOvertaken,
        Self::EndedAndBegunAgain,
        Self::PlainSqlWithoutOnce,
        Self::EndedAfterAcquireWithin,
        Self::JoinedWithoutTheAttribute,
    ];
}

/// Rule 1: why a commit may have said `Ok` without these entries.
pub(crate) fn for_lost_entries(
    trace: &Trace,
    transaction: usize,
    lost: &[usize],
) -> Option<Exception> {
    let record = &trace.transactions[transaction];
    if record.is_the_librarys {
        return None;
    }
    if let Some(left) = &record.entries_without_lock {
        return lost
            .iter()
            .all(|entry| !left.contains(entry))
            .then_some(Exception::LostWithoutALockToo);
    }
    // a single end that a call could have reported leaves no excuse
    let excuses: Option<Vec<_>> = trace
        .endings(transaction)
        .map(|ending| for_unreported_end(trace, ending))
        .collect();
    excuses?.first().copied()
}

fn for_unreported_end(trace: &Trace, ending: &ActionRecord) -> Option<Exception> {
    let around = || trace.chain(ending.call).map(|call| &trace.calls[call]);
    if around().any(|call| call.form.once) {
        let mut with_once = around().filter(|call| call.form.once);
        return with_once
            .all(|call| has_failed_in_another(trace, call))
            .then_some(Exception::EndedAndBegunAgain);
    }
    match ending.ends_transaction? {
        EndedBy::PlainSql => Some(Exception::PlainSqlWithoutOnce),
        EndedBy::Client => around()
            .all(|call| call.form.lock == Lock::Manual)
            .then_some(Exception::EndedAfterAcquireWithin),
    }
}

/// Rule 2: why this run may have left its entries without a claim.
pub(crate) fn for_lost_claim(trace: &Trace, run: usize) -> Option<Exception> {
    let call = &trace.calls[run];
    let ending = trace
        .endings(call.transaction)
        .find(|it| call.lasts_at(it.at))?;
    let is_interrupted = matches!(call.outcome, Err(Failure::Panicked(_) | Failure::Dropped));
    // after a drop, `transaction` writes the claim in the background
    let claimed = if is_interrupted {
        usize::MAX
    } else {
        call.ended
    };
    let actor = |call: &CallRecord| trace.transactions[call.transaction].actor;
    let overtakes = |(number, other): (usize, &CallRecord)| {
        let is_in_turn = actor(other) == actor(call)
            && !trace.transactions[call.transaction].is_joined
            && other.began > call.ended;
        let is_beside = actor(other).is_in_first_round() && actor(call).is_in_first_round()
            || actor(other) == actor(call);
        let is_in_time =
            other.began < claimed && other.ended > ending.at && is_beside && !is_in_turn;
        number != run
            && other.key == call.key
            && other.form.once
            && is_in_time
            && !is_refused_inside(trace, number, run)
    };
    if is_interrupted && call.form.lock != Lock::Transaction {
        Some(Exception::EndedAndInterrupted)
    } else if has_begun_another(trace, call) {
        Some(Exception::EndedAndBegunAgain)
    } else {
        trace
            .calls
            .iter()
            .enumerate()
            .any(overtakes)
            .then_some(Exception::EndedAndOvertaken)
    }
}

/// An annotated call with `within` knows the calls inside its function, so they never overtake it.
fn is_refused_inside(trace: &Trace, inner: usize, outer: usize) -> bool {
    trace.calls[outer].form.lock == Lock::Within
        && trace.chain(Some(inner)).any(|call| call == outer)
}

/// Rule 4: why the balance of this key may have lost an update.
pub(crate) fn for_lost_update(trace: &Trace, key: Key) -> Option<Exception> {
    let deposits = || {
        (trace.actions.iter()).filter(move |it| {
            it.has_succeeded && matches!(it.action, Action::WriteBalance(of, _) if of == key)
        })
    };
    let call_of =
        |deposit: &ActionRecord| &trace.calls[deposit.call.expect("only functions deposit")];
    let is_joined = |deposit: &ActionRecord| trace.transactions[deposit.transaction].is_joined;
    let has_company = |deposit: &ActionRecord| {
        let overlaps = |other: &ActionRecord| {
            call_of(other).lasts_at(deposit.at) || call_of(deposit).lasts_at(other.at)
        };
        is_joined(deposit)
            || deposits().any(|other| other.transaction != deposit.transaction && overlaps(other))
    };
    let is_unlocked = |deposit: &ActionRecord| {
        trace
            .endings(deposit.transaction)
            .any(|ending| ending.at < deposit.at)
    };
    let has_no_turn = |deposit: &ActionRecord| {
        is_joined(deposit)
            && !trace.transactions[deposit.transaction].is_the_librarys
            && call_of(deposit).form.lock == Lock::Manual
    };
    if deposits().any(|it| is_unlocked(it) && has_company(it)) {
        Some(Exception::EndedAndOvertaken)
    } else {
        deposits()
            .any(has_no_turn)
            .then_some(Exception::JoinedWithoutTheAttribute)
    }
}

/// Rule 5: why this call may have reported a rollback, although its entries are there.
pub(crate) fn for_false_rollback(trace: &Trace, call: &CallRecord) -> Option<Exception> {
    has_failed_in_another(trace, call).then_some(Exception::EndedAndBegunAgain)
}

pub(crate) fn has_ended_during(trace: &Trace, call: &CallRecord) -> bool {
    trace
        .endings(call.transaction)
        .any(|it| call.lasts_at(it.at))
}

fn has_begun_another(trace: &Trace, call: &CallRecord) -> bool {
    (trace.actions_in(call.transaction))
        .any(|(_, it)| it.begins_transaction && call.lasts_at(it.at))
}

/// The server tells nothing about an aborted transaction, so the call takes it for its own.
fn has_failed_in_another(trace: &Trace, call: &CallRecord) -> bool {
    has_begun_another(trace, call)
}
