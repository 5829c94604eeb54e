//! The command that pays once.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lockruntime::{LockError, LockManager, distributed_lock};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::api;
use crate::transaction::{DB, book};

pub(crate) const DAY: Duration = Duration::from_secs(24 * 60 * 60);

static RAN: AtomicBool = AtomicBool::new(false);

#[derive(Serialize, Deserialize)]
pub(crate) struct Receipt {
    amount: u64,
    /// Differs between processes, so a receipt that was made again isn't equal to the first.
    process: u32,
    pub(crate) payee: String,
    rate: f64,
    note: Option<String>,
    fees: BTreeMap<String, Vec<i64>>,
}

pub(crate) fn charge(amount: u64) -> Receipt {
    RAN.store(true, Ordering::SeqCst);
    Receipt {
        amount,
        process: std::process::id(),
        payee: "Padaria \"São João\"\n🥖".to_owned(),
        rate: 0.1 + 0.2,
        note: None,
        fees: [("bank".to_owned(), vec![i64::MIN, 0])].into(),
    }
}

#[distributed_lock(
    key = "order:<id>",
    once = "24h",
    on_interrupted = "run",
    fingerprint = "<amount>"
)]
async fn function(id: &str, amount: u64) -> Result<Receipt, LockError> {
    Ok(charge(amount))
}

#[distributed_lock(
    key = "order:<id>",
    once = "24h",
    on_interrupted = "run",
    mode = "skip"
)]
async fn job(id: &str) {
    charge(0);
}

#[distributed_lock(key = "order:<id>", once = "24h", on_interrupted = "run", fingerprint = (id, amount))]
async fn values(id: &str, amount: u64) -> Result<Receipt, LockError> {
    Ok(charge(amount))
}

/// Shares its name and results with `function`, as after a deploy that adds the fingerprint.
#[distributed_lock(
    key = "order:<id>",
    once = "24h",
    on_interrupted = "run",
    result_name = "function"
)]
async fn without_fingerprint(id: &str) -> Result<Receipt, LockError> {
    Ok(charge(100))
}

/// JSON has one `null` for `None` and `Some(())`.
#[distributed_lock(key = "order:<id>", once = "24h", on_interrupted = "run")]
async fn ambiguous(id: &str) -> Result<Option<()>, LockError> {
    charge(0);
    Ok(Some(()))
}

#[distributed_lock(key = "order:<id>", once = "24h", fingerprint = "<amount>", transaction = tx, pool = db)]
async fn transaction(db: &sqlx::PgPool, id: &str, amount: u64) -> Result<Receipt, LockError> {
    book(tx, id).await;
    Ok(charge(amount))
}

struct Payment;

impl Payment {
    #[distributed_lock(
        key = "order:<id>",
        once = "24h",
        on_interrupted = "run",
        fingerprint = "<amount>"
    )]
    async fn execute(&self, id: &str, amount: u64) -> Result<Receipt, LockError> {
        Ok(charge(amount))
    }
}

/// Answers with the value or the error, and whether the function ran.
pub(crate) async fn pay(manager: &LockManager, api: &str, id: &str, amount: &str) -> Value {
    let number = amount.parse().expect("a number");
    let receipt = match api {
        "function" => function(id, number).await.map(Some),
        "values" => values(id, number).await.map(Some),
        "bare" => without_fingerprint(id).await.map(Some),
        "dollars" | "euros" => {
            let currency = (api == "euros").then_some("EUR");
            crate::lasting::pay_in(id, number, currency).await.map(Some)
        }
        "method" => Payment.execute(id, number).await.map(Some),
        "job" => {
            job(id).await;
            Ok(None)
        }
        "ambiguous" => ambiguous(id).await.map(|_| None),
        "guard" | "forever" => {
            let key = format!("order:{id}");
            let ttl = if api == "forever" { Duration::MAX } else { DAY };
            let once = manager
                .lock(api::raw(&key))
                .once(ttl)
                .on_interrupted(lockruntime::OnInterrupted::Run);
            let charge = async { Ok::<_, LockError>(charge(number)) };
            let done = once.fingerprint(amount).run(api::work(charge)).await;
            done.and_then(|done| Ok(Some(done?.value)))
        }
        "transaction" => transaction(&DB, id, number).await.map(Some),
        "closure" => {
            let key = format!("order:{id}");
            let once = manager.lock(api::raw(&key)).once(DAY).fingerprint(amount);
            let done = once.transaction(&*DB, async |tx| {
                book(tx, id).await;
                Ok::<_, LockError>(charge(number))
            });
            done.await.and_then(|done| Ok(Some(done?.value)))
        }
        "ended" => {
            let key = format!("order:{id}");
            let once = manager.lock(api::raw(&key)).once(DAY).fingerprint(amount);
            let done = once.transaction(&*DB, async |tx| {
                book(tx, id).await;
                let commit = sqlx::query("COMMIT").execute(tx).await;
                commit.expect("a connection");
                Ok::<_, LockError>(charge(number))
            });
            done.await.and_then(|done| Ok(Some(done?.value)))
        }
        "within" => crate::within::pay(id, number).await.map(Some),
        "claim" => (crate::within::pay_with_claim(manager, id, number).await).map(Some),
        _ => panic!("unknown API: {api}"),
    };
    let value = match receipt {
        Ok(receipt) => json!(receipt),
        Err(LockError::OtherRequest { .. }) => json!("other request"),
        Err(LockError::NoResult { .. }) => json!("no result"),
        Err(LockError::CommitUnknown { .. }) => json!("commit unknown"),
        Err(error) => panic!("{error}"),
    };
    json!({ "ran": RAN.swap(false, Ordering::SeqCst), "value": value })
}
