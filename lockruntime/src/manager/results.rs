//! Reads, writes and deletes the results and marks that `once` keeps in the backend.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::{LockManager, NamedKey};
use crate::acquisition::{CallSpec, ReleaseOutcome};
use crate::backend::{Backend, BoxFuture, Replaced, Replacement};
use crate::call::{CallSpecs, nesting, run};
use crate::error::{BackendError, LockError};
use crate::guard::HeldLock;
use crate::key::{IntoKey, LockKey};
use crate::options::{AcquireOptions, Mode};
use crate::os::clock::{self, Moment};
use crate::stored::{CallKind, OnceCall, OnceOptions, StoredResult};
use crate::telemetry::NO_TEMPLATE;

/// The outcome of [`LockManager::forget_result`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "nothing was changed unless this is `Deleted`"]
#[non_exhaustive]
pub enum Forgotten {
    /// The result is deleted, together with any marks, so the next call runs the function.
    Deleted,
    /// Nothing changed, because the key has no result, but the mark of an interrupted attempt.
    /// Settle that with [`resolve`](LockManager::resolve).
    OnlyMarked,
    /// Nothing changed, because the key has no result and no such mark.
    Missing,
}

/// A call with `once` that only exists for what its release stores. It is in reject mode, so it
/// never waits, and a key that has a result never gives it the lock.
pub(super) struct Write {
    name: &'static str,
    pub(super) call: Arc<OnceCall>,
    pub(super) lease: Option<Duration>,
    /// For how long an unconfirmed release may still be repeated before it counts as failed. The
    /// caller must then read back what was stored.
    pub(super) grace: Option<Duration>,
    /// This is set once the release has something to store.
    made_under: OnceLock<HeldLock>,
}

impl Write {
    pub(super) fn new(name: &'static str, mark_ttl: Duration) -> Self {
        let options = OnceOptions {
            kind: CallKind::Operator,
            ..OnceOptions::new(mark_ttl)
        };
        Self {
            name,
            call: Arc::new(OnceCall::new(options)),
            lease: None,
            grace: None,
            made_under: OnceLock::new(),
        }
    }

    /// Makes the release remove the key's marks, and store any `result`, whose TTL starts `at`.
    pub(super) fn succeed(&self, result: Option<StoredResult>, at: Moment) {
        self.call.succeed_elsewhere(result, at);
        self.note_lock();
    }

    /// Makes the release keep the call's own mark.
    pub(super) fn interrupt(&self, at: Moment) {
        self.call.begin(at);
        self.note_lock();
    }

    fn note_lock(&self) {
        if let Some(lock) = nesting::current() {
            self.made_under.get_or_init(|| lock);
        }
    }

    pub(super) fn is_made(&self) -> bool {
        self.made_under.get().is_some()
    }

    /// Other calls ignore a failed release, but here the release is all that the caller wants.
    async fn confirm(&self) -> Result<(), LockError> {
        let Some(lock) = self.made_under.get() else {
            return Ok(());
        };
        let hold = lock.first();
        let acquisition = &hold.acquisition;
        let outcome = acquisition.outcome().unwrap_or(ReleaseOutcome::Unconfirmed);
        if let (ReleaseOutcome::Unconfirmed, Some(grace)) = (outcome, self.grace) {
            let has_left = acquisition.changed(|| (!acquisition.is_leaving()).then_some(()));
            if clock::within(grace, has_left).await.is_some() {
                return Ok(());
            }
        }
        hold.released(outcome, None)
    }
}

impl LockManager {
    /// Deletes a key's stored `once` result, so the next call runs as if it were the first.
    ///
    /// If the key only has the mark of an interrupted attempt, this changes nothing, and returns
    /// [`Forgotten::OnlyMarked`]. That attempt may have done its work, so find out, and record the
    /// answer with [`resolve`](Self::resolve). To correct a value, use
    /// [`update_result`](Self::update_result), which lets no retry run.
    ///
    /// A function that is currently running will still store its result, and so will one whose
    /// [result is late](crate::guide::guarantees#a-result-that-is-late).
    ///
    /// Pass the key that you would pass to [`lock`](Self::lock). For a function with
    /// `key = "boleto:<id>"`, that is `key!("boleto:<id>")`. Results of `within` and `transaction`
    /// are in your database, so use `forget_result_in` for those.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the result may still be deleted.
    ///
    /// # Errors
    ///
    /// Same as [`snapshot`](Self::snapshot).
    pub async fn forget_result(&self, key: impl IntoKey) -> Result<Forgotten, LockError> {
        let key = self.resolve_key(&key.into_key(), Mode::Queue)?;
        self.forget_in_backend(&key, false).await
    }

