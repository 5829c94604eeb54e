//! Decides what follows an attempt that hasn't got the lock. It reads no clock and sends nothing.
//!
//! The hard case is a *split*. Take the masters A, B and C, and the callers X and Y, which ask for
//! a free lock at the same time, while C is down:
//!
//! 1. X's request reaches A first, and Y's reaches B first. Each has one vote of the two that
//!    it needs, and the other master refuses it.
//! 2. Both return their votes (rule 3 of [`quorum`](super)). If both gave up now, they would be
//!    told that the lock is busy, although nobody holds it.
//! 3. So each pauses for a random time, and tries again. X's pause ends first, and it gets A
//!    and B. Y then finds the lock taken.
//!
//! A split looks the same as a holder whose majority we can't see. If Y holds the lock on B and
//! C, and C goes down, X gets A and is refused by B every time. Each vote that it returns wakes
//! another waiter, which does the same. X can tell by Y's lease on B: a rival's second attempt
//! only has a short one, so an owner with a long lease in two attempts in a row is a holder.
//!
//! In a crowd, each retry causes further splits, until the masters do nothing else. So of a
//! manager's calls that don't queue, only one for each key retries, the *retrier*. If X is that
//! call, and Z of the same manager meets a split:
//!
//! 1. Z is refused, and X owes it a further attempt, because Z may have spoiled X's current one.
//! 2. If X's caller has left, or X has no time for that attempt, Z becomes the retrier instead.
//!    Otherwise a free lock could refuse all its callers.

use std::time::Duration;

use super::votes::Outcome;
use crate::options::Mode;
use crate::os::clock::Moment;

/// After this many splits a waiter relies on its heartbeats, because the other votes are probably
/// those of an earlier holder whose release was lost.
const MOST_SPLITS_OF_A_WAITER: u32 = 8;

/// An attempt that hasn't got the lock, and the state of its request.
#[derive(Clone, Copy, Debug)]
pub(super) struct LostAttempt {
    /// `Held` means that a majority has granted the lock too late to use it.
    pub(super) outcome: Outcome,
    pub(super) mode: Mode,
    /// Whether the call has stopped waiting for this request.
    pub(super) is_abandoned: bool,
    pub(super) has_a_vote: bool,
    /// Whether the same owner had a long lease in this attempt and in the one before.
    pub(super) has_met_holder: bool,
    /// How many splits the request has retried.
    pub(super) splits: u32,
    /// When a retry would start, after its random pause.
    pub(super) retry_at: Moment,
    /// How long a retry would need for its replies.
    pub(super) retry_takes: Duration,
    /// The request's deadline.
    pub(super) until: Moment,
    /// When a call that doesn't queue stops retrying splits.
    pub(super) split_retry_deadline: Moment,
    pub(super) retrier: Retrier,
}

/// Which of the manager's calls that don't queue retries the splits of this key.
#[derive(Clone, Copy, Debug)]
pub(super) enum Retrier {
    Nobody,
    ThisCall {
        /// Whether another call was refused in its favour since it last decided to retry.
        owes_attempt: bool,
    },
    /// The fields mean the same as those of a [`LostAttempt`].
    OtherCall {
        is_abandoned: bool,
        split_retry_deadline: Moment,
        until: Moment,
    },
}

/// What the request does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    /// Returns the error that too few nodes have replied.
    Fail,
    /// Ends, because its call has left.
    Abandon,
    /// Returns that the ticket is queued, or that the lock is busy.
    Refuse,
    /// Returns that the lock is busy, because another call retries.
    LeaveToRetrier,
    RetryWithWholeLease,
    EstablishQuorum,
    RetryWithGreaterToken,
    RetryAfterPause,
}

impl LostAttempt {
    pub(super) fn choose_next_step(&self) -> NextStep {
        let has_time = self.retry_at + self.retry_takes < self.until;
        match self.outcome {
            Outcome::NoQuorum => NextStep::Fail,
            _ if self.is_abandoned => NextStep::Abandon,
            Outcome::Held => NextStep::RetryWithWholeLease,
            Outcome::NewQuorum => NextStep::EstablishQuorum,
            Outcome::Old if has_time => NextStep::RetryWithGreaterToken,
            Outcome::Split if self.can_leave_to_retrier() => NextStep::LeaveToRetrier,
            Outcome::Split if has_time && self.retries_split() => NextStep::RetryAfterPause,
            Outcome::Taken | Outcome::Split | Outcome::Old => NextStep::Refuse,
        }
    }

    fn can_leave_to_retrier(&self) -> bool {
        let Retrier::OtherCall {
            is_abandoned,
            split_retry_deadline,
            until,
        } = self.retrier
        else {
            return false;
        };
        // The retrier must finish its current attempt before it makes the further one.
        let has_time =
            self.retry_at < split_retry_deadline && self.retry_at + self.retry_takes * 2 < until;
        self.mode != Mode::Queue && !is_abandoned && has_time
    }

