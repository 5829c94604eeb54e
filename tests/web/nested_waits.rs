//! The layers alone don't make a handler's long wait look like a deadlock.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, request::Parts};
use axum::routing::post;
use lockruntime::testing::TestLocks;
use lockruntime::web::{IdempotencyKeys, RunToEnd};
use lockruntime::{LockError, OnInterrupted, distributed_lock};
use tests::logs;
use tower_service::Service;

#[distributed_lock(key = "layered:wanted")]
async fn credit() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "layered:held")]
async fn transfer() -> Result<(), LockError> {
    credit().await
}

#[tokio::test(start_paused = true)]
async fn only_the_handlers_own_locks_count_as_held() {
    logs::listen();
    let process = TestLocks::new();
    let locks = process.manager();
    let minute = Duration::from_secs(60);
    let user = |_: &Parts| Some("user".to_owned());
    let mut router: axum::Router = axum::Router::new()
        .route("/credit", post(credit))
        .route("/transfer", post(transfer))
        .layer(
            IdempotencyKeys::per_user(locks.clone(), minute, user)
                .on_interrupted(OnInterrupted::Run),
        )
        .layer(RunToEnd::new(locks.clone()));
    for (path, expected) in [("/credit", 0), ("/transfer", 1)] {
        let guard = locks.lock("layered:wanted").acquire().await.unwrap();
        let request = Request::post(path).header("Idempotency-Key", path);
        let response = tokio::spawn(router.call(request.body(Body::empty()).unwrap()));
        tokio::time::sleep(minute).await;
        guard.release().await.unwrap();
        assert_eq!(response.await.unwrap().unwrap().status(), 200);
        let lines = logs::warnings_about(&["layered:"]);
        assert_eq!(lines.len(), expected, "{lines:?}");
        assert!(
            lines.iter().all(|line| line.contains("held=layered:held ")),
            "{lines:?}"
        );
    }
}
