//! Changes the value of a stored result.
//!
//! It reads the result, changes its value, and swaps the two only if the stored bytes are still the
//! same. Otherwise it starts again. So the key has a result at every moment, no concurrent change
//! is lost, and a result that was deleted or has expired in between isn't stored again.
//!
//! The futures can be dropped at any point, because the swap is the only write.

use std::sync::Arc;
#[cfg(feature = "transaction")]
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::LockManager;
use super::lookup::{ResultLookup, unusable_value};
use crate::backend::{Replaced, Replacement};
use crate::call::once::{read_without_lending, write_if_readable};
use crate::error::LockError;
use crate::key::{IntoKey, LockKey, is_layer_key};
use crate::options::Mode;
#[cfg(feature = "transaction")]
use crate::os::{backoff::Backoff, clock};
use crate::stored::{LARGEST_VALUE, StoredValue, keeps_all, restore_layout};
#[cfg(feature = "transaction")]
use crate::transaction::{AsDatabase, Database, Driver};

/// How long an update waits for the transaction of a key's first result.
#[cfg(feature = "transaction")]
const LONGEST_WAIT: Duration = Duration::from_secs(5);
#[cfg(feature = "transaction")]
const PAUSES: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(250));
/// How often in a row the swap of the same bytes may fail. Competing updates can restore a value,
/// so one such failure proves nothing.
#[cfg(feature = "transaction")]
const MOST_REPEATS: usize = 16;

