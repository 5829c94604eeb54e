//! What this process has learned about each node: whether it works, whether it counts, and how far
//! away it is. None of it decides who holds a lock. It only chooses timeouts, the length of votes,
//! and what is reported.

use std::sync::Mutex;
use std::time::Duration;

use super::tally::majority;
use super::votes::not_counted;
use super::{FORGETS, Quorum};
use crate::backend::BackendError;
use crate::backend::redis::{Node, NodeReply};
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;
use crate::telemetry::{self, Event};

#[derive(Clone, Default)]
struct NodeState {
    /// Whether its latest request of any kind has failed.
    has_just_failed: bool,
    /// Whether a round has failed on it since it last granted a lock. No other reply proves that
    /// it works, because a node that can't write still refuses locks and answers heartbeats.
    is_failing: bool,
    /// Whether it doesn't count, because it has lost its data.
    is_left_out: bool,
    /// When it was last found to count again, or for the first time. That tells a loss of its data
    /// from a new quorum.
    counted_since: Option<Moment>,
    /// When it has said that it will count again, if it has lost its data.
    counts_from: Moment,
    round_trip: Duration,
    /// The server's `run_id`, and when this process was about to send it the first request.
    first_asked: Option<(String, Moment)>,
}

pub(super) struct NodeStates(Mutex<Vec<NodeState>>);

impl NodeStates {
    pub(super) fn new(nodes: usize) -> Self {
        Self(Mutex::new(vec![NodeState::default(); nodes]))
    }

    fn with<T: Default>(&self, node: usize, access: impl FnOnce(&mut NodeState) -> T) -> T {
        lock(&self.0).get_mut(node).map(access).unwrap_or_default()
    }

    /// Whether the latest request to this node has failed.
    pub(super) fn has_just_failed(&self, node: usize) -> bool {
        self.with(node, |state| state.has_just_failed)
    }

    /// Whether this node has said that it doesn't count now. That ends by itself, because a process
    /// that only renews its locks sends no request whose reply would end it.
    pub(super) fn is_in_quarantine(&self, node: usize) -> bool {
        clock::now() < self.with(node, |state| state.counts_from)
    }

    /// The number of nodes whose latest request has failed.
    pub(super) fn count_just_failed(&self) -> usize {
        let states = lock(&self.0);
        states.iter().filter(|state| state.has_just_failed).count()
    }

    /// Records the round trip to a node. Returns the round trip to a majority.
    pub(super) fn record_round_trip(&self, node: usize, time: Duration) -> Duration {
        self.with(node, |state| state.round_trip = time);
        find_majority_round_trip(&lock(&self.0))
    }

    /// Records whether a request to a node has failed. Returns the round trip to a majority if that
    /// has changed it.
    fn record_request(&self, node: usize, has_failed: bool) -> Option<Duration> {
        let mut states = lock(&self.0);
        if states.get(node)?.has_just_failed == has_failed {
            return None;
        }
        let before = find_majority_round_trip(&states);
        states.get_mut(node)?.has_just_failed = has_failed;
        Some(find_majority_round_trip(&states)).filter(|time| *time != before)
    }
}

/// A node that fails counts like the slowest one, because a majority may need that one instead.
fn find_majority_round_trip(states: &[NodeState]) -> Duration {
    let longest = states.iter().map(|state| state.round_trip).max();
    let expect = |state: &NodeState| {
        if state.has_just_failed {
            longest.unwrap_or_default()
        } else {
            state.round_trip
        }
    };
    let mut times: Vec<_> = states.iter().map(expect).collect();
    times.sort_unstable();
    let slowest = times.get(majority(times.len()) - 1);
    slowest.copied().unwrap_or_default()
}

impl Quorum {
    /// Whether all nodes work and count, as far as this process knows (rule 3 of [`quorum`](super)).
    pub(super) fn is_healthy(&self) -> bool {
        let works = |state: &NodeState| !state.is_failing && !state.is_left_out;
        let all_work = lock(&self.states.0).iter().all(works);
        all_work && self.nodes.iter().all(Node::is_connected)
    }

