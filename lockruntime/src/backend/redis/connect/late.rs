//! Waits for a reply, also after it is late (rule 1 of `backend/patience.rs`).
//!
//! ```text
//!  sent ---> first look ---> late ------------------------------> given up
//!            reports the     starts the check for a lost request  its patience is over, or its
//!            silence         and a cluster's refresh              connection is silent and replaced
//! ```
//!
//! A wait can be dropped at any point. What it has reported stays until the next reply.

use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{self, Either};

use super::connection::Connection;
use super::silence::READING_PAUSE;
use crate::backend::patience::{SHORTEST_SILENCE, Stake};
use crate::clock::{self, Moment};

/// How often a request without a reply reports the silence. A reject call has only a second.
const LOOK_INTERVAL: Duration = Duration::from_millis(300);
/// The longest time that another connection gets to catch up with a check.
const LONGEST_LAG: Duration = Duration::from_secs(1);

/// How one request waits for its reply.
#[derive(Clone, Copy)]
pub(in crate::backend::redis) struct Wait {
    /// After this time the reply is late.
    pub(in crate::backend::redis) timeout: Duration,
    /// A late reply is still awaited until then.
    pub(in crate::backend::redis) reply_by: Moment,
    pub(in crate::backend::redis) stake: Stake,
    /// The request is so large that sending it may take its whole timeout.
    pub(in crate::backend::redis) is_large: bool,
}

impl Wait {
    /// A wait that ends with its timeout.
    pub(in crate::backend::redis) fn new(timeout: Duration, stake: Stake) -> Self {
        Self {
            timeout,
            reply_by: Moment::ZERO,
            stake,
            is_large: false,
        }
    }
}

impl Connection {
    /// Waits for a call with nothing at stake, for at most `limit`.
    pub(in crate::backend::redis) fn within<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = T>,
    ) -> impl Future<Output = Option<T>> {
        self.await_reply(Wait::new(limit, Stake::Nothing), call, || {})
    }

    /// Waits for a call, and calls `on_late` from time to time while it is late. Returns `None` if
    /// the reply is given up.
    pub(in crate::backend::redis) async fn await_reply<T>(
        &self,
        wait: Wait,
        call: impl Future<Output = T>,
        on_late: impl Fn(),
    ) -> Option<T> {
        let mut call = pin!(call);
        let first_look = if wait.is_large {
            wait.timeout
        } else {
            wait.timeout.min(LOOK_INTERVAL)
        };
        if let Some(reply) = clock::within(first_look, &mut call).await {
            self.slowdown.met(first_look);
            return Some(reply);
        }
        // This future is boxed because it is large and rare.
        Box::pin(self.keep_waiting(clock::now() - first_look, wait, call, on_late)).await
    }

    async fn keep_waiting<T>(
        &self,
        sent: Moment,
        wait: Wait,
        mut call: Pin<&mut impl Future<Output = T>>,
        on_late: impl Fn(),
    ) -> Option<T> {
        let silence = &self.liveness.silence;
        if silence.follows_idle_time(sent) {
            self.report_silence(sent, Stake::Within(Duration::ZERO));
        }
        let mut is_late = false;
        loop {
            self.report_silence(sent, wait.stake);
            if !is_late && clock::now() >= sent + wait.timeout {
                if let Some(reply) = clock::within(READING_PAUSE, &mut call).await {
                    return Some(reply);
                }
                is_late = true;
                self.slowdown.missed(wait.timeout);
                self.request_check();
            }
            if is_late {
                on_late();
            }
            let until = if is_late {
                wait.reply_by
            } else {
                sent + wait.timeout
            };
            let now = clock::now();
            let is_dead = self.was_replaced() && silence.lasts(SHORTEST_SILENCE);
            if is_late && now >= until || is_dead || self.is_retired() {
                return None;
            }
            let replacement = async {
                if self.was_replaced() {
                    future::pending().await
                } else {
                    self.liveness.replacement().await;
                }
            };
            let reply = clock::within(until.since(now).min(LOOK_INTERVAL), &mut call);
            if let Either::Left((Some(reply), _)) =
                future::select(pin!(reply), pin!(replacement)).await
            {
                if !is_late {
                    self.slowdown.met(wait.timeout);
                }
                return Some(reply);
            }
        }
    }

    /// Reports that a request with this stake, which was sent at `sent`, has no reply yet.
    pub(in crate::backend::redis) fn report_silence(&self, sent: Moment, stake: Stake) {
        let limit = stake.doubt_after(&self.notifier).max(self.round_trip() * 2);
        let is_for_lease = matches!(stake, Stake::Lease(_));
        self.liveness.silence.report(sent, limit, is_for_lease);
    }

    /// Whether this connection has overtaken another one to the same server, which has been silent
    /// since `since`. Then that one is stuck, because the server works. Ask repeatedly: the first call
    /// only starts a check.
    pub(in crate::backend::redis) fn overtakes(&self, since: Moment, stake: Stake) -> bool {
        let due = since + SHORTEST_SILENCE.max(self.round_trip() * 2);
        let now = clock::now();
        let sent = Moment::from_nanos(self.check_sent.load(Ordering::Relaxed));
        let answered = Moment::from_nanos(self.check_answered.load(Ordering::Relaxed));
        if sent >= due && answered >= sent {
            // After a stall, the other connection's replies arrive a little later than this one.
            return now >= answered + answered.since(sent).min(LONGEST_LAG);
        }
        if now >= due {
            if answered >= sent {
                self.request_check();
            }
            let asked = if answered >= sent { now } else { sent };
            self.report_silence(asked, stake);
        }
        false
    }
}
