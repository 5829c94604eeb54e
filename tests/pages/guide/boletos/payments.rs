//! The example's payment. With the variable `WITHOUT_EFFECT`, it doesn't call `start_effect`.

#[path = "../../../../examples/boletos/payments.rs"]
mod example;

use lockruntime::distributed_lock;

use crate::bank::{Bank, Charge, Receipt};
pub(crate) use example::PayError;

pub(crate) async fn pay(bank: &Bank, id: u64, cents: u64) -> Result<Receipt, PayError> {
    if std::env::var_os("WITHOUT_EFFECT").is_some() {
        charge_without_effect(bank, id, cents).await
    } else {
        example::pay(bank, id, cents).await
    }
}

#[distributed_lock(
    key = "boleto:<id>",
    once = "forever",
    on_interrupted = "refuse",
    fingerprint = cents,
    ignore(bank),
    wait = "8s",
    allow(effect_in_helper)
)]
async fn charge_without_effect(bank: &Bank, id: u64, cents: u64) -> Result<Receipt, PayError> {
    match bank.charge(id, cents).await? {
        Charge::Paid(receipt) => Ok(receipt),
        Charge::Declined => Err(PayError::Declined),
        Charge::NotSent => Err(PayError::Unreachable),
    }
}
