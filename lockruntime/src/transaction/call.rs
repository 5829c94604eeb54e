//! The transaction of a locked call: what its output means, and with `once`, its result and its mark.

use std::sync::Arc;

use super::Database;
use super::attempt::{Attempt, Ended, Ending};
use super::driver::Driver;
use super::shield::Shield;
use crate::call::nesting;
use crate::call::once::{self, Format};
use crate::clock;
use crate::error::LockError;
use crate::guard::HeldLock;
use crate::stored::{OnceCall, StoredResult};
use crate::telemetry::Event;

/// The return type of a function with `transaction` and without `once`: `Result<T, E>`, or `()` with `mode = "skip"`.
#[diagnostic::on_unimplemented(
    message = "with `transaction`, a function returns a `Result`, and `{Self}` is none",
    label = "this doesn't say whether to commit",
    note = "return `Result<T, E>`: `Ok` commits, and `Err` rolls back; with `mode = \"skip\"` also `()`"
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
    /// Runs the transaction. A stored result is returned as [`LockError::AlreadyDone`], like one from the lock's storage.
    pub(crate) async fn run<D: Driver>(
        self,
        lock: &HeldLock,
        database: &Database<D>,
        shield: &Shield,
        function: impl AsyncFnOnce(&mut D::Tx<'_>) -> R,
    ) -> Result<R, LockError> {
        let attempt = Attempt {
            lock,
            database,
            shield,
            once: match &self {
                Self::Once(call, _) => Some(call),
                Self::Plain(_) => None,
            },
        };
        let (mut begun, mut result) = (None, None);
        // only after `enter`, so that a committed result wins over the mark of an interrupted attempt
        let begin = || {
            if let Self::Once(call, _) = &self {
                begun = Some(once::Attempt::begin(Arc::clone(call))?);
            }
            Ok(())
        };
        let ending = |output: &R| match &self {
            Self::Plain(commits) if commits(output) => Ending::Commit(None),
            Self::Plain(_) => Ending::RollBack,
            Self::Once(call, format) => {
                let json = (format.write)(output).map(Result::ok);
                let json = json.or_else(|| (format.succeeds)(output).then_some(None));
                let text = json.map(|json| call.text(json));
                result = text.map(|text| call.kept(text, clock::now()));
                (result.clone()).map_or(Ending::RollBack, |result| Ending::Commit(Some(result)))
            }
        };
        let ended = attempt.run(begin, function, ending).await;
        let succeed = |result: StoredResult| {
            if let Self::Once(call, _) = &self {
                call.succeed_elsewhere(database.copies_results.then_some(result), clock::now());
            }
        };
        let acquisition = &lock.first().acquisition;
        match ended {
            Ok(Ended::Committed(output)) => {
                result.into_iter().for_each(succeed);
                begun.into_iter().for_each(once::Attempt::end);
                Ok(output)
            }
            Ok(Ended::RolledBack(output)) => {
                begun.into_iter().for_each(once::Attempt::fail);
                Ok(output)
            }
            // the server may have failed the function after it had called its bank, so the mark stays
            Ok(Ended::Broken(output)) => {
                begun.into_iter().for_each(once::Attempt::interrupt);
                nesting::interrupted();
                Ok(output)
            }
            Ok(Ended::Found(result)) => {
                let error = acquisition.spec.already_done(Arc::clone(&result.text));
                succeed(result);
                begun.into_iter().for_each(once::Attempt::end);
                acquisition.emit(&Event::refused(acquisition.subject(), &error));
                Err(error)
            }
            // the function may have done work outside of its transaction, so the mark stays
            Err(error) => {
                begun.into_iter().for_each(once::Attempt::interrupt);
                Err(error)
            }
        }
    }
}
