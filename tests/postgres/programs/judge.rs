//! The seven rules. The judge knows what the program has seen, and the rows at the end. It knows nothing of the library's statements.
//!
//! 1. **A success is true.** If a caller has seen no error but a function's own, and its commit says `Ok`, then its entries are there, and
//!    those of each run that has returned `Ok`. It is excused if the same actions lose them without a lock, and show no further error.
//!    That is no excuse once a function has ended the transaction. And a transaction in which a statement has failed leaves no entries,
//!    unless the program has used a savepoint or has ended it.
//! 2. **Once is once.** With `once`, at most one run of a key leaves entries, apart from runs that have returned `Err` to a caller who
//!    then committed.
//! 3. **A replay is true.** If its caller commits, its value comes from a run that has committed.
//! 4. **A lock locks.** A balance that is only changed under one key loses no update.
//! 5. **An error is true.** After "rolled back" there are no entries of that run, and after "didn't start" there was no run.
//! 6. **It ends.** No call waits for ever. After a rollback of everything, the next request runs, and the pool's next user is unharmed.
//! 7. **Every refusal, error and panic has a cause** in the trace, see `causes.rs`.

use std::collections::BTreeSet;

use lockruntime::LockError;

use crate::actions::Action;
use crate::causes::has_cause;
use crate::database::Rows;
use crate::exceptions::{self, Exception};
use crate::program::{Key, Lock};
use crate::trace::{Actor, CallRecord, Failure, Run, Trace, TransactionEnd};

/// Returns the exceptions that the program has needed, or the rule that it has broken.
pub(crate) fn judge(trace: &Trace, rows: Option<&Rows>) -> Result<BTreeSet<Exception>, String> {
    let rows = rows.ok_or("rule 6: the program doesn't end")?;
    let mut judge = Judge {
        trace,
        rows,
        used: BTreeSet::new(),
    };
    for transaction in 0..trace.transactions.len() {
        judge.a_success_is_true(transaction)?;
        judge.a_failure_is_final(transaction)?;
    }
    for (key, balance) in rows.balances {
        judge.once_is_once(key)?;
        judge.a_lock_locks(key, balance)?;
    }
    for (number, call) in trace.calls.iter().enumerate() {
        judge.a_replay_is_true(number, call)?;
        judge.an_error_is_true(number, call)?;
        judge.it_ends(number, call)?;
        if !has_cause(trace, number) {
            return Err(format!(
                "rule 7: nothing explains the outcome of call {number}"
            ));
        }
    }
    match trace.harm.first() {
        Some(error) => Err(format!(
            "rule 6: the pool's next user is in a transaction, or fails: {error}"
        )),
        None => Ok(judge.used),
    }
}

struct Judge<'a> {
    trace: &'a Trace,
    rows: &'a Rows,
    used: BTreeSet<Exception>,
}

type Verdict = Result<(), String>;

