//! The lines that serve a recorded receipt to its owner.

use lockruntime::{LockError, LockManager, ResultLookup, key};
use serde::Deserialize;
use serde_json::Value;

use super::bank::{Bank, PayError, User};
use super::code::{Money, Receipt, pay};

// Begin lasting_results.md
#[derive(Deserialize)]
struct Recorded {
    payer: u64,
    #[serde(flatten)]
    receipt: Receipt,
}

pub(super) async fn pay_or_restore(
    locks: &LockManager,
    bank: &Bank,
    user: &User,
    id: u64,
    amount: Money,
    coupon: Option<&str>,
) -> Result<Receipt, PayError> {
    let refusal = match pay(locks, bank, user, id, amount, coupon).await {
        Err(PayError::Lock(error @ LockError::NoResult { .. })) => error,
        outcome => return outcome,
    };
    // A recorded result names no function.
    if let ResultLookup::Found(found) = locks.result::<Value>(key!("invoice:<id>")).await?
        && found.function.is_none()
        && let Some(Ok(Recorded { payer, receipt })) = found.value.map(Recorded::deserialize)
        && (payer, receipt.amount, receipt.coupon.as_deref()) == (user.id, amount, coupon)
    {
        return Ok(receipt);
    }
    Err(refusal.into())
}
// End lasting_results.md
