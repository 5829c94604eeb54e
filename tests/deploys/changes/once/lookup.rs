//! The payment with a lookup, while its key changes.

use lockruntime::distributed_lock;

use super::bank::Bank;
use crate::bank::Receipt;
use crate::payments::PayError;

// Begin new_key_with_once.md
#[distributed_lock(
    key = "boleto:<id>",
    once = "forever",
    on_interrupted = "run",
    fingerprint = cents,
    ignore(bank),
    guard = lock,
    wait = "8s"
)]
pub(super) async fn charge_once(bank: &Bank, id: u64, cents: u64) -> Result<Receipt, PayError> {
    charge_slip(bank, id, cents, lock.was_interrupted()).await
}

#[distributed_lock(
    key = "slip:<id>",
    once = "forever",
    on_interrupted = "run",
    fingerprint = cents,
    ignore(bank, has_old_mark),
    guard = lock,
    wait = "8s",
    result_name = "charge_once"
)]
async fn charge_slip(
    bank: &Bank,
    id: u64,
    cents: u64,
    has_old_mark: bool,
) -> Result<Receipt, PayError> {
    if has_old_mark || lock.was_interrupted() {
        let receipt = bank.find_charge(id).await?;
        return receipt.ok_or(PayError::Unknown("no charge was found".into()));
    }
    // On the page: // The rest of the old body goes here, with its `start_effect`.
    super::charge(bank, id, cents).await
}
// End new_key_with_once.md

/// The guide's function, before and after the change.
#[distributed_lock(
    key = "<prefix>:<id>",
    once = "forever",
    on_interrupted = "run",
    fingerprint = cents,
    ignore(bank),
    guard = lock,
    wait = "8s",
    result_name = "charge_once"
)]
pub(super) async fn charge_with_one_key(
    prefix: &str,
    bank: &Bank,
    id: u64,
    cents: u64,
) -> Result<Receipt, PayError> {
    if lock.was_interrupted() {
        let receipt = bank.find_charge(id).await?;
        return receipt.ok_or(PayError::Unknown("no charge was found".into()));
    }
    super::charge(bank, id, cents).await
}
