//! Builds a manager, and checks its settings.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::naming::Naming;
use super::storage::{NO_STORAGE, Storage};
use super::variable::{set, variable};
use crate::backend::Backend;
use crate::error::ConfigError;
use crate::manager::{Inner, LockManager};
use crate::options::{Defaults, LONGEST_LEASE, SHORTEST_LEASE};
use crate::redact::Redact;
use crate::telemetry::{self, Event, Hook, Observer};
use crate::timing::LONGEST_PRESENCE;
use crate::watchdog::{Settings, Watchdog};

/// Starts a watchdog.
type Start = fn(Arc<dyn Backend>, Settings) -> std::io::Result<Watchdog>;

/// Settings of a [`LockManager`]. Only the backend, or its URL, is required.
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
#[derive(Default)]
#[must_use = "a builder does nothing until you call `build`"]
pub struct LockManagerBuilder {
    pub(super) storage: Storage,
    app: Option<String>,
    environment: Option<String>,
    defaults: Defaults,
    hook: Option<Hook>,
    redact: Redact,
    direct: Option<bool>,
}

impl fmt::Debug for LockManagerBuilder {
    /// The output leaves out the URL, because the URL may contain a password.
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
    /// The name of your system. The name is part of every key. All programs that share locks must use the same name. The name can contain
    /// letters, digits, `.`, `_` and `-`. If you don't set it, the manager uses the URL's parameter `app`, or else `LOCK_APP`. Without
    /// either, the name is `"app"`.
    pub fn app(mut self, app: &str) -> Self {
        self.app = set(app);
        self
    }

    /// The environment of your system. The environment is part of every key, and can contain the same characters as [`app`](Self::app). If
    /// you don't set the environment, the manager uses the URL's parameter `env`, or else `LOCK_ENV`. Without either, the environment is
    /// `"prod"`.
    pub fn environment(mut self, environment: &str) -> Self {
        self.environment = set(environment);
        self
    }

