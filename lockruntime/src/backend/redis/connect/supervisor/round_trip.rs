//! Measures the round trip of a slow network, so that timeouts can follow it.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{self, FutureExt};

use super::Supervisor;
use crate::backend::Notifier;
use crate::backend::redis::connect::connection::Connection;
use crate::os::backoff::Backoff;
use crate::os::clock;
use crate::timing::SLOW_ROUND_TRIP;

/// The pauses before a long round trip is measured again.
const MEASURING_PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

impl Supervisor {
    /// Reports each change of the round trip, forever.
    pub(super) async fn follow_round_trip(
        &self,
        connection: &Connection,
        channel: &str,
        notifier: &Notifier,
    ) {
        loop {
            let measuring = self.measure_while_slow(connection, channel, notifier);
            let measuring = pin!(measuring.then(|()| future::pending()));
            let changed = pin!(connection.next_round_trip());
            let (round_trip, _) = future::select(changed, measuring).await.factor_first();
            self.report_round_trip(round_trip, notifier);
        }
    }

    /// Measures the round trip until it is short. Otherwise a slow moment would lengthen all timeouts for as long as the connection lives.
    async fn measure_while_slow(
        &self,
        connection: &Connection,
        channel: &str,
        notifier: &Notifier,
    ) {
        let mut pauses = MEASURING_PAUSES;
        while connection.is_slow() {
            clock::sleep(pauses.advance()).await;
            let ([unknown_script, _], sent) = (self.rights_requests(channel), clock::now());
            // any other error may come from a proxy on the way
            if let Err(error) = connection.send(&unknown_script).await
                && error.code() == Some("NOSCRIPT")
            {
                let round_trip = connection.add_round_trip(clock::now().since(sent));
                self.report_round_trip(round_trip, notifier);
            }
        }
    }

    /// Reports a round trip if the network is slow, or no longer is, so that timeouts follow it.
    pub(super) fn report_round_trip(&self, round_trip: Duration, notifier: &Notifier) {
        let slow = round_trip >= SLOW_ROUND_TRIP;
        if self.slow.swap(slow, Ordering::Relaxed) || slow {
            notifier.round_trip(round_trip);
        }
    }
}
