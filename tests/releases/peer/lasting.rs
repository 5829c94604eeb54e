//! The commands that change a stored result, or pay with an extra in the fingerprint.

use lockruntime::{LockError, LockManager, ResultLookup, distributed_lock};
use serde_json::{Value, json};

use crate::api;
use crate::once::{Receipt, charge, pay};

#[distributed_lock(
    key = "order:<id>",
    once = "3653d",
    on_interrupted = "run",
    fingerprint = "<amount>",
    fingerprint_extra(currency)
)]
pub(crate) async fn pay_in(
    id: &str,
    amount: u64,
    currency: Option<&str>,
) -> Result<Receipt, LockError> {
    Ok(charge(amount))
}

/// Pays 100, and answers with the receipt after its payee has been erased.
pub(crate) async fn erase(manager: &LockManager, id: &str) -> Value {
    pay(manager, "function", id, "100").await;
    let key = format!("order:{id}");
    let erase = |receipt: &mut Receipt| receipt.payee.clear();
    let updated = manager.update_result(api::raw(&key), erase).await;
    assert!(matches!(updated, Ok(ResultLookup::Found(_))));
    pay(manager, "function", id, "100").await
}

/// Pays 100, and forgets the result, which leaves a tombstone in Redis.
pub(crate) async fn undo(manager: &LockManager, id: &str) -> Value {
    pay(manager, "function", id, "100").await;
    let key = format!("order:{id}");
    json!(api::is_deleted(
        manager
            .forget_result(api::raw(&key))
            .await
            .expect("a reply")
    ))
}
