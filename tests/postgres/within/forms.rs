//! The kinds of functions that can have `within`. Each is spawned, so its future is `Send`.

use std::cell::Cell;
use std::fmt::Display;

use axum::Json;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use lockruntime::{LockError, distributed_lock};
use sqlx::{PgConnection, Postgres, Transaction};
use tests::meters;
use tests_postgres::book;

use super::lock_error;
use crate::bank::{Bank, Failure};

/// A service's own type around its transaction.
struct Unit {
    tx: Transaction<'static, Postgres>,
    calls: u32,
}

impl Unit {
    fn connection(&mut self) -> &mut PgConnection {
        &mut self.tx
    }

    async fn book(&mut self, key: &str) -> i64 {
        self.calls += 1;
        book(&mut self.tx, key).await.unwrap()
    }

    #[distributed_lock(key = "<key>", once = "1h", result_name = "pay", within = self.tx)]
    async fn method(&mut self, key: &str) -> Result<i64, Failure> {
        Ok(self.book(key).await)
    }

    #[distributed_lock(key = "<key>", within = self.connection(), or_else = |_| Err(Failure::Declined))]
    async fn borrows<'a>(
        &mut self,
        key: &'a str,
        (_, unshared): (u8, Cell<u8>),
    ) -> Result<&'a str, Failure> {
        self.book(key).await;
        unshared.set(1);
        Ok(key)
    }
}

#[distributed_lock(key = "<key>", once = "1h", result_name = "pay", within = unit.connection(), ignore(unit))]
async fn generic(unit: &mut Unit, key: impl Display + Send) -> Result<i64, Failure> {
    let key = key.to_string();
    Ok(unit.book(&key).await)
}

/// As the extractor of axum-sqlx-tx, which a layer commits.
struct Extracted<'a>(&'a mut PgConnection);

#[distributed_lock(key = "<key>", once = "1h", result_name = "pay", within = extracted.0, ignore(extracted))]
async fn owns(extracted: Extracted<'_>, key: String) -> Result<i64, Failure> {
    Ok(book(extracted.0, &key).await.unwrap())
}

#[async_trait::async_trait]
trait Payments {
    async fn pay(&mut self, key: &str) -> Result<i64, Failure>;
    async fn pay_in(tx: &mut PgConnection, key: String) -> Result<i64, Failure>;
    async fn pay_with(extracted: Extracted<'_>, key: &str) -> Result<i64, Failure>;
}

#[async_trait::async_trait]
impl Payments for Unit {
    #[distributed_lock(key = "<key>", once = "1h", result_name = "pay", within = self.tx)]
    async fn pay(&mut self, key: &str) -> Result<i64, Failure> {
        Ok(self.book(key).await)
    }

    #[distributed_lock(key = "<key>", once = "1h", result_name = "pay", within = tx)]
    async fn pay_in(tx: &mut PgConnection, key: String) -> Result<i64, Failure> {
        Ok(sqlx::query_scalar("SELECT 0::bigint")
            .fetch_one(tx)
            .await
            .unwrap())
    }

