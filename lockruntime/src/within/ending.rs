//! What a call does after its function: it stores the value or removes the claim, and notices if the transaction has ended.

use super::errors::{ended_by_client, explain_error};
use super::{DriverError, TransactionClient, WithinCall, sql};
use crate::error::{BackendError, BackendErrorKind, LockError};
use crate::schema::row::{RowId, interval};
use crate::schema::sqlstate::{ABORTED, NO_TRANSACTION, OTHER_TRANSACTION, Task};
use crate::transaction::{ended_by_function, is_conflict};

/// How a function with `once` has ended.
#[doc(hidden)]
#[expect(missing_debug_implementations, reason = "users never see it")]
pub enum Ending {
    /// With its value in JSON, if that can be stored.
    Succeeded(Option<Vec<u8>>),
    Failed,
}

/// Why the last statement of a call hasn't done its work.
enum EndError {
    /// The connection is no longer in the transaction of the claim.
    TransactionEnded,
    /// An earlier statement of the function has aborted the transaction, and the function has got that error.
    AlreadyAborted(DriverError),
    /// The transaction is aborted, and only this error says so.
    Aborted(DriverError),
    /// The connection has ended, so the caller's commit fails.
    Disconnected(DriverError),
    /// The transaction may still be usable, with the claim in it.
    NotDone(DriverError),
}

impl WithinCall {
    /// After a function without `once`. It sends nothing.
    ///
    /// # Errors
    ///
    /// If the client knows that the function has ended the transaction (invariant 7).
    pub fn check_open<M>(&self, mut tx: impl TransactionClient<M>) -> Result<(), LockError> {
        if tx.is_transaction_open() {
            return Ok(());
        }
        Err(self.return_or_panic(self.commit_unknown(ended_by_client())))
    }

    /// After a function with `once`: stores its value, or removes the claim.
    ///
    /// # Errors
    ///
    /// If the caller must not commit, and the function's own output doesn't say so.
    pub async fn end<M>(
        self,
        ending: Ending,
        mut tx: impl TransactionClient<M>,
    ) -> Result<(), LockError> {
        let (what, outcome) = match ending {
            Ending::Succeeded(json) => (NOT_STORED, self.store(&mut tx, json).await),
            Ending::Failed => match self.remove(&mut tx).await {
                // the claim can't commit, and the function's own error says more
                Err(EndError::AlreadyAborted(_) | EndError::Disconnected(_)) => return Ok(()),
                outcome => (NOT_REMOVED, outcome),
            },
        };
        match outcome {
            Ok(()) => Ok(()),
            // boxed, which keeps the future of an ordinary call small
            Err(error) => Err(Box::pin(self.fail(&mut tx, what, error)).await),
        }
    }

    /// Removes the claim of [`claim_within`](crate::OnceRequest::claim_within).
    pub(crate) async fn give_up<M>(
        self,
        mut tx: impl TransactionClient<M>,
    ) -> Result<(), LockError> {
        match self.remove(&mut tx).await {
            Ok(()) | Err(EndError::AlreadyAborted(_)) => Ok(()),
            Err(error) => Err(self.fail(&mut tx, NOT_REMOVED, error).await),
        }
    }

