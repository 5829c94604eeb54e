//! The transfer between two accounts of a remote ledger.

use lockruntime::distributed_lock;

use super::ledger;

// Begin recipes.md
pub(crate) type PayError = Box<dyn std::error::Error + Send + Sync>;

#[distributed_lock(key = "transfer:<user>:<key>", once = "forever", fingerprint = (to, cents), wait = "5s", on_interrupted = "refuse")]
#[distributed_lock(key = ["account:<user>", "account:<to>"], wait = "5s")]
pub(crate) async fn transfer(user: i64, key: &str, to: i64, cents: u32) -> Result<i64, PayError> {
    if user == to || ledger::balance(user).await? < i64::from(cents) {
        return Err("the transfer is refused".into());
    }
    let _effect = lockruntime::start_effect(); // after an error from here on, the money may have moved
    ledger::move_money(user, to, cents).await // returns a receipt
}
// End recipes.md
