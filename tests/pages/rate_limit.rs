//! What "Recipes" says about `permits` with `min_hold` as a rate limiter.

use std::time::Duration;

use futures_util::future::try_join_all;
use lockruntime::testing::TestLocks;
use lockruntime::{LockError, LockManager, distributed_lock};
use tests::RedisServer;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

#[distributed_lock(key = "api", permits = 10, min_hold = "1s")]
async fn call(work: Duration) -> Result<Instant, LockError> {
    let start = Instant::now();
    sleep(work).await;
    Ok(start)
}

/// Sends forty calls at once through these managers, and returns their starts in order.
async fn call_all(managers: [LockManager; 2], work: Duration) -> Result<Vec<Instant>, LockError> {
    let calls = managers.iter().cycle().take(40);
    let mut starts = try_join_all(calls.map(|locks| locks.scope(call(work)))).await?;
    starts.sort();
    Ok(starts)
}

/// Returns how long after each start the tenth next call has started.
async fn measure_gaps(work: Duration) -> Result<Vec<Duration>, LockError> {
    let first = TestLocks::new();
    let second = first.another_process();
    let starts = call_all([first.manager().clone(), second.manager().clone()], work).await?;
    let pairs = starts.iter().zip(starts.iter().skip(10));
    Ok(pairs.map(|(early, late)| *late - *early).collect())
}

#[test]
fn the_page_has_these_arguments() {
    let page = include_str!("../../lockruntime/src/docs/guide/recipes.md");
    assert!(page.contains(r#"`permits = 10, min_hold = "1s"`"#));
}

#[tokio::test(start_paused = true)]
async fn ten_fast_calls_start_in_each_second() {
    for gap in measure_gaps(SECOND / 100).await.unwrap() {
        assert!(gap >= SECOND && gap < SECOND * 3 / 2, "{gap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_calls_lower_the_rate() {
    for gap in measure_gaps(SECOND * 3).await.unwrap() {
        assert!(gap >= SECOND * 3, "{gap:?}");
    }
}

#[tokio::test]
async fn two_managers_on_redis_share_the_rate() {
    let server = RedisServer::start();
    // A busy machine can delay a start, so this counts from before the first call.
    let begin = Instant::now();
    let managers = [server.manager(), server.manager()];
    let starts = call_all(managers, Duration::ZERO).await.unwrap();
    for (earlier_calls, start) in (0..).zip(starts) {
        assert!(start - begin >= SECOND * (earlier_calls / 10));
    }
}
