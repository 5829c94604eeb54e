//! Runs a program, and records what it sees: the first request with what happens beside it, the same request again, and a probe of each key.

mod beside;
mod callers;
mod without_lock;
mod work;

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, resume_unwind};

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use tests::timing;
use tests_postgres::Pool;
use tokio::sync::{Notify, watch};

use crate::actions::Action;
use crate::clients::{Client, SqlError};
use crate::database::{Database, Pools, Rows, Scope};
use crate::functions::{Outcome, call_with_transaction, call_within};
use crate::program::{Beside, Call, End, Key, Program};
use crate::trace::{Actor, EndedBy, Failure, Savepoint, Trace};
use beside::{State, until};
pub(crate) use work::Work;

/// The message of a function's own panic.
pub(crate) const MEANT: &str = "the function panics";
/// In a debug build, diesel-async panics at the next savepoint after one that was dropped while it began.
pub(crate) const DIESEL_PANIC: &str = "transaction manager that was previously canceled";

/// Runs the program. There are no rows if it doesn't end.
pub(crate) async fn run(database: &Database, program: &Program) -> (Trace, Option<Rows>) {
    let interpreter = Interpreter {
        database,
        program,
        pools: database.pools(program.client, program.isolation),
        scope: database.new_scope().await,
        trace: RefCell::new(Trace::new(program.client, program.isolation)),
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

/// Who performs an action or makes a call.
#[derive(Clone, Copy)]
struct Site {
    actor: Actor,
    transaction: usize,
    call: Option<usize>,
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

    /// Returns the number of the call, and what its failure is for the code around it.
    async fn call(
        &self,
        site: Site,
        call: &Call,
        callee: Callee<'_>,
    ) -> (usize, Result<(), Failure>) {
        self.pass_point(site.actor).await;
        let number =
            self.trace
                .borrow_mut()
                .add_call(site.transaction, site.call, call.form, call.key);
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
        if call.end == End::DroppedAtOnce {
            drops.notify_one();
        }
        let outcome = tokio::select! {
            biased;
            outcome = AssertUnwindSafe(locked).catch_unwind() => outcome.unwrap_or_else(|panic| Err(Failure::Panicked(message(&*panic)))),
            () = drops.notified() => Err(Failure::Dropped),
        };
        let passed_on = outcome.as_ref().map(drop).map_err(|failure| match failure {
            Failure::Own => Failure::Own,
            Failure::Panicked(message) => Failure::Panicked(message.clone()),
            Failure::Lock(_) | Failure::Other | Failure::Dropped => Failure::Other,
        });
        let mut trace = self.trace.borrow_mut();
        trace.calls[number].ended = trace.now();
        trace.calls[number].outcome = outcome;
        (number, passed_on)
    }

    /// Makes a call with `within`, in a savepoint if it asks for one.
    async fn call_in(&self, site: Site, call: &Call, tx: &mut dyn Client) -> Result<(), Failure> {
        if !call.is_in_savepoint {
            return self.call(site, call, Callee::Within(tx)).await.1;
        }
        let (was_open, begin) = (tx.is_open(), self.add_action(site, Action::BeginSavepoint));
        self.trace.borrow_mut().actions[begin].begins_transaction = !was_open;
        let called = AssertUnwindSafe(self.call_in_savepoint(site, call, tx, begin))
            .catch_unwind()
            .await;
        let mut trace = self.trace.borrow_mut();
        let is_recorded = trace
            .endings(site.transaction)
            .any(|it| it.ends_transaction == Some(EndedBy::Client));
        if was_open && !tx.is_open() && !is_recorded {
            let last = trace
                .actions
                .iter_mut()
                .rfind(|it| it.transaction == site.transaction);
            last.unwrap().ends_transaction = Some(EndedBy::Client);
        }
        called.unwrap_or_else(|panic| match message(&*panic) {
            message if message.contains(DIESEL_PANIC) => Err(Failure::Panicked(message)),
            _ => resume_unwind(panic),
        })
    }

    /// Releases the savepoint after `Ok`, and otherwise rolls it back. An error of the savepoint itself makes the caller roll back.
    async fn call_in_savepoint(
        &self,
        site: Site,
        call: &Call,
        tx: &mut dyn Client,
        begin: usize,
    ) -> Result<(), Failure> {
        let mut savepoint = tx.savepoint().await.or(Err(Failure::Other))?;
        self.trace.borrow_mut().actions[begin].has_succeeded = true;
        let (number, called) = self
            .call(site, call, Callee::Within(savepoint.client()))
            .await;
        let releases = called.is_ok();
        self.trace.borrow_mut().calls[number].savepoint = Some(if releases {
            Savepoint::Released
        } else {
            Savepoint::RolledBack
        });
        let end = self.add_action(site, Action::EndSavepoint { releases });
        savepoint.end(releases).await.or(Err(Failure::Other))?;
        self.trace.borrow_mut().actions[end].has_succeeded = true;
        called
    }

    fn add_action(&self, site: Site, action: Action) -> usize {
        let mut trace = self.trace.borrow_mut();
        trace.add_action(site.transaction, site.call, action)
    }

    async fn act(&self, site: Site, action: Action, tx: &mut dyn Client) -> Result<i64, SqlError> {
        let barrier = match action.drops() {
            true => Some(self.database.barrier().await),
            false => None,
        };
        let entry = self.add_action(site, action);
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
}

/// Where a call gets its transaction.
enum Callee<'a> {
    Within(&'a mut dyn Client),
    Pool(&'a Pool),
}

fn message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref().copied())
        .unwrap_or_default()
        .to_owned()
}
