//! The batch and the lookup of the guide to `within`.

#![expect(
    dead_code,
    unreachable_pub,
    reason = "`within_service.rs` runs the example's routes and its test"
)]

use tests_postgres::sqlx_without_macros as sqlx;

use super::within_service::MIGRATIONS;

// As a module, the example would keep `pay` private.
include!("../../../examples/within/src/payments.rs");

// Begin within_module.md
use std::collections::BTreeMap;

use sqlx::Connection;

/// Returns the keys that have failed. Another request may have paid them, so only retry with the
/// same key. A `BTreeMap` sorts the keys, so two batches can't deadlock.
async fn pay_all(
    db: &PgPool,
    user: i64,
    batch: BTreeMap<String, i64>,
) -> Result<Vec<String>, sqlx::Error> {
    let mut tx = db.begin().await?;
    let mut failed_keys = Vec::new();
    for (key, cents) in batch {
        let mut savepoint = tx.begin().await?;
        if pay(&mut savepoint, user, &key, cents).await.is_ok() {
            savepoint.commit().await?;
        } else {
            savepoint.rollback().await?;
            failed_keys.push(key);
        }
    }
    tx.commit().await?;
    Ok(failed_keys)
}
// End within_module.md

// Begin within_module.md
use lockruntime::{LockError, ResultLookup, key};

async fn find_payment(db: &PgPool, user: i64, key: &str) -> Result<Option<i64>, LockError> {
    let lookup = LOCKS.result_in::<i64, _>(db, key!("payment:<user>:<key>"));
    let ResultLookup::Found(found) = lookup.await? else {
        return Ok(None);
    };
    Ok(found.value)
}
// End within_module.md

#[tokio::test]
async fn a_batch_keeps_the_items_around_an_sql_error_and_its_retry_pays_only_the_rest() {
    let positive = "ALTER TABLE payments ADD CHECK (cents > 0)";
    let (_, db) = super::database("within_batch", &[MIGRATIONS[0], MIGRATIONS[1], positive]).await;
    let pay_with = async |middle| {
        let batch = [("a:1", 10), ("b", middle), ("c", 30)];
        let batch = batch.map(|(key, cents)| (key.to_owned(), cents));
        pay_all(&db, 7, batch.into()).await.unwrap()
    };
    let stored = async || -> Vec<i64> {
        let cents = sqlx::query_scalar("SELECT cents FROM payments ORDER BY id");
        cents.fetch_all(&db).await.unwrap()
    };

    assert_eq!(pay_with(-20).await, ["b"]);
    assert_eq!(stored().await, [10, 30]);
    assert_eq!(find_payment(&db, 7, "a:1").await.unwrap(), Some(1));
    assert_eq!(find_payment(&db, 7, "b").await.unwrap(), None);
    assert_eq!(find_payment(&db, 8, "a:1").await.unwrap(), None);

    assert!(pay_with(20).await.is_empty());
    assert_eq!(pay_with(21).await, ["b"]);
    assert_eq!(stored().await, [10, 30, 20]);
}
