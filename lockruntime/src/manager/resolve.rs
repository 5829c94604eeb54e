//! Settles the mark of an interrupted attempt, with an ordinary call that has `once`.
//!
//! 1. **The question is asked under the key's lock**, so no retry can pay between the question and
//!    its answer. The mark is read under that lock too.
//! 2. **The release carries the answer.** It is a success, which removes the marks, with or without
//!    a result. If the attempt's own result has arrived during the question, that one stays.
//! 3. **The call's own mark expires at once.** So a crash leaves the key as it was, and a release
//!    that arrives after its lease removes no marks, which may by then belong to a newer attempt.
//!
//! The future can be dropped at any point, because that releases the lock without an answer.

use std::time::Duration;

use super::LockManager;
use super::results::Write;
use crate::call::once::Storable;
use crate::error::LockError;
use crate::key::{IntoKey, LockKey};
use crate::options::Mode;
use crate::os::clock::{self, Moment};
use crate::stored::{LARGEST_VALUE, StoredResult};
use crate::telemetry::{self, CallSite};

/// The TTL of the call's own mark, which is the shortest possible one (invariant 3).
pub(super) const OWN_MARK_TTL: Duration = Duration::from_millis(1);

/// What an interrupted attempt turned out to have done. You return this to
/// [`LockManager::resolve`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Resolution<T> {
    /// The work was done, so retries get this value.
    Done(T),
    /// The work wasn't done and never will be, so a retry runs the function. A lookup that finds
    /// nothing doesn't prove this, and neither does a webhook, which may be about an earlier attempt.
    NotDone,
}

/// The outcome of [`LockManager::resolve`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "nothing was recorded if this is `Busy` or `NotMarked`"]
#[non_exhaustive]
pub enum Resolved {
    /// The key has a result now, and its mark is gone.
    Done,
    /// The mark is gone, so the next call runs the function, unless the attempt's own result has
    /// arrived after all.
    NotDone,
    /// Nothing changed, because the key is locked, or another attempt has marked it since your
    /// entry was listed. Try again later, with a new list.
    Busy,
    /// Nothing changed, because the key has a result already, or no mark.
    NotMarked,
}

impl LockManager {
    /// Records what an interrupted attempt has done, so that its retries aren't refused any more.
    ///
    /// `key` is an entry of [`list_interrupted`](Self::list_interrupted), or a key as
    /// [`lock`](Self::lock) takes it. This method locks the key without waiting, and only calls
    /// `ask` if the key is still marked. `ask` finds out what happened, usually from your bank. It
    /// may write idempotently, for example a row that the function saves after its charge. But it
    /// **must not move money**, because nothing protects a charge that it sends.
    ///
    /// * [`Resolution::Done`] stores its value as the result, for the mark's remaining TTL. The
    ///   value must have the type that the function stores. It gets the fingerprint of the
    ///   interrupted request. A mark of `lockctl record` doesn't know that, so its value counts as
    ///   [recorded](crate::guide::lasting_results#serving-recorded-results). If JSON can't
    ///   represent the value, or needs over 256 KiB, this logs a warning and only stores the
    ///   success, so retries get [`LockError::NoResult`].
    /// * [`Resolution::NotDone`] lets the next call run the function. **Never return it just
    ///   because a lookup finds nothing**: the request may still arrive, and a lookup can lag or
    ///   leave out scheduled payments. It needs a person's decision, or a bank's guarantee, such as
    ///   a cancellation by your reference. That answer must be about the marked attempt, so never
    ///   take it from a webhook, which may report the decline of an earlier one.
    /// * An `Err` means that the outcome is still unknown. It keeps the mark, and so does a crash.
    ///
    /// Check the [`Resolved`] that you get, because `resolve(…).await??;` discards
    /// [`Busy`](Resolved::Busy), which means that nothing was recorded.
    ///
    /// [The guide](crate::guide::once#a-reconciling-job) has a complete job. Keep these limits in
    /// mind:
    ///
    /// * If the attempt's own result arrives during `ask`, it stays, whatever you answer. So use
    ///   this method instead of `forget_result`, which would delete it.
    /// * Write the rows that the function would have written before you return `Done`, because it
    ///   won't run again. For a handler, the value must be [what it
    ///   stores](crate::distributed_lock#handlers), such as the `T` of a `Json<T>`, or
    ///   `[201, value]` with a status.
    /// * That goes for `transaction` too: if the bank has charged, return `Done`, because after
    ///   `NotDone` a retry charges again. Its rows were rolled back, unless your database has the
    ///   key's result. If it has, the attempt has committed, so write nothing, and return that value.
    /// * A key of `web::IdempotencyKeys` takes no value, so its retries get "Already done".
    /// * Resolve your marks before you lower a TTL. With `"run"`, a retry can leave a second mark,
    ///   which then expires before the first. The list only shows the mark that expires last, so
    ///   you would ask the bank about the old attempt, while `NotDone` clears both.
    ///
    /// # Examples
    ///
    /// ```
    /// use lockruntime::{LockManager, Resolution, Resolved, key};
    ///
    /// type Error = Box<dyn std::error::Error + Send + Sync>;
    ///
    /// /// Records the receipt that an operator has found in the bank's statement.
    /// async fn confirm(locks: &LockManager, id: u64, receipt: String) -> Result<Resolved, Error> {
    ///     let answer = async || Ok::<_, Error>(Resolution::Done(receipt));
    ///     locks.resolve(key!("boleto:<id>"), answer).await?
    /// }
    /// # let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    /// # let resolved = runtime.block_on(confirm(&LockManager::memory(), 42, "r-1".into()));
    /// # assert_eq!(resolved.unwrap(), Resolved::NotMarked);
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops `ask` and keeps the mark. If `ask` has already returned, its
    /// answer is still recorded.
    ///
    /// # Errors
    ///
    /// Same as [`LockRequest::run`](crate::LockRequest::run), and [`LockError::Unsupported`] if the
    /// backend has no marks, or [`LockError::Misuse`] if an enclosing function holds the key.
    ///
    /// After an error the answer may or may not have been recorded. You can repeat the call with
    /// the same entry, which only resolves the mark that it was listed for. **Don't repeat a fixed
    /// `NotDone` with any other key**, because a retry may have charged and left a new mark since.
    ///
    /// The inner `Err` is the error from `ask`.
    pub async fn resolve<T: Storable, E, F>(
        &self,
        key: impl IntoKey,
        ask: impl FnOnce() -> F,
    ) -> Result<Result<Resolved, E>, LockError>
    where
        F: Future<Output = Result<Resolution<T>, E>>,
    {
        let mut drops_value = false;
        let ask_for_json = async {
            let Resolution::Done(value) = ask().await? else {
                return Ok(Resolution::NotDone);
            };
            let json = value.write().and_then(Result::ok);
            drops_value = json.as_ref().is_none_or(|json| json.len() > LARGEST_VALUE);
            Ok(Resolution::Done(json))
        };
        let given = key.into_key();
        let key = self.resolve_key(&given, Mode::Reject)?;
        let listed = given.listed_mark();
        let is_expected = |asked_at, ttl| listed.is_none_or(|it| it.is_same_mark(asked_at, ttl));
        let resolved = self
            .resolve_mark(key.clone(), is_expected, ask_for_json)
            .await
            .map_err(|error| CallSite::caller().report(error))?;
        if drops_value && matches!(resolved, Ok(Resolved::Done)) {
            telemetry::advise(&format!(
                "lock {} was resolved as done, but its value is too large to store, or JSON \
                 can't represent it, so retries get the error NoResult; to give them a value, run \
                 `lockctl resolve KEY --done JSON --replace`",
                key.logged()
            ));
        }
        Ok(resolved)
    }

