//! The handlers of `macro_web`, after the edits that the compiler's errors advise.

use std::fmt;

use futures_util::future::LocalBoxFuture;
use lockruntime::{LockError, LockManager};

/// A response's status and body.
type Answer = LocalBoxFuture<'static, (u16, Vec<u8>)>;

#[derive(Debug)]
struct AppError(LockError);

impl From<LockError> for AppError {
    fn from(error: LockError) -> Self {
        Self(error)
    }
}

impl fmt::Display for AppError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Calls a handler while its lock is held, and again after the release.
async fn check(name: &str, success: u16, call: &dyn Fn() -> Answer) {
    let locks = LockManager::memory();
    let key = format!("secret:{name}");
    let held = locks
        .lock(lockruntime::raw(&key))
        .try_acquire()
        .await
        .expect("free");
    let (status, body) = locks.scope(call()).await;
    let body = String::from_utf8_lossy(&body);
    assert_eq!(status, 409, "{name}");
    assert!(body.contains("Try again later"), "{name}: {body}");
    assert!(!body.contains("secret"), "{name}: {body}");

    held.release().await.expect("still held");
    assert_eq!(locks.scope(call()).await.0, success, "{name}");
}

mod on_axum {
    use axum::Json;
    use axum::body::to_bytes;
    use axum::http::StatusCode;
    use axum::response::{Html, IntoResponse, Redirect, Response};
    use lockruntime::{LockError, distributed_lock};

    use super::{Answer, AppError, check};

    impl IntoResponse for AppError {
        fn into_response(self) -> Response {
            self.0.into_response()
        }
    }

    #[distributed_lock(key = "secret:json", mode = "reject")]
    async fn json() -> impl IntoResponse {
        Json(1)
    }

    #[distributed_lock(key = "secret:text", mode = "reject")]
    async fn text() -> impl IntoResponse {
        String::new()
    }

    #[distributed_lock(key = "secret:html", mode = "reject")]
    async fn html() -> impl IntoResponse {
        Html("")
    }

    #[distributed_lock(key = "secret:redirect", mode = "reject")]
    async fn redirect() -> impl IntoResponse {
        Redirect::to("/")
    }

    #[distributed_lock(key = "secret:with_status", mode = "reject")]
    async fn with_status() -> impl IntoResponse {
        (StatusCode::CREATED, Json(1))
    }

    #[distributed_lock(key = "secret:nothing", mode = "reject")]
    async fn nothing() -> impl IntoResponse {}

    #[distributed_lock(key = "secret:own_error", mode = "reject")]
    async fn own_error() -> Result<(), AppError> {
        Ok(())
    }

    #[distributed_lock(key = "secret:foreign_error", mode = "reject", or_else = |error| {
        let (status, text) = error.into();
        Err((status, Json(text)))
    })]
    async fn foreign_error() -> Result<(), (StatusCode, Json<String>)> {
        Ok(())
    }

    #[distributed_lock(key = "secret:any_error", mode = "reject")]
    async fn any_error() -> axum::response::Result<()> {
        Ok(())
    }

    #[distributed_lock(
        key = "secret:json_once",
        mode = "reject",
        once = "1h",
        on_interrupted = "run"
    )]
    async fn json_once() -> Result<Json<u8>, LockError> {
        Ok(Json(1))
    }

    #[distributed_lock(
        key = "secret:redirect_once",
        mode = "reject",
        once = "1h",
        on_interrupted = "run"
    )]
    async fn redirect_once() -> Result<impl IntoResponse, LockError> {
        Ok(Redirect::to("/"))
    }

    #[distributed_lock(key = "secret:json_error", mode = "reject")]
    async fn json_error() -> Result<(), (StatusCode, Json<serde_json::Value>)> {
        Ok(())
    }

    fn call(handler: impl Future<Output: IntoResponse> + Send + 'static) -> Answer {
        Box::pin(async {
            let (head, body) = handler.await.into_response().into_parts();
            let body = to_bytes(body, usize::MAX).await.expect("a body");
            (head.status.as_u16(), body.to_vec())
        })
    }

    #[tokio::test]
    async fn a_busy_lock_answers_409_without_its_key_after_each_advised_edit() {
        check("json", 200, &|| call(json())).await;
        check("text", 200, &|| call(text())).await;
        check("html", 200, &|| call(html())).await;
        check("redirect", 303, &|| call(redirect())).await;
        check("with_status", 201, &|| call(with_status())).await;
        check("nothing", 200, &|| call(nothing())).await;
        check("own_error", 200, &|| call(own_error())).await;
        check("foreign_error", 200, &|| call(foreign_error())).await;
        check("any_error", 200, &|| call(any_error())).await;
        check("json_once", 200, &|| call(json_once())).await;
        check("redirect_once", 303, &|| call(redirect_once())).await;
        check("json_error", 200, &|| call(json_error())).await;
    }
}

