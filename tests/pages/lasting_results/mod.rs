//! The page "Results that last", with the earlier versions of its service.

mod bank;
mod code;
mod erasure;
mod recorded;
mod refunds;
mod replay;

use std::assert_matches;
use std::sync::atomic::Ordering::SeqCst;

use lockruntime::{LockError, OnInterrupted, distributed_lock};
use serde::Serialize;
use serde_json::{Value, json};
use tests::page::Page;
use tests::{RedisServer, timing};

use crate::recording::record;
use crate::{DAY, on_redis_and_postgres};
use bank::{Bank, PayError, User};
use code::{Currency, Money, charge, pay};
use erasure::erase_email;
use recorded::pay_or_restore;
use refunds::{Payment, pay_round, refund};

const USD: Money = Money {
    cents: 1_000,
    currency: Currency::Usd,
};
const EUR: Money = Money {
    currency: Currency::Eur,
    ..USD
};

fn user(id: u64) -> User {
    let email = format!("user{id}@example.com");
    User { id, email }
}

/// What the fingerprint of `charge` has when user 1 pays `USD`.
const REQUEST: (u64, u64, Currency) = (1, USD.cents, USD.currency);
/// The same request, from when the fingerprint had the whole `Money`.
const OLD_REQUEST: (u64, Cents) = (1, Cents { cents: USD.cents });

/// An earlier version of `charge`, for user 1, with the fingerprint and the receipt of its time.
#[distributed_lock(
    key = "invoice:<id>",
    once = "forever",
    on_interrupted = "run",
    fingerprint = &request,
    ignore(bank, receipt),
    result_name = "charge"
)]
async fn charge_earlier(
    bank: &Bank,
    id: u64,
    request: impl Serialize,
    mut receipt: Value,
) -> Result<Value, PayError> {
    let number = bank.book(format!("charge {id}")).await?;
    let fields = receipt.as_object_mut().unwrap();
    fields.insert("number".to_owned(), number.into());
    fields.insert("email".to_owned(), user(1).email.into());
    Ok(receipt)
}

#[derive(Serialize)]
struct Cents {
    cents: u64,
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(outcome: Result<T, PayError>) {
    let is_refused = matches!(outcome, Err(PayError::Lock(LockError::OtherRequest { .. })));
    assert!(is_refused, "{outcome:?}");
}

#[test]
fn the_code_of_lasting_results_is_tested() {
    Page::read("lockruntime/src/docs/guide/lasting_results.md")
        .file("tests/pages/lasting_results/code.rs")
        .file("tests/pages/lasting_results/recorded.rs")
        .file("tests/pages/lasting_results/erasure.rs")
        .assert_same();
    Page::read("examples/recipes/repair.md")
        .file("tests/pages/lasting_results/code.rs")
        .assert_same();
    Page::read("examples/recipes/refund_rounds.md")
        .file("tests/pages/lasting_results/refunds.rs")
        .assert_same();
}

#[tokio::test]
async fn the_later_coupon_keeps_earlier_receipts_and_refuses_other_requests() {
    let locks = lockruntime::LockManager::memory();
    let bank = &Bank::default();
    let retries = async {
        let before_coupons = json!({ "amount": USD });
        charge_earlier(bank, 1, REQUEST, before_coupons)
            .await
            .unwrap();
        let edited = User {
            email: "new@example.com".to_owned(),
            ..user(1)
        };
        let receipt = charge(bank, &edited, 1, USD, None).await.unwrap();
        assert_eq!((receipt.number, receipt.coupon), (1, None));
        assert_refused(charge(bank, &user(1), 1, USD, Some("XMAS")).await);
        assert_refused(charge(bank, &user(1), 1, EUR, None).await);
        assert_refused(charge(bank, &user(2), 1, USD, None).await);

        let declined = charge(bank, &user(1), 2, Money { cents: 0, ..USD }, None).await;
        assert!(matches!(declined, Err(PayError::Declined)));
        charge(bank, &user(1), 2, USD, None).await.unwrap();
    };
    locks.scope(retries).await;
    assert_eq!(bank.bookings(), ["charge 1", "charge 2"]);
}

#[tokio::test]
async fn the_repair_serves_every_group_and_refuses_another_amount_currency_or_user() {
    on_redis_and_postgres(async |_, locks| {
        let bank = &Bank::default();
        let anna = &user(1);
        let retries = async {
            let old_receipt = || json!({ "cents": 1_000 });
            charge_earlier(bank, 1, OLD_REQUEST, old_receipt())
                .await
                .unwrap();
            charge_earlier(bank, 2, REQUEST, old_receipt())
                .await
                .unwrap();
            charge(bank, anna, 3, USD, None).await.unwrap();
            let in_euros = charge(bank, anna, 4, EUR, Some("XMAS")).await.unwrap();
            // Without the repair, each earlier group has its own error.
            assert_refused(charge(bank, anna, 1, USD, None).await);
            let unreadable = charge(bank, anna, 2, USD, None).await;
            assert!(matches!(
                unreadable,
                Err(PayError::Lock(LockError::NoResult { .. }))
            ));

            for id in 1..=3 {
                let receipt = pay(locks, bank, anna, id, USD, None).await.unwrap();
                assert_eq!((receipt.number, receipt.amount), (id, USD));
                assert_eq!(receipt.email.as_ref(), Some(&anna.email));
                let less = Money { cents: 999, ..USD };
                assert_refused(pay(locks, bank, anna, id, less, None).await);
                assert_refused(pay(locks, bank, anna, id, EUR, None).await);
                assert_refused(pay(locks, bank, anna, id, USD, Some("XMAS")).await);
                assert_refused(pay(locks, bank, &user(2), id, USD, None).await);
            }
            let retry = pay(locks, bank, anna, 4, EUR, Some("XMAS")).await;
            assert_eq!(retry.unwrap(), in_euros);
            assert_refused(pay(locks, bank, anna, 4, USD, None).await);
        };
        locks.scope(retries).await;
        assert_eq!(bank.bookings().len(), 4);
    })
    .await;
}

#[tokio::test]
async fn the_repair_serves_no_result_that_lacks_a_fingerprint_or_has_another_function() {
    #[distributed_lock(
        key = "invoice:<id>",
        once = "1h",
        on_interrupted = "run",
        result_name = "charge"
    )]
    async fn without_fingerprint(id: u64) -> Result<Value, LockError> {
        Ok(json!({ "number": 7 }))
    }

    let locks = &lockruntime::LockManager::memory();
    let bank = &Bank::default();
    locks.scope(without_fingerprint(1)).await.unwrap();
    let text = lockruntime::fingerprint(&REQUEST).unwrap();
    let nameless = locks.lock("invoice:2").once(DAY).fingerprint(&text);
    let nameless = nameless.on_interrupted(OnInterrupted::Run);
    let stored = nameless.run(async || Ok::<_, ()>(json!({ "number": 7 })));
    stored.await.unwrap().unwrap();
    for id in [1, 2] {
        let outcome = locks.scope(pay(locks, bank, &user(1), id, USD, None)).await;
        assert!(matches!(
            outcome,
            Err(PayError::Lock(LockError::NoResult { .. }))
        ));
    }
}

