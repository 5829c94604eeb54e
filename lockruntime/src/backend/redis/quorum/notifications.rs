//! Combines the events of the nodes. A single node's event isn't enough.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::background::Background;
use super::node_states::NodeStates;
use super::tally::majority;
use crate::backend::{Handoff, Notification, Notifier};
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;
use crate::token::{FencingToken, OwnerToken};

/// Nodes that reconnect within this time of each other may have been unreachable at the same time.
const TOGETHER: Duration = Duration::from_secs(2);
/// If a majority has sent messages to a ticket, but after different locks, other tickets may try too. The ticket then waits for this time
/// first.
const CONTENTION_DELAY: Duration = Duration::from_millis(5);
/// After this time a node may have given the lock to somebody else.
const FORGOTTEN: Duration = Duration::from_millis(200);

/// A ticket that nodes have sent a message to.
struct TicketMessages {
    /// The last token of each node. It is the same on all nodes after the release of the same lock.
    nodes: BTreeMap<usize, FencingToken>,
    since: Moment,
    /// The token of the lock after whose release the ticket has been notified.
    passed_on: Option<FencingToken>,
}

struct NodeEvents {
    /// When each node reconnected.
    back: Vec<Moment>,
    tickets: BTreeMap<OwnerToken, TicketMessages>,
}

/// What to do after a node's message to a ticket.
#[derive(Debug, PartialEq, Eq)]
enum Forward {
    Now,
    Later,
    /// Later, unless a majority has sent its messages by then.
    WithoutMajority,
    No,
}

pub(super) struct Notifications {
    state: Mutex<NodeEvents>,
    nodes: Arc<NodeStates>,
    background: Background,
}

impl Notifications {
    pub(super) fn new(count: usize, nodes: Arc<NodeStates>, background: Background) -> Self {
        Self {
            state: Mutex::new(NodeEvents {
                back: vec![Moment::ZERO; count],
                tickets: BTreeMap::new(),
            }),
            nodes,
            background,
        }
    }

    /// Creates the notifier for one node.
    pub(super) fn notifier_of(self: &Arc<Self>, node: usize, notifier: Notifier) -> Notifier {
        let all = Arc::clone(self);
        notifier
            .clone()
            .filter_map(move |notification| match notification {
                Notification::Handoff(handoff) => {
                    all.forward(node, handoff, &notifier);
                    None
                }
                Notification::TryNow(_) => Some(notification),
                // as long as a majority was always reachable, locks can't have been lost
                Notification::Reconnected => {
                    let is_back = lock(&all.state).is_back(node, clock::now());
                    is_back.then_some(notification)
                }
                Notification::RoundTrip(time) => {
                    let time = all.nodes.record_round_trip(node, time);
                    Some(Notification::RoundTrip(time))
                }
            })
    }

    fn forward(self: &Arc<Self>, node: usize, handoff: Handoff, notifier: &Notifier) {
        let (ticket, last) = (handoff.ticket, handoff.token);
        let failing = self.nodes.count_just_failed();
        let forward = lock(&self.state).record_message(node, ticket, last, failing, clock::now());
        // token 0: the ticket doesn't have the lock yet, but should try
        let handoff = Handoff::new(ticket, handoff.number, FencingToken::new(0));
        match forward {
            Forward::Now => notifier.handoff(handoff),
            Forward::Later | Forward::WithoutMajority => {
                let notifier = notifier.clone();
                let all = Arc::clone(self);
                self.background.add(async move {
                    clock::sleep(CONTENTION_DELAY).await;
                    if forward == Forward::Later || !lock(&all.state).was_passed_on(ticket, last) {
                        notifier.handoff(handoff);
                    }
                });
            }
            Forward::No => {}
        }
    }
}

