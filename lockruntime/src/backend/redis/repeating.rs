//! Sends a new master the releases that the old one had confirmed. `recent.rs` has the rules.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future;
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::RedisShared;
use super::connect::Connection;
use super::recent::{RecentRelease, Repetition};
use crate::backend::{
    BackendError, Notification, Notifier, Patience, ReleaseRequest, Released, WithdrawRequest,
};
use crate::os::clock;
use crate::timing::transfer_time;

/// How many requests a master gets at the same time, unless it refuses them.
const AT_ONCE: usize = 100;
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
/// During a pause, another process's retry can overtake the results that are still pending.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The pause after the refusal of a result with this many bytes. It grows, because a master only
/// refuses a result after it has received all of it.
fn find_pause(result_size: usize) -> Duration {
    transfer_time(result_size as u64).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
}

impl RedisShared {
    /// Remembers a request that was confirmed on this connection of the manager.
    pub(super) fn remember(&self, connection: &Connection, request: RecentRelease) {
        let master = match self.topology.single() {
            Some(_) => "",
            None => connection.address(),
        };
        self.recent.add(master, &connection.liveness, request);
    }

    /// Returns a notifier that also tells [`repeat_recent`](Self::repeat_recent) of reconnections.
    pub(super) fn watch_reconnections(self: &Arc<Self>, notifier: &Notifier) -> Notifier {
        let shared = Arc::downgrade(self);
        notifier.filter_map(move |notification| {
            if notification == Notification::Reconnected
                && let Some(shared) = shared.upgrade()
            {
                shared.recent.changed.notify_one();
            }
            Some(notification)
        })
    }

    /// Repeats what replaced masters may not have passed on, forever. Each master has its own
    /// future, so that one whose successor is down doesn't hold up the others.
    pub(super) async fn repeat_recent(&self, notifier: &Notifier) {
        let mut running = FuturesUnordered::new();
        loop {
            let work = async {
                while running.next().await.is_some() {}
                future::pending::<()>().await;
            };
            future::select(pin!(self.recent.changed.notified()), pin!(work)).await;
            for master in self.recent.start(|master| self.topology.has_left(master)) {
                running.push(self.repeat_pending(master, notifier));
            }
        }
    }

    async fn repeat_pending(&self, master: Arc<str>, notifier: &Notifier) {
        let mut at_once = AT_ONCE;
        loop {
            let next = self.recent.next(&master, at_once, clock::now());
            if next.is_empty() {
                return;
            }
            let replies = future::join_all(next.iter().map(|it| self.repeat(it, notifier))).await;
            let mut done = Vec::new();
            let mut refused = Vec::new();
            let mut largest_refused = 0;
            for (repetition, reply) in next.into_iter().zip(replies) {
                match reply {
                    Err(error) if error.kind().is_transient() => {
                        refused.push(Arc::clone(repetition.request.record()));
                        largest_refused = largest_refused.max(repetition.request.result_size());
                        continue;
                    }
                    Ok(true) => at_once = AT_ONCE,
                    Ok(false) | Err(_) => {}
                }
                done.push(repetition.id);
            }
            self.recent.settle(&master, &done, &refused);
            // Rule 5.
            if !refused.is_empty() {
                at_once = 1;
                clock::sleep(find_pause(largest_refused)).await;
            }
        }
    }

    /// Returns whether the reply shows that the master accepts writes. One that refuses them still
    /// answers a release that finds nothing to change.
    async fn repeat(
        &self,
        repetition: &Repetition,
        notifier: &Notifier,
    ) -> Result<bool, BackendError> {
        // A slow master gets no second request because of that.
        let patience = Patience {
            reply_by: repetition.gives_up,
            valid_until: None,
        };
        // The next ticket of this process gets no message, so it would wait for a heartbeat.
        let wake_next = |released| {
            if let Released::HandedOffHere(handoff) = released {
                notifier.handoff(handoff);
            }
        };
        let withdraw = match repetition.request.clone() {
            RecentRelease::Ticket(withdraw) => WithdrawRequest {
                patience,
                ..withdraw
            },
            RecentRelease::Lock(release) => {
                let release = ReleaseRequest {
                    patience,
                    ..release
                };
                let (_, released) = self.release(&release).await?;
                wake_next(released);
                // Rule 2.
                let (Released::NotHeld, Some(holder)) = (released, release.queued_as) else {
                    return Ok(released != Released::NotHeld || release.result.is_some());
                };
                WithdrawRequest {
                    record: release.record,
                    ticket: release.ticket,
                    sharing: release.sharing,
                    unmark: false,
                    timeout: release.timeout,
                    holder: *holder,
                    patience,
                }
            }
        };
        let (_, withdrawn) = self.withdraw(&withdraw).await?;
        wake_next(withdrawn.released);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_with_the_refused_result_up_to_a_second() {
        for (size, millis) in [(0, 100), (25_000, 100), (200_000, 800), (16 << 20, 1_000)] {
            assert_eq!(find_pause(size), Duration::from_millis(millis), "{size}");
        }
    }
}