    fn retries_split(&self) -> bool {
        let can_win = !self.has_met_holder;
        match self.mode {
            // A waiter without a vote is in all queues, so it gets a message at its turn.
            Mode::Queue => self.has_a_vote && can_win && self.splits < MOST_SPLITS_OF_A_WAITER,
            // Otherwise all callers could be refused although the lock is free.
            Mode::Reject | Mode::Skip => {
                let owes_attempt = matches!(self.retrier, Retrier::ThisCall { owes_attempt: true });
                self.splits == 0 || self.retry_at < self.split_retry_deadline || owes_attempt
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::NextStep::{
        Abandon, EstablishQuorum, Fail, LeaveToRetrier, Refuse, RetryAfterPause,
        RetryWithGreaterToken, RetryWithWholeLease,
    };
    use super::*;

    fn at(millis: u64) -> Moment {
        Moment::ZERO + Duration::from_millis(millis)
    }

    /// A waiter's first split, with a vote and plenty of time.
    fn first_split() -> LostAttempt {
        LostAttempt {
            outcome: Outcome::Split,
            mode: Mode::Queue,
            is_abandoned: false,
            has_a_vote: true,
            has_met_holder: false,
            splits: 0,
            retry_at: at(10),
            retry_takes: Duration::from_millis(100),
            until: at(1_000),
            split_retry_deadline: at(300),
            retrier: Retrier::Nobody,
        }
    }

    #[test]
    fn the_next_step_follows_the_outcome_the_time_left_and_the_call() {
        // The steps are those with time for a retry, without it, and after the call has left.
        for (outcome, expected) in [
            (Outcome::NoQuorum, [Fail, Fail, Fail]),
            (Outcome::Taken, [Refuse, Refuse, Abandon]),
            (Outcome::Split, [RetryAfterPause, Refuse, Abandon]),
            (Outcome::Old, [RetryWithGreaterToken, Refuse, Abandon]),
            (
                Outcome::NewQuorum,
                [EstablishQuorum, EstablishQuorum, Abandon],
            ),
            (
                Outcome::Held,
                [RetryWithWholeLease, RetryWithWholeLease, Abandon],
            ),
        ] {
            for mode in [Mode::Queue, Mode::Reject, Mode::Skip] {
                let steps = [(899, false), (900, false), (10, true)].map(|(millis, has_left)| {
                    let lost = LostAttempt {
                        outcome,
                        mode,
                        retry_at: at(millis),
                        is_abandoned: has_left,
                        ..first_split()
                    };
                    lost.choose_next_step()
                });
                assert_eq!(steps, expected, "{outcome:?}, {mode:?}");
            }
        }
    }

    #[test]
    fn a_waiter_retries_a_split_that_it_can_win_and_other_calls_until_their_limit() {
        for (mode, has_a_vote, has_met_holder, splits, millis, expected) in [
            (Mode::Queue, true, false, 7, 300, RetryAfterPause),
            (Mode::Queue, true, false, 8, 10, Refuse),
            (Mode::Queue, false, false, 0, 10, Refuse),
            (Mode::Queue, true, true, 1, 10, Refuse),
            (Mode::Reject, false, true, 8, 299, RetryAfterPause),
            (Mode::Reject, true, false, 0, 300, RetryAfterPause),
            (Mode::Reject, true, false, 1, 300, Refuse),
            (Mode::Skip, false, true, 8, 299, RetryAfterPause),
            (Mode::Skip, true, false, 1, 300, Refuse),
        ] {
            let lost = LostAttempt {
                mode,
                has_a_vote,
                has_met_holder,
                splits,
                retry_at: at(millis),
                ..first_split()
            };
            assert_eq!(lost.choose_next_step(), expected, "{lost:?}");
        }
    }

    #[test]
    fn a_split_is_only_left_to_a_retrier_that_will_make_a_further_attempt() {
        let other = |is_abandoned, last_retry, until| Retrier::OtherCall {
            is_abandoned,
            split_retry_deadline: at(last_retry),
            until: at(until),
        };
        let this = |owes_attempt| Retrier::ThisCall { owes_attempt };
        for (mode, retrier, splits, millis, expected) in [
            (Mode::Reject, other(false, 11, 211), 0, 10, LeaveToRetrier),
            (Mode::Skip, other(false, 11, 211), 0, 10, LeaveToRetrier),
            (Mode::Queue, other(false, 11, 211), 0, 10, RetryAfterPause),
            (Mode::Reject, other(true, 11, 211), 0, 10, RetryAfterPause),
            (Mode::Reject, other(false, 10, 211), 0, 10, RetryAfterPause),
            (Mode::Reject, other(false, 11, 210), 0, 10, RetryAfterPause),
            // This call was the retrier, until the other one took over.
            (Mode::Reject, other(false, 600, 999), 9, 300, LeaveToRetrier),
            (Mode::Reject, this(false), 9, 299, RetryAfterPause),
            (Mode::Reject, this(false), 9, 300, Refuse),
            (Mode::Reject, this(true), 9, 899, RetryAfterPause),
            (Mode::Reject, this(true), 9, 900, Refuse),
        ] {
            let lost = LostAttempt {
                mode,
                retrier,
                splits,
                retry_at: at(millis),
                ..first_split()
            };
            assert_eq!(lost.choose_next_step(), expected, "{lost:?}");
        }
    }
}
