//! The payment, which both frameworks share.

use lockruntime::{LockError, distributed_lock};

use crate::bank::{Bank, BankError, Charge, Receipt};

#[derive(Debug, thiserror::Error)]
pub enum PayError {
    #[error("the bank declined the payment")]
    Declined,
    #[error("the bank is unreachable, so please try again")]
    Unreachable,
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

pub async fn pay(bank: &Bank, id: u64, cents: u64) -> Result<Receipt, PayError> {
    let outcome = charge_once(bank, id, cents).await;
    outcome.inspect_err(|error| tracing::warn!(id, ?error, "payment failed"))
}

#[tokio::test]
async fn a_retry_after_a_timeout_is_refused() -> Result<(), BankError> {
    // This bank accepts connections, and never answers.
    let silent = std::net::TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}", silent.local_addr()?);
    let bank = Bank::new(url, std::time::Duration::from_millis(100))?;
    let locks = lockruntime::LockManager::memory();

    let first = locks.scope(pay(&bank, 42, 990)).await;
    assert!(matches!(first, Err(PayError::Unknown(_))));
    let retry = locks.scope(pay(&bank, 42, 990)).await;
    assert!(matches!(
        retry,
        Err(PayError::Lock(LockError::Interrupted { .. }))
    ));
    Ok(())
}
