//! Calls with `once`, without the attribute.

use std::future::Future;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use super::LockRequest;
use crate::call::once::{
    Format, OnceOutput, Storable, replay, replay_or_report, set_fingerprint, stored,
};
use crate::call::run;
use crate::error::LockError;
use crate::fingerprint::Extras;
use crate::options::{EffectStart, Mode, OnInterrupted};
use crate::stored::{CallKind, Function, OnceCall, OnceOptions};

/// A request to run a function once per key, created by [`LockRequest::once`].
///
/// ```
/// use std::time::Duration;
///
/// use lockruntime::{EffectStart, OnInterrupted, key};
///
/// # async fn body() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = lockruntime::LockManager::memory();
/// let id = 42;
/// let boleto = locks
///     .lock(key!("boleto:<id>"))
///     .once(Duration::MAX) // After a shorter TTL, a late retry would pay again.
///     .on_interrupted(OnInterrupted::RefuseAfter(EffectStart::WithFunction));
/// let pay = async || Ok::<_, std::io::Error>("receipt 1".to_owned());
///
/// let first = boleto.clone().run(pay).await??;
/// let second = boleto.run(pay).await??;
/// assert!(!first.replayed && second.replayed);
/// assert_eq!(first.value, second.value);
/// # Ok(()) }
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(body()).unwrap();
/// ```
///
/// [`run`] and [`try_run`] only compile after [`on_interrupted`]. Until then, `Choice` is `()`.
///
/// # Methods by task
///
/// | Task | Methods |
/// |---|---|
/// | Run the function, or replay its result | [`run`], [`try_run`] |
/// | Store the result in your own transaction | [`claim_within`], [`try_claim_within`] |
/// | Run a fenced transaction | [`transaction`], [`try_transaction`] |
/// | Reject a reused key with different data | [`fingerprint`], [`fingerprint_extra`] |
/// | Handle an interrupted attempt | [`on_interrupted`] |
///
/// [`fingerprint`]: Self::fingerprint
/// [`fingerprint_extra`]: Self::fingerprint_extra
/// [`on_interrupted`]: Self::on_interrupted
/// [`run`]: Self::run
/// [`try_run`]: Self::try_run
/// [`claim_within`]: #method.claim_within
/// [`try_claim_within`]: #method.try_claim_within
/// [`transaction`]: #method.transaction
/// [`try_transaction`]: #method.try_transaction
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until you call `run` or `try_run`"]
pub struct OnceRequest<'a, Choice = OnInterrupted> {
    pub(super) request: LockRequest<'a>,
    pub(super) options: OnceOptions,
    fingerprint: Option<&'a str>,
    extras: Extras,
    /// See [`OnceCall::set_request`].
    marked_as: Option<&'a [u8]>,
    choice: PhantomData<Choice>,
}

/// Holds once a request says what follows an interrupted attempt.
#[diagnostic::on_unimplemented(
    message = "`once` needs `on_interrupted`, because after a crash, a deploy or a timeout, nobody \
               knows whether the work was done",
    label = "call `.on_interrupted(…)` before this",
    note = "pass `OnInterrupted::RefuseAfter(EffectStart::WithFunction)` for work that must never \
            repeat, such as a payment",
    note = "pass `OnInterrupted::Run` for work that is safe to repeat, or that checks \
            `was_interrupted`"
)]
pub trait StatesOnInterrupted {}

#[diagnostic::do_not_recommend]
impl StatesOnInterrupted for OnInterrupted {}

/// Holds for `Run` and for `RefuseAfter` with an [`EffectStart`]. It only exists for its message.
#[diagnostic::on_unimplemented(
    message = "a request that refuses must say where its effect starts, or an `Err` after a \
               timeout would let a retry charge again",
    label = "expected `OnInterrupted::RefuseAfter(EffectStart::…)` or `OnInterrupted::Run`",
    note = "if the function calls `lockruntime::start_effect()` before all such work, pass \
            `OnInterrupted::RefuseAfter(lockruntime::EffectStart::AtStartEffect)`",
    note = "otherwise pass `OnInterrupted::RefuseAfter(lockruntime::EffectStart::WithFunction)`, \
            with which every `Err` leaves a mark",
    note = "a variable for this choice has the type `OnInterrupted<EffectStart>`"
)]
pub trait StatesEffectStart {
    fn into_choice(self) -> OnInterrupted<EffectStart>;
}

#[diagnostic::do_not_recommend]
impl StatesEffectStart for OnInterrupted<EffectStart> {
    fn into_choice(self) -> Self {
        self
    }
}

/// The result of a [`OnceRequest`], and whether it was replayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Done<T> {
    /// The value.
    pub value: T,
    /// Whether the value comes from an earlier call. If so, this call didn't run the function.
    pub replayed: bool,
}

