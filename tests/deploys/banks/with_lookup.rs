//! The payment for a bank that can look a charge up.

#![expect(unreachable_pub, reason = "the code is that of the guide")]

use lockruntime::{LockError, LockManager, ResultLookup, distributed_lock, key};

use crate::bank::{Bank, Charge, Receipt};
use crate::payments::PayError;

#[distributed_lock(
    key = "boleto:<id>",
    once = "forever",
    on_interrupted = "run",
    fingerprint = cents,
    ignore(bank),
    guard = lock,
    wait = "8s"
)]
async fn charge_once(bank: &Bank, id: u64, cents: u64) -> Result<Receipt, PayError> {
    // Begin once.md
    if lock.was_interrupted() {
        // Never charge here, because the earlier request may still be on its way.
        let receipt = bank.find_charge(id).await?;
        return receipt.ok_or(PayError::Unknown("no charge was found".into()));
    }
    // End once.md
    let effect = lockruntime::start_effect();
    match bank.charge(id, cents).await? {
        Charge::Paid(receipt) => Ok(receipt),
        Charge::Declined => {
            effect.did_not_happen();
            Err(PayError::Declined)
        }
    }
}

// Begin once.md
pub async fn pay(bank: &Bank, id: u64, cents: u64) -> Result<Receipt, PayError> {
    let outcome = match charge_once(bank, id, cents).await {
        Err(PayError::Lock(error @ LockError::NoResult { .. })) => {
            read_recorded(id).await?.ok_or(error.into())
        }
        outcome => outcome,
    };
    let receipt = outcome.inspect_err(|error| tracing::warn!(id, ?error, "payment failed"))?;
    if receipt.cents != cents {
        return Err(PayError::OtherAmount);
    }
    Ok(receipt)
}

/// Reads a receipt that an operator has restored, which names no function.
async fn read_recorded(id: u64) -> Result<Option<Receipt>, LockError> {
    if let Some(locks) = LockManager::current()
        && let ResultLookup::Found(found) = locks.result(key!("boleto:<id>")).await?
        && found.function.is_none()
    {
        return Ok(found.value);
    }
    Ok(None)
}
// End once.md
