//! `RunToEnd` with each kind of lock, on axum and actix-web. A test drops the
//! request's future, as a server does when its client disconnects.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use actix_web::test::{TestRequest, call_service, init_service};
use futures_util::FutureExt;
use lockruntime::web::RunToEnd;
use lockruntime::{LockError, LockManager, distributed_lock};
use sqlx::{PgConnection, PgPool};
use tests::timing;
use tokio::sync::Notify;
use tower_service::Service;

use crate::bank::{Bank, Failure};

const FRAMEWORKS: [&str; 2] = ["axum", "actix"];

async fn request(
    framework: &str,
    layer: RunToEnd,
    handler: impl Future<Output = ()> + Send + 'static,
) {
    // Frameworks clone their handlers, and a clone that is left must not keep the future alive.
    let handler = Arc::new(std::sync::Mutex::new(Some(handler)));
    let handler = move || handler.lock().unwrap().take().unwrap().map(|()| "done");
    if framework == "axum" {
        let mut app = axum::Router::new().fallback(handler).layer(layer);
        app.call(axum::http::Request::new(String::new()))
            .await
            .unwrap();
    } else {
        let app = actix_web::App::new().default_service(actix_web::web::to(handler));
        call_service(
            &init_service(app.wrap(layer)).await,
            TestRequest::get().to_request(),
        )
        .await;
    }
}

async fn disconnect(request: impl Future, when: impl Future) {
    tokio::select! {
        _ = request => panic!("the request has finished too early"),
        _ = timing::soon("the client disconnects", when) => {}
    }
}

#[derive(Default)]
struct Deposit {
    started: Notify,
    may_finish: Notify,
    has_finished: AtomicBool,
}

impl Deposit {
    async fn work(&self) -> Result<(), Failure> {
        self.started.notify_one();
        self.may_finish.notified().await;
        Ok(())
    }

    #[distributed_lock(key = "every-plain")]
    async fn plain(self: Arc<Self>) -> Result<(), Failure> {
        self.work().await
    }

    #[distributed_lock(key = "every-within", within = tx, manager = locks)]
    async fn within(&self, locks: &LockManager, tx: &mut PgConnection) -> Result<(), Failure> {
        self.work().await
    }

    async fn handle(self: Arc<Self>, kind: &str, locks: LockManager, db: PgPool) {
        let work = self.work();
        match kind {
            "plain" => Arc::clone(&self).plain().await,
            "inner run_to_end" => locks.run_to_end(Arc::clone(&self).plain()).await,
            "two keys" => locks.lock_all(["a", "b"]).run(|| work).await.unwrap(),
            "guard" => {
                let _guard = locks.lock("a").acquire().await.unwrap();
                work.await
            }
            "transaction" => self.transaction(&db).await,
            _ => {
                let own = LockManager::without_storage("billing", "test").unwrap();
                self.within(&own, &mut db.begin().await.unwrap()).await
            }
        }
        .unwrap();
        self.has_finished.store(true, SeqCst);
    }

    #[distributed_lock(key = "every-transaction", transaction = tx, pool = db)]
    async fn transaction(&self, db: &PgPool) -> Result<(), Failure> {
        sqlx::query("SELECT").execute(tx).await.unwrap();
        self.work().await
    }
}

#[actix_web::test]
async fn started_work_outlives_its_client_and_delays_the_shutdown() {
    let db = &Bank::new().admin;
    for framework in FRAMEWORKS {
        for kind in [
            "plain",
            "inner run_to_end",
            "two keys",
            "guard",
            "transaction",
            "within",
        ] {
            let locks = LockManager::memory();
            let layer = RunToEnd::new(locks.clone());
            let deposit = Arc::<Deposit>::default();
            let handler = Arc::clone(&deposit).handle(kind, locks.clone(), db.clone());
            disconnect(
                request(framework, layer, handler),
                deposit.started.notified(),
            )
            .await;
            let shutdown = locks
                .shutdown(timing::timeout())
                .map(|()| deposit.has_finished.load(SeqCst));
            let finish =
                timing::pass(timing::short_body()).map(|()| deposit.may_finish.notify_one());
            let (has_finished, ()) = tokio::join!(shutdown, finish);
            assert!(has_finished, "{framework}, {kind}");
        }
    }
}

#[actix_web::test]
async fn a_handler_that_still_waits_for_a_key_is_dropped() {
    for framework in FRAMEWORKS {
        let locks = LockManager::memory();
        let _holder = locks.lock("b").acquire().await.unwrap();
        let deposit = Arc::<Deposit>::default();
        let handler =
            Arc::clone(&deposit).handle("two keys", locks.clone(), Bank::new().admin.clone());
        let waits = timing::until_async("it waits", async || {
            !locks.snapshot("b").await.unwrap().waiting.is_empty()
        });
        let layer = RunToEnd::new(locks.clone());
        disconnect(request(framework, layer, handler), waits).await;
        assert_eq!(Arc::strong_count(&deposit), 1, "{framework}");
    }
}

#[actix_web::test]
async fn a_plain_lock_changes_no_error_of_a_later_call() {
    for framework in FRAMEWORKS {
        let locks = LockManager::memory();
        let _holder = locks.lock("busy").acquire().await.unwrap();
        let layer = RunToEnd::new(locks.clone());
        let handler = async move {
            locks.lock("first").run(async || {}).await.unwrap();
            let busy = locks.lock("busy").try_acquire().await;
            assert!(matches!(busy, Err(LockError::Busy { inner: false, .. })));
            locks.shutdown(timing::timeout()).now_or_never();
            let refused = locks.lock("busy").acquire().await;
            assert!(matches!(
                refused,
                Err(LockError::ShuttingDown { inner: false, .. })
            ));
        };
        request(framework, layer, handler).await;
    }
}

#[actix_web::test]
async fn max_hold_frees_the_key_of_a_hung_handler_without_a_client() {
    for framework in FRAMEWORKS {
        let locks = LockManager::memory();
        let own = locks.clone();
        let (start, started) = tokio::sync::oneshot::channel();
        let handler = async move {
            let hangs = async || {
                start.send(()).unwrap();
                std::future::pending::<()>().await;
            };
            own.lock("a")
                .max_hold(timing::millis(500))
                .run(hangs)
                .await
                .unwrap_err();
        };
        let layer = RunToEnd::new(locks.clone());
        disconnect(request(framework, layer, handler), started).await;
        timing::soon("the key is free", locks.lock("a").run(async || {}))
            .await
            .unwrap();
    }
}
