//! What the first two guides say about who shares a lock.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use axum::Json;
use lockruntime::{LockError, LockManager, distributed_lock};
use tests::{RedisServer, calls};

const PAGE: &str = include_str!("../../../lockruntime/src/docs/guide/service.md");
const BACKENDS: &str = include_str!("../../../lockruntime/src/docs/guide/choosing.md");

/// A manager with the page's URL for Redis, after one replacement in it.
fn manager(redis: &RedisServer, [old, new]: [&str; 2]) -> LockManager {
    let mut quoted = BACKENDS.split('\'');
    let url = quoted.find(|text| text.starts_with("redis://")).unwrap();
    assert!(url.contains(old), "{url} lacks {old}");
    let url = url.replace(old, new);
    let url = url.replace("127.0.0.1:6379", &redis.address());
    let builder = calls::patient(LockManager::builder().url(&url));
    builder.build().unwrap()
}

#[distributed_lock(
    key = "boleto:<id>",
    once = "24h",
    on_interrupted = "run",
    ignore(charges)
)]
async fn pay(id: u64, charges: &AtomicU32) -> Result<(), LockError> {
    charges.fetch_add(1, SeqCst);
    Ok(())
}

/// Whether a second program, whose URL has this change, sees the first one's lock and result.
async fn shares_with(change: [&str; 2]) -> [bool; 2] {
    let redis = RedisServer::start();
    let first = manager(&redis, ["", ""]);
    let second = manager(&redis, change);
    let _guard = first.lock("boleto:1").acquire().await.unwrap();
    calls::connect(&second).await;
    let other_guard = second.lock("boleto:1").acquire_or_skip().await.unwrap();
    let charges = AtomicU32::new(0);
    for locks in [&first, &second] {
        locks.scope(pay(2, &charges)).await.unwrap();
    }
    [other_guard.is_none(), charges.into_inner() == 1]
}

#[tokio::test]
async fn two_services_with_one_app_share_their_locks_and_results() {
    let text = BACKENDS.replace('\n', " ");
    assert!(text.contains("give one `app` to all programs that change the same"));
    assert_eq!(shares_with(["", ""]).await, [true; 2]);
}

#[tokio::test]
async fn another_app_env_or_database_shares_nothing() {
    for change in [
        ["app=shop", "app=billing"],
        ["env=dev", "env=staging"],
        ["?", "/8?"],
    ] {
        assert_eq!(shares_with(change).await, [false; 2], "{change:?}");
    }
}

#[tokio::test]
async fn two_spellings_of_a_field_share_a_lock() {
    struct Restock {
        sku: String,
    }
    #[distributed_lock(key = "stock:<body.sku.trim().to_uppercase()>")]
    async fn restock(body: Json<Restock>) -> Result<String, LockError> {
        Ok(lockruntime::current().unwrap().key().to_string())
    }
    assert!(PAGE.contains(r#"`key = "stock:<body.sku.trim().to_uppercase()>"`"#));
    let locks = LockManager::memory();
    let key_of = |sku: &str| {
        let sku = sku.to_owned();
        locks.scope(restock(Json(Restock { sku })))
    };
    let key = key_of("MUG-7").await.unwrap();
    assert_eq!(key_of(" mug-7 ").await.unwrap(), key);
    assert_ne!(key_of("MUG-8").await.unwrap(), key);
    let blank = key_of(" ").await.unwrap_err();
    assert_eq!(axum::http::StatusCode::from(blank), 422);
}
