//! What a call does before its function: it takes the gates, writes the rows, and gets its turn.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};

use super::errors::explain_error;
use super::sql::{self, RowReply, TxName};
use super::tentative::{self, Tentative};
use super::turns::{self, Admission, Start, Turn};
use super::{Caller, DriverError, TransactionClient, WithinCall};
use crate::acquisition::CallSpec;
use crate::call::{nesting, run_to_end};
use crate::error::LockError;
use crate::options::Mode;
use crate::os::clock::{self, millis_up};
use crate::schema::row::{RowId, interval};
use crate::schema::sqlstate::Task;
use crate::telemetry;
use crate::token::OwnerToken;

const NO_TRANSACTION: &str = "`within` got a connection with no open transaction, so the lock \
    would be released immediately; call your driver's `begin` first";
const HAS_BEGUN: &str = "an enclosing or cancelled `once` call has already claimed this key in \
                         this transaction; give a nested call its own key, or roll back after a \
                         cancellation";
const WOULD_DEADLOCK: &str = "joined calls in one transaction each need the other's key, so \
                              waiting would deadlock; roll back, and lock both keys in the outer \
                              call, or await the calls one by one";

/// A call that keeps its turn for this long, while another waits, causes a warning.
const LONG_TURN: Duration = Duration::from_secs(5);

impl WithinCall {
    /// Locks the keys until the transaction ends. With `once`, it also writes the claim.
    ///
    /// If the call then [needs its turn](Self::needs_turn), await [`wait_for_turn`](Self::wait_for_turn).
    /// With `once`, enter again after that.
    ///
    /// # Errors
    ///
    /// If the function must not run. A stored result is [`LockError::AlreadyDone`].
    pub async fn enter<M>(&mut self, mut tx: impl TransactionClient<M>) -> Result<(), LockError> {
        let locked = Box::pin(self.lock_unless_too_late(&mut tx)).await;
        locked.map_err(|error| self.refuse(error))?;
        if !self.needs_turn() {
            self.start();
        }
        Ok(())
    }

    /// Whether a joined call of this transaction is running with one of the keys (invariant 8).
    #[must_use]
    pub fn needs_turn(&self) -> bool {
        self.awaited_turn.is_some()
    }

    /// This doesn't borrow the transaction, which may be in a mutex that the running call needs.
    ///
    /// # Errors
    ///
    /// If `wait` is over first, or the call that has the turn is waiting for this one's caller.
    ///
    /// # Panics
    ///
    /// In the second case, if the function can't return an error.
    pub async fn wait_for_turn(&mut self) -> Result<(), LockError> {
        let Some(turn) = self.awaited_turn.take() else {
            return Ok(());
        };
        let start = match select(turn, Box::pin(self.time_out_turn())).await {
            Either::Left((start, _)) => start.ok(),
            Either::Right(_) => None,
        };
        let start = start.ok_or_else(|| self.refuse(self.busy()))?;
        if start == Start::WouldDeadlock {
            let error = self.refuse(self.first().misused(WOULD_DEADLOCK));
            // The caller would go on, and commit its half of the work.
            return Err(self.return_or_panic(error));
        }
        if self.first().once.is_none() {
            self.start();
        }
        Ok(())
    }

    /// Refuses a handler's first call once `serve` shuts the locks down, because the handler could
    /// commit and then be denied its next lock. That can also start while the call waits for a key.
    async fn lock_unless_too_late<M>(
        &mut self,
        tx: &mut dyn TransactionClient<M>,
    ) -> Result<(), LockError> {
        #[cfg(feature = "testing")]
        crate::call::once::probe::answer(self.first())?;
        let is_inner = self.first().inner;
        if !is_inner && run_to_end::is_too_late() {
            return Err(self.first().shutting_down());
        }
        self.lock_keys(tx).await?;
        if is_inner || self.needs_turn() || run_to_end::try_start(&self.watchdog) {
            return Ok(());
        }
        // A caller that commits anyway would leave a claim that blocks every retry.
        if self.first().once.is_some() {
            self.take_claim_back(tx).await?;
        }
        Err(self.first().shutting_down())
    }

    async fn lock_keys<M>(&mut self, tx: &mut dyn TransactionClient<M>) -> Result<(), LockError> {
        if !tx.is_transaction_open() {
            return Err(self.first().misused(NO_TRANSACTION));
        }
        let has_once = self.first().once.is_some();
        let lacks_turn = self.caller == Caller::Attribute && self.turn.is_none();
        let tentative = (has_once && lacks_turn).then(|| Tentative::new(self.claim));
        // The usual case takes one statement: a single key that is free.
        let written = match &self.specs[..] {
            [only] => self.write_row(tx, only).await?,
            _ => None,
        };
        let mut has_row = written.is_some();
        self.transaction = match written {
            Some(transaction) => transaction,
            None => self.take_gates(tx).await?.ok_or_else(|| self.busy())?,
        };
        if self.turn.is_none() {
            self.request_turn()?;
        }
        // A claim says that the function has started. This call may be dropped while it waits,
        // and the running one may need the claim.
        let claims_later = has_once && self.needs_turn();
        if let Some(tentative) = tentative
            && has_row
            && (claims_later || !tentative.confirm())
        {
            self.take_claim_back(tx).await?;
            has_row = false;
        }
        if has_row || claims_later {
            return Ok(());
        }
        if has_once {
            return self.claim_in_turn(tx).await;
        }
        for spec in &self.specs {
            if self.write_row(tx, spec).await?.is_none() {
                return Err(spec.misused(NO_TRANSACTION));
            }
        }
        Ok(())
    }

