//! Rule 7: what must have happened for a call to be refused, to fail or to panic. Without this
//! rule, a lock that never runs anything would pass.

use lockruntime::LockError;
use tests_postgres::Kind;

use crate::exceptions::lost_begins;
use crate::interpreter::{DIESEL_PANIC, MEANT};
use crate::program::{Isolation, Lock, Mode, Returns};
use crate::trace::{ActionRecord, CallRecord, Failure, Run, Trace};

/// Part of the library's panic in a call that can't return an error.
pub(crate) const LIBRARY_PANIC: &str = "The function's return type can't report this error";

pub(crate) fn has_cause(trace: &Trace, number: usize) -> bool {
    let call = &trace.calls[number];
    let causes = Causes {
        trace,
        number,
        call,
    };
    match &call.outcome {
        Ok(None) if call.run == Run::None => {
            causes.may_be_busy()
                || causes.may_find_result()
                || call.form.is_mute() && causes.may_fail()
        }
        Ok(_) | Err(Failure::Own | Failure::Other | Failure::Dropped) => true,
        Err(Failure::Lock(LockError::Busy { .. })) => causes.may_be_busy(),
        Err(Failure::Lock(LockError::NoResult { .. })) => causes.may_find_result(),
        Err(Failure::Lock(LockError::Misuse { .. })) => {
            causes.may_find_claim() || causes.has_ended()
        }
        Err(Failure::Lock(LockError::CommitUnknown { .. })) => causes.has_ended(),
        Err(Failure::Lock(LockError::Backend { .. })) => {
            causes.may_be_aborted() || causes.may_conflict()
        }
        Err(Failure::Lock(_)) => false,
        Err(Failure::Panicked(message)) => causes.may_panic(message),
    }
}

struct Causes<'a> {
    trace: &'a Trace,
    number: usize,
    call: &'a CallRecord,
}

impl Causes<'_> {
    /// The other calls for this key that have begun before this one has ended.
    fn rivals(&self) -> impl Iterator<Item = &CallRecord> {
        self.trace.calls.iter().filter(|it| {
            it.key == self.call.key && it.began != self.call.began && it.began < self.call.ended
        })
    }

    /// Whether the call's transaction has such an action before the call's end.
    fn has_action(&self, condition: impl Fn(&ActionRecord) -> bool) -> bool {
        let mut actions = self.trace.actions_in(self.call.transaction);
        actions.any(|(_, it)| it.at < self.call.ended && condition(it))
    }

    /// A transaction outlasts its owner if it is cleaned up in the background, or if its
    /// connection is closed.
    fn may_be_open(&self, transaction: usize, time: usize) -> bool {
        let mut actions = self.trace.actions_in(transaction);
        let mut calls = self.trace.calls.iter();
        self.trace.transactions[transaction].ended > time
            || actions.any(|(_, it)| it.may_abort() || it.ends_transaction.is_some())
            || calls.any(|it| it.transaction == transaction && it.is_interrupted())
    }

    fn may_be_busy(&self) -> bool {
        self.call.form.mode != Mode::Queue
            && self.rivals().any(|it| {
                it.transaction != self.call.transaction
                    && self.may_be_open(it.transaction, self.call.began)
            })
    }

    /// A claim that has committed counts as a result. That can be the call's own, if a joined
    /// function commits before the call takes it back to wait for its turn.
    fn may_find_result(&self) -> bool {
        let may_have_left_one = |it: &CallRecord| {
            it.run == Run::Ok || self.trace.endings(it.transaction).next().is_some()
        };
        let is_joined = self.trace.transactions[self.call.transaction].is_joined;
        self.call.form.once
            && (is_joined && self.has_ended()
                || self
                    .rivals()
                    .any(|it| it.form.once && may_have_left_one(it)))
    }

    /// Whether an unfinished call of this transaction may have the claim. Annotated calls that
    /// aren't nested wait for each other instead.
    fn may_find_claim(&self) -> bool {
        let is_unfinished = |it: &CallRecord| {
            let takes_turns = self.call.outer.is_none()
                && it.form.lock == Lock::Within
                && self.call.form.lock == Lock::Within;
            let may_have_failed =
                it.form.is_mute() && (self.may_be_aborted() || self.may_conflict());
            it.ended > self.call.began && !takes_turns || it.is_interrupted() || may_have_failed
        };
        self.call.form.once
            && self.rivals().any(|it| {
                it.form.once && it.transaction == self.call.transaction && is_unfinished(it)
            })
    }

    /// Whether the transaction, or a savepoint around a call, has ended before its owner ended it.
    fn has_ended(&self) -> bool {
        self.has_action(|it| it.ends_transaction.is_some())
            || lost_begins(self.trace, self.call.transaction).any(|it| it.at < self.call.ended)
    }

    fn may_be_aborted(&self) -> bool {
        self.has_action(ActionRecord::may_abort) || self.has_ended()
    }

    /// Whether a concurrent transaction may have caused a serialization failure.
    fn may_conflict(&self) -> bool {
        let own = &self.trace.transactions[self.call.transaction];
        let mut all = self.trace.transactions.iter();
        self.trace.isolation != Isolation::ReadCommitted
            && all.any(|it| {
                it.began != own.began && it.began < self.call.ended && it.ended > own.began
            })
    }

    fn may_fail(&self) -> bool {
        self.may_be_aborted() || self.may_conflict() || self.may_find_claim()
    }

    fn may_panic(&self, message: &str) -> bool {
        let form = self.call.form;
        let has_or_else = form.mode == Mode::Skip(Returns::UnitOrElse);
        let has_dropped_a_query = self.has_action(|it| it.action.drops());
        let is_from_inner_call = self.trace.calls.iter().any(|it| {
            it.outer == Some(self.number)
                && matches!(&it.outcome, Err(Failure::Panicked(inner)) if inner == message)
        });
        if is_from_inner_call {
            true
        } else if message.contains(MEANT) {
            self.call.run == Run::Begun
                || has_or_else && (self.may_fail() || self.may_find_result())
        } else if message.contains(LIBRARY_PANIC) {
            form.is_mute() && !has_or_else && (self.has_ended() || has_dropped_a_query)
        } else {
            let is_diesel = matches!(self.trace.client, Kind::DieselBb8 | Kind::DieselDeadpool);
            message.contains(DIESEL_PANIC) && is_diesel && has_dropped_a_query
        }
    }
}
