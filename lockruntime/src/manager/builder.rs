//! Builds a manager, and checks its settings.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::backend::Backend;
#[cfg(feature = "redis")]
use crate::credentials::{Credentials, CredentialsSource};
use crate::error::ConfigError;
use crate::manager::naming::Naming;
use crate::manager::url::{Location, typed};
use crate::manager::{Inner, LockManager};
use crate::options::{Defaults, LONGEST_LEASE, LONGEST_PRESENCE, SHORTEST_LEASE};
use crate::redact::Redact;
use crate::telemetry::{self, Event, Hook, Observer};
#[cfg(feature = "tls")]
use crate::tls::TlsSettings;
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
#[must_use = "call build"]
pub struct LockManagerBuilder {
    backend: Option<Arc<dyn Backend>>,
    #[cfg(feature = "redis")]
    client: Option<redis::Client>,
    #[cfg(feature = "redis")]
    credentials: Option<CredentialsSource>,
    #[cfg(feature = "sentinel")]
    sentinel_credentials: Option<CredentialsSource>,
    url: Option<Result<String, ConfigError>>,
    /// The variable or argument that contains the URL, for errors.
    url_of: Option<&'static str>,
    #[cfg(feature = "tls")]
    tls: Option<TlsSettings>,
    app: Option<String>,
    environment: Option<String>,
    confirm_replicas: Option<usize>,
    defaults: Defaults,
    hook: Option<Hook>,
    redact: Redact,
    direct: Option<bool>,
}

impl fmt::Debug for LockManagerBuilder {
    /// The output leaves out the URL, because the URL may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockManagerBuilder")
            .field("backend", &self.backend)
            .field("app", &self.app)
            .field("environment", &self.environment)
            .field("defaults", &self.defaults)
            .finish_non_exhaustive()
    }
}

impl LockManagerBuilder {
    /// Stores locks in this backend. Don't set a URL too.
    pub fn backend(mut self, backend: impl Backend) -> Self {
        self.backend = Some(Arc::new(backend));
        #[cfg(feature = "redis")]
        {
            self.client = None;
        }
        self
    }

    /// Uses the Redis server that your `redis::Client` connects to, as in [`LockManager::from_client`]. Don't set a URL too.
    #[cfg(feature = "redis")]
    pub fn client(mut self, client: &redis::Client) -> Self {
        self.client = Some(client.clone());
        self
    }

    /// Logs in with what `supply` returns, for passwords that are rotated and tokens that expire. Leave the password out of the URL.
    ///
    /// The manager calls `supply` for its first connection, when half of the time of [`Credentials::valid_for`] has passed, and when a
    /// server refuses the credentials. Without `valid_for`, it calls `supply` for each new connection, at most once a second. All servers
    /// get the same credentials. Connections that are open log in again when the credentials change, so held locks aren't affected.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use lockruntime::{Credentials, LockManager};
    ///
    /// # async fn token_of_your_cloud() -> std::io::Result<String> { Ok(String::new()) }
    /// async fn credentials() -> std::io::Result<Credentials> {
    ///     let token = token_of_your_cloud().await?;
    ///     Ok(Credentials::new("payments", token).valid_for(Duration::from_secs(15 * 60)))
    /// }
    ///
    /// let url = "memory://"; // rediss://host:6379
    /// let locks = LockManager::builder().url(url).credentials(credentials).build()?;
    /// # Ok::<(), lockruntime::ConfigError>(())
    /// ```
    ///
    /// - Each call runs on a thread and a tokio runtime of its own, so it can't delay renewals. Tasks that it spawns end with it. To use
    ///   your own runtime, spawn on its `Handle` and await the result.
    /// - If `supply` fails, panics or hangs, the manager tries again, and uses the last credentials while they last. Calls that find no
    ///   connection get a temporary error with the function's name and the text of its error. Don't put secrets into that text.
    /// - If a call takes longer than 3 s, the next one begins beside it. A call is dropped after 20 s. One that blocks its thread can't
    ///   be dropped, and at most 8 run at once, so give blocking work a timeout.
    /// - With `memory://`, `supply` is never called.
    ///
    /// For a password in a file you need no function: write `?password_file=/run/secrets/redis` in the URL.
    #[cfg(feature = "redis")]
    pub fn credentials<E: fmt::Display>(
        mut self,
        supply: impl AsyncFn() -> Result<Credentials, E> + Send + Sync + 'static,
    ) -> Self {
        self.credentials = Some(CredentialsSource::function("credentials", supply));
        self
    }

