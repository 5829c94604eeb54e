//! The functions that change for a bank with idempotency keys.

#![expect(unreachable_pub, reason = "the code is that of the guide")]

use lockruntime::distributed_lock;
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
// End once.md