    async fn store<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
        json: Option<Vec<u8>>,
    ) -> Result<(), EndError> {
        let (id, claim) = (RowId::of(&self.first().record), self.claim_text());
        let parameters = [id.as_ref(), claim.as_bytes(), &self.once().text(json)];
        match self.send_last(tx, sql::STORE, &parameters).await? {
            Some(_) => Ok(()),
            None => Err(unexpected()),
        }
    }

    async fn remove<M>(&self, tx: &mut dyn TransactionClient<M>) -> Result<(), EndError> {
        let parameters = self.claim_parameters();
        let parameters = parameters.each_ref().map(Vec::as_slice);
        match self.send_last(tx, sql::REMOVE, &parameters).await? {
            Some(transaction) if self.transaction.is(&transaction) => Ok(()),
            Some(_) => Err(EndError::TransactionEnded),
            None => Err(unexpected()),
        }
    }

    /// Sends the statement after the function. sqlx may answer with the error of a query that the function has dropped, and then it hasn't
    /// sent the statement. Only a second try shows whether the transaction has survived that error.
    async fn send_last<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, EndError> {
        if !tx.is_transaction_open() {
            return Err(EndError::TransactionEnded);
        }
        let first = match self.send(tx, sql, parameters).await {
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        match first.code() {
            OTHER_TRANSACTION | NO_TRANSACTION => return Err(EndError::TransactionEnded),
            ABORTED => return Err(EndError::AlreadyAborted(first)),
            _ if first.ends_connection() => return Err(EndError::Disconnected(first)),
            _ if !first.is_from_server() => return Err(EndError::NotDone(first)),
            // the savepoint has kept the transaction usable
            _ if self.uses_savepoint() => {
                return Err(self.unless_ended(tx, EndError::NotDone(first)).await);
            }
            _ => {}
        }
        let second = match self.send(tx, sql, parameters).await {
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        Err(match second.code() {
            OTHER_TRANSACTION | NO_TRANSACTION => EndError::TransactionEnded,
            code if code == ABORTED || second.ends_connection() => EndError::Aborted(first),
            _ if second.is_from_server() => self.unless_ended(tx, EndError::Aborted(first)).await,
            _ => EndError::NotDone(first),
        })
    }

    /// The last statement can also fail after the function has ended the transaction, for example with a conflict or a `lock_timeout`.
    async fn unless_ended<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
        error: EndError,
    ) -> EndError {
        match self.send(tx, sql::NAME, &[]).await {
            Ok(Some(name)) if !self.transaction.is(&name) => EndError::TransactionEnded,
            _ => error,
        }
    }

    /// The error for the caller. `what` says what hasn't happened.
    async fn fail<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
        what: &str,
        error: EndError,
    ) -> LockError {
        let source = match error {
            EndError::TransactionEnded => return self.claim_again(tx).await,
            EndError::AlreadyAborted(error)
            | EndError::Aborted(error)
            | EndError::Disconnected(error) => explain_error(what, Task::Use, error).rolled_back(),
            EndError::NotDone(error) => explain_error(what, Task::Use, error).after_work(),
        };
        self.report(self.first().failed(source))
    }

    /// Invariant 7: the function's writes may have committed without the claim, so this blocks the key.
    async fn claim_again<M>(&self, tx: &mut dyn TransactionClient<M>) -> LockError {
        let seems_open = tx.is_transaction_open();
        if !seems_open {
            // This ends a transaction that a dropped `begin()` may have left, so that the claim commits at once.
            let is_old = |error: &DriverError| error.is_from_server() && !error.ends_connection();
            drop(self.send_until_done(tx, sql::ROLL_BACK, &[], is_old).await);
        }
        let ([id, key, claim], keep) =
            (self.claim_parameters(), interval(self.once().options.keep));
        let parameters = [&id, &key, &claim, keep.as_bytes()];
        // Only a dropped savepoint leaves `NO_TRANSACTION`. At the strict levels, a claim that has waited for another call gets a conflict.
        let may_pass = |error: &DriverError| error.code() == NO_TRANSACTION || is_conflict(error);
        let written = self
            .send_until_done(tx, sql::CLAIM_AGAIN, &parameters, may_pass)
            .await;
        let mut source = if seems_open {
            ended_by_function()
        } else {
            ended_by_client()
        };
        // A client that has given its transaction up sends no `COMMIT`, so it wouldn't notice.
        let commit_will_fail =
            seems_open && written.as_ref().is_err_and(DriverError::ends_connection);
        if let Err(error) = written {
            source = source.with_source(explain_error(
                "failed to restore the claim on the key",
                Task::Use,
                error,
            ));
        }
        let error = self.commit_unknown(source);
        if commit_will_fail {
            return error;
        }
        self.return_or_panic(error)
    }

    /// sqlx answers each try with one error of what the function has dropped, and only sends the statement when none is left. These errors
    /// say less than the one that the caller gets. So this tries again after each error that `may_pass` accepts.
    async fn send_until_done<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
        sql: &'static str,
        parameters: &[&[u8]],
        may_pass: fn(&DriverError) -> bool,
    ) -> Result<Option<Vec<u8>>, DriverError> {
        for _ in 0..MOST_REPEATS {
            match self.send_bare(tx, sql, parameters).await {
                Err(error) if may_pass(&error) => {}
                reply => return reply,
            }
        }
        self.send_bare(tx, sql, parameters).await
    }

    fn commit_unknown(&self, source: BackendError) -> LockError {
        let spec = self.first();
        self.report(LockError::CommitUnknown {
            key: spec.key.clone(),
            mode: spec.mode,
            source: source.about(&spec.key),
            once: false,
        })
    }
}

/// A dropped query leaves one error at most, and a dropped `begin()` three. The limit is for a pooler that refuses every statement,
/// and for a key that other calls take all the time.
const MOST_REPEATS: usize = 16;

const NOT_STORED: &str = "failed to store the result";
const NOT_REMOVED: &str = "the function failed, and its claim on the key couldn't be removed";

fn unexpected() -> EndError {
    let error = DriverError::of_client(
        BackendErrorKind::Protocol,
        "unexpected reply from the server",
    );
    EndError::NotDone(error)
}
