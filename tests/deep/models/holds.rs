//! What must hold whatever happens. Every state is visited.

use crate::checker::{holds, holds_long};
use crate::rules::{Bound, Config, Faults, NONE};
use crate::server::Process;

const NETWORK: Faults = Faults { network: 1, ..NONE };
const PAUSE: Faults = Faults { pauses: 1, ..NONE };
const BLOCK: Faults = Faults { blocks: 1, ..NONE };
const CRASH: Faults = Faults { crashes: 1, ..NONE };
const LEAVE: Faults = Faults { leaves: 1, ..NONE };
const NO_NETWORK: Faults = Faults {
    pauses: 1,
    crashes: 1,
    leaves: 1,
    ..NONE
};
const ONE_OF_EACH: Faults = Faults {
    network: 1,
    ..NO_NETWORK
};

/// Callers in two processes.
const THREE: &[Process] = &[0, 1, 1];

fn three(faults: Faults) -> Config {
    Config::new(THREE, faults)
}

fn network_and(faults: Faults) -> Faults {
    Faults {
        network: 1,
        ..faults
    }
}

#[test]
fn without_faults() {
    holds("3 processes, no fault", &Config::new(&[0, 1, 2], NONE));
    holds("no fault", &three(NONE));
}

#[test]
fn two_callers() {
    holds(
        "2 callers, one of each fault",
        &Config::new(&[0, 1], ONE_OF_EACH),
    );
    holds(
        "2 callers of 1 process, one of each fault",
        &Config::new(&[0, 0], ONE_OF_EACH),
    );
    let faults = Faults {
        network: 3,
        ..PAUSE
    };
    holds_long(
        "2 callers, 3 network faults and a pause",
        &Config::new(&[0, 1], faults),
    );
}

#[test]
fn network_fault_and_pause() {
    holds("network fault and pause", &three(network_and(PAUSE)));
}

#[test]
fn network_fault_and_crash_or_leave() {
    holds("network fault and crash", &three(network_and(CRASH)));
    holds("network fault and leave", &three(network_and(LEAVE)));
}

#[test]
fn pause_crash_and_leave() {
    holds("pause, crash and leave", &three(NO_NETWORK));
    holds(
        "pause, crash and leave, other order",
        &Config::new(&[0, 1, 0], NO_NETWORK),
    );
}

#[test]
#[ignore = "takes minutes; ./tests/run --long runs it"]
fn several_faults_of_three_callers() {
    holds("one of each fault", &three(ONE_OF_EACH));
    holds("2 network faults", &three(Faults { network: 2, ..NONE }));
    let faults = Faults {
        network: 2,
        ..PAUSE
    };
    holds("2 network faults and a pause", &three(faults));
    let processes = Config::new(&[0, 1, 2], network_and(PAUSE));
    holds("3 processes, network fault and pause", &processes);
}

/// Two lost messages cost nobody its place if the presence is long enough.
#[test]
fn living_ticket_keeps_its_place_though_two_messages_are_lost() {
    let mut config = Config::new(&[0, 1], Faults { network: 2, ..NONE });
    config = config.times(|times| times.presence = 4);
    config.tolerates = 2;
    holds("2 callers, 2 lost messages cost no place", &config);
    config.tickets = THREE.to_vec();
    config.seats = 3;
    holds_long("2 lost messages cost no place", &config);
}

#[test]
fn presence_is_raised() {
    let raise = |faults| Faults {
        raises: 1,
        ..faults
    };
    let slower = |tickets, faults| {
        Config::new(tickets, raise(faults))
            .times(|times| (times.lease, times.raised_presence) = (6, 5))
    };
    holds(
        "2 callers, raised presence, network fault and pause",
        &slower(&[0, 1], network_and(PAUSE)),
    );
    holds_long(
        "raised presence, network fault and pause",
        &slower(THREE, network_and(PAUSE)),
    );
}

#[test]
fn blocked_caller() {
    let late = |faults| three(faults).times(|times| times.start_margin = 1);
    holds(
        "blocked caller and leave",
        &three(Faults { blocks: 1, ..LEAVE }),
    );
    holds("blocked caller, no start at the last moment", &late(BLOCK));
    holds_long(
        "blocked caller and network fault",
        &three(network_and(BLOCK)),
    );
    holds_long(
        "the same, no start at the last moment",
        &late(network_and(BLOCK)),
    );
}

#[test]
fn requests_executed_twice() {
    let faults = Faults {
        repeats: 1,
        ..network_and(LEAVE)
    };
    holds(
        "2 callers, a repeated request, network fault and leave",
        &Config::new(&[0, 1], faults),
    );
    holds_long(
        "a repeated request, network fault and leave",
        &three(faults),
    );
}

#[test]
fn dead_tickets_behind_living_ones() {
    let one = |faults| three(faults).times(|times| times.drops = 1);
    holds(
        "1 dead ticket removed at a time, network fault and crash",
        &one(network_and(CRASH)),
    );
    let faults = Faults {
        removals: 1,
        ..PAUSE
    };
    holds("a dead ticket removed anywhere, pause", &three(faults));
    holds_long("the same, and a network fault", &three(network_and(faults)));
}

