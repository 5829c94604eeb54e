//! Builds a manager, and checks its settings.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::name_sources::{APP, ENVIRONMENT, Given};
use super::naming::Naming;
use super::storage::{NO_STORAGE, Opened, Storage};
use super::variable::set;
use crate::backend::Backend;
use crate::error::ConfigError;
use crate::manager::{Durability, Inner, LockManager};
use crate::net::lock_url::slipped;
use crate::options::{Defaults, LONGEST_LEASE, SHORTEST_LEASE};
use crate::redact::Redact;
use crate::telemetry::{self, Event, Hook, Observer};
use crate::timing::LONGEST_PRESENCE;
use crate::watchdog::{DurabilityCheck, Settings, Watchdog};

/// Starts a watchdog.
type Start = fn(Arc<dyn Backend>, Settings) -> std::io::Result<Watchdog>;

/// Configures and builds a [`LockManager`]. It needs a backend or its URL, and unless its locks
/// stay in this process, the names [`app`] and [`environment`].
///
/// ```
/// use std::time::Duration;
///
/// let locks = lockruntime::LockManager::builder()
///     .url("memory://")
///     .app("payments")
///     .environment("staging")
///     .wait(Duration::from_secs(5))
///     .build()?;
/// # Ok::<(), lockruntime::ConfigError>(())
/// ```
///
/// # Methods by task
///
/// | Task | Methods |
/// |---|---|
/// | Choose a backend | [`url`], [`from_env`], [`backend`] |
/// | Reuse a Redis client's settings | [`client`] |
/// | Rotate passwords and tokens | [`credentials`] |
/// | Authenticate to Sentinel | [`sentinel_credentials`] |
/// | Set TLS certificates | [`tls`] |
/// | Wait for replication | [`confirm_replicas`] |
/// | Say what the backend promises to payments | [`durability`] |
/// | Name the read replicas of PostgreSQL | [`never_promoted`] |
/// | Namespace and shorten keys | [`app`], [`environment`], [`key_limit`] |
/// | Set defaults for calls | [`lease`], [`wait`], [`max_waiters`] |
/// | Tune timeouts | [`heartbeat`], [`presence_timeout`], [`claim_timeout`], [`release_timeout`] |
/// | Tune Redis connections | [`direct`] |
/// | Cache prepared statements | [`cache_statements`] |
/// | Monitor locks | [`on_event`], [`warn_after`], [`warn_queue`], [`redact`] |
/// | Run in a plugin or a sandbox | [`wait_at_exit`] |
/// | Create the manager | [`build`] |
///
/// [`app`]: Self::app
/// [`backend`]: Self::backend
/// [`build`]: Self::build
/// [`claim_timeout`]: Self::claim_timeout
/// [`confirm_replicas`]: Self::confirm_replicas
/// [`credentials`]: Self::credentials
/// [`direct`]: Self::direct
/// [`durability`]: Self::durability
/// [`environment`]: Self::environment
/// [`from_env`]: Self::from_env
/// [`heartbeat`]: Self::heartbeat
/// [`key_limit`]: Self::key_limit
/// [`lease`]: Self::lease
/// [`max_waiters`]: Self::max_waiters
/// [`never_promoted`]: Self::never_promoted
/// [`on_event`]: Self::on_event
/// [`presence_timeout`]: Self::presence_timeout
/// [`redact`]: Self::redact
/// [`release_timeout`]: Self::release_timeout
/// [`url`]: Self::url
/// [`wait`]: Self::wait
/// [`wait_at_exit`]: Self::wait_at_exit
/// [`warn_after`]: Self::warn_after
/// [`warn_queue`]: Self::warn_queue
/// [`client`]: #method.client
/// [`sentinel_credentials`]: #method.sentinel_credentials
/// [`tls`]: #method.tls
/// [`cache_statements`]: #method.cache_statements
#[derive(Default)]
#[must_use = "a builder does nothing until you call `build`"]
pub struct LockManagerBuilder {
    pub(super) storage: Storage,
    app: Option<String>,
    environment: Option<String>,
    overrides_names: bool,
    defaults: Defaults,
    hook: Option<Hook>,
    redact: Redact,
    direct: Option<bool>,
    wait_at_exit: Option<bool>,
    durability: Durability,
}

