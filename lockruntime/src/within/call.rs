//! One call with `within`: how it gets its keys, sends its statements, and emits its events. `ending.rs` has what follows the function.

use std::future::{pending, poll_fn};
use std::sync::{Arc, Once};
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::sync::oneshot;

use super::errors::explained;
use super::savepoint::{self, Failure};
use super::turns::{self, Turn};
use super::{DriverError, LockStatement, TransactionClient, sql};
use crate::acquisition::CallSpec;
use crate::call::{CallSpecs, nesting, run_to_end};
use crate::clock::{self, Moment, millis_up};
use crate::error::LockError;
use crate::options::Mode;
use crate::schema::row::{RowId, UNNAMED, interval};
use crate::schema::sqlstate::Task;
use crate::stored::OnceCall;
use crate::telemetry::{self, CallSpan, Event, Subject};
use crate::token::{FencingToken, OwnerToken};
use crate::watchdog::Watchdog;

const NO_TRANSACTION: &str = "`within` got a connection that is in no transaction, so the lock would end at once; call your driver's `begin` first";
const HAS_BEGUN: &str = "a call with `once` and this key has begun in this transaction, and hasn't ended: it is around this one, or it was dropped";

/// Who drives a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
    Attribute,
    /// `acquire_within` or `claim_within`. The library doesn't see the end of the work, so the call takes no turn.
    Request,
}

/// One call. The attribute's code and the manager's requests drive it: [`enter`](Self::enter), the function, and with `once` [`end`](Self::end).
#[doc(hidden)]
#[expect(missing_debug_implementations, reason = "users never see it")]
pub struct WithinCall {
    /// One for each key, in the order in which all processes lock them. There is at least one.
    specs: Vec<CallSpec>,
    /// Only for events, and so that a shutdown waits for a function that runs to its end.
    watchdog: Watchdog,
    /// Names the call in events, and is the random text of its claim.
    owner: OwnerToken,
    may_cache: bool,
    caller: Caller,
    /// The caller can't get an error of this call (invariant 9).
    is_mute: bool,
    /// A mute call with `or_else` gives its errors to that closure, so it never has to panic.
    has_or_else: bool,
    /// The name of the transaction, once the call has its gates.
    transaction: Arc<[u8]>,
    turn: Option<Turn>,
    span: CallSpan,
    began: Moment,
    /// When the call got its keys.
    entered: Option<Moment>,
}

impl WithinCall {
    pub(crate) fn new(
        specs: CallSpecs,
        watchdog: Watchdog,
        may_cache: bool,
        caller: Caller,
    ) -> Self {
        let span = CallSpan::new();
        span.run(|| specs.describe());
        let call = Self {
            specs: specs.into_sorted(),
            owner: OwnerToken::new(watchdog.process()),
            watchdog,
            may_cache,
            caller,
            is_mute: false,
            has_or_else: false,
            transaction: Arc::default(),
            turn: None,
            span,
            began: clock::now(),
            entered: None,
        };
        if call.first().record.starts_with(UNNAMED) {
            static WARNED: Once = Once::new();
            WARNED.call_once(|| {
                telemetry::advise(
                    "`within` uses the default `app` and `env`, so another service or environment in this database would share its keys and \
                     results. Name both in the lock's URL; a change forgets all stored results",
                );
            });
        }
        call
    }

    /// Locks the keys until the transaction ends. With `once`, it also writes the claim.
    ///
    /// # Errors
    ///
    /// If the function must not run. A stored result is [`LockError::AlreadyDone`].
    pub async fn enter<M>(&mut self, mut tx: impl TransactionClient<M>) -> Result<(), LockError> {
        if let Err(error) = Box::pin(self.lock_keys(&mut tx)).await {
            self.turn = None;
            self.span.refused(&error);
            return Err(self.report(error));
        }
        let now = clock::now();
        self.entered = Some(now);
        self.span.entered(None);
        let (token, waited) = (FencingToken::new(0), now.since(self.began));
        for lock in self.subjects() {
            self.emit(&Event::Acquired {
                lock,
                token,
                waited,
            });
        }
        if self.first().once.is_some() {
            run_to_end::begin(|| Some(self.watchdog.clone()));
        }
        Ok(())
    }

    async fn lock_keys<M>(&mut self, tx: &mut dyn TransactionClient<M>) -> Result<(), LockError> {
        if !tx.is_transaction_open() {
            return Err(self.misused(NO_TRANSACTION));
        }
        // The usual case takes one statement: a single key that is free.
        let written = match &self.specs[..] {
            [only] => self.write_row(tx, only).await?,
            _ => None,
        };
        let mut has_row = written.is_some();
        let transaction = match written {
            Some(transaction) => transaction,
            None => self.take_gates(tx).await?.ok_or_else(|| self.busy())?,
        };
        if let Some(comes) = self.take_turn(transaction)? {
            if has_row && self.first().once.is_some() {
                // A claim says that the function has begun. This call may be dropped while it waits, and the running one may need the claim.
                self.take_claim_back(tx).await?;
                has_row = false;
            }
            self.wait_for_turn(comes).await?;
        }
        if has_row {
            return Ok(());
        }
        for spec in &self.specs {
            if self.write_row(tx, spec).await?.is_none() {
                return Err(self.misused(match spec.once {
                    Some(_) => HAS_BEGUN,
                    None => NO_TRANSACTION,
                }));
            }
        }
        Ok(())
    }

