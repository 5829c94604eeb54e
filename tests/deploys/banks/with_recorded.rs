//! The guide's payment, with the lines that serve a receipt of `lockctl record`.

#![expect(unreachable_pub, reason = "the code is that of a service")]

use lockruntime::{LockError, LockManager, ResultLookup, distributed_lock, key};

use crate::bank::{Bank, BankError, Charge, Receipt};

#[derive(Debug, thiserror::Error)]
pub enum PayError {
    #[error("the bank didn't take the payment")]
    Declined,
    #[error("this boleto was paid with another amount")]
    OtherAmount,
    #[error("the bank hasn't confirmed the payment, so its outcome is unknown")]
    Unknown(#[from] BankError),
    #[error("the payment's lock failed")]
    Lock(#[from] LockError),
}

#[distributed_lock(
    key = "boleto:<id>",
    once = "forever",
    on_interrupted = "refuse",
    fingerprint = cents,
    ignore(bank),
    wait = "8s"
)]
async fn charge_once(bank: &Bank, id: u64, cents: u64) -> Result<Receipt, PayError> {
    let effect = lockruntime::start_effect();
    match bank.charge(id, cents).await? {
        Charge::Paid(receipt) => Ok(receipt),
        Charge::Declined | Charge::NotSent => {
            effect.did_not_happen();
            Err(PayError::Declined)
        }
    }
}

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
