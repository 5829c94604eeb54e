//! The `once` guide's advice for inner calls that are aborted or no longer polled.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, stream::FuturesUnordered};
use lockruntime::testing::TestLocks;
use lockruntime::{LockError, LockManager, distributed_lock, start_effect};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

const SECOND: Duration = Duration::from_secs(1);

#[distributed_lock(
    key = "cart",
    once = "24h",
    on_interrupted = "refuse",
    allow(effect_in_helper, expiring_mark),
    ignore(work)
)]
async fn check_out(work: impl Future<Output = Outcome>) -> Outcome {
    work.await
}

/// Runs a checkout whose work fails, and then retries it.
async fn is_retry_refused(work: impl AsyncFn() -> Outcome) -> bool {
    let process = TestLocks::new();
    let locks = process.manager();
    locks.scope(check_out(work())).await.unwrap_err();
    let error = locks.scope(check_out(work())).await.unwrap_err();
    matches!(error.downcast_ref(), Some(LockError::Interrupted { .. }))
}

#[distributed_lock(
    key = "cart:card",
    once = "24h",
    on_interrupted = "run",
    ignore(charges)
)]
async fn charge_and_hang(charges: Arc<AtomicU32>) -> Outcome {
    charges.fetch_add(1, Ordering::SeqCst);
    pending().await
}

#[distributed_lock(key = "cart:voucher", once = "24h", on_interrupted = "run")]
async fn decline() -> Outcome {
    sleep(3 * SECOND).await;
    Err("declined".into())
}

#[tokio::test(start_paused = true)]
async fn an_aborted_task_only_charges_once_if_it_is_awaited_or_follows_an_effect() {
    for case @ (awaits, has_effect, expected) in
        [(true, false, 1), (false, true, 1), (false, false, 2)]
    {
        let charges = Arc::new(AtomicU32::new(0));
        let work = async || {
            if has_effect {
                start_effect();
            }
            let locks = LockManager::current().unwrap();
            let mut tasks = JoinSet::new();
            tasks.spawn(locks.scope(charge_and_hang(Arc::clone(&charges))));
            tasks.spawn(locks.scope(decline()));
            let declined = tasks.join_next().await.unwrap().unwrap();
            if awaits {
                tasks.shutdown().await;
            }
            declined
        };
        assert_eq!(is_retry_refused(work).await, expected == 1, "{case:?}");
        assert_eq!(charges.load(Ordering::SeqCst), expected, "{case:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_no_longer_polled_marks_its_caller_unless_it_is_dropped_in_time() {
    #[distributed_lock(key = "cart:quote", max_hold = "2s")]
    async fn fetch_quote() -> Outcome {
        pending().await
    }
    for is_dropped in [true, false] {
        let work = async || {
            let mut quotes = FuturesUnordered::from_iter([fetch_quote()]);
            timeout(SECOND, quotes.next()).await.unwrap_err();
            if is_dropped {
                quotes.clear();
            }
            decline().await
        };
        assert_eq!(is_retry_refused(work).await, !is_dropped);
    }
}
