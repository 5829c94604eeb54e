//! `LockManager::current` under each way to give a task its manager.

use std::time::Duration;

use actix_web::test::{TestRequest, call_service, init_service};
use axum::{Router, body::Body, extract::Request};
use lockruntime::web::RunToEnd;
use lockruntime::{LockError, LockManager, distributed_lock};
use tests::timing;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tower_service::Service as _;

/// Panics unless its own lock is in the current manager. Managers in memory share no locks.
#[distributed_lock(key = "current-manager")]
async fn compare() -> Result<&'static str, LockError> {
    let locks = LockManager::current().unwrap();
    assert!(locks.snapshot("current-manager").await?.held.is_some());
    Ok("same")
}

#[distributed_lock(key = "named-manager", manager = locks)]
async fn find_inside(locks: &LockManager) -> Result<Option<LockManager>, LockError> {
    Ok(LockManager::current())
}

#[tokio::test]
async fn it_is_the_manager_of_the_innermost_scope() {
    let outer = LockManager::memory();
    let inner = LockManager::memory();
    outer.scope(inner.scope(compare())).await.unwrap();
    outer.scope(inner.run_to_end(compare())).await.unwrap();
}

#[tokio::test]
async fn a_spawned_task_does_not_inherit_it() {
    let spawn = async { tokio::spawn(async { LockManager::current() }).await };
    assert!(LockManager::memory().scope(spawn).await.unwrap().is_none());
}

#[tokio::test]
async fn neither_a_manager_argument_nor_a_request_sets_it() {
    let locks = LockManager::memory();
    assert!(find_inside(&locks).await.unwrap().is_none());
    let find = async || LockManager::current();
    assert!(locks.lock("request").run(find).await.unwrap().is_none());
}

#[tokio::test]
async fn it_is_the_manager_of_a_job_or_a_leader() {
    let locks = LockManager::memory();
    let (sender, mut results) = unbounded_channel::<Result<_, LockError>>();
    let leader_sender = sender.clone();
    let report = async |sender: UnboundedSender<_>| {
        sender.send(compare().await).unwrap();
        std::future::pending::<Result<(), LockError>>().await
    };
    let job = locks
        .every("job:current", Duration::from_secs(3_600))
        .until_success();
    let leader = locks.leader("leader:current");
    let both = async {
        results.recv().await.unwrap().unwrap();
        results.recv().await.unwrap().unwrap();
    };
    tokio::select! {
        _ = job.run(move |_| report(sender.clone())) => panic!("the job has stopped"),
        _ = leader.run(move |_| report(leader_sender.clone())) => panic!("the leader has stopped"),
        () = timing::soon("both run", both) => {}
    }
}

#[tokio::test]
async fn it_is_the_manager_of_an_axum_layer() {
    let layer = RunToEnd::new(LockManager::memory());
    let mut app = Router::new().fallback(compare).layer(layer);
    let response = app.call(Request::new(Body::empty())).await.unwrap();
    assert_eq!(response.status(), 200);
}

#[actix_web::test]
async fn it_is_the_manager_of_an_actix_middleware() {
    let routes = || actix_web::App::new().default_service(actix_web::web::to(compare));
    let request = || TestRequest::default().to_request();
    let app = init_service(routes().wrap(RunToEnd::new(LockManager::memory()))).await;
    assert_eq!(call_service(&app, request()).await.status(), 200);
}