impl fmt::Debug for LockManagerBuilder {
    /// Omits the URL, because it may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockManagerBuilder")
            .field("backend", &self.storage.backend)
            .field("app", &self.app)
            .field("environment", &self.environment)
            .field("defaults", &self.defaults)
            .finish_non_exhaustive()
    }
}

impl LockManagerBuilder {
    /// Sets the application name, which is part of every key.
    ///
    /// All programs that share locks must use the same name. It can contain letters, digits, `.`,
    /// `_` and `-`. Defaults to the URL's `app` parameter or `LOCK_APP`. This method overrides
    /// `LOCK_APP`, so that a library can have its own name. [`build`](Self::build) fails without a
    /// name, or if the URL has another one, unless the locks stay in this process.
    pub fn app(mut self, app: &str) -> Self {
        self.app = set(app);
        self
    }

    /// Sets the environment name, which is part of every key.
    ///
    /// Give each environment its own, or production can replay a result of staging. It can contain
    /// the same characters as [`app`](Self::app), and is required like that name. Defaults to the
    /// URL's `env` parameter or `LOCK_ENV`. If several of the three have a name, they must agree.
    pub fn environment(mut self, environment: &str) -> Self {
        self.environment = set(environment);
        self
    }

    /// Lets this builder's names win over those of the URL and the variables.
    #[cfg(any(feature = "cli", feature = "transaction"))]
    pub(crate) fn override_names(mut self) -> Self {
        self.overrides_names = true;
        self
    }

