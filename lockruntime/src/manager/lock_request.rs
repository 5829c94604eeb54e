//! Acquires locks without the attribute.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use crate::blocking::block_on;
use crate::call::{CallSpecs, nesting, run, run_to_end, several};
use crate::error::LockError;
use crate::guard::LockGuard;
use crate::key::LockKey;
use crate::manager::{LockManager, NamedKey};
use crate::options::{AcquireOptions, Mode, OnLost, Sharing};
use crate::telemetry::NO_TEMPLATE;

/// A request for one lock or several. [`LockManager::lock`] and [`LockManager::lock_all`] create the request.
///
/// Nothing happens until you await [`acquire`](Self::acquire), [`run`](Self::run) or one of their variants. All these methods are cancel
/// safe: if you drop the future, the call leaves the queue in the background, and releases the lock if it was just acquired.
///
/// ```
/// use std::time::Duration;
///
/// # async fn body() -> Result<(), lockruntime::LockError> {
/// let locks = lockruntime::LockManager::memory();
/// let lock = locks.lock("boleto:42").lease(Duration::from_secs(10)).wait(Duration::from_secs(5));
///
/// // if the lock is lost, the work is stopped
/// let receipt = lock.clone().run(async { "paid" }).await?;
/// assert_eq!(receipt, "paid");
///
/// // the guard holds the lock, but can't stop the code around it
/// let guard = lock.clone().acquire().await?;
/// assert!(lock.try_acquire().await.unwrap_err().is_busy());
/// guard.release().await?;
/// # Ok(()) }
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(body()).unwrap();
/// ```
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until you call `acquire`, `try_acquire` or `run`"]
pub struct LockRequest<'a> {
    pub(super) manager: &'a LockManager,
    keys: Keys<'a>,
    pub(super) options: AcquireOptions,
    name_of: &'a str,
    template: &'static str,
}

