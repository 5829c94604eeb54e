//! Runs a program, and records what it sees.
//!
//! The first request and what happens beside it take turns: one goes on until it is blocked or over, and the other waits for that. So a
//! seed gives the same order again, apart from joined calls, and from a waiter that wakes in the middle of a step.

use std::any::Any as AnyValue;
use std::cell::{Cell, RefCell};
use std::future::pending;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join_all};
use lockruntime::LockError;
use lockruntime::transaction::{Connection, Driver};
use tests::timing;
use tests_postgres::{Any, Pool, Pooled};
use tokio::sync::{Notify, watch};

use crate::actions::Action;
use crate::clients::{Client, SqlError, client};
use crate::database::{Database, Pools, Rows, Scope};
use crate::functions::{Outcome, call_with_transaction, call_within};
use crate::program::{Beside, Call, Caller, End, Key, Lock, Program, Request, Step};
use crate::trace::{
    ActionRecord, Actor, CallRecord, EndedBy, Failure, Run, Trace, TransactionEnd,
    TransactionRecord,
};

/// The message of a function's own panic.
pub(crate) const MEANT: &str = "the function panics";

/// Runs the program. There are no rows if it doesn't end.
pub(crate) async fn run(database: &Database, program: &Program) -> (Trace, Option<Rows>) {
    let interpreter = Interpreter {
        database,
        program,
        pools: database.pools(program.client, program.isolation),
        scope: database.new_scope().await,
        trace: RefCell::default(),
        points: Cell::new(0),
        beside: watch::Sender::new(State::Waits),
        is_first_over: watch::Sender::new(false),
    };
    let rows = tokio::time::timeout(timing::timeout(), interpreter.run()).await;
    (interpreter.trace.into_inner(), rows.ok())
}

struct Interpreter<'a> {
    database: &'a Database,
    program: &'a Program,
    pools: Pools,
    scope: Scope,
    trace: RefCell<Trace>,
    /// How many points the first request has passed.
    points: Cell<usize>,
    beside: watch::Sender<State>,
    is_first_over: watch::Sender<bool>,
}

/// Of what happens beside the first request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Waits,
    Runs,
    Holds,
    Over,
}

/// Who performs an action or makes a call.
#[derive(Clone, Copy)]
struct Site {
    actor: Actor,
    transaction: usize,
    call: Option<usize>,
}

/// The body of one call's function.
#[derive(Clone, Copy)]
pub(crate) struct Work<'a> {
    interpreter: &'a Interpreter<'a>,
    call: &'a Call,
    number: usize,
    site: Site,
    drops: &'a Notify,
}

