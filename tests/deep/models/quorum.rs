//! Locks on a quorum of three independent nodes: `lockruntime/src/backend/redis/quorum`, and its scripts.
//!
//! A *try* is one round of a ticket under one token. Its request may be executed on each node at any time until it is too old, or never, and
//! each reply may get lost. Nodes are free to lose all their data, as often as a run allows it. Callers choose any token, so clocks don't
//! matter, but for one rule: after a loss of data the clock stands in for the node's last token.
//!
//! A try's votes carry the whole lease. In runs with `short_votes` they can also be short, as while a
//! node fails, and then need a second round.
//!
//! The queues of the nodes aren't part of this model. They only say who tries next.

use stateright::{Checker, HasDiscoveries, Model, Property};
use tests::timing;

const NODES: usize = 3;
const MAJORITY: u32 = 2;
/// In ticks. A node without data isn't counted for as long as a lease lasts at most.
const LEASE: u8 = 2;
/// How long a short vote lasts.
const SHORT_LEASE: u8 = 1;
/// How late a node still executes a request.
const VALID: u8 = 1;

const ONE_HOLDS: &str = "one ticket at a time has the lock";
const TOKENS_GROW: &str = "each holder's token is greater than the last one's";
const COUNTERS_GROW: &str = "only a loss of data lowers a node's last token";
const ALL_CAN_WIN: &str = "everybody can get the lock";

#[derive(Clone, Copy, Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is one rule, kept or left out"
)]
struct Rules {
    /// A node refuses a token that isn't greater than its last one.
    node_compares_token: bool,
    /// What a try releases has the token of that try.
    cleaning_compares_token: bool,
    /// A try that has returned its votes doesn't win.
    returned_votes_never_win: bool,
    /// A vote doesn't count for the ticket's next try.
    vote_counts_in_its_round: bool,
    /// Short votes need a second round, which sets the whole lease on a majority.
    whole_lease_first: bool,
    /// The lease counts from when the request was sent.
    lease_from_send: bool,
    renewal_needs_majority: bool,
    /// A holder's copy leaves a greater last token as it is.
    keep_spares_counter: bool,
    /// A node also compares the token if the ticket has the lock there, perhaps as a copy.
    own_vote_compares_token: bool,
    /// A holder takes no node that lost its data.
    keep_needs_data: bool,
    /// A node that lost its data isn't counted for the longest lease.
    newborn_not_counted: bool,
    /// Tokens are greater than those that were chosen a longest lease ago.
    tokens_follow_clock: bool,
}

const ALL: Rules = Rules {
    node_compares_token: true,
    cleaning_compares_token: true,
    returned_votes_never_win: true,
    vote_counts_in_its_round: true,
    whole_lease_first: true,
    lease_from_send: true,
    renewal_needs_majority: true,
    keep_spares_counter: true,
    own_vote_compares_token: true,
    keep_needs_data: true,
    newborn_not_counted: true,
    tokens_follow_clock: true,
};

#[derive(Clone, Copy, Debug)]
struct Quorum {
    /// The ticket of each try.
    tickets: &'static [u8],
    /// The tokens from which each try chooses.
    tokens: &'static [&'static [u8]],
    losses: u8,
    renews: bool,
    short_votes: bool,
    /// A holder's request to take one more node is executed in this tick only. Then it and the request of another ticket take less
    /// than a lease together.
    keeps_at_once: bool,
    rules: Rules,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
struct Owner {
    ticket: u8,
    token: u8,
    left: u8,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq, Eq, PartialOrd, Ord)]
struct Node {
    owner: Option<Owner>,
    last: u8,
    /// Ticks for which it isn't counted.
    newborn: u8,
    /// The greatest token that had been chosen when it lost its data.
    chosen: u8,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    #[default]
    Idle,
    Open,
    /// The ticket has the lock.
    Won,
    /// It had it.
    Returned,
    Failed,
}

/// Sets of nodes are bits.
#[derive(Clone, Copy, Debug, Default, Hash, PartialEq, Eq)]
struct Try {
    phase: Phase,
    token: u8,
    /// Whether its votes are short, and whether a second round has made up for that.
    is_short: bool,
    is_extended: bool,
    /// Ticks since the request was sent.
    age: u8,
    /// Nodes that have not executed the request.
    pending: u8,
    /// Nodes that granted the lock.
    yes: u8,
    /// Ticks until the holder's deadline.
    left: u8,
    /// Nodes that the holder takes along, by the age of that request.
    keep: [u8; 2],
}

