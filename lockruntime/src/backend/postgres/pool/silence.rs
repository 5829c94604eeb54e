//! Replaces a silent connection, but only if it is dead (rule 2 of `backend/patience.rs`).
//!
//! A connection is dead if another one finds that the server isn't working on its statement
//! (invariant 7). A *probe* asks that over a free connection of the pool. If it gets no prompt
//! answer, or the statement hangs for a second, a spare connection asks too. The spare may reach a
//! new primary, while the pool's connections still lead to the old one.
//!
//! ```text
//!            no reply            a probe or the spare
//!            in time (a)         finds the statement gone            still no reply (f)
//!  Sent ---------------> Silent --------------------------> Suspect -------------------> Dead
//!    |                     |  |                                |                          ^
//!    |                     |  +-- no verdict in 60 s (g) ------|--------------------------+
//!    | reply               | reply                             | reply
//!    +---------------------+-----------------------------------+---> Answered
//!
//!  While it is silent, two loops run side by side:
//!
//!  probes:  ask ---> still working, or no answer ---> wait (b) ---> ask again
//!  spares:  head start (c) ---> log in and ask (d) ---> no verdict ---> pause (e) ---> log in again
//! ```
//!
//! A dead connection is replaced by the spare that found it dead, or else it reconnects. A silent
//! one also counts as *stuck* after (h), which `stuck.rs` reports. Long round trips raise the limits
//! of (a), (c), (f), a probe's answer and a lost login.
//!
//! | | Limit | Time | The case that needs it |
//! |---|---|---|---|
//! | a | `SILENCE_LIMIT` | 500 ms | A connection dies before a renewal, or a call with little time |
//! | a | `SHORT_SILENCE_LIMIT` | 200 ms | A gateway has dropped a connection that was `IDLE` for 1 s, or the pool has just lost another |
//! | a | The request's timeout, and `transfer_time` | By size | The server doesn't show a large statement that it is still receiving |
//! | b | [`INTERVAL`] | 1 s | A commit is slow, or the probe's own connection is dead. A loss in the pool ends this wait |
//! | b | `REPORT_AFTER` | 5 s | A silent probe waits this long for a loss before it is probed itself (rule 2 below) |
//! | c | [`HEAD_START`] | 50 ms | Only one connection is dead, so a probe finds it without a login |
//! | c | [`INTERVAL`] | 1 s | A probe has seen the statement, so it is probably just slow |
//! | d | `ATTEMPT_INTERVAL` | 1 s | The network has lost the login, so a second one starts beside it |
//! | d | `connect_timeout` | From the URL | A paused pooler accepts the login, and answers no statement |
//! | d | `BLIND_WAIT` | 2 s | The server hides its statements, so probes and spares assume that it works for this long |
//! | e | [`INTERVAL`] | 1 s | The spare was refused or answered, and a failover can end the hang at any moment |
//! | e | Doubling to [`LONGEST_PAUSE`] | 1 to 5 s | The spare has logged in and got no answer (rule 1 below) |
//! | f | [`LAST_WAIT`] | 20 ms, or as long as the probe took | The statement has just finished, and its reply is on its way |
//! | g | [`GIVE_UP_AFTER`] | 60 s | Nobody can ask, or the statement never ends |
//! | h | `REPORT_AFTER` | 5 s, and as long as the failed spare took | A short stall is no outage. `stuck.rs` checks this every 100 ms |
//!
//! 1. The pool opens one spare at a time, and pauses before the next. A pooler counts a client that
//!    is waiting for a server even after it has disconnected.
//! 2. A probe only causes more probes once the pool has lost a connection. Otherwise they would never
//!    end on a slow network.
//!
//! The search can be dropped at any point, which closes its spare.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{self, Either};

use super::{Pending, Pool, Wait};
use crate::backend::Notifier;
use crate::backend::patience::REPORT_AFTER;
use crate::backend::postgres::activity::{self, Silent};
use crate::backend::postgres::connect::Purpose;
use crate::backend::postgres::connection::Connection;
use crate::backend::postgres::queue::Kind;
use crate::backend::postgres::value::Id;
use crate::error::BackendErrorKind;
use crate::os::backoff::Backoff;
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;

/// How long a probe may take on a fast network before a spare is opened.
const HEAD_START: Duration = Duration::from_millis(50);
/// The time between two probes for one statement, and between two spares that fail.
const INTERVAL: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// How long the reply may still take after its statement has been found gone, at least.
const LAST_WAIT: Duration = Duration::from_millis(20);
/// After this time a connection is given up, whatever the server says.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// A statement that has been sent.
#[derive(Clone, Copy)]
pub(super) struct Statement<'a> {
    /// The comment that it starts with.
    pub(super) tag: &'a str,
    pub(super) sent: Moment,
    /// Without a reply for this long, its connection is silent.
    pub(super) limit: Duration,
    pub(super) is_probe: bool,
}

/// A connection is dead. The spare that has found that out can take its place.
pub(super) struct Dead(pub(super) Option<Box<Connection>>);

/// When the pool may open its next spare.
pub(super) struct SparePause {
    until: Moment,
    lengths: Backoff,
}

impl Default for SparePause {
    fn default() -> Self {
        Self {
            until: Moment::ZERO,
            lengths: Backoff::new(INTERVAL, LONGEST_PAUSE),
        }
    }
}

impl SparePause {
    /// A spare that was opened at `opened` has ended without replacing a connection.
    /// `has_logged_in` is only set if it got no answer, so that a pooler may still count it.
    fn start(&mut self, opened: Moment, now: Moment, has_logged_in: bool) {
        if opened > self.until + LONGEST_PAUSE {
            self.lengths.reset();
        }
        self.until = if has_logged_in {
            now + self.lengths.advance()
        } else {
            opened + INTERVAL
        };
    }
}