#[tokio::test]
async fn a_recorded_receipt_only_goes_to_its_owner_for_its_own_amount() {
    on_redis_and_postgres(async |url, locks| {
        let bank = &Bank::default();
        let anna = &user(1);
        let file = "id\treceipt\n".to_owned()
            + &format!(
                "1\t{}\n",
                json!({ "payer": 1, "number": 7, "amount": USD, "email": anna.email })
            )
            + &format!("2\t{}\n", json!({ "number": 8, "amount": USD }));
        let output = record(url, "invoice:<id>", file, &["--value=receipt", "--write"]);
        assert_eq!(output.code, 0, "{output:?}");
        let pay = async |payer, id, amount, coupon| {
            let payer = user(payer);
            let retry = pay_or_restore(locks, bank, &payer, id, amount, coupon);
            locks.scope(retry).await
        };
        for email in [Some(anna.email.clone()), None] {
            let receipt = pay(1, 1, USD, None).await.unwrap();
            assert_eq!((receipt.number, receipt.email), (7, email));
            for refused in [
                pay(2, 1, USD, None).await,
                pay(1, 1, EUR, None).await,
                pay(1, 1, Money { cents: 5, ..USD }, None).await,
                pay(1, 1, USD, Some("XMAS")).await,
                pay(1, 2, USD, None).await,
            ] {
                assert_matches!(refused, Err(PayError::Lock(LockError::NoResult { .. })));
            }
            assert!(erase_email(locks, 1).await.unwrap());
        }
        assert!(bank.bookings().is_empty());
    })
    .await;
}

#[tokio::test]
async fn erasure_works_on_each_form_of_receipt_and_waits_for_an_unknown_outcome() {
    let locks = &lockruntime::LockManager::memory();
    let bank = &Bank::default();
    let anna = &user(1);
    let erasure = async {
        charge_earlier(bank, 1, OLD_REQUEST, json!({ "cents": 1_000 }))
            .await
            .unwrap();
        charge(bank, anna, 2, USD, None).await.unwrap();
        for id in [1, 2] {
            assert!(erase_email(locks, id).await.unwrap());
            let receipt = pay(locks, bank, anna, id, USD, None).await.unwrap();
            assert_eq!((receipt.number, receipt.email), (id, None));
        }
        bank.times_out.store(true, SeqCst);
        charge(bank, anna, 3, USD, None).await.unwrap_err();
        assert!(!erase_email(locks, 3).await.unwrap());
        assert!(!refunds::erase_email(locks, 3).await.unwrap());
    };
    locks.scope(erasure).await;
    assert_eq!(bank.bookings().len(), 3);
}

