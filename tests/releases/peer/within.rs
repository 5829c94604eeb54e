//! The commands that lock with `within`, inside a transaction that this program opens.

use lockruntime::{Claimed, LockError, LockManager, distributed_lock};
use serde_json::{Value, json};
use sqlx::{PgConnection, Postgres, Transaction};

use crate::api;
use crate::once::{DAY, Receipt, charge};
use crate::transaction::{DB, book};

async fn begin() -> Transaction<'static, Postgres> {
    DB.begin().await.expect("a database")
}

/// Writes a row, and keeps the transaction open while `body` runs. `within` has no fencing token, so `body` gets 0.
pub(crate) async fn hold<F: Future<Output = ()>>(
    manager: &LockManager,
    id: &str,
    body: impl FnOnce(u64) -> F,
) -> Result<(), LockError> {
    let (key, mut tx) = (format!("boleto:{id}"), begin().await);
    manager.lock(api::raw(&key)).acquire_within(&mut tx).await?;
    book(&mut tx, id).await;
    body(0).await;
    tx.commit().await.expect("a commit");
    Ok(())
}

/// Answers with "free" or "busy".
pub(crate) async fn try_lock(manager: &LockManager, id: &str) -> Value {
    let (key, mut tx) = (format!("boleto:{id}"), begin().await);
    let locked = manager
        .lock(api::raw(&key))
        .try_acquire_within(&mut tx)
        .await;
    tx.commit().await.expect("a commit");
    match locked {
        Ok(()) => json!("free"),
        Err(error) if error.is_busy() => json!("busy"),
        Err(error) => panic!("{error}"),
    }
}

#[distributed_lock(key = "order:<id>", once = "24h", fingerprint = "<amount>", within = tx)]
async fn function(tx: &mut PgConnection, id: &str, amount: u64) -> Result<Receipt, LockError> {
    book(tx, id).await;
    Ok(charge(amount))
}

/// Pays through the attribute.
pub(crate) async fn pay(id: &str, amount: u64) -> Result<Receipt, LockError> {
    let mut tx = begin().await;
    let receipt = function(&mut tx, id, amount).await;
    tx.commit().await.expect("a commit");
    receipt
}

/// Pays through a claim.
pub(crate) async fn pay_with_claim(
    manager: &LockManager,
    id: &str,
    amount: u64,
) -> Result<Receipt, LockError> {
    let (key, fingerprint) = (format!("order:{id}"), amount.to_string());
    let once = manager
        .lock(api::raw(&key))
        .once(DAY)
        .fingerprint(&fingerprint);
    let mut tx = begin().await;
    let receipt = match once.claim_within(&mut tx).await? {
        Claimed::Stored(receipt) => receipt,
        Claimed::New(claim) => {
            book(&mut tx, id).await;
            let receipt = charge(amount);
            claim.store(&mut tx, &receipt).await?;
            receipt
        }
    };
    tx.commit().await.expect("a commit");
    Ok(receipt)
}

/// Claims a new key, and commits without a result. `ending` says what happens to the claim before that: "drop" or "remove".
pub(crate) async fn claim(manager: &LockManager, id: &str, ending: &str) -> Value {
    let (key, mut tx) = (format!("order:{id}"), begin().await);
    let claimed = manager
        .lock(api::raw(&key))
        .once(DAY)
        .claim_within(&mut tx)
        .await;
    let Ok(Claimed::<Receipt>::New(claim)) = claimed else {
        panic!("not a new key: {key}");
    };
    match ending {
        "drop" => drop(claim),
        "remove" => claim
            .try_remove(&mut tx)
            .await
            .expect("an open transaction"),
        _ => panic!("neither drop nor remove: {ending}"),
    }
    tx.commit().await.expect("a commit");
    json!("claimed")
}
