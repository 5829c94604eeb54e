//! Where the rules end. Apart from the first, each exception is a limit in `.github/RARE_CASES.md`.
//!
//! An exception is only right if the library can't cure its case without sending more statements in calls where nothing fails.

use tests_postgres::Kind;

use crate::actions::Action;
use crate::program::{Lock, SavepointEnd};
use crate::trace::{ActionRecord, Actor, CallRecord, EndedBy, Failure, Trace};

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
    /// A function that is called inside a savepoint of sqlx drops a `begin()`, so that sqlx rolls that savepoint back.
    SavepointEndedBySqlx,
    /// Joined calls of `acquire_within` or `claim_within` take no turns.
    JoinedWithoutTheAttribute,
}

impl Exception {
    /// How many of the programs with fixed seeds may need each exception. A bug that hides behind an
    /// exception raises its count. The margin is for joined calls, whose order varies.
    pub(crate) const CEILINGS: [(Self, u32); 8] = [
        (Self::LostWithoutALockToo, 84),
        (Self::EndedAndInterrupted, 8),
        (Self::EndedAndOvertaken, 8),
        (Self::EndedAndBegunAgain, 3),
        (Self::PlainSqlWithoutOnce, 38),
        (Self::EndedAfterAcquireWithin, 5),
        (Self::SavepointEndedBySqlx, 2),
        (Self::JoinedWithoutTheAttribute, 23),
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
    if lost
        .iter()
        .all(|entry| is_lost_with_a_savepoint(trace, &trace.actions[*entry]))
    {
        return Some(Exception::SavepointEndedBySqlx);
    }
    // a single end that a call could have reported leaves no excuse
    let excuses = trace
        .endings(transaction)
        .filter(|ending| !matches!(ending.action, Action::EndSavepoint { .. }))
        .map(|ending| for_unreported_end(trace, ending));
    excuses.collect::<Option<Vec<_>>>()?.first().copied()
}

fn for_unreported_end(trace: &Trace, ending: &ActionRecord) -> Option<Exception> {
    let around = || trace.chain(ending.call).map(|call| &trace.calls[call]);
    let mut with_once = around().filter(|call| call.form.once).peekable();
    if with_once.peek().is_some() {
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
    let is_within = call.form.lock != Lock::Transaction;
    if is_within && call.is_interrupted() {
        Some(Exception::EndedAndInterrupted)
    } else if is_within && begin_during(trace, call).is_some() || has_failed_in_another(trace, call)
    {
        Some(Exception::EndedAndBegunAgain)
    } else {
        (0..trace.calls.len())
            .any(|other| may_overtake(trace, other, run, ending))
            .then_some(Exception::EndedAndOvertaken)
    }
}

/// Whether `number` may have taken the key between the end of the transaction and the new claim of `run`.
fn may_overtake(trace: &Trace, number: usize, run: usize, ending: &ActionRecord) -> bool {
    let (other, call) = (&trace.calls[number], &trace.calls[run]);
    let (its, own) = (
        &trace.transactions[other.transaction],
        &trace.transactions[call.transaction],
    );
    // after a drop, `transaction` writes the claim in the background, and only the next request waits for that
    let is_concurrent = its.actor == Actor::Beside || own.is_joined && its.actor == own.actor;
    let is_in_time = other.ended > loss_of_locks(trace, call, ending)
        && (other.began < call.ended || call.is_interrupted() && is_concurrent);
    // an annotated call with `within` knows the calls inside its function
    let is_refused =
        call.form.lock == Lock::Within && trace.chain(Some(number)).any(|it| it == run);
    number != run && other.key == call.key && other.form.once && is_in_time && !is_refused
}

/// PostgreSQL releases a transaction's locks as soon as a statement fails, and so before the `ROLLBACK` that follows.
fn loss_of_locks(trace: &Trace, call: &CallRecord, ending: &ActionRecord) -> usize {
    let may_abort =
        |it: &&ActionRecord| call.lasts_at(it.at) && it.at < ending.at && it.may_abort();
    let mut actions = trace.actions_in(call.transaction).map(|(_, it)| it);
    actions.find(may_abort).unwrap_or(ending).at
}

/// Rule 4: why these committed deposits to one key may not add up.
pub(crate) fn for_lost_update(trace: &Trace, deposits: &[&ActionRecord]) -> Option<Exception> {
    deposits.iter().find_map(|deposit| {
        let call = &trace.calls[deposit.call.expect("only functions deposit")];
        // Two deposits have overlapped if they have written the same balance.
        let mut rivals = deposits
            .iter()
            .filter(|it| it.at != deposit.at && it.action == deposit.action)
            .peekable();
        let overlaps = rivals.peek().is_some();
        let last_end = trace
            .endings(deposit.transaction)
            .filter(|it| it.at < deposit.at)
            .last();
        // A joined function can also roll back the balance that this deposit has just read.
        let read = trace
            .actions
            .iter()
            .rfind(|it| it.call == deposit.call && it.at < deposit.at)?;
        if last_end.is_some_and(|end| overlaps || read.at < end.at) {
            Some(Exception::EndedAndOvertaken)
        } else if overlaps && lost_begins(trace, deposit.transaction).any(|it| it.at < deposit.at) {
            Some(Exception::SavepointEndedBySqlx)
        } else {
            let is_joined = rivals.any(|it| it.transaction == deposit.transaction);
            (is_joined && call.form.lock == Lock::Manual)
                .then_some(Exception::JoinedWithoutTheAttribute)
        }
    })
}

/// Rule 5: why this call may have reported a rollback, although its entries are there.
pub(crate) fn for_false_rollback(trace: &Trace, call: &CallRecord) -> Option<Exception> {
    has_failed_in_another(trace, call).then_some(Exception::EndedAndBegunAgain)
}

/// A joined function may end the transaction while this call only waits for its last reply. That comes after this call's function.
pub(crate) fn has_ended_during(trace: &Trace, call: &CallRecord) -> bool {
    trace
        .endings(call.transaction)
        .any(|it| call.lasts_at(it.at) && it.at < call.returned)
}

/// When another transaction has begun on the connection of this call.
fn begin_during(trace: &Trace, call: &CallRecord) -> Option<usize> {
    let mut actions = trace.actions_in(call.transaction).map(|(_, it)| it);
    actions
        .find(|it| it.begins_transaction && call.lasts_at(it.at))
        .map(|it| it.at)
}

/// Whether a statement may have failed in that other transaction. The server tells nothing about an aborted transaction, so the call takes
/// it for its own.
fn has_failed_in_another(trace: &Trace, call: &CallRecord) -> bool {
    let Some(begin) = begin_during(trace, call) else {
        return false;
    };
    let action_fails = |(_, it): (_, &ActionRecord)| it.at >= begin && it.may_abort();
    let call_fails = |it: &CallRecord| {
        it.transaction == call.transaction
            && it.ended > begin
            && matches!(it.outcome, Err(Failure::Lock(_)))
    };
    trace.actions_in(call.transaction).any(action_fails) || trace.calls.iter().any(call_fails)
}

/// Whether sqlx may have rolled this entry back with a savepoint, and no call had to notice.
fn is_lost_with_a_savepoint(trace: &Trace, entry: &ActionRecord) -> bool {
    let has_savepoint = |call: &usize| trace.calls[*call].savepoint.is_some();
    lost_begins(trace, entry.transaction).any(|begin| {
        let callers = || trace.chain(begin.call);
        let innermost = callers().find(has_savepoint);
        // With `once`, such a call has lost its claim, so it must not succeed.
        let is_unreported = callers()
            .filter(|call| Some(*call) >= innermost)
            .map(|call| &trace.calls[call])
            .any(|call| call.form.once && call.outcome.is_ok());
        let is_inside = callers()
            .filter(has_savepoint)
            .any(|call| trace.chain(entry.call).any(|it| it == call));
        // sqlx now counts one savepoint too few, so the program's own rollback reaches one level
        // further, and its release is a `COMMIT` that says `Ok` in an aborted transaction.
        let reaches_further = trace.actions_in(entry.transaction).any(|(_, it)| {
            it.at > begin.at
                && (it.may_abort() || it.action == Action::EndSavepoint { releases: false })
        });
        !is_unreported && (is_inside || reaches_further)
    })
}

/// Each `begin()` that has failed or was dropped in the savepoint around a call, which makes sqlx
/// roll that savepoint back.
pub(crate) fn lost_begins(
    trace: &Trace,
    transaction: usize,
) -> impl Iterator<Item = &ActionRecord> {
    let has_not_begun = |it: &ActionRecord| {
        matches!(
            it.action,
            Action::Savepoint(SavepointEnd::DroppedWhileBeginning { .. })
        ) || !it.has_succeeded && matches!(it.action, Action::Savepoint(_) | Action::BeginSavepoint)
    };
    let is_in_savepoint = |it: &ActionRecord| {
        trace
            .chain(it.call)
            .any(|call| trace.calls[call].savepoint.is_some())
    };
    let is_sqlx = matches!(trace.client, Kind::Sqlx08 | Kind::Sqlx09);
    let actions = trace.actions_in(transaction).map(|(_, it)| it);
    actions.filter(move |it| is_sqlx && has_not_begun(it) && is_in_savepoint(it))
}
