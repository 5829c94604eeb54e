//! A handler charges, and then its release isn't confirmed. No response may deny that charge, or invite
//! a retry of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use actix_web::web;
use lockruntime::testing::TestLocks;
use lockruntime::web::LockProblem;
use lockruntime::{LockError, LockManager, distributed_lock};
use tests::fault::{Flow, Proxy};
use tests::{RedisServer, calls, timing};

use crate::idempotency_site::{Settings, Site};

struct Shop {
    locks: LockManager,
    proxy: Proxy,
    charges: AtomicU32,
}

impl Shop {
    fn charge(&self) {
        self.charges.fetch_add(1, SeqCst);
        self.proxy.flow(Flow::Hold, Flow::Pass);
    }

    #[distributed_lock(key = "boleto", manager = self.locks, guard = lock)]
    async fn pay_and_release_early(&self) -> Result<(), LockError> {
        self.charge();
        lock.release().await
    }

    async fn pay_with_guard(&self, keys: &[&str]) -> Result<(), LockError> {
        let guard = self
            .locks
            .lock_all(keys.iter().map(lockruntime::raw))
            .acquire()
            .await?;
        self.charge();
        guard.release().await
    }

    async fn pay(self: Arc<Self>, form: &str) -> Result<&'static str, LockError> {
        let paid = match form {
            "attribute" => self.pay_and_release_early().await,
            "guard" => self.pay_with_guard(&["boleto"]).await,
            _ => self.pay_with_guard(&["boleto", "account"]).await,
        };
        self.proxy.heal();
        paid.map(|()| "paid")
    }
}

/// Sends a request and its retry to each framework, and returns the charges on each.
async fn count_charges(form: &'static str) -> Vec<u32> {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let builder = calls::patient(server.manager_builder());
    let builder = builder.url(&server.url_at(&proxy.address()));
    let shop = Arc::new(Shop {
        locks: builder.release_timeout(timing::tick()).build().unwrap(),
        proxy,
        charges: AtomicU32::new(0),
    });
    let settings = Settings::default();
    let paying_shop = Arc::clone(&shop);
    let pay = move || Arc::clone(&paying_shop).pay(form);
    let axum = axum::Router::new().fallback(pay.clone());
    let axum = axum.layer(settings.axum(LockManager::memory()));
    let keys = settings.actix(LockManager::memory());
    let sites = Site::both(axum, move |app| {
        let all = web::scope("").default_service(web::to(pay.clone()));
        app.service(all.wrap(keys.clone()));
    });
    let mut charges = Vec::new();
    for site in sites.await {
        for _ in 0..2 {
            let answer = site.post("/pay", "8e03", &[], "").await;
            assert_eq!(answer.text(), "paid");
        }
        charges.push(shop.charges.swap(0, SeqCst));
    }
    charges
}

#[tokio::test]
async fn an_unconfirmed_release_fails_no_request_so_its_retry_is_replayed() {
    for form in ["attribute", "guard", "list"] {
        assert_eq!(count_charges(form).await, [1, 1], "{form}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_release_does_not_hide_the_loss_of_another_key() {
    let process = TestLocks::new();
    let request = process.manager().lock_all(["a", "b"]);
    let guard = request.lease(Duration::from_secs(30)).acquire().await;
    let guard = guard.unwrap();
    process.forget("b");
    guard.lost().await;
    process.cut();
    let error = guard.release().await.unwrap_err();
    assert!(error.is_lost() && error.key() == "b", "{error}");
}

#[tokio::test(start_paused = true)]
async fn resolve_does_not_deny_that_it_has_asked() {
    for is_done in [true, false] {
        let process = TestLocks::new();
        let locks = process.manager();
        let attempt = locks
            .lock("boleto")
            .once(Duration::from_secs(3_600))
            .on_interrupted(lockruntime::OnInterrupted::Run);
        let failed = attempt.run(async || {
            lockruntime::start_effect();
            Err::<(), _>("the bank has timed out")
        });
        assert!(failed.await.unwrap().is_err());
        let ask = async || {
            process.cut();
            Ok::<_, ()>(match is_done {
                true => lockruntime::Resolution::Done(()),
                false => lockruntime::Resolution::NotDone,
            })
        };
        let problem = LockProblem::from(&locks.resolve("boleto", ask).await.unwrap_err());
        assert_eq!(problem.problem_type(), "urn:problem-type:lock-not-released");
    }
}
