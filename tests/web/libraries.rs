//! A library that follows the advice of "How do I use it inside a library?", and what goes wrong
//! without each point.

use std::convert::Infallible;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use axum::{Router, body::Body, extract::Request};
use futures_util::future::join_all;
use lockruntime::testing::TestLocks;
use lockruntime::web::RunToEnd;
use lockruntime::{LockError, LockManager, distributed_lock, key};
use tests::{RedisServer, calls};
use tokio::time::sleep;
use tower_service::Service as _;

const BUDGET: Duration = Duration::from_secs(20);
const CHARGE: Duration = Duration::from_secs(3);
const WAIT: Duration = Duration::from_secs(60);

/// A cache that locks an entry while its user's callback fills it.
#[derive(Clone)]
struct Cache {
    locks: LockManager,
}

impl Cache {
    async fn fill<F: Future>(&self, entry: u32, callback: F) -> Result<F::Output, LockError> {
        let locks = self.locks.clone();
        let acquire = async move { locks.lock(key!("cache:<entry>")).wait(WAIT).acquire().await };
        let guard = tokio::spawn(self.locks.scope(acquire)).await.unwrap()?;
        let value = callback.await;
        match guard.release().await {
            Err(error @ (LockError::Lost { .. } | LockError::HoldCapReached { .. })) => Err(error),
            _ => Ok(value),
        }
    }

    async fn fill_without_spawn<F: Future>(
        &self,
        entry: u32,
        callback: F,
    ) -> Result<F::Output, LockError> {
        let _guard = self.locks.lock(key!("cache:<entry>")).acquire().await?;
        Ok(callback.await)
    }

    #[distributed_lock(key = "cache:<entry>", manager = self.locks)]
    async fn fill_with_attribute<F: Future>(
        &self,
        entry: u32,
        callback: F,
    ) -> Result<F::Output, LockError> {
        Ok(callback.await)
    }
}

fn new_cache(process: &TestLocks) -> Cache {
    Cache {
        locks: process.manager().clone(),
    }
}

#[derive(Default)]
struct Bank {
    started: AtomicU32,
    finished: AtomicU32,
}

#[distributed_lock(key = "account")]
async fn pay(bank: &Bank) -> Result<(), LockError> {
    bank.started.fetch_add(1, SeqCst);
    sleep(CHARGE).await;
    bank.finished.fetch_add(1, SeqCst);
    Ok(())
}

/// Serves `count` requests, signals a deploy after one second, and returns their sorted statuses.
async fn deploy(locks: &LockManager, routes: Router, count: usize) -> Vec<u16> {
    let mut app = routes.layer(RunToEnd::new(locks.clone()));
    let mut statuses = Vec::new();
    let server = async |_stop| {
        let requests = (0..count).map(|_| tokio::spawn(app.call(Request::new(Body::empty()))));
        for response in join_all(requests).await {
            statuses.push(response.unwrap().unwrap().status().as_u16());
        }
        Ok::<(), Infallible>(())
    };
    let signal = sleep(Duration::from_secs(1));
    locks.serve(signal, BUDGET, server).await.unwrap();
    statuses.sort_unstable();
    statuses
}

/// Deploys while eight payments queue for one account, each inside its own entry of the cache.
/// Returns how many have started, and how many have finished.
async fn deploy_during_payments(spawns: bool) -> (u32, u32) {
    let process = TestLocks::new();
    let cache = new_cache(&process);
    let bank = Arc::new(Bank::default());
    let entries = Arc::new(AtomicU32::new(0));
    let handlers_bank = Arc::clone(&bank);
    let handler = move || async move {
        let entry = entries.fetch_add(1, SeqCst);
        let payment = pay(&handlers_bank);
        if spawns {
            cache.fill(entry, payment).await?
        } else {
            cache.fill_without_spawn(entry, payment).await?
        }
    };
    let statuses = deploy(process.manager(), Router::new().fallback(handler), 8).await;
    let finished = bank.finished.load(SeqCst);
    let expected: Vec<u16> = (0..8)
        .map(|n| if n < finished { 200 } else { 503 })
        .collect();
    assert_eq!(statuses, expected);
    (bank.started.load(SeqCst), finished)
}

#[tokio::test(start_paused = true)]
async fn a_deploy_cuts_no_queued_payment_off_if_the_library_acquires_in_a_task() {
    assert_eq!(deploy_during_payments(true).await, (3, 3));
    assert_eq!(deploy_during_payments(false).await, (7, 6));
}

