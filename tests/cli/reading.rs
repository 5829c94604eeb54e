//! `LockManager::result` and `update_result`, on each backend.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use lockruntime::testing::TestLocks;
use lockruntime::{
    BackendErrorKind, FingerprintMatch, FoundResult, LockError, LockKey, LockManager,
    OnInterrupted, RequestFingerprint, ResultLookup, distributed_lock, key,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tests::fault::{Close, Proxy};
use tests::lockctl::lockctl;
use tests::lookups::Lookups;
use tests::server::documented_rights;
use tests::{RedisServer, timing, wire};

use crate::copying::{is_about, result_key, store};
use crate::{DAY, interrupt, on_each_backend, on_redis_and_postgres};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Receipt {
    pub(crate) email: String,
    pub(crate) tax: u64,
}

/// Each run has another tax, so equal receipts show a replay.
#[distributed_lock(
    key = "invoice:<id>",
    once = "forever",
    on_interrupted = "run",
    fingerprint = ("anna", cents),
    fingerprint_extra(coupon)
)]
pub(crate) async fn pay(id: &str, cents: u64, coupon: Option<&str>) -> Result<Receipt, LockError> {
    Ok(Receipt {
        email: "anna@example.com".to_owned(),
        tax: rand::random(),
    })
}

#[distributed_lock(
    key = "payout:<id>",
    once = "1h",
    on_interrupted = "run",
    fingerprint = "<<%<to>:{memo}>>"
)]
async fn pay_out(id: u64, to: &str, memo: &str) -> Result<(), LockError> {
    Ok(())
}

async fn in_memory_and_on_each_backend(check: impl AsyncFn(&LockManager)) {
    check(&LockManager::memory()).await;
    on_each_backend(async |_, locks| check(locks).await).await;
}

async fn on_each_kind(check: impl AsyncFn(&LockManager)) {
    check(&LockManager::memory()).await;
    on_redis_and_postgres(async |_, locks| check(locks).await).await;
}

#[track_caller]
fn found<T: std::fmt::Debug>(lookup: Result<ResultLookup<T>, LockError>) -> FoundResult<T> {
    match lookup {
        Ok(ResultLookup::Found(found)) => found,
        other => panic!("{other:?}"),
    }
}

async fn store_value<T: lockruntime::Storable>(locks: &LockManager, key: &str, value: T) {
    let once = locks
        .lock(lockruntime::raw(key))
        .once(DAY)
        .on_interrupted(OnInterrupted::Run);
    let done = once.run(async || Ok::<_, ()>(value)).await;
    assert!(!done.unwrap().unwrap().replayed);
}

fn erase(receipt: &mut Receipt) {
    receipt.email.clear();
}

#[tokio::test]
async fn a_result_is_read_with_its_function_and_expiry_also_while_its_key_is_locked() {
    in_memory_and_on_each_backend(async |locks| {
        let receipt = locks.scope(pay("1", 100, None)).await.unwrap();
        let _guard = locks.lock("invoice:1").acquire().await.unwrap();
        let result = found(locks.result::<Receipt>("invoice:1").await);
        assert_eq!(result.value, Some(receipt));
        assert_eq!(result.function.as_deref(), Some("pay"));
        let until_expiry = result.expires.duration_since(SystemTime::now()).ok();
        assert!(is_about(Some(result.remaining), DAY * 36_525));
        assert!(is_about(until_expiry, DAY * 36_525));

        let large = "x".repeat(200_000);
        store_value(locks, "large", large.clone()).await;
        let result = found(locks.result::<String>("large").await);
        assert_eq!((result.value, result.function), (Some(large), None));

        let error = locks.result::<u64>("invoice:1").await.unwrap_err();
        assert!(matches!(error, LockError::NoResult { .. }), "{error}");
        assert!(!format!("{error:?}").contains("anna"), "{error:?}");
    })
    .await;
}

#[tokio::test]
async fn a_mark_a_running_attempt_and_a_missing_value_are_not_taken_for_nothing() {
    on_each_kind(async |locks| {
        let describe = async |key: &str| {
            let read = locks.result::<f64>(lockruntime::raw(key)).await.unwrap();
            let updated = locks.update_result(lockruntime::raw(key), |_: &mut f64| {
                panic!("{key} has no value")
            });
            let updated = updated.await.unwrap();
            assert_eq!(
                std::mem::discriminant(&read),
                std::mem::discriminant(&updated)
            );
            read
        };
        assert!(matches!(describe("typo").await, ResultLookup::Missing));
        store_value(locks, "lost", f64::NAN).await;
        assert_eq!(found(Ok(describe("lost").await)).value, None);
        interrupt(locks, "marked").await;
        assert!(matches!(
            describe("marked").await,
            ResultLookup::Interrupted { .. }
        ));

        let during_attempt = async |key| {
            let once = locks
                .lock(lockruntime::raw(key))
                .once(DAY)
                .on_interrupted(OnInterrupted::Run);
            let attempt = once.run(async || Err::<(), _>(describe(key).await));
            attempt.await.unwrap().unwrap_err()
        };
        assert!(matches!(during_attempt("new").await, ResultLookup::Running));
        let retried = during_attempt("marked").await;
        assert!(matches!(retried, ResultLookup::Interrupted { .. }));
    })
    .await;
}