    /// The lease for calls that don't set their own lease: 100 ms to 24 h, on a quorum at most 60 s. 30 s by default. If a process crashes,
    /// its locks are free after this time.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.defaults.lease = lease;
        self
    }

    /// How long calls in queue mode wait if they don't set `wait` themselves. Unlimited by default.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.defaults.wait = Some(wait);
        self
    }

    /// A call is refused if this many callers are already waiting for its key. A call's own `max_waiters` overrides this number. Unlimited
    /// by default. See [`LockRequest::max_waiters`](crate::LockRequest::max_waiters).
    pub fn max_waiters(mut self, most: u32) -> Self {
        self.defaults.max_waiters = Some(most);
        self
    }

    /// The time between two heartbeats: at least 20 ms, 500 ms by default. A heartbeat reports to the storage that this process still waits
    /// for a key. If a waiting call has a short lease, the manager sends heartbeats more often: the time between them is at most 40 % of
    /// that lease.
    ///
    /// When a waiting call gets the lock, the storage sends a message to the call. If the message is lost, the call notices at the next
    /// heartbeat that it has the lock.
    pub fn heartbeat(mut self, heartbeat: Duration) -> Self {
        self.defaults.timing.heartbeat = heartbeat;
        self
    }

    /// How long a waiting call keeps its place in the queue without a heartbeat: 100 ms to 60 s, 2 s by default. If you set less than four
    /// times the [`heartbeat`](Self::heartbeat) interval, the manager raises the timeout to four intervals. If a process dies while its
    /// calls are in a queue, the callers behind them are delayed by up to this timeout plus one interval. If the server doesn't respond for
    /// longer than this timeout, calls lose their places and join the queue again.
    pub fn presence_timeout(mut self, timeout: Duration) -> Self {
        self.defaults.timing.presence_timeout = timeout;
        self
    }

    /// When a waiting call gets the lock, the runtime must poll the call within this time: at least 100 ms, 2 s by default. If the runtime
    /// is blocked for longer than this time, the next caller gets the lock, and the blocked call joins the queue again. This timeout
    /// doesn't limit how long your function runs.
    pub fn claim_timeout(mut self, timeout: Duration) -> Self {
        self.defaults.timing.claim_timeout = timeout;
        self
    }

    /// How long a call waits until its release is confirmed. 1 s by default. On a slow network, the limit is at least four round trips.
    ///
    /// A call with a shorter `wait`, or in reject or skip mode, also waits this long for the storage's first reply, but at least 1 s.
    /// While large results of `once` keep arriving, it waits for up to a lease longer.
    pub fn release_timeout(mut self, timeout: Duration) -> Self {
        self.defaults.timing.release_timeout = timeout;
        self
    }

    /// The longest key in bytes, after escaping: at least 128, 512 by default. Longer keys are shortened to a prefix and a hash. Set the
    /// same limit in all programs that share locks; otherwise the programs use different locks for a long key.
    pub fn key_limit(mut self, limit: usize) -> Self {
        self.defaults.key_limit = limit;
        self
    }

    /// Calls `hook` for each event of this manager's locks, for applications that use neither `tracing` nor `metrics`.
    ///
    /// The hook runs in the caller's task, or on the thread that renews all locks of this manager. So the hook must be quick and must not
    /// block. Do longer work on another thread. A panic in the hook doesn't affect locks.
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

    /// How much of a key is shown in logs, spans, error messages and HTTP responses. By default, HTTP responses don't show the key. Logs,
    /// spans and error messages show the whole key.
    pub fn redact(mut self, redact: Redact) -> Self {
        self.redact = redact;
        self
    }

    /// Emits an event if a call holds a lock, or waits for a lock, for longer than this time: 5 minutes by default. For each of its keys, a
    /// call emits at most one event for waiting and one for holding.
    pub fn warn_after(mut self, after: Duration) -> Self {
        self.defaults.warn_after = after;
        self
    }

    /// Whether a tokio runtime may open its own connection to Redis when the runtime makes many lock calls. `true` by default. With
    /// `false`, requests go through the watchdog's thread. That path costs two thread switches per call. If the latency to Redis is low,
    /// these switches take more than half of the time that locking adds to a call. This setting only concerns a single Redis.
    /// Calls with `once`, `permits` or `access = "read"` always go through the watchdog's thread.
    ///
    /// With either setting, the watchdog's thread renews leases, and releases the locks of callers that were dropped.
    ///
    /// A runtime without I/O (`enable_io`) can't open a connection: tokio panics. The panic is caught, and calls go through the watchdog's
    /// thread, but the panic message appears once on standard error. With `panic = "abort"` the panic would end your program, so the
    /// default is `false` in those builds. Set `true` if all your runtimes have I/O.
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
    /// Set `true` to use [deadpool's cache](crate::guide::database#prepared-statements) too, but
    /// only if your connections keep their prepared statements. Set `false` behind a
    /// [pooler that doesn't](crate::guide::database#behind-a-pooler).
    #[cfg(feature = "transaction")]
    pub fn cache_statements(mut self, caches: bool) -> Self {
        self.defaults.cache_statements = Some(caches);
        self
    }

    /// Builds the manager. A manager with a storage starts its thread here.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] with the setting that can't be used.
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
        let (backend, url) = self.storage.open()?;
        let has_storage = url.as_ref().is_none_or(|url| url.scheme != NO_STORAGE);
        let (url_app, url_environment) = url.map_or((None, None), |url| (url.app, url.environment));
        let app = match (self.app, url_app) {
            (Some(app), _) => Some(("app", app)),
            (None, Some(app)) => Some(("lock URL's app", app)),
            (None, None) => variable("LOCK_APP")?.map(|app| ("variable LOCK_APP", app)),
        };
        let environment = match (self.environment, url_environment) {
            (Some(environment), _) => Some(("environment", environment)),
            (None, Some(environment)) => Some(("lock URL's env", environment)),
            (None, None) => {
                variable("LOCK_ENV")?.map(|environment| ("variable LOCK_ENV", environment))
            }
        };
        if !has_storage && (app.is_none() || environment.is_none()) {
            return Err(ConfigError::new(
                "a manager without a backend requires `app` and `env`, which namespace its keys \
                 in the database: none://?app=billing&env=prod",
            ));
        }
        let naming = Naming::new(app, environment)?;
        let storage = backend.name();
        telemetry::started(&storage, naming.prefix());
        let capabilities = backend.capabilities();
        let longest = capabilities.longest_lease;
        if defaults.lease > longest {
            return Err(ConfigError::new(format!(
                "the lease {:?} is too long for this backend; it must be at most {longest:?}",
                defaults.lease
            )));
        }
        let (warn_after, warn_queue) = (defaults.warn_after, defaults.warn_queue.map(u64::from));
        let settings = Settings {
            process: naming.process,
            channel: Arc::clone(&naming.channel),
            timing: defaults.timing,
            observer: Arc::new(Observer::new(storage, self.hook, warn_after, warn_queue)),
            direct: self.direct.unwrap_or(cfg!(panic = "unwind")),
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

    fn without_storage() -> LockManager {
        LockManager::from_url("none://?app=billing&env=prod").unwrap()
    }

    #[tokio::test]
    async fn without_a_storage_the_thread_starts_when_a_call_needs_it() {
        let locks = without_storage();
        locks.run_to_end(async {}).await;
        assert!(locks.watchdog().is_unstarted());
        let error = locks.lock("boleto:42").acquire().await.unwrap_err();
        assert!(error.to_string().contains("has no backend"), "{error}");
        assert!(!locks.watchdog().is_unstarted());
    }

    #[tokio::test]
    async fn a_shutdown_without_work_starts_no_thread_and_refuses_later_calls() {
        let locks = without_storage();
        locks.shutdown(Duration::from_secs(3_600)).await;
        assert!(locks.watchdog().is_unstarted());
        let refused = locks.lock("boleto:42").acquire().await;
        assert!(matches!(refused, Err(LockError::ShuttingDown { .. })));
    }

    #[tokio::test]
    async fn a_shutdown_without_a_storage_still_waits_for_work() {
        let locks = without_storage();
        let work = crate::watchdog::Work::begin(locks.watchdog().clone());
        let mut shutdown = Box::pin(locks.shutdown(Duration::from_secs(3_600)));
        assert!(futures_util::FutureExt::now_or_never(&mut shutdown).is_none());
        drop(work);
        shutdown.await;
    }
}
