//! What a program has seen while it ran. Records name each other by their place in their list.

use std::collections::BTreeSet;
use std::fmt;

use lockruntime::LockError;
use tests_postgres::Kind;

use crate::actions::Action;
use crate::clients::SqlError;
use crate::program::{Form, Isolation, Key};

pub(crate) struct Trace {
    pub(crate) client: Kind,
    pub(crate) isolation: Isolation,
    pub(crate) transactions: Vec<TransactionRecord>,
    pub(crate) calls: Vec<CallRecord>,
    /// The place of an action is also the number of the entry that it writes.
    pub(crate) actions: Vec<ActionRecord>,
    /// Why a pool's next user has failed.
    pub(crate) harm: Vec<String>,
    clock: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Actor {
    First,
    Beside,
    Again,
    Probe,
}

#[derive(Debug)]
pub(crate) struct TransactionRecord {
    pub(crate) actor: Actor,
    /// It belongs to a call with `transaction`.
    pub(crate) is_the_librarys: bool,
    pub(crate) is_joined: bool,
    pub(crate) began: usize,
    /// `usize::MAX` until its owner has committed or rolled back.
    pub(crate) ended: usize,
    pub(crate) end: TransactionEnd,
    /// The entries that the same actions leave without a lock. It is only known after a commit that has lost entries, and only if those
    /// actions and their commit show no further error.
    pub(crate) entries_without_lock: Option<BTreeSet<usize>>,
}

/// What the program was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionEnd {
    Committed,
    RolledBack,
    Unknown,
}

#[derive(Debug)]
pub(crate) struct CallRecord {
    pub(crate) transaction: usize,
    pub(crate) outer: Option<usize>,
    pub(crate) form: Form,
    pub(crate) key: Key,
    pub(crate) began: usize,
    /// `usize::MAX` until the call has ended.
    pub(crate) ended: usize,
    pub(crate) run: Run,
    /// `usize::MAX` until its function has started.
    pub(crate) started: usize,
    /// `usize::MAX` until its function has returned.
    pub(crate) returned: usize,
    pub(crate) savepoint: Option<Savepoint>,
    /// The value is the call whose run has made it.
    pub(crate) outcome: Result<Option<usize>, Failure>,
}

/// How the program has ended the savepoint around a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Savepoint {
    Released,
    RolledBack,
}

/// How far the function of a call has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Run {
    None,
    Begun,
    /// Also every return of a function that can't return an error.
    Ok,
    Err,
}

#[derive(Debug)]
pub(crate) enum Failure {
    /// The function has declined, or one of its statements has failed.
    Own,
    /// The library's error for this call.
    Lock(LockError),
    /// A conflict, or an inner call that has ended with anything but its function's own error.
    Other,
    Panicked(String),
    Dropped,
}

