//! Tests with a real Redis and failures: processes die or pause, and the network fails.

mod blocked;
mod blocking_calls;
mod cancelled;
mod clock;
mod connections;
mod crowd;
mod direct;
mod direct_once;
mod executors;
mod fencing;
mod killed;
mod killed_sharing;
mod long_body;
mod loss;
mod lost_handoff;
mod many_locks;
mod min_hold;
mod network;
mod older_data;
mod outcomes;
mod paused;
mod queue;
mod quorum;
mod quorum_backlog;
mod quorum_clocks;
mod quorum_copies;
mod quorum_crowds;
mod quorum_masters;
mod quorum_queues;
mod quorum_retries;
mod quorum_slow;
mod quorum_votes;
mod record;
mod renewing;
mod resources;
mod result_writes;
mod results;
mod schedule;
mod server_states;
mod several_keys;
mod shutdown;
mod silent_connections;
mod slow_server;
mod step_order;
mod sweep_verdict;
mod unpolled_waiter;
mod whole_lease;

use std::time::Duration;

use tests::history::{Event, What};
use tests::process::{Api, Body, Holder, Setup};
use tests::server::Raw;
use tests::{timing, wire};

const HOLDER: &str = env!("CARGO_BIN_EXE_holder");

/// Starts a process that holds the lock.
fn holding(setup: &Setup, id: &str, body: Body) -> (Holder, u64) {
    let mut holder = Holder::start(HOLDER, setup);
    holder.call("holder", id, Api::Queue, body);
    let (_, token) = holder.entered("holder");
    (holder, token)
}

/// Starts a process whose call waits at position `rank`.
fn queued(setup: &Setup, raw: &Raw, id: &str, name: &str, rank: u64, body: Body) -> Holder {
    let mut holder = Holder::start(HOLDER, setup);
    holder.call(name, id, Api::Queue, body);
    until_queued(raw, id, rank);
    holder
}

/// Waits until `count` tickets are in the queue.
fn until_queued(raw: &Raw, id: &str, count: u64) {
    let queue = wire::queue(&format!("boleto:{id}"));
    timing::block_until("the tickets stand in the queue", timing::timeout(), || {
        raw.run::<u64>(&["ZCARD", &queue]) == count
    });
}

/// When a key's record expires without a renewal, by the server's clock.
fn expiry(raw: &Raw, id: &str) -> Duration {
    let left = raw
        .left(&wire::record(&format!("boleto:{id}")))
        .expect("the lock is held");
    raw.time() + left
}

/// The only event of this kind and token.
fn event(events: &[Event], what: What, token: u64) -> &Event {
    let mut found = events
        .iter()
        .filter(|event| event.what == what && event.token == token);
    let first = found
        .next()
        .unwrap_or_else(|| panic!("nothing {what:?} with token {token}"));
    assert!(found.next().is_none(), "{what:?} twice with token {token}");
    first
}

/// The last event of a body.
fn last_sign(events: &[Event], token: u64) -> &Event {
    events
        .iter()
        .rfind(|event| event.token == token)
        .expect("the body ran")
}