impl<'a> LockRequest<'a> {
    /// Stores the function's result with the TTL `keep`, and replays it to later calls.
    ///
    /// While the result is stored, every `once` call for this key returns it without running its
    /// function, in all processes. See [`guide::once`](crate::guide::once) for what happens after a
    /// failure.
    ///
    /// * The TTL counts from when the lock was acquired. `Duration::MAX` is the attribute's
    ///   `"forever"`, which lasts 100 years. Any other TTL must be between 1 ms and ten years, or
    ///   the call returns [`LockError::InvalidLease`].
    /// * The value can be up to 256 KiB of JSON. The first call still returns a larger value, but
    ///   later calls return [`LockError::NoResult`].
    /// * The call must lock exactly one key, without [`permits`](Self::permits) or
    ///   [`read`](Self::read), and no enclosing function may hold that key. Otherwise it returns
    ///   [`LockError::Misuse`].
    /// * On a quorum, the call returns [`LockError::Unsupported`], unless a transaction stores the
    ///   result.
    /// * [`on_lost`](Self::on_lost) has no effect: a function that loses its lock is always
    ///   cancelled.
    pub fn once(self, keep: Duration) -> OnceRequest<'a, ()> {
        OnceRequest {
            request: self,
            options: OnceOptions::new(keep),
            fingerprint: None,
            extras: Extras::none(),
            marked_as: None,
            choice: PhantomData,
        }
    }
}

impl<'a, Choice> OnceRequest<'a, Choice> {
    /// Sets the data that a retry must not change, such as the amount and the payee.
    ///
    /// If the stored result has a different fingerprint, the call returns
    /// [`LockError::OtherRequest`]. With [`OnInterrupted::Run`], it does so at the mark of an
    /// interrupted attempt too. Only a hash of `text` is stored.
    pub fn fingerprint(mut self, text: &'a str) -> Self {
        self.fingerprint = Some(text);
        self
    }

    /// Adds data to the [`fingerprint`](Self::fingerprint) of a running service, without refusing
    /// the retries of earlier requests.
    ///
    /// Pass `None` for the value that all earlier requests had, because `None` leaves the
    /// fingerprint as it was. The name is part of the hash, while the order of extras isn't. See
    /// [the guide](crate::guide::key_changes#adding-data-to-a-fingerprint).
    ///
    /// The call returns [`LockError::Misuse`] if it has no fingerprint, if two extras have the
    /// same name, or if `value` fails to serialize.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use lockruntime::{LockError, OnInterrupted};
    ///
    /// # async fn body() -> Result<(), Box<dyn std::error::Error>> {
    /// let locks = lockruntime::LockManager::memory();
    /// let invoice = || {
    ///     let once = locks.lock("invoice:42").once(Duration::MAX);
    ///     once.on_interrupted(OnInterrupted::Run).fingerprint("1000")
    /// };
    /// let pay = async || Ok::<_, std::io::Error>("receipt 1".to_owned());
    /// invoice().run(pay).await??; // Before there were other currencies.
    ///
    /// let invoice_in = |currency| {
    ///     invoice().fingerprint_extra("currency", (currency != "USD").then_some(currency))
    /// };
    /// assert!(invoice_in("USD").run(pay).await??.replayed);
    /// let in_euros = invoice_in("EUR").run(pay).await;
    /// assert!(matches!(in_euros, Err(LockError::OtherRequest { .. })));
    /// # Ok(()) }
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(body()).unwrap();
    /// ```
    pub fn fingerprint_extra(mut self, name: &str, value: Option<impl Serialize>) -> Self {
        self.extras.add(name, value);
        self
    }

    /// Gives `call` this request's fingerprint.
    pub(super) fn set_fingerprint(&self, call: &OnceCall, mode: Mode) -> Result<(), LockError> {
        match (self.fingerprint, self.extras.is_empty()) {
            (None, true) => {}
            (Some(text), true) => set_fingerprint(call, text, ""),
            (Some(text), false) => match self.extras.to_text() {
                Ok(extras) => set_fingerprint(call, text, &extras),
                Err(reason) => return Err(self.request.misused(mode, &reason.to_string())),
            },
            (None, false) => {
                let reason = "`fingerprint_extra` requires a `fingerprint`, because a result \
                              without one fits every request; put these values into a first \
                              fingerprint instead";
                return Err(self.request.misused(mode, reason));
            }
        }
        Ok(())
    }

