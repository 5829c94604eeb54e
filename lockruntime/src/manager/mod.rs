//! The lock manager: it acquires locks for calls, and owns the watchdog.

mod builder;
mod current;
mod evict;
mod inspect;
mod lock_request;
mod migrate;
mod naming;
mod once_request;
mod results;
mod serve;
mod specs;
#[cfg(feature = "sqlx-0_9")]
mod sqlx_methods;
mod storage;
mod storage_settings;
#[cfg(feature = "transaction")]
pub(crate) mod transaction_request;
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
use lock_request::Keys;
pub use lock_request::LockRequest;
use naming::Naming;
pub use once_request::{Done, OnceRequest};
pub use serve::ServeStop;
pub(crate) use specs::NamedKey;
pub use storage::backend_from_url;
#[cfg(feature = "transaction")]
pub use within_request::{Claim, Claimed};

use crate::backend::Capabilities;
use crate::call::run_to_end::{self, Protects, RunsToEnd};
use crate::call::several;
#[cfg(doc)]
use crate::error::LockError;
use crate::error::{BackendError, ConfigError};
#[cfg(doc)]
use crate::guard::LockGuard;
use crate::health::Health;
use crate::options::Defaults;
use crate::redact::Redact;
use crate::watchdog::Watchdog;

/// Acquires locks, renews them, and releases them. A manager has default settings for all calls, and a backend that stores the locks.
///
/// Cheap to clone; all clones are the same manager. An annotated function uses the manager of its task ([`scope`](Self::scope)). If the
/// task has no manager, the function uses the default manager of the process ([`install`](Self::install)).
///
/// A manager with a storage has one thread. The thread ends when the last clone and the last guard are dropped and all locks are released. Before your
/// process exits, call [`shutdown`](Self::shutdown), or run your server in [`serve`](Self::serve).
/// Otherwise locks that are still held stay locked until their leases end.
///
/// If your program forks, into workers or into the background, build and install the manager after the fork, in each process. A forked
/// process can't use a manager that it inherited:
///
/// * Every call returns an error at once.
/// * If the process forked inside a locked function, the function is stopped in the new process.
/// * Dropping the manager or its guards in the new process doesn't affect the original process.
///
/// Don't run or drop an inherited tokio runtime either: both processes would use the same sockets.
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
/// let locks = LockManager::from_url("memory://")?; // in production: from_env()
/// locks.install()?;
/// pay(42).await?;
/// locks.shutdown(Duration::from_secs(5)).await;
/// assert!(pay(42).await.is_err());
/// # Ok(()) }
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(service()).unwrap();
/// ```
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
    redact: Redact,
}

impl LockManager {
    /// Creates a manager whose locks only work within this process, for tests and single-process programs.
    ///
    /// # Panics
    ///
    /// If the operating system can't start a thread, or if `LOCK_APP` or `LOCK_ENV` has a character that isn't allowed.
    #[must_use]
    pub fn memory() -> Self {
        Self::builder().url("memory://").build().expect(
            "failed to build an in-memory lock manager; check LOCK_APP and LOCK_ENV, and that the \
             process can start a thread",
        )
    }

    /// A manager for a URL: `memory://`, `redis://user:password@host:port/db`, `rediss://` or `redis+unix:///path?db=0`, or one of the
    /// other [URLs](crate::guide::settings#urls). If several systems share a Redis, add `app=` and `env=` to the query. Without these
    /// parameters, `LOCK_APP` and `LOCK_ENV` apply. The manager connects in the background, so you only notice a wrong address at the first call.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the URL can't be used. The message never contains the password.
    pub fn from_url(url: &str) -> Result<Self, ConfigError> {
        Self::builder().url(url).build()
    }

    /// A manager for the URL in the environment variable `LOCK_URL`. If the URL has no `app` or `env`, `LOCK_APP` and `LOCK_ENV` are used.
    /// An empty variable counts as not set.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `LOCK_URL` is missing or can't be used.
    pub fn from_env() -> Result<Self, ConfigError> {
        Self::builder().from_env().build()
    }

    /// Builds a manager with your own settings.
    pub fn builder() -> LockManagerBuilder {
        LockManagerBuilder::default()
    }

    /// Makes this manager the default of the process.
    ///
    /// A manager without a storage can be installed again, also as a new manager with the same names and settings. So each of your tests can
    /// run your start-up code. The first manager stays the default.
    ///
    /// # Errors
    ///
    /// [`InstallError`] if the process already has another default. The existing default doesn't change.
    pub fn install(&self) -> Result<(), InstallError> {
        current::install(self.clone())
    }

