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
use crate::backend::patience::{self, REPORT_AFTER};
use crate::backend::redis::connect::connection::Connection;
use crate::backend::redis::connect::endpoint::{CONNECT_TIMEOUT, LONGEST_ATTEMPT};
use crate::os::clock;

/// How often to look whether the old connection has answered.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Supervisor {
    /// Completes with the connection that replaces `old`, if that one dies silently.
    pub(super) async fn spare_for(
        &self,
        old: &Connection,
        channel: &str,
        notifier: &Notifier,
    ) -> Connected {
        let silence = &old.liveness.silence;
        let connect = || async {
            let outcome =
                clock::within(LONGEST_ATTEMPT, self.connect(channel, notifier, true)).await;
            outcome.unwrap_or_else(|| Err(self.source.no_reply()))
        };
        loop {
            let since = silence.detect().await;
            let outage_at = since + REPORT_AFTER;
            self.refresh_cluster();
            let opening = async {
                let mut pauses = PAUSES;
                loop {
                    match patience::open_spare(connect, old.round_trip()).await {
                        Ok(spare) => return spare,
                        Err(failure) if clock::now() >= outage_at => self.emit_lost(&failure),
                        Err(_) => {}
                    }
                    clock::sleep(pauses.advance()).await;
                }
            };
            let answers = async {
                while silence.last_reply() <= since {
                    // A failed attempt names the cause, so it gets time to be reported first.
                    if clock::now() >= outage_at + CONNECT_TIMEOUT {
                        self.emit_lost(&self.source.no_reply());
                    }
                    clock::sleep(POLL_INTERVAL).await;
                }
            };
            if let Either::Left((spare, _)) = future::select(pin!(opening), pin!(answers)).await
                && silence.continues(since).await
            {
                self.report_round_trip(spare.connection.round_trip(), notifier);
                return spare;
            }
            if self.down_since.load(Ordering::Relaxed) > 0 {
                self.emit_reached();
            }
        }
    }
}