    /// Records how a request of a [`Round`](super::round::Round) has ended on one node.
    pub(super) fn request_ended(&self, node: usize, failure: Option<&BackendError>) {
        self.record_request(node, failure);
        if failure.is_some() {
            self.set_failure(node, failure);
        }
    }

    /// Records how any request to this node has ended. The timeouts follow the nodes that work.
    pub(super) fn record_request(&self, node: usize, failure: Option<&BackendError>) {
        if let Some(error) = failure {
            telemetry::warn_of_master(self.name_of(node), &error.without_key());
        }
        let changed = self.states.record_request(node, failure.is_some());
        if let Some((round_trip, notifier)) = changed.zip(self.notifier.get()) {
            notifier.round_trip(round_trip);
        }
    }

    /// Records a node's reply to an acquire request, which was sent after `asked`.
    pub(super) fn record_vote(&self, node: usize, reply: NodeReply, asked: Moment) {
        match reply {
            NodeReply::Held => {
                self.record_counting(node);
                self.set_failure(node, None);
            }
            NodeReply::Empty { left } => self.record_quarantine(node, left, asked),
            NodeReply::Old { .. } | NodeReply::Taken { .. } | NodeReply::Full { .. } => {}
        }
    }

    /// Records that a node counts.
    pub(super) fn record_counting(&self, node: usize) {
        self.states.with(node, |state| {
            if state.is_left_out || state.counted_since.is_none() {
                state.counted_since = Some(clock::now());
            }
            state.is_left_out = false;
            state.counts_from = Moment::ZERO;
        });
    }

    /// Records that a node doesn't count for the time `left`, by a request sent after `asked`.
    pub(super) fn record_quarantine(&self, node: usize, left: Duration, asked: Moment) {
        let counted_since = self.states.with(node, |state| state.counted_since);
        // On a new quorum, one call can read such a reply after another has made the node count.
        if counted_since.is_some_and(|since| since > asked) {
            return;
        }
        self.states.with(node, |state| state.is_left_out = true);
        // The nodes of a new quorum have no data either, but are about to count.
        if counted_since.is_some() || left + self.young(node) <= FORGETS {
            let counts_from = clock::now() + left;
            self.states
                .with(node, |state| state.counts_from = counts_from);
            telemetry::warn_of_master(self.name_of(node), &not_counted(left));
        }
    }

    /// Emits an event if the node has begun to fail, or works again.
    fn set_failure(&self, node: usize, failure: Option<&BackendError>) {
        let replace =
            |state: &mut NodeState| std::mem::replace(&mut state.is_failing, failure.is_some());
        if self.states.with(node, replace) != failure.is_some() {
            let address = self.name_of(node);
            let keyless = failure.map(BackendError::without_key);
            let failure = keyless.as_ref();
            telemetry::emit(&Event::Node { address, failure });
        }
    }

    /// For how long this process has asked a node for locks, since that server's last start. The
    /// first call of this method starts that time.
    pub(super) fn asked_for(&self, node: usize) -> Duration {
        let Some(run_id) = self.nodes.get(node).and_then(Node::run_id) else {
            return Duration::ZERO;
        };
        let now = clock::now();
        self.states.with(node, |state| {
            state.first_asked.take_if(|(known, _)| *known != run_id);
            now.since(state.first_asked.get_or_insert((run_id, now)).1)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_minority_makes_no_request_slow() {
        let states = NodeStates::new(3);
        let ms = Duration::from_millis;
        assert_eq!(states.record_round_trip(0, ms(300)), Duration::ZERO);
        assert_eq!(states.record_round_trip(1, ms(200)), ms(200));
        assert_eq!(states.record_round_trip(2, ms(100)), ms(200));
        assert_eq!(states.record_round_trip(1, ms(0)), ms(100));
    }

    #[test]
    fn a_dead_node_is_not_the_fastest() {
        let states = NodeStates::new(3);
        let slow = Duration::from_millis(600);
        assert_eq!(states.record_request(0, true), None);
        assert_eq!(states.record_round_trip(1, slow), slow);
        assert_eq!(states.record_request(0, false), Some(Duration::ZERO));
        assert_eq!(states.record_request(1, true), None, "a minority");
        assert_eq!(states.record_request(0, true), Some(slow));
    }
}
