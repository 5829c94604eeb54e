//! The transaction of a locked call: what its output means, and with `once`, its result and its mark.

use std::sync::Arc;

use super::Database;
use super::driver::Driver;
use super::fenced::{Decision, FencedTransaction, Returned};
use super::outcome::{Progress, TxOutcome};
use crate::call::admission::require_safe_mark;
use crate::call::nesting;
use crate::call::once::{self, Format};
use crate::error::LockError;
use crate::guard::HeldLock;
use crate::os::clock;
use crate::stored::{OnceCall, StoredResult};
use crate::telemetry::Event;

/// The return type of a function with `transaction` and without `once`: `Result<T, E>`, or `()` with `mode = "skip"`.
#[diagnostic::on_unimplemented(
    message = "`transaction` requires the function to return a `Result`, found `{Self}`",
    label = "expected a `Result`, which decides whether to commit",
    note = "return `Result<T, E>`: `Ok` commits, and `Err` rolls back. With `mode = \"skip\"`, \
            you can also return `()`"
)]
pub trait TransactionOutput {
    #[doc(hidden)]
    fn commits(&self) -> bool;
}

impl<T, E> TransactionOutput for Result<T, E> {
    fn commits(&self) -> bool {
        self.is_ok()
    }
}

#[diagnostic::do_not_recommend]
impl TransactionOutput for () {
    fn commits(&self) -> bool {
        true
    }
}

/// How a call treats its function's output.
#[derive(Debug)]
pub enum Plan<R> {
    /// Commits if the function says so.
    Plain(fn(&R) -> bool),
    /// Commits, together with the result, if there is something to store.
    Once(Arc<OnceCall>, Format<R>),
}

impl<R> Plan<R> {
    /// Whether a transaction without a key commits after this output.
    pub(super) fn commits(&self, output: &R) -> bool {
        match self {
            Self::Plain(commits) => commits(output),
            Self::Once(_, format) => format.success(output).is_some(),
        }
    }

    /// Runs the transaction. A stored result is returned as [`LockError::AlreadyDone`], like one from the lock's storage.
    ///
    /// `is_whole_call`: the transaction is the whole function of a locked call.
    pub(crate) async fn run<D: Driver>(
        self,
        lock: &HeldLock,
        database: &Database<D>,
        progress: &Progress,
        is_whole_call: bool,
        function: impl AsyncFnOnce(&mut D::Tx<'_>) -> R,
    ) -> Result<R, LockError> {
        let once = match &self {
            Self::Once(call, _) => Some(call),
            Self::Plain(_) => None,
        };
        let transaction = FencedTransaction {
            lock,
            database,
            once: once.map(Arc::as_ref),
            progress,
            is_whole_call,
        };
        let (mut mark, mut result) = (None, None);
        let mut has_effect = false;
        let mut has_taken_all_back = false;
        // This comes after the rows are read, so that a committed result wins over the mark of an interrupted attempt.
        let begin = || {
            if once.is_some() {
                require_safe_mark(lock)?;
            }
            mark = once.cloned().map(once::Attempt::begin).transpose()?;
            Ok(())
        };
        let decide = |output: &R| match &self {
            Self::Plain(commits) if commits(output) => Decision::Commit(None),
            Self::Plain(_) => Decision::RollBack,
            Self::Once(call, format) => {
                // This must precede the commit, which itself counts as an effect.
                has_effect = database.copies_for_mark && !call.has_done_nothing();
                has_taken_all_back = call.has_taken_all_back();
                let text = format.success(output).map(|json| call.text(json));
                result = text.map(|text| call.kept(text, clock::now()));
                (result.clone()).map_or(Decision::RollBack, |it| Decision::Commit(Some(it)))
            }
        };
        let returned = transaction.run(begin, function, decide).await;

        // With `once`, the release tells the lock's storage how the attempt has ended.
        let succeed = |result: StoredResult| {
            if let Some(call) = once {
                // A replay removes a mark too, and a standby may still lack that attempt's commit.
                let replaces_mark = has_effect || database.copies_for_mark && call.found_mark();
                let copies = database.copies_results || replaces_mark;
                call.succeed_elsewhere(copies.then_some(result), clock::now());
            }
        };
        match (returned, progress.outcome()) {
            (Ok(Returned::Output(output)), TxOutcome::Committed) => {
                if has_taken_all_back && let Some(attempt) = &mark {
                    attempt.warn_of_stored_refusal();
                }
                result.into_iter().for_each(succeed);
                mark.into_iter().for_each(once::Attempt::end);
                Ok(output)
            }
            (Ok(Returned::Output(output)), TxOutcome::RolledBack) => {
                mark.into_iter().for_each(once::Attempt::fail);
                Ok(output)
            }
            // The connection has broken. That may be why the function has failed, after it had called its bank. So the mark stays.
            (Ok(Returned::Output(output)), _) => {
                mark.into_iter()
                    .for_each(|attempt| attempt.interrupt(false));
                nesting::interrupted();
                Ok(output)
            }
            (Ok(Returned::Stored(result)), _) => {
                let acquisition = &lock.first().acquisition;
                let error = acquisition.spec.already_done(Arc::clone(&result.text));
                succeed(result);
                mark.into_iter().for_each(once::Attempt::end);
                acquisition.emit(&Event::refused(acquisition.subject(), &error));
                Err(error)
            }
            // The function may have done work outside of its transaction, so the mark stays.
            (Err(error), _) => {
                mark.into_iter().for_each(|attempt| attempt.interrupt(true));
                Err(error)
            }
        }
    }
}
