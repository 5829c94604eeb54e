//! A bank that charges slowly. Two charges for the same boleto must not run at the same time.

use std::collections::HashMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Mutex;

/// Returns the receipt's number, or the reason why the bank declined.
pub type Charge = Pin<Box<dyn Future<Output = Result<u64, String>> + Send>>;

/// A bank.
#[derive(Clone)]
pub struct Bank(Arc<dyn Fn(String) -> Charge + Send + Sync>);

impl fmt::Debug for Bank {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bank")
    }
}

impl Bank {
    /// A bank that charges with this function. Its argument says what is charged.
    pub fn new(charge: impl Fn(String) -> Charge + Send + Sync + 'static) -> Self {
        Self(Arc::new(charge))
    }

    /// A bank that takes this long for each charge.
    #[must_use]
    pub fn slow(time: Duration) -> Self {
        let receipts = Arc::new(AtomicU64::new(1));
        Self::new(move |_| {
            let receipts = Arc::clone(&receipts);
            Box::pin(async move {
                tokio::time::sleep(time).await;
                Ok(receipts.fetch_add(1, Ordering::Relaxed))
            })
        })
    }

    /// Like [`slow`](Self::slow), but the text of a charge is its idempotency key, so a retry gets
    /// the first receipt.
    #[must_use]
    pub fn idempotent(time: Duration) -> Self {
        let bank = Self::slow(time);
        let receipts = Arc::new(Mutex::new(HashMap::new()));
        Self::new(move |key| {
            let bank = bank.clone();
            let receipts = Arc::clone(&receipts);
            Box::pin(async move {
                let receipt = bank.charge(&key).await?;
                Ok(*receipts.lock().await.entry(key).or_insert(receipt))
            })
        })
    }

    /// Charges an amount.
    ///
    /// # Errors
    /// When the bank declines, with its reason.
    pub async fn charge(&self, what: impl Into<String>) -> Result<u64, String> {
        (self.0)(what.into()).await
    }
}
