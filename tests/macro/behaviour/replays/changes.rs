//! Which changes of a service fail its replay test.

use std::time::Duration;

use lockruntime::{LockError, distributed_lock};
use serde::{Deserialize, Serialize};

use super::{IN_CI, LOCALLY, RECORDING, assert_fails, call_bank, file, read_file, replay};

#[derive(Serialize)]
struct Money {
    cents: u64,
}

#[derive(Serialize, Deserialize)]
struct Receipt {
    number: u64,
    note: Option<String>,
}

const MONEY: Money = Money { cents: 1_000 };

fn receipt() -> Receipt {
    let note = Some("São João ".to_owned());
    Receipt { number: 7, note }
}

#[distributed_lock(key = "invoice:<id>", once = "forever", on_interrupted = "run", fingerprint = (user, &amount))]
async fn charge<R: Serialize + for<'a> Deserialize<'a>>(
    user: u64,
    id: u64,
    amount: impl Serialize,
) -> Result<R, LockError> {
    call_bank()
}

/// Checks the sample, as if `charge` had these types.
async fn check<R: Serialize + for<'a> Deserialize<'a>>(amount: impl Serialize, value: R) {
    let sample = async || charge::<R>(5, 123, &amount).await.unwrap();
    replay(value).check(sample).await;
}

struct Request {
    user: u64,
    id: u64,
    amount: Money,
    currency: &'static str,
}

fn request(currency: &'static str) -> Request {
    Request {
        user: 5,
        id: 123,
        amount: MONEY,
        currency,
    }
}

/// Defines another version of `charge`, in a module of its own.
macro_rules! version {
    ($module:ident::$name:ident($request:ident), $($arguments:tt)*) => {
        mod $module {
            use super::*;

            #[distributed_lock(once = "forever", on_interrupted = "run", $($arguments)*)]
            pub(super) async fn $name($request: Request) -> Result<Receipt, LockError> {
                call_bank()
            }
        }
    };
}

version!(
    moved::charge(it),
    key = "invoice:<it.id>",
    fingerprint = (it.user, &it.amount)
);
version!(
    new_key::charge(it),
    key = "bill:<it.id>",
    fingerprint = (it.user, &it.amount)
);
version!(
    renamed::pay(it),
    key = "invoice:<it.id>",
    fingerprint = (it.user, &it.amount)
);
version!(
    keeps_name::pay(it),
    key = "invoice:<it.id>",
    fingerprint = (it.user, &it.amount),
    result_name = "charge"
);
version!(
    no_fingerprint::charge(it),
    key = "invoice:<it.id>",
    fingerprint = false
);
version!(
    with_extra::charge(it),
    key = "invoice:<it.id>",
    fingerprint = (it.user, &it.amount),
    fingerprint_extra(currency = (it.currency != "USD").then_some(it.currency))
);
version!(
    other_extra::charge(it),
    key = "invoice:<it.id>",
    fingerprint = (it.user, &it.amount),
    fingerprint_extra(code = Some(it.currency))
);

async fn check_version(function: impl AsyncFn(Request) -> Result<Receipt, LockError>) {
    replay(receipt())
        .check(async || function(request("USD")).await)
        .await;
}