impl NodeEvents {
    /// Handles a node's message to a ticket. The ticket tries to acquire the lock once a majority has sent one. Before that it would be
    /// refused.
    ///
    /// A failing node sends no message, and one that has just returned doesn't know the ticket. So
    /// the messages that the `failing` nodes would have sent aren't required.
    fn record_message(
        &mut self,
        node: usize,
        ticket: OwnerToken,
        last: FencingToken,
        failing: usize,
        now: Moment,
    ) -> Forward {
        self.tickets
            .retain(|_, messages| messages.since + FORGOTTEN > now);
        let needed = majority(self.back.len());
        let messages = self.tickets.entry(ticket).or_insert(TicketMessages {
            nodes: BTreeMap::new(),
            since: now,
            passed_on: None,
        });
        messages.since = now;
        messages.nodes.insert(node, last);
        if messages.nodes.len() + failing < needed || messages.passed_on == Some(last) {
            return Forward::No;
        }
        if messages.nodes.len() < needed {
            return Forward::WithoutMajority;
        }
        messages.passed_on = Some(last);
        let same = messages.nodes.values().filter(|seen| **seen == last);
        if same.count() >= needed {
            Forward::Now
        } else {
            Forward::Later
        }
    }

    fn was_passed_on(&self, ticket: OwnerToken, last: FencingToken) -> bool {
        let messages = self.tickets.get(&ticket);
        messages.is_some_and(|messages| messages.passed_on == Some(last))
    }

    /// Records that a node has reconnected. Returns whether a majority may have been unreachable.
    fn is_back(&mut self, node: usize, now: Moment) -> bool {
        if let Some(at) = self.back.get_mut(node) {
            *at = now;
        }
        let recent = |at: &&Moment| **at > Moment::ZERO && **at + TOGETHER > now;
        let is_back = self.back.iter().filter(recent).count() >= majority(self.back.len());
        if is_back {
            self.back.fill(Moment::ZERO);
        }
        is_back
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u32) -> Moment {
        Moment::ZERO + Duration::from_millis(1) * ms
    }

    fn state(nodes: usize) -> NodeEvents {
        let states = Arc::new(NodeStates::new(nodes));
        let notifications = Notifications::new(nodes, states, Background::default());
        notifications.state.into_inner().unwrap()
    }

    #[test]
    fn one_node_that_comes_and_goes_hurries_nobody() {
        let mut state = state(5);
        for round in 1..10 {
            assert!(!state.is_back(0, at(round * 300)));
        }
        assert!(!state.is_back(1, at(10_000)));
        assert!(!state.is_back(2, at(10_100)));
        assert!(state.is_back(3, at(10_200)), "a majority was away");
        assert!(!state.is_back(4, at(10_300)), "reported once");
    }

    #[test]
    fn a_majority_wakes_a_ticket() {
        let mut state = state(3);
        let [first, second] = [1, 2].map(|n| OwnerToken::parse(&format!("{n:032x}")).unwrap());
        let [one, two] = [1, 2].map(FencingToken::new);
        assert_eq!(state.record_message(0, first, one, 0, at(1)), Forward::No);
        assert_eq!(state.record_message(1, second, one, 0, at(1)), Forward::No);
        assert_eq!(state.record_message(2, first, one, 0, at(2)), Forward::Now);
        assert_eq!(
            state.record_message(1, first, one, 0, at(3)),
            Forward::No,
            "once"
        );
        assert_eq!(
            state.record_message(2, first, two, 0, at(4)),
            Forward::Later,
            "others try"
        );
        assert_eq!(state.record_message(0, first, two, 0, at(5)), Forward::No);
        assert_eq!(
            state.record_message(0, second, two, 0, at(300)),
            Forward::No,
            "long ago"
        );
    }

    #[test]
    fn a_ticket_does_not_need_the_message_of_a_failing_node() {
        let mut state = state(3);
        let ticket = OwnerToken::parse(&format!("{:032x}", 1)).unwrap();
        let last = FencingToken::new(1);
        let forward = state.record_message(0, ticket, last, 1, at(1));
        assert_eq!(forward, Forward::WithoutMajority);
        assert!(!state.was_passed_on(ticket, last));
        assert_eq!(
            state.record_message(1, ticket, last, 1, at(2)),
            Forward::Now
        );
        assert!(state.was_passed_on(ticket, last));
    }
}
