//! `(StatusCode, impl IntoResponse)` as an error type, which the body may leave to inference.

use std::pin::Pin;

use axum::Json;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use lockruntime::{LockManager, distributed_lock};

/// Checks the status of a call, and the content type of the refusal of an empty key.
macro_rules! check {
    ($status:literal, $content_type:literal, $body:block) => {
        check!($status, $content_type, $body, mode = "queue");
        check!($status, $content_type, $body, mode = "skip");
        check!($status, $content_type, $body, once = "1h", on_interrupted = "run");
        check!($status, $content_type, $body, release = "background");
    };
    ($status:literal, $content_type:literal, $body:block, $($argument:tt)*) => {{
        #[distributed_lock(key = "<key>", $($argument)*)]
        async fn pay(key: &str) -> Result<(), (StatusCode, impl IntoResponse)> $body

        let locks = LockManager::memory();
        assert_eq!(locks.scope(pay("a")).await.into_response().status(), $status);
        let refusal = locks.scope(pay("")).await.into_response();
        assert_eq!(refusal.status(), 422);
        assert_eq!(refusal.headers()["content-type"], $content_type);
    }};
}

#[tokio::test]
async fn an_error_that_the_body_leaves_open_is_text() {
    check!(200, "text/plain; charset=utf-8", { Ok(()) });
    check!(410, "text/plain; charset=utf-8", {
        Err((StatusCode::GONE, "no".into()))
    });
}

#[tokio::test]
async fn the_body_can_choose_json() {
    check!(410, "application/json", {
        Err((StatusCode::GONE, Json(serde_json::json!("no"))))
    });
    check!(410, "application/json", {
        let gone = |()| (StatusCode::GONE, Json("no".into()));
        std::future::ready(Err(())).await.map_err(gone)
    });
}

#[tokio::test]
async fn the_or_else_of_a_lower_attribute_can_choose_json() {
    #[distributed_lock(key = "inner", allow(lower_first))]
    #[distributed_lock(key = "outer", or_else = |_| Err((StatusCode::GONE, Json("no".into()))))]
    async fn pay() -> Result<(), (StatusCode, impl IntoResponse)> {
        Ok(())
    }
    assert!(LockManager::memory().scope(pay()).await.is_ok());
}

#[tokio::test]
async fn a_boxed_future_can_leave_its_error_open() {
    #[distributed_lock(key = "boxed")]
    fn pay() -> Pin<Box<dyn Future<Output = Result<(), (StatusCode, impl IntoResponse)>>>> {
        Box::pin(async { Ok(()) })
    }
    assert!(LockManager::memory().scope(pay()).await.is_ok());
}
