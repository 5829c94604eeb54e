//! Changes of a fingerprint that keep the retries of earlier requests working.

use std::time::Duration;

use lockruntime::{LockError, LockManager, OnInterrupted, OnceRequest, distributed_lock};
use serde::{Serialize, Serializer};
use tests::lookups::Lookups;

type Paid = Result<String, LockError>;

/// Stands for a version of `pay`. Its result is that version's name.
macro_rules! version {
    ($name:ident($($parameters:tt)*), $($arguments:tt)*) => {
        #[distributed_lock(key = "invoice", once = "forever", on_interrupted = "run", result_name = "pay", $($arguments)*)]
        async fn $name($($parameters)*) -> Paid {
            Ok(stringify!($name).to_owned())
        }
    };
}

version!(old(cents: u64), fingerprint = cents);
version!(
    new(cents: u64, currency: &str, coupon: Option<String>),
    fingerprint = cents,
    fingerprint_extra(currency = (currency != "USD").then_some(currency), coupon)
);

fn request(locks: &LockManager) -> OnceRequest<'_> {
    let once = locks.lock("invoice").once(Duration::MAX);
    once.on_interrupted(OnInterrupted::Run)
}

async fn send(request: OnceRequest<'_>) -> Paid {
    let paid = async || Ok::<_, LockError>("builder".to_owned());
    Ok(request.run(paid).await??.value)
}

#[track_caller]
fn assert_refused(paid: Paid) {
    assert!(
        matches!(paid, Err(LockError::OtherRequest { .. })),
        "{paid:?}"
    );
}

#[tokio::test]
async fn extras_that_are_none_share_results_with_the_version_without_them() {
    let test = async {
        old(1_000).await.unwrap();
        assert_eq!(new(1_000, "USD", None).await.unwrap(), "old");
        assert_refused(new(1_000, "EUR", None).await);
        assert_refused(new(1_000, "USD", Some(String::new())).await);
        assert_refused(new(999, "USD", None).await);
    };
    LockManager::memory().scope(test).await;
    let rollback = async {
        new(1_000, "USD", None).await.unwrap();
        assert_eq!(old(1_000).await.unwrap(), "new");
    };
    LockManager::memory().scope(rollback).await;
}

