//! The client for the bank's HTTP API.

use std::time::Duration;

use reqwest::{Client, StatusCode, redirect};
use serde::{Deserialize, Serialize};

pub type BankError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, Deserialize, Serialize)]
pub struct Receipt {
    pub number: u64,
    pub cents: u64,
}

pub enum Charge {
    Paid(Receipt),
    Declined,
    NotSent,
}

#[derive(Clone)]
pub struct Bank {
    client: Client,
    url: String,
}

impl Bank {
    pub fn new(url: String, timeout: Duration) -> Result<Self, BankError> {
        // Following a redirect would send the charge a second time.
        let builder = Client::builder().redirect(redirect::Policy::none());
        // The overall timeout doesn't say whether a connection was made, so this one comes first.
        let builder = builder.connect_timeout(timeout / 2);
        let client = builder.timeout(timeout).build()?;
        Ok(Self { client, url })
    }

    /// An `Err` means that the bank may or may not have charged.
    pub async fn charge(&self, boleto: u64, cents: u64) -> Result<Charge, BankError> {
        let request = self.client.post(format!("{}/charges", self.url));
        let body = serde_json::json!({ "boleto": boleto, "cents": cents });
        let response = match request.json(&body).send().await {
            Err(error) if error.is_connect() => {
                tracing::warn!(?error, "the bank is unreachable");
                return Ok(Charge::NotSent);
            }
            response => response?,
        };
        match response.status() {
            StatusCode::OK => Ok(Charge::Paid(response.json().await?)),
            StatusCode::PAYMENT_REQUIRED => Ok(Charge::Declined),
            status => Err(format!("the bank answered {status}").into()),
        }
    }
}

impl Bank {
    /// Only returns a completed charge. If your bank lists pending or declined ones, skip them.
    pub async fn find_charge(&self, boleto: u64) -> Result<Option<Receipt>, BankError> {
        let request = self.client.get(format!("{}/charges/{boleto}", self.url));
        let response = request.send().await?.error_for_status()?;
        let mut receipts: Vec<Receipt> = response.json().await?;
        Ok(receipts.pop())
    }
}
