//! Tests of the judge: made-up traces of a broken library, each beside the nearest one that a
//! documented limit excuses.

use tests_postgres::Kind;

use crate::actions::Action;
use crate::causes::LIBRARY_PANIC;
use crate::database::Rows;
use crate::functions::Outcome;
use crate::interpreter::MEANT;
use crate::judge::judge;
use crate::program::{Form, Isolation, Key, Lock, Mode, Returns, SavepointEnd};
use crate::trace::TransactionEnd::{Committed, RolledBack};
use crate::trace::{Actor, EndedBy, Failure, Run, Savepoint, Trace};

const PLAIN: Form = Form {
    lock: Lock::Within,
    once: false,
    mode: Mode::Queue,
};
const ONCE: Form = Form {
    once: true,
    ..PLAIN
};
const MANUAL: Form = Form {
    lock: Lock::Manual,
    ..PLAIN
};
const SKIP: Form = Form {
    mode: Mode::Skip(Returns::Unit),
    ..PLAIN
};

fn new_trace() -> Trace {
    Trace::new(Kind::Sqlx09, Isolation::ReadCommitted)
}

impl Trace {
    fn begin(&mut self) -> usize {
        self.add_transaction(Actor::First, false, true)
    }

    fn start(&mut self, transaction: usize, form: Form) -> usize {
        let call = self.add_call(transaction, None, form, Key::A);
        self.record_run(call, Run::Begun);
        call
    }

    fn act(&mut self, transaction: usize, call: Option<usize>, action: Action) -> usize {
        let entry = self.add_action(transaction, call, action);
        self.actions[entry].has_succeeded = true;
        entry
    }

    fn roll_back_in(&mut self, call: usize) {
        let action = Action::EndTransaction {
            commits: false,
            begins_another: false,
        };
        let entry = self.act(self.calls[call].transaction, Some(call), action);
        self.actions[entry].ends_transaction = Some(EndedBy::PlainSql);
    }

    fn finish(&mut self, call: usize, run: Run, outcome: Outcome) {
        self.calls[call].run = run;
        self.calls[call].returned = self.now();
        self.calls[call].ended = self.now();
        self.calls[call].outcome = outcome;
    }

    /// Two joined deposits that both read 0.
    fn race(&mut self, transaction: usize, form: Form) -> [usize; 2] {
        let calls = [(); 2].map(|()| self.start(transaction, form));
        for call in calls {
            self.act(transaction, Some(call), Action::ReadBalance(Key::A));
        }
        calls.map(|call| {
            let entry = self.act(transaction, Some(call), Action::WriteBalance(Key::A, 1));
            self.finish(call, Run::Ok, Ok(Some(call)));
            entry
        })
    }

    /// The broken rule, or the exceptions that were needed.
    fn verdict(&self, entries: &[usize], balance: i64) -> String {
        let rows = Rows {
            entries: entries.iter().copied().collect(),
            balances: [(Key::A, balance), (Key::B, 0)],
        };
        match judge(self, Some(&rows)) {
            Ok(exceptions) => format!("{exceptions:?}"),
            Err(violation) => violation.split(':').next().unwrap().to_owned(),
        }
    }
}

#[test]
fn a_lost_claim_only_excuses_later_runs() {
    for (rolls_back, verdict) in [
        ([true, false], "{EndedAndInterrupted}"),
        ([false, true], "rule 2"),
    ] {
        let mut trace = new_trace();
        let entries = rolls_back.map(|rolls_back| {
            let tx = trace.begin();
            let call = trace.start(tx, ONCE);
            if rolls_back {
                trace.roll_back_in(call);
            }
            let entry = trace.act(tx, Some(call), Action::Write);
            if rolls_back {
                trace.finish(call, Run::Begun, Err(Failure::Panicked(MEANT.into())));
                trace.end_transaction(tx, RolledBack);
            } else {
                trace.finish(call, Run::Ok, Ok(Some(call)));
                trace.end_transaction(tx, Committed);
            }
            entry
        });
        assert_eq!(trace.verdict(&entries, 0), verdict);
    }
}

#[test]
fn only_committed_deposits_that_overlap_excuse_a_lost_update() {
    for (form, verdict) in [(MANUAL, "{JoinedWithoutTheAttribute}"), (PLAIN, "rule 4")] {
        let mut trace = new_trace();
        let other = trace.begin();
        trace.race(other, MANUAL);
        trace.end_transaction(other, RolledBack);
        let tx = trace.begin();
        let entries = trace.race(tx, form);
        trace.end_transaction(tx, Committed);
        assert_eq!(trace.verdict(&entries, 1), verdict);
    }
}

#[test]
fn a_lost_savepoint_only_excuses_its_own_rows_and_no_success_with_once() {
    for (form, verdict) in [(PLAIN, "{SavepointEndedBySqlx}"), (ONCE, "rule 1")] {
        let mut trace = new_trace();
        let tx = trace.begin();
        let callers_entry = trace.act(tx, None, Action::Write);
        trace.act(tx, None, Action::BeginSavepoint);
        let call = trace.start(tx, form);
        trace.calls[call].savepoint = Some(Savepoint::Released);
        trace.act(tx, Some(call), Action::Write);
        let dropped = SavepointEnd::DroppedWhileBeginning { query_fails: false };
        trace.act(tx, Some(call), Action::Savepoint(dropped));
        trace.finish(call, Run::Ok, Ok(Some(call)));
        let release = trace.act(tx, None, Action::EndSavepoint { releases: true });
        trace.actions[release].ends_transaction = Some(EndedBy::Client);
        trace.end_transaction(tx, Committed);
        assert_eq!(trace.verdict(&[callers_entry], 0), verdict);
        assert_eq!(trace.verdict(&[], 0), "rule 1");
    }
}

#[test]
fn a_panic_of_the_library_needs_a_cause() {
    for (rolls_back, verdict) in [(true, "{}"), (false, "rule 7")] {
        let mut trace = new_trace();
        let tx = trace.begin();
        let call = trace.start(tx, SKIP);
        if rolls_back {
            trace.roll_back_in(call);
        }
        trace.finish(call, Run::Ok, Err(Failure::Panicked(LIBRARY_PANIC.into())));
        trace.end_transaction(tx, RolledBack);
        assert_eq!(trace.verdict(&[], 0), verdict);
    }
}

#[test]
fn a_free_key_is_not_skipped() {
    for (is_free, verdict) in [(false, "{}"), (true, "rule 7")] {
        let mut trace = new_trace();
        let other = trace.begin();
        let holder = trace.start(other, PLAIN);
        trace.finish(holder, Run::Ok, Ok(Some(holder)));
        if is_free {
            trace.end_transaction(other, Committed);
        }
        let tx = trace.begin();
        let call = trace.add_call(tx, None, SKIP, Key::A);
        trace.finish(call, Run::None, Ok(None));
        trace.end_transaction(tx, Committed);
        assert_eq!(trace.verdict(&[], 0), verdict);
    }
}
