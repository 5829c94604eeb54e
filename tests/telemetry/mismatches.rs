//! A retry that gets `OtherRequest` or `NoResult` is visible to the operator.

use std::time::Duration;

use lockruntime::{LockError, LockManager, OnInterrupted, distributed_lock};
use tests::{logs, meters};

/// The counts of `other_request` and `no_result` for this template.
fn count(template: &str) -> [f64; 2] {
    let labels = ["other_request", "no_result"].map(|reason| [template, reason]);
    labels.map(|labels| meters::value("lockruntime_mismatches_total", &labels))
}

async fn pay_by_hand(locks: &LockManager, key: &'static str, cents: &str) -> Result<(), LockError> {
    let once = locks
        .lock(lockruntime::raw(key).template(key))
        .once(Duration::from_secs(600));
    let once = once.fingerprint(cents).on_interrupted(OnInterrupted::Run);
    once.run(async || Ok::<_, ()>(1)).await.map(drop)
}

pub(crate) async fn refuse_one(locks: &LockManager) {
    pay_by_hand(locks, "mismatch", "100").await.unwrap();
    pay_by_hand(locks, "mismatch", "200").await.unwrap_err();
}

#[tokio::test]
async fn each_mismatch_is_counted_once_and_another_request_is_logged_once_a_minute() {
    #[distributed_lock(
        key = "drifted:<id>",
        once = "1h",
        on_interrupted = "run",
        fingerprint = cents
    )]
    async fn pay(id: u64, cents: u32) -> Result<u32, LockError> {
        lockruntime::start_effect();
        Ok(cents)
    }
    #[distributed_lock(
        key = "drifted:<id>",
        once = "1h",
        on_interrupted = "run",
        result_name = "pay"
    )]
    async fn pay_with_another_type(id: u64) -> Result<String, LockError> {
        Ok(String::new())
    }
    #[distributed_lock(key = "drifted:<id>", once = "1h", on_interrupted = "run")]
    async fn renamed(id: u64) -> Result<u32, LockError> {
        Ok(0)
    }

    meters::count();
    logs::listen();
    let calls = async {
        for _ in 0..2 {
            pay(1, 100).await.unwrap();
        }
        assert_eq!(count("drifted:<id>"), [0.0, 0.0]);
        for _ in 0..3 {
            pay(1, 200).await.unwrap_err();
        }
        pay_with_another_type(1).await.unwrap_err();
        renamed(1).await.unwrap_err();
    };
    LockManager::memory().scope(calls).await;
    assert_eq!(count("drifted:<id>"), [3.0, 2.0]);
    let mut lines = logs::warnings_about(&["drifted:1"]);
    lines.retain(|line| line.contains("a deploy has changed the fingerprint"));
    assert_eq!(lines.len(), 1, "{lines:#?}");
}

#[tokio::test]
async fn the_builder_counts_its_mismatches_too() {
    meters::count();
    let locks = LockManager::memory();
    pay_by_hand(&locks, "by-builder", "100").await.unwrap();
    pay_by_hand(&locks, "by-builder", "200").await.unwrap_err();
    assert_eq!(count("by-builder"), [1.0, 0.0]);
}