    /// Resolves the key's mark if `is_expected` accepts it, given when the request for it was sent
    /// and its remaining TTL. The value is JSON, or `None` for a success without a value.
    pub(crate) async fn resolve_mark<E>(
        &self,
        key: LockKey,
        is_expected: impl FnOnce(Moment, Duration) -> bool,
        ask: impl Future<Output = Result<Resolution<Option<Vec<u8>>>, E>>,
    ) -> Result<Result<Resolved, E>, LockError> {
        if !self.capabilities().marks {
            return Err(LockError::Unsupported {
                key,
                mode: Mode::Reject,
                what: "marks of interrupted attempts, which `resolve` needs",
            });
        }
        let write = Write::new("resolve", OWN_MARK_TTL);
        let function = async {
            let asked_at = clock::now();
            // Invariant 1.
            let Some(ttl) = self.mark(key.clone()).await? else {
                return Ok(Ok(Resolved::NotMarked));
            };
            // The caller's answer is about the attempt that it saw. A newer one may have charged.
            if !is_expected(asked_at, ttl) {
                return Ok(Ok(Resolved::Busy));
            }
            let read_at = clock::now();
            let (result, resolved) = match ask.await {
                Ok(Resolution::Done(json)) => {
                    // A holder's result would replace a late one, which has the real value.
                    let stored = self.result_ttl(key.clone()).await;
                    if stored.map_err(LockError::after_work)?.is_some() {
                        return Ok(Ok(Resolved::NotMarked));
                    }
                    let text = write.call.text_for_mark(json);
                    (Some(StoredResult { text, keep: ttl }), Resolved::Done)
                }
                Ok(Resolution::NotDone) => (None, Resolved::NotDone),
                Err(error) => return Ok(Err(error)),
            };
            // Invariant 2.
            write.succeed(result, read_at);
            Ok(Ok(resolved))
        };
        let outcome = self.run_write(&key, &write, function).await?;
        if write.is_made() {
            telemetry::resolved(&key, write.call.result_size().is_some());
        }
        match outcome {
            Err(LockError::Busy { .. }) => Ok(Ok(Resolved::Busy)),
            Err(LockError::AlreadyDone { .. } | LockError::NoResult { .. }) => {
                Ok(Ok(Resolved::NotMarked))
            }
            outcome => outcome,
        }
    }
}
