//! Reads a key's stored result, without taking its lock.

use std::time::{Duration, SystemTime};

use serde::de::DeserializeOwned;

use super::{LockManager, RequestFingerprint};
use crate::backend::export::{Content, Entry};
use crate::call::once::read_without_lending;
use crate::error::{BackendError, BackendErrorKind, LockError, UNUSABLE_RESULT};
use crate::key::{IntoKey, LockKey};
use crate::options::Mode;
use crate::os::clock;
use crate::stored::{self, FingerprintMatch, StoredResult, StoredValue};
#[cfg(feature = "transaction")]
use crate::transaction::{AsDatabase, Driver};

/// What a key with `once` has, as [`LockManager::result`] finds it.
///
/// Only [`Found`](Self::Found) proves anything about the function's work. In particular, **don't
/// do the work yourself because a result is missing**: a call may start at any moment.
#[derive(Clone, Debug)]
#[must_use = "the key may have no result"]
#[non_exhaustive]
pub enum ResultLookup<T> {
    /// The function has succeeded.
    Found(FoundResult<T>),
    /// The key has no result, but the [mark](crate::guide::once#after-an-interrupted-attempt) of an
    /// interrupted attempt, which may have done its work.
    #[non_exhaustive]
    Interrupted {
        /// The remaining TTL of the mark. When it ends, a retry runs the function again.
        remaining: Duration,
    },
    /// The key has no result, but a call with `within` or `transaction` has committed its claim.
    /// That call may have done all, some or none of its work.
    Claimed,
    /// The key has no result, and an attempt holds its lock. An attempt whose process has died
    /// counts as running until its lease expires.
    Running,
    /// The key has no result, no mark and no claim.
    Missing,
}

/// The result of a function that has succeeded.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FoundResult<T> {
    /// The function's value. This is `None` if only its success is stored, because the value was
    /// too large, for example, or the key was resolved without one.
    pub value: Option<T>,
    /// The function's name, without its type or module, or its `result_name`. This is `None` for a
    /// call without the attribute, and for a result of `lockctl record`.
    pub function: Option<String>,
    /// The remaining TTL. For `once = "forever"`, this is what remains of 100 years.
    pub remaining: Duration,
    /// When the result expires, by this machine's clock.
    pub expires: SystemTime,
    key: LockKey,
    pub(super) stored: StoredValue,
}

impl<T> FoundResult<T> {
    /// Compares the stored fingerprint with the one that a call would have.
    ///
    /// ```
    /// use lockruntime::{FingerprintMatch, FoundResult, LockError, RequestFingerprint};
    ///
    /// fn is_receipt_for(found: &FoundResult<u64>, user: u64, cents: u64) -> Result<bool, LockError> {
    ///     let request = RequestFingerprint::of(&(user, cents));
    ///     Ok(found.compare_fingerprint(&request)? == FingerprintMatch::Same)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`LockError::Misuse`] if no call can have `request`: a value fails to serialize, two
    /// extras have one name, or a template has another number of placeholders than values.
    pub fn compare_fingerprint(
        &self,
        request: &RequestFingerprint,
    ) -> Result<FingerprintMatch, LockError> {
        let hash = request.hash().map_err(|reason| LockError::Misuse {
            key: self.key.clone(),
            mode: Mode::Queue,
            reason,
        })?;
        Ok(self.stored.compare_fingerprint(&hash))
    }
}

impl<T: DeserializeOwned> ResultLookup<T> {
    /// Interprets the bytes in the place of a result.
    pub(super) fn parse(key: &LockKey, result: StoredResult) -> Result<Self, LockError> {
        if stored::is_claim(&result.text) {
            return Ok(Self::Claimed);
        }
        let stored = StoredValue::parse(result.text).ok_or_else(|| foreign_data(key))?;
        let value = stored.json().map(read_without_lending).transpose();
        // The parser's message may contain personal data.
        let value = value.map_err(|_quotes_the_value| {
            let reason = format!(
                "the stored value can't be deserialized as {}; to see it, read it as a \
                 `serde_json::Value`, or run lockctl show KEY --value",
                std::any::type_name::<T>()
            );
            unusable_value(key, &reason)
        })?;
        Ok(Self::Found(FoundResult {
            value,
            function: stored.function(),
            remaining: result.keep,
            expires: clock::wall_time() + result.keep,
            key: key.clone(),
            stored,
        }))
    }
}

pub(super) fn unusable_value(key: &LockKey, why: &str) -> LockError {
    LockError::NoResult {
        key: key.clone(),
        mode: Mode::Queue,
        reason: format!("{UNUSABLE_RESULT}: {why}"),
        claimed: false,
    }
}

pub(super) fn foreign_data(key: &LockKey) -> LockError {
    let message = "the backend has foreign data in place of this key's result or marks; find out \
                   what wrote it, and then delete it manually";
    let error = BackendError::new(BackendErrorKind::Foreign, message);
    LockError::from_backend(key.clone(), Mode::Queue, error)
}