#[test]
fn short_lease() {
    let short = |faults| three(faults).times(|times| times.lease = 2);
    holds("lease 2 shorter than presence 3, pause", &short(PAUSE));
    // a lost handoff message and a slow heartbeat together take longer than this lease, so they may cost a place
    let mut config = short(network_and(PAUSE));
    config.tolerates = 0;
    holds_long("the same, and a network fault", &config);
}

/// The lease is three times the presence, so a handoff reserves far less than the lease.
#[test]
fn function_starts_with_its_whole_lease() {
    let long = |tickets| Config::new(tickets, network_and(PAUSE)).times(|times| times.lease = 9);
    holds(
        "2 callers, lease 9, network fault and pause",
        &long(&[0, 1]),
    );
    holds("the same in 1 process", &long(&[0, 0]));
    holds_long("lease 9, network fault and pause", &long(THREE));
}

#[test]
fn rejected_caller() {
    let mut config = three(network_and(LEAVE));
    config.rejects = Some(2);
    holds("1 caller doesn't wait, network fault and leave", &config);
}

#[test]
fn callers_that_come_again() {
    let mut config = Config::new(&[0, 1, 0, 1], NETWORK);
    config.seats = 2;
    holds("4 tickets, 2 at a time, network fault", &config);
}

#[test]
fn tokens_grow_though_all_data_is_lost() {
    let loss = |faults| Faults {
        losses: 1,
        ..faults
    };
    holds(
        "2 callers, all data lost, network fault and pause",
        &Config::new(&[0, 1], loss(network_and(PAUSE))),
    );
    holds("all data lost, leave", &three(loss(LEAVE)));
}

// --- bounds

fn idle(most: u8, config: Config) -> Config {
    config
        .times(|times| times.lease = 9)
        .bound(Bound::Idle(most))
}

fn orphaned(most: u8, config: Config) -> Config {
    config
        .times(|times| times.lease = 9)
        .bound(Bound::Orphaned(most))
}

fn unclaimed(most: u8, tickets: &[Process]) -> Config {
    let mut config = Config::new(tickets, BLOCK).times(|times| times.lease = 9);
    config.one_runtime = true;
    config.bound(Bound::Unclaimed(most))
}

/// The presence and one interval from the handoff on, however many tickets the process had.
#[test]
fn crash_costs_a_presence() {
    holds(
        "idle: crash, 1 ticket in front",
        &idle(3, Config::new(&[0, 1, 0], CRASH)),
    );
    holds(
        "idle: crash, 2 tickets in front",
        &idle(4, Config::new(&[0, 1, 1, 0], CRASH)),
    );
    holds(
        "idle: crash, 3 tickets in front",
        &idle(4, Config::new(&[0, 1, 1, 1, 0], CRASH)),
    );
    holds_long(
        "idle: crash and network fault, 2 tickets in front",
        &idle(6, Config::new(&[0, 1, 1, 0], network_and(CRASH))),
    );
}

/// One after the other, each costs its time.
#[test]
fn each_fault_costs_a_presence_at_most() {
    holds("idle: pause", &idle(3, Config::new(&[0, 1, 0], PAUSE)));
    holds(
        "idle: network fault",
        &idle(2, Config::new(&[0, 1, 0], NETWORK)),
    );
    holds("idle: leave", &idle(2, Config::new(&[0, 1, 0], LEAVE)));
    holds(
        "idle: pause, crash and leave",
        &idle(6, Config::new(&[0, 1, 0], NO_NETWORK)),
    );
}

/// Once, however many callers the runtime has.
#[test]
fn blocked_runtime_costs_the_time_for_one_claim() {
    holds("unclaimed: 1 blocked caller", &unclaimed(4, &[0, 1, 0]));
    holds("unclaimed: 2 blocked callers", &unclaimed(4, &[0, 1, 1, 0]));
    holds_long(
        "unclaimed: 3 blocked callers",
        &unclaimed(4, &[0, 1, 1, 1, 0]),
    );
}

/// Two functions of 3 ticks come before the last one.
#[test]
fn nobody_waits_for_ever() {
    holds("wait: network fault", &three(NETWORK).bound(Bound::Wait(9)));
    holds(
        "wait: pause, crash and leave",
        &three(NO_NETWORK).bound(Bound::Wait(8)),
    );
}

/// After a network fault for as long as a request in doubt may still be executed, and until the next withdrawal.
#[test]
fn done_ticket_keeps_no_lock() {
    holds("orphaned: leave", &orphaned(0, three(LEAVE)));
    holds(
        "orphaned: leave and network fault",
        &orphaned(2, three(network_and(LEAVE))),
    );
}

/// A request may be valid for long after its connection has failed.
#[test]
fn long_doubt_keeps_no_lock_for_longer() {
    let config = Config::new(&[0, 1], network_and(LEAVE)).times(|times| times.doubt = 4);
    holds(
        "orphaned: the same, with a long doubt",
        &orphaned(2, config),
    );
}

/// A process waits for a reply for longer than its presence.
#[test]
fn late_replies_are_awaited() {
    let config = Config::new(&[0, 1], network_and(PAUSE))
        .times(|times| (times.lease, times.request) = (9, 6));
    let config = Config {
        tolerates: 0,
        ..config
    };
    holds("2 callers, late replies, network fault and pause", &config);
}

#[test]
fn nothing_is_left_when_all_callers_are_gone() {
    holds(
        "left: leave and network fault",
        &three(network_and(LEAVE)).bound(Bound::Left(0)),
    );
}
