//! The settings of one run of the model: times in ticks, the rules in force, and how often each fault may happen.

use crate::server::{Process, Ticket};

/// Times in ticks. One tick is the time between two heartbeats unless a run says otherwise.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    pub(crate) lease: u8,
    /// How long a process counts as alive after a request.
    pub(crate) presence: u8,
    /// The same after the process has measured a slower network.
    pub(crate) raised_presence: u8,
    /// Between two heartbeats, and before an acquire request without a reply is repeated.
    pub(crate) interval: u8,
    /// How long a process waits for a reply at most.
    pub(crate) request: u8,
    /// How much later than that the server still executes an acquire request.
    pub(crate) doubt: u8,
    /// How long a granted lock waits for its caller.
    pub(crate) claim: u8,
    /// No function starts when its lease has only so much left.
    pub(crate) start_margin: u8,
    /// The longest time for which a function runs.
    pub(crate) function: u8,
    /// How many dead tickets one request removes.
    pub(crate) drops: usize,
    /// The server keeps the queue for twice as long as any process counts as alive; otherwise forever, for runs that are shorter.
    pub(crate) queue_expires: bool,
}

impl Times {
    /// How late the server still executes an acquire request.
    pub(crate) fn validity(&self) -> u8 {
        self.request + self.doubt
    }

    /// How long after its request a confirmation still starts a function: two seconds, which are
    /// four heartbeats, or a third of the lease if that is longer.
    pub(crate) fn oldest_confirmation(&self) -> u8 {
        (self.lease / 3).max(4)
    }
}

pub(crate) const FOREVER: u8 = u8::MAX;

/// The rules of the protocol. `left_out` has a test for each that runs without it.
#[derive(Clone, Copy, Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is one rule, kept or left out"
)]
pub(crate) struct Rules {
    // the scripts
    pub(crate) late_acquire_refused: bool,
    pub(crate) acquire_renews_presence: bool,
    pub(crate) heartbeat_renews_presence: bool,
    pub(crate) heartbeat_hands_off: bool,
    pub(crate) handoff_ends_with_presence: bool,
    pub(crate) drops_dead: bool,
    pub(crate) first_ticket_first: bool,
    pub(crate) numbers_are_unique: bool,
    pub(crate) numbers_follow_clock: bool,
    pub(crate) release_compares_owner: bool,
    pub(crate) renewal_compares_owner: bool,
    pub(crate) renewal_compares_token: bool,
    pub(crate) renewal_never_creates: bool,
    pub(crate) withdrawal_hands_off: bool,
    // the processes
    pub(crate) sends_heartbeats: bool,
    pub(crate) smaller_number_retries: bool,
    /// A handoff message only causes an acquire request, and doesn't start the function.
    pub(crate) confirms_handoff: bool,
    /// A confirmation that is older than [`Times::oldest_confirmation`] is requested again.
    pub(crate) repeats_late_confirmation: bool,
    pub(crate) repeats_after_more: bool,
    pub(crate) lease_from_send: bool,
    pub(crate) stops_at_deadline: bool,
    pub(crate) newer_token_ends_held_lock: bool,
    pub(crate) releases_unclaimed: bool,
    pub(crate) new_ticket_after_that: bool,
    pub(crate) suspects_runtime: bool,
    pub(crate) releases_last: bool,
    pub(crate) withdraws_in_doubt: bool,
    /// Otherwise a ticket in doubt is only withdrawn again when its request has expired.
    pub(crate) withdraws_each_interval: bool,
    pub(crate) withdraws_requeued: bool,
}

pub(crate) const ALL: Rules = Rules {
    late_acquire_refused: true,
    acquire_renews_presence: true,
    heartbeat_renews_presence: true,
    heartbeat_hands_off: true,
    handoff_ends_with_presence: true,
    drops_dead: true,
    first_ticket_first: true,
    numbers_are_unique: true,
    numbers_follow_clock: true,
    release_compares_owner: true,
    renewal_compares_owner: true,
    renewal_compares_token: true,
    renewal_never_creates: true,
    withdrawal_hands_off: true,
    sends_heartbeats: true,
    smaller_number_retries: true,
    confirms_handoff: true,
    repeats_late_confirmation: true,
    repeats_after_more: true,
    lease_from_send: true,
    stops_at_deadline: true,
    newer_token_ends_held_lock: true,
    releases_unclaimed: true,
    new_ticket_after_that: true,
    suspects_runtime: true,
    releases_last: true,
    withdraws_in_doubt: true,
    withdraws_each_interval: true,
    withdraws_requeued: true,
};

