//! Acquires a lock on a quorum: decides which attempts to make, and how long their votes last.
//!
//! ```text
//!  +--> attempt with a new token --+--> a majority grants the whole lease: held
//!  |                               +--> a majority grants a short lease: extend it, held
//!  |                               +--> other tickets have it, or are first: queued or busy
//!  |                               +--> too few nodes reply: an error
//!  +--- while there is time -------+    the token is too small, the quorum is new, the votes are
//!                                       split, or they came too late to be extended
//! ```
//!
//! `retry.rs` chooses among these paths, and explains a split. The watchdog only drops a request
//! when its thread ends. The votes then expire.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Quorum;
use super::attempt::{Attempt, Ballot};
use super::retriers::RetryRole;
use super::retry::{LostAttempt, NextStep};
use super::round::{Round, last_chance};
use super::tally::{Tally, Verdict};
use super::votes::Outcome;
use crate::backend::redis::Node;
use crate::backend::{AcquireReply, AcquireRequest, Acquired, BackendError, BackendErrorKind};
use crate::options::Mode;
use crate::os::backoff::Backoff;
use crate::os::clock::{self, Moment};
use crate::os::identity;

/// If several callers tried at the same time and none has a majority, each waits for a random part of this time, so that one of them comes
/// first. It doubles.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(25));
/// A request ends this long before its call, so that the call's error says why each node failed. The
/// manager pauses for as long after a failure, so no further request fits in.
const REPORTING_TIME: Duration = Duration::from_millis(5);

impl Quorum {
    pub(super) async fn acquire(self: &Arc<Self>, request: &AcquireRequest) -> AcquireReply {
        let mut in_doubt_until = Moment::ZERO;
        let outcome = self.compete(request, &mut in_doubt_until).await;
        // By this process's clock, because each node has its own. With 0 the manager wouldn't even
        // withdraw the ticket once.
        let last = clock::millis_up(in_doubt_until.since(Moment::ZERO)).max(1);
        AcquireReply::new(outcome, last)
    }

    /// Sets `in_doubt_until` if it fails for lack of replies. The late votes of a mere minority are
    /// the cleaner's job, so that they delay no shutdown.
    async fn compete(
        self: &Arc<Self>,
        request: &AcquireRequest,
        in_doubt_until: &mut Moment,
    ) -> Result<Acquired, BackendError> {
        let started = clock::now();
        let validity = find_validity(request);
        let mut until = started + validity;
        if !self.has_seen_data.load(Ordering::Relaxed) {
            self.connect(request.valid, until).await?;
        }
        let arrival = self.arrival(request);
        let short_lease = find_short_lease(request);
        // After this time, short votes would expire before a second round reaches them.
        let slowest_short_win = short_lease * 3 / 4;
        // With less time than this, an attempt would get no replies.
        let shortest_attempt = request.valid / 4;
        // A call that doesn't queue retries splits until one such attempt is left of its timeout.
        let split_retry_deadline = started + (request.valid - shortest_attempt);
        let mut splits = 0;
        let mut role = RetryRole::new(self, request);
        let mut lasting_owner = None;
        // The duration of an attempt that a majority has granted too late.
        let mut slow_win: Option<Duration> = None;
        loop {
            let mut ballot = Ballot {
                request: request.clone(),
                token: self.next_token(),
                arrival,
                until,
            };
            // Rule 3 of `quorum`.
            if slow_win.is_none() && (splits > 0 || !self.is_healthy()) {
                ballot.request.lease = short_lease;
            }
            let is_short = ballot.request.lease < request.lease;
            let token = ballot.token;
            let sent = clock::now();
            let longest_hold = find_longest_hold(short_lease, slow_win.unwrap_or_default());
            let mut attempt = Attempt::run(self, ballot, longest_hold).await;
            let took = clock::now().since(sent);
            let outcome = self.judge(&attempt);
            if outcome == Outcome::Held && is_short && took >= slowest_short_win {
                attempt.let_votes_expire();
            } else if outcome == Outcome::Held && !attempt.has_returned_votes() {
                let ballot = Arc::clone(&attempt.ballot);
                attempt.win();
                if is_short {
                    self.extend(&ballot, request.lease, find_longest_hold(short_lease, took))
                        .await?;
                }
                let lease = request.lease;
                return Ok(Acquired::Held { token, lease });
            }

            let votes = &attempt.votes;
            let last_token = votes.last;
            let has_a_vote = votes.tally.votes() > 0;
            let earlier_owner = lasting_owner;
            lasting_owner = votes.find_lasting_owner(short_lease);
            let result = if votes.tally.is_quorate() {
                Ok(votes.to_refusal(request.mode, arrival))
            } else {
                Err(self.no_quorum(&votes.tally))
            };
            if outcome == Outcome::NoQuorum && attempt.is_in_doubt() {
                *in_doubt_until = until;
            }
            let ballot = Arc::clone(&attempt.ballot);
            attempt.lose();
            let pause = PAUSES.after(splits).mul_f64(identity::spread());
            let lost = LostAttempt {
                outcome,
                mode: request.mode,
                is_abandoned: self.has_left(request),
                has_a_vote,
                has_met_holder: lasting_owner.is_some() && lasting_owner == earlier_owner,
                splits,
                retry_at: clock::now() + pause,
                retry_takes: took.max(shortest_attempt),
                until,
                split_retry_deadline,
                retrier: role.find_retrier(),
            };
            match lost.choose_next_step() {
                NextStep::Fail => return result,
                NextStep::Abandon => {
                    let message = "the call ended before the masters replied";
                    return Err(BackendError::new(BackendErrorKind::Timeout, message));
                }
                // This attempt replaces the second round, so it has its own time limit too.
                NextStep::RetryWithWholeLease => {
                    slow_win = Some(took);
                    until = clock::now() + validity;
                }
                NextStep::EstablishQuorum => {
                    self.establish(request, until).await;
                    if clock::now() + shortest_attempt >= until {
                        let message = "the quorum is still initializing, because its masters are \
                            slow to respond; retry shortly";
                        return Err(BackendError::new(BackendErrorKind::NotReady, message));
                    }
                }
                NextStep::RetryWithGreaterToken => self.lead_tokens(last_token, took),
                NextStep::RetryAfterPause => {
                    if request.mode != Mode::Queue {
                        role.retry(ballot, split_retry_deadline);
                    }
                    splits += 1;
                    slow_win = None;
                    clock::sleep(pause).await;
                }
                step @ (NextStep::Refuse | NextStep::LeaveToRetrier) => {
                    if step == NextStep::LeaveToRetrier {
                        role.leave_to_retrier();
                    }
                    // No withdrawal follows a refusal, so an exit wouldn't wait for the returned
                    // votes. This lets them reach the sockets first.
                    tokio::task::yield_now().await;
                    return result;
                }
            }
        }
    }

