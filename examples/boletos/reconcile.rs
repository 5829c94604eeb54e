//! The job that asks the bank about payments whose outcome is unknown.

use std::time::Duration;

use lockruntime::backend::InterruptedKey;
use lockruntime::{JobRun, LockManager, Resolution, Resolved};

use crate::bank::{Bank, BankError};
use crate::payments::{LEASE, TTL};

/// The longest time between sending a charge and seeing it in a lookup. Ask your bank.
const LONGEST_DELAY: Duration = Duration::from_secs(10 * 60);

pub async fn reconcile(locks: LockManager, bank: Bank, run: JobRun) -> Result<(), BankError> {
    let marked = locks.list_interrupted("boleto:*").await?;
    for gap in &marked.gaps {
        tracing::warn!(gap, "the list of marked boletos is incomplete");
    }
    for entry in &marked.keys {
        if run.should_stop() {
            break;
        }
        let age = TTL.saturating_sub(entry.remaining);
        if age < LEASE + LONGEST_DELAY {
            continue; // The charge may still be on its way.
        }
        match resolve(&locks, &bank, entry).await {
            Ok(outcome) => tracing::info!(entry.key, ?outcome, "boleto checked"),
            Err(error) => tracing::warn!(entry.key, ?error, "outcome still unknown"),
        }
    }
    Ok(())
}

pub async fn resolve(
    locks: &LockManager,
    bank: &Bank,
    entry: &InterruptedKey,
) -> Result<Resolved, BankError> {
    let id: u64 = entry.key.trim_start_matches("boleto:").parse()?;
    let ask_the_bank = async {
        match bank.find_charge(id).await? {
            Some(receipt) => Ok(Resolution::Done(receipt)),
            None => Ok(Resolution::NotDone),
        }
    };
    locks.resolve(entry, ask_the_bank).await?
}