#[tokio::test]
async fn a_result_with_an_extra_only_goes_to_the_same_request() {
    version!(
        reordered(cents: u64, currency: &Option<&str>, r#coupon: &mut Option<&str>),
        fingerprint = cents,
        with(code = currency),
        fingerprint_extra(r#coupon, later = None::<u8>, currency = code)
    );
    let test = async {
        let coupon = || Some("A".to_owned());
        new(1_000, "EUR", coupon()).await.unwrap();
        let retry = reordered(1_000, &Some("EUR"), &mut Some("A")).await;
        assert_eq!(retry.unwrap(), "new");
        assert_refused(old(1_000).await);
        assert_refused(new(999, "EUR", coupon()).await);
        assert_refused(new(1_000, "BRL", coupon()).await);
        assert_refused(new(1_000, "EUR", None).await);
        assert_refused(new(1_000, "A", Some("EUR".to_owned())).await);
    };
    LockManager::memory().scope(test).await;
}

#[tokio::test]
async fn the_builder_and_a_template_have_the_same_extras() {
    version!(
        template((cents, coupon): (u64, Option<u8>)),
        fingerprint = "<cents>",
        fingerprint_extra(coupon)
    );
    for (coupon, other) in [(None, Some(7)), (Some(7), None), (Some(7), Some(8))] {
        let locks = LockManager::memory();
        locks.scope(template((1_000, coupon))).await.unwrap();
        let plain = || request(&locks).fingerprint("1000");
        let retry = |coupon: Option<u8>| send(plain().fingerprint_extra("coupon", coupon));
        assert_eq!(retry(coupon).await.unwrap(), "template");
        assert_refused(retry(other).await);
        assert_eq!(send(plain()).await.is_ok(), coupon.is_none());
    }
}

#[tokio::test]
async fn a_mark_refuses_another_extra() {
    let locks = LockManager::memory();
    let text = lockruntime::fingerprint(&1_000).unwrap();
    let times_out = request(&locks).fingerprint(&text).run(async || {
        lockruntime::start_effect();
        Err::<String, _>("timed out")
    });
    times_out.await.unwrap().unwrap_err();
    assert_refused(locks.scope(new(1_000, "EUR", None)).await);
    assert_eq!(locks.scope(new(1_000, "USD", None)).await.unwrap(), "new");
}

#[tokio::test]
async fn a_call_with_unusable_extras_does_not_run() {
    struct Broken;
    impl Serialize for Broken {
        fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
            Err(serde::ser::Error::custom("broken"))
        }
    }
    version!(
        broken(cents: u64),
        fingerprint = cents,
        fingerprint_extra(a = Some(Broken))
    );

    let locks = LockManager::memory();
    let with_a = || request(&locks).fingerprint_extra("a", None::<u8>);
    let with_all = || with_a().fingerprint("1000");
    for (outcome, cause) in [
        (send(with_a()).await, "requires a `fingerprint`"),
        (
            send(with_all().fingerprint_extra("a", Some(1))).await,
            "two extras named `a`",
        ),
        (
            send(with_all().fingerprint_extra("b", Some(Broken))).await,
            "extra `b`",
        ),
        (locks.scope(broken(1)).await, "failed to serialize"),
    ] {
        let error = outcome.unwrap_err();
        // The attribute blames the request's value, as it does for a key.
        let is_of_value = cause == "failed to serialize";
        assert_eq!(
            matches!(error, LockError::Misuse { .. }),
            !is_of_value,
            "{error}"
        );
        assert_eq!(matches!(error, LockError::InvalidKey { .. }), is_of_value);
        assert!(error.to_string().contains(cause), "{error}");
    }
    assert_eq!(locks.result_ttl("invoice").await.unwrap(), None);
}

#[tokio::test]
async fn a_call_without_a_lock_computes_no_extra() {
    version!(
        optional(cents: u64, coupons: &[u8]),
        when = !coupons.is_empty(),
        fingerprint = "<cents>",
        fingerprint_extra(coupon = Some(coupons.first().unwrap()))
    );
    assert_eq!(optional(1, &[]).await.unwrap(), "optional");
}

#[tokio::test]
async fn a_named_field_that_serde_skips_leaves_the_fingerprint_as_it_was() {
    #[derive(Serialize)]
    struct Cents {
        cents: u64,
    }
    #[derive(Serialize)]
    struct Money {
        #[serde(skip_serializing_if = "is_usd")]
        currency: String,
        cents: u64,
    }
    fn is_usd(currency: &str) -> bool {
        currency == "USD"
    }
    version!(before(amount: Cents), fingerprint = (7, &amount));
    version!(after(amount: Money), fingerprint = (7, &amount));

    let money = |currency: &str| Money {
        currency: currency.to_owned(),
        cents: 1_000,
    };
    let test = async {
        before(Cents { cents: 1_000 }).await.unwrap();
        assert_eq!(after(money("USD")).await.unwrap(), "before");
        assert_refused(after(money("EUR")).await);
    };
    LockManager::memory().scope(test).await;
}

/// The changelog's edit for a fingerprint that only seemed to read its arguments.
#[tokio::test]
async fn ignoring_the_unread_arguments_keeps_the_hash_and_a_correction_does_not() {
    version!(
        kept(to: &str, cents: u64),
        fingerprint = "{to}:{cents}".to_string(),
        ignore(to, cents)
    );
    version!(
        corrected(to: &str, cents: u64),
        fingerprint = format!("{to}:{cents}")
    );

    let locks = LockManager::memory();
    // This is the text that every release has hashed for that expression.
    send(request(&locks).fingerprint("s12:{to}:{cents}"))
        .await
        .unwrap();
    assert_eq!(locks.scope(kept("ACME", 100)).await.unwrap(), "builder");
    assert_refused(locks.scope(corrected("ACME", 100)).await);
}