#[derive(Clone, Debug, Hash, PartialEq, Eq)]
struct State {
    nodes: [Node; NODES],
    tries: Vec<Try>,
    /// Tokens that are chosen now are greater.
    floor: u8,
    /// The last holder's token.
    newest: u8,
    token_fell: bool,
    counter_fell: bool,
    losses: u8,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
enum Step {
    /// A try begins under this token.
    Start(usize, u8),
    /// A node executes the request; the reply arrives or not.
    Execute {
        of: usize,
        node: usize,
        received: bool,
    },
    /// A try that has just begun chooses short votes.
    Shorten(usize),
    /// The second round reaches these nodes.
    Extend(usize, u8),
    Win(usize),
    Fail(usize),
    Return(usize),
    /// A node releases what a try has there.
    Clean(usize, usize),
    /// A renewal reaches these nodes.
    Renew(usize, u8),
    Keep(usize, usize),
    LoseData(usize),
    Tick,
}

fn bit(node: usize) -> u8 {
    1 << node
}

fn has(nodes: u8, node: usize) -> bool {
    nodes & bit(node) != 0
}

impl Quorum {
    fn owns(self, of: usize, state: &State, owner: Option<Owner>) -> bool {
        owner.is_some_and(|owner| {
            (owner.ticket, owner.token) == (self.tickets[of], state.tries[of].token)
        })
    }

    fn can_clean(self, of: usize, state: &State, node: usize) -> bool {
        let owner = state.nodes[node].owner;
        let by_ticket = owner.is_some_and(|owner| owner.ticket == self.tickets[of]);
        match state.tries[of].phase {
            Phase::Returned => by_ticket,
            Phase::Failed if !self.rules.cleaning_compares_token => by_ticket,
            Phase::Failed => self.owns(of, state, owner),
            Phase::Open if !self.rules.returned_votes_never_win => self.owns(of, state, owner),
            Phase::Idle | Phase::Open | Phase::Won => false,
        }
    }

    fn steps_of_try(self, of: usize, state: &State, steps: &mut Vec<Step>) {
        let this = state.tries[of];
        let before = |other: &usize| self.tickets[*other] == self.tickets[of];
        match this.phase {
            Phase::Idle => {
                // A ticket tries once more after it failed, with a greater token.
                let before: Vec<Try> = (0..of).filter(before).map(|of| state.tries[of]).collect();
                if before.iter().all(|of| of.phase == Phase::Failed) {
                    let least = before.iter().map(|of| of.token).max().unwrap_or(0);
                    let least = least.max(state.floor);
                    let tokens = self.tokens[of].iter().filter(|token| **token > least);
                    steps.extend(tokens.map(|token| Step::Start(of, *token)));
                }
            }
            Phase::Open => {
                steps.push(Step::Fail(of));
                let age = if self.rules.lease_from_send {
                    this.age
                } else {
                    0
                };
                if this.yes.count_ones() >= MAJORITY && age < LEASE {
                    if this.is_short && !this.is_extended && self.rules.whole_lease_first {
                        steps.extend((1..bit(NODES)).map(|nodes| Step::Extend(of, nodes)));
                    } else {
                        steps.push(Step::Win(of));
                    }
                }
                if self.short_votes && this.pending == bit(NODES) - 1 {
                    steps.push(Step::Shorten(of));
                }
            }
            Phase::Won => {
                steps.push(Step::Return(of));
                // A call that has given its win up, because it came too late, asks again.
                if self.renews && self.tickets[of + 1..].contains(&self.tickets[of]) {
                    steps.push(Step::Fail(of));
                }
                if self.renews && this.left < LEASE {
                    steps.extend((1..bit(NODES)).map(|nodes| Step::Renew(of, nodes)));
                }
            }
            Phase::Returned | Phase::Failed => {}
        }
        for node in 0..NODES {
            if has(this.pending, node) && this.age <= VALID {
                let received = |received| Step::Execute { of, node, received };
                steps.push(received(false));
                if this.phase == Phase::Open {
                    steps.push(received(true));
                }
            }
            if this.keep.iter().any(|nodes| has(*nodes, node)) {
                steps.push(Step::Keep(of, node));
            }
            if self.can_clean(of, state, node) {
                steps.push(Step::Clean(of, node));
            }
        }
    }

