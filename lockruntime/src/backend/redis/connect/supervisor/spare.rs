//! Replaces a silent connection, but only if it is dead (rule 2 of `backend/patience.rs`).
//!
//! A stalled server answers the old connection before a new one, because its requests arrived first.
//! So a spare that is ready while the old connection is still silent proves that one dead.

use std::pin::pin;
use std::sync::atomic::Ordering;

use futures_util::future::{self, Either};

use super::handshake::Connected;
use super::{PAUSES, Supervisor};
use crate::backend::Notifier;
use crate::backend::patience::{self, SPARE_INTERVAL};
use crate::backend::redis::connect::connection::Connection;
use crate::backend::redis::connect::endpoint::{CONNECT_TIMEOUT, LONGEST_ATTEMPT};
use crate::backend::redis::connect::failure::Failure;
use crate::clock;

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
                    clock::sleep(SPARE_INTERVAL).await;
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

    /// Reports an outage if the spare gets no answer soon either.
    async fn open_spare(
        &self,
        old: &Connection,
        channel: &str,
        notifier: &Notifier,
    ) -> Result<Connected, Failure> {
        let connect = || async {
            let outcome =
                clock::within(LONGEST_ATTEMPT, self.connect(channel, notifier, true)).await;
            outcome.unwrap_or_else(|| Err(self.source.no_reply()))
        };
        let lease_limit = || old.liveness.silence.take_lease_limit();
        let mut opening = pin!(patience::open_spare(connect, lease_limit));
        if let Some(outcome) = clock::within(CONNECT_TIMEOUT, &mut opening).await {
            return outcome;
        }
        self.emit_lost(&self.source.no_reply());
        opening.await
    }
}
