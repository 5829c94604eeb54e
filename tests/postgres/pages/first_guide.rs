//! The first guide's code in one process. `deploys/boletos.rs` runs it as a service.

#![expect(
    dead_code,
    unreachable_pub,
    reason = "the files are those of the guide"
)]

use std::time::Duration;

use examples::{Behavior, FakeBank};
use lockruntime::LockManager;
use tests::timing;

const PAGES: &str = concat!(
    include_str!("../../../lockruntime/src/docs/guide/payments.md"),
    include_str!("../../../lockruntime/src/docs/guide/outcomes.md"),
);

/// Declares a module with one version of the guide's `bank.rs` and `payments.rs`.
macro_rules! version {
    ($module:ident, $bank:literal, $payments:literal) => {
        mod $module {
            pub(super) mod bank {
                include!(concat!(env!("OUT_DIR"), "/boletos_", $bank, ".rs"));
            }
            pub(super) mod payments {
                include!(concat!(env!("OUT_DIR"), "/boletos_", $payments, ".rs"));
            }
        }
    };
}

version!(tested, "bank", "tested");
version!(with_key, "bank_with_key", "with_key");
version!(with_lookup, "bank", "with_lookup");

#[test]
fn the_example_is_the_service_of_the_page() {
    let example = [
        include_str!("../../../examples/boletos/actix_main.rs"),
        include_str!("../../../examples/boletos/actix_routes.rs"),
        include_str!("../../../examples/boletos/axum_main.rs"),
        include_str!("../../../examples/boletos/axum_routes.rs"),
        include_str!("../../../examples/boletos/bank.rs"),
        include_str!("../../../examples/boletos/payments.rs"),
        include_str!("../../../examples/boletos/reconcile.rs"),
    ]
    .concat();
    let is_only_in_example = |line: &str| {
        line == "mod reconcile;"
            || ["//!", "#![", "#[path"]
                .iter()
                .any(|start| line.starts_with(start))
    };
    let page: Vec<_> = PAGES.lines().map(str::trim).collect();
    for line in example.lines().filter(|line| !is_only_in_example(line)) {
        assert!(page.contains(&line.trim()), "the page lacks: {line}");
    }
}

#[tokio::test]
async fn with_an_idempotency_key_a_retry_gets_the_receipt_for_its_own_amount_only() {
    use with_key::bank::Bank;
    use with_key::payments::{PayError, pay};

    let fake = FakeBank::start("127.0.0.1:0", Duration::ZERO)
        .await
        .unwrap();
    let bank = Bank::new(fake.url(), timing::timeout()).unwrap();
    let locks = LockManager::memory();
    fake.plan(Behavior::ChargeLate);
    let first = locks.scope(pay(&bank, 42, 990)).await;
    assert!(matches!(first, Err(PayError::Unknown(_))));
    timing::until("it charges", timing::timeout(), || {
        !fake.charges_of(42).is_empty()
    })
    .await;

    let other = locks.scope(pay(&bank, 42, 5)).await;
    assert!(matches!(other, Err(PayError::OtherAmount)));
    assert_eq!(locks.scope(pay(&bank, 42, 990)).await.unwrap().number, 1);
    assert_eq!(fake.charges_of(42).len(), 1);
}

#[tokio::test]
async fn with_a_lookup_a_retry_finds_a_charge_and_never_sends_another() {
    use with_lookup::bank::Bank;
    use with_lookup::payments::{PayError, pay};

    let fake = FakeBank::start("127.0.0.1:0", Duration::ZERO)
        .await
        .unwrap();
    let bank = Bank::new(fake.url(), timing::timeout()).unwrap();
    let locks = LockManager::memory();
    fake.plan(Behavior::Fail);
    for _ in 0..3 {
        let unknown = locks.scope(pay(&bank, 42, 990)).await;
        assert!(matches!(unknown, Err(PayError::Unknown(_))));
    }
    assert!(fake.charges_of(42).is_empty());

    // The first request arrives after all.
    bank.charge(42, 990).await.unwrap();
    let other = locks.scope(pay(&bank, 42, 5)).await;
    assert!(matches!(other, Err(PayError::OtherAmount)));
    assert_eq!(locks.scope(pay(&bank, 42, 990)).await.unwrap().number, 1);
    assert_eq!(fake.charges_of(42).len(), 1);
}

/// With a wrong id, the job would miss the charge, or record another payment's receipt.
#[tokio::test]
async fn the_job_decodes_any_text_id_from_its_key_or_fails() {
    mod job {
        use super::tested::bank::BankError;
        use percent_encoding::percent_decode_str;

        include!(concat!(env!("OUT_DIR"), "/boletos_decode_id.rs"));

        pub(super) fn decode(key: &str) -> Option<String> {
            decode_id(key).ok()
        }
    }

    let long = "7".repeat(600);
    for id in [
        "42",
        "INV-2026:0042",
        "50%",
        "%3A",
        "%~",
        "boleto:1",
        "{é}\n",
        &long,
    ] {
        let locks = LockManager::memory();
        let key = lockruntime::key!("boleto:<id>");
        let times_out = locks.lock(&key).once(timing::timeout()).run(async {
            lockruntime::start_effect();
            Err::<(), _>("no answer")
        });
        times_out.await.unwrap().unwrap_err();
        let entry = locks.list_interrupted("*").await.unwrap().keys.remove(0);
        assert_eq!(
            job::decode(&entry.key).as_deref(),
            (id != long).then_some(id)
        );
    }
    assert_eq!(job::decode("boleto:42:cancelled"), None);
}

#[tokio::test]
async fn a_redirect_is_an_unknown_outcome_and_no_second_charge() {
    let fake = FakeBank::start("127.0.0.1:0", Duration::ZERO)
        .await
        .unwrap();
    let redirect = axum::response::Redirect::temporary(&format!("{}/charges", fake.url()));
    let app = axum::Router::new().fallback(async move || redirect);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, app).into_future());

    let bank = tested::bank::Bank::new(url, timing::timeout()).unwrap();
    assert!(bank.charge(42, 990).await.is_err());
    assert!(fake.charges_of(42).is_empty());
}
