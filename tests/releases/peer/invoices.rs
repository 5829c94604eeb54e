//! The command that pays an invoice with the code of the page "Results that last".

#[expect(dead_code, reason = "this program makes no refunds")]
#[path = "../../pages/lasting_results/bank.rs"]
mod bank;
#[path = "../../pages/lasting_results/code.rs"]
mod code;
#[path = "../../pages/lasting_results/recorded.rs"]
mod recorded;

use lockruntime::{LockError, LockManager};
use serde_json::{Value, json};

use bank::{Bank, PayError, User};
use code::{Currency, Money};

/// Answers with the receipt's number or the error, and whether the bank has charged.
pub(crate) async fn pay(manager: &LockManager, user: &str, id: &str, cents: &str) -> Value {
    let [user, id, cents] = [user, id, cents].map(|word| word.parse().expect("a number"));
    let email = format!("user{user}@example.com");
    let user = User { id: user, email };
    let currency = Currency::Usd;
    let amount = Money { cents, currency };
    let bank = Bank::default();
    let value = match recorded::pay_or_restore(manager, &bank, &user, id, amount, None).await {
        Ok(receipt) => json!(receipt.number),
        Err(PayError::Lock(LockError::OtherRequest { .. })) => json!("other request"),
        Err(PayError::Lock(LockError::NoResult { .. })) => json!("no result"),
        Err(error) => panic!("{error:?}"),
    };
    json!({ "ran": !bank.bookings().is_empty(), "value": value })
}
