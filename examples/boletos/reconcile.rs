//! The job that asks the bank about payments whose outcome is unknown.

use std::time::Duration;

use lockruntime::backend::InterruptedKey;
use lockruntime::{JobRun, LockManager, Resolution, Resolved};
use percent_encoding::percent_decode_str;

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
        // The age counts from when the attempt got its lock, and the lease covers the time from
        // there until it sent its request.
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
    let id = decode_id(&entry.key)?.parse()?;
    let ask_the_bank = async {
        match bank.find_charge(id).await? {
            Some(receipt) => Ok(Resolution::Done(receipt)),
            None => Ok(Resolution::NotDone),
        }
    };
    locks.resolve(entry, ask_the_bank).await?
}

/// A key has its id percent-encoded, and `%~` with a hash replaces the end of a very long one.
fn decode_id(key: &str) -> Result<String, BankError> {
    let id = key.strip_prefix("boleto:");
    let id = id.filter(|id| !id.contains(':') && !id.contains("%~"));
    let id = id.ok_or("the key doesn't contain one whole id")?;
    Ok(percent_decode_str(id).decode_utf8()?.into_owned())
}
