//! The server's wall clock is set while locks are held and waited for.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use lockruntime::{FencingToken, LockError, LockManager, LossReason};
use tests::server::{RedisServer, Settings};
use tests::{tidy, timing, wire};
use tokio::task::JoinSet;

const KEY: &str = "boleto:clock-set";

async fn until_waiting(locks: &LockManager, count: usize) {
    let start = Instant::now();
    while locks.snapshot(KEY).await.unwrap().waiting.len() != count {
        assert!(start.elapsed() < timing::timeout());
        timing::pass(timing::tick()).await;
    }
}

/// Starts five callers that wait, and return their tokens.
fn five(locks: &LockManager) -> JoinSet<FencingToken> {
    let mut calls = JoinSet::new();
    for _ in 0..5 {
        let locks = locks.clone();
        calls.spawn(async move {
            let body = async {
                timing::pass(timing::millis(5)).await;
                lockruntime::current().unwrap().fencing_token()
            };
            locks.lock(KEY).run(body).await.unwrap()
        });
    }
    calls
}

/// Setting the clock forward ends leases early. The holder is stopped with its next renewal at the latest. The waiters lose their tickets,
/// and join the queue again. After the clock is set back, everything still works, and tokens still grow.
#[tokio::test(flavor = "multi_thread")]
async fn tokens_grow_and_waiters_enter_when_the_servers_clock_is_set() {
    let server = RedisServer::with(Settings::default().own_clock());
    let (one, two) = (server.manager(), server.manager());
    let lease = timing::lease();
    let before = one.lock(KEY).acquire().await.unwrap();
    let first = before.fencing_token();
    before.release().await.unwrap();

    let holder = tokio::spawn({
        let one = one.clone();
        async move {
            let stuck = std::future::pending::<()>();
            one.lock(KEY).run(stuck).await
        }
    });
    timing::until("the holder is in", timing::timeout(), || {
        server.raw().has(&wire::record(KEY))
    })
    .await;
    let waiters = five(&two);
    until_waiting(&two, 5).await;

    server.set_clock_ahead(lease * 3);
    let result = timing::soon("the holder is stopped", holder).await.unwrap();
    assert!(
        matches!(
            result,
            Err(LockError::Lost {
                reason: LossReason::Taken,
                ..
            })
        ),
        "{result:?}"
    );

    let tokens = timing::soon("the waiters enter", waiters.join_all()).await;
    assert!(tokens.iter().all(|token| *token > first));

    // set the clock back while a lock is held: it is released as usual
    let held = one.lock(KEY).acquire().await.unwrap();
    let waiters = five(&two);
    until_waiting(&two, 5).await;
    server.set_clock_ahead(Duration::ZERO);
    assert!(held.is_held());
    let newest = held.fencing_token();
    assert!(tokens.iter().all(|token| *token < newest));
    held.release().await.unwrap();
    let tokens = timing::soon("the waiters enter", waiters.join_all()).await;
    assert!(tokens.iter().all(|token| *token > newest));
    tidy::end(&server, KEY, lease * 3, 1).await;
}

/// The storage has no other clock, so the table of failures names this, and its cure.
#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_is_set_back_prolongs_a_lease_until_somebody_releases_it() {
    let server = RedisServer::with(Settings::default().own_clock());
    let (hour, locks) = (Duration::from_secs(3_600), server.manager());
    server.set_clock_ahead(hour);
    let holder = locks.lock(KEY).lease(timing::long_lease()).acquire().await;
    let holder = holder.unwrap();
    server.set_clock_ahead(Duration::ZERO);
    holder.extend(timing::long_lease()).await.unwrap();
    let held = locks.snapshot(KEY).await.unwrap().held.unwrap();
    assert!(held.left > hour, "{held:?}");
    locks.evict(KEY, held.owner).await.unwrap();
    let other = server.manager();
    let next = other.lock(KEY).try_acquire().await.unwrap();
    assert!(next.fencing_token() > held.token);
}

/// Within a script, Redis 7.0 expires keys by the time at which the script began, and `TIME` may be earlier.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shared_locks_hold_while_the_servers_clock_is_set_back_during_their_scripts() {
    let server = RedisServer::with(Settings::default().own_clock());
    let (lease, steps) = (timing::long_lease(), 1_000_000);
    server.set_clock_ahead(lease * 2 * steps);
    let locks = server.manager();
    let share = || locks.lock(KEY).lease(lease).permits(2).acquire();
    let is_over = AtomicBool::new(false);
    let set_back = || {
        for left in (0..steps)
            .rev()
            .take_while(|_| !is_over.load(Ordering::Relaxed))
        {
            server.set_clock_ahead(lease * 2 * left);
            timing::block(Duration::from_micros(100));
        }
    };
    let take_turns = async {
        for _ in 0..300 {
            let holders = [share().await?, share().await?];
            for holder in holders {
                holder.extend(lease).await?;
                holder.release().await?;
            }
        }
        Ok::<_, LockError>(())
    };
    let outcome = tokio::task::block_in_place(|| {
        std::thread::scope(|scope| {
            scope.spawn(set_back);
            let outcome = tokio::runtime::Handle::current().block_on(take_turns);
            is_over.store(true, Ordering::Relaxed);
            outcome
        })
    });
    outcome.unwrap();
}
