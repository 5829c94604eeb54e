//! The table of keys in "Lock a function".

use axum::{Extension, Json};
use lockruntime::{LockError, LockManager, distributed_lock};

struct Body {
    email: &'static str,
    from: u64,
    to: u64,
}

#[distributed_lock(key = "user:<user>", with(user = *user))]
async fn by_user(user: Extension<u64>) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "signup:<body.email>")]
async fn by_field(body: Json<Body>) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = ["account:<body.from>", "account:<body.to>"])]
async fn by_accounts(body: Json<Body>) -> Result<(), LockError> {
    Ok(())
}

fn body(email: &'static str) -> Json<Body> {
    Json(Body {
        email,
        from: 1,
        to: 2,
    })
}

async fn assert_locks(key: &str, call: impl Future<Output = Result<(), LockError>>) {
    let builder = LockManager::builder()
        .url("memory://")
        .wait(std::time::Duration::ZERO);
    let locks = builder.build().expect("a valid URL");
    let _guard = locks
        .lock(lockruntime::raw(key))
        .acquire()
        .await
        .expect("it is free");
    assert!(
        locks.scope(call).await.is_err_and(|error| error.is_busy()),
        "{key}"
    );
}

#[tokio::test]
async fn keys_come_from_extractors() {
    assert_locks("user:7", by_user(Extension(7))).await;
    assert_locks("signup:a", by_field(body("a"))).await;
    assert_locks("account:1", by_accounts(body(""))).await;
    assert_locks("account:2", by_accounts(body(""))).await;
}

#[tokio::test]
async fn the_advice_for_an_empty_field_fits_a_handler_and_keeps_the_lock() {
    let outcome = LockManager::memory().scope(by_field(body(""))).await;
    let advice = outcome.unwrap_err().to_string();
    assert!(
        advice.contains("an extractor") && advice.contains("an unlocked handler"),
        "{advice}"
    );
    assert!(!advice.contains("when"), "{advice}");
}
