//! Acquires locks without the attribute.

use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use crate::call::{CallSpecs, admission, nesting, run, several};
use crate::error::LockError;
use crate::guard::LockGuard;
use crate::key::Key;
use crate::manager::{LockManager, NamedKey};
use crate::options::{AcquireOptions, Mode, OnLost, OnMark, Sharing};
use crate::os::blocking::block_on;
use crate::stored::OnceCall;
use crate::telemetry::{CallSite, NO_TEMPLATE};

/// A request for one or more locks, created by [`LockManager::lock`] or [`LockManager::lock_all`].
///
/// Nothing happens until you await [`acquire`](Self::acquire), [`run`](Self::run) or one of their
/// variants.
///
/// ```
/// use std::time::Duration;
///
/// # async fn body() -> Result<(), lockruntime::LockError> {
/// let locks = lockruntime::LockManager::memory();
/// let lock = locks.lock("boleto:42").lease(Duration::from_secs(10)).wait(Duration::from_secs(5));
///
/// // if the lock is lost, the work is cancelled
/// let receipt = lock.clone().run(async || "paid").await?;
/// assert_eq!(receipt, "paid");
///
/// // the guard holds the lock, but can't cancel your code
/// let guard = lock.clone().acquire().await?;
/// assert!(lock.try_acquire().await.unwrap_err().is_busy());
/// drop(guard);
/// # Ok(()) }
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(body()).unwrap();
/// ```
///
/// # Methods by task
///
/// | Task | Methods |
/// |---|---|
/// | Run code under the lock | [`run`], [`try_run`], [`run_or_skip`], [`blocking_run`] |
/// | Get a guard | [`acquire`], [`try_acquire`], [`acquire_or_skip`], [`blocking_acquire`] |
/// | Store and replay the result | [`once`] |
/// | Stay out while a payment's outcome is unknown | [`on_mark`] |
/// | Lock in your own transaction | [`acquire_within`], [`try_acquire_within`] |
/// | Run a fenced transaction | [`transaction`] |
/// | Limit the wait | [`wait`], [`max_waiters`] |
/// | Control how long the lock is held | [`lease`], [`max_hold`], [`min_hold`], [`watchdog`] |
/// | Share the lock | [`permits`], [`read`], [`write`], [`reentrant`] |
/// | Control how the call finishes | [`on_lost`], [`release_in_background`] |
/// | Describe the call for monitoring | [`name_of`], [`endless`] |
///
/// [`acquire`]: Self::acquire
/// [`acquire_or_skip`]: Self::acquire_or_skip
/// [`blocking_acquire`]: Self::blocking_acquire
/// [`blocking_run`]: Self::blocking_run
/// [`endless`]: Self::endless
/// [`lease`]: Self::lease
/// [`max_hold`]: Self::max_hold
/// [`max_waiters`]: Self::max_waiters
/// [`min_hold`]: Self::min_hold
/// [`name_of`]: Self::name_of
/// [`on_lost`]: Self::on_lost
/// [`on_mark`]: Self::on_mark
/// [`once`]: Self::once
/// [`permits`]: Self::permits
/// [`read`]: Self::read
/// [`reentrant`]: Self::reentrant
/// [`release_in_background`]: Self::release_in_background
/// [`run`]: Self::run
/// [`run_or_skip`]: Self::run_or_skip
/// [`try_acquire`]: Self::try_acquire
/// [`try_run`]: Self::try_run
/// [`wait`]: Self::wait
/// [`watchdog`]: Self::watchdog
/// [`write`]: Self::write
/// [`acquire_within`]: #method.acquire_within
/// [`try_acquire_within`]: #method.try_acquire_within
/// [`transaction`]: #method.transaction
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until you call `acquire`, `try_acquire` or `run`"]
pub struct LockRequest<'a, Choice = ()> {
    pub(super) manager: &'a LockManager,
    keys: Keys,
    pub(super) options: AcquireOptions,
    name_of: &'a str,
    pub(super) site: CallSite,
    /// [`OnMark`] after `on_mark`, which hides the methods that can't honour it.
    choice: PhantomData<Choice>,
}