    /// Like [`credentials`](Self::credentials), for the sentinels themselves. In a URL, write `?sentinel_password_file=`.
    #[cfg(feature = "sentinel")]
    pub fn sentinel_credentials<E: fmt::Display>(
        mut self,
        supply: impl AsyncFn() -> Result<Credentials, E> + Send + Sync + 'static,
    ) -> Self {
        self.sentinel_credentials =
            Some(CredentialsSource::function("sentinel_credentials", supply));
        self
    }

    /// Certificates for a `rediss://` URL, instead of the files that the URL can name.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, tls: TlsSettings) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Stores locks on the servers of this URL, as in [`LockManager::from_url`]. Don't set a backend too. An empty string counts as not
    /// set. This rule also applies to the other strings of this builder, and to the variables `LOCK_URL`, `LOCK_APP` and `LOCK_ENV`.
    pub fn url(mut self, url: &str) -> Self {
        self.url = set(url).map(Ok);
        self
    }

    /// Takes the URL from the environment variable `LOCK_URL`, as in [`LockManager::from_env`]. If the variable isn't set,
    /// [`build`](Self::build) returns an error.
    ///
    /// ```no_run
    /// let wait = std::time::Duration::from_secs(5);
    /// let locks = lockruntime::LockManager::builder().from_env().wait(wait).build()?;
    /// # Ok::<(), lockruntime::ConfigError>(())
    /// ```
    pub fn from_env(mut self) -> Self {
        let not_set = || {
            ConfigError::new(
                "LOCK_URL is not set, or empty; set it to redis://host:6379, or to memory:// for a single process",
            )
        };
        self.url_of = Some("LOCK_URL");
        self.url = Some(variable("LOCK_URL").and_then(|url| url.ok_or_else(not_set)));
        self
    }

    /// Like [`url`](Self::url), with the source of the URL for errors.
    #[cfg(feature = "cli")]
    pub(crate) fn url_of(mut self, source: &'static str, url: &str) -> Self {
        self.url_of = Some(source);
        self.url(url)
    }

    /// Acquires a lock only if at least this many replicas have stored it. Otherwise the lock is released, and the call returns
    /// [`LockError::NotReplicated`](crate::LockError::NotReplicated). Renewals are confirmed in the same way: if too few replicas store the
    /// renewals, the lock is lost when its lease ends. In a URL, write `?confirm_replicas=1`.
    ///
    /// This setting works with a single Redis that has replicas, with Sentinel and with Cluster. A failover can still lose the lock if the
    /// promoted replica hasn't stored the lock. To rule that out, pass the total number of replicas.
    pub fn confirm_replicas(mut self, replicas: usize) -> Self {
        self.confirm_replicas = Some(replicas);
        self
    }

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

