//! What each rule is for: without it, the search finds a run in which a check fails. So these tests show that the checks can fail, too.

use crate::checker::{
    BOUND, IN_ORDER, KEEPS_PLACE, NOT_TO_DEAD, ONE_RUNS, OWN_TOKEN, OWNS, TOKENS_GROW, WHOLE_LEASE,
    breaks,
};
use crate::rules::{Bound, Config, Faults, NONE, Rules, Times};
use crate::server::Process;

const NETWORK: Faults = Faults { network: 1, ..NONE };
const PAUSE: Faults = Faults { pauses: 1, ..NONE };
const BLOCK: Faults = Faults { blocks: 1, ..NONE };
const CRASH: Faults = Faults { crashes: 1, ..NONE };
const LEAVE: Faults = Faults { leaves: 1, ..NONE };
const LOSS: Faults = Faults { losses: 1, ..NONE };
const PAUSE_AND_NETWORK: Faults = Faults {
    network: 1,
    ..PAUSE
};
const LEAVE_AND_NETWORK: Faults = Faults {
    network: 1,
    ..LEAVE
};

/// Callers in these processes, without a rule.
fn without(tickets: &[Process], faults: Faults, change: impl FnOnce(&mut Rules)) -> Config {
    Config::new(tickets, faults).without(change)
}

/// A lease that is longer than all other times, so that what ends earlier has ended by something else.
fn long_lease(times: &mut Times) {
    times.lease = 9;
}

// --- the scripts

#[test]
fn acquire_request_makes_its_process_present() {
    let config = without(&[0, 1, 1], NONE, |rules| {
        rules.acquire_renews_presence = false
    });
    breaks(
        "an acquire request renews the presence",
        &config,
        KEEPS_PLACE,
    );
}

#[test]
fn heartbeat_keeps_its_process_present() {
    let config = without(&[0, 1], NONE, |rules| {
        rules.heartbeat_renews_presence = false
    });
    breaks("a heartbeat renews the presence", &config, KEEPS_PLACE);
}

#[test]
fn presence_outlives_a_lost_heartbeat() {
    let config = Config::new(&[0, 1, 0], NETWORK).times(|times| times.presence = 2);
    breaks("the presence outlives a lost heartbeat", &config, IN_ORDER);
}

#[test]
fn late_acquire_request_is_refused() {
    let config = without(&[0, 1], LEAVE_AND_NETWORK, |rules| {
        rules.late_acquire_refused = false
    })
    .times(long_lease)
    .bound(Bound::Orphaned(2));
    breaks("a late acquire request is refused", &config, BOUND);
}

#[test]
fn heartbeat_hands_off_a_free_lock() {
    let config = without(&[0, 1, 0], CRASH, |rules| rules.heartbeat_hands_off = false)
        .times(long_lease)
        .bound(Bound::Idle(5));
    breaks("a heartbeat hands off a free lock", &config, BOUND);
}

#[test]
fn handoff_ends_with_the_presence() {
    let rule = |rules: &mut Rules| rules.handoff_ends_with_presence = false;
    let config = without(&[0, 1, 1, 0], CRASH, rule)
        .times(long_lease)
        .bound(Bound::Idle(4));
    breaks("a handoff ends with the presence", &config, BOUND);
}

#[test]
fn dead_tickets_are_dropped() {
    let config = without(&[0, 1, 0], CRASH, |rules| rules.drops_dead = false);
    breaks("dead tickets are dropped", &config, NOT_TO_DEAD);
}

#[test]
fn first_ticket_gets_the_free_lock() {
    let config = without(&[0, 1, 2], PAUSE, |rules| rules.first_ticket_first = false);
    breaks("the first ticket gets the free lock", &config, IN_ORDER);
}

#[test]
fn numbers_are_never_used_again() {
    let config = without(&[0, 1, 0], NONE, |rules| rules.numbers_are_unique = false)
        .times(long_lease)
        .bound(Bound::Idle(2));
    breaks("numbers are never used again", &config, BOUND);
}

#[test]
fn numbers_follow_the_clock() {
    let config = without(&[0, 1], LOSS, |rules| rules.numbers_follow_clock = false);
    breaks(
        "numbers are never smaller than the clock",
        &config,
        TOKENS_GROW,
    );
}

#[test]
fn release_compares_the_owner() {
    let config = without(&[0, 1], LEAVE, |rules| rules.release_compares_owner = false);
    breaks("a release compares the owner", &config, OWNS);
}

#[test]
fn renewal_compares_the_owner() {
    let config = without(&[0, 1], NETWORK, |rules| {
        (rules.renewal_compares_owner, rules.renewal_compares_token) = (false, false);
    });
    breaks("a renewal compares owner and token", &config, OWN_TOKEN);
}

#[test]
fn renewal_compares_the_token() {
    let faults = Faults {
        losses: 1,
        ..NETWORK
    };
    let config = without(&[0, 1], faults, |rules| {
        rules.renewal_compares_token = false
    });
    breaks("a renewal compares the token", &config, OWN_TOKEN);
}

#[test]
fn renewal_creates_nothing() {
    let config = without(&[0, 1], NETWORK, |rules| {
        rules.renewal_never_creates = false
    });
    breaks("a renewal never creates a lock", &config, TOKENS_GROW);
}

#[test]
fn withdrawal_hands_off() {
    let config = without(&[0, 1, 2], LEAVE, |rules| {
        rules.withdrawal_hands_off = false
    })
    .times(long_lease)
    .bound(Bound::Orphaned(0));
    breaks("a withdrawal releases the lock", &config, BOUND);
}

