//! The payment for a bank that can look a charge up.

#![expect(unreachable_pub, reason = "the code is that of the guide")]

use lockruntime::distributed_lock;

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
        Charge::NotSent => {
            effect.did_not_happen();
            Err(PayError::Unreachable)
        }
    }
}

// Begin once.md
pub async fn pay(bank: &Bank, id: u64, cents: u64) -> Result<Receipt, PayError> {
    let outcome = charge_once(bank, id, cents).await;
    outcome.inspect_err(|error| tracing::warn!(id, ?error, "payment failed"))
}
// End once.md
