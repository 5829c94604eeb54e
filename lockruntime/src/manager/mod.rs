//! The lock manager: it acquires locks for calls, and owns the watchdog.

mod builder;
mod current;
mod durability;
mod evict;
mod inspect;
mod lock_request;
mod lookup;
mod migrate;
mod name_sources;
mod naming;
mod once_request;
mod request_fingerprint;
mod resolve;
#[cfg_attr(
    not(feature = "cli"),
    expect(dead_code, reason = "only `lockctl` uses all of it")
)]
pub(crate) mod restore;
mod results;
mod serve;
mod specs;
mod storage;
mod storage_settings;
#[cfg(feature = "transaction")]
pub(crate) mod transaction_request;
mod update;
mod variable;
#[cfg(feature = "transaction")]
mod within_request;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

pub use builder::LockManagerBuilder;
pub use current::InstallError;
pub(crate) use current::manager as current;
#[cfg(any(feature = "actix", feature = "axum"))]
pub(crate) use current::scoped;
pub use durability::Durability;
use lock_request::Keys;
pub use lock_request::LockRequest;
pub use lookup::{FoundResult, ResultLookup};
use naming::Naming;
pub use once_request::{Done, OnceRequest};
pub use request_fingerprint::RequestFingerprint;
pub use resolve::{Resolution, Resolved};
pub use results::Forgotten;
pub use serve::ServeStop;
#[cfg(any(feature = "cli", feature = "dashboard"))]
pub(crate) use specs::LONGEST as LONGEST_TTL;
pub(crate) use specs::NamedKey;
pub use storage::backend_from_url;
#[cfg(feature = "cli")]
pub(crate) use storage::read as read_url;
#[cfg(feature = "transaction")]
pub use within_request::{Claim, Claimed};

use crate::backend::Capabilities;
use crate::call::run_to_end::{self, RunsToEnd};
use crate::call::several;
#[cfg(doc)]
use crate::error::LockError;
use crate::error::{BackendError, ConfigError};
#[cfg(doc)]
use crate::guard::LockGuard;
use crate::health::Health;
use crate::key::IntoKey;
use crate::options::Defaults;
use crate::os::blocking::block_on;
use crate::redact::Redact;
use crate::watchdog::Watchdog;

