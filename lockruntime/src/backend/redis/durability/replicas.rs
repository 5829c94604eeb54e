//! Confirms grants by replicas, so that a failover to one of them doesn't lose the lock.
//!
//! This makes a lost lock less likely, not impossible: if fewer replicas confirm than there are, another one can be promoted.

use std::time::Duration;

use redis::Value;

use crate::backend::redis::connect::Connection;
use crate::backend::redis::renewal::Renewal;
use crate::backend::redis::reply;
use crate::backend::redis::script::Script;
use crate::backend::{BackendError, BackendErrorKind, Handoff, Notification, Notifier, Renewed};
use crate::os::clock::Moment;
use crate::token::FencingToken;

/// How many replicas must have a grant.
pub(crate) struct Replicas {
    count: usize,
    touch: Script,
}

impl Replicas {
    pub(crate) fn new(count: usize) -> Self {
        Self {
            count,
            touch: Script::new(include_str!("../scripts/touch.lua")),
        }
    }

    /// Waits until the replicas have the renewal. The renewal runs again on the connection that waits, because `WAIT` only covers
    /// that connection's own writes. A slow master is awaited until `reply_by`.
    pub(crate) async fn confirm(
        &self,
        connection: &Connection,
        renewal: &Renewal<'_>,
        limit: Duration,
        reply_by: Moment,
    ) -> Result<(), BackendError> {
        let touch = self.touch.whole(1, |command| {
            command.arg(&*renewal.request.record);
        });
        let commands = [renewal.whole(), touch];
        let have = match connection
            .replicated(&commands, self.count, limit / 2, reply_by)
            .await
        {
            Some((replies, have)) if is_done(&replies, renewal.request.token) => have,
            Some(_) | None => 0,
        };
        if usize::try_from(have).is_ok_and(|have| have >= self.count) {
            return Ok(());
        }
        Err(BackendError::new(
            BackendErrorKind::NotReplicated,
            format!(
                "{have} replicas of Redis at {} confirmed the lock in time, but confirm_replicas \
                 requires {}; check INFO replication",
                connection.address(),
                self.count
            ),
        ))
    }
}

/// Whether the server did the renewal, and the write after it.
fn is_done(replies: &[Value], token: FencingToken) -> bool {
    matches!(replies, [renewed, Value::Int(1)] if reply::renewed(renewed, token) == Some(Renewed::Renewed))
}

/// Removes the grant from a handoff, because it isn't confirmed yet. The waiter then acquires as usual, and the reply is confirmed.
pub(crate) fn without_grant(handoff: Handoff) -> Handoff {
    Handoff::new(handoff.ticket, handoff.number, FencingToken::new(0))
}

/// The same for all handoff messages.
pub(crate) fn without_grants(notifier: Notifier) -> Notifier {
    notifier.filter_map(|notice| {
        Some(match notice {
            Notification::Handoff(handoff) => Notification::Handoff(without_grant(handoff)),
            Notification::TryNow(_) | Notification::Reconnected | Notification::RoundTrip(_) => {
                notice
            }
        })
    })
}