#[tokio::test(start_paused = true)]
async fn after_the_drain_the_task_only_gets_its_lock_inside_a_locked_function() {
    #[distributed_lock(key = "order")]
    async fn fill_late(cache: &Cache) -> Result<(), LockError> {
        sleep(BUDGET / 2).await;
        cache.fill(1, async {}).await
    }

    let process = TestLocks::new();
    let cache = new_cache(&process);
    let handler = move || async move {
        fill_late(&cache).await.unwrap();
        let outside = cache.fill(1, async {}).await;
        assert!(matches!(outside, Err(LockError::ShuttingDown { .. })));
    };
    let statuses = deploy(process.manager(), Router::new().fallback(handler), 1).await;
    assert_eq!(statuses, [200]);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_is_dropped_while_the_task_waits_leaves_no_lock() {
    let process = TestLocks::new();
    let cache = new_cache(&process);
    let request = process.manager().lock("cache:1");
    let holder = request.clone().acquire().await.unwrap();
    let dropped = tokio::time::timeout(CHARGE, cache.fill(1, async {})).await;
    assert!(dropped.is_err());
    holder.release().await.unwrap();
    // This is much shorter than the lease.
    request.wait(CHARGE).run(async || {}).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_task_does_not_protect_the_callback_from_a_disconnect() {
    let process = TestLocks::new();
    let cache = new_cache(&process);
    let bank = Arc::new(Bank::default());
    let handlers_bank = Arc::clone(&bank);
    let handler = move || async move {
        let callback = async {
            handlers_bank.started.fetch_add(1, SeqCst);
            sleep(CHARGE).await;
            handlers_bank.finished.fetch_add(1, SeqCst);
        };
        cache.fill(1, callback).await
    };
    let layer = RunToEnd::new(process.manager().clone());
    let mut app: Router = Router::new().fallback(handler).layer(layer);
    let request = app.call(Request::new(Body::empty()));
    assert!(tokio::time::timeout(CHARGE / 2, request).await.is_err());
    let next = process.manager().lock("cache:1").wait(CHARGE);
    next.run(|| sleep(CHARGE)).await.unwrap();
    assert_eq!(bank.started.load(SeqCst), 1);
    assert_eq!(bank.finished.load(SeqCst), 0);
}

#[tokio::test(start_paused = true)]
async fn a_guard_leaves_the_users_lock_current_and_reports_its_own_loss() {
    let process = TestLocks::new();
    let cache = new_cache(&process);
    let read_key = async || lockruntime::current().unwrap().key().to_string();
    let user = process.manager().lock("account").run(async || {
        assert_eq!(cache.fill(1, read_key()).await.unwrap(), "account");
        let under_attribute = cache.fill_with_attribute(1, read_key()).await;
        assert_eq!(under_attribute.unwrap(), "cache:1");
    });
    user.await.unwrap();
    let lose_lock = async { process.forget("cache:1") };
    assert!(cache.fill(1, lose_lock).await.unwrap_err().is_lost());
}

#[tokio::test]
async fn the_manager_is_evaluated_even_if_when_is_false() {
    #[distributed_lock(key = "optional", when = locks.is_some(), manager = locks.as_ref().unwrap())]
    async fn with_option(locks: Option<LockManager>) -> Result<(), LockError> {
        Ok(())
    }

    assert!(
        tokio::spawn(with_option(None))
            .await
            .unwrap_err()
            .is_panic()
    );
    let cache = Cache {
        locks: LockManager::memory(),
    };
    assert_eq!(cache.fill_with_attribute(1, async { 7 }).await.unwrap(), 7);
}

/// The test starts itself again as a second application, which has another `LOCK_APP`.
#[tokio::test]
async fn a_manager_with_its_own_app_shares_locks_between_applications() {
    const URL: &str = "LIBRARY_TEST_URL";
    let build_managers = |url: &str| {
        let builder = || calls::patient(LockManager::builder().url(url).environment("prod"));
        let application = std::env::var("LOCK_APP").unwrap_or("first-application".to_owned());
        [builder().app("cache"), builder().app(&application)]
            .map(|builder| builder.build().unwrap())
    };
    if let Ok(url) = std::env::var(URL) {
        for (locks, is_shared) in build_managers(&url).iter().zip([true, false]) {
            calls::connect(locks).await;
            let guard = locks.lock("cache:1").acquire_or_skip().await.unwrap();
            assert_eq!(guard.is_none(), is_shared);
        }
    } else {
        let redis = RedisServer::start();
        let url = redis.url();
        let (url, _names) = url.split_once('?').unwrap();
        let [own, default] = build_managers(url);
        let _own = own.lock("cache:1").acquire().await.unwrap();
        let _default = default.lock("cache:1").acquire().await.unwrap();
        let second = Command::new(std::env::current_exe().unwrap())
            .arg("a_manager_with_its_own_app_shares_locks_between_applications")
            .envs([(URL, url), ("LOCK_APP", "second-application")])
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&second.stdout);
        assert!(printed.contains("ok. 1 passed"), "{printed}");
    }
}