#[derive(Clone, Debug)]
pub(super) enum Keys {
    One(Key),
    Several(Vec<Key>),
}

impl<'a> LockRequest<'a> {
    #[track_caller]
    pub(super) fn new(manager: &'a LockManager, keys: Keys) -> Self {
        Self {
            manager,
            keys,
            options: AcquireOptions::default(),
            name_of: "",
            site: CallSite::caller(),
            choice: PhantomData,
        }
    }

    /// Sets what the call does while its key has the mark of an interrupted attempt. By default it
    /// runs, and doesn't look. [`OnMark`] has the rules.
    ///
    /// Each way to run or acquire honours this, and the `…_or_skip` methods return `None` in place
    /// of the refusal. The request then has neither [`once`](Self::once), which takes
    /// `on_interrupted` instead, nor `acquire_within`, whose lock isn't in the backend.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use lockruntime::{EffectStart, LockError, OnInterrupted, OnMark};
    ///
    /// # #[tokio::main] async fn main() -> Result<(), LockError> {
    /// # let locks = lockruntime::LockManager::memory();
    /// let order = locks.lock("order:42");
    /// let refuse = OnInterrupted::RefuseAfter(EffectStart::WithFunction);
    /// let pay = order.clone().once(Duration::MAX).on_interrupted(refuse);
    /// let charge = async || Err::<u64, _>("the bank has timed out");
    /// assert!(pay.run(charge).await?.is_err());
    ///
    /// // The order may be paid, so nobody can cancel it until its mark is resolved.
    /// let cancelled = order.on_mark(OnMark::Refuse).run(async || "cancelled").await;
    /// assert!(matches!(cancelled, Err(LockError::Interrupted { .. })));
    /// # Ok(()) }
    /// ```
    pub fn on_mark(mut self, on_mark: OnMark) -> LockRequest<'a, OnMark> {
        self.options.on_mark = Some(on_mark);
        LockRequest {
            manager: self.manager,
            keys: self.keys,
            options: self.options,
            name_of: self.name_of,
            site: self.site,
            choice: PhantomData,
        }
    }
}