    /// Learns from an attempt's replies, and returns what they mean.
    fn judge(&self, attempt: &Attempt) -> Outcome {
        let votes = &attempt.votes;
        self.greatest.fetch_max(votes.last, Ordering::Relaxed);
        if votes.has_data {
            self.has_seen_data.store(true, Ordering::Relaxed);
        }
        votes.outcome(|node| self.young(node), clock::now())
    }

    /// Gives the short votes of a majority the whole `lease` (rule S4 of [`quorum`](super)). It
    /// waits for at most `longest_hold`, because a minority may have that lease meanwhile, and
    /// block others.
    async fn extend(
        self: &Arc<Self>,
        ballot: &Arc<Ballot>,
        lease: Duration,
        longest_hold: Duration,
    ) -> Result<(), BackendError> {
        // This round creates no lock, so it may be executed after the request's deadline.
        let timeout = ballot.request.valid;
        let until = clock::now() + longest_hold.max(timeout);
        let call = |_, node: Node| {
            let ballot = Arc::clone(ballot);
            async move {
                node.extend(&ballot.request, ballot.token, lease, until)
                    .await
            }
        };
        let mut round = Round::new(self, call);
        let mut tally = Tally::new(self.nodes.len());
        let mut ends = until;
        while tally.verdict() == Verdict::Open
            && let Some((node, reply)) = round
                .next_with_retries(&mut tally, timeout, ends, call)
                .await
        {
            match reply {
                Ok(true) => tally.yes(node),
                Ok(false) => tally.no(node, Duration::ZERO),
                Err(error) => tally.failed(node, error),
            }
            if tally.is_quorate() {
                ends = ends.min(last_chance(timeout));
            }
        }
        round.finish(last_chance(timeout));
        if tally.verdict() == Verdict::Won {
            return Ok(());
        }
        // Some nodes may have the whole lease, which would block the key if the next attempt fails.
        let late = self.late_votes.take(ballot.request.ticket);
        for node in 0..self.nodes.len() {
            let is_in_doubt = late.iter().any(|late| late.has(node));
            self.clean(node, ballot.to_leftover(is_in_doubt));
        }
        if tally.is_quorate() {
            let message = "a majority of the masters granted the lock, but didn't confirm its \
                           lease in time; check their load, or raise presence_timeout";
            return Err(BackendError::new(BackendErrorKind::NoQuorum, message));
        }
        Err(self.no_quorum(&tally))
    }
}

/// For how long the nodes may execute the request, and its replies are awaited.
fn find_validity(request: &AcquireRequest) -> Duration {
    let validity = request.patience.validity(request.valid);
    validity.saturating_sub(REPORTING_TIME).max(request.valid)
}

/// For how long a minority's votes may block others while a majority is awaited: as long as a short
/// vote would, plus the time for two rounds that each take `round`.
fn find_longest_hold(short_lease: Duration, round: Duration) -> Duration {
    short_lease + round * 2
}

/// The lease of a short vote. If the process dies, such votes end after the presence timeout.
fn find_short_lease(request: &AcquireRequest) -> Duration {
    let presence = request.presence_timeout.max(Duration::from_millis(100));
    request.lease.min(presence)
}
