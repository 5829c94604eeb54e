//! A leader: the instance that holds a lock repeats a step, and the others wait in its queue.

use std::fmt::Display;
use std::pin::pin;
use std::sync::OnceLock;
use std::time::Duration;

use futures_util::future::{Either, select};

use super::STEP_TIME;
use super::task::{Stop, catch_panic, is_bad_setting, run_in_task};
use crate::call::nesting;
use crate::clock;
use crate::error::{ConfigError, LockError};
use crate::guard::HeldLock;
use crate::manager::LockManager;
use crate::telemetry::{self, BackgroundEvent};
use crate::watchdog::Work;

/// The pause before an instance queues again, which keeps a step that always fails from spinning.
const PAUSE: Duration = Duration::from_secs(1);

impl LockManager {
    /// Creates a leader: one instance holds `key` and repeats a step, while the others wait to take
    /// over. See [the guide](crate::guide::background#a-leader).
    ///
    /// `key` is static, because it is the label of the lock's metrics.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn read_feed(_: lockruntime::FencingToken) -> std::io::Result<()> { Ok(()) }
    /// # fn start(locks: &lockruntime::LockManager) {
    /// tokio::spawn(locks.leader("leader:feed").run(|lock| read_feed(lock.fencing_token())));
    /// # }
    /// ```
    pub fn leader(&self, key: &'static str) -> LeaderRequest {
        LeaderRequest {
            locks: self.clone(),
            key,
            lease: self.default_lease(),
            timeout: STEP_TIME,
        }
    }
}

/// A leader and its options, created by [`LockManager::leader`].
#[derive(Clone, Debug)]
#[must_use = "a leader does nothing until you call `run`, and await or spawn its future"]
pub struct LeaderRequest {
    locks: LockManager,
    key: &'static str,
    lease: Duration,
    timeout: Duration,
}

impl LeaderRequest {
    /// Sets how long a killed leader blocks the next one. Defaults to the manager's lease.
    ///
    /// A leader is only sure to survive an outage of two thirds of its lease, less the time to
    /// reconnect.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// Sets how long one step may take until it is cancelled. Defaults to 14 s, which is what
    /// started work has in a [shutdown](crate::guide::shutdown) with a budget of 20 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Waits for the lock, and then calls `step` in a loop, until the manager shuts down.
    ///
    /// Spawn the future, or pass it to [`serve`](LockManager::serve) as a worker's server. At a
    /// shutdown, it waits for the current step, releases the lock, and returns `Ok`. Annotated
    /// functions in the step use this manager.
    ///
    /// There is no pause between steps, so a step with nothing to do should sleep briefly. After an
    /// error, a panic, a timeout or a lost lock, the next instance leads. This one logs the reason,
    /// and queues again a second later.
    ///
    /// # Cancel safety
    ///
    /// The leader runs in a task of its own, so dropping the future cancels nothing. The current
    /// step finishes, and the lock is released.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if this instance can never lead, because its key or a duration is invalid,
    /// or its manager has no backend. This error is also logged.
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
        let locks = self.locks.clone();
        let key = self.key;
        run_in_task(locks, "leader", key, move |stop| self.campaign(stop, step))
    }

    async fn campaign<F, R, E>(self, stop: Stop, mut step: F) -> Result<(), String>
    where
        F: FnMut(HeldLock) -> R,
        R: Future<Output = Result<(), E>>,
        E: Display,
    {
        if self.timeout.is_zero() {
            return Err("its timeout is zero; set the time that a step may take".to_owned());
        }
        let mut is_outage_logged = false;
        while !stop.is_requested() {
            match self.serve_term(&stop, &mut step).await {
                Err(error) if is_bad_setting(&error) => return Err(error.to_string()),
                // The manager's `wait` or `max_waiters` can end the wait of a healthy follower.
                Err(error) if !error.is_busy() && !stop.is_requested() => {
                    if !is_outage_logged {
                        telemetry::background(self.key, &BackgroundEvent::NotLocked(&error));
                    }
                    is_outage_logged = true;
                }
                Ok(()) | Err(_) => is_outage_logged = false,
            }
            stop.pause(PAUSE).await;
        }
        Ok(())
    }

    /// Waits for the lock, leads, and logs how that has ended. An error means that it hasn't led.
    async fn serve_term<R, E>(
        &self,
        stop: &Stop,
        step: &mut impl FnMut(HeldLock) -> R,
    ) -> Result<(), LockError>
    where
        R: Future<Output = Result<(), E>>,
        E: Display,
    {
        let started = OnceLock::new();
        let request = self.locks.lock(self.key).template(self.key).endless();
        let steps = self.repeat_step(stop, step, &started);
        let term = pin!(catch_panic(request.lease(self.lease).run(steps)));
        let outcome = match select(term, pin!(stop.requested())).await {
            Either::Left((outcome, _)) => outcome,
            Either::Right(((), term)) if started.get().is_some() => term.await,
            Either::Right(_) => return Ok(()),
        };
        let error = match outcome {
            Ok(outcome) if started.get().is_none() => return outcome.map(drop),
            Ok(Ok(result)) => result.err(),
            Ok(Err(lost)) => Some(lost.to_string()),
            Err(panic) => Some(panic),
        };
        telemetry::background(self.key, &BackgroundEvent::SteppedDown(error.as_deref()));
        Ok(())
    }

    /// Sets `started` if this instance leads. That keeps a shutdown waiting for the caller's log.
    async fn repeat_step<R, E>(
        &self,
        stop: &Stop,
        step: &mut impl FnMut(HeldLock) -> R,
        started: &OnceLock<Work>,
    ) -> Result<(), String>
    where
        R: Future<Output = Result<(), E>>,
        E: Display,
    {
        // A call still gets its lock while a server drains (invariant 1).
        let Some(lock) = nesting::current().filter(|_| !stop.is_requested()) else {
            return Ok(());
        };
        started.get_or_init(|| Work::begin(self.locks.watchdog().clone()));
        telemetry::background(self.key, &BackgroundEvent::Leading(lock.fencing_token()));
        while !stop.is_requested() {
            // Nothing cancels this loop if a step has released the lock itself.
            if !lock.is_held() {
                return Err("it no longer holds its lock".to_owned());
            }
            match clock::within(self.timeout, step(lock.clone())).await {
                Some(Ok(())) => {}
                Some(Err(error)) => return Err(format!("{error:#}")),
                None => {
                    return Err(format!(
                        "its step was cancelled after {:?}; shorten the step, or raise `timeout`",
                        self.timeout
                    ));
                }
            }
            // A step that never waits would otherwise starve the runtime's other tasks.
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
