//! Every way in which `serve` starts and ends, mostly in virtual time.

use std::future::{pending, ready};
use std::io;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use lockruntime::testing::TestLocks;
use lockruntime::web::RunToEnd;
use lockruntime::{LockError, LockManager, ServeStop};
use tests::logs::ThreadLog;
use tests::timing;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const BUDGET: Duration = Duration::from_secs(20);

pub(crate) async fn idle_server(stop: ServeStop) -> io::Result<()> {
    stop.await;
    Ok(())
}

async fn stuck_server(_: ServeStop) -> io::Result<()> {
    pending().await
}

/// Spawns a locked call of this length. The task returns its outcome, and the seconds until then.
async fn spawn_call(locks: &LockManager, seconds: u32) -> JoinHandle<(Result<(), LockError>, u64)> {
    let locks = locks.clone();
    let start = Instant::now();
    let call = tokio::spawn(async move {
        let outcome = locks.lock("key").run(|| sleep(SECOND * seconds)).await;
        (outcome, start.elapsed().as_secs())
    });
    sleep(SECOND / 10).await;
    call
}

#[tokio::test(start_paused = true)]
async fn waiting_ends_after_5_s_work_after_19_and_the_server_after_20() {
    let locks = TestLocks::new().manager().clone();
    let holder = spawn_call(&locks, 100).await;
    let waiter = spawn_call(&locks, 0).await;
    let start = Instant::now();
    locks.serve(ready(()), BUDGET, stuck_server).await.unwrap();
    assert_eq!(start.elapsed(), BUDGET);
    assert!(matches!(
        waiter.await,
        Ok((Err(LockError::ShuttingDown { .. }), 5))
    ));
    assert!(matches!(
        holder.await,
        Ok((Err(LockError::Lost { .. }), 19))
    ));
}