    /// Sets the default lease, which is how long a lock can outlive a crashed process.
    ///
    /// It must be between 100 ms and 24 h (60 s on a quorum). Defaults to 30 s.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.defaults.lease = lease;
        self
    }

    /// Sets the timeout for calls in queue mode that have no `wait` of their own. Unlimited by
    /// default.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.defaults.wait = Some(wait);
        self
    }

    /// Rejects a call if this many callers are already waiting for its key. Unlimited by default.
    ///
    /// A call can override this with its own [`max_waiters`](crate::LockRequest::max_waiters).
    pub fn max_waiters(mut self, most: u32) -> Self {
        self.defaults.max_waiters = Some(most);
        self
    }

    /// Sets the heartbeat interval. It must be at least 20 ms, and defaults to 500 ms.
    ///
    /// A heartbeat tells the backend that this process is still waiting for a key. If a waiting
    /// call has a short lease, the interval is capped at 40% of that lease.
    ///
    /// The backend notifies a waiting call when it gets the lock. If that message is lost, the call
    /// finds out at the next heartbeat.
    pub fn heartbeat(mut self, heartbeat: Duration) -> Self {
        self.defaults.timing.heartbeat = heartbeat;
        self
    }

    /// Sets how long a waiting call keeps its place in the queue without a heartbeat.
    ///
    /// It must be between 100 ms and 60 s, and defaults to 2 s. A value below four
    /// [`heartbeat`](Self::heartbeat) intervals is raised to four intervals.
    ///
    /// See [how a waiter can lose its place](crate::guide::guarantees#the-queue), and
    /// [how long a dead one delays the others](crate::guide::settings#time-limits).
    pub fn presence_timeout(mut self, timeout: Duration) -> Self {
        self.defaults.timing.presence_timeout = timeout;
        self
    }

    /// Sets how soon a waiting call must be polled after it is granted the lock.
    ///
    /// It must be at least 100 ms, and defaults to 2 s. If the runtime is blocked for longer, the
    /// lock goes to the next caller, the blocked call rejoins the queue, and that runtime's other
    /// waiters get [less time](crate::guide::settings#time-limits). This doesn't limit how long your
    /// function runs.
    pub fn claim_timeout(mut self, timeout: Duration) -> Self {
        self.defaults.timing.claim_timeout = timeout;
        self
    }

    /// Sets how long a call waits for its release to be confirmed. Defaults to 1 s, and is raised
    /// to at least four round trips on a slow network. The value that you set also limits
    /// [the wait at the process's exit](crate::guide::guarantees#when-the-process-exits).
    ///
    /// A call with a shorter `wait`, or in reject or skip mode, also waits this long for the
    /// backend's first reply, but at least 1 s. While large `once` results keep arriving, it waits
    /// for up to a lease longer.
    pub fn release_timeout(mut self, timeout: Duration) -> Self {
        self.defaults.timing.release_timeout = timeout;
        self
    }

    /// Sets whether [the process's exit](crate::guide::guarantees#when-the-process-exits) waits
    /// for this manager's releases. Defaults to `true`.
    ///
    /// That wait runs in an exit handler of the C library, which can hang or crash a process that
    /// you don't fully control. So set `false` on every manager in a plugin, a Python extension, a
    /// seccomp sandbox, or a program whose threads fork. The manager then registers no exit
    /// handler, so await your releases or a shutdown: a lock that you drop just before the exit can
    /// stay locked for its lease. This manager's running calls and lost locks still keep the exit
    /// from waiting for other managers.
    ///
    /// # Plugins and forks
    ///
    /// - The blocking methods also work in your own exit handler, but build the manager before the
    ///   exit.
    /// - Release before `exec`, `_exit` and `daemon`, because they always skip the exit's wait, as
    ///   does a worker of Python's `multiprocessing`. A guard that you have only dropped can keep
    ///   its key for the lease, so a daemon would lock itself out.
    /// - Never unload a library that has built a manager, because the manager's thread would run on
    ///   without its code, and crash the process. On Linux, link the library with
    ///   `-Wl,-z,nodelete`.
    ///
    /// # Python extensions
    ///
    /// - Release the GIL around every blocking call, or it can hang when a holder needs the GIL.
    /// - **Never call Python from `on_event` or your logger.** They can run on the thread that
    ///   renews leases, so you lose your locks while it waits for the GIL. Send each event through
    ///   a channel to another thread. Call `blocking_shutdown` in Python's `atexit`, and then empty
    ///   that channel, so that the last releases are reported while the interpreter still runs.
    pub fn wait_at_exit(mut self, waits: bool) -> Self {
        self.wait_at_exit = Some(waits);
        self
    }

    /// Says what the backend promises to calls with `"refuse"`, and so what the manager checks
    /// before such a call starts. Defaults to [`Durability::Checked`].
    ///
    /// ```no_run
    /// use lockruntime::{Durability, LockManager};
    ///
    /// let locks = LockManager::builder().from_env().durability(Durability::Provider).build()?;
    /// # Ok::<(), lockruntime::ConfigError>(())
    /// ```
    pub fn durability(mut self, durability: Durability) -> Self {
        self.storage.is_fsync_stated = durability == Durability::AppendfsyncAlways;
        self.durability = durability;
        self
    }

    /// Sets the maximum key length in bytes, after escaping. It must be at least 128, and defaults
    /// to 512.
    ///
    /// Longer keys are shortened to a prefix and a hash. All programs that share locks must use the
    /// same limit, or a long key maps to different locks.
    pub fn key_limit(mut self, limit: usize) -> Self {
        self.defaults.key_limit = limit;
        self
    }

    /// Calls `hook` for each event of this manager's locks, for applications that use neither
    /// `tracing` nor `metrics`.
    ///
    /// The hook runs in the caller's task, or on the thread that renews all locks of this manager,
    /// so it must be quick and must not block. **While it blocks that thread, no lease is renewed,
    /// so you can lose your locks.** If it would wait for anything, such as a mutex, a full pipe or
    /// Python's GIL, send the event to another thread instead, through a channel that never blocks
    /// its sender. The same goes for your logger.
    ///
    /// A panic in the hook doesn't affect locks. The hook is no longer called once
    /// [the process's exit](crate::guide::guarantees#when-the-process-exits) has begun to wait.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use std::sync::atomic::{AtomicU64, Ordering};
    ///
    /// use lockruntime::{Event, LockManager};
    ///
    /// let lost = Arc::new(AtomicU64::new(0));
    /// let counted = Arc::clone(&lost);
    /// let locks = LockManager::builder()
    ///     .url("memory://")
    ///     .on_event(move |event| {
    ///         if let Event::Lost { lock, .. } = event {
    ///             eprintln!("lost {:?} of {}", lock.key, lock.template);
    ///             counted.fetch_add(1, Ordering::Relaxed);
    ///         }
    ///     })
    ///     .build()?;
    /// # Ok::<(), lockruntime::ConfigError>(())
    /// ```
    pub fn on_event(mut self, hook: impl Fn(&Event<'_>) + Send + Sync + 'static) -> Self {
        self.hook = Some(Arc::new(hook));
        self
    }

    /// Sets how much of a key appears in logs, spans, error messages and HTTP responses.
    ///
    /// By default, HTTP responses omit the key, and the others show all of it.
    pub fn redact(mut self, redact: Redact) -> Self {
        self.redact = redact;
        self
    }

    /// Emits an event when a call has held or waited for a lock for longer than `after`. Defaults
    /// to 5 minutes.
    ///
    /// For each of its keys, a call emits at most one event for waiting and one for holding.
    pub fn warn_after(mut self, after: Duration) -> Self {
        self.defaults.warn_after = after;
        self
    }

    /// Sets whether a tokio runtime that makes many lock calls may open its own connection to
    /// Redis. Defaults to `true`, and only applies to a single Redis.
    ///
    /// With `false`, requests go through the watchdog thread, which costs two thread switches per
    /// request. When the latency to Redis is low, those make up more than half of the locking
    /// overhead. Calls with `permits` or `access = "read"` always go through the watchdog thread.
    /// So do calls with `once`, except for a new key, a replay, and a result of at most 8 KiB. After
    /// a larger result, all of the manager's calls with `once` do, until one has a small result.
    ///
    /// With either setting, the watchdog thread renews leases and releases the locks of dropped
    /// calls.
    ///
    /// tokio panics if a runtime without `enable_io` opens a connection. The library catches that
    /// panic and falls back to the watchdog thread, but the message is printed once to standard
    /// error. With `panic = "abort"` it would abort your program, so those builds default to
    /// `false`. Set `true` there if all your runtimes have I/O enabled.
    pub fn direct(mut self, direct: bool) -> Self {
        self.direct = Some(direct);
        self
    }

    /// Emits an event if more than `most` calls are waiting for one key. The event is emitted at most once a minute. Off by default.
    pub fn warn_queue(mut self, most: u32) -> Self {
        self.defaults.warn_queue = Some(most);
        self
    }

    /// Whether calls with [`within`](crate::guide::within) let your driver keep their statements
    /// prepared. By default, sqlx and diesel-async do, and deadpool-postgres doesn't.
    ///
    /// Set `true` to use [deadpool's cache](crate::guide::postgres#prepared-statements) too, but
    /// only if your connections keep their prepared statements. Set `false` behind a
    /// [pooler that doesn't](crate::guide::postgres#transactions-through-pgbouncer).
    #[cfg(feature = "transaction")]
    pub fn cache_statements(mut self, caches: bool) -> Self {
        self.defaults.cache_statements = Some(caches);
        self
    }

    /// Builds the manager and, if it has a backend, starts its watchdog thread.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if a setting is invalid, or `app` or `env` is missing or has two values. The
    /// message names the setting.
    pub fn build(self) -> Result<LockManager, ConfigError> {
        self.build_with(Watchdog::start)
    }

    /// Like [`build`](Self::build), but the watchdog runs on the current runtime instead of a thread.
    #[cfg(feature = "testing")]
    pub(crate) fn build_here(self) -> Result<LockManager, ConfigError> {
        // the runtime has only one thread
        self.build_with(|backend, settings| Ok(Watchdog::start_here(backend, settings)))
    }

    fn build_with(self, start: Start) -> Result<LockManager, ConfigError> {
        self.check()?;
        let defaults = self.defaults;
        let is_patient = self.storage.backend.is_none();
        let (Opened { backend, database }, url) = self.storage.open()?;
        let has_storage = url.as_ref().is_none_or(|url| url.scheme != NO_STORAGE);
        let has_url = url.is_some();
        let (url_app, url_environment) = url.map_or((None, None), |url| (url.app, url.environment));
        let mut capabilities = backend.capabilities();
        let behind_backend = std::mem::take(&mut capabilities.url_names);
        let is_in_memory = has_storage && !capabilities.across_processes;
        let builder_overrides = self.overrides_names || is_in_memory;
        let app = APP.choose(Given {
            builder: self.app,
            url: url_app,
            backend: behind_backend.app,
            builder_overrides,
        })?;
        let environment = ENVIRONMENT.choose(Given {
            builder: self.environment,
            url: url_environment,
            backend: behind_backend.environment,
            builder_overrides,
        })?;
        let missing = match (&app, &environment) {
            (None, None) => Some("`app` and no `env`"),
            (None, Some(_)) => Some("`app`"),
            (Some(_), None) => Some("`env`"),
            (Some(_), Some(_)) => None,
        };
        if !has_storage && missing.is_some() {
            return Err(ConfigError::new(
                "a manager without a backend requires `app` and `env`, which namespace its keys \
                 in the database: none://?app=billing&env=prod",
            ));
        }
        let naming = Naming::new(app, environment)?;
        if let Some(missing) = missing
            && capabilities.across_processes
        {
            return Err(Naming::refuse_missing(missing, has_url));
        }
        let storage = backend.name();
        let database = database.as_deref().map(slipped::hide_password);
        telemetry::started(&storage, database.as_deref(), naming.prefix());
        let longest = capabilities.longest_lease;
        if defaults.lease > longest {
            return Err(ConfigError::new(format!(
                "the lease {:?} is too long for this backend; it must be at most {longest:?}",
                defaults.lease
            )));
        }
        let (warn_after, warn_queue) = (defaults.warn_after, defaults.warn_queue.map(u64::from));
        let is_memory_url = is_in_memory && (has_url || behind_backend.first_use.is_some());
        let durability_check = self.durability.choose_check(&capabilities, is_memory_url)?;
        // This is the last check, so that a build which fails doesn't use the backend up.
        if !is_in_memory && behind_backend.first_use.is_some_and(|it| !it.try_claim()) {
            return Err(ConfigError::new(
                "this backend has been given to another manager, under whose names it would read \
                 the server's declaration; call `backend_from_url` for each manager, or clone the \
                 first manager",
            ));
        }
        let settings = Settings {
            process: naming.process,
            channel: Arc::clone(&naming.channel),
            timing: defaults.timing,
            observer: Arc::new(Observer::new(storage, self.hook, warn_after, warn_queue)),
            direct: self.direct.unwrap_or(cfg!(panic = "unwind")),
            waits_at_exit: self.wait_at_exit.unwrap_or(true),
            durability_check,
            is_patient,
            longest_lease: longest.min(LONGEST_LEASE),
        };
        let watchdog = match has_storage {
            true => start(backend, settings),
            false => Ok(Watchdog::on_demand(backend, settings)),
        };
        let watchdog = watchdog.map_err(|error| {
            ConfigError::new(format!(
                "failed to start the lock manager's watchdog thread: {error}"
            ))
        })?;
        Ok(LockManager {
            inner: Arc::new(Inner {
                has_storage,
                #[cfg(feature = "transaction")]
                checks_durability: matches!(
                    durability_check,
                    DurabilityCheck::AskBackend | DurabilityCheck::OnlyDataLoss
                ),
                #[cfg(any(feature = "cli", feature = "dashboard"))]
                database: database.map(String::from),
                watchdog,
                defaults,
                naming,
                capabilities,
                redact: self.redact,
            }),
        })
    }

    fn check(&self) -> Result<(), ConfigError> {
        let Defaults {
            lease,
            timing,
            key_limit,
            ..
        } = self.defaults;
        if !(SHORTEST_LEASE..=LONGEST_LEASE).contains(&lease) {
            return Err(ConfigError::new(format!(
                "the lease {lease:?} must be between 100 ms and 24 h"
            )));
        }
        let least = |what: &str, time: Duration, ms: u64| {
            if time >= Duration::from_millis(ms) {
                return Ok(());
            }
            let message = format!("the {what} {time:?} must be at least {ms} ms");
            Err(ConfigError::new(message))
        };
        least("heartbeat", timing.heartbeat, 20)?;
        least("presence timeout", timing.presence_timeout, 100)?;
        least("claim timeout", timing.claim_timeout, 100)?;
        let presence = timing
            .presence_timeout
            .max(timing.heartbeat.saturating_mul(4));
        if presence > LONGEST_PRESENCE {
            return Err(ConfigError::new(format!(
                "the presence timeout {presence:?}, which is at least four heartbeats, must be at \
                 most {LONGEST_PRESENCE:?}"
            )));
        }
        if key_limit < 128 {
            return Err(ConfigError::new(format!(
                "the key limit {key_limit} must be at least 128 bytes"
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::LockError;
    use crate::options::OnInterrupted;

    fn without_storage() -> LockManager {
        LockManager::from_url("none://?app=billing&env=prod").unwrap()
    }

    #[tokio::test]
    async fn without_a_storage_the_thread_starts_when_a_call_needs_it() {
        let locks = without_storage();
        locks.run_to_end(async {}).await;
        assert!(locks.watchdog().is_unstarted());
        let error = locks.lock("boleto:42").acquire().await.unwrap_err();
        assert!(format!("{error:#}").contains("has no backend"), "{error}");
        assert!(!locks.watchdog().is_unstarted());
    }

    #[tokio::test]
    async fn a_release_build_refuses_payments_if_a_url_has_chosen_memory() {
        let start: Start = |backend, mut settings| {
            settings.durability_check = DurabilityCheck::for_memory_url(false);
            Watchdog::start(backend, settings)
        };
        let locks = LockManager::builder().url("memory://").build_with(start);
        let locks = locks.unwrap();
        let pay = async |choice| {
            let once = locks.lock("boleto:42").once(Duration::MAX);
            once.choose(choice).run(async || Ok::<_, ()>(1)).await
        };
        let error = pay(OnInterrupted::Refuse).await.unwrap_err();
        assert!(!error.is_safe_to_retry());
        assert!(format!("{error:#}").contains("URL is memory://"));
        let lookup = locks.result::<u8>("boleto:42").await.unwrap();
        assert!(matches!(lookup, crate::ResultLookup::Missing));
        assert!(!pay(OnInterrupted::Run).await.unwrap().unwrap().replayed);

        let cancel = async |choice| locks.lock("seat:7").on_mark(choice).run(async || {}).await;
        let error = cancel(crate::OnMark::Refuse).await.unwrap_err();
        assert!(format!("{error:#}").contains("URL is memory://"));
        cancel(crate::OnMark::Run).await.unwrap();
    }

    #[tokio::test]
    async fn a_shutdown_without_work_starts_no_thread_and_refuses_later_calls() {
        let locks = without_storage();
        locks.shutdown(Duration::from_hours(1)).await;
        assert!(locks.watchdog().is_unstarted());
        let refused = locks.lock("boleto:42").acquire().await;
        assert!(matches!(refused, Err(LockError::ShuttingDown { .. })));
    }

    #[tokio::test]
    async fn a_shutdown_without_a_storage_still_waits_for_work() {
        let locks = without_storage();
        let work = crate::watchdog::Work::begin(locks.watchdog().clone());
        let mut shutdown = Box::pin(locks.shutdown(Duration::from_hours(1)));
        assert!(futures_util::FutureExt::now_or_never(&mut shutdown).is_none());
        drop(work);
        shutdown.await;
    }
}