/// Acquires, renews and releases locks on a backend, and holds the default settings for calls.
///
/// A manager is cheap to clone, and all clones share their state. An annotated function uses its
/// task's manager ([`scope`](Self::scope)), or else the process's default
/// ([`install`](Self::install)).
///
/// A manager with a backend runs one background thread, the *watchdog*, which exits after the last
/// clone and guard are dropped and all locks are released. A normal exit of the process
/// [waits briefly](crate::guide::guarantees#when-the-process-exits) for releases that have begun,
/// but a lock that is still held stays locked until its lease expires. So run a service in
/// [`serve`](Self::serve), and end [a script](crate::guide::recipes#a-script) with a shutdown.
///
/// Locks work on any executor, because the watchdog has its own runtime. Only jobs, `leader`,
/// `transaction`, stored HTTP responses and the idempotency layer's `wait` need a tokio runtime
/// with timers.
///
/// ```
/// use std::time::Duration;
///
/// use lockruntime::{LockError, LockManager, distributed_lock};
///
/// #[distributed_lock(key = "boleto:<id>")]
/// async fn pay(id: u64) -> Result<u64, LockError> {
///     Ok(id)
/// }
///
/// # async fn service() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = LockManager::memory(); // in production: from_env()
/// locks.install()?;
/// pay(42).await?;
/// locks.shutdown(Duration::from_secs(10)).await;
/// assert!(pay(42).await.is_err());
/// # Ok(()) }
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(service()).unwrap();
/// ```
///
/// # Methods by task
///
/// | Task | Methods |
/// |---|---|
/// | Create a manager | [`from_env`], [`from_url`], [`memory`], [`builder`] |
/// | Create one from a Redis client | [`from_client`] |
/// | Create one for `within` only | [`without_storage`] |
/// | Provide it to annotated functions | [`install`], [`scope`] |
/// | Get the one that they would use | [`current`] |
/// | Lock without the attribute | [`lock`], [`lock_all`] |
/// | Run a scheduled job or a leader | `cron`, [`every`], [`leader`] |
/// | See whether a job has run, or run it now | [`job_status`], [`run_job_now`] |
/// | Let locked work finish if its caller is dropped | [`run_to_end`] |
/// | Shut down | [`serve`], [`shutdown`], [`blocking_shutdown`] |
/// | Notice a shutdown | [`is_shutting_down`], [`shutdown_requested`] |
/// | Set up and check the backend | [`migrate`], [`health`], [`server_info`], [`capabilities`] |
/// | Inspect and release locks | [`list`], [`snapshot`], [`evict`] |
/// | Manage stored results | [`result`], [`update_result`], [`forget_result`] |
/// | Settle unknown outcomes | [`list_interrupted`], [`resolve`] |
/// | Manage results in your database | [`result_in`], [`update_result_in`], [`forget_result_in`] |
///
/// [`blocking_shutdown`]: Self::blocking_shutdown
/// [`builder`]: Self::builder
/// [`capabilities`]: Self::capabilities
/// [`current`]: Self::current
/// [`every`]: Self::every
/// [`job_status`]: Self::job_status
/// [`run_job_now`]: Self::run_job_now
/// [`evict`]: Self::evict
/// [`forget_result`]: Self::forget_result
/// [`from_env`]: Self::from_env
/// [`from_url`]: Self::from_url
/// [`health`]: Self::health
/// [`install`]: Self::install
/// [`is_shutting_down`]: Self::is_shutting_down
/// [`leader`]: Self::leader
/// [`list`]: Self::list
/// [`list_interrupted`]: Self::list_interrupted
/// [`lock`]: Self::lock
/// [`lock_all`]: Self::lock_all
/// [`memory`]: Self::memory
/// [`migrate`]: Self::migrate
/// [`resolve`]: Self::resolve
/// [`result`]: Self::result
/// [`run_to_end`]: Self::run_to_end
/// [`scope`]: Self::scope
/// [`serve`]: Self::serve
/// [`server_info`]: Self::server_info
/// [`shutdown`]: Self::shutdown
/// [`shutdown_requested`]: Self::shutdown_requested
/// [`snapshot`]: Self::snapshot
/// [`update_result`]: Self::update_result
/// [`from_client`]: #method.from_client
/// [`without_storage`]: #method.without_storage
/// [`result_in`]: #method.result_in
/// [`update_result_in`]: #method.update_result_in
/// [`forget_result_in`]: #method.forget_result_in
///
/// # Forking
///
/// If your program forks, to start workers or to daemonize, build and install a manager in each
/// process after the fork. A child process can't use an inherited manager:
///
/// * Every call returns an error immediately.
/// * If the process forked inside a locked function, that function is cancelled in the child.
/// * Dropping the manager or its guards in the child doesn't affect the parent.
///
/// Don't run or drop an inherited tokio runtime either, because both processes would use the same
/// sockets.
#[derive(Clone)]
pub struct LockManager {
    inner: Arc<Inner>,
}

struct Inner {
    watchdog: Watchdog,
    defaults: Defaults,
    naming: Naming,
    capabilities: Capabilities,
    has_storage: bool,
    /// The backend is a server, and calls with `"refuse"` check that it keeps their marks.
    #[cfg(feature = "transaction")]
    checks_durability: bool,
    /// The name or number of the database, without anything that may be a password.
    #[cfg(any(feature = "cli", feature = "dashboard"))]
    database: Option<String>,
    redact: Redact,
}

impl LockManager {
    /// Creates a manager whose locks only work within this process, for tests and single-process
    /// programs.
    ///
    /// # Panics
    ///
    /// Panics if the operating system can't start a thread, or if `LOCK_APP` or `LOCK_ENV` contains
    /// an invalid character.
    #[must_use]
    pub fn memory() -> Self {
        let builder = Self::builder().url("memory://");
        builder.durability(Durability::Off).build().expect(
            "failed to build an in-memory lock manager; check LOCK_APP and LOCK_ENV, and that the \
             process can start a thread",
        )
    }