    #[distributed_lock(key = "<key>", once = "1h", result_name = "pay", within = extracted.0, ignore(extracted))]
    async fn pay_with(extracted: Extracted<'_>, key: &str) -> Result<i64, Failure> {
        Ok(book(extracted.0, key).await.unwrap())
    }
}

#[distributed_lock(key = "<key>", once = "1h", mode = "skip", within = tx)]
async fn job(tx: &mut PgConnection, key: &str) {
    book(tx, key).await.unwrap();
}

#[tokio::test]
async fn methods_generics_traits_and_jobs_work() {
    let bank = Bank::new();
    let (tx, key) = (bank.admin.begin().await.unwrap(), bank.key.clone());
    let calls = bank.without_storage().scope(async move {
        let mut unit = Unit { tx, calls: 0 };
        let receipt = unit.pay(&key).await.unwrap();
        let replays = [
            unit.method(&key).await,
            generic(&mut unit, &key).await,
            owns(Extracted(&mut unit.tx), key.clone()).await,
            Unit::pay_in(&mut unit.tx, key.clone()).await,
            Unit::pay_with(Extracted(&mut unit.tx), &key).await,
        ];
        assert_eq!(replays.map(Result::unwrap), [receipt; 5]);
        assert_eq!(unit.borrows(&key, (0, Cell::new(0))).await.unwrap(), key);
        for _ in 0..2 {
            job(&mut unit.tx, &format!("{key}-job")).await;
        }
        assert_eq!(unit.calls, 2);
        unit.tx.commit().await.unwrap();
    });
    tokio::spawn(calls).await.unwrap();
    let rows = format!("ledger WHERE payment LIKE '{}%'", bank.key);
    assert_eq!(bank.count(&rows).await, 3);
}

#[distributed_lock(key = "<id>", with(id = key.unwrap()), when = key.is_some(), once = "1h", fingerprint = amount, ignore(key), within = tx)]
async fn optional(tx: &mut PgConnection, key: Option<&str>, amount: u32) -> Result<i64, Failure> {
    Ok(book(tx, "optional").await.unwrap())
}

#[tokio::test]
async fn without_a_key_the_function_just_runs() {
    let bank = Bank::new();
    let mut tx = bank.admin.begin().await.unwrap();
    // these calls have no manager
    assert_ne!(
        optional(&mut tx, None, 1).await.unwrap(),
        optional(&mut tx, None, 1).await.unwrap()
    );
    let error = lock_error(optional(&mut tx, Some(&bank.key), 1).await);
    assert!(matches!(error, LockError::NotConfigured { .. }), "{error}");
    let locks = bank.without_storage();
    let mut call = async |amount| {
        locks
            .scope(optional(&mut tx, Some(&bank.key), amount))
            .await
    };
    assert_eq!(call(1).await.unwrap(), call(1).await.unwrap());
    assert!(matches!(
        lock_error(call(2).await),
        LockError::OtherRequest { .. }
    ));
}

#[distributed_lock(key = "<key>", once = "1h", within = tx, ignore(status))]
async fn with_json(
    tx: &mut PgConnection,
    key: &str,
    status: StatusCode,
) -> Result<(StatusCode, Json<i64>), LockError> {
    Ok((status, Json(book(tx, key).await.unwrap())))
}

#[distributed_lock(key = "<key>", once = "1h", within = tx, ignore(status))]
async fn opaque(
    tx: &mut PgConnection,
    key: &str,
    status: StatusCode,
) -> Result<impl IntoResponse + use<>, LockError> {
    Ok((status, book(tx, key).await.unwrap().to_string()))
}

#[distributed_lock(key = "<key>", once = "1h", within = tx, ignore(status))]
async fn bare(tx: &mut PgConnection, key: &str, status: StatusCode) -> impl IntoResponse + use<> {
    (status, book(tx, key).await.unwrap().to_string())
}

#[distributed_lock(key = "<key>", within = tx)]
async fn bare_without_once(tx: &mut PgConnection, key: &str) -> impl IntoResponse + use<> {
    StatusCode::ACCEPTED
}

#[tokio::test]
async fn a_response_is_replayed_unless_its_status_is_not_stored() {
    for kind in 0..3 {
        let bank = Bank::new();
        let call = async |status| {
            let (mut tx, key) = (bank.admin.begin().await.unwrap(), bank.key.clone());
            let response = tokio::spawn(bank.without_storage().scope(async move {
                let locked = bare_without_once(&mut tx, &key).await.into_response();
                assert_eq!(locked.status(), 202);
                let response = match kind {
                    0 => with_json(&mut tx, &key, status).await.into_response(),
                    1 => opaque(&mut tx, &key, status).await.into_response(),
                    _ => bare(&mut tx, &key, status).await.into_response(),
                };
                tx.commit().await.map(|()| response)
            }));
            let (head, body) = response.await.unwrap().unwrap().into_parts();
            (
                head.status,
                axum::body::to_bytes(body, 1_000).await.unwrap(),
            )
        };
        assert_eq!(call(StatusCode::BAD_GATEWAY).await.0, 502);
        let first = call(StatusCode::CREATED).await;
        assert_eq!(
            (first.0.as_u16(), &call(StatusCode::OK).await),
            (201, &first),
            "{kind}"
        );
        assert_eq!(bank.receipts().await.len(), 2);
    }
}

#[tokio::test]
async fn calls_are_counted_by_their_template() {
    #[distributed_lock(key = "counted-within:<key>", once = "1h", mode = "reject", within = tx)]
    async fn counted(tx: &mut PgConnection, key: &str) -> Result<(), Failure> {
        Ok(())
    }
    meters::count();
    let bank = Bank::new();
    let locks = bank.without_storage();
    let mut both = [
        bank.admin.begin().await.unwrap(),
        bank.admin.begin().await.unwrap(),
    ];
    for (which, succeeds) in [(0, true), (0, true), (1, false)] {
        let call = locks.scope(counted(&mut both[which], &bank.key));
        assert_eq!(call.await.is_ok(), succeeds);
    }
    for metric in [
        "wait_seconds_count",
        "hold_seconds_count",
        "replayed_total",
        "refused_total",
    ] {
        let value = meters::value(
            &format!("lockruntime_{metric}"),
            &["template=\"counted-within:<key>\""],
        );
        assert!((value - 1.0).abs() < 0.5, "{metric}: {}", meters::scrape());
    }
}
