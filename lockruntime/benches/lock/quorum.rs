//! Measures a quorum of five masters while one is dead and another one doesn't reply.

use std::sync::Arc;
use std::time::{Duration, Instant};

use lockruntime::LockManager;
use tests::masters::Masters;

use crate::bench::Bench;
use crate::report::Goal;
use crate::statistics::median;
use crate::work::Samples;

const PAIRS: usize = 300;
const TURNS: usize = 200;

pub(crate) fn run(bench: &mut Bench) {
    let runtime = Arc::clone(&bench.runtime);
    let windows = bench.windows(5);
    let report = &mut bench.report;
    let (all, mut rest) = (Masters::start(5), Masters::start(5));
    let managers = [all.proxied_url(), rest.proxied_url()]
        .map(|url| LockManager::from_url(&url).expect("the test servers' URLs are valid"));
    let [up, down] = &managers;
    runtime.block_on(async {
        // uses the quorum before the two masters fail
        for manager in &managers {
            pairs(manager).await;
        }
        let turn = median(vec![turns(up).await, turns(up).await, turns(up).await]);
        if let [dead, silent, ..] = &mut rest.servers[..] {
            dead.kill();
            silent.pause();
        }
        let (mut whole, mut partial) = (Vec::new(), Vec::new());
        for _ in 0..windows {
            whole.push(pairs(up).await);
            partial.push(pairs(down).await);
        }
        let of = |windows: &mut [Samples], percent| {
            median(windows.iter_mut().map(|times| times.at(percent)).collect())
        };
        let (p50, p99) = (of(&mut whole, 50), of(&mut whole, 99));
        let detail = format!("{p50:.0} us, p99 {p99:.0} us, handoff p50 {turn:.0} us");
        report.row(
            "quorum of 5, acquire, p99 / p50",
            "all up",
            p99 / p50,
            "",
            detail,
            None,
        );
        let (least, most) = (of(&mut partial, 50), of(&mut partial, 99));
        let detail = format!("{least:.0} us, p99 {most:.0} us");
        let goal = Some(Goal::cost(2.0, 2.0));
        report.row(
            "acquire, p99, two down / all up",
            "quorum",
            most / p99,
            "",
            detail,
            goal,
        );
    });
}

/// Times of acquiring a free lock.
async fn pairs(manager: &LockManager) -> Samples {
    let mut times = Samples::default();
    for pair in 0..PAIRS {
        let key = format!("bench:quorum:{}", pair % 7);
        let begin = Instant::now();
        let guard = manager
            .lock(lockruntime::raw(&key))
            .acquire()
            .await
            .expect("a majority is there");
        times.push(begin.elapsed());
        guard.release().await.expect("the lock is held");
    }
    times
}

/// The median handoff time between two callers that take turns, in microseconds.
async fn turns(manager: &LockManager) -> f64 {
    let mut times = Samples::default();
    for _ in 0..TURNS {
        let key = "bench:quorum:turns";
        let guard = manager
            .lock(key)
            .acquire()
            .await
            .expect("a majority is there");
        let next = manager.clone();
        let waiting = tokio::spawn(async move {
            let guard = next.lock(key).acquire().await.expect("its turn comes");
            let entered = Instant::now();
            guard.release().await.expect("the lock is held");
            entered
        });
        while manager
            .snapshot(key)
            .await
            .expect("a majority is there")
            .waiting
            .is_empty()
        {
            tokio::time::sleep(Duration::from_micros(200)).await;
        }
        let left = Instant::now();
        guard.release().await.expect("the lock is held");
        times.push(waiting.await.expect("it doesn't panic") - left);
    }
    times.at(50)
}