    /// `acquire.lua` of a node.
    fn execute(self, of: usize, state: &mut State, node: usize, received: bool) {
        let (ticket, rules) = (self.tickets[of], self.rules);
        let this = &mut state.tries[of];
        let node_bit = bit(node);
        let node = &mut state.nodes[node];
        this.pending &= !node_bit;
        let token = this.token;
        let left = match node.owner {
            Some(_) if node.last >= token && rules.own_vote_compares_token => return,
            Some(owner) if owner.ticket == ticket && owner.token < token => owner.left,
            None if node.newborn > 0 && rules.newborn_not_counted => return,
            None if node.last < token || !rules.node_compares_token => 0,
            _ => return,
        };
        node.last = token;
        node.owner = Some(Owner {
            ticket,
            token,
            left: left.max(if this.is_short { SHORT_LEASE } else { LEASE }),
        });
        this.yes |= if received { node_bit } else { 0 };
    }

    /// Sets the whole lease. Returns which of these nodes have the lock, and which don't.
    fn extend(self, of: usize, state: &mut State, nodes: u8) -> (Vec<usize>, Vec<usize>) {
        let reached = (0..NODES).filter(|node| has(nodes, *node));
        let (yes, no): (Vec<_>, Vec<_>) =
            reached.partition(|node| self.owns(of, state, state.nodes[*node].owner));
        for node in &yes {
            if let Some(owner) = &mut state.nodes[*node].owner {
                owner.left = LEASE;
            }
        }
        (yes, no)
    }

    fn renew(self, of: usize, state: &mut State, nodes: u8) {
        let (yes, no) = self.extend(of, state, nodes);
        let this = &mut state.tries[of];
        if yes.len() >= 2 || !self.rules.renewal_needs_majority && !yes.is_empty() {
            this.left = LEASE;
            this.keep[0] |= no.into_iter().map(bit).sum::<u8>();
        } else if no.len() >= 2 {
            this.phase = Phase::Returned;
        }
    }

    fn tick(self, state: &mut State) {
        for node in &mut state.nodes {
            if let Some(owner) = &mut node.owner {
                owner.left -= 1;
            }
            node.owner = node.owner.filter(|owner| owner.left > 0);
            node.newborn = node.newborn.saturating_sub(1);
            // requests from before are too old when the node counts again
            if node.newborn <= 1 && self.rules.tokens_follow_clock {
                state.floor = state.floor.max(node.chosen);
            }
            if node.newborn == 0 {
                node.chosen = 0;
            }
        }
        for this in &mut state.tries {
            this.age = (this.age + 1).min(LEASE);
            this.keep = if self.keeps_at_once {
                [0, 0]
            } else {
                [0, this.keep[0]]
            };
            if this.phase == Phase::Won {
                this.left -= 1;
                if this.left == 0 {
                    this.phase = Phase::Returned;
                }
            }
        }
    }
}

impl State {
    /// Forgets what can't matter any more.
    fn simplify(&mut self, rules: Rules) {
        for this in &mut self.tries {
            if this.age > VALID {
                this.pending = 0;
            }
            if this.phase != Phase::Open && rules.vote_counts_in_its_round {
                this.yes = 0;
            }
            if this.phase != Phase::Open {
                this.is_extended = false;
                this.is_short &= this.pending != 0;
            }
            if this.phase != Phase::Won {
                this.left = 0;
            }
            if this.phase == Phase::Idle || this.phase != Phase::Open && this.pending == 0 {
                this.age = 0;
            }
        }
    }