    /// Takes the key's gate if it is free or the transaction's own, and writes its row. Returns the transaction's name if it has.
    async fn write_row<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
        spec: &CallSpec,
    ) -> Result<Option<Vec<u8>>, LockError> {
        let (id, key) = (RowId::of(&spec.record), spec.record.as_bytes());
        let reply = match &spec.once {
            None => self.send(tx, sql::LOCK, &[id.as_ref(), key]).await,
            Some(once) => {
                let waited = clock::now().since(self.began);
                let [keep, waited] = [once.options.keep, waited].map(interval);
                let [claim, keep, waited] =
                    [self.claim_text(), keep, waited].map(String::into_bytes);
                let parameters = [id.as_ref(), key, &claim, &keep, &waited];
                self.send(tx, sql::CLAIM, &parameters).await
            }
        };
        match reply.map_err(|error| self.not_locked(error))? {
            Some(result) if result.contains(&b'\n') => Err(spec.already_done(Arc::from(result))),
            transaction => Ok(transaction),
        }
    }

    /// Takes the gates of all keys, and returns the transaction's name. It waits in PostgreSQL's queue if the mode allows it. If a gate
    /// stays busy, it returns `None`, and has none of them.
    async fn take_gates<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
    ) -> Result<Option<Vec<u8>>, LockError> {
        let ids = self.specs.iter().map(|spec| RowId::of(&spec.record));
        let ids = Vec::from_iter(ids.flat_map(|id| id.as_ref().to_vec()));
        let wait = match self.first().mode {
            Mode::Queue => self.rest_of_wait(),
            Mode::Reject | Mode::Skip => Some(Duration::ZERO),
        };
        let millis = wait.map_or(String::new(), |wait| {
            i32::try_from(millis_up(wait))
                .unwrap_or(i32::MAX)
                .to_string()
        });
        let parameters = [&ids, millis.as_bytes()];
        let reply = self.send(tx, sql::TAKE_GATES, &parameters).await;
        reply.map_err(|error| self.not_locked(error))
    }

    /// Invariant 8. Returns what the call has to wait for, if anything.
    fn take_turn(
        &mut self,
        transaction: Vec<u8>,
    ) -> Result<Option<oneshot::Receiver<()>>, LockError> {
        self.transaction = transaction.into();
        let (chain, has_once) = (
            nesting::within_chain(self.owner),
            self.first().once.is_some(),
        );
        if has_once && turns::is_claimed_around(&self.transaction, &chain, &self.first().record) {
            // If this call has written a claim, that claim stays, and blocks the key in place of the lost one.
            return Err(self.misused(HAS_BEGUN));
        }
        if self.caller == Caller::Request {
            return Ok(None);
        }
        let records = self.specs.iter().map(|spec| Arc::clone(&spec.record));
        let (turn, comes) = Turn::take(
            Arc::clone(&self.transaction),
            chain,
            records.collect(),
            has_once,
        );
        self.turn = Some(turn);
        Ok(comes)
    }

    async fn take_claim_back<M>(&self, tx: &mut dyn TransactionClient<M>) -> Result<(), LockError> {
        let [id, key, claim] = self.claim_parameters();
        let reply = self.send(tx, sql::REMOVE, &[&id, &key, &claim]).await;
        reply.map(drop).map_err(|error| self.not_locked(error))
    }

    /// The transaction has the key, so the key isn't busy, and the call waits in every mode.
    async fn wait_for_turn(&self, comes: oneshot::Receiver<()>) -> Result<(), LockError> {
        let limit = async {
            match self
                .rest_of_wait()
                .filter(|_| self.first().mode == Mode::Queue)
            {
                Some(rest) => self.watchdog.sleep(rest).await,
                None => pending().await,
            }
        };
        match select(comes, Box::pin(limit)).await {
            Either::Left(_) => Ok(()),
            Either::Right(_) => Err(self.busy()),
        }
    }

    fn rest_of_wait(&self) -> Option<Duration> {
        let waited = clock::now().since(self.began);
        self.first().wait.map(|wait| wait.saturating_sub(waited))
    }

    /// Runs one poll of the function.
    pub(crate) fn run<T>(&self, poll: impl FnOnce() -> T) -> T {
        match &self.turn {
            Some(turn) => nesting::run_within(turn.chain(), || self.span.run(poll)),
            None => self.span.run(poll),
        }
    }

    // --- statements

    pub(super) async fn send<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        if !self.is_mute {
            return self.send_bare(tx, sql, parameters).await;
        }
        let mut reply = Box::pin(savepoint::fetch_reply(tx, self.statement(sql, parameters)));
        match poll_fn(|context| self.span.run(|| reply.as_mut().poll(context))).await {
            Ok(reply) => Ok(reply),
            Err(Failure::Harmless(error)) => Err(error),
            Err(Failure::Hidden(error)) if self.has_or_else => Err(error),
            Err(Failure::Hidden(error)) => {
                let source = explained("a statement has failed", Task::Use, error).rolled_back();
                unheard(&self.report(self.first().failed(source)))
            }
        }
    }

    /// Like [`send`](Self::send), but never in a savepoint.
    pub(super) async fn send_bare<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        let mut reply = tx.fetch_reply(self.statement(sql, parameters));
        poll_fn(|context| self.span.run(|| reply.as_mut().poll(context))).await
    }

    /// The row's id, the key, and the call's random text.
    pub(super) fn claim_parameters(&self) -> [Vec<u8>; 3] {
        let (record, claim) = (&self.first().record, self.claim_text());
        [
            RowId::of(record).as_ref(),
            record.as_bytes(),
            claim.as_bytes(),
        ]
        .map(Vec::from)
    }

    fn statement<'a>(&self, sql: &'static str, parameters: &'a [&'a [u8]]) -> LockStatement<'a> {
        LockStatement {
            sql,
            parameters,
            may_cache: self.may_cache,
        }
    }

    /// Whether this is the name of the transaction in which the call has got its keys.
    pub(super) fn is_own(&self, transaction: &[u8]) -> bool {
        *self.transaction == *transaction
    }

    /// The caller can't get an error of this call (invariant 9).
    pub(crate) fn mute(&mut self) {
        self.is_mute = true;
    }

    pub(crate) fn note_or_else(&mut self, has_or_else: bool) {
        self.has_or_else = has_or_else;
    }

    pub(super) fn is_mute(&self) -> bool {
        self.is_mute
    }

    pub(super) fn first(&self) -> &CallSpec {
        self.specs.first().expect("a call has a key")
    }

    pub(super) fn once(&self) -> &OnceCall {
        self.first().once.as_ref().expect("the call has `once`")
    }

    /// The end of the claim. `lockruntime.claim` puts the transaction's id before it.
    pub(super) fn claim_text(&self) -> String {
        format!("{}\n", self.owner)
    }

    // --- errors and events

    fn busy(&self) -> LockError {
        let spec = self.first();
        match spec.mode {
            Mode::Queue => spec.wait_timed_out(clock::now().since(self.began), None),
            Mode::Reject | Mode::Skip => LockError::Busy {
                key: spec.key.clone(),
                mode: spec.mode,
                remaining: None,
                waiting: None,
                inner: false,
            },
        }
    }

    fn not_locked(&self, error: DriverError) -> LockError {
        (self.first()).failed(explained("the key wasn't locked", Task::Use, error))
    }

    fn misused(&self, reason: &str) -> LockError {
        self.first().misused(reason)
    }

    /// For an error after which the caller's commit would say `Ok` for lost rows. Panics if the call can't return it.
    pub(super) fn must_be_heard(&self, error: LockError) -> LockError {
        match self.is_mute && !self.has_or_else {
            true => unheard(&error),
            false => error,
        }
    }

    /// Emits the event of a call that ends with this error.
    pub(super) fn report(&self, error: LockError) -> LockError {
        let has_failed = matches!(
            error,
            LockError::Backend { .. }
                | LockError::Permission { .. }
                | LockError::CommitUnknown { .. }
        );
        for lock in self.subjects().take(1) {
            self.emit(&match has_failed {
                true => Event::TransactionFailed {
                    lock,
                    error: &error,
                },
                false => Event::refused(lock, &error),
            });
        }
        nesting::failed(error)
    }

    fn subjects(&self) -> impl Iterator<Item = Subject<'_>> {
        self.specs.iter().map(|spec| Subject {
            key: &spec.key,
            template: spec.template,
            mode: spec.mode,
            owner: self.owner,
        })
    }

    fn emit(&self, event: &Event<'_>) {
        self.watchdog.observer().emit(event);
    }
}

fn unheard(error: &LockError) -> ! {
    panic!(
        "{error}. The call can't return this error, and the caller's commit would say `Ok` for writes that are lost. Let the function return \
         a `Result`, or call `Claim::try_remove`"
    )
}

/// The library doesn't see the end of the caller's transaction. So for events and metrics, the hold ends with the call.
impl Drop for WithinCall {
    fn drop(&mut self) {
        let Some(entered) = self.entered else { return };
        self.span.left("released");
        let (held, dropped) = (clock::now().since(entered), true);
        for lock in self.subjects() {
            self.emit(&Event::Released {
                lock,
                held,
                dropped,
            });
        }
    }
}
