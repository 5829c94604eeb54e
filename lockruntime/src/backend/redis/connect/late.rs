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
use crate::backend::patience::{REPORT_AFTER, SHORT_SILENCE_LIMIT, SILENCE_LIMIT};
use crate::os::clock::{self, Moment};

/// How often a request without a reply reports the silence. A reject call has only a second.
const LOOK_INTERVAL: Duration = Duration::from_millis(300);
/// The longest time that another connection gets to catch up with a check.
const LONGEST_LAG: Duration = Duration::from_secs(1);

/// How one request waits for its reply.
#[derive(Clone, Copy)]
pub(crate) struct Wait {
    /// After this time the reply is late.
    pub(crate) timeout: Duration,
    /// A late reply is still awaited until then.
    pub(crate) reply_by: Moment,
    /// Without any reply for this long, the connection is silent.
    silence_limit: Duration,
    /// For how long the request may occupy the connection, for example because it is large.
    pub(crate) allowance: Duration,
}

impl Wait {
    /// A wait that ends with its timeout.
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            reply_by: Moment::ZERO,
            silence_limit: SILENCE_LIMIT,
            allowance: Duration::ZERO,
        }
    }
}

impl Connection {
    /// Waits for at most `limit` for a command that a proxy may be slow to answer, such as `INFO`.
    /// Each new connection sends one, so it must not cause a reconnect.
    pub(crate) fn within<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = T>,
    ) -> impl Future<Output = Option<T>> {
        let limit = self.min_wait.raise(limit);
        let wait = Wait {
            silence_limit: REPORT_AFTER,
            allowance: limit,
            ..Wait::new(limit)
        };
        self.await_reply(wait, call, || {})
    }

    /// Waits for a call, and calls `on_late` from time to time while it is late. Returns `None` if
    /// the reply is given up.
    pub(crate) async fn await_reply<T>(
        &self,
        wait: Wait,
        call: impl Future<Output = T>,
        on_late: impl Fn(),
    ) -> Option<T> {
        let mut call = pin!(call);
        let silence = &self.liveness.silence;
        let _allowance = (!wait.allowance.is_zero()).then(|| silence.allow(wait.allowance));
        let first_look = wait.timeout.min(LOOK_INTERVAL);
        if let Some(reply) = clock::within(first_look, &mut call).await {
            self.slowdown.met(first_look);
            return Some(reply);
        }
        // This future is boxed because it is large and rare.
        Box::pin(self.keep_waiting(clock::now() - first_look, wait, call, on_late)).await
    }

    /// Waits for the reply to a renewal that has been reported as failed. That ends when the
    /// connection is replaced, because its server may be a former master then.
    pub(crate) async fn await_late_reply<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = T>,
    ) -> Option<T> {
        let reply = clock::within(limit, call);
        match future::select(pin!(self.liveness.replacement()), pin!(reply)).await {
            Either::Left(_) => None,
            Either::Right((reply, _)) => reply,
        }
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
            self.report_silence(sent, SHORT_SILENCE_LIMIT);
        }
        self.report_silence(sent, wait.silence_limit);
        silence.count_overdue();
        let mut is_late = false;
        loop {
            self.report_silence(sent, wait.silence_limit);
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
            let is_dead = self.was_replaced() && silence.lasts(SHORT_SILENCE_LIMIT);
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

    /// Reports that the request of `sent` has no reply yet. A slow network lengthens the `limit`.
    fn report_silence(&self, sent: Moment, limit: Duration) {
        let limit = limit.max(self.round_trip() * 2);
        let limit = self.min_wait.raise_halfway(limit);
        self.liveness.silence.report(sent, limit);
    }

    /// Whether this connection has overtaken another one to the same server, which has been silent
    /// since `since`. Then that one is stuck, because the server works. Ask repeatedly: the first call
    /// only starts a check.
    pub(crate) fn overtakes(&self, since: Moment) -> bool {
        let due = since + SHORT_SILENCE_LIMIT.max(self.round_trip() * 2);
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
            // What has ended the other connection has probably ended this one too.
            self.report_silence(asked, SHORT_SILENCE_LIMIT);
        }
        false
    }
}
