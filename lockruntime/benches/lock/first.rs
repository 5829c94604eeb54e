//! Counts the round trips for the first lock of a new process. A proxy adds so much delay that other costs don't matter.

use std::time::{Duration, Instant};

use tests::RedisServer;
use tests::fault::Proxy;

use crate::bench::Bench;
use crate::contender::manager;
use crate::driver::Driver;
use crate::field::number;
use crate::report::Goal;
use crate::statistics::median;
use crate::work::{Answer, micros};

const ONE_WAY_DELAY: Duration = Duration::from_millis(20);

/// Runs in the child process: acquires one lock, or only connects, and prints how long that took.
#[expect(clippy::print_stdout, reason = "the benchmark reads it")]
pub(crate) fn take(arguments: &[String]) {
    let [who, address] = arguments else {
        panic!("the arguments are lock or connect, and the server");
    };
    let runtime = crate::bench::runtime();
    let begin = Instant::now();
    runtime.block_on(async {
        if who == "lock" {
            let manager = manager(address);
            drop(
                manager
                    .lock("bench:first")
                    .acquire()
                    .await
                    .expect("the lock is free"),
            );
        } else {
            let client = redis::Client::open(format!("redis://{address}/?protocol=resp3"));
            let connecting = client.expect("the test server's address is valid");
            drop(
                connecting
                    .get_multiplexed_async_connection()
                    .await
                    .expect("the server runs"),
            );
        }
    });
    let answer = Answer::of([("took", micros(begin.elapsed()))]);
    println!("{}", serde_json::to_string(&answer).expect("plain data"));
}

pub(crate) fn run(bench: &mut Bench) {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    proxy.delay(ONE_WAY_DELAY);
    let (mut connects, mut fresh, mut known) = (Vec::new(), Vec::new(), Vec::new());
    let trips = |who: &str| {
        let mut process = Driver::ourselves(&["take-first", who, &proxy.address()]);
        number("took")(&process.answer()) / micros(ONE_WAY_DELAY * 2)
    };
    for _ in 0..bench.windows(5) {
        connects.push(trips("connect"));
        server.raw().run::<()>(&["FLUSHALL"]);
        server.raw().run::<()>(&["SCRIPT", "FLUSH"]);
        fresh.push(trips("lock"));
        server.raw().run::<()>(&["FLUSHALL"]);
        known.push(trips("lock"));
    }
    let connect = median(connects);
    for (who, trips) in [
        ("server without the script", median(fresh)),
        ("server with the script", median(known)),
    ] {
        let detail = format!("{trips:.2} in all, of which connecting {connect:.2}");
        let goal = Some(Goal::at_most(3.0, 2.0));
        let what = "first lock of a process, round trips after connecting";
        bench
            .report
            .row(what, who, (trips - connect).round(), "", detail, goal);
    }
}
