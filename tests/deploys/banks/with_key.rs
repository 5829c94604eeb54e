//! The functions that change for a bank with idempotency keys.

#![expect(unreachable_pub, reason = "the code is that of the guide")]

use lockruntime::{LockError, LockManager, ResultLookup, distributed_lock, key};
use reqwest::{Client, StatusCode};

use crate::bank::{BankError, Charge, Receipt};
use crate::payments::PayError;

pub struct Bank {
    client: Client,
    url: String,
}

impl Bank {
    pub fn new(url: String) -> Self {
        let builder = Client::builder().timeout(tests::timing::timeout());
        let client = builder.build().unwrap();
        Self { client, url }
    }

    pub async fn charge(&self, boleto: u64, cents: u64) -> Result<Charge, BankError> {
        let request = self.client.post(format!("{}/charges", self.url));
        // Begin once.md
        let request = request.header("Idempotency-Key", format!("boleto:{boleto}"));
        // End once.md
        let body = serde_json::json!({ "boleto": boleto, "cents": cents });
        let response = request.json(&body).send().await?;
        match response.status() {
            StatusCode::OK => Ok(Charge::Paid(response.json().await?)),
            StatusCode::PAYMENT_REQUIRED => Ok(Charge::Declined),
            status => Err(format!("the bank answered {status}").into()),
        }
    }
}

// Begin once.md
#[distributed_lock(
    key = "boleto:<id>",
    once = "forever",
    // On the page: on_interrupted = "refuse",
    on_interrupted = "run",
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
// End once.md
