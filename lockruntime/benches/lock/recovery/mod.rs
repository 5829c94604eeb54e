//! Measures how a service recovers from a spike of calls and from a stall of its Redis.
//!
//! The server has time for 500 requests a second, and the usual calls need 200 of them. So a lock
//! that repeats late requests keeps the server overloaded for good, and one that waits recovers.

mod instance;
mod throttle;

use std::time::Duration;

use futures_util::future::{join, join_all};
use tests::RedisServer;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::bench::Bench;
use crate::report::Goal;
use crate::work::count;
use instance::{Instance, Lock};
use throttle::Throttle;

const CAPACITY: u32 = 500;
const CALLS_A_SECOND: u32 = 100;
const SECOND: Duration = Duration::from_secs(1);
/// A call that takes longer shows that the service hasn't recovered yet.
const SLOW: Duration = SECOND;
/// How long a client waits for an instance before it sends its order to the next one.
const PATIENCE: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq)]
enum Trouble {
    /// Ten times the usual calls for a second, on 20 instances. Each has its own key.
    Spike,
    /// The server is paused for three seconds. Ten instances use `once`, and their clients retry.
    Stall,
}

/// The times of a run, from its start.
#[derive(Clone, Copy)]
struct Times {
    trouble: Duration,
    last_call: Duration,
    /// A call that hasn't returned by then counts as failed.
    end: Duration,
}

struct Run {
    calls: usize,
    served: usize,
    requests: usize,
    new_connections: usize,
    /// From the end of the trouble to the arrival of the last call that was slow or failed.
    recovery: Duration,
}

pub(crate) fn run(bench: &mut Bench) {
    let [trouble, last_call, end] = if bench.quick { [1, 6, 8] } else { [5, 45, 50] };
    let times = Times {
        trouble: SECOND * trouble,
        last_call: SECOND * last_call,
        end: SECOND * end,
    };
    let troubles = [(Trouble::Spike, "a spike"), (Trouble::Stall, "a stall")];
    let locks = [(Lock::Ours, "lockruntime"), (Lock::ByHand, "by hand")];
    let cases: Vec<_> = troubles
        .into_iter()
        .flat_map(|trouble| locks.map(|lock| (trouble, lock)))
        .collect();
    // Each run has its own server, which is mostly idle, so the runs can share the machine.
    let runs = cases
        .iter()
        .map(|((trouble, _), (lock, _))| measure(*trouble, *lock, times));
    let runs = bench.runtime.block_on(join_all(runs));
    for (((_, trouble), (lock, who)), run) in cases.into_iter().zip(runs) {
        let goal = |goal| (lock == Lock::Ours).then_some(goal);
        let report = &mut bench.report;

        let what = format!("{trouble}, requests per call");
        let each = count(run.requests) / count(run.calls);
        let detail = format!("{} new connections", run.new_connections);
        report.row(&what, who, each, "", detail, goal(Goal::at_most(2.3, 2.3)));

        let what = format!("{trouble}, calls that weren't served");
        let failed = count(run.calls - run.served);
        let detail = format!("of {}", run.calls);
        report.row(
            &what,
            who,
            failed,
            "",
            detail,
            goal(Goal::without_gate(0.0)),
        );

        let what = format!("{trouble}, calls stay slow for");
        let seconds = run.recovery.as_secs_f64();
        let limit = goal(Goal::without_gate(20.0));
        report.row(&what, who, seconds, "s", String::new(), limit);
    }
}

async fn measure(trouble: Trouble, lock: Lock, times: Times) -> Run {
    let mut server = RedisServer::start();
    let throttle = Throttle::start(server.address(), CAPACITY).await;
    let instances = start_instances(trouble, lock, &throttle).await;
    let requests_before = throttle.requests();
    let connections_before = throttle.connections();

    let start = Instant::now();
    let trouble_starts = start + times.trouble;
    let trouble_ends = trouble_starts + SECOND * if trouble == Trouble::Spike { 1 } else { 3 };
    let mut arrivals = spread(start, start + times.last_call, CALLS_A_SECOND);
    if trouble == Trouble::Spike {
        arrivals.extend(spread(trouble_starts, trouble_ends, CALLS_A_SECOND * 9));
    }
    let mut clients = JoinSet::new();
    for (order, arrival) in arrivals.into_iter().enumerate() {
        let in_turn = instances.iter().cycle().skip(order % instances.len());
        let targets = in_turn.take(3).cloned().collect();
        clients.spawn(async move {
            sleep_until(arrival).await;
            let call = send_order(trouble, targets, format!("order:{order}"));
            let served = timeout_at(start + times.end, call).await == Ok(true);
            (arrival, served.then(|| arrival.elapsed()))
        });
    }
    let stall = async {
        if trouble == Trouble::Stall {
            sleep_until(trouble_starts).await;
            server.pause();
            sleep_until(trouble_ends).await;
            server.resume();
        }
    };
    let (calls, ()) = join(clients.join_all(), stall).await;

    let last_slow = calls
        .iter()
        .filter(|(_, took)| took.is_none_or(|took| took > SLOW))
        .map(|(arrival, _)| *arrival)
        .max();
    Run {
        calls: calls.len(),
        served: calls.iter().filter(|(_, took)| took.is_some()).count(),
        requests: throttle.requests() - requests_before,
        new_connections: throttle.connections() - connections_before,
        recovery: last_slow.map_or(Duration::ZERO, |last| last.duration_since(trouble_ends)),
    }
}

/// Each instance has connected and loaded its scripts when this returns.
async fn start_instances(trouble: Trouble, lock: Lock, throttle: &Throttle) -> Vec<Instance> {
    let mut instances = Vec::new();
    for number in 0..if trouble == Trouble::Spike { 20 } else { 10 } {
        let instance = Instance::start(lock, &throttle.address).await;
        for call in 0..3 {
            let key = format!("warm-up:{number}:{call}");
            let served = send_order(trouble, vec![instance.clone()], key).await;
            assert!(served, "the server is idle");
        }
        instances.push(instance);
    }
    instances
}

/// Evenly spaced arrivals.
fn spread(from: Instant, to: Instant, calls_a_second: u32) -> Vec<Instant> {
    (0..u32::MAX)
        .map(|call| from + SECOND * call / calls_a_second)
        .take_while(|arrival| *arrival < to)
        .collect()
}

/// Returns whether the client was served. Only the clients of a stall try several instances.
async fn send_order(trouble: Trouble, instances: Vec<Instance>, key: String) -> bool {
    for instance in instances {
        if trouble == Trouble::Spike {
            return instance.call(key, Duration::from_millis(20), false).await;
        }
        // The handler goes on after its client has given up.
        let handler = tokio::spawn(instance.call(key.clone(), Duration::ZERO, true));
        if let Ok(Ok(true)) = timeout(PATIENCE, handler).await {
            return true;
        }
    }
    false
}
