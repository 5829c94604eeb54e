//! A locked function of each form. They all run the steps of their [`Work`].

use std::panic::resume_unwind;
use std::time::Duration;

use lockruntime::transaction::AsDatabase;
use lockruntime::{Claimed, LockError, LockManager, distributed_lock};
use tests_postgres::Pool;

use crate::clients::{Client, client};
use crate::interpreter::{MEANT, Work};
use crate::program::{Form, Lock, Mode, Returns};
use crate::trace::Failure;

pub(crate) type Outcome = Result<Option<usize>, Failure>;

/// A return type of a locked function.
trait Output {
    fn of_run(run: Result<usize, Failure>) -> Self;
    fn outcome(self) -> Outcome;
}

impl Output for Result<usize, Failure> {
    fn of_run(run: Self) -> Self {
        run
    }
    fn outcome(self) -> Outcome {
        self.map(Some)
    }
}

impl Output for Outcome {
    fn of_run(run: Result<usize, Failure>) -> Self {
        run.map(Some)
    }
    fn outcome(self) -> Outcome {
        self
    }
}

impl Output for Result<(), Failure> {
    fn of_run(run: Result<usize, Failure>) -> Self {
        run.map(drop)
    }
    fn outcome(self) -> Outcome {
        self.map(|()| None)
    }
}

impl Output for Option<usize> {
    fn of_run(run: Result<usize, Failure>) -> Self {
        run.ok()
    }
    fn outcome(self) -> Outcome {
        Ok(self)
    }
}

impl Output for () {
    fn of_run(_: Result<usize, Failure>) -> Self {}
    fn outcome(self) -> Outcome {
        Ok(None)
    }
}

/// Ignores an error that a later call may not have. Any other makes the caller roll back, as `expect` does.
fn leave_for_later(error: LockError) {
    if !error.is_safe_to_retry() {
        resume_unwind(Box::new(MEANT));
    }
}

/// Each line has a form, its return type and its arguments. All functions have one `result_name`, so that they replay each other's results.
macro_rules! functions {
    (within: $($once:literal, $mode:pat => $output:ty, [$($argument:tt)*];)*) => {
        async fn annotated_within(form: Form, locks: &LockManager, key: &str, tx: &mut dyn Client, work: Work<'_>) -> Outcome {
            match (form.once, form.mode) {
                $(($once, $mode) => {
                    #[distributed_lock(key = "<key>", within = tx, manager = locks, $($argument)*)]
                    async fn function(locks: &LockManager, key: &str, tx: &mut dyn Client, work: Work<'_>) -> $output {
                        <$output>::of_run(work.run(tx).await)
                    }
                    Box::pin(function(locks, key, tx, work)).await.outcome()
                })*
                _ => unreachable!("the attribute refuses {form:?}"),
            }
        }
    };
    (transaction: $($once:literal, $mode:pat => $output:ty, [$($argument:tt)*];)*) => {
        pub(crate) async fn call_with_transaction(form: Form, locks: &LockManager, key: &str, db: &Pool, work: Work<'_>) -> Outcome {
            match (form.once, form.mode) {
                $(($once, $mode) => {
                    // a caller of `within` may hold the key, and must not be taken for a paused holder
                    #[distributed_lock(key = "<key>", transaction = tx, pool = db.database().evict(false), manager = locks, $($argument)*)]
                    async fn function(locks: &LockManager, key: &str, db: &Pool, work: Work<'_>) -> $output {
                        <$output>::of_run(work.run(client(tx)).await)
                    }
                    Box::pin(function(locks, key, db, work)).await.outcome()
                })*
                _ => unreachable!("the attribute refuses {form:?}"),
            }
        }
    };
}

functions! {
    within:
    false, Mode::Queue => Result<usize, Failure>, [];
    false, Mode::Reject => Result<usize, Failure>, [mode = "reject"];
    false, Mode::Skip(Returns::Unit) => (), [mode = "skip"];
    false, Mode::Skip(Returns::UnitOrElse) => (), [mode = "skip", or_else = leave_for_later];
    true, Mode::Skip(Returns::UnitOrElse) => (), [once = "24h", fingerprint = false, result_name = "pay", mode = "skip", or_else = leave_for_later];
    false, Mode::Skip(Returns::Option) => Option<usize>, [mode = "skip"];
    false, Mode::Skip(Returns::ResultOfUnit) => Result<(), Failure>, [mode = "skip"];
    false, Mode::Skip(Returns::ResultOfOption) => Result<Option<usize>, Failure>, [mode = "skip"];
    true, Mode::Queue => Result<usize, Failure>, [once = "24h", fingerprint = false, result_name = "pay"];
    true, Mode::Reject => Result<usize, Failure>, [once = "24h", fingerprint = false, result_name = "pay", mode = "reject"];
    true, Mode::Skip(Returns::Unit) => (), [once = "24h", fingerprint = false, result_name = "pay", mode = "skip"];
    true, Mode::Skip(Returns::ResultOfUnit) => Result<(), Failure>, [once = "24h", fingerprint = false, result_name = "pay", mode = "skip"];
    true, Mode::Skip(Returns::ResultOfOption) => Result<Option<usize>, Failure>, [once = "24h", fingerprint = false, result_name = "pay", mode = "skip"];
}

functions! {
    transaction:
    false, Mode::Queue => Result<usize, Failure>, [];
    false, Mode::Reject => Result<usize, Failure>, [mode = "reject"];
    false, Mode::Skip(Returns::Unit) => (), [mode = "skip"];
    false, Mode::Skip(Returns::ResultOfUnit) => Result<(), Failure>, [mode = "skip"];
    false, Mode::Skip(Returns::ResultOfOption) => Result<Option<usize>, Failure>, [mode = "skip"];
    true, Mode::Queue => Result<usize, Failure>, [once = "24h", fingerprint = false, result_name = "pay"];
    true, Mode::Reject => Result<usize, Failure>, [once = "24h", fingerprint = false, result_name = "pay", mode = "reject"];
    true, Mode::Skip(Returns::Unit) => (), [once = "24h", fingerprint = false, result_name = "pay", mode = "skip"];
    true, Mode::Skip(Returns::ResultOfUnit) => Result<(), Failure>, [once = "24h", fingerprint = false, result_name = "pay", mode = "skip"];
    true, Mode::Skip(Returns::ResultOfOption) => Result<Option<usize>, Failure>, [once = "24h", fingerprint = false, result_name = "pay", mode = "skip"];
}

pub(crate) async fn call_within(
    form: Form,
    locks: &LockManager,
    key: &str,
    tx: &mut dyn Client,
    work: Work<'_>,
) -> Outcome {
    if form.lock == Lock::Within {
        return annotated_within(form, locks, key, tx, work).await;
    }
    let (request, waits) = (locks.lock(lockruntime::raw(key)), form.mode == Mode::Queue);
    if !form.once {
        match waits {
            true => request.acquire_within(&mut *tx).await?,
            false => request.try_acquire_within(&mut *tx).await?,
        }
        return work.run(tx).await.map(Some);
    }
    let request = request.once(Duration::from_secs(24 * 60 * 60));
    let claimed = match waits {
        true => request.claim_within(&mut *tx).await?,
        false => request.try_claim_within(&mut *tx).await?,
    };
    let claim = match claimed {
        Claimed::Stored(value) => return Ok(Some(value)),
        Claimed::New(claim) => claim,
    };
    let run = work.run(tx).await;
    match &run {
        Ok(value) => claim.store(tx, value).await?,
        Err(_) => claim.try_remove(tx).await?,
    }
    run.map(Some)
}