mod on_actix {
    use actix_web::body::to_bytes;
    use actix_web::error::InternalError;
    use actix_web::http::StatusCode;
    use actix_web::test::TestRequest;
    use actix_web::web::{Html, Json, Redirect};
    use actix_web::{HttpResponse, Responder, ResponseError};
    use lockruntime::{LockError, distributed_lock};

    use super::{Answer, AppError, check};

    impl ResponseError for AppError {
        fn status_code(&self) -> StatusCode {
            self.0.status_code()
        }

        fn error_response(&self) -> HttpResponse {
            self.0.error_response()
        }
    }

    #[distributed_lock(key = "secret:json", mode = "reject")]
    async fn json() -> impl Responder {
        Json(1)
    }

    #[distributed_lock(key = "secret:text", mode = "reject")]
    async fn text() -> impl Responder {
        String::new()
    }

    #[distributed_lock(key = "secret:html", mode = "reject")]
    async fn html() -> impl Responder {
        Html::new("")
    }

    #[distributed_lock(key = "secret:redirect", mode = "reject")]
    async fn redirect() -> impl Responder {
        Redirect::to("/").see_other()
    }

    #[distributed_lock(key = "secret:with_status", mode = "reject")]
    async fn with_status() -> impl Responder {
        (Json(1), StatusCode::CREATED)
    }

    #[distributed_lock(key = "secret:nothing", mode = "reject")]
    async fn nothing() -> impl Responder {}

    #[distributed_lock(key = "secret:own_error", mode = "reject")]
    async fn own_error() -> Result<String, AppError> {
        Ok(String::new())
    }

    #[expect(clippy::result_large_err, reason = "the type is actix-web's")]
    #[distributed_lock(key = "secret:foreign_error", mode = "reject", or_else = |error| {
        Err(InternalError::from_response("lock", error.error_response()))
    })]
    async fn foreign_error() -> Result<String, InternalError<&'static str>> {
        Ok(String::new())
    }

    #[distributed_lock(key = "secret:any_error", mode = "reject")]
    async fn any_error() -> actix_web::Result<String> {
        Ok(String::new())
    }

    #[distributed_lock(
        key = "secret:json_once",
        mode = "reject",
        once = "1h",
        on_interrupted = "run"
    )]
    async fn json_once() -> Result<Json<u8>, LockError> {
        Ok(Json(1))
    }

    #[distributed_lock(
        key = "secret:redirect_once",
        mode = "reject",
        once = "1h",
        on_interrupted = "run"
    )]
    async fn redirect_once() -> Result<impl Responder, LockError> {
        Ok(Redirect::to("/").see_other())
    }

    fn call(handler: impl Future<Output: Responder> + 'static) -> Answer {
        Box::pin(async {
            let request = TestRequest::default().to_http_request();
            let response = handler.await.respond_to(&request).map_into_boxed_body();
            let status = response.status().as_u16();
            let body = to_bytes(response.into_body()).await.expect("a body");
            (status, body.to_vec())
        })
    }

    #[tokio::test]
    async fn a_busy_lock_answers_409_without_its_key_after_each_advised_edit() {
        check("json", 200, &|| call(json())).await;
        check("text", 200, &|| call(text())).await;
        check("html", 200, &|| call(html())).await;
        check("redirect", 303, &|| call(redirect())).await;
        check("with_status", 201, &|| call(with_status())).await;
        check("nothing", 204, &|| call(nothing())).await;
        check("own_error", 200, &|| call(own_error())).await;
        check("foreign_error", 200, &|| call(foreign_error())).await;
        check("any_error", 200, &|| call(any_error())).await;
        check("json_once", 200, &|| call(json_once())).await;
        check("redirect_once", 303, &|| call(redirect_once())).await;
    }
}
