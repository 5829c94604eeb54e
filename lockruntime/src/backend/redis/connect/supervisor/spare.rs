//! Replaces a silent connection, but only if it is dead (rule 2 of `backend/patience.rs`).
//!
//! A stalled server answers the old connection before a new one, because its requests arrived first.
//! So a spare that is ready while the old connection is still silent proves that one dead.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{self, Either};

use super::handshake::Connected;
use super::{PAUSES, Supervisor};
use crate::backend::Notifier;
use crate::backend::patience::LONGEST_SILENCE;
use crate::backend::redis::connect::connection::Connection;
use crate::backend::redis::connect::endpoint::CONNECT_TIMEOUT;
use crate::backend::redis::connect::failure::Failure;
use crate::clock;

/// How often the old connection is looked at while a spare is being opened.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Connecting takes at most this many round trips, with TLS and sentinels.
const ROUND_TRIPS_TO_CONNECT: u32 = 10;

impl Supervisor {
    /// Completes with the connection that replaces `old`, if that one dies silently.
    pub(super) async fn spare_for(
        &self,
        old: &Connection,
        channel: &str,
        notifier: &Notifier,
    ) -> Connected {
        let silence = &old.liveness.silence;
        loop {
            silence.doubted().await;
            self.refresh_cluster();
            let opening = async {
                let mut pauses = PAUSES;
                loop {
                    match self.open_spare(old, channel, notifier).await {
                        Ok(spare) => return spare,
                        Err(failure) => self.emit_lost(&failure),
                    }
                    clock::sleep(pauses.advance()).await;
                }
            };
            let answers = async {
                while silence.is_doubted() {
                    clock::sleep(POLL_INTERVAL).await;
                }
            };
            if let Either::Left((spare, _)) = future::select(pin!(opening), pin!(answers)).await
                && silence.stays_doubted().await
            {
                self.report_round_trip(spare.connection.round_trip(), notifier);
                return spare;
            }
            if self.down_since.load(Ordering::Relaxed) > 0 {
                self.emit_reached();
            }
        }
    }

    /// One attempt. The network may have lost it, or a name may lead to a new master by now, so it
    /// is given up for the next one in time for the leases that depend on it.
    async fn open_spare(
        &self,
        old: &Connection,
        channel: &str,
        notifier: &Notifier,
    ) -> Result<Connected, Failure> {
        let begun = clock::now();
        let shortest = CONNECT_TIMEOUT.max(old.round_trip() * ROUND_TRIPS_TO_CONNECT);
        let mut limit = LONGEST_SILENCE;
        let mut connecting = pin!(self.connect(channel, notifier, true));
        while clock::now().since(begun) < limit.max(shortest) {
            if let Some(outcome) = clock::within(POLL_INTERVAL, &mut connecting).await {
                return outcome;
            }
            if clock::now().since(begun) >= CONNECT_TIMEOUT {
                self.emit_lost(&self.source.no_reply());
            }
            limit = limit.min(old.liveness.silence.take_lease_limit().unwrap_or(limit));
        }
        Err(self.source.no_reply())
    }
}