#[tokio::test]
async fn an_old_receipt_is_served_and_refunded_and_erasure_covers_each_round() {
    let locks = &lockruntime::LockManager::memory();
    let bank = &Bank::default();
    let anna = &user(1);
    let [first, second] = [0, 1].map(|round| Payment { invoice: 7, round });
    let pay = async |id, coupon| pay_round(locks, bank, anna, id, USD, coupon).await;
    let story = async {
        charge_earlier(bank, 7, OLD_REQUEST, json!({ "cents": 1_000 }))
            .await
            .unwrap();
        refund(locks, bank, first).await.unwrap();
        pay(second, Some("XMAS")).await.unwrap();
        assert_refused(pay(second, None).await);

        assert!(refunds::erase_email(locks, 7).await.unwrap());
        for (id, coupon, number) in [(first, None, 1), (second, Some("XMAS"), 3)] {
            let receipt = pay(id, coupon).await.unwrap();
            assert_eq!((receipt.number, receipt.email), (number, None));
        }
    };
    locks.scope(story).await;
    assert_eq!(bank.bookings(), ["charge 7", "refund 1", "charge 7/1"]);
}

#[tokio::test]
async fn erasure_fails_on_a_receipt_of_an_unknown_shape() {
    let email = user(1).email;
    for receipt in [json!([201, { "email": email }]), json!({ "mail": email })] {
        let locks = lockruntime::LockManager::memory();
        let once = locks.lock("invoice:1").once(DAY);
        let once = once.on_interrupted(OnInterrupted::Run);
        once.run(async || Ok::<_, ()>(receipt))
            .await
            .unwrap()
            .unwrap();
        let erased = erase_email(&locks, 1).await;
        assert!(
            matches!(erased, Err(PayError::UnknownReceipt)),
            "{erased:?}"
        );
        let erased = refunds::erase_email(&locks, 1).await;
        assert_matches!(erased, Err(PayError::UnknownReceipt));
    }
}

#[tokio::test]
async fn an_erased_value_leaves_the_append_only_file_with_its_rewrite() {
    let server = RedisServer::start_durable();
    let locks = &server.manager();
    let raw = server.raw();
    let is_on_disk = || {
        let config: Vec<String> = raw.run(&["CONFIG", "GET", "dir"]);
        let grep = ["-rqa", "user1@example.com", &config[1]];
        let status = std::process::Command::new("grep").args(grep).status();
        status.unwrap().success()
    };
    // A compressed value would hide from the search.
    raw.run::<()>(&["CONFIG", "SET", "rdbcompression", "no"]);
    let bank = Bank::default();
    locks
        .scope(charge(&bank, &user(1), 1, USD, None))
        .await
        .unwrap();
    assert!(erase_email(locks, 1).await.unwrap());
    timing::block_until("the file has the old value", timing::timeout(), is_on_disk);
    raw.run::<()>(&["BGREWRITEAOF"]);
    timing::block_until("the old value is gone", timing::timeout(), || !is_on_disk());
}

#[tokio::test]
async fn retries_of_a_refund_and_of_both_payments_move_no_money() {
    on_redis_and_postgres(async |_, locks| {
        let bank = &Bank::default();
        let anna = &user(1);
        let [first, second, third] = [0, 1, 2].map(|round| Payment { invoice: 7, round });
        let pay =
            async |id| Ok::<_, PayError>(pay_round(locks, bank, anna, id, USD, None).await?.number);
        let story = async {
            let unpaid = refund(locks, bank, first).await;
            assert!(matches!(unpaid, Err(PayError::NoReceipt)));
            // This was paid before there were rounds.
            charge(bank, anna, 7, USD, None).await.unwrap();
            assert!(matches!(pay(second).await, Err(PayError::NotRefunded)));

            for _ in 0..3 {
                let refunds = tokio::join!(refund(locks, bank, first), refund(locks, bank, first));
                assert_eq!((refunds.0.unwrap(), refunds.1.unwrap()), (2, 2));
                assert_eq!(pay(first).await.unwrap(), 1);
                let payments = tokio::join!(pay(second), pay(second));
                assert_eq!((payments.0.unwrap(), payments.1.unwrap()), (3, 3));
            }

            // A refund whose outcome is unknown is neither repeated, nor opens the next round.
            bank.times_out.store(true, SeqCst);
            refund(locks, bank, second).await.unwrap_err();
            let retry = refund(locks, bank, second).await;
            assert!(matches!(
                retry,
                Err(PayError::Lock(LockError::Interrupted { .. }))
            ));
            assert!(matches!(pay(third).await, Err(PayError::NotRefunded)));
        };
        locks.scope(story).await;
        assert_eq!(
            bank.bookings(),
            ["charge 7", "refund 1", "charge 7/1", "refund 3"]
        );
    })
    .await;
}