#[derive(Clone, Debug)]
pub(super) enum Keys<'a> {
    One(&'a str),
    Several(Vec<&'a str>),
}

impl<'a> LockRequest<'a> {
    pub(super) fn new(manager: &'a LockManager, keys: Keys<'a>) -> Self {
        Self {
            manager,
            keys,
            options: AcquireOptions::default(),
            name_of: "",
            template: NO_TEMPLATE,
        }
    }

    /// How long the lock lasts without a renewal: 100 ms to 24 h, on a quorum at most 60 s. With a length outside this range, the call
    /// returns [`LockError::InvalidLease`]. The lease is renewed each time a third of it has passed: a lease of 30 s is renewed every 10 s.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.options.lease = Some(lease);
        self
    }

    /// How long to wait for the lock. With several keys, the limit applies to all keys together. Zero means one attempt. The default is the
    /// manager's `wait`, which is unlimited unless you set it. The methods `try_…` and `…_or_skip` never wait.
    ///
    /// Even without a limit, a call doesn't wait forever for a storage that it can't reach. The call tries for the length of its lease, and
    /// then returns [`LockError::Backend`]. If this process has never reached the storage, the call returns that error at once.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.options.wait = Some(wait);
        self
    }

    /// The call returns [`LockError::Busy`] if this many callers are already waiting for the key. Zero means that the call never waits.
    /// The limit doesn't affect a call that is already in the queue.
    ///
    /// If a process dies, its waiting calls can still count towards this limit for a while. Each new call that finds the queue full checks
    /// a part of the queue, and removes the calls of dead processes from that part.
    pub fn max_waiters(mut self, most: u32) -> Self {
        self.options.max_waiters = Some(most);
        self
    }

    /// How long the lock may be held at most, from the moment at which all keys are held. After that, [`run`](Self::run) drops your
    /// function and returns [`LockError::HoldCapReached`]. With a guard, [`lost`](crate::HeldLock::lost) completes, and the lease isn't
    /// renewed any more. The key stays locked until you drop the guard or the lease ends.
    pub fn max_hold(mut self, most: Duration) -> Self {
        self.options.max_hold = Some(most);
        self
    }

    /// Keeps the key locked for at least this time from the start of the work, even if the work is shorter. You can set up to 24 h, on a
    /// quorum up to 60 s. With a longer time, the call returns [`LockError::InvalidLease`]. Your call doesn't wait for `min_hold` to pass.
    /// The server frees the key when `min_hold` has passed, even if this process has died. `min_hold` doesn't apply to a lock that was
    /// lost, or to a function that a shutdown has stopped.
    pub fn min_hold(mut self, least: Duration) -> Self {
        self.options.min_hold = Some(least);
        self
    }

    /// With `false` the lease isn't renewed. The end of the lease then limits how long the lock is held, like `max_hold`
    /// ([`LockError::HoldCapReached`]). After a function with `once` has succeeded, the lease is still renewed until its result is stored.
    pub fn watchdog(mut self, renews: bool) -> Self {
        self.options.watchdog = renews;
        self
    }

    /// What happens to the function in [`run`](Self::run) if the lock is lost. By default the function is stopped.
    pub fn on_lost(mut self, on_lost: OnLost) -> Self {
        self.options.on_lost = on_lost;
        self
    }

    /// Whether [`run`](Self::run) may be nested in a function that already holds the lock. By default the nested function runs under the
    /// same lock. With `false` the call returns [`LockError::SelfDeadlock`]. On a worker thread of rayon, a nested blocking call needs
    /// `true`, see [`blocking_run`](Self::blocking_run).
    pub fn reentrant(mut self, reentrant: bool) -> Self {
        self.options.reentrant = Some(reentrant);
        self
    }

    /// Says that it is normal to hold this lock, or to wait for it, without end, as a [leader](crate::guide::background#a-leader) and its followers do.
    /// The call then never counts as stuck.
    pub fn endless(mut self) -> Self {
        self.options.endless = true;
        self
    }

    /// [`run`](Self::run) returns as soon as the function ends, and the lock is released in the background.
    pub fn release_in_background(mut self) -> Self {
        self.options.in_background = true;
        self
    }

    /// Lets up to this many callers hold the lock at the same time, across all processes. A call with neither `permits` nor `read` can lock
    /// the same key too. That call waits until all holders have released the key.
    ///
    /// All calls with `permits` on one key must use the same number. The call returns:
    ///
    /// * [`LockError::PermitsDiffer`] if the holders use another number, or are readers.
    /// * [`LockError::InvalidPermits`] if `permits` is 0.
    /// * [`LockError::Unsupported`] on a quorum.
    ///
    /// If you use several of the methods `permits`, [`read`](Self::read) and [`write`](Self::write), only the last one applies.
    pub fn permits(mut self, permits: u32) -> Self {
        self.options.sharing = Sharing::Permits(permits);
        self
    }

    /// Shares the lock with other readers. If the holders use [`permits`](Self::permits), the call returns [`LockError::PermitsDiffer`]. On
    /// a quorum, the call returns [`LockError::Unsupported`].
    pub fn read(mut self) -> Self {
        self.options.sharing = Sharing::Read;
        self
    }

    /// Excludes readers and all other callers. A lock is also exclusive if you call none of `read`, `write` and `permits`.
    pub fn write(mut self) -> Self {
        self.options.sharing = Sharing::Write;
        self
    }

    /// A name for the caller. The lock's record shows this name in the field `nameOf`.
    pub fn name_of(mut self, name: &'a str) -> Self {
        self.name_of = name;
        self
    }

    /// The key without its values, such as `"boleto:<id>"`. Events, spans and metrics use this template to group locks.
    pub fn template(mut self, template: &'static str) -> Self {
        self.template = template;
        self
    }

    /// Waits for the lock.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the queue, and releases the lock if it was just acquired.
    ///
    /// # Errors
    ///
    /// [`LockError`] if the lock can't be acquired. With several keys, the call then holds none of them. If the calling function already
    /// holds the lock, the error is [`LockError::SelfDeadlock`].
    pub async fn acquire(self) -> Result<LockGuard, LockError> {
        self.take(Mode::Queue).await
    }

    /// Acquires the lock if it is free and nobody waits for it. With several keys, acquires all of them or none.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future releases the lock if it was just acquired.
    ///
    /// # Errors
    ///
    /// [`LockError::Busy`] if somebody holds the lock or waits for it. Another [`LockError`] if the lock can't be acquired for another
    /// reason.
    pub async fn try_acquire(self) -> Result<LockGuard, LockError> {
        self.take(Mode::Reject).await
    }

    /// Like [`try_acquire`](Self::try_acquire), but returns `None` if somebody holds the lock or waits for it.
    ///
    /// ```
    /// # async fn body() -> Result<(), lockruntime::LockError> {
    /// let locks = lockruntime::LockManager::memory();
    /// let first = locks.lock("report").acquire_or_skip().await?;
    /// assert!(first.is_some());
    /// assert!(locks.lock("report").acquire_or_skip().await?.is_none());
    /// # Ok(()) }
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(body()).unwrap();
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future releases the lock if it was just acquired.
    ///
    /// # Errors
    ///
    /// [`LockError`] if the lock can't be acquired for any reason other than being busy.
    pub async fn acquire_or_skip(self) -> Result<Option<LockGuard>, LockError> {
        unless_busy(self.take(Mode::Skip).await)
    }

    /// Waits for the lock, runs `body`, and releases the lock. Then waits up to the manager's `release_timeout` for the storage to confirm
    /// the release. Returns the value of `body` even if the release fails. If the lock is lost, `body` is dropped at its next await.
    ///
    /// If the calling function already holds the lock, `body` runs under that lock. The `lease` and `max_hold` of the outer call apply
    /// then.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the queue, or drops `body` and releases the lock.
    ///
    /// # Errors
    ///
    /// [`LockError`] if the lock can't be acquired; `body` hasn't started then. [`LockError::Lost`] or [`LockError::HoldCapReached`] if
    /// `body` was stopped.
    pub async fn run<F: Future>(self, body: F) -> Result<F::Output, LockError> {
        // boxed before acquiring, which keeps this future small
        let body = Box::pin(body);
        self.run_boxed(Mode::Queue, body).await
    }

    /// Like [`run`](Self::run), but if somebody holds the lock or waits for it, returns `None` without running `body`.
    ///
    /// # Cancel safety
    ///
    /// As [`run`](Self::run).
    ///
    /// # Errors
    ///
    /// As [`run`](Self::run).
    pub async fn run_or_skip<F: Future>(self, body: F) -> Result<Option<F::Output>, LockError> {
        let body = Box::pin(body);
        unless_busy(self.run_boxed(Mode::Skip, body).await)
    }

    /// [`acquire`](Self::acquire) for code that isn't async: blocks this thread until the lock is held. Works in all code that isn't async,
    /// also in `tokio::task::spawn_blocking`, and needs no runtime. [`LockGuard::blocking_release`] releases the lock and says whether the
    /// release succeeded.
    ///
    /// # Errors
    ///
    /// As [`acquire`](Self::acquire).
    ///
    /// # Panics
    ///
    /// In async code, where this method would block the runtime. Use [`acquire`](Self::acquire) there, or `spawn_blocking`.
    #[track_caller]
    pub fn blocking_acquire(self) -> Result<LockGuard, LockError> {
        block_on("acquire", self.acquire())
    }

    /// [`run`](Self::run) for code that isn't async: waits for the lock, runs `function` on this thread, and releases the lock. You can
    /// call it wherever you can call [`blocking_acquire`](Self::blocking_acquire). The watchdog renews the lock while `function` blocks.
    ///
    /// **If the lock is lost, nothing can stop `function`.** The function runs to its end, and somebody else may have the lock meanwhile.
    /// The call then returns [`LockError::Lost`] and drops the function's value. With [`OnLost::Continue`], the call returns the value.
    /// Only fencing tokens protect your data in this case: send the token with every write, and have the database reject older tokens, see
    /// [`fencing`](crate::guide::fencing). In a long function, also check [`HeldLock::is_held`](crate::HeldLock::is_held) between the
    /// steps.
    ///
    /// A call that `function` makes for the same key runs under the same lock. The library knows such a call by its thread, so **don't let
    /// a pool that steals work run other jobs on that thread** while you hold the lock:
    ///
    /// * On a worker of rayon, this happens whenever `function` waits for rayon, for example in `join`, `install` or a parallel iterator.
    ///   So there a second call for the key returns [`LockError::SharedThread`], unless it has [`reentrant(true)`](Self::reentrant).
    /// * The library can't recognize other pools. There, a stolen job would run under your lock. Give such calls `reentrant(false)`.
    /// * A guard doesn't help: a stolen job that waits for the key blocks the thread that has to drop the guard. Give such calls a `wait`.
    ///
    /// ```
    /// use lockruntime::{FencingToken, LockError, LockManager};
    ///
    /// fn pay(id: u64, token: FencingToken) -> String {
    ///     // UPDATE boleto SET paid = true, token = $1 WHERE id = $2 AND token <= $1
    ///     format!("boleto {id} is paid with token {token}")
    /// }
    ///
    /// fn main() -> Result<(), LockError> {
    ///     let locks = LockManager::memory(); // in production: from_env()
    ///     let paid = locks.lock("boleto:42").blocking_run(|| {
    ///         let lock = lockruntime::current().expect("this function runs under a lock");
    ///         pay(42, lock.fencing_token())
    ///     });
    ///     match paid {
    ///         Ok(receipt) => println!("{receipt}"),
    ///         Err(error) if error.is_lost() => eprintln!("it ran, but maybe not alone: {error}"),
    ///         Err(error) => return Err(error),
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`LockError`] if the lock could not be acquired; `function` hasn't run then. [`LockError::Lost`] or [`LockError::HoldCapReached`] if
    /// the lock was lost, or held for longer than `max_hold`; `function` has run to its end then. After `max_hold`, the lease is still
    /// renewed until `function` returns, so no other call starts while `function` runs.
    ///
    /// # Panics
    ///
    /// In async code, where this method would block the runtime. Use [`run`](Self::run) there, or `spawn_blocking`.
    #[track_caller]
    pub fn blocking_run<T>(self, function: impl FnOnce() -> T) -> Result<T, LockError> {
        let function = async {
            let value = function();
            // the call checks its lock before each poll, so also once after the function
            tokio::task::yield_now().await;
            value
        };
        block_on("run", self.run(function))
    }

    async fn run_boxed<F: Future>(
        self,
        mode: Mode,
        body: Pin<Box<F>>,
    ) -> Result<F::Output, LockError> {
        let in_background = self.options.in_background;
        let specs = self.specs(mode)?;
        run::run_under(self.manager.watchdog().clone(), specs, body, in_background).await
    }

    async fn take(self, mode: Mode) -> Result<LockGuard, LockError> {
        let spec = match self.specs(mode)? {
            CallSpecs::One(spec) => spec,
            CallSpecs::Several(several) => {
                let acquired = Box::pin(several::acquire(self.manager.watchdog(), several)).await;
                return self.note_outcome(acquired);
            }
        };
        if mode == Mode::Queue
            && let Some(outer) = nesting::holder(self.manager.watchdog(), &spec.record)
        {
            return Err(spec.self_deadlock(outer.sharing));
        }
        let acquired = run::acquire(self.manager.watchdog(), spec).await;
        self.note_outcome(acquired)
    }

    /// Tells the functions and the handler around this request whether it has got its guard.
    fn note_outcome(&self, acquired: Result<LockGuard, LockError>) -> Result<LockGuard, LockError> {
        let guard = acquired.map_err(nesting::failed)?;
        run_to_end::note_lock(self.manager.watchdog());
        Ok(guard)
    }

    pub(super) fn specs(&self, mode: Mode) -> Result<CallSpecs, LockError> {
        let options = AcquireOptions {
            mode,
            ..self.options
        };
        let invalid = |text: &str, reason: &dyn fmt::Display| {
            let shown = self.manager.redaction().shown(text, self.template);
            let text = shown.as_ref().map_or(text, |shown| &shown.text);
            LockError::invalid_key(text, mode, reason)
        };
        let key = |text: &&str| {
            let key = LockKey::from_text(text, self.manager.key_limit())
                .map_err(|reason| invalid(text, &reason))?;
            let template = self.template;
            Ok(NamedKey { key, template })
        };
        let name_of = || self.name_of.to_owned().into();
        match &self.keys {
            Keys::One(text) => self.manager.spec_of_one(key(text)?, options, name_of()),
            Keys::Several(texts) if texts.is_empty() => Err(invalid(
                "",
                &"the list of keys is empty; pass at least one key",
            )),
            Keys::Several(texts) if texts.len() > several::MOST_KEYS => {
                let reason = format_args!(
                    "a call can lock at most {} keys; split the work into batches, or lock one \
                     broader key in every function that changes this data",
                    several::MOST_KEYS
                );
                Err(invalid(texts.first().unwrap_or(&""), &reason))
            }
            Keys::Several(texts) => {
                let keys = texts.iter().map(key).collect::<Result<_, _>>()?;
                self.manager.specs_of_several(keys, options, name_of())
            }
        }
    }
}

/// `None` if somebody holds the lock or waits for it.
fn unless_busy<T>(outcome: Result<T, LockError>) -> Result<Option<T>, LockError> {
    match outcome {
        Ok(value) => Ok(Some(value)),
        Err(LockError::Busy { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
