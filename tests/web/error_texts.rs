//! A client that gets an error's `Display` doesn't learn the backend's address, but the log has it.

use actix_web::test::{TestRequest, call_and_read_body, init_service};
use actix_web::{App, ResponseError, web};
use lockruntime::web::RunToEnd;
use lockruntime::{LockError, LockManager, distributed_lock};
use tests::server::{Settings, lock_url};
use tests::{RedisServer, logs};

#[derive(Debug, thiserror::Error)]
enum ApiError {
    #[error(transparent)]
    Lock(#[from] LockError),
}

impl ResponseError for ApiError {}

#[distributed_lock(key = "error-text", mode = "reject")]
async fn transfer() -> Result<String, ApiError> {
    Ok(String::new())
}

#[actix_web::test]
async fn the_default_response_of_a_transparent_error_has_no_address_but_the_log_has() {
    logs::listen();
    let mut redis = RedisServer::with(Settings::default().password("secret"));
    let address = redis.address();
    for is_down in [false, true] {
        if is_down {
            redis.kill();
        }
        let locks = LockManager::from_url(&lock_url(":wrong@", &address)).unwrap();
        let app = App::new().default_service(web::to(transfer));
        let app = init_service(app.wrap(RunToEnd::new(locks.clone()))).await;
        let body = call_and_read_body(&app, TestRequest::default().to_request()).await;
        let body = String::from_utf8_lossy(&body);
        assert!(
            body.contains("error-text") && !body.contains(&address),
            "{body}"
        );

        // Jobs and leaders log their errors in this way.
        let error = locks.scope(transfer()).await.unwrap_err();
        assert!(format!("{error:#}").contains(&address), "{error:#}");
    }
    assert!(
        logs::mistakes_about("error-text")
            .concat()
            .contains(&address)
    );
    assert_ne!(logs::failures_about(&address), [""; 0]);
}