impl<'a, Choice> LockRequest<'a, Choice> {
    /// Sets how long the lock lasts without a renewal.
    ///
    /// It must be between 100 ms and 24 h (60 s on a quorum). Otherwise the call returns
    /// [`LockError::InvalidLease`]. The lease is renewed whenever a third of it has passed.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.options.lease = Some(lease);
        self
    }

    /// Sets how long to wait for the lock, or for all keys together if there are several.
    ///
    /// Zero tries once. Defaults to the manager's `wait`, which is unlimited unless you set it. The
    /// `try_…` and `…_or_skip` methods never wait.
    ///
    /// Even without a timeout, a call doesn't wait forever for an unreachable backend.
    /// [The guide](crate::guide::errors#errors-of-the-backend) says how long it retries.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.options.wait = Some(wait);
        self
    }

    /// Makes the call return [`LockError::Busy`] if this many callers are already waiting for the
    /// key.
    ///
    /// With zero, the call never waits. The limit doesn't affect a call that is already queued.
    ///
    /// The waiters of a dead process can still count towards the limit for a while. Each new call
    /// that finds the queue full scans part of it, and removes the dead waiters that it finds.
    pub fn max_waiters(mut self, most: u32) -> Self {
        self.options.max_waiters = Some(most);
        self
    }

    /// Limits how long the lock is held, counted from when all keys are acquired.
    ///
    /// At the limit, [`run`](Self::run) cancels your function and returns
    /// [`LockError::HoldCapReached`]. With a guard, [`lost`](crate::HeldLock::lost) completes and
    /// renewals stop, but the key stays locked until you drop the guard or the lease expires.
    pub fn max_hold(mut self, most: Duration) -> Self {
        self.options.max_hold = Some(most);
        self
    }

    /// Keeps the key locked for at least this long after the work starts, even if it finishes
    /// sooner.
    ///
    /// The maximum is 24 h, or 60 s on a quorum. Above that, the call returns
    /// [`LockError::InvalidLease`].
    ///
    /// Your call doesn't wait for `min_hold` to pass: the server frees the key, even if this
    /// process has died. It doesn't apply if the lock is lost, if the process dies before it
    /// releases the lock, or if a shutdown cancels the function.
    pub fn min_hold(mut self, least: Duration) -> Self {
        self.options.min_hold = Some(least);
        self
    }

    /// Sets whether the lease is renewed. Defaults to `true`.
    ///
    /// With `false`, the lease limits the hold as `max_hold` does, and its expiry results in
    /// [`LockError::HoldCapReached`]. After a function with `once` has succeeded, the lease is
    /// still renewed until its result is stored.
    pub fn watchdog(mut self, renews: bool) -> Self {
        self.options.watchdog = renews;
        self
    }

    /// Sets what [`run`](Self::run) does with the function if the lock is lost. By default, it
    /// cancels the function.
    pub fn on_lost(mut self, on_lost: OnLost) -> Self {
        self.options.on_lost = on_lost;
        self
    }

    /// Sets whether [`run`](Self::run) may be nested in a function that already holds the lock.
    ///
    /// By default, the nested function shares its caller's lock. With `false`, the call returns
    /// [`LockError::SelfDeadlock`]. On a rayon worker thread, a nested blocking call needs an
    /// explicit `true`; see [`blocking_run`](Self::blocking_run).
    pub fn reentrant(mut self, reentrant: bool) -> Self {
        self.options.reentrant = Some(reentrant);
        self
    }

    /// Declares that this call may hold or wait for the lock indefinitely, as a
    /// [leader](crate::guide::background#leaders) and its followers do, so it is never reported as
    /// stuck.
    pub fn endless(mut self) -> Self {
        self.options.endless = true;
        self
    }

    /// Makes [`run`](Self::run) return as soon as the function finishes, and release the lock in
    /// the background.
    pub fn release_in_background(mut self) -> Self {
        self.options.in_background = true;
        self
    }

    /// Lets up to this many callers hold the lock at the same time, across all processes.
    ///
    /// An exclusive call can use the same key, and waits until all holders have released it.
    ///
    /// All calls with `permits` on one key must use the same number. If yours changes at run time,
    /// put it into the key, which admits the sum of both numbers until the old calls have finished.
    /// The call returns:
    ///
    /// * [`LockError::PermitsDiffer`] if the holders use a different number, or are readers.
    /// * [`LockError::InvalidPermits`] if `permits` is 0.
    /// * [`LockError::Unsupported`] on a quorum.
    ///
    /// If you call more than one of `permits`, [`read`](Self::read) and [`write`](Self::write),
    /// only the last one applies.
    ///
    /// A call takes exactly one permit, and nested calls share it. Jobs that take two guards each
    /// can deadlock, unless they collect them under a plain lock, as in
    /// [`examples/recipes/several_permits.md`](crate::guide#examples).
    ///
    /// Each holder has its own lease, `min_hold`, `max_hold` and fencing token, and if it dies,
    /// only its own permit waits for a lease. Several tokens are valid at once, so don't let your
    /// database reject the older ones. A cancelled call frees its permit even if a request that it
    /// has sent [is still running](crate::guide::recipes#limit-concurrent-calls-to-an-api).
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), lockruntime::LockError> {
    /// # let locks = lockruntime::LockManager::memory();
    /// let export = locks.lock("export").permits(2);
    /// let first = export.clone().acquire().await?;
    /// let _second = export.clone().acquire().await?;
    /// assert!(export.clone().try_acquire().await.unwrap_err().is_busy());
    ///
    /// // A third caller gets the permit that the first one frees.
    /// drop(first);
    /// let _third = export.wait(std::time::Duration::from_secs(20)).acquire().await?;
    /// # Ok(()) }
    /// ```
    pub fn permits(mut self, permits: u32) -> Self {
        self.options.sharing = Sharing::Permits(permits);
        self
    }

    /// Shares the lock with other readers. If the holders use [`permits`](Self::permits), the call
    /// returns [`LockError::PermitsDiffer`]. On a quorum, it returns [`LockError::Unsupported`].
    ///
    /// All callers wait in one queue, so a reader waits behind a queued writer, and neither
    /// starves. A writer in skip or reject mode never joins that queue, so overlapping readers can
    /// starve it. If your database checks fencing tokens, only let it check those of writers.
    ///
    /// A guard isn't reentrant, and a spawned task doesn't share its parent's lock. So **reading
    /// again while you hold a read guard deadlocks** if a writer has queued in between, until one
    /// of them reaches its [`wait`](Self::wait). Tests can miss that, because it works until a
    /// writer comes. Pass the data on instead, or take both locks with the attribute or
    /// [`run`](Self::run), in the same task. Such a nested call can read under its caller's read or
    /// write lock, but gets [`LockError::SelfDeadlock`] if it writes under a read lock.
    /// [`write`](Self::write) has the other deadlocks.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), lockruntime::LockError> {
    /// # let locks = lockruntime::LockManager::memory();
    /// let catalog = locks.lock("catalog");
    /// let _reader = catalog.clone().read().acquire().await?;
    ///
    /// // Other callers can read, but not write.
    /// assert!(catalog.clone().read().try_acquire().await.is_ok());
    /// assert!(catalog.write().try_acquire().await.unwrap_err().is_busy());
    /// # Ok(()) }
    /// ```
    pub fn read(mut self) -> Self {
        self.options.sharing = Sharing::Read;
        self
    }

    /// Makes the lock exclusive, as it is without `read` or `permits`. But on a quorum, which has
    /// no read-write locks, a call with `write` returns [`LockError::Unsupported`].
    ///
    /// **Writing while you hold a read guard deadlocks**, and keeps other readers out, so give the
    /// writer a [`wait`](Self::wait). To upgrade, release the guard, lock for writing, and read
    /// again, because another writer may have come first. Reading while you hold a write guard
    /// deadlocks too, until the reader's `wait` ends.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), lockruntime::LockError> {
    /// # let locks = lockruntime::LockManager::memory();
    /// let catalog = locks.lock("catalog").wait(std::time::Duration::from_secs(10));
    /// let reader = catalog.clone().read().acquire().await?;
    ///
    /// drop(reader); // Otherwise the writer would wait for this guard.
    /// let _writer = catalog.clone().write().acquire().await?;
    /// assert!(catalog.read().try_acquire().await.unwrap_err().is_busy());
    /// # Ok(()) }
    /// ```
    pub fn write(mut self) -> Self {
        self.options.sharing = Sharing::Write;
        self
    }

    /// Sets a name for the caller, which appears in the `nameOf` field of the lock's record.
    pub fn name_of(mut self, name: &'a str) -> Self {
        self.name_of = name;
        self
    }

    /// Waits for the lock, and returns a guard that holds it until it is released or dropped.
    ///
    /// A guard can't cancel your code if the lock is lost, so prefer [`run`](Self::run), or send
    /// the [fencing token](crate::FencingToken) with every write.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use lockruntime::LockError;
    ///
    /// # async fn save_report(_: lockruntime::FencingToken) -> std::io::Result<()> { Ok(()) }
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let locks = lockruntime::LockManager::memory();
    /// let guard = locks.lock("report:42").wait(Duration::from_secs(5)).acquire().await?;
    /// // The database must reject this write if it has already seen a higher token.
    /// save_report(guard.fencing_token()).await?;
    /// // Unlike dropping the guard, this reports a lost lock.
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the queue, and releases the lock if it was just acquired.
    ///
    /// # Errors
    ///
    /// [`LockError`] if the lock can't be acquired. With several keys, the call then holds none of
    /// them. If the calling function already holds the lock, the error is
    /// [`LockError::SelfDeadlock`].
    pub async fn acquire(self) -> Result<LockGuard, LockError> {
        self.take(Mode::Queue).await
    }

    /// Acquires the lock if it is free and has no waiters. With several keys, it acquires all or
    /// none.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future releases the lock if it was just acquired.
    ///
    /// # Errors
    ///
    /// [`LockError::Busy`] if the lock is held or has waiters, or another [`LockError`] for any
    /// other failure.
    pub async fn try_acquire(self) -> Result<LockGuard, LockError> {
        self.take(Mode::Reject).await
    }

    /// Like [`try_acquire`](Self::try_acquire), but returns `None` if the lock is held or has
    /// waiters.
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

    /// Waits for the lock, calls `work`, awaits its future, and releases the lock.
    ///
    /// `work` is a closure, because some futures start when they are created, such as those of
    /// `spawn_blocking` and `timeout`. **Create and await those inside it**, so that they wait for
    /// the lock, and end before it does.
    ///
    /// Once the process [notices](crate::guide::guarantees#what-is-not-guaranteed) that the lock is
    /// lost, `work` is cancelled at its next `.await`. The call waits up to the manager's
    /// `release_timeout` for the backend to confirm the release, and returns the output of `work`
    /// even if the release fails.
    ///
    /// If the calling function already holds the lock, `work` shares it, and the outer call's
    /// `lease` and `max_hold` apply.
    ///
    /// # Examples
    ///
    /// A lock alone doesn't stop a retry from repeating the work. For work that isn't safe to
    /// repeat, see [the payments guide](crate::guide::payments).
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// # async fn rebuild_index() -> std::io::Result<()> { Ok(()) }
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let locks = lockruntime::LockManager::memory();
    /// let request = locks.lock("search-index").wait(Duration::from_secs(5));
    /// // The first `?` handles the lock's error, and the second handles the function's.
    /// request.run(rebuild_index).await??;
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the queue, or drops `work` and releases the lock.
    ///
    /// # Errors
    ///
    /// [`LockError`] if the lock can't be acquired, in which case `work` hasn't started.
    /// [`LockError::Lost`] or [`LockError::HoldCapReached`] if `work` was cancelled.
    pub async fn run<F: Future>(self, work: impl FnOnce() -> F) -> Result<F::Output, LockError> {
        self.run_in(Mode::Queue, work).await
    }

    /// Like [`run`](Self::run), but returns [`LockError::Busy`] if the lock is held or has waiters.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), lockruntime::LockError> {
    /// # let locks = lockruntime::LockManager::memory();
    /// let _first_click = locks.lock("export").acquire().await?;
    /// let second_click = locks.lock("export").try_run(async || "exported").await;
    /// assert!(second_click.unwrap_err().is_busy());
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Same as [`run`](Self::run).
    ///
    /// # Errors
    ///
    /// Same as [`run`](Self::run), and [`LockError::Busy`].
    pub async fn try_run<F: Future>(
        self,
        work: impl FnOnce() -> F,
    ) -> Result<F::Output, LockError> {
        self.run_in(Mode::Reject, work).await
    }

    /// Like [`run`](Self::run), but if the lock is held or has waiters, returns `None` without
    /// running `work`. That can drop the last change, so use `run` for work that must follow it.
    /// The compiler doesn't warn if you discard that `None` with `.await?;`.
    ///
    /// # Cancel safety
    ///
    /// Same as [`run`](Self::run).
    ///
    /// # Errors
    ///
    /// Same as [`run`](Self::run).
    pub async fn run_or_skip<F: Future>(
        self,
        work: impl FnOnce() -> F,
    ) -> Result<Option<F::Output>, LockError> {
        unless_busy(self.run_in(Mode::Skip, work).await)
    }

    /// Blocks this thread until the lock is acquired. This is the synchronous version of
    /// [`acquire`](Self::acquire).
    ///
    /// It needs no runtime, and works in any synchronous code, including
    /// `tokio::task::spawn_blocking`. To find out whether the release succeeds, use
    /// [`LockGuard::blocking_release`].
    ///
    /// A signal doesn't interrupt it, so a host that handles Ctrl-C itself, such as Python, only
    /// reacts when the wait ends. In such a host, poll one [`acquire`](Self::acquire) future in a
    /// loop, and between polls sleep briefly and call `check_signals`. The call keeps its place in
    /// the queue until you drop it.
    ///
    /// # Errors
    ///
    /// Same as [`acquire`](Self::acquire).
    ///
    /// # Panics
    ///
    /// Panics if called from async code, where it would block the runtime. Use
    /// [`acquire`](Self::acquire) there, or `spawn_blocking`.
    #[track_caller]
    pub fn blocking_acquire(self) -> Result<LockGuard, LockError> {
        block_on("acquire", self.acquire())
    }

    /// Waits for the lock, runs `function` on this thread, and releases the lock. This is the
    /// synchronous version of [`run`](Self::run).
    ///
    /// You can call it wherever you can call [`blocking_acquire`](Self::blocking_acquire). The
    /// watchdog renews the lease while `function` blocks.
    ///
    /// **If the lock is lost, nothing can cancel `function`.** It runs to completion while another
    /// caller may hold the lock. The call then discards its value and returns [`LockError::Lost`],
    /// or returns the value with [`OnLost::Continue`]. Only [fencing tokens](crate::FencingToken)
    /// protect your data in this case, so send the token with every write, and have the database
    /// reject older ones. In a long function, also check
    /// [`HeldLock::is_held`](crate::HeldLock::is_held) between steps.
    ///
    /// A nested call for the same key shares the lock. The library recognizes nested calls by their
    /// thread, so **don't let a work-stealing pool run other jobs on that thread** while you hold
    /// the lock:
    ///
    /// * A rayon worker does this whenever `function` waits for rayon, for example in `join`,
    ///   `install` or a parallel iterator. A second call for the key therefore returns
    ///   [`LockError::SharedThread`] there, unless it sets [`reentrant(true)`](Self::reentrant).
    /// * The library can't detect other pools, where a stolen job would run under your lock. Set
    ///   `reentrant(false)` on such calls.
    /// * A guard doesn't help, because a stolen job that waits for the key blocks the thread that
    ///   has to drop the guard. Give such calls a `wait`.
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
    /// * [`LockError`] if the lock can't be acquired, in which case `function` hasn't run.
    /// * [`LockError::Lost`] or [`LockError::HoldCapReached`] if the lock was lost or held beyond
    ///   `max_hold`, in which case `function` has run to completion. After `max_hold`, the lease is
    ///   still renewed until `function` returns, so no other call starts in the meantime.
    ///
    /// # Panics
    ///
    /// Panics if called from async code, where it would block the runtime. Use [`run`](Self::run)
    /// there, or `spawn_blocking`.
    #[track_caller]
    pub fn blocking_run<T>(self, function: impl FnOnce() -> T) -> Result<T, LockError> {
        let function = || async {
            let value = function();
            // the call checks its lock before each poll, so also once after the function
            tokio::task::yield_now().await;
            value
        };
        block_on("run", self.run(function))
    }

    /// Ignores the manager's `wait` and `max_waiters`. An endless `wait` wouldn't do, because a
    /// call with a `wait` doesn't report an outage until that is over.
    pub(crate) fn without_queue_limits(mut self) -> Self {
        self.options.has_queue_limits = false;
        self
    }

    /// For a job or a leader, which logs the errors of its calls itself.
    pub(crate) fn with_own_log(mut self) -> Self {
        self.site = CallSite::SILENT;
        self.options.has_own_log = true;
        self
    }

    /// Reports an `endless` call as stuck after this time, or after `warn_after` if that is longer.
    pub(crate) fn stuck_after(mut self, time: Duration) -> Self {
        self.options.stuck_after = Some(time);
        self
    }

    /// Returns the error of an invalid key or option, without a request to the backend.
    pub(crate) fn validate(&self) -> Result<(), LockError> {
        self.specs(Mode::Queue).map(drop)
    }

    /// Waits for this manager's background releases and withdrawals of the request's only key.
    pub(crate) async fn await_releases(&self) {
        if let Ok(CallSpecs::One(spec)) = self.specs(Mode::Queue) {
            self.manager.watchdog().await_releases(&spec.record).await;
        }
    }

    fn run_in<F: Future>(
        self,
        mode: Mode,
        work: impl FnOnce() -> F,
    ) -> impl Future<Output = Result<F::Output, LockError>> {
        // Boxing this before the lock is acquired keeps the caller's future small.
        let body = Box::pin(async move { work().await });
        async move {
            let in_background = self.options.in_background;
            let specs = self.specs(mode)?;
            run::run_under(self.manager.watchdog().clone(), specs, body, in_background)
                .await
                .map_err(|error| self.site.report(error))
        }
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
            return Err(self.site.report(spec.self_deadlock(outer.sharing)));
        }
        let acquired = admission::lock_and_admit(self.manager.watchdog(), spec).await;
        self.note_outcome(acquired)
    }

    /// Tells the functions around this request if it hasn't got its guard.
    fn note_outcome(&self, acquired: Result<LockGuard, LockError>) -> Result<LockGuard, LockError> {
        acquired.map_err(|error| nesting::failed(self.site.report(error)))
    }

    pub(super) fn specs(&self, mode: Mode) -> Result<CallSpecs, LockError> {
        self.build_specs(mode)
            .map_err(|error| self.site.report(error))
    }

    pub(super) fn add_once(
        &self,
        specs: CallSpecs,
        call: Arc<OnceCall>,
    ) -> Result<CallSpecs, LockError> {
        let specs = self.manager.with_once(specs, call);
        specs.map_err(|error| self.site.report(error))
    }

    /// The error for options that don't fit together. It names the key as the call would.
    #[cold]
    pub(super) fn misused(&self, mode: Mode, reason: &str) -> LockError {
        match self.specs(mode) {
            Ok(specs) => {
                let spec = specs.first().0.expect("a call has a key");
                self.site.report(spec.misused(reason))
            }
            Err(error) => error,
        }
    }

    fn build_specs(&self, mode: Mode) -> Result<CallSpecs, LockError> {
        let options = AcquireOptions {
            mode,
            ..self.options
        };
        let name = |given: &Key| {
            let key = self.manager.limit_key(given, mode, self.site)?;
            let template = given.label();
            Ok(NamedKey { key, template })
        };
        let name_of = || self.name_of.to_owned().into();
        let invalid =
            |reason: &dyn fmt::Display| LockError::invalid_key(self.template(), mode, reason);
        match &self.keys {
            Keys::One(key) => self.manager.spec_of_one(name(key)?, options, name_of()),
            Keys::Several(keys) if keys.is_empty() => {
                Err(invalid(&"the list of keys is empty; pass at least one key"))
            }
            Keys::Several(keys) if keys.len() > several::MOST_KEYS => Err(invalid(&format_args!(
                "a call can lock at most {} keys; split the work into batches, or lock one \
                 broader key in every function that changes this data",
                several::MOST_KEYS
            ))),
            Keys::Several(keys) => {
                let keys = keys.iter().map(name).collect::<Result<_, _>>()?;
                self.manager.specs_of_several(keys, options, name_of())
            }
        }
    }

    /// The template of the first key.
    pub(super) fn template(&self) -> &'static str {
        match &self.keys {
            Keys::One(key) => key.label(),
            Keys::Several(keys) => keys.first().map_or(NO_TEMPLATE, Key::label),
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