#[tokio::test]
async fn a_stored_fingerprint_is_compared_with_each_form_that_a_call_can_have() {
    use FingerprintMatch::{Absent, Different, Same};

    let locks = LockManager::memory();
    locks.scope(pay("1", 100, None)).await.unwrap();
    locks.scope(pay("2", 100, Some("XMAS"))).await.unwrap();
    locks.scope(pay_out(3, "urn:a%", "")).await.unwrap();
    let once = locks.lock("text").once(DAY).fingerprint("a:{b}");
    let once = once.on_interrupted(OnInterrupted::Run);
    once.run(async || Ok::<_, ()>(1)).await.unwrap().unwrap();
    store(&locks, "bare", 1).await;

    let value = |cents: u64| RequestFingerprint::of(&("anna", cents));
    let template = |to, memo| RequestFingerprint::template("<<%<to>:{memo}>>", &[&to, &memo]);
    for (row, (key, given, expected)) in [
        ("invoice:1", value(100), Same),
        ("invoice:1", value(100).extra("coupon", None::<u8>), Same),
        ("invoice:1", value(101), Different),
        (
            "invoice:1",
            value(100).extra("coupon", Some("XMAS")),
            Different,
        ),
        ("invoice:2", value(100).extra("coupon", Some("XMAS")), Same),
        ("invoice:2", value(100), Different),
        ("payout:3", template("urn:a%", ""), Same),
        ("payout:3", template("urn", "a%:"), Different),
        ("text", RequestFingerprint::text("a:{b}"), Same),
        ("text", RequestFingerprint::text(""), Different),
        ("bare", RequestFingerprint::text(""), Absent),
    ]
    .into_iter()
    .enumerate()
    {
        let result = found(locks.result::<Value>(lockruntime::raw(key)).await);
        assert_eq!(
            result.compare_fingerprint(&given).unwrap(),
            expected,
            "{row}"
        );
    }

    let result = found(locks.result::<Value>("payout:3").await);
    for wrong in [
        RequestFingerprint::template("<a>:<b>", &[&1]),
        RequestFingerprint::template("<a>", &[&1, &2]),
        RequestFingerprint::template("<a", &[&1]),
        value(1).extra("a", Some(1)).extra("a", Some(2)),
    ] {
        let error = result.compare_fingerprint(&wrong).unwrap_err();
        assert!(matches!(error, LockError::Misuse { .. }), "{error}");
    }
}

#[tokio::test]
async fn a_key_from_a_list_or_an_error_is_not_escaped_again_and_no_text_is_guessed() {
    let locks = LockManager::memory();
    for id in ["INV:42".to_owned(), "{x}".repeat(200)] {
        let receipt = locks.scope(pay(&id, 100, None)).await.unwrap();
        let Err(LockError::OtherRequest { key, .. }) = locks.scope(pay(&id, 5, None)).await else {
            panic!("another amount wasn't refused");
        };
        let listed = LockKey::from_listed(key.as_str()).unwrap();
        for read in [
            locks.result::<Receipt>(key!("invoice:<id>")).await,
            locks.result(&key).await,
            locks.result(listed).await,
        ] {
            assert_eq!(found(read).value.as_ref(), Some(&receipt));
        }
    }
    // This id belongs to another invoice, and maybe to another user.
    let other = locks.result::<Receipt>("invoice:INV%3A42").await.unwrap();
    assert!(matches!(other, ResultLookup::Missing));
}

