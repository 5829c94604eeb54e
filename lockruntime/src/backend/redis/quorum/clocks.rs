//! What a caller derives from the nodes' clocks: its fencing tokens, and its place in the queues.
//!
//! The rules are those in the header of [`quorum`](super).

use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use super::Quorum;
use crate::backend::AcquireRequest;
use crate::backend::redis::Node;
use crate::os::clock;
use crate::token::FencingToken;

/// If the difference between two clocks changes by more than this, in microseconds, somebody has set one of them.
const CLOCK_JUMP: u64 = 50_000;
/// How far a token may lead the nodes' clocks. The clocks must agree that much better (rule S7
/// of [`quorum`](super)).
const LONGEST_LEAD: Duration = Duration::from_secs(1);
/// Makes up for the rounding of the clocks' estimates to milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);
/// The most tokens that other callers are expected to use for one key in a millisecond. It is far
/// below the 1,000 that the clocks add in that time, so they catch up with any counter.
const TOKENS_PER_MILLISECOND: u64 = 10;

impl Quorum {
    /// A token that is greater than all that this process has used or seen (rules S1 and S7 of
    /// [`quorum`](super)).
    pub(super) fn next_token(&self) -> FencingToken {
        let least = self.server_micros().0;
        let next = |greatest: u64| least.max(greatest + 1);
        let before = (self.greatest).update(Ordering::Relaxed, Ordering::Relaxed, next);
        FencingToken::new(next(before))
    }

    /// Makes the next token great enough for when it arrives, after an attempt of one `round_trip`
    /// was refused because a node's counter was `last`. Both that and our estimate of the clocks are
    /// a round trip old by then, so a nearer caller would otherwise be ahead again and again.
    pub(super) fn lead_tokens(&self, last: u64, round_trip: Duration) {
        let lead = clock::millis_up((round_trip + ROUNDING).min(LONGEST_LEAD));
        let by_clock = self.server_micros().0 + lead * 1_000;
        // While a counter is ahead of the clocks, other callers add one to it for each lock.
        let by_counter = last + lead * TOKENS_PER_MILLISECOND;
        self.greatest
            .fetch_max(by_clock.max(by_counter), Ordering::Relaxed);
    }

    /// When the call began, by the nodes' clocks. All queues are sorted by this (rule 2 of
    /// [`quorum`](super)).
    pub(super) fn arrival(&self, request: &AcquireRequest) -> u64 {
        let created = request.holder.created;
        let created = created
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        let created = u64::try_from(created.as_micros()).unwrap_or(u64::MAX);
        // A late reply makes the nodes' clocks look slow, which would move this process's calls to the front of the queue. So the estimate
        // only changes if it is outside the bounds. Our clock is read twice, so that a pause of this thread only widens the bounds.
        let (before, (least, most)) = (clock::wall_micros(), self.server_micros());
        let least = signed_difference(least, clock::wall_micros());
        let most = signed_difference(most, before);
        let mut known = self.ahead.load(Ordering::Relaxed);
        let ahead = known.min(most).max(least);
        // the requests of a ticket should have the same arrival, but nothing may rely on that
        if known.abs_diff(ahead) > CLOCK_JUMP {
            self.ahead.store(ahead, Ordering::Relaxed);
            known = ahead;
        }
        created.saturating_add_signed(known)
    }

    /// The medians of the lower and of the upper bounds of the nodes' clocks.
    fn server_micros(&self) -> (u64, u64) {
        let (least, most) = self.nodes.iter().filter_map(Node::server_micros).unzip();
        (find_median(least), find_median(most))
    }
}

/// Of two middle clocks, either may be the wrong one, so our own clock chooses between them.
fn find_median(mut clocks: Vec<u64>) -> u64 {
    clocks.sort_unstable();
    let lower = clocks.get(clocks.len().saturating_sub(1) / 2);
    match lower.zip(clocks.get(clocks.len() / 2)) {
        Some((lower, upper)) if lower == upper => *lower,
        Some((&lower, &upper)) => {
            let ours = clock::wall_micros();
            std::cmp::min_by_key(lower, upper, |clock| clock.abs_diff(ours))
        }
        None => clock::wall_micros(),
    }
}

fn signed_difference(a: u64, b: u64) -> i64 {
    i64::try_from(i128::from(a) - i128::from(b)).unwrap_or_default()
}
