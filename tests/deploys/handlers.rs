//! Which locks a handler gets during a shutdown: with joined calls, an inner `run_to_end`, a second
//! manager, and `within`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use lockruntime::testing::TestLocks;
use lockruntime::web::RunToEnd;
use lockruntime::{LockError, LockManager, distributed_lock};
use sqlx::{PgConnection, PgPool};
use tests::timing;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tower_service::Service;

use crate::fleet::create_ledger;
use crate::serve::idle_server;

const SECOND: Duration = Duration::from_secs(1);
const BUDGET: Duration = Duration::from_secs(20);

/// Runs a handler behind the taught layer.
async fn request<T: Send + 'static>(
    locks: &LockManager,
    handler: impl Future<Output = T> + Send + 'static,
) -> T {
    let (respond, response) = oneshot::channel();
    let handler = async { drop(respond.send(handler.await)) };
    let handler = Arc::new(Mutex::new(Some(handler)));
    let mut app = axum::Router::new()
        .fallback(move || handler.lock().unwrap().take().unwrap())
        .layer(RunToEnd::new(locks.clone()));
    app.call(axum::http::Request::new(String::new()))
        .await
        .unwrap();
    response.await.unwrap()
}

/// The locks shut down one second after the handler has started to run.
async fn request_during_deploy<T: Send + 'static>(
    locks: &LockManager,
    handler: impl Future<Output = T> + Send + 'static,
) -> T {
    let serving = locks.serve(sleep(SECOND), BUDGET, idle_server);
    tokio::join!(biased; serving, request(locks, handler)).1
}

#[distributed_lock(key = "<key>", manager = locks)]
async fn hold(locks: LockManager, key: &str, seconds: u32) -> Result<(), LockError> {
    sleep(SECOND * seconds).await;
    Ok(())
}

