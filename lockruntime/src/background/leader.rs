//! A leader: one instance holds a lock and works, while the others wait in its queue.

use std::fmt::Display;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::watch;

use super::duty::{Duty, Flag, Steps, WholeTerm};
use super::election::Election;
use super::leadership::Leadership;
use super::role::Role;
use super::stop::{Owner, Stop};
use super::task::{run_in_task, spawn_loop};
use super::term::LeaderTerm;
use crate::error::ConfigError;
use crate::guard::HeldLock;
use crate::key::IntoKey;
use crate::manager::LockManager;
use crate::os::clock;

impl LockManager {
    /// Creates a leader: one instance holds `key` and works, while the others wait to take over.
    /// See [the guide](crate::guide::background#leaders).
    ///
    /// | Your code | Method |
    /// |---|---|
    /// | Has its own loop, with state such as an open subscription | [`run_term`] |
    /// | Is one short step, which should be repeated | [`run`] |
    /// | Runs on every instance, and only asks whether it leads | [`campaign`] |
    ///
    /// Each call of these methods is a candidate of its own, even within one process. It waits for
    /// as long as it takes, whatever the manager's `wait` and `max_waiters` are. `key` is static,
    /// because it is the label of the leader's metrics.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use std::time::Duration;
    ///
    /// use lockruntime::LeaderTerm;
    /// use tokio::time::{sleep, timeout};
    ///
    /// # async fn sweep(_: lockruntime::FencingToken) -> std::io::Result<()> { Ok(()) }
    /// async fn sweep_each_minute(term: LeaderTerm) -> std::io::Result<()> {
    ///     while !term.should_stop() {
    ///         timeout(Duration::from_secs(10), sweep(term.fencing_token())).await??;
    ///         tokio::select! {
    ///             () = term.stop_requested() => {}
    ///             () = sleep(Duration::from_secs(60)) => {}
    ///         }
    ///     }
    ///     Ok(())
    /// }
    ///
    /// # fn start(locks: &lockruntime::LockManager) {
    /// tokio::spawn(locks.leader("leader:sweeper").run_term(sweep_each_minute));
    /// # }
    /// ```
    ///
    /// [`campaign`]: LeaderRequest::campaign
    /// [`run`]: LeaderRequest::run
    /// [`run_term`]: LeaderRequest::run_term
    pub fn leader(&self, key: impl IntoKey) -> LeaderRequest {
        let key = key.into_key();
        let name = key.name();
        LeaderRequest {
            election: Election {
                locks: self.clone(),
                key: name,
                lock_key: key.template(name),
                lease: self.default_lease(),
            },
            timeout: None,
        }
    }
}

/// A leader and its options, created by [`LockManager::leader`].
#[derive(Clone, Debug)]
#[must_use = "a leader does nothing until you call `run_term`, `run` or `campaign`"]
pub struct LeaderRequest {
    election: Election,
    timeout: Option<Duration>,
}

impl LeaderRequest {
    /// Sets how long a killed leader blocks the next one. Defaults to the manager's lease.
    ///
    /// With a shorter lease, a leader only
    /// [survives shorter outages](crate::guide::choosing#the-lease).
    pub fn lease(mut self, lease: Duration) -> Self {
        self.election.lease = lease;
        self
    }

