//! What a key has stored, in forms that a test can compare.

use std::time::Duration;

use lockruntime::transaction::{AsDatabase, Driver};
use lockruntime::{LockError, LockManager, ResultLookup, raw};
use serde::de::IgnoredAny;

/// The remaining TTL of a result or a mark, or `None` if the key has none.
pub type Ttl = Result<Option<Duration>, LockError>;

/// Shorthands for [`LockManager::result`].
#[expect(async_fn_in_trait, reason = "only `LockManager` implements it")]
pub trait Lookups {
    /// Reads the result in the backend.
    async fn result_ttl(&self, key: &str) -> Ttl;

    /// Reads the result in this database, or else in the backend.
    async fn result_ttl_in<D: Driver>(&self, pool: &impl AsDatabase<D>, key: &str) -> Ttl;

    /// Reads the mark of an interrupted attempt, which a result would hide.
    async fn mark_ttl(&self, key: &str) -> Ttl;
}

impl Lookups for LockManager {
    async fn result_ttl(&self, key: &str) -> Ttl {
        self.result(raw(key)).await.map(find_result_ttl)
    }

    async fn result_ttl_in<D: Driver>(&self, pool: &impl AsDatabase<D>, key: &str) -> Ttl {
        self.result_in(pool, raw(key)).await.map(find_result_ttl)
    }

    async fn mark_ttl(&self, key: &str) -> Ttl {
        let lookup = self.result::<IgnoredAny>(raw(key)).await?;
        let ResultLookup::Interrupted { remaining, .. } = lookup else {
            return Ok(None);
        };
        Ok(Some(remaining))
    }
}

fn find_result_ttl(lookup: ResultLookup<IgnoredAny>) -> Option<Duration> {
    let ResultLookup::Found(found) = lookup else {
        return None;
    };
    Some(found.remaining)
}
