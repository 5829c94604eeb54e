//! The job that advances the payments whose request or webhook didn't.

use std::time::Duration;

use lockruntime::{ConfigError, JobRun, LockManager};
use sqlx::{PgPool, query_scalar};

use super::bank::Bank;
use super::payments::advance;

/// Raise these with your traffic, because each row is checked a few dozen times, but keep their sum
/// below your bank's quota. They are separate, so that finished rows can't delay the open ones.
const OPEN_PER_RUN: usize = 20;
const FINISHED_PER_RUN: usize = 5;

/// Takes the row that has been due the longest. Its next check is set before the bank is asked, so
/// a row whose lookup always fails can't starve the others. Older rows are checked less often, and
/// a finished row gets its last check after 90 days.
const TAKE_NEXT: &str = "
    UPDATE payments
    SET check_at = least(now() + (now() - changed_at) / 2, CASE
        WHEN is_open THEN now() + '1 hour'
        WHEN now() < changed_at + '90 days' THEN changed_at + '90 days'
    END)
    WHERE id = (
        SELECT id FROM payments
        WHERE is_open = $1 AND check_at <= to_timestamp($2)
            AND (is_open OR check_at - changed_at < '91 days')
        ORDER BY check_at LIMIT 1 FOR UPDATE SKIP LOCKED
    )
    RETURNING id";

/// Spawn this on every instance.
pub async fn run_job(locks: LockManager, db: PgPool, bank: Bank) -> Result<(), ConfigError> {
    let job = locks.every("job:payments", Duration::from_secs(60));
    let work = move |run| advance_due(db.clone(), bank.clone(), run);
    job.until_success().run(work).await
}

pub async fn advance_due(db: PgPool, bank: Bank, run: JobRun) -> sqlx::Result<()> {
    // A young row is soon due again, and must then wait for the next run.
    let now = query_scalar("SELECT date_part('epoch', now())");
    let started_at: f64 = now.fetch_one(&db).await?;
    for (is_open, quota) in [(true, OPEN_PER_RUN), (false, FINISHED_PER_RUN)] {
        for _ in 0..quota {
            if run.should_stop() {
                return Ok(());
            }
            let take = query_scalar(TAKE_NEXT).bind(is_open).bind(started_at);
            let Some(id): Option<String> = take.fetch_optional(&db).await? else {
                break;
            };
            if let Err(error) = advance(&db, &bank, &id).await {
                tracing::warn!(id, ?error, "the payment didn't advance");
            }
        }
    }
    Ok(())
}
