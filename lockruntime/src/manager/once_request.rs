//! Calls with `once`, without the attribute.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use super::LockRequest;
use crate::call::once::{OnceOutput, Storable, replay, stored};
use crate::call::run;
use crate::error::LockError;
use crate::options::{Mode, OnInterrupted};
use crate::stored::{OnceCall, OnceOptions};

/// A request to run a function once per key. [`LockRequest::once`] creates the request.
///
/// ```
/// use std::time::Duration;
///
/// # async fn body() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = lockruntime::LockManager::memory();
/// let day = Duration::from_secs(24 * 60 * 60);
/// let pay = || async { Ok::<_, std::io::Error>("receipt 1".to_owned()) };
///
/// let first = locks.lock("boleto:42").once(day).run(pay()).await??;
/// let second = locks.lock("boleto:42").once(day).run(pay()).await??;
/// assert!(!first.replayed && second.replayed);
/// assert_eq!(first.value, second.value);
/// # Ok(()) }
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(body()).unwrap();
/// ```
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until you call `run` or `try_run`"]
pub struct OnceRequest<'a> {
    pub(super) request: LockRequest<'a>,
    pub(super) options: OnceOptions,
    pub(super) fingerprint: Option<&'a str>,
}

/// The value of a function that runs once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Done<T> {
    /// The value.
    pub value: T,
    /// Whether the value comes from an earlier call. If so, this call didn't run the function.
    pub replayed: bool,
}

impl<'a> LockRequest<'a> {
    /// Stores the function's value for this time: 1 ms to a year, counted from the moment at which the lock was acquired. With a time
    /// outside this range, the call returns [`LockError::InvalidLease`]. While the value is stored, every `once` call for this key returns
    /// the value without running its function, in all processes. See [`guide::once`](crate::guide::once) for what happens after a failure.
    ///
    /// The value can have up to 256 KiB as JSON. If the value exceeds this limit, the first call still returns the value, but later calls
    /// return [`LockError::NoResult`]. The call must lock exactly one key, without [`permits`](Self::permits) or [`read`](Self::read). No
    /// outer function may hold that key. If the call has several keys, shares its key, or uses an outer function's key, the call returns
    /// [`LockError::InvalidKey`]. On a quorum, the call returns [`LockError::Unsupported`]. [`on_lost`](Self::on_lost) has no effect: a
    /// function that loses its lock is always stopped.
    pub fn once(self, keep: Duration) -> OnceRequest<'a> {
        OnceRequest {
            request: self,
            options: OnceOptions::new(keep),
            fingerprint: None,
        }
    }
}

impl<'a> OnceRequest<'a> {
    /// A text that is the same when a client repeats its request, and different for another request with the same key. For example, use the
    /// amount and the payee. If a result with another fingerprint is stored, the call returns [`LockError::OtherRequest`]. Only a hash of
    /// the text is stored.
    pub fn fingerprint(mut self, text: &'a str) -> Self {
        self.fingerprint = Some(text);
        self
    }

    /// What the call does if an earlier attempt was interrupted. By default the function runs, and can ask
    /// [`HeldLock::was_interrupted`](crate::HeldLock::was_interrupted) on the lock from [`current`](crate::current).
    pub fn on_interrupted(mut self, on_interrupted: OnInterrupted) -> Self {
        self.options.on_interrupted = on_interrupted;
        self
    }

    /// The limit for the value, in bytes of JSON.
    #[cfg(any(feature = "actix", feature = "axum"))]
    pub(crate) fn largest_value(mut self, bytes: usize) -> Self {
        self.options.largest_value = bytes;
        self
    }

    /// The function only calls a handler, and runs to its end by itself.
    #[cfg(any(feature = "actix", feature = "axum"))]
    pub(crate) fn in_middleware(mut self) -> Self {
        self.options.is_middleware = true;
        self
    }

    /// Waits for the lock and runs `function`. Then the call stores the value and releases the lock, in one step. If a value is already
    /// stored, the call returns that value and drops `function` without running it. The same happens if another call stores a value while
    /// this call waits.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops `function` and releases the lock. If `function` had begun and not ended, the attempt leaves a mark, and
    /// **the next call runs the function again**. Inside of [`run_to_end`](crate::LockManager::run_to_end), a function that has
    /// begun isn't dropped.
    ///
    /// # Errors
    ///
    /// As [`LockRequest::run`]. Also [`LockError::OtherRequest`], [`LockError::Interrupted`], and [`LockError::NoResult`] if the stored value can't be read. An error
    /// of `function` is the inner `Err`. That error isn't stored, so the next call runs its function.
    pub async fn run<T: Storable, E, F>(self, function: F) -> Result<Result<Done<T>, E>, LockError>
    where
        F: Future<Output = Result<T, E>>,
    {
        self.run_in(Mode::Queue, function).await
    }

    /// Like [`run`](Self::run), but returns [`LockError::Busy`] if somebody holds the lock or waits for it.
    ///
    /// # Cancel safety
    ///
    /// As [`run`](Self::run).
    ///
    /// # Errors
    ///
    /// As [`run`](Self::run), and [`LockError::Busy`].
    pub async fn try_run<T: Storable, E, F>(
        self,
        function: F,
    ) -> Result<Result<Done<T>, E>, LockError>
    where
        F: Future<Output = Result<T, E>>,
    {
        self.run_in(Mode::Reject, function).await
    }

    async fn run_in<T: Storable, E, F>(
        self,
        mode: Mode,
        function: F,
    ) -> Result<Result<Done<T>, E>, LockError>
    where
        F: Future<Output = Result<T, E>>,
    {
        let call = Arc::new(OnceCall::new(self.options));
        if let Some(text) = self.fingerprint {
            call.set_fingerprint(text);
        }
        let (format, _) = <Result<T, E> as OnceOutput>::format();
        let function = Box::pin(stored(Arc::clone(&call), format, function));
        let (manager, in_background) = (self.request.manager, self.request.options.in_background);
        let specs = manager.with_once(self.request.specs(mode)?, call)?;
        let done = |replayed| move |value| Done { value, replayed };
        match run::run_under(manager.watchdog().clone(), specs, function, in_background)
            .await
            .flatten()
        {
            Ok(output) => Ok(output.map(done(false))),
            Err(error) => replay(format, error).map(|output| output.map(done(true))),
        }
    }
}