    /// The same state with sorted nodes. So the number of a node in one step is not its number in the next.
    fn in_order(&self) -> Self {
        let mut order: Vec<usize> = (0..NODES).collect();
        let sets = |this: &Try| [this.pending, this.yes, this.keep[0], this.keep[1]];
        order.sort_by_key(|node| {
            let tries = self
                .tries
                .iter()
                .map(|this| sets(this).map(|set| has(set, *node)));
            (self.nodes[*node], tries.collect::<Vec<_>>())
        });
        let moved = |set: u8| {
            let new = (0..NODES).filter(|place| has(set, order[*place]));
            new.map(bit).sum::<u8>()
        };
        let mut state = self.clone();
        for (place, node) in order.iter().enumerate() {
            state.nodes[place] = self.nodes[*node];
        }
        for this in &mut state.tries {
            let [pending, yes, new, old] = sets(this).map(moved);
            (this.pending, this.yes, this.keep) = (pending, yes, [new, old]);
        }
        state
    }
}

impl Model for Quorum {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            nodes: [Node::default(); NODES],
            tries: vec![Try::default(); self.tickets.len()],
            floor: 0,
            newest: 0,
            token_fell: false,
            counter_fell: false,
            losses: 0,
        }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        for of in 0..state.tries.len() {
            self.steps_of_try(of, state, steps);
        }
        if state.losses < self.losses {
            steps.extend((0..NODES).map(Step::LoseData));
        }
        steps.push(Step::Tick);
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut state = last.clone();
        match step {
            Step::Start(of, token) => {
                let earlier = (0..of).filter(|other| self.tickets[*other] == self.tickets[of]);
                let yes = earlier.fold(0, |yes, other| yes | state.tries[other].yes);
                state.tries[of] = Try {
                    phase: Phase::Open,
                    token,
                    yes,
                    pending: bit(NODES) - 1,
                    ..Try::default()
                };
            }
            Step::Execute { of, node, received } => self.execute(of, &mut state, node, received),
            Step::Shorten(of) => state.tries[of].is_short = true,
            Step::Extend(of, nodes) => {
                let (yes, _) = self.extend(of, &mut state, nodes);
                state.tries[of].is_extended = yes.len() >= 2;
            }
            Step::Win(of) => {
                let this = &mut state.tries[of];
                this.phase = Phase::Won;
                this.left = if self.rules.lease_from_send {
                    LEASE - this.age
                } else {
                    LEASE
                };
                state.token_fell |= this.token <= state.newest;
                state.newest = this.token;
            }
            Step::Fail(of) => state.tries[of].phase = Phase::Failed,
            Step::Return(of) => state.tries[of].phase = Phase::Returned,
            Step::Clean(_, node) => state.nodes[node].owner = None,
            Step::Renew(of, nodes) => self.renew(of, &mut state, nodes),
            Step::Keep(of, node) => {
                let this = &mut state.tries[of];
                this.keep = this.keep.map(|nodes| nodes & !bit(node));
                let (ticket, token) = (self.tickets[of], this.token);
                let node = &mut state.nodes[node];
                let may_count = node.newborn == 0 || !self.rules.keep_needs_data;
                if node.owner.is_none() && may_count {
                    if node.last < token || !self.rules.keep_spares_counter {
                        node.last = token;
                    }
                    node.owner = Some(Owner {
                        ticket,
                        token,
                        left: LEASE,
                    });
                }
            }
            Step::LoseData(node) => {
                state.losses += 1;
                let chosen = state.tries.iter().map(|of| of.token).max();
                state.nodes[node] = Node {
                    // a request for another key may come at once, and the time counts from there
                    newborn: LEASE,
                    chosen: chosen.unwrap_or(0),
                    ..Node::default()
                };
            }
            Step::Tick => self.tick(&mut state),
        }
        // Without this rule counters fall at once, which would hide that tokens fall too.
        if self.rules.node_compares_token && !matches!(step, Step::LoseData(_)) {
            let mut nodes = state.nodes.iter().zip(&last.nodes);
            state.counter_fell |= nodes.any(|(now, before)| now.last < before.last);
        }
        state.simplify(self.rules);
        // the nodes are alike, so they are put in order
        (state != *last).then(|| state.in_order())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_HOLDS, |_, state: &State| {
                let holds = state.tries.iter().filter(|of| of.phase == Phase::Won);
                holds.count() <= 1
            }),
            Property::always(TOKENS_GROW, |_, state: &State| !state.token_fell),
            Property::always(COUNTERS_GROW, |_, state: &State| !state.counter_fell),
            Property::sometimes(ALL_CAN_WIN, |quorum: &Self, state: &State| {
                let mut tickets = quorum.tickets.iter();
                tickets.all(|ticket| {
                    let of = quorum.tickets.iter().zip(&state.tries);
                    let mut of = of.filter(|(other, _)| *other == ticket);
                    of.any(|(_, this)| this.phase == Phase::Returned)
                })
            }),
        ]
    }
}