    /// Sets how long one call of your function may take until it is cancelled. Unlimited by
    /// default, so a function that hangs leads until its process ends.
    ///
    /// [`campaign`](Self::campaign) has no function, and doesn't accept a timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Calls `function` each time that this instance becomes the leader, until the manager shuts
    /// down.
    ///
    /// The function's call is the *term*. It keeps the lock until it returns, and its locals are
    /// dropped before the lock is released, so they can hold a subscription or a cache. Return when
    /// [`LeaderTerm::should_stop`] is `true`. The function is only cancelled if the lock is lost, a
    /// shutdown's budget ends, or you have set a [`timeout`](Self::timeout). **A function that
    /// hangs leads forever**, so put a timeout around each of its operations.
    ///
    /// **A cancelled function is dropped at its current `await`, so cleanup after that doesn't
    /// run.** Put cleanup in destructors, and spawn tasks in a local `JoinSet`, as
    /// [`LeaderTerm::stop_requested`] shows.
    ///
    /// Returning only ends the term: the next instance leads, and this one queues again a second
    /// later. An error, a panic or a cancellation is also logged, and counted as a failure.
    ///
    /// Spawn the future, or pass it to [`serve`](LockManager::serve) as a worker's server. At a
    /// shutdown, it waits for the function, releases the lock, and returns `Ok`. Annotated
    /// functions in the term use this manager. [`LockManager::leader`] has an example, and
    /// [`JobRequest::run`](crate::JobRequest::run) shows how a closure passes on what it captures.
    ///
    /// # Cancel safety
    ///
    /// The leader runs in a task of its own, so dropping the future cancels nothing.
    /// [`LeaderTerm::should_stop`] becomes `true`, and no further term starts.
    ///
    /// # Errors
    ///
    /// Same as [`run`](Self::run).
    ///
    /// # Panics
    ///
    /// Panics if the tokio runtime has no timers.
    pub fn run_term<F, R, E>(
        self,
        function: F,
    ) -> impl Future<Output = Result<(), ConfigError>> + Send
    where
        F: FnMut(LeaderTerm) -> R + Send + 'static,
        R: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        let timeout = self.timeout;
        self.run_duty(WholeTerm { function, timeout })
    }

    /// Waits for the lock, and then calls `step` in a loop, until the manager shuts down.
    ///
    /// The future starts and stops like that of [`run_term`](Self::run_term), with the current step
    /// in place of the function.
    ///
    /// There is no pause between steps, so a step with nothing to do should sleep briefly. After an
    /// error, a panic, a [`timeout`](Self::timeout) or a lost lock, the next instance leads. This
    /// one logs the reason, and queues again a second later. A step that blocks its thread can't be
    /// cancelled and keeps the lock, so move such calls to `spawn_blocking`.
    ///
    /// # Examples
    ///
    /// A step's future can't borrow from `step`, so clone what it needs in an ordinary closure:
    ///
    /// ```no_run
    /// # async fn poll_feed(_: &str, _: lockruntime::FencingToken) -> std::io::Result<()> { Ok(()) }
    /// # fn start(locks: &lockruntime::LockManager, url: String) {
    /// tokio::spawn(locks.leader("leader:feed").run(move |lock| {
    ///     let url = url.clone();
    ///     async move { poll_feed(&url, lock.fencing_token()).await }
    /// }));
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// The leader runs in a task of its own, so dropping the future cancels nothing. The current
    /// step finishes, and the lock is released.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if this instance can never lead, because its key or a duration is invalid,
    /// or its manager has no backend, or runs a job with its key. This error is also logged.
    ///
    /// # Panics
    ///
    /// Panics if the tokio runtime has no timers.
    pub fn run<F, R, E>(self, step: F) -> impl Future<Output = Result<(), ConfigError>> + Send
    where
        F: FnMut(HeldLock) -> R + Send + 'static,
        R: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        let steps = Steps {
            key: self.election.key,
            step,
            timeout: self.timeout,
        };
        self.run_duty(steps)
    }

    /// Starts the election in a task, and returns a handle that tells whether this instance leads.
    ///
    /// The instance leads until its lock is lost, and then queues again. [`Leadership`] says when
    /// to resign, and why work under a flag can overlap with the next leader's.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn evict_expired() {}
    /// # async fn start(locks: &lockruntime::LockManager) -> Result<(), lockruntime::ConfigError> {
    /// let leadership = locks.leader("leader:cache").campaign()?;
    /// while !locks.is_shutting_down() {
    ///     if leadership.is_leader() {
    ///         evict_expired().await;
    ///     }
    ///     tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    /// }
    /// leadership.resign().await;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the key or the lease is invalid, you have set a
    /// [`timeout`](Self::timeout), the manager has no backend or runs a job with this key, or you
    /// call this outside a tokio runtime. This error is also logged.
    ///
    /// # Panics
    ///
    /// Panics if the tokio runtime has no timers.
    pub fn campaign(self) -> Result<Leadership, ConfigError> {
        let Election { locks, key, .. } = self.election.clone();
        self.election.export_gauge();
        if self.timeout.is_some() {
            let reason = "`campaign` has no function that a `timeout` could cancel; remove the \
                          timeout, or use `run_term`";
            return Err(Role::Leader.refuse(key, reason));
        }
        if let Err(error) = self.election.request().validate() {
            return Err(Role::Leader.refuse(key, &format!("{error:#}")));
        }
        let (terms, latest) = watch::channel(None);
        let owner = Owner::default();
        let (running, finished) = watch::channel(());
        let start_loop = async move |stop| {
            let _running = running;
            let outcome = self.election.clone().run(stop, Flag(terms)).await;
            // A follower withdraws in the background, and its ticket may just have got the lock.
            self.election.request().await_releases().await;
            outcome
        };
        let stop = Stop::new(locks.clone(), &owner);
        spawn_loop(locks, Role::Leader, key, &owner, start_loop)?;
        // Without timers, the caller panics here. Nobody would see the panic of the task.
        clock::sleep(Duration::ZERO).now_or_never();
        Ok(Leadership::new(latest, owner, stop, finished))
    }

    async fn run_duty(self, duty: impl Duty) -> Result<(), ConfigError> {
        let Election { locks, key, .. } = self.election.clone();
        self.election.export_gauge();
        if self.timeout == Some(Duration::ZERO) {
            let reason = "its timeout is zero; set the time that its function may take";
            return Err(Role::Leader.refuse(key, reason));
        }
        run_in_task(locks, Role::Leader, key, |stop| {
            self.election.run(stop, duty)
        })
        .await
    }
}
