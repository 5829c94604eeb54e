//! The page's erasure, for invoices without rounds.

use lockruntime::{LockManager, ResultLookup, key};
use serde_json::Value;

use super::bank::PayError;

// Begin lasting_results.md
/// Returns `false` if the invoice may still get a receipt, so that you must try again later.
pub(super) async fn erase_email(locks: &LockManager, id: u64) -> Result<bool, PayError> {
    let erase = |receipt: &mut Value| {
        if let Some(email) = receipt.get_mut("email") {
            *email = Value::Null;
        }
    };
    let updated = locks.update_result(key!("invoice:<id>"), erase).await?;
    let ResultLookup::Found(found) = updated else {
        return Ok(matches!(updated, ResultLookup::Missing));
    };
    // A receipt of another shape may have the address elsewhere.
    if found.value.is_some_and(|new| new.get("email").is_none()) {
        return Err(PayError::UnknownReceipt);
    }
    Ok(true)
}
// End lasting_results.md
