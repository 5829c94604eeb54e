//! The payment with `"refuse"`, while its key changes.

use lockruntime::distributed_lock;

use super::bank::Bank;
use crate::bank::Receipt;
use crate::payments::PayError;

// Begin new_key_with_once.md
#[distributed_lock(
    key = "boleto:<id>",
    once = "forever",
    on_interrupted = "refuse",
    fingerprint = cents,
    ignore(bank),
    wait = "8s"
)]
pub(super) async fn charge_once(bank: &Bank, id: u64, cents: u64) -> Result<Receipt, PayError> {
    // The inner function's effect only marks the new key, which old instances don't see.
    let effect = lockruntime::start_effect();
    let outcome = charge_slip(bank, id, cents).await;
    if matches!(outcome, Err(PayError::Declined)) {
        effect.did_not_happen();
    }
    outcome
}

#[distributed_lock(
    key = "slip:<id>",
    once = "forever",
    on_interrupted = "refuse",
    fingerprint = cents,
    ignore(bank),
    wait = "8s",
    result_name = "charge_once",
    // Not on the page:
    allow(effect_in_helper)
)]
async fn charge_slip(bank: &Bank, id: u64, cents: u64) -> Result<Receipt, PayError> {
    // On the page: // The old body goes here, with its own `start_effect`.
    super::charge(bank, id, cents).await
}
// End new_key_with_once.md

/// The guide's function, before and after the change.
#[distributed_lock(
    key = "<prefix>:<id>",
    once = "forever",
    on_interrupted = "refuse",
    fingerprint = cents,
    ignore(bank),
    wait = "8s",
    result_name = "charge_once",
    allow(effect_in_helper)
)]
pub(super) async fn charge_with_one_key(
    prefix: &str,
    bank: &Bank,
    id: u64,
    cents: u64,
) -> Result<Receipt, PayError> {
    super::charge(bank, id, cents).await
}