const TWO: Quorum = Quorum {
    tickets: &[0, 1],
    tokens: &[&[1, 2], &[1, 2]],
    losses: 0,
    renews: true,
    short_votes: false,
    keeps_at_once: false,
    rules: ALL,
};

/// The first ticket tries twice.
const AGAIN: Quorum = Quorum {
    tickets: &[0, 0, 1],
    tokens: &[&[1], &[2], &[1, 2, 3]],
    renews: false,
    ..TWO
};

/// Each ticket chooses the length of its votes, as two processes or two releases can.
const SHORT: Quorum = Quorum {
    renews: false,
    short_votes: true,
    ..TWO
};

/// After a loss of data the second ticket needs a greater token than all before.
const LOSS: Quorum = Quorum {
    tokens: &[&[1, 2], &[1, 2, 3]],
    losses: 1,
    renews: false,
    ..TWO
};

#[expect(clippy::print_stderr, reason = "--nocapture shows the search's size")]
fn holds(name: &str, quorum: Quorum) {
    let start = std::time::Instant::now();
    let search = quorum.checker().finish_when(HasDiscoveries::AnyFailures);
    let done = search.spawn_bfs().join();
    eprintln!(
        "{name}: {} states, {:.1} s",
        done.unique_state_count(),
        start.elapsed().as_secs_f32()
    );
    done.assert_properties();
}

#[expect(clippy::print_stderr, reason = "--nocapture shows the failing run")]
fn breaks(rule: &str, quorum: Quorum, check: &str) {
    let start = std::time::Instant::now();
    let search = quorum.checker().finish_when(HasDiscoveries::AnyFailures);
    let done = search.spawn_bfs().join();
    let found = done.discoveries();
    let path = found.into_iter().find(|(failed, _)| *failed == check);
    let (_, path) = path.unwrap_or_else(|| panic!("without \"{rule}\" it is still true: {check}"));
    let steps = path.into_actions();
    let listed: String = steps.iter().map(|step| format!("\n  {step:?}")).collect();
    eprintln!(
        "without \"{rule}\": {} steps, {:.1} s: not true: {check}{listed}",
        steps.len(),
        start.elapsed().as_secs_f32()
    );
}

#[test]
fn two_tickets() {
    holds("quorum, 2 tickets", TWO);
}

#[test]
fn short_and_whole_votes() {
    holds("quorum, 2 tickets, short and whole votes", SHORT);
}

#[test]
fn ticket_that_tries_again() {
    if timing::is_long() {
        holds(
            "quorum, 2 tickets, one tries twice, any order of tokens",
            AGAIN,
        );
    }
    holds(
        "quorum, 2 tickets, one tries twice",
        Quorum {
            tokens: &[&[1], &[2], &[3]],
            ..AGAIN
        },
    );
}

#[test]
fn nodes_lose_their_data() {
    holds("quorum, a node loses its data", LOSS);
    if timing::is_long() {
        let renews = Quorum {
            renews: true,
            ..LOSS
        };
        holds("quorum, a node loses its data, renewals", renews);
        let two = Quorum { losses: 2, ..LOSS };
        holds("quorum, two nodes lose their data", two);
    }
}

// --- what each rule is for

fn without(quorum: Quorum, change: impl FnOnce(&mut Rules)) -> Quorum {
    let mut rules = ALL;
    change(&mut rules);
    Quorum { rules, ..quorum }
}

#[test]
fn node_compares_the_token() {
    let quorum = without(TWO, |rules| rules.node_compares_token = false);
    breaks(
        "a node refuses a token that isn't greater",
        quorum,
        TOKENS_GROW,
    );
}