#[tokio::test]
async fn an_update_keeps_the_header_and_the_ttl_and_lets_no_retry_run() {
    in_memory_and_on_each_backend(async |locks| {
        let mut receipt = locks.scope(pay("1", 100, None)).await.unwrap();
        let before = locks.result_ttl("invoice:1").await.unwrap().unwrap();
        let is_done = AtomicBool::new(false);
        let retries = async {
            while !is_done.load(SeqCst) {
                let retry = locks.scope(pay("1", 100, None)).await.unwrap();
                assert_eq!(retry.tax, receipt.tax);
                tokio::task::yield_now().await;
            }
        };
        let update = async {
            let updated = locks.update_result("invoice:1", erase).await;
            is_done.store(true, SeqCst);
            found(updated)
        };
        let ((), updated) = tokio::join!(retries, update);
        erase(&mut receipt);
        assert_eq!(updated.value.as_ref(), Some(&receipt));
        assert_eq!(locks.scope(pay("1", 100, None)).await.unwrap(), receipt);
        let other = locks.scope(pay("1", 5, None)).await;
        assert!(matches!(other, Err(LockError::OtherRequest { .. })));
        let after = found(locks.result::<Receipt>("invoice:1").await);
        assert_eq!(after.function.as_deref(), Some("pay"));
        assert!((before - DAY..=before).contains(&after.remaining));
    })
    .await;
}

#[tokio::test]
async fn an_update_through_value_keeps_the_order_that_a_retry_needs() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type", content = "data")]
    enum Method {
        Instalments(BTreeMap<u32, u64>),
    }

    let method = || Method::Instalments([(2, 500), (10, 500)].into());
    on_each_kind(async |locks| {
        store_value(locks, "k", (Some("anna".to_owned()), method())).await;
        let erase = |pair: &mut Value| pair[0] = Value::Null;
        found(locks.update_result("k", erase).await);
        let stored = found(locks.result("k").await).value;
        assert_eq!(stored, Some((None::<String>, method())));
    })
    .await;
}

#[tokio::test]
async fn an_erasure_leaves_an_operators_numbers_and_lists_as_they_were_written() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Typed {
        amounts: Vec<f64>,
        tags: std::collections::BTreeSet<String>,
        email: Option<String>,
    }

    let text = |email| {
        let amounts = "[12.50,12,2.5e16,100000000000000000000]";
        format!(r#"{{"amounts":{amounts},"tags":["b","c","a"],"email":{email}}}"#)
    };
    on_redis_and_postgres(async |url, locks| {
        for key in ["typed", "value"] {
            store(locks, key, 0).await;
            let replace = lockctl(
                url,
                &["resolve", key, "--done", &text("\"a\""), "--replace"],
            );
            assert_eq!(replace.code, 0, "{replace:?}");
        }
        found(
            locks
                .update_result("typed", |it: &mut Typed| it.email = None)
                .await,
        );
        found(
            locks
                .update_result("value", |it: &mut Value| it["email"] = Value::Null)
                .await,
        );
        for key in ["typed", "value"] {
            let shown = lockctl(url, &["show", key, "--value"]).out;
            assert!(shown.contains(&text("null")), "{shown}");
        }
    })
    .await;
}

#[tokio::test]
async fn concurrent_updates_are_all_applied_even_if_they_write_the_same_value() {
    on_each_kind(async |locks| {
        store(locks, "count", 0).await;
        let add = |_| locks.update_result("count", |count: &mut u64| *count += 1);
        for updated in join_all((0..12).map(add)).await {
            found(updated);
        }
        assert_eq!(store(locks, "count", 0).await, 12);
    })
    .await;
}

#[tokio::test]
async fn an_update_does_not_bring_back_a_result_that_is_forgotten_meanwhile() {
    on_redis_and_postgres(async |url, locks| {
        store(locks, "k", 1).await;
        let forget = |_: &mut u64| assert_eq!(lockctl(url, &["forget", "k"]).code, 0);
        let updated = locks.update_result("k", forget).await.unwrap();
        assert!(matches!(updated, ResultLookup::Missing), "{url}");
        assert_eq!(store(locks, "k", 2).await, 2, "{url}");
    })
    .await;
}

#[tokio::test]
async fn an_update_does_not_bring_back_a_result_that_expires_meanwhile() {
    on_each_kind(async |locks| {
        let ttl = Duration::from_millis(300);
        let once = locks.lock("k").once(ttl).on_interrupted(OnInterrupted::Run);
        once.run(async || Ok::<_, ()>(1)).await.unwrap().unwrap();
        let outlast = |_: &mut u64| std::thread::sleep(ttl + Duration::from_millis(50));
        let updated = locks.update_result("k", outlast).await.unwrap();
        assert!(matches!(updated, ResultLookup::Missing), "{updated:?}");
    })
    .await;
}

#[tokio::test]
async fn an_update_is_refused_while_somebody_holds_the_key() {
    on_each_kind(async |locks| {
        store(locks, "k", 1).await;
        let guard = locks.lock("k").acquire().await.unwrap();
        let double = || locks.update_result("k", |number: &mut u64| *number *= 2);
        assert!(double().await.unwrap_err().is_busy());
        guard.release().await.unwrap();
        assert_eq!(found(double().await).value, Some(2));
    })
    .await;
}

