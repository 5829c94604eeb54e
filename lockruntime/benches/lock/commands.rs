//! Counts the commands that clients send for a free and for a contended lock, with the server's `MONITOR`.

use std::time::Duration;

use lockruntime::{LockError, LockGuard, LockManager};
use tests::server::{Monitor, Seen};
use tests::{RedisServer, timing, wire};
use tokio::task::JoinHandle;

use crate::bench::Bench;
use crate::contender::{annotated, manager};
use crate::driver::Driver;
use crate::peers::DEFAULTS;
use crate::report::Goal;
use crate::statistics::median;
use crate::work::{Job, Work, count};

const TASKS: usize = 16;
/// The time between two heartbeats, at the defaults.
const HEARTBEAT: Duration = Duration::from_millis(500);

pub(crate) fn run(bench: &mut Bench) {
    free(bench);
    between_managers(bench);
    let mut drivers = vec![("attribute", Driver::ourselves(&["serve"]))];
    if let Some(peers) = &bench.peers {
        drivers.extend(DEFAULTS.map(|peer| (peer, peers.start())));
    }
    for (who, driver) in &mut drivers {
        let server = RedisServer::start();
        let monitor = server.monitor();
        let job = |work, key: &str, tasks, length| Job {
            who: (*who).to_owned(),
            work,
            address: server.address(),
            key: key.to_owned(),
            tasks,
            length,
            start: Duration::ZERO,
        };
        // connects, and loads scripts
        driver.request(&job(Work::Alone, "bench-warm", 1, bench.length(100)));
        let mark = monitor.mark();
        let answer = driver.request(&job(Work::Turns, "bench-loop", TASKS, bench.length(300)));
        let sent = count(sent(&monitor.since(mark)));
        let ours = *who == "attribute";
        let goal = ours.then_some(Goal::at_most(3.0, 2.0));
        let detail = format!("{} acquisitions by 16 tasks", answer.entries.len());
        let what = "client commands per contended acquisition";
        // to a tenth, because a few heartbeats may fall into the window
        let each = (sent / count(answer.entries.len()) * 10.0).round() / 10.0;
        bench.report.row(what, who, each, "", detail, goal);

        let burst = job(Work::Burst, "bench-held", TASKS, Duration::ZERO);
        let waiting = if ours {
            let (manager, runtime) = (manager(&server.address()), &bench.runtime);
            let guard = runtime.block_on(manager.lock(lockruntime::raw(&burst.key)).acquire());
            let guard = guard.expect("the lock is free");
            driver.send(&burst);
            let waiting = while_waiting(&monitor);
            let snapshot = runtime.block_on(manager.snapshot(lockruntime::raw(&burst.key)));
            let queued = snapshot.expect("the server runs").waiting.len();
            assert_eq!(queued, TASKS, "all wait for this lock");
            drop(runtime.block_on(guard.release()));
            waiting
        } else {
            let raw = server.raw();
            raw.run::<()>(&["SET", &burst.key, "somebody"]);
            driver.send(&burst);
            let waiting = while_waiting(&monitor);
            raw.run::<()>(&["DEL", &burst.key]);
            waiting
        };
        driver.answer();
        let goal = ours.then_some(Goal::at_most(2.0, 2.2));
        let what = "commands of 16 waiters per second (of which 2 are heartbeats)";
        bench
            .report
            .row(what, who, waiting, "", String::new(), goal);
    }
    crowd(bench);
}

/// The median leaves out the calls that connect, load a script, or meet a health check.
fn free(bench: &mut Bench) {
    let server = RedisServer::start();
    let (manager, monitor) = (manager(&server.address()), server.monitor());
    let one_call = |_| {
        let mark = monitor.mark();
        let call = annotated(&manager, "bench-free", async {});
        bench.runtime.block_on(call).expect("the lock is free");
        count(sent(&monitor.since(mark)))
    };
    let each = median((0..21).map(one_call).collect());
    let (what, goal) = ("client commands for a free lock", Goal::at_most(2.0, 2.0));
    (bench.report).row(what, "attribute", each, "", String::new(), Some(goal));
}

/// Two managers take turns, so each call joins the queue, confirms its handoff, and releases. The
/// median leaves out the turns that meet a heartbeat.
fn between_managers(bench: &mut Bench) {
    let server = RedisServer::start();
    let managers = [(); 2].map(|()| manager(&server.address()));
    let monitor = server.monitor();
    let key = "bench-between";
    let acquire = |manager: &LockManager| {
        let manager = manager.clone();
        let call = async move { manager.lock(key).acquire().await };
        bench.runtime.spawn(call)
    };
    let enter = |call: JoinHandle<Result<LockGuard, LockError>>| {
        let guard = bench.runtime.block_on(call).expect("no panic");
        guard.expect("the server runs")
    };
    let mut holder = enter(acquire(&managers[1]));
    let mut turns = Vec::new();
    for manager in managers.iter().cycle().take(21) {
        let mark = monitor.mark();
        let call = acquire(manager);
        let waits = || {
            let seen = monitor.since(mark);
            seen.iter().any(|command| wire::queues(command).is_some())
        };
        timing::block_until("the call waits", timing::timeout(), waits);
        let released = bench.runtime.block_on(holder.release());
        released.expect("the lock was held");
        holder = enter(call);
        let mut seen = monitor.since(mark);
        // Each look at the monitor has sent a mark.
        seen.retain(|command| command.name() != "echo");
        turns.push(count(sent(&seen)));
    }
    let what = "client commands per acquisition from another process";
    let goal = Some(Goal::at_most(3.0, 3.0));
    (bench.report).row(what, "guard", median(turns), "", String::new(), goal);
}

/// Waiting costs the same for each process, however many of its calls wait.
fn crowd(bench: &mut Bench) {
    let (processes, tasks) = (10, 500);
    let server = RedisServer::start();
    let burst = Job {
        who: "attribute".to_owned(),
        work: Work::Burst,
        address: server.address(),
        key: "bench-crowd".to_owned(),
        tasks,
        length: Duration::ZERO,
        start: Duration::ZERO,
    };
    let manager = manager(&server.address());
    let guard = manager
        .lock(lockruntime::raw(&burst.key))
        .lease(Duration::from_secs(600));
    let guard = bench.runtime.block_on(guard.acquire());
    let _guard = guard.expect("the lock is free");
    let mut drivers: Vec<_> = (0..processes)
        .map(|_| Driver::ourselves(&["serve"]))
        .collect();
    for driver in &mut drivers {
        driver.send(&burst);
    }
    let queue = format!("lib_mutex_queue:{{lib_lock:app:prod:{}}}", burst.key);
    let all_wait = || server.raw().run::<usize>(&["ZCARD", &queue]) == processes * tasks;
    timing::block_until("all wait", timing::timeout(), all_wait);
    let waiting = while_waiting(&server.monitor());
    let what = "commands of 5,000 waiters of ten processes per second";
    let goal = Some(Goal::at_most(20.0, 22.0));
    (bench.report).row(what, "attribute", waiting, "", String::new(), goal);
}

/// Commands per second of all waiters, while another caller holds the lock.
fn while_waiting(monitor: &Monitor) -> f64 {
    let heartbeats = 8;
    std::thread::sleep(HEARTBEAT);
    let mark = monitor.mark();
    std::thread::sleep(HEARTBEAT * heartbeats);
    count(sent(&monitor.since(mark))) / (HEARTBEAT * heartbeats).as_secs_f64()
}

fn sent(seen: &[Seen]) -> usize {
    // a script that the server doesn't know is sent twice, and that counts
    seen.iter().filter(|command| !command.by_script).count()
}