    /// Builds the manager and starts its thread.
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
        let (backend, defaults) = (self.backend, self.defaults);
        #[cfg(feature = "redis")]
        let backend = match (&self.client, &self.credentials) {
            (Some(client), credentials) => {
                let backend =
                    crate::backend::redis::RedisBackend::from_client(client, credentials.clone());
                Some(Arc::new(backend) as _)
            }
            (None, Some(_)) if backend.is_some() => {
                return Err(ConfigError::new("credentials need a URL or a client"));
            }
            (None, _) => backend,
        };
        let of_url = |error: ConfigError| match self.url_of {
            Some(source) => ConfigError::new(format!("{source}: {error}")),
            None => error,
        };
        let mut location = match (&backend, self.url.transpose()?) {
            (Some(_), Some(_)) => {
                return Err(ConfigError::new("give a backend or a URL, not both"));
            }
            (None, None) => {
                return Err(ConfigError::new(
                    "a manager needs a backend or a URL, such as redis://host:6379 or memory://",
                ));
            }
            #[cfg(feature = "tls")]
            (Some(_), None) if self.tls.is_some() => {
                return Err(ConfigError::new(
                    "certificates for TLS need a rediss:// URL",
                ));
            }
            (Some(_), None) => None,
            (None, Some(url)) => Some(Location::parse(&url).map_err(of_url)?),
        };
        #[cfg(feature = "redis")]
        if let Some(location) = &mut location {
            location.changing.function = self.credentials;
        }
        #[cfg(feature = "sentinel")]
        if let Some(credentials) = self.sentinel_credentials {
            let no_url = || ConfigError::new("sentinel_credentials needs a redis+sentinel:// URL");
            location
                .as_mut()
                .ok_or_else(no_url)?
                .sentinel_changing
                .function = Some(credentials);
        }
        if let Some(replicas) = self.confirm_replicas {
            let Some(location) = &mut location else {
                return Err(ConfigError::new("confirm_replicas needs a URL"));
            };
            location.confirmed_by(replicas)?;
        }
        let named = location.as_ref();
        let (url_app, url_environment) = named.map_or((None, None), |url| {
            (url.app.clone(), url.environment.clone())
        });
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
        let naming = Naming::new(app, environment)?;
        let backend = match (backend, location) {
            (Some(backend), _) => backend,
            #[cfg(feature = "tls")]
            (None, Some(location)) if self.tls.is_some() => {
                location.backend_with(self.tls.unwrap_or_default())?
            }
            (None, Some(location)) => location.backend().map_err(of_url)?,
            (None, None) => unreachable!("one of the two was given"),
        };
        let storage = backend.name();
        telemetry::started(&storage, naming.prefix());
        let capabilities = backend.capabilities();
        let longest = capabilities.longest_lease;
        if defaults.lease > longest {
            return Err(ConfigError::new(format!(
                "the lease {:?} is longer than this backend gives; set one of {longest:?} at most",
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
        let watchdog = start(backend, settings).map_err(|error| {
            ConfigError::new(format!(
                "the lock manager's watchdog can't be started: {error}"
            ))
        })?;
        Ok(LockManager {
            inner: Arc::new(Inner {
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
                "the lease {lease:?} must be 100 ms to 24 h"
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
                "the presence timeout {presence:?}, which is four heartbeats or more, must be at most {LONGEST_PRESENCE:?}"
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

/// `None` if the text is empty: shells pass unset variables like this.
fn set(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// The value of an environment variable, without quotes around it; `None` if it is empty or not set.
pub(super) fn variable(name: &str) -> Result<Option<String>, ConfigError> {
    match std::env::var(name) {
        // only white space is a mistake, which the setting's own check names
        Ok(text) if text.trim().is_empty() => Ok(set(&text)),
        Ok(text) => Ok(set(typed::unquoted(&text))),
        Err(std::env::VarError::NotPresent) => Ok(None),
        Err(std::env::VarError::NotUnicode(_)) => {
            Err(ConfigError::new(format!("{name} is no text in UTF-8")))
        }
    }
}

#[cfg(all(test, feature = "quorum"))]
mod tests {
    use super::*;

    #[test]
    fn a_lease_that_the_backend_does_not_give_is_refused_when_the_manager_is_built() {
        let build = |seconds| {
            LockManager::builder()
                .url("redlock://127.0.0.1:1,127.0.0.1:2,127.0.0.1:3")
                .lease(Duration::from_secs(seconds))
                .build()
        };
        build(60).unwrap();
        let error = build(61).unwrap_err().to_string();
        assert_eq!(
            error,
            "the lease 61s is longer than this backend gives; set one of 60s at most"
        );
    }
}