    /// Runs `future`. Inside `future`, annotated functions use this manager instead of the process's default. Spawned tasks don't inherit
    /// this manager.
    ///
    /// A locked function that spawns a task can wrap it in this method. While the function runs, the task then gets its locks in a
    /// [shutdown](crate::guide::shutdown) too.
    ///
    /// Dropping the returned future drops `future`.
    pub fn scope<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        current::scope(self.clone(), future)
    }

    /// Runs `future` like [`scope`](Self::scope), and doesn't let a function with `once` inside it be dropped half-way. For HTTP handlers,
    /// the layer `web::RunToEnd` does the same.
    ///
    /// If you drop the returned future before such a function has begun, `future` is dropped, and its calls leave their queues. If you drop
    /// it later, the whole of `future` runs on in a new task, or in a new thread outside of tokio. Its output is dropped. It keeps this
    /// manager and its tracing span, and loses other task-local values. [`shutdown`](Self::shutdown) waits for it, and stops it together
    /// with the other functions.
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
    /// #[distributed_lock(key = "boleto:<id>", once = "24h")]
    /// async fn pay(id: u64) -> Result<u64, LockError> {
    ///     tokio::time::sleep(Duration::from_millis(50)).await; // the bank
    ///     Ok(id)
    /// }
    ///
    /// # #[tokio::main] async fn main() -> Result<(), LockError> {
    /// let locks = LockManager::memory();
    /// let impatient = tokio::time::timeout(Duration::from_millis(10), locks.run_to_end(pay(42))).await;
    /// # drop(impatient);
    /// // the payment goes on, and this call gets its result
    /// assert_eq!(locks.run_to_end(pay(42)).await?, 42);
    /// # Ok(()) }
    /// ```
    pub fn run_to_end<F: Future + Send + 'static>(
        &self,
        future: F,
    ) -> impl Future<Output = F::Output> + Send + use<F> {
        let future = crate::telemetry::in_current_span(self.scope(future));
        RunsToEnd::new(future, self.watchdog(), Protects::Once, run_to_end::spawn)
    }

    /// Creates a request for the lock of this key. Use this method instead of the attribute, for example if you need a guard. Nothing is
    /// locked until you await [`acquire`](LockRequest::acquire), [`run`](LockRequest::run) or one of their variants.
    ///
    /// For the key of an annotated function, pass `&key!("boleto:<id>")`. `format!` gives another key if a value contains a `:`.
    pub fn lock<'a>(&'a self, key: &'a str) -> LockRequest<'a> {
        LockRequest::new(self, Keys::One(key))
    }

    /// Creates a request for the locks of several keys: all of them or none. `wait` limits the time for all keys together. The keys are
    /// locked in the same order in all processes, so two `lock_all` calls can't block each other forever. Nested calls can still deadlock:
    /// one function holds A and then locks B, while another function holds B and then locks A. Set `wait` in that case.
    ///
    /// Each key has its own fencing token, see [`HeldLock::each`](crate::HeldLock::each). A key that is given twice is locked once. Without
    /// any key, or with more than 10,000, the call returns [`LockError::InvalidKey`] at once.
    ///
    /// The keys are locked one after the other. While the call waits for a key, it already holds the earlier keys.
    ///
    /// ```
    /// # async fn body() -> Result<(), lockruntime::LockError> {
    /// let locks = lockruntime::LockManager::memory();
    /// let guard = locks.lock_all(["account:7", "account:3"]).acquire().await?;
    /// for lock in guard.each() {
    ///     println!("{} with token {}", lock.key(), lock.fencing_token());
    /// }
    /// guard.release().await?;
    /// # Ok(()) }
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(body()).unwrap();
    /// ```
    pub fn lock_all<'a>(&'a self, keys: impl IntoIterator<Item = &'a str>) -> LockRequest<'a> {
        LockRequest::new(
            self,
            Keys::Several(keys.into_iter().take(several::MOST_KEYS + 1).collect()),
        )
    }

    /// Checks whether the storage can hold locks, and whether it will keep them. It acquires, renews and releases a lock on a key of its own.
    /// When the manager first connects, it runs the checks that only read, and logs each finding once.
    ///
    /// A readiness probe should only fail for [fatal](crate::Finding::is_fatal) findings. Locks
    /// still work with the others, such as an eviction policy, so alert on those instead.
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
    /// If you drop the future, the check still runs to its end.
    ///
    /// # Errors
    ///
    /// [`BackendError`] if the storage can't be reached, or refuses the user or password.
    pub async fn health(&self) -> Result<Health, BackendError> {
        self.inner.watchdog.call(|backend| backend.health()).await
    }

    /// What this manager's backend can do.
    #[must_use]
    pub fn capabilities(&self) -> Capabilities {
        self.inner.capabilities
    }

    /// Ends this manager's work within `budget`. In a service, use [`serve`](Self::serve), which
    /// drains the server's requests first and then calls this.
    ///
    /// * New calls are refused, and waiting calls end at once. All these calls return [`LockError::ShuttingDown`]. A running function
    ///   can still take the other locks that it needs, and so can the rest of a future in [`run_to_end`](Self::run_to_end).
    ///   A batch job therefore has to check [`is_shutting_down`](Self::is_shutting_down) itself.
    /// * Functions that hold a lock can run until one second of the budget is left. If the budget is less than 5 s, the functions get 80 %
    ///   of the budget. Then the functions are stopped, and their calls return [`LockError::Lost`].
    /// * The locks of all these functions are released. A [`LockGuard`] can't be stopped: its [`lost`](LockGuard::lost) completes, and its
    ///   key stays locked until you drop the guard or the lease ends. A function that isn't async can't be stopped either. Its key stays
    ///   locked until the function returns or the lease ends.
    ///
    /// `shutdown` returns when the manager has no work left. It returns at the latest when the budget is over, even if the storage doesn't
    /// reply.
    ///
    /// You can call `shutdown` more than once. Each call waits for at most its own `budget`.
    /// Each also sets a deadline for running functions, and the earliest deadline applies.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future doesn't stop the shutdown.
    pub async fn shutdown(&self, budget: Duration) {
        self.inner.watchdog.shutdown(budget).await;
    }

    /// Whether [`serve`](Self::serve) has received its signal, or [`shutdown`](Self::shutdown) has
    /// started. It stays `true` afterwards.
    ///
    /// A running function still gets its inner locks during a shutdown, so a batch job would keep
    /// starting payments until it is stopped in the middle of one. Check this before each item, let
    /// the started items finish, and return an `Err`, because `once` would store an `Ok` as if the
    /// job were complete. The guide has [an example](crate::guide::background#batch-jobs).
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