#[tokio::test]
async fn an_update_is_refused_if_it_would_lose_data_or_could_not_be_replayed() {
    #[derive(Debug, Serialize, Deserialize)]
    struct OldReceipt {
        email: String,
    }

    /// Repeats a field, as a multimap does.
    #[derive(Deserialize)]
    struct Twice {}

    impl Serialize for Twice {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.collect_map([("tag", 1), ("tag", 1)])
        }
    }

    let test = TestLocks::new();
    let locks = &test.manager();
    let receipt = locks.scope(pay("1", 100, None)).await.unwrap();
    store_value(locks, "wide", (u128::MAX, "anna".to_owned())).await;
    store_value(locks, "rate", 1.5).await;
    store_value(locks, "twice", Twice {}).await;
    let grow = |receipt: &mut Receipt| receipt.email = "x".repeat(300_000);
    for error in [
        (locks
            .update_result("invoice:1", |old: &mut OldReceipt| old.email.clear())
            .await)
            .unwrap_err(),
        (locks
            .update_result("wide", |pair: &mut Value| pair[1] = json!(""))
            .await)
            .unwrap_err(),
        (locks
            .update_result("rate", |rate: &mut f64| *rate = f64::NAN)
            .await)
            .unwrap_err(),
        locks.update_result("invoice:1", grow).await.unwrap_err(),
        locks
            .update_result("twice", |_: &mut Value| {})
            .await
            .unwrap_err(),
    ] {
        assert!(matches!(error, LockError::NoResult { .. }), "{error}");
        assert!(error.to_string().contains("nothing was changed"), "{error}");
        assert!(!error.to_string().contains("didn't run"), "{error}");
    }
    assert_eq!(locks.scope(pay("1", 100, None)).await.unwrap(), receipt);

    let layer = format!("idempotency:{0}:{0}", "a".repeat(32));
    store(locks, &layer, 1).await;
    let error = locks
        .update_result(lockruntime::raw(&layer), |_: &mut u64| {})
        .await;
    assert!(matches!(error, Err(LockError::InvalidKey { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_takes_over_gets_the_updated_value_and_not_the_erased_one() {
    let old = RedisServer::start();
    let new = RedisServer::start();
    let proxy = Proxy::before(&old.address());
    let locks = old.manager_at(&proxy.address());
    let mut receipt = locks.scope(pay("1", 100, None)).await.unwrap();
    found(locks.update_result("invoice:1", erase).await);

    proxy.lead_to(&new.address());
    proxy.cut(Close::Reset);
    let raw = new.raw();
    timing::block_until("the new server has the result", timing::timeout(), || {
        raw.has(&result_key("invoice:1"))
    });
    erase(&mut receipt);
    let retry = new.manager().scope(pay("1", 100, None)).await;
    assert_eq!(retry.unwrap(), receipt);
}

#[tokio::test]
async fn a_services_permissions_are_enough_and_odd_data_is_not_taken_for_nothing() {
    let server = RedisServer::start();
    let raw = server.raw();
    let rights = documented_rights(wire::APP, wire::ENVIRONMENT);
    let mut command = vec!["ACL", "SETUSER", "locks", "on", ">secret"];
    command.extend(rights.iter().map(String::as_str));
    raw.run::<()>(&command);
    let url = tests::server::lock_url("locks:secret@", &server.address());
    let locks = tests::server::manager_builder(&url).build().unwrap();

    store(&locks, "endless", 1).await;
    raw.run::<()>(&["PERSIST", &result_key("endless")]);
    let updated = locks.update_result("endless", |number: &mut u64| *number = 2);
    assert_eq!(found(updated.await).value, Some(2));

    raw.run::<()>(&["SET", &result_key("text"), "42"]);
    raw.run::<()>(&["LPUSH", &result_key("list"), "42"]);
    for key in ["text", "list"] {
        let error = locks
            .update_result(lockruntime::raw(key), |_: &mut Value| {})
            .await;
        let Err(LockError::Backend { source, .. }) = error else {
            panic!("{key}: {error:?}");
        };
        assert_eq!(source.kind(), BackendErrorKind::Foreign);
    }
}

#[tokio::test]
async fn a_backend_that_cannot_read_results_says_so() {
    let locks = LockManager::without_storage("shop", "test").unwrap();
    let error = locks.result::<u64>("k").await.unwrap_err();
    let text = format!("{error:#}");
    assert!(
        !error.is_safe_to_retry() && text.contains("`_in`"),
        "{text}"
    );
}
