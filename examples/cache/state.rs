//! The methods that the recipes leave to you. The origin is imitated.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lockruntime::{LockManager, SingleFlight};

use crate::products::{Outcome, Product, ProductError};
use crate::storage::Storage;

/// The greatest age of a stale product.
const COPY_TTL: Duration = Duration::from_secs(600);

/// One instance of the service.
#[derive(Clone)]
pub(crate) struct AppState {
    pub(crate) locks: LockManager,
    pub(crate) products: SingleFlight<u64, Outcome>,
    pub(crate) stale_products: SingleFlight<u64, Outcome>,
    pub(crate) cache: Storage,
    pub(crate) origin_calls: Arc<AtomicUsize>,
}

pub(crate) fn entry_key(id: u64) -> String {
    format!("cache-example:product:{id}")
}

pub(crate) fn copy_key(id: u64) -> String {
    format!("cache-example:last-good:{id}")
}

impl AppState {
    pub(crate) async fn cached(&self, id: u64) -> Option<Outcome> {
        self.read(&entry_key(id)).await
    }

    pub(crate) async fn last_good(&self, id: u64) -> Option<Outcome> {
        self.read(&copy_key(id)).await
    }

    /// An entry that another release has written in another format counts as a miss.
    async fn read(&self, key: &str) -> Option<Outcome> {
        let json = self.cache.get(key).await.ok()??;
        serde_json::from_str(&json).ok()
    }

    pub(crate) async fn store(&self, id: u64, outcome: &Outcome, ttl: Duration) {
        if let Err(error) = self.write(id, outcome, ttl).await {
            eprintln!("caching product {id}: {error:#}");
        }
    }

    async fn write(&self, id: u64, outcome: &Outcome, ttl: Duration) -> Result<(), crate::Failure> {
        let json = serde_json::to_string(outcome)?;
        self.cache.set(&entry_key(id), &json, ttl).await?;
        if let Ok(_) | Err(ProductError::NotFound) = outcome {
            self.cache.set(&copy_key(id), &json, COPY_TTL).await?;
        }
        Ok(())
    }

    /// The origin is slow, and only has product 1.
    pub(crate) async fn load(&self, id: u64) -> Outcome {
        self.origin_calls.fetch_add(1, Ordering::SeqCst);
        tokio::time::sleep(Duration::from_millis(500)).await;
        if id != 1 {
            return Err(ProductError::NotFound);
        }
        Ok(Product {
            name: "Coffee".to_owned(),
            cents: 990,
        })
    }
}