#[test]
fn cleaning_compares_the_token() {
    let quorum = Quorum {
        tokens: &[&[1], &[2], &[3]],
        ..AGAIN
    };
    let quorum = without(quorum, |rules| rules.cleaning_compares_token = false);
    breaks("what a try releases has its token", quorum, ONE_HOLDS);
}

#[test]
fn returned_votes_never_win() {
    let quorum = without(SHORT, |rules| rules.returned_votes_never_win = false);
    breaks("returned votes never win", quorum, ONE_HOLDS);
}

#[test]
fn vote_counts_in_its_round() {
    let quorum = Quorum {
        tokens: &[&[1], &[2], &[3]],
        ..AGAIN
    };
    let quorum = without(quorum, |rules| rules.vote_counts_in_its_round = false);
    breaks("a vote only counts in its round", quorum, ONE_HOLDS);
}

#[test]
fn short_votes_need_a_second_round() {
    let quorum = without(SHORT, |rules| rules.whole_lease_first = false);
    breaks("short votes need a second round", quorum, ONE_HOLDS);
}

#[test]
fn lease_counts_from_when_its_request_was_sent() {
    let quorum = without(
        Quorum {
            renews: false,
            ..TWO
        },
        |rules| rules.lease_from_send = false,
    );
    breaks(
        "a lease counts from when its request was sent",
        quorum,
        ONE_HOLDS,
    );
}

#[test]
fn renewal_needs_a_majority() {
    let quorum = Quorum {
        tokens: &[&[1], &[2]],
        ..TWO
    };
    let quorum = without(quorum, |rules| rules.renewal_needs_majority = false);
    breaks("a renewal needs a majority", quorum, ONE_HOLDS);
}

#[test]
fn copy_lowers_no_counter() {
    let quorum = without(TWO, |rules| rules.keep_spares_counter = false);
    breaks("a copy leaves a greater token", quorum, COUNTERS_GROW);
}

/// The ticket's second token is greater than that of its copy, but less than a rival's.
const AGAIN_AFTER_A_COPY: Quorum = Quorum {
    tokens: &[&[1], &[2], &[3]],
    renews: true,
    ..AGAIN
};

#[test]
fn vote_on_a_copy_lowers_no_counter() {
    let quorum = without(AGAIN_AFTER_A_COPY, |rules| {
        rules.own_vote_compares_token = false;
    });
    breaks("a vote on a copy compares its token", quorum, COUNTERS_GROW);
}

#[test]
#[ignore = "takes minutes; ./tests/run --long runs it"]
fn holder_takes_a_node_with_a_greater_token() {
    let quorum = Quorum {
        tickets: &[0, 1, 2],
        tokens: &[&[1], &[3], &[2]],
        ..TWO
    };
    holds("quorum, 3 tickets, copies", quorum);
    holds("quorum, one tries again after a copy", AGAIN_AFTER_A_COPY);
}

/// A node could count for two tickets: for one before it lost its data, and for the other one after it. That takes requests as slow as half a
/// lease.
#[test]
fn holder_takes_no_node_that_lost_its_data() {
    let quorum = Quorum {
        tokens: &[&[1], &[2]],
        renews: true,
        ..LOSS
    };
    let quorum = without(quorum, |rules| rules.keep_needs_data = false);
    breaks(
        "a holder takes no node that lost its data",
        quorum,
        ONE_HOLDS,
    );
    if timing::is_long() {
        let quorum = Quorum {
            tokens: LOSS.tokens,
            keeps_at_once: true,
            ..quorum
        };
        holds("quorum, the same with shorter requests", quorum);
    }
}

#[test]
fn node_without_its_data_is_not_counted() {
    let quorum = Quorum {
        tokens: &[&[1], &[2]],
        ..LOSS
    };
    let quorum = without(quorum, |rules| rules.newborn_not_counted = false);
    breaks("a node that lost its data isn't counted", quorum, ONE_HOLDS);
}

#[test]
fn clock_stands_in_for_a_lost_token() {
    let quorum = Quorum {
        tokens: &[&[2], &[1]],
        ..LOSS
    };
    let quorum = without(quorum, |rules| rules.tokens_follow_clock = false);
    breaks(
        "after a loss of data tokens follow the clock",
        quorum,
        TOKENS_GROW,
    );
}