#[tokio::test(start_paused = true)]
async fn a_server_that_fails_or_panics_waits_for_started_work() {
    for panics in [false, true] {
        let locks = TestLocks::new().manager().clone();
        let holder = spawn_call(&locks, 10).await;
        let start = Instant::now();
        let server = async |_| {
            if panics {
                panic!("a bug")
            } else {
                Err("no port")
            }
        };
        let serving = AssertUnwindSafe(locks.serve(pending::<()>(), BUDGET, server));
        let outcome = serving.catch_unwind().await;
        assert_eq!(outcome.ok(), (!panics).then_some(Err("no port")));
        assert_eq!(start.elapsed().as_secs(), 9);
        assert!(matches!(holder.await, Ok((Ok(()), 10))));
        assert!(locks.is_shutting_down());
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_serve_only_shuts_the_locks_down_after_the_signal() {
    let locks = TestLocks::new().manager().clone();
    let holder = spawn_call(&locks, 100).await;
    let serving = locks.serve(pending::<()>(), BUDGET, stuck_server);
    timeout(SECOND, serving).await.unwrap_err();
    assert!(locks.shutdown_requested().now_or_never().is_none());

    let serving = locks.serve(ready(()), BUDGET, stuck_server);
    timeout(SECOND, serving).await.unwrap_err();
    assert!(matches!(
        holder.await,
        Ok((Err(LockError::Lost { .. }), 20))
    ));
}

#[tokio::test(start_paused = true)]
async fn a_plain_shutdown_wakes_other_tasks_and_stops_the_server() {
    let locks = TestLocks::new().manager().clone();
    let task = tokio::spawn(locks.shutdown_requested());
    let own = locks.clone();
    let serving =
        tokio::spawn(async move { own.serve(pending::<()>(), BUDGET, idle_server).await });
    sleep(SECOND).await;
    assert!(!task.is_finished() && !serving.is_finished());
    locks.shutdown(BUDGET).await;
    sleep(SECOND).await;
    assert!(task.is_finished() && serving.is_finished());
    assert!(locks.shutdown_requested().now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn an_idle_server_does_not_end_the_drain_of_another() {
    let locks = TestLocks::new().manager().clone();
    let worker = async |mut stop: ServeStop| {
        (&mut stop).await;
        assert!(locks.is_shutting_down());
        sleep(SECOND * 4).await;
        locks.lock("key").run(|| stop).await
    };
    let outcomes = tokio::join!(
        locks.serve(sleep(SECOND), BUDGET, idle_server),
        locks.serve(sleep(SECOND), BUDGET, worker),
    );
    assert!(matches!(outcomes, (Ok(()), Ok(()))));
}

#[test]
fn any_budget_works_on_a_runtime_without_timers() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    for budget in [Duration::ZERO, Duration::MAX] {
        let locks = LockManager::without_storage("billing", "test").unwrap();
        runtime
            .block_on(locks.serve(ready(()), budget, idle_server))
            .unwrap();
        assert!(locks.is_shutting_down());
    }
}

#[actix_web::test]
async fn actix_web_stops_at_a_signal_from_before_its_start_with_and_without_the_layer() {
    for has_layer in [true, false] {
        let locks = LockManager::memory();
        let layer = RunToEnd::new(locks.clone());
        let app = move || {
            actix_web::App::new().wrap(actix_web::middleware::Condition::new(
                has_layer,
                layer.clone(),
            ))
        };
        let server = actix_web::HttpServer::new(app).bind("127.0.0.1:0").unwrap();
        let serving = locks.serve(ready(()), Duration::MAX, |stop| {
            server.shutdown_signal(stop).run()
        });
        timing::soon("it stops", serving).await.unwrap();
    }
}

/// Uses up the task's cooperative budget in every poll, like a worker whose channel is never empty.
async fn stay_ready() {
    loop {
        tokio::task::coop::consume_budget().await;
    }
}

#[tokio::test]
async fn a_server_that_is_always_ready_ends_with_the_budget() {
    let locks = LockManager::memory();
    let server = |_stop| stay_ready().map(Ok::<(), io::Error>);
    let serving = locks.serve(ready(()), timing::millis(200), server);
    timing::soon("it returns", serving).await.unwrap();
    let call = locks.lock("key").run(async || {}).await;
    assert!(matches!(call, Err(LockError::ShuttingDown { .. })));
}

#[tokio::test]
async fn a_shutdown_stops_abandoned_work_that_is_always_ready() {
    let locks = LockManager::memory();
    let (started, has_started) = oneshot::channel();
    let (alive, dropped) = oneshot::channel::<()>();
    let own = locks.clone();
    let caller = tokio::spawn(locks.run_to_end(async move {
        let _alive = alive;
        let payment = own
            .lock("key")
            .once(BUDGET)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(|| ready(Ok::<_, ()>(())));
        started.send(payment.await).unwrap();
        stay_ready().await;
    }));
    has_started.await.unwrap().unwrap().unwrap();
    caller.abort();
    locks.shutdown(timing::millis(200)).await;
    timing::soon("it is dropped", dropped).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_second_serve_warns_that_its_manager_has_shut_down() {
    tests::logs::listen();
    let locks = TestLocks::new().manager().clone();
    let warnings = || tests::logs::warnings_about(&["has already shut down"]).len();
    locks.serve(ready(()), BUDGET, idle_server).await.unwrap();
    let before = warnings();
    let second = locks.serve(pending::<()>(), BUDGET, idle_server);
    second.await.unwrap();
    assert!(warnings() > before);
}

/// The guide's two servers. axum is idle, so it returns at the signal, while actix-web still has a
/// handler without a client.
#[tokio::test]
async fn beside_axum_a_spawned_actix_web_finishes_its_handlers() -> io::Result<()> {
    let locks = LockManager::memory();
    let (sender, steps) = std::sync::mpsc::channel();
    let own = locks.clone();
    let layer = RunToEnd::new(locks.clone());
    let transfer = move || {
        let locks = own.clone();
        let sender = sender.clone();
        async move {
            let debit = async || {
                sender.send("debit").unwrap();
                locks.shutdown_requested().await;
                timing::pass(timing::moment()).await;
            };
            locks.lock("from").run(debit).await?;
            let credit = async || sender.send("credit").unwrap();
            locks.lock("to").run(credit).await.map(|()| "done")
        }
    };
    let admin_app = axum::Router::new().layer(layer.clone());
    let app = move || {
        let app = actix_web::App::new().default_service(actix_web::web::to(transfer.clone()));
        app.wrap(layer.clone())
    };
    let server = actix_web::HttpServer::new(app).workers(1);
    let server = server.h1_allow_half_closed(false).bind("127.0.0.1:0")?;
    let address = *server.addrs().first().unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let signal = async {
        let _call = examples::Call::post(address, "/", "").await.unwrap();
        let has_started = || steps.try_recv() == Ok("debit");
        timing::until("the debit starts", timing::timeout(), has_started).await;
    };
    let budget = timing::timeout();
    // Begin two_servers.md
    let admin = axum::serve(listener, admin_app).with_graceful_shutdown(locks.shutdown_requested());
    let both = async |stop| {
        let public = tokio::spawn(server.shutdown_signal(stop).run());
        tokio::try_join!(async { public.await? }, admin.into_future()).map(drop)
    };
    locks.serve(signal, budget, both).await?;
    // End two_servers.md
    assert_eq!(steps.try_recv(), Ok("credit"));
    Ok(())
}

/// As when a sidecar exits at the same signal as the service.
#[tokio::test(start_paused = true)]
async fn serve_counts_what_the_backend_has_not_confirmed_however_its_server_ends() {
    for (has_once, panics, count) in [
        (true, false, "3 result(s) of `once`"),
        (true, true, "3 result(s) of `once`"),
        (false, false, "3 key(s)"),
    ] {
        let log = ThreadLog::start();
        let process = TestLocks::new();
        let locks = process.manager();
        let pay = async |key| {
            let request = locks.lock(key);
            let payment = sleep(SECOND * 2).map(Ok::<(), ()>);
            if has_once {
                drop(
                    request
                        .once(BUDGET * 10)
                        .on_interrupted(lockruntime::OnInterrupted::Run)
                        .run(|| payment)
                        .await,
                );
            } else {
                drop(request.run(|| payment).await);
            }
        };
        let signal = sleep(SECOND).map(|()| process.cut());
        let server = async |stop| {
            idle_server(stop).await.unwrap();
            if panics {
                panic!("a bug")
            } else {
                Ok::<(), ()>(())
            }
        };
        let serving = AssertUnwindSafe(locks.serve(signal, BUDGET, server)).catch_unwind();
        let (outcome, ..) = tokio::join!(serving, pay("a"), pay("b"), pay("c"));
        assert_eq!(outcome.is_err(), panics);
        let lines = log.lines();
        let find = |words| lines.iter().filter(|line| line.contains(words)).count();
        assert_eq!(find(count), 1, "{lines:#?}");
        assert_eq!(find("sidecar"), 1, "{lines:#?}");
        assert_eq!(find("shorten the work"), 1, "{lines:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn serve_is_silent_if_the_backend_is_back_within_the_budget() {
    let log = ThreadLog::start();
    let process = TestLocks::new();
    let locks = process.manager();
    let payment = async || {
        process.cut();
        Ok::<(), ()>(())
    };
    let request = locks
        .lock("key")
        .once(BUDGET * 10)
        .on_interrupted(lockruntime::OnInterrupted::Run);
    request.run(payment).await.unwrap().unwrap();
    let heal = sleep(SECOND * 2).map(|()| process.heal());
    let (outcome, ()) = tokio::join!(locks.serve(ready(()), BUDGET, idle_server), heal);
    outcome.unwrap();
    let lines = log.lines().concat();
    assert!(!lines.contains("shutdown"), "{lines}");
}