    /// Creates a manager from a [URL](crate::guide::settings#urls), such as
    /// `redis://user:password@host:6379?app=billing&env=prod` or `memory://`.
    ///
    /// Programs only share locks if they have the same backend, database, `app=` and `env=`, so
    /// give the same URL to all that change the same data. Both names are required, except with
    /// `memory://`, and default to `LOCK_APP` and `LOCK_ENV`. The manager connects in the
    /// background, so a wrong address only returns an error at the first call.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the URL is invalid or unsupported, or a name is missing. The message
    /// never contains the password.
    pub fn from_url(url: &str) -> Result<Self, ConfigError> {
        Self::builder().url(url).build()
    }

    /// Creates a manager from the URL in the `LOCK_URL` environment variable.
    ///
    /// The URL is as in [`from_url`](Self::from_url). An empty variable counts as unset.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `LOCK_URL` is missing, invalid or unsupported, or a name is missing.
    pub fn from_env() -> Result<Self, ConfigError> {
        Self::builder().from_env().build()
    }

    /// Returns a builder for a manager with custom settings.
    pub fn builder() -> LockManagerBuilder {
        LockManagerBuilder::default()
    }

    /// Makes this manager the process-wide default.
    ///
    /// ```
    /// use lockruntime::{LockError, LockManager, distributed_lock};
    ///
    /// #[distributed_lock(key = "import")]
    /// async fn import() -> Result<(), LockError> {
    ///     Ok(())
    /// }
    ///
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let locks = LockManager::memory();
    /// // Creating a manager doesn't give it to locked functions.
    /// assert!(matches!(import().await, Err(LockError::NotConfigured { .. })));
    ///
    /// locks.install()?;
    /// import().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// Tests share their process, so a [fixture](crate::testing#testing-a-handler) should ignore
    /// the error: `LockManager::memory().install().ok();`. All tests then share the first manager's
    /// keys and stored results.
    ///
    /// Only a manager for `within` alone, from `without_storage` or `none://`, can be installed
    /// repeatedly, even a new one with the same names and settings. The first remains the default.
    ///
    /// # Errors
    ///
    /// [`InstallError`] if the process already has a default, which stays in place.
    pub fn install(&self) -> Result<(), InstallError> {
        current::install(self.clone())
    }

    /// Returns the manager that an annotated function would use here, or `None` if there is none.
    ///
    /// That is the task's manager, which comes from the innermost [`scope`](Self::scope), job,
    /// leader or `RunToEnd`, or else the process's [default](Self::install). A
    /// `manager` argument only applies to its own attribute, not to the calls inside its function.
    ///
    /// Treat `None` as an error, because a new manager may not share your other functions' locks.
    /// The guide uses it to [lock a `Vec` of keys](crate::guide::frameworks#a-vec-of-keys).
    /// To get the lock that is held instead, call [`lockruntime::current`](crate::current).
    ///
    /// # Examples
    ///
    /// ```
    /// use lockruntime::LockManager;
    ///
    /// # #[tokio::main] async fn main() {
    /// assert!(LockManager::current().is_none());
    /// let locks = LockManager::memory();
    /// assert!(locks.scope(async { LockManager::current() }).await.is_some());
    /// # }
    /// ```
    #[must_use]
    pub fn current() -> Option<Self> {
        current::manager()
    }