/// A spare that is being opened. It starts the pause when it is dropped, also if the silent
/// connection has answered meanwhile.
struct Attempt<'a> {
    pause: &'a mut SparePause,
    opened: Moment,
    has_logged_in: AtomicBool,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let has_logged_in = self.has_logged_in.load(Ordering::Relaxed);
        self.pause.start(self.opened, clock::now(), has_logged_in);
    }
}

impl Pool {
    /// Waits for the reply to a statement, also after it is late (rule 1 of `backend/patience.rs`).
    pub(super) async fn await_reply<T>(
        &self,
        statement: Statement<'_>,
        reply: impl Future<Output = T>,
        notifier: &Notifier,
    ) -> Result<T, Dead> {
        let mut reply = pin!(reply);
        let limit = statement.limit.max(self.round_trip() * 2);
        let limit = self.min_wait.raise_halfway(limit);
        if let Some(reply) = clock::within(limit, &mut reply).await {
            return Ok(reply);
        }
        // This future is boxed because it is large and rare.
        let dead = Box::pin(async {
            let search = clock::within(GIVE_UP_AFTER, self.find_dead(statement, notifier));
            let report = self.report_if_stuck(statement.sent, notifier);
            match future::select(pin!(search), pin!(report)).await {
                Either::Left((dead, _)) => dead.unwrap_or(Dead(None)),
                Either::Right((never, _)) => match never {},
            }
        });
        match future::select(reply, dead).await {
            Either::Left((reply, _)) => {
                self.answered(notifier);
                Ok(reply)
            }
            Either::Right((dead, _)) => Err(dead),
        }
    }

    fn round_trip(&self) -> Duration {
        lock(&self.clock).round_trip()
    }

    /// Completes if the connection of this statement is dead.
    async fn find_dead(&self, statement: Statement<'_>, notifier: &Notifier) -> Dead {
        let silent = Silent {
            tag: statement.tag,
            since: statement.sent,
        };
        if statement.is_probe {
            let has_lost_one = self.until(|state| state.last_loss >= statement.sent);
            clock::within(REPORT_AFTER, has_lost_one).await;
        }
        let is_working = AtomicBool::new(false);
        let probes = async {
            while self.probe(silent).await {
                is_working.store(true, Ordering::Relaxed);
                let error = self.error(BackendErrorKind::NotReady, activity::STILL_HANGS);
                self.note_trouble(error, clock::now());
                clock::within(INTERVAL, self.next_loss()).await;
            }
        };
        let spare = self.open_spare(silent, &is_working, notifier);
        match future::select(pin!(probes), pin!(spare)).await {
            Either::Left(((), _)) => Dead(None),
            Either::Right((spare, _)) => {
                clock::sleep(LAST_WAIT).await;
                Dead(Some(Box::new(spare)))
            }
        }
    }

    /// Whether the server still works on the statement. Asks until a connection answers.
    async fn probe(&self, silent: Silent<'_>) -> bool {
        loop {
            let limit = INTERVAL.max(self.round_trip() * 4);
            let asked = clock::now();
            let values = activity::arguments(silent.tag, 0);
            let mut probe =
                Pending::new(self, Kind::Probe, Id::default(), values, Wait::new(limit));
            let answer = async {
                let reply = probe.rows().await.map_err(Into::into);
                match activity::read(reply) {
                    Ok(is_working) => silent.may_be_working(is_working),
                    Err(_) => future::pending().await,
                }
            };
            // After a loss there is a new connection to ask, while this probe may be on a dead one.
            let again = clock::within(limit, self.next_loss());
            if let Either::Left((is_working, _)) = future::select(pin!(answer), pin!(again)).await {
                if !is_working {
                    // On a busy machine, the statement can be as slow as the probe without showing.
                    clock::sleep(clock::now().since(asked).max(LAST_WAIT)).await;
                }
                return is_working;
            }
        }
    }

    /// Completes with a new connection that has found the statement gone. `is_working` is set once a
    /// probe has seen it.
    async fn open_spare(
        &self,
        silent: Silent<'_>,
        is_working: &AtomicBool,
        notifier: &Notifier,
    ) -> Connection {
        loop {
            let mut pause = self.spare.lock().await;
            let head_start = HEAD_START + self.round_trip();
            clock::sleep(pause.until.since(clock::now()).max(head_start)).await;
            if is_working.load(Ordering::Relaxed) {
                clock::sleep((silent.since + INTERVAL).since(clock::now())).await;
            }
            let attempt = Attempt {
                pause: &mut pause,
                opened: clock::now(),
                has_logged_in: AtomicBool::new(false),
            };
            let purpose = Purpose::Spare {
                of: silent,
                round_trip: self.round_trip(),
                has_logged_in: &attempt.has_logged_in,
            };
            match self.connect(purpose, notifier).await {
                Ok(spare) => {
                    drop(attempt);
                    *pause = SparePause::default();
                    return spare;
                }
                Err(error) => self.note_trouble(error, attempt.opened),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the pauses after spares that take no time, each opened `idle` after it may be.
    fn pauses(has_logged_in: bool, idle: u64) -> [u64; 5] {
        let mut pause = SparePause::default();
        [(); 5].map(|()| {
            let now = pause.until + Duration::from_secs(idle);
            pause.start(now, now, has_logged_in);
            pause.until.since(now).as_secs()
        })
    }

    #[test]
    fn the_pause_doubles_while_spares_log_in_and_get_no_answer() {
        assert_eq!(pauses(true, 0), [1, 2, 4, 5, 5]);
        assert_eq!(pauses(true, 6), [1; 5], "each is another incident");
        assert_eq!(pauses(false, 0), [1; 5], "the server may be back soon");
    }
}