    /// Writes the claim, in place of a [tentative] one if a joined call has written that.
    async fn claim_in_turn<M>(&self, tx: &mut dyn TransactionClient<M>) -> Result<(), LockError> {
        let mut last_seen = None;
        while self.write_row(tx, self.first()).await?.is_none() {
            let [id, key, _] = self.claim_parameters();
            let reply = self.send(tx, sql::READ_CLAIM, &[&id, &key]).await;
            match reply.map_err(|error| self.not_locked(error))? {
                // Its owner has removed it between our two statements.
                Some(claim) if claim.is_empty() => {}
                // Its owner may have removed it since, so only a claim that stays blocks the key.
                Some(claim) if last_seen.as_ref() != Some(&claim) => {
                    if tentative::revoke(&claim) {
                        self.remove_claim(tx, &claim).await?;
                    }
                    last_seen = Some(claim);
                }
                _ => return Err(self.first().misused(HAS_BEGUN)),
            }
        }
        Ok(())
    }

    /// Takes the key's gate if it is free or the transaction's own, and writes its row. Returns the transaction's name if it has.
    async fn write_row<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
        spec: &CallSpec,
    ) -> Result<Option<TxName>, LockError> {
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
        match RowReply::parse(reply.map_err(|error| self.not_locked(error))?) {
            RowReply::Written(transaction) => Ok(Some(transaction)),
            RowReply::Stored(result) => Err(spec.already_done(result)),
            RowReply::NotWritten => Ok(None),
        }
    }

    /// Takes the gates of all keys, and returns the transaction's name. It waits in PostgreSQL's queue if the mode allows it. If a gate
    /// stays busy, it returns `None`, and has none of them.
    async fn take_gates<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
    ) -> Result<Option<TxName>, LockError> {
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
        Ok(reply
            .map_err(|error| self.not_locked(error))?
            .map(TxName::new))
    }

    async fn take_claim_back<M>(
        &mut self,
        tx: &mut dyn TransactionClient<M>,
    ) -> Result<(), LockError> {
        self.remove_claim(tx, self.claim_text().as_bytes()).await?;
        // A call that has revoked the old claim may still remove it (invariant 3 of `tentative`).
        self.claim = OwnerToken::new(self.watchdog.process());
        Ok(())
    }

    async fn remove_claim<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
        claim: &[u8],
    ) -> Result<(), LockError> {
        let [id, key, _] = self.claim_parameters();
        let reply = self.send(tx, sql::REMOVE, &[&id, &key, claim]).await;
        reply.map(drop).map_err(|error| self.not_locked(error))
    }

    fn request_turn(&mut self) -> Result<(), LockError> {
        let chain = nesting::within_chain(self.owner);
        let has_once = self.first().once.is_some();
        if has_once && turns::is_claimed_by_caller(&self.transaction, &chain, &self.first().record)
        {
            // If this call has written a claim, that one blocks the key in place of the lost one.
            return Err(self.first().misused(HAS_BEGUN));
        }
        if self.caller == Caller::Request {
            return Ok(());
        }
        let key_of = |spec: &CallSpec| (self.transaction.clone(), Arc::clone(&spec.record));
        let keys = self.specs.iter().map(key_of).collect();
        let (turn, admission) = Turn::request(chain, keys, has_once);
        self.turn = Some(turn);
        if let Admission::Later(turn) = admission {
            self.awaited_turn = Some(turn);
        }
        Ok(())
    }

    /// Completes when `wait` is over. The key isn't busy, because the transaction has it, so a call
    /// in reject or skip mode waits without a limit.
    async fn time_out_turn(&self) {
        let limit = self
            .rest_of_wait()
            .filter(|_| self.first().mode == Mode::Queue);
        let watch = pin!(async {
            self.warn_of_long_turn().await;
            pending().await
        });
        match limit {
            Some(limit) => {
                select(pin!(self.watchdog.sleep(limit)), watch).await;
            }
            None => watch.await,
        }
    }

    /// A long queue that moves causes no warning.
    async fn warn_of_long_turn(&self) {
        let blocker = || self.turn.as_ref().and_then(Turn::blocker);
        while let Some(holder) = blocker() {
            self.watchdog.sleep(LONG_TURN).await;
            if blocker() != Some(holder) {
                continue;
            }
            if turns::mark_reported(holder) {
                telemetry::advise(&format!(
                    "a call with `within` has waited {LONG_TURN:?} for the key `{}`, which \
                     another call in the same transaction holds. That call can't finish if it is \
                     no longer polled, as in a `buffered` stream, or if it needs a mutex that the \
                     waiting code holds. Collect the stream first, or await the calls one by one",
                    self.first().key.shown()
                ));
            }
            return;
        }
    }

    fn rest_of_wait(&self) -> Option<Duration> {
        let waited = clock::now().since(self.began);
        self.first().wait.map(|wait| wait.saturating_sub(waited))
    }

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
        let source = explain_error("failed to lock the key", Task::Use, error);
        self.first().failed(source)
    }
}