impl Interpreter<'_> {
    async fn run(&self) -> Rows {
        let (request, pool) = (&self.program.request, &self.pools.own);
        if let Beside::Holder(_) | Beside::RowHolder { .. } = self.program.beside {
            self.beside.send_replace(State::Runs);
        }
        let first = async {
            until(&self.beside, |state| *state != State::Runs).await;
            self.request(Actor::First, request, pool).await;
            self.is_first_over.send_replace(true);
        };
        tokio::join!(biased; first, self.run_beside());
        self.use_pool(&self.pools.beside).await;
        self.use_pool(pool).await;
        self.request(Actor::Again, request, pool).await;
        self.use_pool(pool).await;
        for key in [Key::A, Key::B] {
            if self.trace.borrow().calls.iter().any(|call| call.key == key) {
                self.request(Actor::Probe, &request.probe(key), pool).await;
            }
        }
        let rows = self.database.rows(self.scope).await;
        self.repeat_losses_without_lock(&rows).await;
        rows
    }

    /// The pool's next user. It also waits for the cleanup of a call with `transaction`, which has the only connection.
    async fn use_pool(&self, pool: &Pool) {
        if let Err(error) = pool
            .run("SELECT 1 / (now() = statement_timestamp())::int")
            .await
        {
            self.trace.borrow_mut().harm.push(error.to_string());
        }
    }

    // --- callers

    async fn request(&self, actor: Actor, request: &Request, pool: &Pool) {
        if let Some(caller) = request.caller {
            return self.request_within(actor, request, caller, pool).await;
        }
        let calls = request
            .calls
            .iter()
            .map(|call| self.own_transaction(actor, request, call, pool));
        if request.is_joined {
            join_all(calls).await;
        } else {
            for call in calls {
                call.await;
            }
        }
    }

    async fn own_transaction(&self, actor: Actor, request: &Request, call: &Call, pool: &Pool) {
        let site = self.new_transaction(actor, request);
        let (number, _) = self.call(site, call, Callee::Pool(pool)).await;
        let mut trace = self.trace.borrow_mut();
        let record = &trace.calls[number];
        trace.transactions[site.transaction].end = match &record.outcome {
            Ok(_) if call.form.is_mute() => TransactionEnd::Unknown,
            Ok(_) => TransactionEnd::Committed,
            Err(Failure::Dropped) if record.run == Run::Ok => TransactionEnd::Unknown,
            Err(Failure::Lock(LockError::CommitUnknown { .. })) => TransactionEnd::Unknown,
            Err(_) => TransactionEnd::RolledBack,
        };
    }

    async fn request_within(&self, actor: Actor, request: &Request, caller: Caller, pool: &Pool) {
        let site = self.new_transaction(actor, request);
        let mut connection = Any::acquire(pool).await.unwrap();
        let mut tx = Any::begin(&mut connection).await.unwrap();
        let wants_commit = self
            .caller(site, request, caller, client(&mut tx))
            .await
            .is_ok();
        self.pass_point(actor).await;
        let has_committed = match wants_commit {
            true => Any::commit(tx).await.is_ok(),
            // sqlx may answer with the error of a dropped query, and then rolls back when the connection returns to its pool
            false => Any::roll_back(tx).map(|_| false).await,
        };
        self.give_back(site.transaction, connection);
        self.trace.borrow_mut().transactions[site.transaction].end = match has_committed {
            true => TransactionEnd::Committed,
            false => TransactionEnd::RolledBack,
        };
    }

    /// An error makes the caller roll back.
    async fn caller(
        &self,
        site: Site,
        request: &Request,
        caller: Caller,
        tx: &mut dyn Client,
    ) -> Result<(), Failure> {
        let goes_on = |(_, failure)| match failure {
            Some(Failure::Own) if caller.commits_after_err => Ok(()),
            Some(failure) => Err(failure),
            None => Ok(()),
        };
        if caller.writes_before {
            self.act(site, Action::Write, tx).await?;
        }
        if request.is_joined {
            let shared = tx.as_shared().expect("only tokio-postgres joins calls");
            let calls = request.calls.iter().map(|call| async move {
                self.call(site, call, Callee::Within(&mut { shared })).await
            });
            join_all(calls).await.into_iter().try_for_each(goes_on)?;
        } else {
            for call in &request.calls {
                goes_on(self.call(site, call, Callee::Within(tx)).await)?;
            }
        }
        if caller.writes_after {
            self.act(site, Action::Write, tx).await?;
        }
        Ok(())
    }

    /// Closes a connection whose client has lost count of its transactions, which happens without a lock too.
    fn give_back(&self, transaction: usize, mut connection: Pooled) {
        let begins = |(_, it): (_, &ActionRecord)| it.begins_transaction;
        if connection.has_open_transaction() == Some(true)
            || self.trace.borrow().actions_in(transaction).any(begins)
        {
            Any::close(connection);
        }
    }

    fn new_transaction(&self, actor: Actor, request: &Request) -> Site {
        self.add_transaction(actor, request.caller.is_none(), request.is_joined)
    }

    fn add_transaction(&self, actor: Actor, is_the_librarys: bool, is_joined: bool) -> Site {
        let transactions = &mut self.trace.borrow_mut().transactions;
        transactions.push(TransactionRecord {
            actor,
            is_the_librarys,
            is_joined,
            end: TransactionEnd::Unknown,
            entries_without_lock: None,
        });
        Site {
            actor,
            transaction: transactions.len() - 1,
            call: None,
        }
    }

    // --- calls and actions

    /// Returns the number of the call, and what its failure is for the code around it.
    async fn call(&self, site: Site, call: &Call, callee: Callee<'_>) -> (usize, Option<Failure>) {
        self.pass_point(site.actor).await;
        let number = {
            let mut trace = self.trace.borrow_mut();
            let began = trace.now();
            trace.calls.push(CallRecord {
                transaction: site.transaction,
                outer: site.call,
                form: call.form,
                key: call.key,
                began,
                ended: usize::MAX,
                run: Run::None,
                outcome: Err(Failure::Dropped),
            });
            trace.calls.len() - 1
        };
        let (drops, locks, key) = (
            Notify::new(),
            &self.database.locks,
            self.scope.key(call.key),
        );
        let site = Site {
            call: Some(number),
            ..site
        };
        let work = Work {
            interpreter: self,
            call,
            number,
            site,
            drops: &drops,
        };
        let locked: LocalBoxFuture<'_, Outcome> = match callee {
            Callee::Within(tx) => Box::pin(call_within(call.form, locks, &key, tx, work)),
            Callee::Pool(pool) => {
                Box::pin(call_with_transaction(call.form, locks, &key, pool, work))
            }
        };
        let outcome = tokio::select! {
            biased;
            outcome = AssertUnwindSafe(locked).catch_unwind() => outcome.unwrap_or_else(|panic| Err(Failure::Panicked(message(&*panic)))),
            () = drops.notified() => Err(Failure::Dropped),
        };
        let failure = outcome.as_ref().err().map(|failure| match failure {
            Failure::Own => Failure::Own,
            Failure::Panicked(message) => Failure::Panicked(message.clone()),
            Failure::Lock(_) | Failure::Other | Failure::Dropped => Failure::Other,
        });
        let mut trace = self.trace.borrow_mut();
        trace.calls[number].ended = trace.now();
        trace.calls[number].outcome = outcome;
        (number, failure)
    }

    async fn act(&self, site: Site, action: Action, tx: &mut dyn Client) -> Result<i64, SqlError> {
        let barrier = match action.drops() {
            true => Some(self.database.barrier().await),
            false => None,
        };
        let entry = {
            let mut trace = self.trace.borrow_mut();
            let at = trace.now();
            trace.actions.push(ActionRecord {
                transaction: site.transaction,
                call: site.call,
                at,
                action,
                has_succeeded: false,
                ends_transaction: None,
                begins_transaction: false,
            });
            trace.actions.len() - 1
        };
        let was_open = tx.is_open();
        // diesel-async may panic, and the barrier must be lifted all the same
        let done = AssertUnwindSafe(action.perform(tx, self.scope, entry, barrier.as_ref()))
            .catch_unwind()
            .await;
        if let Some(barrier) = barrier {
            barrier.lift().await;
        }
        let done = done.unwrap_or_else(|panic| resume_unwind(panic));
        let record = &mut self.trace.borrow_mut().actions[entry];
        record.has_succeeded = done.is_ok();
        if let Action::EndTransaction { begins_another, .. } = action {
            // a `COMMIT` that fails with a conflict ends the transaction too
            let has_ended = done.as_ref().err().is_none_or(SqlError::is_conflict);
            record.ends_transaction = has_ended.then_some(EndedBy::PlainSql);
            record.begins_transaction = begins_another && done.is_ok();
        } else if was_open && !tx.is_open() {
            record.ends_transaction = Some(EndedBy::Client);
        } else {
            record.begins_transaction = !was_open && matches!(action, Action::Savepoint(_));
        }
        done
    }

    // --- beside the first request

    async fn run_beside(&self) {
        tokio::select! {
            biased;
            () = until(&self.beside, |state| *state == State::Runs) => {}
            () = until(&self.is_first_over, |is_over| *is_over) => return,
        }
        match &self.program.beside {
            Beside::Nothing => {}
            Beside::Latecomer { request, .. } | Beside::Holder(request) => {
                self.request(Actor::Beside, request, &self.pools.beside)
                    .await
            }
            Beside::RowHolder { commits } => {
                self.plain_transaction(&[Action::Update("wanted")], true, *commits)
                    .await
            }
            Beside::Skew { .. } => {
                self.plain_transaction(
                    &[Action::Read("left"), Action::Update("right")],
                    false,
                    true,
                )
                .await
            }
        }
        self.beside.send_replace(State::Over);
    }

    /// It writes no entry, so the judge doesn't mind if it loses a conflict.
    async fn plain_transaction(&self, actions: &[Action], holds: bool, commits: bool) {
        let site = self.add_transaction(Actor::Beside, false, false);
        let mut connection = Any::acquire(&self.pools.beside).await.unwrap();
        let mut tx = Any::begin(&mut connection).await.unwrap();
        for action in actions {
            drop(self.act(site, *action, client(&mut tx)).await);
        }
        if holds {
            self.hold().await;
        }
        drop(
            if commits {
                Any::commit(tx)
            } else {
                Any::roll_back(tx)
            }
            .await,
        );
    }

    /// At each point, the first request lets the other side go as far as it can.
    async fn pass_point(&self, actor: Actor) {
        if actor != Actor::First {
            return;
        }
        let point = self.points.replace(self.points.get() + 1);
        if matches!(self.program.beside, Beside::Latecomer { at, .. } | Beside::Skew { at } if at == point)
        {
            self.beside.send_replace(State::Runs);
        }
        self.unless_blocked(until(&self.beside, |state| *state != State::Runs))
            .await;
    }

    async fn hold(&self) {
        self.beside.send_replace(State::Holds);
        self.unless_blocked(until(&self.is_first_over, |is_over| *is_over))
            .await;
        self.beside.send_replace(State::Runs);
    }

    /// Waits for the other side, but not once that side waits for this one.
    async fn unless_blocked(&self, other_side: impl Future<Output = ()>) {
        let blocked = async {
            loop {
                timing::pass(Duration::from_millis(1)).await;
                if self.database.is_somebody_blocked(&self.polled_keys()).await {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            () = other_side => {}
            () = blocked => {}
        }
    }

    /// The keys of the calls with `transaction` whose functions are yet to begin.
    fn polled_keys(&self) -> Vec<String> {
        let trace = self.trace.borrow();
        let waits = |call: &&CallRecord| {
            call.form.lock == Lock::Transaction && call.run == Run::None && call.ended == usize::MAX
        };
        trace
            .calls
            .iter()
            .filter(waits)
            .map(|call| self.scope.key(call.key))
            .collect()
    }

    // --- without a lock

    /// Finds out what plain code would have got, for each commit of a caller that has lost entries.
    async fn repeat_losses_without_lock(&self, rows: &Rows) {
        let count = self.trace.borrow().transactions.len();
        for transaction in 0..count {
            let actions = {
                let trace = self.trace.borrow();
                let record = &trace.transactions[transaction];
                let has_lost = trace
                    .promised_entries(transaction)
                    .any(|entry| !rows.entries.contains(&entry));
                if record.is_the_librarys
                    || record.end != TransactionEnd::Committed
                    || !has_lost
                    || trace.endings(transaction).next().is_some()
                {
                    continue;
                }
                Vec::from_iter(
                    trace
                        .actions_in(transaction)
                        .map(|(entry, it)| (entry, it.action, it.has_succeeded)),
                )
            };
            let entries = self.repeat_without_lock(transaction, &actions).await;
            self.trace.borrow_mut().transactions[transaction].entries_without_lock = entries;
        }
    }

    /// Performs the actions in their order, and commits. `None` if that shows an error which the program hasn't seen.
    async fn repeat_without_lock(
        &self,
        transaction: usize,
        actions: &[(usize, Action, bool)],
    ) -> Option<Vec<usize>> {
        let scope = self.database.new_scope().await;
        let mut connection = Any::acquire(&self.pools.own).await.unwrap();
        let mut tx = Any::begin(&mut connection).await.unwrap();
        let mut is_silent = true;
        for &(entry, action, has_succeeded) in actions {
            let barrier = self.database.barrier().await;
            let done = action
                .perform(client(&mut tx), scope, entry, Some(&barrier))
                .await;
            barrier.lift().await;
            is_silent &= done.is_ok() || !has_succeeded;
        }
        is_silent &= Any::commit(tx).await.is_ok();
        self.give_back(transaction, connection);
        let entries = self.database.rows(scope).await.entries;
        is_silent.then(|| Vec::from_iter(entries))
    }
}

/// Where a call gets its transaction.
enum Callee<'a> {
    Within(&'a mut dyn Client),
    Pool(&'a Pool),
}

impl Work<'_> {
    /// Returns the number of the call.
    pub(crate) async fn run(self, tx: &mut dyn Client) -> Result<usize, Failure> {
        self.record(Run::Begun);
        let done = Box::pin(self.steps(tx)).await;
        match &done {
            Ok(()) => self.record(Run::Ok),
            Err(_) if !self.call.form.is_mute() => self.record(Run::Err),
            Err(Failure::Own) => self.record(Run::Ok),
            // as `expect` does, so that the caller rolls back
            Err(_) => resume_unwind(Box::new(MEANT)),
        }
        done.map(|()| self.number)
    }

    fn record(self, run: Run) {
        self.interpreter.trace.borrow_mut().calls[self.number].run = run;
    }

    async fn steps(self, tx: &mut dyn Client) -> Result<(), Failure> {
        for step in &self.call.steps {
            self.interpreter.pass_point(self.site.actor).await;
            let ignores = matches!(
                step,
                Step::Fail {
                    ignores_error: true
                } | Step::Savepoint {
                    ignores_error: true,
                    ..
                } | Step::Call {
                    ignores_err: true,
                    ..
                }
            );
            match self.step(step, tx).await {
                Err(Failure::Own) if ignores => {}
                done => done?,
            }
        }
        self.interpreter.pass_point(self.site.actor).await;
        match self.call.end {
            End::Ok => Ok(()),
            End::Err => Err(Failure::Own),
            End::Panic => resume_unwind(Box::new(MEANT)),
            End::Dropped => {
                self.drops.notify_one();
                pending().await
            }
            End::DroppedAfterOk => {
                self.drops.notify_one();
                Ok(())
            }
        }
    }

    async fn step(self, step: &Step, tx: &mut dyn Client) -> Result<(), Failure> {
        let Self {
            interpreter, site, ..
        } = self;
        let action = match *step {
            Step::Write => Action::Write,
            Step::Deposit => {
                let balance = interpreter
                    .act(site, Action::ReadBalance(self.call.key), tx)
                    .await?;
                interpreter.pass_point(site.actor).await;
                Action::WriteBalance(self.call.key, balance + 1)
            }
            Step::UpdateWantedRow => Action::Update("wanted"),
            Step::Skew => {
                interpreter.act(site, Action::Read("right"), tx).await?;
                Action::Update("left")
            }
            Step::Fail { .. } => Action::Fail,
            Step::Savepoint { end, .. } => Action::Savepoint(end),
            Step::DropQuery { fails } => Action::DropQuery { fails },
            Step::EndTransaction {
                commits,
                begins_another,
            } => Action::EndTransaction {
                commits,
                begins_another,
            },
            Step::Call { ref call, .. } => {
                return match interpreter.call(site, call, Callee::Within(tx)).await {
                    (_, Some(Failure::Panicked(message))) => resume_unwind(Box::new(message)),
                    (_, failure) => failure.map_or(Ok(()), Err),
                };
            }
            Step::Hold => {
                interpreter.hold().await;
                return Ok(());
            }
        };
        // sqlx only sends a query at its first poll if the earlier ones are over
        if action.drops() {
            interpreter.act(site, Action::Ping, tx).await?;
        }
        interpreter.act(site, action, tx).await?;
        Ok(())
    }
}

async fn until<T>(value: &watch::Sender<T>, condition: impl FnMut(&T) -> bool) {
    value.subscribe().wait_for(condition).await.unwrap();
}

fn message(panic: &(dyn AnyValue + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref().copied())
        .unwrap_or_default()
        .to_owned()
}