staged! { fn a_changed_type_in_the_fingerprint_fails():
    RECORDING => { check(MONEY, receipt()).await }
    // Recording excuses nothing.
    RECORDING => {
        #[derive(Serialize)]
        struct WithCurrency { cents: u64, #[serde(default)] currency: &'static str }
        #[derive(Serialize)]
        struct Optional { cents: Option<u64> }
        /// `Decimal` serializes as a string.
        #[derive(Serialize)]
        struct Decimal { cents: &'static str }
        #[derive(Serialize)]
        struct Renamed { minor: u64 }

        let recorded = read_file();
        let to = |now| [r#"from (5, {"cents": 1000}) to"#, now, "`OtherRequest`", "`fingerprint_extra`"];
        let currency = WithCurrency { cents: 1_000, currency: "USD" };
        assert_fails(check(currency, receipt()), &to(r#""currency": "USD""#)).await;
        assert_fails(check(Optional { cents: Some(1_000) }, receipt()), &to("Some(1000)")).await;
        assert_fails(check(Decimal { cents: "1000" }, receipt()), &to(r#""1000""#)).await;
        assert_fails(check(Renamed { minor: 1_000 }, receipt()), &to(r#""minor""#)).await;
        assert_fails(check_version(no_fingerprint::charge), &["the fingerprint is gone"]).await;
        assert_eq!(read_file(), recorded);
    }
}

staged! { fn a_value_that_does_not_read_back_the_same_fails():
    RECORDING => { check(MONEY, receipt()).await }
    LOCALLY => {
        #[derive(Default, Serialize, Deserialize)]
        struct Required { number: u64, note: Option<String>, tax: u64 }
        #[derive(Serialize, Deserialize)]
        enum Outcome { Paid(Receipt) }
        #[derive(Default, Serialize, Deserialize)]
        struct Renamed { number: u64, memo: Option<String> }

        let unreadable = |cause| ["`NoResult`", cause, "`#[serde(default)]`"];
        assert_fails(check(MONEY, Required::default()), &unreadable("missing field `tax`")).await;
        assert_fails(check(MONEY, Outcome::Paid(receipt())), &unreadable("unknown variant")).await;
        let accepted = r#"reads as: {"number":7,"memo":null}"#;
        let lost = [r#"at "/note" is lost"#, "`#[serde(rename)]`", accepted];
        assert_fails(check(MONEY, Renamed::default()), &lost).await;

        std::fs::write(file(), read_file() + accepted).unwrap();
        check(MONEY, Renamed::default()).await;
    }
}

staged! { fn a_changed_key_or_name_fails():
    RECORDING => { check(MONEY, receipt()).await }
    LOCALLY => {
        let key = [r#"from "invoice:123" to "bill:123""#, "run the function again", "key_changes"];
        assert_fails(check_version(new_key::charge), &key).await;
        assert_fails(check_version(renamed::pay), &["`NoResult`", r#"`result_name = "charge"`"#]).await;
    }
}

struct Billing;
struct Invoices;

impl Billing {
    #[distributed_lock(key = "invoice", once = "1h", on_interrupted = "run")]
    async fn charge(&self) -> Result<u8, LockError> {
        call_bank()
    }
}

impl Invoices {
    #[distributed_lock(key = "invoice", once = "1h", on_interrupted = "run")]
    async fn charge(&self) -> Result<u8, LockError> {
        call_bank()
    }

    #[distributed_lock(
        key = "invoice",
        once = "1h",
        on_interrupted = "run",
        result_name = "Billing::charge"
    )]
    async fn pay(&self) -> Result<u8, LockError> {
        call_bank()
    }
}

staged! { fn a_renamed_type_needs_its_former_name():
    RECORDING => { replay(1).check(async || Billing.charge().await).await }
    IN_CI => {
        assert_fails(replay(1).check(async || Invoices.charge().await), &["Type::charge"]).await;
        replay(1).check(async || Invoices.pay().await).await;
    }
}

staged! { fn a_change_that_stores_the_same_passes():
    RECORDING => { check(MONEY, receipt()).await }
    IN_CI => {
        #[derive(Serialize)]
        struct Amount { #[serde(rename = "cents")] minor: u128 }
        #[derive(Serialize, Deserialize)]
        struct Renamed { number: u64, #[serde(rename = "note")] memo: Option<String> }

        check_version(moved::charge).await;
        check_version(keeps_name::pay).await;
        check_version(with_extra::charge).await;
        check(Amount { minor: 1_000 }, Renamed { number: 8, memo: Some("other".into()) }).await;
    }
}

#[derive(Serialize, Deserialize)]
struct WithTax {
    #[serde(flatten)]
    receipt: Receipt,
    #[serde(default)]
    tax: Option<u64>,
}

async fn check_with_tax() {
    check(
        MONEY,
        WithTax {
            receipt: receipt(),
            tax: Some(200),
        },
    )
    .await;
}

staged! { fn a_new_field_with_a_default_passes_and_ci_wants_it_recorded():
    RECORDING => { check(MONEY, receipt()).await }
    LOCALLY => { check_with_tax().await }
    IN_CI => { assert_fails(check_with_tax(), &["a new form", "LOCK_RECORD=1"]).await }
    RECORDING => {
        let before = read_file();
        check_with_tax().await;
        check_with_tax().await;
        assert!(read_file().starts_with(&before));
        assert_eq!(read_file().matches("key: ").count(), 2);
    }
    IN_CI => {
        check_with_tax().await;
        assert_fails(check(MONEY, receipt()), &["line 14", r#"200 at "/tax" is lost"#]).await;
    }
}

staged! { fn a_changed_extra_fails():
    RECORDING => { replay(receipt()).check(async || with_extra::charge(request("EUR")).await).await }
    LOCALLY => {
        let test = replay(receipt());
        let renamed = test.check(async || other_extra::charge(request("EUR")).await);
        assert_fails(renamed, &[r#"from {"currency": "EUR"} to {"code": "EUR"}"#]).await;
        let removed = test.check(async || moved::charge(request("EUR")).await);
        assert_fails(removed, &["extras have changed"]).await;
    }
}

staged! { fn an_extra_that_is_some_for_an_old_request_fails():
    RECORDING => { check(MONEY, receipt()).await }
    LOCALLY => { assert_fails(check_version(other_extra::charge), &["must be `None`"]).await }
}

staged! { fn refuses_only_passes_if_the_fingerprint_refuses():
    RECORDING => {
        let test = replay(receipt());
        let in_euros = async || with_extra::charge(request("EUR")).await;
        assert_fails(test.refuses(in_euros), &["nothing is recorded"]).await;
        check_version(no_fingerprint::charge).await;
        assert_fails(test.refuses(in_euros), &["no recorded result has a fingerprint"]).await;
        test.check(async || with_extra::charge(request("USD")).await).await;
        test.refuses(in_euros).await;

        let ignored = test.refuses(async || moved::charge(request("EUR")).await);
        assert_fails(ignored, &["gets the result", "`fingerprint_extra`"]).await;
        let other_key = test.refuses(async || charge::<Receipt>(6, 124, MONEY).await);
        assert_fails(other_key, &["so it would run"]).await;
        let other_name = test.refuses(async || renamed::pay(request("EUR")).await);
        assert_fails(other_name, &["result_name"]).await;
        let own_assertion = test.refuses(async || drop(in_euros().await.unwrap()));
        assert_fails(own_assertion, &["called `Result::unwrap()`"]).await;
    }
}

staged! { fn refuses_fails_without_check():
    RECORDING => { check(MONEY, receipt()).await }
    LOCALLY => {
        let in_euros = async || with_extra::charge(request("EUR")).await;
        assert_fails(async { replay(receipt()).refuses(in_euros).await }, &["`refuses` alone"]).await;

        let test = replay(receipt());
        test.refuses(in_euros).await;
        test.check(async || moved::charge(request("USD")).await).await;
    }
}

async fn check_ttl(hours: u64) {
    #[distributed_lock(key = "invoice", once = Duration::from_hours(hours), on_interrupted = "run", ignore(hours))]
    async fn charge(hours: u64) -> Result<u8, LockError> {
        call_bank()
    }
    replay(1).check(async || charge(hours).await).await;
}

staged! { fn a_shorter_ttl_fails_and_ci_wants_a_longer_one_recorded():
    RECORDING => {
        check_ttl(24).await;
        assert_fails(check_ttl(1), &["from 1day to 1h", "run the function again", "line `ttl`"]).await;
    }
    IN_CI => {
        check_ttl(24).await;
        assert_fails(check_ttl(48), &["a new form"]).await;
        std::fs::write(file(), read_file().replace("ttl: 1day\n", "")).unwrap();
        check_ttl(1).await;
    }
    // A file without the line gains it.
    RECORDING => {
        check_ttl(3_653 * 24).await;
        check_ttl(3_653 * 24).await;
        assert_eq!(read_file().matches("ttl: ").count(), 1);
        assert_fails(check_ttl(3_653 * 24 - 1), &["the TTL has dropped"]).await;
    }
}

staged! { fn the_file_reads_the_same_however_it_is_saved():
    RECORDING => {
        check(MONEY, receipt()).await;
        let text = read_file();
        let (_, form) = text.split_once("\n\n").unwrap();
        for saved in [
            text.replace('\n', "\r\n"),
            text.replace('\n', "\r"),
            format!("\u{FEFF}{form}"),
            text.replace('\n', " \t\n  "),
            text.replace("\n\n", "\n"),
            format!("\u{FEFF}{}", text.trim_end().replace('\n', "\r\n")),
        ] {
            std::fs::write(file(), &saved).unwrap();
            check(MONEY, receipt()).await;
            assert_eq!(read_file(), saved, "this form is recorded");
            assert_fails(check(1_000, receipt()), &["the fingerprint has changed"]).await;
        }
        check_with_tax().await;
        assert!(!read_file().replace("\r\n", "").contains('\n'));
    }
    IN_CI => { check_with_tax().await }
}

staged! { fn a_damaged_file_fails():
    RECORDING => {
        check(MONEY, receipt()).await;
        let text = read_file();
        let utf_16 = format!("\u{FEFF}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let damages: [(Vec<u8>, _); 6] = [
            (text.replace("fingerprint: ", "# ").into(), "line 4 has no line `fingerprint`"),
            (text.replace("\"}", "").into(), "invalid `value`"),
            (text.replace("key: ", "<<<<<<< HEAD\nkey: ").into(), "line 4 is unexpected"),
            ((text.clone() + "value: 1").into(), "line 13, the value can't be read"),
            ((text.clone() + "read as: 1").into(), "unknown line `read as`"),
            (utf_16, "UTF-8"),
        ];
        for (damaged, cause) in damages {
            std::fs::write(file(), damaged).unwrap();
            assert_fails(check(MONEY, receipt()), &["charge.txt", cause]).await;
        }
    }
}
