//! One call with `within`: its keys, its statements, and its events.

use std::future::poll_fn;
use std::sync::{Arc, Once};
use std::time::Duration;

use super::errors::explained;
use super::{DriverError, LockStatement, TransactionClient, sql};
use crate::acquisition::CallSpec;
use crate::call::{CallSpecs, nesting, run_to_end};
use crate::clock::{self, Moment, millis_up};
use crate::error::{BackendErrorKind, LockError};
use crate::options::Mode;
use crate::schema::row::{RowId, UNNAMED, interval};
use crate::schema::sqlstate::Task;
use crate::stored::OnceCall;
use crate::telemetry::{self, CallSpan, Event, Subject};
use crate::token::{FencingToken, OwnerToken};
use crate::watchdog::Watchdog;

const NO_TRANSACTION: &str = "`within` got a connection that is in no transaction, so the lock would end at once; call your driver's `begin` first";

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
    span: CallSpan,
    began: Moment,
    /// When the call got its keys.
    entered: Option<Moment>,
}

impl WithinCall {
    pub(crate) fn new(specs: CallSpecs, watchdog: Watchdog, may_cache: bool) -> Self {
        let span = CallSpan::new();
        span.run(|| specs.describe());
        let call = Self {
            specs: specs.into_sorted(),
            owner: OwnerToken::new(watchdog.process()),
            watchdog,
            may_cache,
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

    async fn lock_keys<M>(&self, tx: &mut dyn TransactionClient<M>) -> Result<(), LockError> {
        if !tx.is_transaction_open() {
            return Err(self.misused(NO_TRANSACTION));
        }
        // The usual case takes one statement: a single key that is free.
        if let [only] = &self.specs[..]
            && self.write_row(tx, only).await?
        {
            return Ok(());
        }
        if !self.take_gates(tx).await? {
            return Err(self.busy());
        }
        for spec in &self.specs {
            if !self.write_row(tx, spec).await? {
                return Err(self.misused(match spec.once {
                    Some(_) => "a call with `once` and this key has begun in this transaction, and hasn't ended: it is around this one, or it was dropped",
                    None => NO_TRANSACTION,
                }));
            }
        }
        Ok(())
    }

    /// Takes the key's gate if it is free or the transaction's own, and writes its row. Returns `false` if it hasn't.
    async fn write_row<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
        spec: &CallSpec,
    ) -> Result<bool, LockError> {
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
        match reply.map_err(|error| self.not_locked(error))?.as_deref() {
            None => Ok(false),
            Some(sql::OK) => Ok(true),
            Some(result) => Err(spec.already_done(Arc::from(result))),
        }
    }

    /// Takes the gates of all keys, and waits in PostgreSQL's queue if the mode allows it. Returns `false`, and has none of them, otherwise.
    async fn take_gates<M>(&self, tx: &mut dyn TransactionClient<M>) -> Result<bool, LockError> {
        let ids = self.specs.iter().map(|spec| RowId::of(&spec.record));
        let ids = Vec::from_iter(ids.flat_map(|id| id.as_ref().to_vec()));
        let wait = match self.first().mode {
            Mode::Queue => self.first().wait,
            Mode::Reject | Mode::Skip => Some(Duration::ZERO),
        };
        let millis = wait.map_or(String::new(), |wait| {
            let rest = millis_up(wait.saturating_sub(clock::now().since(self.began)));
            i32::try_from(rest).unwrap_or(i32::MAX).to_string()
        });
        let parameters = [&ids, millis.as_bytes()];
        let reply = self.send(tx, sql::TAKE_GATES, &parameters).await;
        Ok(reply.map_err(|error| self.not_locked(error))?.is_some())
    }

    /// Runs one poll of the function in the call's span.
    pub(crate) fn in_span<T>(&self, poll: impl FnOnce() -> T) -> T {
        self.span.run(poll)
    }

    /// With `once`: stores the function's value if it has succeeded, and removes the claim if it hasn't. The inner option is the value in
    /// JSON, if that can be stored.
    ///
    /// # Errors
    ///
    /// If the value wasn't stored. The caller can't commit then.
    pub async fn end<M>(
        self,
        success: Option<Option<Vec<u8>>>,
        mut tx: impl TransactionClient<M>,
    ) -> Result<(), LockError> {
        let (spec, claim) = (self.first(), self.claim_text());
        let (id, claim) = (RowId::of(&spec.record), claim.as_bytes());
        let Some(result) = success.map(|json| self.once().text(json)) else {
            // This fails if the function's error has aborted the transaction. The claim then can't commit, and that error says more.
            drop(self.send(&mut tx, sql::REMOVE, &[id.as_ref(), claim]).await);
            return Ok(());
        };
        let parameters = [id.as_ref(), claim, &result];
        let error = match self.send(&mut tx, sql::STORE, &parameters).await {
            Ok(reply) if reply.as_deref() == Some(sql::OK) => return Ok(()),
            Ok(_) => DriverError::of_client(BackendErrorKind::Protocol, "the reply is unexpected"),
            Err(error) => error,
        };
        let (is_gone, has_aborted) = (error.code() == sql::CLAIM_IS_GONE, error.is_from_server());
        let source = explained("the result wasn't stored", Task::Use, error);
        Err(self.report(match (is_gone, has_aborted) {
            // what the function has written before its own COMMIT, or after its own ROLLBACK, has committed
            (true, _) => LockError::CommitUnknown {
                key: spec.key.clone(),
                mode: spec.mode,
                source,
                once: false,
            },
            (false, true) => spec.failed(source.rolled_back()),
            (false, false) => spec.failed(source),
        }))
    }

    async fn send<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        let statement = LockStatement {
            sql,
            parameters,
            may_cache: self.may_cache,
        };
        let mut reply = tx.fetch_reply(statement);
        poll_fn(|context| self.in_span(|| reply.as_mut().poll(context))).await
    }

    fn first(&self) -> &CallSpec {
        self.specs.first().expect("a call has a key")
    }

    fn once(&self) -> &OnceCall {
        self.first().once.as_ref().expect("the call has `once`")
    }

    /// The end of the claim. `lockruntime.claim` puts the transaction's id before it.
    fn claim_text(&self) -> String {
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

    /// Emits the event of a call that ends with this error.
    fn report(&self, error: LockError) -> LockError {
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