impl LockManager {
    /// Changes the value of a key's stored result atomically, for example to erase personal data.
    /// Returns what the key has afterwards.
    ///
    /// The result keeps its TTL, its function's name and its fingerprint, and no retry can run the
    /// function meanwhile. If the key has no result, or a result without a value, `change` doesn't
    /// run and nothing changes. `key` and `T` are as in [`result`](Self::result), and
    /// [`guide::lasting_results`](crate::guide::lasting_results#erasing-personal-data) says where
    /// copies of the old value remain.
    ///
    /// Fields keep their stored order even if `T` sorts them, as `serde_json::Value` does, and the
    /// parts that you don't change keep their text, such as `12.50` in an `f64`, or a list's order
    /// in a set. Numbers compare by their exact value.
    ///
    /// **This only sees the backend.** If the function has `within` or `transaction`, use
    /// `update_result_in`, or your database keeps the old value.
    ///
    /// If somebody else changes the result at the same time, `change` runs again on their value. It
    /// may also get a value that it has already changed, after a failover or when you retry after
    /// an error. So make it idempotent, and give it no side effects.
    ///
    /// # Examples
    ///
    /// ```
    /// use lockruntime::{LockError, LockManager, ResultLookup, key};
    ///
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Receipt {
    ///     number: u64,
    ///     email: Option<String>,
    /// }
    ///
    /// /// Returns `false` if a result may still be stored later, so that you must try again.
    /// async fn erase(locks: &LockManager, id: u64) -> Result<bool, LockError> {
    ///     let erase = |receipt: &mut Receipt| receipt.email = None;
    ///     let updated = locks.update_result(key!("boleto:<id>"), erase).await?;
    ///     Ok(matches!(updated, ResultLookup::Found(_) | ResultLookup::Missing))
    /// }
    /// # let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    /// # assert!(runtime.block_on(erase(&LockManager::memory(), 42)).unwrap());
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the value may still be changed.
    ///
    /// # Errors
    ///
    /// Same as [`result`](Self::result). After an error of the backend, the value may have been
    /// changed. It is unchanged after these:
    ///
    /// - [`LockError::NoResult`] if `T` would drop or alter a part of the stored value, as an older
    ///   version of your type does with a newer field, and `serde_json::Value` with a large `u128`
    ///   or a repeated field. You also get this if the new value is larger than 256 KiB, or doesn't
    ///   read back from its JSON.
    /// - [`LockError::Busy`] if somebody holds the key's lock, even the caller. A holder can still
    ///   store a result, so try again later.
    /// - [`LockError::InvalidKey`] for a key of `web::IdempotencyKeys`.
    pub async fn update_result<T: Serialize + DeserializeOwned>(
        &self,
        key: impl IntoKey,
        mut change: impl FnMut(&mut T),
    ) -> Result<ResultLookup<T>, LockError> {
        let key = self.key_to_update(key)?;
        self.update_in_backend(&key, &mut change).await
    }

    /// Like [`update_result`](Self::update_result), for a function with `once` and either `within`
    /// or `transaction`. It changes the result in this database, and then any result that the
    /// backend has for the key, so `change` can run for each.
    ///
    /// It commits on a connection of the pool, and waits up to 5 s for an open transaction of the
    /// key, so don't call it inside one. If a key without a result is still in use by then, you get
    /// [`LockError::Busy`].
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the value may be changed in the database, in both places, or in
    /// neither.
    ///
    /// # Errors
    ///
    /// Same as [`update_result`](Self::update_result), including errors from the database. After
    /// any error, the database may have the new value and the backend the old one, so repeat the
    /// call. You get [`LockError::NoResult`] if row-level security shows the result, but doesn't
    /// allow its update.
    #[cfg(feature = "transaction")]
    pub async fn update_result_in<T: Serialize + DeserializeOwned, D: Driver>(
        &self,
        pool: &impl AsDatabase<D>,
        key: impl IntoKey,
        mut change: impl FnMut(&mut T),
    ) -> Result<ResultLookup<T>, LockError> {
        let key = self.key_to_update(key)?;
        let database = pool.database();
        // The database comes first, because a call could copy its old value to the backend again.
        let committed = loop {
            if let Some(committed) = self
                .update_in_database(&database, &key, &mut change)
                .await?
            {
                break committed;
            }
            let in_backend = if self.stores_results() {
                self.update_in_backend(&key, &mut change).await?
            } else {
                ResultLookup::Missing
            };
            if !self.wait_for_commit(&database, &key).await? {
                return Ok(in_backend);
            }
        };
        if !self.stores_results() {
            return Ok(committed);
        }
        // A holder may have the old value, which its release then stores: as the copy of a
        // transaction, or as a function with `once` around one with `within`.
        if self.is_held(&key).await? {
            return Err(busy(&key));
        }
        if self.result_ttl(key.clone()).await?.is_some() {
            drop(self.update_in_backend(&key, &mut change).await?);
        }
        Ok(committed)
    }

    /// Returns `None` if the database has neither a result nor a claim.
    #[cfg(feature = "transaction")]
    async fn update_in_database<T: Serialize + DeserializeOwned, D: Driver>(
        &self,
        database: &Database<D>,
        key: &LockKey,
        change: &mut impl FnMut(&mut T),
    ) -> Result<Option<ResultLookup<T>>, LockError> {
        let record = self.inner.naming.record(key);
        let mut last_bytes = None;
        let mut repeats = 0;
        while let Some(result) = self.committed(database.clone(), key.clone(), false).await? {
            let mut lookup = ResultLookup::parse(key, result)?;
            let Some(replacement) = apply(key, &mut lookup, change)? else {
                return Ok(Some(lookup));
            };
            let replaced = database.replace_result(&record, &replacement).await;
            if replaced.map_err(|error| LockError::from_backend(key.clone(), Mode::Queue, error))? {
                return Ok(Some(lookup));
            }
            // After a competing update, the next read has other bytes.
            let is_repeat = last_bytes.as_ref() == Some(&replacement.old);
            repeats = if is_repeat { repeats + 1 } else { 0 };
            last_bytes = Some(replacement.old);
            if repeats == MOST_REPEATS {
                let why = "nothing was changed, because the database shows this result, but \
                           doesn't update it; let the row-level security of lockruntime.commits \
                           allow UPDATE for this role";
                return Err(unusable_value(key, why));
            }
        }
        Ok(None)
    }

    /// Waits for an open transaction of the key, whose first result no read can see yet. Returns
    /// whether the database has a result or a claim now.
    ///
    /// This polls, because taking the gate would make calls in reject and skip mode find it busy.
    #[cfg(feature = "transaction")]
    async fn wait_for_commit<D: Driver>(
        &self,
        database: &Database<D>,
        key: &LockKey,
    ) -> Result<bool, LockError> {
        let record = self.inner.naming.record(key);
        let give_up = clock::now() + LONGEST_WAIT;
        let mut pauses = PAUSES;
        loop {
            // In this order, a transaction is seen by its gate or by its result.
            let is_open = database.is_gate_held(&record).await;
            let is_open = is_open
                .map_err(|error| LockError::from_backend(key.clone(), Mode::Queue, error))?;
            let committed = self.committed(database.clone(), key.clone(), false).await?;
            if committed.is_some() || !is_open {
                return Ok(committed.is_some());
            }
            if clock::now() > give_up {
                return Err(busy(key));
            }
            clock::sleep(pauses.advance()).await;
        }
    }

    fn key_to_update(&self, key: impl IntoKey) -> Result<LockKey, LockError> {
        let key = self.resolve_key(&key.into_key(), Mode::Queue)?;
        if is_layer_key(key.as_str()) {
            // Its value also identifies its request, so a changed one could go to another.
            let reason = "this key belongs to the Idempotency-Key layer, whose responses can't be \
                          changed; give the key of the function with `once`";
            return Err(LockError::invalid_key(key.shown(), Mode::Queue, reason));
        }
        Ok(key)
    }

    async fn update_in_backend<T: Serialize + DeserializeOwned>(
        &self,
        key: &LockKey,
        change: &mut impl FnMut(&mut T),
    ) -> Result<ResultLookup<T>, LockError> {
        loop {
            let mut lookup = self.look_up(key).await?;
            let Some(replacement) = apply(key, &mut lookup, change)? else {
                return Ok(lookup);
            };
            match self.replace_result(key, replacement).await? {
                Replaced::Done => return Ok(lookup),
                Replaced::Held => return Err(busy(key)),
                // Even our own new bytes prove nothing, because another update can write the same.
                Replaced::Kept(_) | Replaced::Missing => {}
            }
        }
    }
}

/// Changes the value in `lookup`, and returns the swap that stores it. `None` if there is no value.
fn apply<T: Serialize + DeserializeOwned>(
    key: &LockKey,
    lookup: &mut ResultLookup<T>,
    change: &mut impl FnMut(&mut T),
) -> Result<Option<Replacement>, LockError> {
    let ResultLookup::Found(found) = lookup else {
        return Ok(None);
    };
    let (Some(value), Some(old_json)) = (&mut found.value, found.stored.json()) else {
        return Ok(None);
    };
    let type_name = std::any::type_name::<T>();
    let refuse = |why: &str| unusable_value(key, &format!("nothing was changed, because {why}"));
    let unchanged = write_if_readable(value).filter(|unchanged| keeps_all(old_json, unchanged));
    let Some(unchanged) = unchanged else {
        return Err(refuse(&format!(
            "{type_name} would drop or alter a part of the stored value; use the function's own \
             type, in a version that has every stored field. A `serde_json::Value` keeps any \
             field, unless its name is repeated or it has a number such as a large `u128`"
        )));
    };
    change(value);
    let Some(json) = write_if_readable(value) else {
        return Err(refuse(&format!(
            "the new {type_name} doesn't read back from JSON as the same value, as with a NaN"
        )));
    };
    // A new value can need its type's own order, such as an enum's tag before its content.
    let json = restore_layout(old_json, &unchanged, &json)
        .filter(|restored| read_without_lending::<T>(restored).is_ok())
        .unwrap_or(json);
    // A whole response can be larger than any other value.
    if json.len() > LARGEST_VALUE.max(old_json.len()) {
        return Err(refuse("the new value's JSON is larger than 256 KiB"));
    }
    let new = found.stored.with_json(&json);
    let old = std::mem::replace(&mut found.stored, StoredValue::of(Arc::clone(&new)));
    Ok(Some(Replacement {
        old: old.into_text(),
        new,
    }))
}

fn busy(key: &LockKey) -> LockError {
    LockError::Busy {
        key: key.clone(),
        mode: Mode::Reject,
        remaining: None,
        waiting: None,
        inner: false,
    }
}
