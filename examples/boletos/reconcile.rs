//! The job that asks the bank about payments whose outcome is unknown.

use std::time::{Duration, UNIX_EPOCH};

use lockruntime::backend::InterruptedKey;
use lockruntime::{ConfigError, JobRun, LockManager, Resolution, Resolved};
use rand::seq::SliceRandom;

use crate::bank::{Bank, BankError};

/// Keep this below your bank's quota.
const LOOKUPS_PER_RUN: usize = 20;

pub async fn run_job(locks: LockManager, bank: Bank) -> Result<(), ConfigError> {
    let job = locks.every("job:reconcile", Duration::from_secs(60));
    let work = move |run| reconcile(locks.clone(), bank.clone(), run);
    job.until_success().run(work).await
}

async fn reconcile(locks: LockManager, bank: Bank, run: JobRun) -> Result<(), BankError> {
    // Without jitter, a client that retries on the minute would hold its key in every run.
    tokio::time::sleep(Duration::from_secs(10).mul_f64(rand::random())).await;
    let mut marked = locks.list_interrupted("boleto:*").await?;
    // In a fixed order, the same unanswered keys would use up every run.
    marked.keys.shuffle(&mut rand::rng());
    for gap in &marked.gaps {
        tracing::warn!(gap, "the list of marked boletos is incomplete");
    }
    // A gap may hide marks, so it counts as one.
    let mut left = marked.keys.len() + marked.gaps.len();
    for entry in marked.keys.iter().take(LOOKUPS_PER_RUN) {
        if run.should_stop() {
            break;
        }
        match resolve(&locks, &bank, entry).await {
            Ok(Resolved::Done) => left -= 1,
            outcome => tracing::warn!(entry.key, ?outcome, "not resolved"),
        }
    }
    metrics::gauge!("unresolved_marks").set(left as f64);
    metrics::gauge!("unresolved_marks_timestamp_seconds").set(UNIX_EPOCH.elapsed()?);
    Ok(())
}

pub async fn resolve(
    locks: &LockManager,
    bank: &Bank,
    entry: &InterruptedKey,
) -> Result<Resolved, BankError> {
    let values = entry.values().unwrap_or_default();
    let [_boleto, id] = values.as_slice() else {
        return Err("the key doesn't contain one whole id".into());
    };
    let id = id.parse()?;
    let ask_the_bank = async || {
        let receipt = bank.find_charge(id).await?.ok_or("no charge was found")?;
        // If your payment saves a row, save it here too.
        Ok(Resolution::Done(receipt))
    };
    locks.resolve(entry, ask_the_bank).await?
}