impl Judge<'_> {
    fn a_success_is_true(&mut self, transaction: usize) -> Verdict {
        let record = &self.trace.transactions[transaction];
        let promised = self.trace.promised_entries(transaction);
        let lost = Vec::from_iter(promised.filter(|entry| !self.rows.entries.contains(entry)));
        if record.end != TransactionEnd::Committed || lost.is_empty() {
            return Ok(());
        }
        let exception = exceptions::for_lost_entries(self.trace, transaction, &lost);
        self.excuse(
            exception,
            format!("rule 1: transaction {transaction} has committed without the entries {lost:?}"),
        )
    }

    /// A function that ignores an error relies on this. Otherwise its key counts as done without its entries.
    fn a_failure_is_final(&self, transaction: usize) -> Verdict {
        let actions = || self.trace.actions_in(transaction);
        let may_recover = actions().any(|(_, it)| {
            matches!(
                it.action,
                Action::Savepoint(_) | Action::BeginSavepoint | Action::EndTransaction { .. }
            )
        });
        let has_entries = actions().any(|(entry, _)| self.rows.entries.contains(&entry));
        match actions().find(|(_, it)| !it.has_succeeded) {
            Some((failed, _)) if has_entries && !may_recover => Err(format!(
                "rule 1: transaction {transaction} has committed, although its action {failed} has failed"
            )),
            _ => Ok(()),
        }
    }

    fn once_is_once(&mut self, key: Key) -> Verdict {
        let counts = |&number: &usize| {
            let call = &self.trace.calls[number];
            call.key == key
                && call.form.once
                && self.has_entries(number)
                && !self.was_committed_after_err(call)
        };
        let mut runs: Vec<usize> = (0..self.trace.calls.len()).filter(counts).collect();
        runs.sort_by_key(|run| self.trace.calls[*run].started);
        // each run but the last needs a reason why it has left the key free
        for run in runs.iter().rev().skip(1) {
            let exception = exceptions::for_lost_claim(self.trace, *run);
            self.excuse(
                exception,
                format!("rule 2: the calls {runs:?} have each left entries"),
            )?;
        }
        Ok(())
    }

    /// A later function's `COMMIT` counts as the caller's. So does the one that sqlx sends for a savepoint, once it has lost count of them.
    fn was_committed_after_err(&self, call: &CallRecord) -> bool {
        let commits_later = (self.trace.endings(call.transaction)).any(|it| {
            it.at > call.began
                && matches!(
                    it.action,
                    Action::EndTransaction { commits: true, .. }
                        | Action::EndSavepoint { releases: true }
                )
        });
        let has_committed =
            self.trace.transactions[call.transaction].end != TransactionEnd::RolledBack;
        let is_told_of_err = matches!(call.outcome, Err(Failure::Own | Failure::Other));
        call.form.lock != Lock::Transaction
            && is_told_of_err
            && !exceptions::has_ended_during(self.trace, call)
            && (has_committed || commits_later)
    }

    fn a_replay_is_true(&self, number: usize, call: &CallRecord) -> Verdict {
        let Ok(Some(value)) = call.outcome else {
            return Ok(());
        };
        let source = &self.trace.calls[value];
        let is_true = match call.run {
            Run::Ok => value == number,
            Run::Begun | Run::Err => false,
            // within one transaction, rule 1 checks the entries
            Run::None => {
                let must_have_committed = source.transaction != call.transaction
                    && self.trace.transactions[call.transaction].end == TransactionEnd::Committed;
                let has_committed = self
                    .trace
                    .entries_of(value)
                    .all(|entry| self.rows.entries.contains(&entry))
                    && self.may_have_committed(source);
                call.form.once
                    && source.form.once
                    && source.key == call.key
                    && source.run == Run::Ok
                    && (has_committed || !must_have_committed)
            }
        };
        is_true
            .then_some(())
            .ok_or_else(|| format!("rule 3: call {number} has returned the value of call {value}"))
    }

    fn a_lock_locks(&mut self, key: Key, balance: i64) -> Verdict {
        let committed = self.rows.entries.iter().map(|it| &self.trace.actions[*it]);
        let committed: Vec<_> = committed.filter(|it| it.action.deposits_to(key)).collect();
        let deposits = committed.len();
        if balance.try_into() == Ok(deposits) {
            return Ok(());
        }
        let exception = exceptions::for_lost_update(self.trace, &committed);
        self.excuse(
            exception,
            format!(
                "rule 4: {deposits} deposits under the key {key:?} have made a balance of {balance}"
            ),
        )
    }

    fn an_error_is_true(&mut self, number: usize, call: &CallRecord) -> Verdict {
        let (says_rolled_back, says_not_started) = match &call.outcome {
            Err(Failure::Lock(LockError::CommitUnknown { .. })) => (false, false),
            Err(Failure::Lock(error)) => (error.is_rolled_back(), !error.is_rolled_back()),
            Err(Failure::Own | Failure::Other) => (call.form.lock == Lock::Transaction, false),
            Ok(None) => (false, call.form.has_value() && !call.form.is_mute()),
            Ok(Some(_)) | Err(Failure::Panicked(_) | Failure::Dropped) => (false, false),
        };
        if says_not_started && call.run != Run::None {
            return Err(format!(
                "rule 5: call {number} says that its function didn't start"
            ));
        }
        if says_rolled_back && self.has_entries(number) {
            let exception = exceptions::for_false_rollback(self.trace, call);
            return self.excuse(
                exception,
                format!("rule 5: call {number} says that it was rolled back, and has left entries"),
            );
        }
        Ok(())
    }

    fn it_ends(&self, number: usize, call: &CallRecord) -> Verdict {
        if self.trace.transactions[call.transaction].actor != Actor::Probe {
            return Ok(());
        }
        let mut earlier = self.trace.calls[..number].iter();
        let may_be_done = earlier.any(|it| it.key == call.key && self.may_have_left_result(it));
        let is_right = match &call.outcome {
            Ok(_) => call.run == Run::Ok || may_be_done,
            Err(Failure::Lock(LockError::NoResult { .. })) => may_be_done,
            Err(_) => false,
        };
        is_right.then_some(()).ok_or_else(|| {
            format!(
                "rule 6: the key {:?} isn't free for call {number}",
                call.key
            )
        })
    }

    /// A claim counts as a result.
    fn may_have_left_result(&self, call: &CallRecord) -> bool {
        let has_ended = self.trace.endings(call.transaction).next().is_some();
        call.form.once && (has_ended || call.run == Run::Ok && self.may_have_committed(call))
    }

    fn may_have_committed(&self, call: &CallRecord) -> bool {
        self.trace.transactions[call.transaction].end != TransactionEnd::RolledBack
            || self.trace.endings(call.transaction).next().is_some()
    }

    fn has_entries(&self, call: usize) -> bool {
        self.trace
            .entries_of(call)
            .any(|entry| self.rows.entries.contains(&entry))
    }

    fn excuse(&mut self, exception: Option<Exception>, violation: String) -> Verdict {
        self.used.insert(exception.ok_or(violation)?);
        Ok(())
    }
}
