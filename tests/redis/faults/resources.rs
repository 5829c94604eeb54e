//! Counts a manager's threads and connections in a process of its own, where no other test has any.

use std::time::Duration;

use tests::process::{Api, Body, Setup};
use tests::register::Register;
use tests::{RedisServer, timing};

use crate::{holding, until_queued};

#[test]
fn further_locks_and_waiters_need_no_threads_or_connections() {
    let server = RedisServer::start();
    let raw = server.raw();
    let register = Register::start();
    let setup = Setup::new(&server, &register).lease(timing::long_lease());
    let body = Body::Quiet(Duration::from_secs(3_600));
    let (mut holder, _) = holding(&setup, "bounded", body);
    let tasks = format!("/proc/{}/task", holder.process().id());
    let count_threads = || std::fs::read_dir(&tasks).unwrap().count();
    let threads_before = count_threads();

    for number in 0..50 {
        let id = format!("bounded-{number}");
        let waiter = format!("waiter-{number}");
        holder.call(&id, &id, Api::Queue, body);
        holder.entered(&id);
        holder.call(&waiter, &id, Api::Queue, body);
        until_queued(&raw, &id, 1);
    }

    // A busy machine can make the manager open spare connections, each with a name lookup.
    let spares = 4;
    let new_threads = count_threads().saturating_sub(threads_before);
    assert!(new_threads <= spares, "{new_threads} more threads");
    // The manager, its caller's runtime and this test have one connection each.
    let clients: String = raw.run(&["CLIENT", "LIST"]);
    let connections = clients.lines().count();
    assert!(connections <= 3 + spares, "{connections} connections");
}
