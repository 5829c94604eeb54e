//! The transaction of a call with `when = false`. It has no key, so it needs neither a lock nor the library's schema.

use super::Database;
use super::borrowed::BorrowedConnection;
use super::driver::Driver;
use super::errors::{self, Step, StepError};
use super::limits::{LONGEST_REPLY, in_time};
use super::outcome::Progress;
use super::plan::Plan;
use super::{sql, turns};
use crate::error::LockError;
use crate::key::LockKey;
use crate::options::Mode;

/// Runs `function` in a transaction, and commits if its output says so. `key` and `mode` are only for errors.
pub(crate) async fn run_plain<D: Driver, R>(
    database: &Database<D>,
    (key, mode): (LockKey, Mode),
    plan: Plan<R>,
    function: impl AsyncFnOnce(&mut D::Tx<'_>) -> R,
) -> Result<R, LockError> {
    turns::check_outside(&key, mode)?;
    let (pool, progress) = (&database.pool, Progress::default());
    let explained = |failed: StepError| failed.explained(D::address(pool), None);
    let failed_at = |step, error| {
        LockError::from_backend(key.clone(), mode, explained(StepError::new(step, error)))
    };
    let _tells_callers = progress.tell_callers_at_end();
    let connection = BorrowedConnection::<D>::acquire(pool, &progress, LONGEST_REPLY).await;
    let mut connection = connection.map_err(|error| failed_at(Step::Connect, error))?;
    let tx = connection.begin().await;
    let mut tx = tx.map_err(|error| failed_at(Step::Enter, error))?;
    let tag = tx.info.tag;
    let id = in_time(LONGEST_REPLY, sql::identify(tx.connection(), tag)).await;
    let id = id.map_err(|error| failed_at(Step::Enter, error))?;

    let output = tx.run(id, None, function).await;

    let commits = plan.commits(&output);
    let ends = async move {
        if !commits {
            tx.roll_back().await;
            return Ok(());
        }
        tx.check(id).await?;
        tx.commit().await
    };
    let ended = ends.await;
    let cause = connection.give_back_after(ended).await.map(explained);
    // Without a row, nothing can settle a `COMMIT` that has no reply.
    errors::of_outcome(progress.outcome(), cause, &key, mode, false).map(|()| output)
}