#[derive(Debug)]
pub(crate) struct ActionRecord {
    pub(crate) transaction: usize,
    pub(crate) call: Option<usize>,
    pub(crate) at: usize,
    pub(crate) action: Action,
    pub(crate) has_succeeded: bool,
    pub(crate) ends_transaction: Option<EndedBy>,
    pub(crate) begins_transaction: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndedBy {
    PlainSql,
    /// The client has ended it by itself, and says so.
    Client,
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

impl From<SqlError> for Failure {
    fn from(error: SqlError) -> Self {
        if error.is_conflict() {
            Self::Other
        } else {
            Self::Own
        }
    }
}

impl Trace {
    pub(crate) fn new(client: Kind, isolation: Isolation) -> Self {
        Self {
            client,
            isolation,
            transactions: Vec::new(),
            calls: Vec::new(),
            actions: Vec::new(),
            harm: Vec::new(),
            clock: 0,
        }
    }

    pub(crate) fn add_transaction(
        &mut self,
        actor: Actor,
        is_the_librarys: bool,
        is_joined: bool,
    ) -> usize {
        let began = self.now();
        self.transactions.push(TransactionRecord {
            actor,
            is_the_librarys,
            is_joined,
            began,
            ended: usize::MAX,
            end: TransactionEnd::Unknown,
            entries_without_lock: None,
        });
        self.transactions.len() - 1
    }

    pub(crate) fn end_transaction(&mut self, transaction: usize, end: TransactionEnd) {
        self.transactions[transaction].ended = self.now();
        self.transactions[transaction].end = end;
    }

    pub(crate) fn add_call(
        &mut self,
        transaction: usize,
        outer: Option<usize>,
        form: Form,
        key: Key,
    ) -> usize {
        let began = self.now();
        self.calls.push(CallRecord {
            transaction,
            outer,
            form,
            key,
            began,
            ended: usize::MAX,
            run: Run::None,
            started: usize::MAX,
            returned: usize::MAX,
            savepoint: None,
            outcome: Err(Failure::Dropped),
        });
        self.calls.len() - 1
    }

    pub(crate) fn record_run(&mut self, call: usize, run: Run) {
        if run == Run::Begun {
            self.calls[call].started = self.now();
        }
        self.calls[call].run = run;
    }

    pub(crate) fn add_action(
        &mut self,
        transaction: usize,
        call: Option<usize>,
        action: Action,
    ) -> usize {
        let at = self.now();
        self.actions.push(ActionRecord {
            transaction,
            call,
            at,
            action,
            has_succeeded: false,
            ends_transaction: None,
            begins_transaction: false,
        });
        self.actions.len() - 1
    }

    /// Whether the program has rolled back a savepoint around this call.
    pub(crate) fn is_undone(&self, call: usize) -> bool {
        self.chain(Some(call))
            .any(|it| self.calls[it].savepoint == Some(Savepoint::RolledBack))
    }

    /// A time that is later than all earlier ones.
    pub(crate) fn now(&mut self) -> usize {
        self.clock += 1;
        self.clock
    }

    pub(crate) fn actions_in(
        &self,
        transaction: usize,
    ) -> impl Iterator<Item = (usize, &ActionRecord)> {
        (self.actions.iter().enumerate()).filter(move |(_, it)| it.transaction == transaction)
    }

    /// The actions that have ended this transaction before its owner did.
    pub(crate) fn endings(&self, transaction: usize) -> impl Iterator<Item = &ActionRecord> {
        (self.actions_in(transaction).map(|(_, it)| it)).filter(|it| it.ends_transaction.is_some())
    }

    /// The entries that a run has written without an error.
    pub(crate) fn entries_of(&self, call: usize) -> impl Iterator<Item = usize> {
        let all = self.actions_in(self.calls[call].transaction);
        all.filter(move |(_, it)| it.call == Some(call) && it.has_written())
            .map(|(entry, _)| entry)
    }

    /// The entries that a commit promises: those of the caller, and of each run that has returned `Ok` and wasn't undone.
    pub(crate) fn promised_entries(&self, transaction: usize) -> impl Iterator<Item = usize> {
        let is_promised = |it: &ActionRecord| {
            it.has_written()
                && it
                    .call
                    .is_none_or(|call| self.calls[call].run == Run::Ok && !self.is_undone(call))
        };
        self.actions_in(transaction)
            .filter(move |(_, it)| is_promised(it))
            .map(|(entry, _)| entry)
    }

    /// This call, and those around it.
    pub(crate) fn chain(&self, call: Option<usize>) -> impl Iterator<Item = usize> {
        std::iter::successors(call, |call| self.calls[*call].outer)
    }
}

impl ActionRecord {
    pub(crate) fn may_abort(&self) -> bool {
        !self.has_succeeded || self.action.drops()
    }

    pub(crate) fn has_written(&self) -> bool {
        self.has_succeeded && self.action.writes()
    }
}

impl CallRecord {
    pub(crate) fn is_interrupted(&self) -> bool {
        matches!(self.outcome, Err(Failure::Panicked(_) | Failure::Dropped))
    }

    pub(crate) fn lasts_at(&self, time: usize) -> bool {
        (self.began..self.ended).contains(&time)
    }
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, transaction) in self.transactions.iter().enumerate() {
            writeln!(f, "transaction {place}: {transaction:?}")?;
            for (number, call) in self
                .calls
                .iter()
                .enumerate()
                .filter(|(_, it)| it.transaction == place)
            {
                let CallRecord {
                    outer,
                    form,
                    key,
                    began,
                    ended,
                    run,
                    outcome,
                    ..
                } = call;
                let outcome = match outcome {
                    Err(Failure::Lock(error)) => format!("{error:#}"),
                    outcome => format!("{outcome:?}"),
                };
                writeln!(
                    f,
                    "  call {number} in {outer:?}, from {began} to {ended}: {key:?}, {form:?}, run: {run:?}, outcome: {outcome}"
                )?;
            }
            for (entry, it) in self.actions_in(place) {
                let ends = it.ends_transaction.map_or(String::new(), |by| {
                    format!(", ends the transaction: {by:?}")
                });
                let outcome = if it.has_succeeded { "ok" } else { "failed" };
                writeln!(
                    f,
                    "  action {entry} of call {:?}, at {}: {:?}, {outcome}{ends}",
                    it.call, it.at, it.action
                )?;
            }
        }
        Ok(())
    }
}
