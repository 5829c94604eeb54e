//! The table's rows about stored results. Each function returns the value that it is given, so a
//! replay returns the first call's.

use lockruntime::testing::TestLocks;
use lockruntime::{LockError, distributed_lock};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::DAY;

async fn on_new_backend(test: impl Future<Output = ()>) {
    TestLocks::new().manager().scope(test).await;
}

#[distributed_lock(
    key = "result:<id>",
    once = "2d",
    on_interrupted = "run",
    ignore(value)
)]
async fn pay<T: Serialize + DeserializeOwned>(id: u64, value: T) -> Result<T, LockError> {
    Ok(value)
}

/// Checks that `pay` and its new version replay each other's results.
async fn assert_compatible(new: impl AsyncFn(u64, u64) -> Result<u64, LockError>) {
    let old_process = TestLocks::new();
    let new_process = old_process.another_process();
    let call_old = async |id, value| old_process.manager().scope(pay(id, value)).await.unwrap();
    let call_new = async |id, value| new_process.manager().scope(new(id, value)).await.unwrap();
    assert_eq!([call_old(1, 10).await, call_new(1, 11).await], [10, 10]);
    assert_eq!([call_new(2, 20).await, call_old(2, 21).await], [20, 20]);
}

#[tokio::test(start_paused = true)]
async fn results_survive_a_new_fingerprint_lease_mode_and_names_with_result_name() {
    #[distributed_lock(
        key = "result:<number>", once = "2d", on_interrupted = "run", result_name = "pay",
        fingerprint = value, lease = "5s", mode = "reject"
    )]
    async fn settle(number: u64, value: u64) -> Result<u64, LockError> {
        Ok(value)
    }
    assert_compatible(settle).await;
}

#[tokio::test(start_paused = true)]
async fn results_survive_wrapping_the_return_type_in_a_result() {
    #[distributed_lock(key = "result:<id>", once = "2d", on_interrupted = "run", result_name = "pay", or_else = |_| axum::Json(0), fingerprint = false)]
    async fn pay_or_zero(id: u64, value: u64) -> axum::Json<u64> {
        axum::Json(value)
    }
    assert_compatible(async |id, value| Ok(pay_or_zero(id, value).await.0)).await;

    #[distributed_lock(
        key = "result:1",
        once = "2d",
        on_interrupted = "run",
        result_name = "pay",
        mode = "skip"
    )]
    async fn pay_or_skip() {}
    on_new_backend(async {
        pay_or_skip().await;
        assert_eq!(pay(1, Some(10)).await.unwrap(), None); // `()` is stored as `null`.
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_rename_without_result_name_points_to_the_page_until_the_ttl_ends() {
    #[distributed_lock(
        key = "result:<id>",
        once = "2d",
        on_interrupted = "run",
        fingerprint = false
    )]
    async fn renamed(id: u64, value: u64) -> Result<u64, LockError> {
        Ok(value)
    }
    on_new_backend(async {
        pay(1, 10).await.unwrap();
        renamed(2, 20).await.unwrap();
        for error in [renamed(1, 11).await, pay(2, 21).await].map(Result::unwrap_err) {
            assert!(matches!(error, LockError::NoResult { .. }));
            assert!(
                error.to_string().contains("`guide::key_changes`"),
                "{error}"
            );
        }
        sleep(DAY * 3).await;
        assert_eq!(renamed(1, 12).await.unwrap(), 12);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_field_with_a_default_is_compatible_and_a_renamed_option_loses_its_value() {
    #[derive(Debug, Default, Deserialize, PartialEq, Serialize)]
    struct Before {
        number: u64,
        note: Option<u64>,
    }
    #[derive(Debug, Default, Deserialize, PartialEq, Serialize)]
    struct After {
        number: u64,
        remark: Option<u64>,
        #[serde(default)]
        fee: u64,
    }
    on_new_backend(async {
        pay(
            1,
            Before {
                number: 1,
                note: Some(7),
            },
        )
        .await
        .unwrap();
        let after = pay(1, After::default()).await.unwrap();
        assert_eq!((after.number, after.remark, after.fee), (1, None, 0));
        pay(
            2,
            After {
                number: 2,
                remark: Some(7),
                fee: 5,
            },
        )
        .await
        .unwrap();
        let before = pay(2, Before::default()).await.unwrap();
        assert_eq!((before.number, before.note), (2, None));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_old_version_only_fails_on_a_new_variant_once_that_is_returned() {
    #[derive(Deserialize, Serialize)]
    enum Before {
        Paid(u64),
    }
    #[derive(Deserialize, Serialize)]
    enum After {
        Scheduled,
        Paid(u64),
    }
    on_new_backend(async {
        pay(1, After::Paid(10)).await.unwrap();
        assert!(matches!(
            pay(1, Before::Paid(11)).await,
            Ok(Before::Paid(10))
        ));
        pay(2, After::Scheduled).await.unwrap();
        assert!(matches!(
            pay(2, Before::Paid(21)).await,
            Err(LockError::NoResult { .. })
        ));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_longer_ttl_does_not_extend_earlier_results() {
    #[distributed_lock(
        key = "result:<id>",
        once = "7d",
        on_interrupted = "run",
        result_name = "pay",
        fingerprint = false
    )]
    async fn pay_for_a_week(id: u64, value: u64) -> Result<u64, LockError> {
        Ok(value)
    }
    assert_compatible(pay_for_a_week).await;
    on_new_backend(async {
        pay(1, 10).await.unwrap();
        sleep(DAY * 3).await;
        assert_eq!(pay_for_a_week(1, 11).await.unwrap(), 11);
    })
    .await;
}
