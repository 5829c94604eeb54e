//! Replaces a silent connection, but only if it is dead (rule 2 of `backend/patience.rs`).
//!
//! A connection is dead if a spare one gets answers, and the server isn't working on its statement
//! (invariant 7). The pool opens one spare at a time.

use std::pin::pin;
use std::time::Duration;

use super::Pool;
use crate::backend::Notifier;
use crate::backend::patience::{self, LONGEST_SILENCE, Stake};
use crate::backend::postgres::connect::Purpose;
use crate::backend::postgres::connection::Connection;
use crate::clock::{self, Moment};
use crate::error::{BackendError, BackendErrorKind};
use crate::mutex::lock;

/// How often the stakes are looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The shortest pause between two spares for one statement.
const SHORTEST_PAUSE: Duration = Duration::from_secs(1);
/// How long the reply may still take after a spare has found that its statement has finished.
const LAST_WAIT: Duration = Duration::from_millis(20);

/// A statement whose reply is late.
pub(super) struct Late<'a> {
    /// The comment that it starts with.
    pub(super) tag: &'a str,
    pub(super) sent: Moment,
    pub(super) stakes: Vec<Stake>,
    /// How many connections the pool had lost when it was sent.
    pub(super) losses: u64,
}

/// Counts a connection as stuck until this is dropped.
struct Stuck<'a>(&'a Pool);

impl<'a> Stuck<'a> {
    fn new(pool: &'a Pool) -> Self {
        pool.state.send_modify(|state| state.stuck.0 += 1);
        Self(pool)
    }
}

impl Drop for Stuck<'_> {
    fn drop(&mut self) {
        self.0.state.send_modify(|state| state.stuck.0 -= 1);
    }
}

impl Pool {
    /// Completes with the connection that replaces the one of this statement, if that one is dead.
    pub(super) async fn spare_for(&self, late: &Late<'_>, notifier: &Notifier) -> Connection {
        let mut since = late.sent;
        let mut shortest = Duration::ZERO;
        let mut stuck = None;
        loop {
            while clock::now().since(since) < self.doubt_after(late, notifier).max(shortest) {
                clock::sleep(POLL_INTERVAL).await;
            }
            match self.open_spare(late, notifier).await {
                Ok(spare) => {
                    clock::sleep(LAST_WAIT).await;
                    return spare;
                }
                Err(error) => {
                    if clock::now().since(late.sent) >= LONGEST_SILENCE {
                        stuck.get_or_insert_with(|| Stuck::new(self));
                        self.state
                            .send_modify(|state| state.stuck.1 = Some(error.again()));
                    }
                    let is_unreachable = error.kind() == BackendErrorKind::Unreachable;
                    if is_unreachable || self.why_all_are_stuck().is_some() {
                        self.report_silence(late.sent, &error, notifier);
                    }
                }
            }
            since = clock::now();
            shortest = SHORTEST_PAUSE;
        }
    }

    async fn open_spare(
        &self,
        late: &Late<'_>,
        notifier: &Notifier,
    ) -> Result<Connection, BackendError> {
        let mut opening = pin!(async {
            let _one_at_a_time = self.spare.lock().await;
            let connect = || self.connect(Purpose::Spare { of: late.tag }, notifier);
            patience::open_spare(connect, || lock(&self.lease_limit).take()).await
        });
        loop {
            if let Some(outcome) = clock::within(POLL_INTERVAL, &mut opening).await {
                return outcome;
            }
            // The spare that is being opened may be another connection's.
            let queued = lock(&self.queue).stakes();
            let stakes = late.stakes.iter().chain(&queued);
            let leases = stakes.filter(|stake| matches!(stake, Stake::Lease(_)));
            let limits = leases.map(|stake| stake.doubt_after(notifier));
            let known = *lock(&self.lease_limit);
            let shortest = limits.chain(known).min();
            *lock(&self.lease_limit) = shortest;
        }
    }

    fn doubt_after(&self, late: &Late<'_>, notifier: &Notifier) -> Duration {
        // What has ended one connection has probably ended the others.
        if self.state.borrow().losses != late.losses {
            return Duration::ZERO;
        }
        // The requests in the queue may need this connection too.
        let queued = lock(&self.queue).stakes();
        let stakes = late.stakes.iter().chain(&queued);
        let limits = stakes.map(|stake| stake.doubt_after(notifier));
        limits.min().unwrap_or(LONGEST_SILENCE)
    }

    /// The reason, if all connections are stuck but the one for renewals and heartbeats.
    pub(super) fn why_all_are_stuck(&self) -> Option<BackendError> {
        let state = self.state.borrow();
        let (count, error) = &state.stuck;
        let error = error
            .as_ref()
            .filter(|_| *count > 0 && count + 1 >= state.open);
        error.map(BackendError::again)
    }

    /// Reports an outage once, although connections are open.
    fn report_silence(&self, since: Moment, error: &BackendError, notifier: &Notifier) {
        if self.state.borrow().silent_since.is_none() {
            self.state
                .send_modify(|state| state.silent_since = Some(since));
            notifier.unreachable(self.connector.name(), error);
        }
    }

    /// A late reply has arrived, so the server is no longer silent.
    pub(super) fn answered(&self, notifier: &Notifier) {
        let mut since = None;
        self.state.send_if_modified(|state| {
            since = state.silent_since.take();
            false
        });
        if let Some(since) = since {
            notifier.reachable(self.connector.name(), Some(clock::now().since(since)));
        }
    }
}