    /// Runs `future` with this manager, which annotated functions inside it use instead of the
    /// process's default.
    ///
    /// Spawned tasks don't inherit the manager, so wrap them in `scope` too. If a locked function
    /// does that, its task can still acquire locks during a [shutdown](crate::guide::cancellation#shutting-down-a-service), for
    /// as long as the function runs, and its [effects](crate::start_effect) belong to that function.
    ///
    /// Dropping the returned future drops `future`. To protect a function with `once` from that,
    /// use [`run_to_end`](Self::run_to_end).
    ///
    /// # Examples
    ///
    /// ```
    /// use lockruntime::{LockError, distributed_lock};
    ///
    /// #[distributed_lock(key = "report:<id>", wait = "5s")]
    /// async fn refresh_report(id: u64) -> Result<(), LockError> {
    ///     Ok(())
    /// }
    ///
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let locks = lockruntime::LockManager::memory();
    /// locks.scope(refresh_report(1)).await?;
    ///
    /// // A spawned task needs its own scope.
    /// tokio::spawn(locks.scope(refresh_report(2))).await??;
    /// # Ok(()) }
    /// ```
    pub fn scope<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        current::scope(self.clone(), future)
    }

    /// Like [`scope`](Self::scope), but lets `future` finish once it has a lock, even if you drop
    /// the returned future. The `web::RunToEnd` layer does the same for HTTP handlers.
    ///
    /// If you drop the returned future before it has acquired a lock, `future` is dropped, and
    /// its calls leave their queues. If you drop it later, all of `future` keeps running in a new
    /// task, or in a new thread outside tokio, and its output is discarded. It keeps this manager
    /// and its tracing span, but loses other task-local values. A
    /// [shutdown](crate::guide::cancellation#shutting-down-a-service) waits for it, and cancels it at the same deadline as
    /// other functions.
    ///
    /// **Put it around the outermost locked call.** Inside a locked function, it doesn't keep that
    /// function's lock. If that function is dropped, `future` can fail midway, and a retry repeats
    /// its work.
    ///
    /// Put timeouts around this call. Inside `future`, a timeout, `select!` or `try_join` still
    /// drops the function, so await concurrent calls with `join!` or `join_all`.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use lockruntime::{LockError, LockManager, distributed_lock};
    ///
    /// #[distributed_lock(key = "boleto:<id>", once = "forever", on_interrupted = "refuse")]
    /// async fn pay(id: u64) -> Result<u64, LockError> {
    ///     lockruntime::start_effect();
    ///     tokio::time::sleep(Duration::from_millis(50)).await; // the bank
    ///     Ok(id)
    /// }
    ///
    /// # #[tokio::main] async fn main() -> Result<(), LockError> {
    /// let locks = LockManager::memory();
    /// let payment = locks.run_to_end(pay(42));
    /// let impatient = tokio::time::timeout(Duration::from_millis(10), payment).await;
    /// # drop(impatient);
    /// // the payment continues, and this call gets its result
    /// assert_eq!(locks.run_to_end(pay(42)).await?, 42);
    /// # Ok(()) }
    /// ```
    pub fn run_to_end<F: Future + Send + 'static>(
        &self,
        future: F,
    ) -> impl Future<Output = F::Output> + Send + use<F> {
        let future = crate::telemetry::in_current_span(self.scope(future));
        RunsToEnd::new(future, self.watchdog(), run_to_end::spawn)
    }

    /// Creates a request to lock `key` without the attribute, for example to get a guard.
    ///
    /// Build the key with [`key!`](crate::key!), which gives the same key as the attribute, or pass
    /// a literal without placeholders. [`IntoKey`] lists the other forms.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use lockruntime::key;
    ///
    /// # async fn refresh_report(_: &str, _: u64) -> std::io::Result<()> { Ok(()) }
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let locks = lockruntime::LockManager::memory();
    /// # let tenant = "acme";
    /// # let id = 42;
    /// locks
    ///     .lock(key!("report:<tenant>:<id>"))
    ///     .wait(Duration::from_secs(5))
    ///     .run(|| refresh_report(tenant, id))
    ///     .await??;
    /// # Ok(()) }
    /// ```
    #[track_caller]
    pub fn lock(&self, key: impl IntoKey) -> LockRequest<'_> {
        LockRequest::new(self, Keys::One(key.into_key()))
    }

    /// Creates a request to lock several keys, either all or none.
    ///
    /// The keys are acquired one at a time, so the call holds the earlier keys while it waits for a
    /// later one. If it loses one meanwhile, it returns [`LockError::Lost`]. `wait` limits the
    /// total time.
    ///
    /// Every process acquires keys in the same order, so two `lock_all` calls can't deadlock each
    /// other. [Nested calls still can](crate::guide::guarantees#several-keys).
    ///
    /// Each key has its own fencing token; see [`HeldLock::each`](crate::HeldLock::each). Duplicate
    /// keys are locked once. With no keys, or more than 10,000, the call returns
    /// [`LockError::InvalidKey`] immediately.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use lockruntime::key;
    ///
    /// # async fn refresh_reports(_: &[u64]) -> std::io::Result<()> { Ok(()) }
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let locks = lockruntime::LockManager::memory();
    /// let ids = [7, 3];
    /// locks
    ///     .lock_all(ids.iter().map(|id| key!("report:<id>")))
    ///     .wait(Duration::from_secs(5))
    ///     .run(|| refresh_reports(&ids))
    ///     .await??;
    /// # Ok(()) }
    /// ```
    #[track_caller]
    pub fn lock_all(&self, keys: impl IntoIterator<Item = impl IntoKey>) -> LockRequest<'_> {
        let keys = keys.into_iter().take(several::MOST_KEYS + 1);
        LockRequest::new(self, Keys::Several(keys.map(IntoKey::into_key).collect()))
    }

    /// Checks whether the backend can grant locks.
    ///
    /// This acquires, renews and releases a lock on a test key. The manager also runs the read-only
    /// checks when it first connects, and logs each finding once.
    ///
    /// A readiness probe should only fail for [fatal](crate::Finding::is_fatal) findings. Plain
    /// locks still work with the others, such as an eviction policy, so alert on those instead.
    ///
    /// With this check in your probe, an outage of the backend makes all instances unready. If
    /// their other routes should keep serving, only check
    /// [`is_shutting_down`](Self::is_shutting_down). On a cluster, one dead master makes this an
    /// error on all instances, so let the probe's failure threshold outlast a failover.
    ///
    /// **This doesn't check [durability](crate::guide::redis#durability)**, so it can pass while all
    /// calls with `on_interrupted = "refuse"` fail. Run `lockctl doctor` before you deploy those.
    /// It does report that they have stopped because
    /// [Redis has lost its data](crate::guide::recovery#redis-has-lost-its-data), which isn't fatal.
    ///
    /// ```
    /// use lockruntime::{Finding, LockManager};
    ///
    /// async fn is_ready(locks: &LockManager) -> bool {
    ///     if locks.is_shutting_down() {
    ///         return false;
    ///     }
    ///     let health = locks.health().await;
    ///     health.is_ok_and(|health| !health.findings.iter().any(Finding::is_fatal))
    /// }
    /// # let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    /// # assert!(runtime.block_on(is_ready(&LockManager::memory())));
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the check still runs to completion.
    ///
    /// # Errors
    ///
    /// [`BackendError`] if the backend is unreachable, or authentication fails.
    pub async fn health(&self) -> Result<Health, BackendError> {
        self.inner.watchdog.call(|backend| backend.health()).await
    }

    /// Returns the features that this manager's backend supports.
    #[must_use]
    pub fn capabilities(&self) -> Capabilities {
        self.inner.capabilities
    }

    /// Shuts this manager down within `budget`. In a service, use [`serve`](Self::serve), which
    /// drains the server's requests first and then calls this.
    ///
    /// * New and waiting calls return [`LockError::ShuttingDown`] immediately. A running function
    ///   can still acquire the other locks that it needs, and so can a future in
    ///   [`run_to_end`](Self::run_to_end) after a function with `once` has started in it, or under
    ///   `serve`, after it has acquired any lock. A batch job therefore has to check
    ///   [`is_shutting_down`](Self::is_shutting_down) itself.
    /// * Functions that hold a lock can run until one second of the budget is left, or for 80% of a
    ///   budget below 5 s. Then they are cancelled, their locks are released, and their calls
    ///   return [`LockError::Lost`].
    /// * A [`LockGuard`] can't be cancelled. Its [`lost`](LockGuard::lost) completes, and its key
    ///   stays locked until you drop it or the lease expires. Likewise, a synchronous function
    ///   keeps its key until it returns or the lease expires.
    ///
    /// This returns when the manager has no work left or the budget runs out, even if the backend
    /// doesn't reply. If an acquire request has had no reply, its work lasts until that request has
    /// expired, which takes up to 5 s. It logs a warning if the backend hasn't confirmed a result
    /// of `once` by then, or unless the budget is zero, any other release.
    ///
    /// You can call it more than once. Each call waits for at most its own `budget`, and the
    /// earliest deadline applies to running functions.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future doesn't stop the shutdown.
    pub async fn shutdown(&self, budget: Duration) {
        self.inner.watchdog.shutdown(budget).await;
        if let Some(loss) = self.describe_unconfirmed_releases(budget) {
            crate::telemetry::advise(&format!(
                "the shutdown budget of {budget:?} ran out before all locked work had finished \
                 and released its locks: {loss}"
            ));
        }
    }

    /// Says what an exit would lose after a shutdown with this budget, and what to check.
    fn describe_unconfirmed_releases(&self, budget: Duration) -> Option<String> {
        let (releases, results) = self.inner.watchdog.count_unconfirmed_releases();
        let consequence = if results > 0 {
            format!(
                "{results} result(s) of `once` may be lost, so a retry may run again or be refused"
            )
        } else if releases > 0 && !budget.is_zero() {
            format!("{releases} key(s) may stay locked until their leases expire")
        } else {
            return None;
        };
        Some(format!(
            "if the process exits now, {consequence}; check the backend and that no sidecar stops \
             before this process, or raise the budget"
        ))
    }

    /// Shuts this manager down within `budget`, and blocks this thread meanwhile. This is the
    /// synchronous version of [`shutdown`](Self::shutdown).
    ///
    /// The exit of a process waits at most one second for its releases. Call this at the end of
    /// [a script](crate::guide::recipes#a-script), so that its last release or result of `once`
    /// also outlasts a failover.
    ///
    /// Stop the threads that hold locks first. A shutdown can't cancel a guard or a synchronous
    /// function, so it would use up its budget, and leave their keys locked.
    ///
    /// ```
    /// # fn main() -> Result<(), lockruntime::LockError> {
    /// let locks = lockruntime::LockManager::memory();
    /// let outcome = locks.lock("job:report").blocking_run(|| println!("writing the report"));
    /// // This comes before any `?`, so that it also follows an error.
    /// locks.blocking_shutdown(std::time::Duration::from_secs(30));
    /// outcome
    /// # }
    /// ```
    ///
    /// # Panics
    ///
    /// Panics if called from async code, where it would block the runtime. The shutdown then
    /// doesn't start.
    #[track_caller]
    pub fn blocking_shutdown(&self, budget: Duration) {
        block_on("shutdown", self.shutdown(budget));
    }

    /// Whether [`serve`](Self::serve) has received its signal, or [`shutdown`](Self::shutdown) has
    /// started. It stays `true` afterwards.
    ///
    /// A running function still gets its inner locks during a shutdown, so a batch job would keep
    /// starting payments until it is stopped in the middle of one. Check this before each item, let
    /// the started items finish, and return an `Err`, because `once` would store an `Ok` as if the
    /// job were complete. A job in [`every`](Self::every) checks
    /// [`JobRun::should_stop`](crate::JobRun::should_stop) instead.
    #[must_use]
    pub fn is_shutting_down(&self) -> bool {
        self.inner.watchdog.drain().has_started()
    }

    /// Whether neither has a storage, and a call would do the same with both. Two hooks can't be compared, so they count as different.
    fn is_interchangeable(&self, other: &Self) -> bool {
        let (one, other) = (&*self.inner, &*other.inner);
        let (observer, others) = (one.watchdog.observer(), other.watchdog.observer());
        let has_same_hook = match (&observer.hook, &others.hook) {
            (Some(hook), Some(other)) => Arc::ptr_eq(hook, other),
            (hook, other) => hook.is_none() && other.is_none(),
        };
        !one.has_storage
            && !other.has_storage
            && has_same_hook
            && one.naming.prefix() == other.naming.prefix()
            && one.defaults.matches(&other.defaults)
            && one.redact == other.redact
    }

    /// The start of every key, which has the names of the application and the environment.
    pub(crate) fn key_prefix(&self) -> &str {
        self.inner.naming.prefix()
    }

    pub(crate) fn host_name(&self) -> &str {
        &self.inner.naming.host_name
    }

    pub(crate) fn default_lease(&self) -> Duration {
        self.inner.defaults.lease
    }

    pub(crate) fn has_backend(&self) -> bool {
        self.inner.has_storage
    }

    pub(crate) fn key_limit(&self) -> usize {
        self.inner.defaults.key_limit
    }

    pub(crate) fn redaction(&self) -> Redact {
        self.inner.redact
    }

    /// Whether this process was forked after the manager was built.
    pub(crate) fn is_inherited(&self) -> bool {
        self.inner.watchdog.is_inherited()
    }

    pub(crate) fn watchdog(&self) -> &Watchdog {
        &self.inner.watchdog
    }
}

impl fmt::Debug for LockManager {
    /// Shows the prefix of the manager's keys, which contains the names of the application and the environment.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = self.inner.naming.prefix();
        f.debug_tuple("LockManager").field(&prefix).finish()
    }
}