impl LockManager {
    /// Reads the result that `once` has stored for a key, or finds out why there is none.
    ///
    /// This only reads, so it neither takes the lock nor waits for its holder. **It checks no
    /// fingerprint and no function's name**, so make sure yourself that the value may go to whoever
    /// asks for it.
    ///
    /// `key` is a key as [`lock`](Self::lock) takes it, such as `key!("boleto:<id>")`, or a
    /// [`LockKey`] from an error or [from a list](LockKey::from_listed). `T` is the type that the
    /// function stores, which is the `T` of its `Result<T, E>` or `Json<T>`. A status is a `u16`, a
    /// status with a value is a `(u16, T)`, and `serde_json::Value` reads anything, including a
    /// whole response.
    ///
    /// Results of `within` and `transaction` are in your database, so use `result_in` for those.
    ///
    /// # Examples
    ///
    /// ```
    /// use lockruntime::{LockError, LockManager, ResultLookup, key};
    ///
    /// async fn describe(locks: &LockManager, id: u64) -> Result<String, LockError> {
    ///     Ok(match locks.result::<u64>(key!("boleto:<id>")).await? {
    ///         ResultLookup::Found(found) => format!("paid, with the receipt {:?}", found.value),
    ///         ResultLookup::Missing => "no payment is recorded".to_owned(),
    ///         _ => "the outcome isn't known yet".to_owned(),
    ///     })
    /// }
    /// # let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    /// # let text = runtime.block_on(describe(&LockManager::memory(), 42));
    /// # assert_eq!(text.unwrap(), "no payment is recorded");
    /// ```
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    ///
    /// Same as [`snapshot`](Self::snapshot), and [`LockError::NoResult`] if `T` can't read the
    /// value. The backend's error has the kind [`Unsupported`](BackendErrorKind::Unsupported) on a
    /// quorum and on `none://`, which store no results.
    pub async fn result<T: DeserializeOwned>(
        &self,
        key: impl IntoKey,
    ) -> Result<ResultLookup<T>, LockError> {
        let key = self.resolve_key(&key.into_key(), Mode::Queue)?;
        #[cfg(feature = "testing")]
        if let Some(result) = crate::call::once::probe::answer_lookup(&key) {
            return result.map_or(Ok(ResultLookup::Missing), |it| {
                ResultLookup::parse(&key, it)
            });
        }
        self.look_up(&key).await
    }

    /// Like [`result`](Self::result), for a function with `once` and either `within` or
    /// `transaction`. It reads this database, and then the backend if the database has nothing.
    ///
    /// It uses a connection of the pool, so it only sees what has committed. A key whose first call
    /// with `within` is still running is [`Missing`](ResultLookup::Missing). Name the type as in
    /// `locks.result_in::<Receipt, _>(&pool, key)`.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    ///
    /// Same as [`result`](Self::result), including errors from the database. It also works on a
    /// quorum and on `none://`.
    #[cfg(feature = "transaction")]
    pub async fn result_in<T: DeserializeOwned, D: Driver>(
        &self,
        pool: &impl AsDatabase<D>,
        key: impl IntoKey,
    ) -> Result<ResultLookup<T>, LockError> {
        let key = self.resolve_key(&key.into_key(), Mode::Queue)?;
        #[cfg(feature = "testing")]
        if let Some(result) = crate::call::once::probe::answer_lookup(&key) {
            return result.map_or(Ok(ResultLookup::Missing), |it| {
                ResultLookup::parse(&key, it)
            });
        }
        let read_database = || self.committed(pool.database(), key.clone(), false);
        if let Some(result) = read_database().await? {
            return ResultLookup::parse(&key, result);
        }
        if !self.stores_results() {
            return Ok(ResultLookup::Missing);
        }
        let in_backend = self.look_up(&key).await?;
        // A transaction may have committed since the first read, and then removed its mark.
        match read_database().await? {
            Some(result) => ResultLookup::parse(&key, result),
            None => Ok(in_backend),
        }
    }

    /// Whether the backend can have results, unlike a quorum and `none://`.
    #[cfg(any(feature = "cli", feature = "transaction"))]
    pub(crate) fn stores_results(&self) -> bool {
        self.inner.has_storage && self.inner.capabilities.once
    }

    pub(super) async fn look_up<T: DeserializeOwned>(
        &self,
        key: &LockKey,
    ) -> Result<ResultLookup<T>, LockError> {
        let Some(entry) = self.read_entry(key).await? else {
            return Ok(ResultLookup::Missing);
        };
        if let Some(result) = entry.to_result() {
            return ResultLookup::parse(key, result);
        }
        let interrupted = |remaining| ResultLookup::Interrupted { remaining };
        if !entry.is_running {
            return Ok(interrupted(entry.remaining()));
        }
        // A retry holds the lock for a moment even if an earlier mark refuses it.
        let earlier_mark = self.mark(key.clone()).await?;
        Ok(earlier_mark.map_or(ResultLookup::Running, interrupted))
    }

    /// Reads a key's result, or else its mark. Foreign data is an error.
    pub(crate) async fn read_entry(&self, key: &LockKey) -> Result<Option<Entry>, LockError> {
        let read = self.ask_about(key.clone(), |backend, record| backend.read_result(record));
        match read.await? {
            Some(entry) if matches!(entry.content, Content::Foreign) => Err(foreign_data(key)),
            entry => Ok(entry),
        }
    }
}