#[distributed_lock(key = "boleto", once = "24h", on_interrupted = "refuse", manager = locks, allow(effect_in_helper, expiring_mark))]
async fn pay(locks: LockManager) -> Result<(), LockError> {
    sleep(SECOND * 5).await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn calls_that_were_queued_before_a_joined_one_started_get_their_locks() {
    let process = TestLocks::new();
    for key in ["b", "boleto"] {
        tokio::spawn(hold(process.another_process().manager().clone(), key, 3));
    }
    sleep(SECOND / 10).await;
    let locks = process.manager().clone();
    let handler = async move {
        let credits = locks.lock_all(["b", "c"]).run(async || {});
        tokio::join!(biased; credits, pay(locks.clone()), hold(locks.clone(), "a", 0))
    };
    let outcomes = request_during_deploy(process.manager(), handler).await;
    assert!(matches!(outcomes, (Ok(()), Ok(()), Ok(()))), "{outcomes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_started_handler_gets_locks_and_guards_inside_run_to_end_too() {
    let process = TestLocks::new();
    let locks = process.manager().clone();
    let handler = async move {
        locks.run_to_end(hold(locks.clone(), "a", 2)).await?;
        locks.run_to_end(hold(locks.clone(), "b", 2)).await?;
        locks.lock("c").acquire().await?.release().await
    };
    request_during_deploy(process.manager(), handler)
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_late_handler_cannot_start_on_a_second_manager_and_leaves_no_mark() {
    let locks = TestLocks::new().manager().clone();
    let bank = TestLocks::new().manager().clone();
    tokio::spawn(hold(bank.clone(), "boleto", 3));
    sleep(SECOND / 10).await;
    let outcome = request_during_deploy(&locks, bank.run_to_end(pay(bank.clone()))).await;
    assert!(matches!(
        outcome,
        Err(LockError::ShuttingDown { inner: false, .. })
    ));
    pay(bank).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_short_shutdown_does_not_stop_later_work_of_another_manager() {
    let locks = TestLocks::new().manager().clone();
    let bank = TestLocks::new().manager().clone();
    let first = hold(locks.clone(), "cart", 0);
    let own = bank.clone();
    let (finish, finished) = oneshot::channel();
    let handler = async move {
        first.await.unwrap();
        finish.send(pay(own).await)
    };
    timeout(SECOND, request(&locks, handler)).await.unwrap_err();
    locks.shutdown(SECOND).await;
    bank.shutdown(BUDGET).await;
    assert!(matches!(finished.await, Ok(Ok(()))));
}

#[tokio::test(start_paused = true)]
async fn the_shutdown_of_a_running_payment_waits_for_the_rest_of_its_handler() {
    for is_inner_future in [false, true] {
        let locks = TestLocks::new().manager().clone();
        let bank = TestLocks::new().manager().clone();
        let (first, own) = (pay(locks.clone()), bank.clone());
        let (finish, mut finished) = oneshot::channel();
        let rest = async move {
            let outcome = pay(own).await;
            sleep(SECOND).await;
            finish.send(outcome)
        };
        let own = bank.clone();
        let handler = async move {
            first.await.unwrap();
            if is_inner_future {
                own.run_to_end(rest).await
            } else {
                rest.await
            }
        };
        timeout(SECOND * 6, request(&locks, handler))
            .await
            .unwrap_err();
        locks.shutdown(SECOND).await;
        bank.shutdown(BUDGET).await;
        assert!(matches!(finished.try_recv(), Ok(Ok(()))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_finished_payment_of_another_manager_keeps_no_guard_locked() {
    let process = TestLocks::new();
    let (locks, next) = (process.manager().clone(), process.another_process());
    let bank = TestLocks::new().manager().clone();
    let own = locks.clone();
    let handler = async move {
        let _guard = own.lock("cart").acquire().await.unwrap();
        pay(bank).await.unwrap();
        std::future::pending::<()>().await;
    };
    timeout(SECOND * 6, request(&locks, handler))
        .await
        .unwrap_err();
    locks.shutdown(SECOND).await;
    let retry = timeout(SECOND, hold(next.manager().clone(), "cart", 0)).await;
    assert!(matches!(retry, Ok(Ok(()))), "{retry:?}");
}

#[tokio::test(start_paused = true)]
async fn a_handler_can_await_the_shutdown_of_a_manager_that_it_has_paid_with() {
    let locks = TestLocks::new().manager().clone();
    let tenant = TestLocks::new().manager().clone();
    let first = hold(locks.clone(), "cart", 0);
    let handler = async move {
        first.await.unwrap();
        pay(tenant.clone()).await.unwrap();
        timeout(SECOND, tenant.shutdown(BUDGET)).await
    };
    request(&locks, handler).await.unwrap();
}

#[distributed_lock(key = "booking", once = "24h", within = tx, manager = locks)]
async fn book(locks: &LockManager, tx: &mut PgConnection) -> Result<i64, LockError> {
    let insert = sqlx::query_scalar("INSERT INTO bookings DEFAULT VALUES RETURNING id");
    Ok(insert.fetch_one(tx).await.unwrap())
}

#[tokio::test]
async fn a_finished_within_call_does_not_keep_its_handler_running() {
    let db = tests_postgres::pool(&create_ledger().await, 1);
    let locks = LockManager::from_url("memory://").unwrap();
    let ledger = LockManager::without_storage("billing", "test").unwrap();
    let first = hold(locks.clone(), "cart", 0);
    let (report, mut reports) = tokio::sync::mpsc::unbounded_channel();
    let handler = async move {
        first.await.unwrap();
        let mut tx = db.begin().await.unwrap();
        report.send(book(&ledger, &mut tx).await.unwrap()).unwrap();
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = request(&locks, handler) => unreachable!("the handler never finishes"),
        booking = reports.recv() => assert_eq!(booking, Some(1)),
    }
    locks.shutdown(SECOND).await;
    // The channel closes when the handler is dropped.
    assert_eq!(timeout(BUDGET, reports.recv()).await, Ok(None));
}

async fn insert_after(pause: impl Future, tx: &mut PgConnection) -> Result<(), LockError> {
    pause.await;
    let insert = sqlx::query("INSERT INTO bookings DEFAULT VALUES");
    insert.execute(tx).await.unwrap();
    Ok(())
}

#[distributed_lock(key = "booking", once = "24h", within = tx, manager = locks, ignore(pause))]
async fn book_within(
    locks: &LockManager,
    tx: &mut PgConnection,
    pause: impl Future + Send,
) -> Result<(), LockError> {
    insert_after(pause, tx).await
}

#[distributed_lock(key = "booking", once = "24h", transaction = tx, pool = db, manager = locks, ignore(pause))]
async fn book_in_transaction(
    locks: &LockManager,
    db: &PgPool,
    pause: impl Future + Send,
) -> Result<(), LockError> {
    insert_after(pause, tx).await
}

#[tokio::test]
async fn a_running_transaction_of_another_manager_commits_after_a_short_shutdown() {
    for is_within in [false, true] {
        let db = tests_postgres::pool(&create_ledger().await, 2);
        let [locks, bank] = [(); 2].map(|()| LockManager::from_url("memory://").unwrap());
        let ((start, started), (resume, resumed)) = (oneshot::channel(), oneshot::channel());
        let pause = async {
            start.send(()).unwrap();
            resumed.await
        };
        let (first, own, pool) = (hold(locks.clone(), "cart", 0), bank.clone(), db.clone());
        let handler = async move {
            first.await.unwrap();
            if is_within {
                let mut tx = pool.begin().await.unwrap();
                book_within(&own, &mut tx, pause).await.unwrap();
                tx.commit().await.unwrap();
            } else {
                book_in_transaction(&own, &pool, pause).await.unwrap();
            }
        };
        tokio::select! {
            () = request(&locks, handler) => unreachable!("the handler is paused"),
            started = started => started.unwrap(),
        }
        locks.shutdown(SECOND).await;
        resume.send(()).expect("the handler is still running");
        bank.shutdown(BUDGET).await;
        let bookings = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM bookings");
        assert_eq!(bookings.fetch_one(&db).await.unwrap(), 1, "{is_within}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_second_manager_waits_for_within_even_if_its_task_is_slow_to_notice_the_first_shutdown() {
    let db = tests_postgres::pool(&create_ledger().await, 1);
    let locks = LockManager::from_url("memory://").unwrap();
    let ledger = LockManager::without_storage("billing", "test").unwrap();
    let (start, started) = oneshot::channel();
    let (resume, mut resumed) = oneshot::channel();
    let (commit, mut committed) = oneshot::channel();
    let pause = async move {
        start.send(()).unwrap();
        std::future::poll_fn(|context| {
            // This imitates a busy worker thread.
            std::thread::sleep(SECOND / 10);
            resumed.poll_unpin(context)
        })
        .await
    };
    let first = hold(locks.clone(), "cart", 0);
    let own = ledger.clone();
    let handler = async move {
        first.await.unwrap();
        let mut tx = db.begin().await.unwrap();
        book_within(&own, &mut tx, pause).await.unwrap();
        tx.commit().await.unwrap();
        commit.send(()).unwrap();
    };
    tokio::select! {
        () = request(&locks, handler) => unreachable!("the handler is paused"),
        started = started => started.unwrap(),
    }
    locks.shutdown(SECOND * 5).await;
    resume.send(()).expect("the handler is still running");
    ledger.shutdown(BUDGET).await;
    assert_eq!(committed.try_recv(), Ok(()));
}

#[tokio::test]
async fn within_that_gets_its_key_after_the_drain_is_refused_and_leaves_no_claim() {
    let db = tests_postgres::pool(&create_ledger().await, 3);
    let locks = LockManager::without_storage("billing", "test").unwrap();
    let mut holder = db.begin().await.unwrap();
    assert_eq!(book(&locks, &mut holder).await.unwrap(), 1);

    let mut tx = db.begin().await.unwrap();
    let own = locks.clone();
    let handler = async move {
        let outcome = book(&own, &mut tx).await;
        // A caller with `or_else` or skip mode commits after a refusal too.
        tx.commit().await.unwrap();
        outcome
    };
    let waits = timing::until_async("it waits for the key", async || {
        let waiters = "SELECT count(*) > 0 FROM pg_stat_activity
                       WHERE datname = current_database() AND wait_event = 'advisory'";
        sqlx::query_scalar(waiters).fetch_one(&db).await.unwrap()
    });
    let deploy = async {
        locks.serve(waits, BUDGET, idle_server).await.unwrap();
        holder.rollback().await.unwrap();
    };
    let (outcome, ()) = tokio::join!(request(&locks, handler), deploy);
    assert!(matches!(
        outcome,
        Err(LockError::ShuttingDown { inner: false, .. })
    ));
    assert_eq!(
        book(&locks, &mut db.begin().await.unwrap()).await.unwrap(),
        2
    );
}

#[tokio::test]
async fn a_plain_shutdown_refuses_no_within_call() {
    let db = tests_postgres::pool(&create_ledger().await, 1);
    let locks = LockManager::without_storage("billing", "test").unwrap();
    locks.shutdown(BUDGET).await;
    let own = locks.clone();
    let handler = async move { book(&own, &mut db.begin().await.unwrap()).await };
    assert_eq!(request(&locks, handler).await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_drain_waits_for_a_tower_request_beside_actix_web() {
    let locks = TestLocks::new().manager().clone();
    let app = actix_web::App::new().wrap(RunToEnd::new(locks.clone()));
    let _actix = actix_web::test::init_service(app).await;
    let own = locks.clone();
    let handler = async move {
        sleep(SECOND * 4).await;
        hold(own, "a", 0).await
    };
    request_during_deploy(&locks, handler).await.unwrap();
}
