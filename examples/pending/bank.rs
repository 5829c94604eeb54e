//! The client for a bank that answers "pending", and finds a payment by our reference.

use std::time::Duration;

use reqwest::{Client, StatusCode, redirect};
use serde::{Deserialize, Serialize};

/// What a customer asks for. Without a barcode, it is a withdrawal.
#[derive(Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)] // A misspelled `barcode` must not become a withdrawal.
pub struct Order {
    pub barcode: Option<String>,
    pub cents: i64,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    NotFound,
    Pending,
    Paid,
    /// The bank has definitely declined or cancelled this reference, or `send` never connected.
    Failed,
    /// The bank has paid, and the whole amount has come back.
    Returned,
}

#[derive(Clone)]
pub struct Bank {
    client: Client,
    url: String,
}

impl Bank {
    pub fn new(url: String, timeout: Duration) -> reqwest::Result<Self> {
        // Following a redirect would send the payment a second time.
        let builder = Client::builder().redirect(redirect::Policy::none());
        // The overall timeout doesn't say whether a connection was made, so this one comes first.
        let builder = builder.connect_timeout(timeout / 2);
        let client = builder.timeout(timeout).build()?;
        Ok(Self { client, url })
    }

    /// An `Err` leaves the outcome unknown. That includes a 401 or 429, which may answer a proxy's
    /// second copy of a request that has paid.
    pub async fn send(&self, id: &str, account: i64, order: &Order) -> reqwest::Result<Status> {
        let request = self.client.post(format!("{}/payments/{id}", self.url));
        let body = serde_json::json!({ "account": account, "order": order });
        match request.json(&body).send().await {
            // The bank has processed nothing, unless you add a retry policy or HTTP/3, because
            // reqwest only reports its last attempt. In `find`, this error would prove nothing.
            Err(error) if error.is_connect() => {
                tracing::warn!(id, ?error, "the bank is unreachable, so the payment fails");
                Ok(Status::Failed)
            }
            response => response?.error_for_status()?.json().await,
        }
    }

    pub async fn find(&self, id: &str) -> reqwest::Result<Status> {
        let request = self.client.get(format!("{}/payments/{id}", self.url));
        let response = request.send().await?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(Status::NotFound);
        }
        response.error_for_status()?.json().await
    }
}