// --- the processes

#[test]
fn waiting_processes_send_heartbeats() {
    let config =
        without(&[0, 1], NONE, |rules| rules.sends_heartbeats = false).bound(Bound::Wait(9));
    breaks("a waiting process sends heartbeats", &config, BOUND);
}

#[test]
fn smaller_number_than_the_first_retries() {
    let config =
        without(&[0, 1], NONE, |rules| rules.smaller_number_retries = false).bound(Bound::Wait(9));
    breaks("a ticket before the first one retries", &config, BOUND);
}

#[test]
fn handoff_message_only_causes_an_acquire_request() {
    let config = without(&[0, 1], NONE, |rules| rules.confirms_handoff = false).times(long_lease);
    breaks(
        "a handoff message only causes a request",
        &config,
        WHOLE_LEASE,
    );
}

#[test]
fn late_confirmation_is_requested_again() {
    let rule = |rules: &mut Rules| rules.repeats_late_confirmation = false;
    let config = without(&[0, 1], PAUSE_AND_NETWORK, rule).times(long_lease);
    breaks(
        "a late confirmation is requested again",
        &config,
        WHOLE_LEASE,
    );
}

#[test]
fn heartbeat_is_repeated_while_more_tickets_may_be_dead() {
    let config = without(&[0, 1, 1, 1, 1, 0], CRASH, |rules| {
        rules.repeats_after_more = false
    })
    .times(long_lease)
    .times(|times| times.drops = 1)
    .bound(Bound::Idle(4));
    breaks(
        "a heartbeat is repeated at once after \"more\"",
        &config,
        BOUND,
    );
}

#[test]
fn lease_counts_from_when_its_request_was_sent() {
    let config = without(&[0, 1], PAUSE_AND_NETWORK, |rules| {
        rules.lease_from_send = false
    });
    breaks(
        "a lease counts from when its request was sent",
        &config,
        OWNS,
    );
}

#[test]
fn function_stops_at_the_deadline() {
    let config = without(&[0, 1], PAUSE, |rules| rules.stops_at_deadline = false);
    breaks("a function stops at its deadline", &config, OWNS);
}

#[test]
fn newer_token_ends_the_held_lock() {
    let faults = Faults {
        losses: 2,
        ..NETWORK
    };
    let config = without(&[0, 1, 1], faults, |rules| {
        rules.newer_token_ends_held_lock = false
    });
    breaks("a newer token ends the held lock", &config, OWN_TOKEN);
}

#[test]
fn unclaimed_lock_is_released() {
    let config = without(&[0, 1, 0], BLOCK, |rules| rules.releases_unclaimed = false)
        .times(long_lease)
        .bound(Bound::Unclaimed(5));
    breaks("an unclaimed lock is released", &config, BOUND);
}

#[test]
fn ticket_is_used_once() {
    let faults = Faults {
        network: 1,
        ..BLOCK
    };
    let config = without(&[0, 1], faults, |rules| rules.new_ticket_after_that = false);
    breaks("the next try after that has a new ticket", &config, OWNS);
}

#[test]
fn blocked_runtime_costs_its_time_once() {
    let mut config = without(&[0, 1, 1, 0], BLOCK, |rules| rules.suspects_runtime = false)
        .times(long_lease)
        .bound(Bound::Unclaimed(4));
    config.one_runtime = true;
    breaks("a runtime that missed a lock is suspected", &config, BOUND);
}

#[test]
fn nothing_is_released_while_an_acquire_request_has_no_reply() {
    let config = without(&[0, 1], LEAVE_AND_NETWORK, |rules| {
        rules.releases_last = false
    })
    .times(long_lease)
    .bound(Bound::Orphaned(2));
    breaks("a ticket is withdrawn after its last reply", &config, BOUND);
}

#[test]
fn ticket_in_doubt_is_withdrawn() {
    let config = without(&[0, 1], LEAVE_AND_NETWORK, |rules| {
        rules.withdraws_in_doubt = false
    })
    .times(long_lease)
    .bound(Bound::Orphaned(2));
    breaks("a ticket in doubt is withdrawn to the end", &config, BOUND);
}

#[test]
fn ticket_in_doubt_is_withdrawn_after_each_heartbeat() {
    let rule = |rules: &mut Rules| rules.withdraws_each_interval = false;
    let config = without(&[0, 1], LEAVE_AND_NETWORK, rule)
        .times(long_lease)
        .times(|times| times.doubt = 4)
        .bound(Bound::Orphaned(2));
    breaks(
        "a ticket in doubt is withdrawn after each heartbeat",
        &config,
        BOUND,
    );
}

#[test]
#[ignore = "takes minutes; ./tests/run --long runs it"]
fn ticket_that_was_queued_once_more_is_withdrawn() {
    let faults = Faults {
        losses: 2,
        ..NETWORK
    };
    let mut config = without(&[0, 1, 1, 2], faults, |rules| {
        rules.withdraws_requeued = false
    })
    .times(long_lease)
    .bound(Bound::Orphaned(2));
    config.seats = 2;
    breaks(
        "a ticket that was queued once more is withdrawn",
        &config,
        BOUND,
    );
}

#[test]
fn two_functions_run_without_a_deadline() {
    let config = without(&[0, 1], PAUSE, |rules| rules.stops_at_deadline = false);
    breaks("a function stops at its deadline (2)", &config, ONE_RUNS);
}
