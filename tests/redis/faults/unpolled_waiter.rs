//! A waiter gets the lock, but its task isn't polled: its runtime is blocked, or the task waits for something else first. Others only have
//! to wait until this lock is released or ends, not until the task is polled again.

use std::pin::Pin;
use std::task::{Context, Waker};

use lockruntime::LockManager;
use lockruntime::backend::memory::MemoryBackend;
use lockruntime::testing::TestLocks;
use tests::server::RedisServer;
use tests::timing;
use tokio::time::Instant;

/// Polls a future once, and never again.
fn begin<F: Future>(future: Pin<&mut F>) {
    let begun = future.poll(&mut Context::from_waker(Waker::noop()));
    assert!(begun.is_pending(), "the lock is held by another");
}

async fn until_waiting(locks: &LockManager, count: usize) {
    timing::soon("the tickets stand in the queue", async {
        while locks.snapshot("k").await.expect("a reply").waiting.len() != count {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

/// So many callers of `still` get the turn after the holder and don't take it; `next` must enter.
async fn are_passed_over(count: usize, still: &LockManager, next: &LockManager) {
    let holder = next.lock("k").acquire().await.expect("the lock is free");
    let mut stand_still = Vec::new();
    for rank in 1..=count {
        // a whole lease would be longer than the test waits
        let lock = still.lock("k").lease(timing::long_lease());
        let mut call = Box::pin(lock.acquire());
        begin(call.as_mut());
        stand_still.push(call);
        until_waiting(next, rank).await;
    }
    let call = {
        let next = next.clone();
        tokio::spawn(async move { next.lock("k").acquire().await })
    };
    until_waiting(next, count + 1).await;
    holder.release().await.expect("the lock is held");
    let entered = tokio::time::timeout(timing::timeout(), call).await;
    let seen = next.snapshot("k").await;
    assert!(entered.is_ok(), "kept out: {seen:?}");
    drop(stand_still);
}

#[tokio::test(flavor = "multi_thread")]
async fn it_is_passed_over_in_its_own_process() {
    let redis = RedisServer::start();
    let locks = redis.manager();
    are_passed_over(1, &locks, &locks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_is_passed_over_in_memory() {
    let locks = LockManager::builder()
        .backend(MemoryBackend::new())
        .lease(timing::lease())
        .heartbeat(timing::heartbeat())
        .presence_timeout(timing::presence())
        .claim_timeout(timing::presence())
        .build()
        .expect("valid settings");
    are_passed_over(1, &locks, &locks).await;
}

/// A claim timeout for each of them would be longer than the test waits.
#[tokio::test(flavor = "multi_thread")]
async fn many_waiters_of_a_blocked_runtime_cost_one_claim_timeout() {
    let redis = RedisServer::start();
    are_passed_over(60, &redis.manager(), &redis.manager()).await;
}

#[tokio::test(start_paused = true)]
async fn stalled_waiters_are_skipped_on_time_and_queue_again() {
    let test = TestLocks::new();
    let other = test.another_process();
    let holder = other.manager().lock("k").acquire().await.unwrap();
    let mut stalled = [(); 2].map(|()| Box::pin(test.manager().lock("k").acquire()));
    for call in &mut stalled {
        begin(call.as_mut());
    }
    let both_wait = async || other.manager().snapshot("k").await.unwrap().waiting.len() == 2;
    timing::until_async("both calls wait", both_wait).await;

    let start = Instant::now();
    holder.release().await.unwrap();
    let next = other.manager().lock("k").acquire().await.unwrap();
    // The first waiter gets the default `claim_timeout` of 2 s, and the second one 50 ms.
    let waited = start.elapsed().as_millis();
    assert!(
        (2_050..2_070).contains(&waited),
        "the lock moved on after {waited} ms"
    );

    for call in &mut stalled {
        begin(call.as_mut());
    }
    timing::until_async("both calls wait again", both_wait).await;
    next.release().await.unwrap();
    for call in stalled {
        call.await.unwrap().release().await.unwrap();
    }
}
