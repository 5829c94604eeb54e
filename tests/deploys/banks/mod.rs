//! The payment of `guide/payments.md` in one process, at banks with other abilities.

mod with_key;
mod with_lookup;
pub(super) mod with_recorded;

use std::time::Duration;

use examples::{Behavior, FakeBank};
use lockruntime::{LockError, LockManager};
use tests::timing;

use crate::bank::{Bank, Receipt};
use crate::payments::PayError;

fn is_refused_by_the_mark(outcome: &Result<Receipt, PayError>) -> bool {
    let Err(PayError::Lock(LockError::OtherRequest { interrupted, .. })) = outcome else {
        return false;
    };
    *interrupted
}

#[tokio::test]
async fn with_an_idempotency_key_a_retry_gets_the_receipt_for_its_own_amount_only() {
    use with_key::pay;

    let fake = FakeBank::start("127.0.0.1:0", Duration::ZERO)
        .await
        .unwrap();
    let bank = with_key::Bank::new(fake.url());
    let locks = LockManager::memory();
    fake.plan(Behavior::ChargeLate);
    let first = locks.scope(pay(&bank, 42, 990)).await;
    assert!(matches!(first, Err(PayError::Unknown(_))));
    timing::until("it charges", timing::timeout(), || {
        !fake.charges_of(42).is_empty()
    })
    .await;

    let other = locks.scope(pay(&bank, 42, 5)).await;
    assert!(is_refused_by_the_mark(&other), "{other:?}");
    assert_eq!(locks.scope(pay(&bank, 42, 990)).await.unwrap().number, 1);
    assert_eq!(fake.charges_of(42).len(), 1);
}

#[tokio::test]
async fn with_a_lookup_a_retry_finds_a_charge_and_never_sends_another() {
    use with_lookup::pay;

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
    assert!(is_refused_by_the_mark(&other), "{other:?}");
    assert_eq!(locks.scope(pay(&bank, 42, 990)).await.unwrap().number, 1);
    assert_eq!(fake.charges_of(42).len(), 1);
}

#[tokio::test]
async fn a_receipt_without_a_fingerprint_is_only_returned_for_its_own_amount() {
    #[lockruntime::distributed_lock(
        key = "boleto:42",
        once = "forever",
        on_interrupted = "run",
        result_name = "charge_once"
    )]
    async fn charge_once() -> Result<Receipt, PayError> {
        Ok(Receipt {
            number: 1,
            cents: 990,
        })
    }

    let fake = FakeBank::start("127.0.0.1:0", Duration::ZERO)
        .await
        .unwrap();
    let bank = Bank::new(fake.url(), timing::timeout()).unwrap();
    let locks = LockManager::memory();
    locks.scope(charge_once()).await.unwrap();
    let pay = |cents| locks.scope(with_recorded::pay(&bank, 42, cents));
    assert!(matches!(
        pay(5).await,
        Err(with_recorded::PayError::OtherAmount)
    ));
    assert_eq!(pay(990).await.unwrap().number, 1);
    assert!(fake.charges_of(42).is_empty());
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

    let bank = Bank::new(url, timing::timeout()).unwrap();
    assert!(bank.charge(42, 990).await.is_err());
    assert!(fake.charges_of(42).is_empty());
}