    /// `was_committed` says that the caller has just deleted a result or a claim in its database.
    pub(crate) async fn forget_in_backend(
        &self,
        key: &LockKey,
        was_committed: bool,
    ) -> Result<Forgotten, LockError> {
        // Deleting clears the marks too, and a mark without a result may belong to a charge.
        if was_committed || self.result_ttl(key.clone()).await?.is_some() {
            self.ask_about(key.clone(), |backend, record| backend.result(record, true))
                .await?;
            return Ok(Forgotten::Deleted);
        }
        Ok(match self.mark(key.clone()).await? {
            Some(_) => Forgotten::OnlyMarked,
            None => Forgotten::Missing,
        })
    }

    pub(crate) async fn replace_result(
        &self,
        key: &LockKey,
        replacement: Replacement,
    ) -> Result<Replaced, LockError> {
        self.ask_about(key.clone(), |backend, record| {
            backend.replace_result(record, replacement)
        })
        .await
    }

    pub(crate) async fn mark(&self, key: LockKey) -> Result<Option<Duration>, LockError> {
        self.ask_about(key, |backend, record| backend.mark(record))
            .await
    }

    /// When the attempt of that mark started.
    #[cfg(feature = "cli")]
    pub(crate) async fn mark_start(
        &self,
        key: LockKey,
    ) -> Result<Option<std::time::SystemTime>, LockError> {
        self.ask_about(key, |backend, record| backend.mark_start(record))
            .await
    }

    pub(crate) async fn result_ttl(&self, key: LockKey) -> Result<Option<Duration>, LockError> {
        self.ask_about(key, |backend, record| backend.result(record, false))
            .await
    }

    /// Runs `function` under the key's lock, and returns the call's outcome. The outer error means
    /// that the call couldn't start, or that the backend hasn't confirmed its write.
    pub(super) async fn run_write<T>(
        &self,
        key: &LockKey,
        write: &Write,
        function: impl Future<Output = Result<T, LockError>>,
    ) -> Result<Result<T, LockError>, LockError> {
        let specs = CallSpecs::One(self.build_operator_spec(key, write.name, write.lease)?);
        let specs = self.with_once(specs, Arc::clone(&write.call))?;
        let function = Box::pin(function);
        let outcome = run::run_under(self.watchdog().clone(), specs, function, false).await;
        write.confirm().await?;
        Ok(outcome.flatten())
    }

    /// Runs `work` under the key's lock if the backend stores results, because a holder may have
    /// read a result from the database, which its release then copies.
    #[cfg(any(feature = "cli", feature = "transaction"))]
    pub(crate) async fn run_without_holder<T>(
        &self,
        key: &LockKey,
        work: impl Future<Output = T>,
    ) -> Result<T, LockError> {
        if !self.stores_results() {
            return Ok(work.await);
        }
        let spec = self.build_operator_spec(key, "forget", None)?;
        // This is no start of a handler's work, so it skips the admission.
        let guard = crate::call::admission::lock_key(self.watchdog(), spec).await?;
        let outcome = work.await;
        // The work is done, and the lease ends a lock whose release fails.
        drop(guard.release().await);
        Ok(outcome)
    }

    /// The options of a call that changes a result, and never waits.
    fn build_operator_spec(
        &self,
        key: &LockKey,
        name: &'static str,
        lease: Option<Duration>,
    ) -> Result<Box<CallSpec>, LockError> {
        let options = AcquireOptions {
            mode: Mode::Reject,
            lease,
            ..AcquireOptions::default()
        };
        let named = NamedKey {
            key: key.clone(),
            template: NO_TEMPLATE,
        };
        self.spec(named, options, name.into()).map(Box::new)
    }

    /// Sends one request for the key's record.
    pub(super) async fn ask_about<T: Send + 'static>(
        &self,
        key: LockKey,
        request: impl FnOnce(&dyn Backend, &str) -> BoxFuture<Result<T, BackendError>> + Send + 'static,
    ) -> Result<T, LockError> {
        let record = self.inner.naming.record(&key);
        self.watchdog()
            .call(move |backend| request(backend, &record))
            .await
            .map_err(|source| LockError::from_backend(key, Mode::Queue, source))
    }
}