/// How often each fault may happen in one run, at any moment.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
pub(crate) struct Faults {
    /// A request or its reply is slow, or never arrives.
    pub(crate) network: u8,
    /// A request is executed once more, later, though it had its reply.
    pub(crate) repeats: u8,
    /// A process stops for as long as it likes.
    pub(crate) pauses: u8,
    /// A caller isn't polled, while the watchdog of its process goes on.
    pub(crate) blocks: u8,
    pub(crate) crashes: u8,
    /// A caller is cancelled, or has waited long enough.
    pub(crate) leaves: u8,
    /// The server loses all data.
    pub(crate) losses: u8,
    /// A process measures a slower network, and raises its presence.
    pub(crate) raises: u8,
    /// A dead ticket is removed wherever it stands, as a limit on waiters does.
    pub(crate) removals: u8,
}

pub(crate) const NONE: Faults = Faults {
    network: 0,
    repeats: 0,
    pauses: 0,
    blocks: 0,
    crashes: 0,
    leaves: 0,
    losses: 0,
    raises: 0,
    removals: 0,
};

/// What a run measures, in ticks, and how much of it is allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    None,
    /// Somebody waits, after the last fault.
    Wait(u8),
    /// The lock is free, or was handed to a ticket that doesn't use it, while somebody waits.
    Idle(u8),
    /// The same, also for a lock that a ticket took by its own request.
    Unclaimed(u8),
    /// The lock belongs to a ticket that is done.
    Orphaned(u8),
    /// The lock or a place in the queue is left when all callers are gone.
    Left(u8),
}

impl Bound {
    pub(crate) fn most(self) -> u8 {
        match self {
            Self::None => u8::MAX,
            Self::Wait(most)
            | Self::Idle(most)
            | Self::Unclaimed(most)
            | Self::Orphaned(most)
            | Self::Left(most) => most,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Config {
    /// The process of each ticket.
    pub(crate) tickets: Vec<Process>,
    /// So many tickets wait or hold the lock at once.
    pub(crate) seats: usize,
    /// This ticket doesn't wait in the queue.
    pub(crate) rejects: Option<Ticket>,
    /// All callers of a process share a runtime, so they are blocked together.
    pub(crate) one_runtime: bool,
    /// So many slow messages may not cost a living waiter its place.
    pub(crate) tolerates: u8,
    pub(crate) times: Times,
    pub(crate) rules: Rules,
    pub(crate) faults: Faults,
    pub(crate) bound: Bound,
}

impl Config {
    pub(crate) fn new(tickets: &[Process], faults: Faults) -> Self {
        Self {
            tickets: tickets.to_vec(),
            seats: tickets.len(),
            rejects: None,
            one_runtime: false,
            tolerates: 1,
            times: Times {
                lease: 4,
                presence: 3,
                raised_presence: 3,
                interval: 1,
                request: 1,
                doubt: 0,
                claim: 2,
                start_margin: 0,
                function: 3,
                drops: 9,
                queue_expires: false,
            },
            rules: ALL,
            faults,
            bound: Bound::None,
        }
    }

    pub(crate) fn times(mut self, change: impl FnOnce(&mut Times)) -> Self {
        change(&mut self.times);
        self
    }

    pub(crate) fn without(mut self, change: impl FnOnce(&mut Rules)) -> Self {
        change(&mut self.rules);
        self
    }

    pub(crate) fn bound(self, bound: Bound) -> Self {
        Self { bound, ..self }
    }

    pub(crate) fn process(&self, ticket: Ticket) -> Process {
        self.tickets[usize::from(ticket)]
    }

    pub(crate) fn processes(&self) -> Process {
        self.tickets.iter().max().map_or(0, |last| last + 1)
    }

    /// The tickets of a process.
    pub(crate) fn of(&self, process: Process) -> impl Iterator<Item = usize> + '_ {
        let all = self.tickets.iter().enumerate();
        all.filter(move |(_, of)| **of == process)
            .map(|(ticket, _)| ticket)
    }
}
