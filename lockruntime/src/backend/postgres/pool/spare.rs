//! Replaces a silent connection, but only if it is dead (rule 2 of `backend/patience.rs`).
//!
//! A connection is dead if a spare one gets answers, and the server isn't working on its statement
//! (invariant 7). The pool opens one spare at a time.

use std::time::Duration;

use super::Pool;
use crate::backend::Notifier;
use crate::backend::patience::{LONGEST_SILENCE, Stake};
use crate::backend::postgres::connect::Purpose;
use crate::backend::postgres::connection::Connection;
use crate::clock::{self, Moment};
use crate::error::BackendErrorKind;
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

impl Pool {
    /// Completes with the connection that replaces the one of this statement, if that one is dead.
    pub(super) async fn spare_for(&self, late: &Late<'_>, notifier: &Notifier) -> Connection {
        let mut since = late.sent;
        let mut shortest = Duration::ZERO;
        loop {
            while clock::now().since(since) < self.doubt_after(late, notifier).max(shortest) {
                clock::sleep(POLL_INTERVAL).await;
            }
            let _one_at_a_time = self.spare.lock().await;
            match self
                .connect(Purpose::Spare { of: late.tag }, notifier)
                .await
            {
                Ok(spare) => {
                    clock::sleep(LAST_WAIT).await;
                    return spare;
                }
                Err(error) if error.kind() == BackendErrorKind::Unreachable => {
                    let is_first = self.state.send_if_modified(|state| {
                        let is_first = state.silent_since.is_none();
                        state.silent_since.get_or_insert(late.sent);
                        is_first
                    });
                    if is_first {
                        notifier.unreachable(self.connector.name(), &error);
                    }
                }
                Err(_) => {}
            }
            since = clock::now();
            shortest = SHORTEST_PAUSE;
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