    /// Sets what the call does if an earlier attempt was interrupted, which [`run`](Self::run) and
    /// [`try_run`](Self::try_run) require.
    ///
    /// | Your work | Pass |
    /// |---|---|
    /// | Is safe to repeat | `OnInterrupted::Run` |
    /// | Must never repeat, and any `Err` may come after it | `OnInterrupted::RefuseAfter(EffectStart::WithFunction)` |
    /// | Must never repeat, and follows a call of [`start_effect`](crate::start_effect) | `OnInterrupted::RefuseAfter(EffectStart::AtStartEffect)` |
    ///
    /// The refusal ends with the TTL, and a client that still retries is then charged again, so
    /// give such work the TTL `Duration::MAX`.
    pub fn on_interrupted(mut self, on_interrupted: impl StatesEffectStart) -> OnceRequest<'a> {
        let choice = on_interrupted.into_choice();
        self.options.starts_effect =
            choice == OnInterrupted::RefuseAfter(EffectStart::WithFunction);
        self.choose(match choice {
            OnInterrupted::Run => OnInterrupted::Run,
            OnInterrupted::RefuseAfter(_) => OnInterrupted::Refuse,
        })
    }

    /// The layer calls this directly, because it has its own rules for a handler's effects.
    pub(crate) fn choose(mut self, on_interrupted: OnInterrupted) -> OnceRequest<'a> {
        self.options.on_interrupted = Some(on_interrupted);
        OnceRequest {
            request: self.request,
            options: self.options,
            fingerprint: self.fingerprint,
            extras: self.extras,
            marked_as: self.marked_as,
            choice: PhantomData,
        }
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
        self.options.kind = CallKind::Middleware;
        self
    }

    /// The JSON by which a mark recognizes a retry of this request.
    #[cfg(any(feature = "actix", feature = "axum"))]
    pub(crate) fn marked_as(mut self, json: &'a [u8]) -> Self {
        self.marked_as = Some(json);
        self
    }

    /// The key is a period of `every`.
    pub(crate) fn for_period(mut self) -> OnceRequest<'a> {
        self.options.kind = CallKind::Period;
        self.options.function = Function::JOB;
        self.on_interrupted(OnInterrupted::Run)
    }

    /// Waits for the lock and runs `function`, then atomically stores its value and releases the
    /// lock.
    ///
    /// If a value is already stored, or another call stores one while this call waits, this returns
    /// that value and never calls `function`.
    ///
    /// `timeout` and `spawn_blocking` add a `Result`, whose **`Ok(Err(…))` is stored as a success**.
    /// So flatten it, as in `async || timeout(limit, pay()).await?`.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops `function` and releases the lock. If `function` had started but
    /// not finished, the attempt leaves a mark, and `on_interrupted` decides about the next call.
    /// Inside [`run_to_end`](crate::LockManager::run_to_end), a function that has started isn't
    /// dropped.
    ///
    /// # Errors
    ///
    /// Same as [`LockRequest::run`]. Also [`LockError::OtherRequest`], [`LockError::Interrupted`],
    /// and [`LockError::NoResult`] if the stored value can't be read.
    ///
    /// The inner `Err` is the error from `function`. It isn't stored, so the next call runs its
    /// function. After the [start of an effect](EffectStart), it leaves a mark.
    pub async fn run<T: Storable, E, F>(
        self,
        function: impl FnOnce() -> F,
    ) -> Result<Result<Done<T>, E>, LockError>
    where
        F: Future<Output = Result<T, E>>,
        Choice: StatesOnInterrupted,
    {
        self.run_in(Mode::Queue, function).await
    }

    /// Like [`run`](Self::run), but returns [`LockError::Busy`] if the lock is held or has waiters.
    ///
    /// # Cancel safety
    ///
    /// Same as [`run`](Self::run).
    ///
    /// # Errors
    ///
    /// Same as [`run`](Self::run), and [`LockError::Busy`].
    pub async fn try_run<T: Storable, E, F>(
        self,
        function: impl FnOnce() -> F,
    ) -> Result<Result<Done<T>, E>, LockError>
    where
        F: Future<Output = Result<T, E>>,
        Choice: StatesOnInterrupted,
    {
        self.run_in(Mode::Reject, function).await
    }

    async fn run_in<T: Storable, E, F>(
        self,
        mode: Mode,
        function: impl FnOnce() -> F,
    ) -> Result<Result<Done<T>, E>, LockError>
    where
        F: Future<Output = Result<T, E>>,
    {
        let call = Arc::new(OnceCall::new(self.options));
        self.set_fingerprint(&call, mode)?;
        if let Some(json) = self.marked_as {
            call.set_request(json);
        }
        let (format, _) = <Result<T, E> as OnceOutput>::format();
        let function = async move { function().await };
        let function = Box::pin(stored(Arc::clone(&call), format, function));
        let (manager, in_background) = (self.request.manager, self.request.options.in_background);
        let specs = self.request.add_once(self.request.specs(mode)?, call)?;
        let done = |replayed| move |value| Done { value, replayed };
        match run::run_under(manager.watchdog().clone(), specs, function, in_background)
            .await
            .flatten()
        {
            Ok(output) => Ok(output.map(done(false))),
            Err(error) => (self.replay(format, error)).map(|output| output.map(done(true))),
        }
    }

    /// The stored value, if `error` says that there is one. Otherwise reports the error.
    pub(super) fn replay<R>(&self, format: Format<R>, error: LockError) -> Result<R, LockError> {
        let site = self.request.site;
        if self.options.kind == CallKind::Function {
            replay_or_report(format, error, site, self.request.template())
        } else {
            // The library's own callers may still turn such an error into an answer.
            replay(format, error).map_err(|error| site.report(error))
        }
    }
}
