//! A rolling deploy and a rollback between the last release, which only charges dollars, and this
//! process, whose fingerprints have gained the currency as an extra.

use std::time::Duration;

use lockruntime::{Claimed, LockError, LockManager, OnInterrupted, distributed_lock};
use serde_json::{Value, json};
use sqlx::{PgConnection, PgPool};
use tests::lockctl::lockctl;

use crate::process::Peer;
use crate::storage::Storage;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The peer's ways to pay 100, each of which has its new version in [`Deployed::call`].
const APIS: [&str; 7] = [
    "function",
    "values",
    "guard",
    "transaction",
    "closure",
    "within",
    "claim",
];

type Paid = Result<Value, LockError>;

fn unless_usd(currency: &str) -> Option<&str> {
    (currency != "USD").then_some(currency)
}

#[distributed_lock(key = "order:<id>", once = "24h", on_interrupted = "run", ignore(bank),
                   fingerprint = "<amount>", fingerprint_extra(currency = unless_usd(currency)))]
async fn function(id: &str, amount: u64, currency: &str, bank: impl FnOnce() -> Paid) -> Paid {
    bank()
}

#[distributed_lock(key = "order:<id>", once = "24h", on_interrupted = "run", ignore(bank),
                   fingerprint = (id, amount), fingerprint_extra(currency = unless_usd(currency)))]
async fn values(id: &str, amount: u64, currency: &str, bank: impl FnOnce() -> Paid) -> Paid {
    bank()
}

#[distributed_lock(key = "order:<id>", once = "24h", transaction = tx, pool = db, ignore(bank),
                   fingerprint = "<amount>", fingerprint_extra(currency = unless_usd(currency)))]
async fn transaction(
    db: &PgPool,
    id: &str,
    amount: u64,
    currency: &str,
    bank: impl FnOnce() -> Paid,
) -> Paid {
    sqlx::query("SELECT 1").execute(tx).await.unwrap();
    bank()
}

#[distributed_lock(key = "order:<id>", once = "24h", within = tx, result_name = "function", ignore(bank),
                   fingerprint = "<amount>", fingerprint_extra(currency = unless_usd(currency)))]
async fn within(
    tx: &mut PgConnection,
    id: &str,
    amount: u64,
    currency: &str,
    bank: impl FnOnce() -> Paid,
) -> Paid {
    bank()
}

/// The new version of the service.
struct Deployed {
    locks: LockManager,
    db: PgPool,
    /// One that the release can read.
    receipt: Value,
}

impl Deployed {
    /// Starts it beside a process of the release.
    fn beside(released: &mut Peer, storage: &Storage) -> Self {
        let mut receipt = released.ask("once function model 100")["value"].take();
        receipt["note"] = "from the new version".into();
        Self {
            locks: storage.manager(),
            db: PgPool::connect_lazy(&storage.database.as_ref().unwrap().url()).unwrap(),
            receipt,
        }
    }

    /// Pays 100, and answers as the peer does.
    async fn pay(&self, api: &str, id: &str, currency: &str) -> Value {
        let mut ran = false;
        let bank = || {
            ran = true;
            Ok(self.receipt.clone())
        };
        let value = match self.locks.scope(self.call(api, id, currency, bank)).await {
            Err(LockError::OtherRequest { .. }) => json!("other request"),
            paid => paid.unwrap(),
        };
        json!({ "ran": ran, "value": value })
    }

    /// Leaves a mark.
    async fn time_out(&self, id: &str, currency: &str) {
        let key = format!("order:{id}");
        let once = self
            .locks
            .lock(lockruntime::raw(&key))
            .once(DAY)
            .on_interrupted(OnInterrupted::Run);
        let once = once
            .fingerprint("100")
            .fingerprint_extra("currency", unless_usd(currency));
        let charge = once.run(async || {
            lockruntime::start_effect();
            Err::<Value, _>("timed out")
        });
        charge.await.unwrap().unwrap_err();
    }

    async fn call(&self, api: &str, id: &str, currency: &str, bank: impl FnOnce() -> Paid) -> Paid {
        let key = format!("order:{id}");
        let once = self
            .locks
            .lock(lockruntime::raw(&key))
            .once(DAY)
            .fingerprint("100");
        let once = once.fingerprint_extra("currency", unless_usd(currency));
        match api {
            "function" => function(id, 100, currency, bank).await,
            "values" => values(id, 100, currency, bank).await,
            "transaction" => transaction(&self.db, id, 100, currency, bank).await,
            "guard" => {
                let once = once.on_interrupted(OnInterrupted::Run);
                Ok(once.run(async || bank()).await??.value)
            }
            "closure" => Ok(once.transaction(&self.db, async |_| bank()).await??.value),
            "within" => {
                let mut tx = self.db.begin().await.unwrap();
                let paid = within(&mut tx, id, 100, currency, bank).await;
                tx.commit().await.unwrap();
                paid
            }
            "claim" => {
                let mut tx = self.db.begin().await.unwrap();
                let paid = match once.claim_within(&mut tx).await {
                    Ok(Claimed::Stored(receipt)) => Ok(receipt),
                    Ok(Claimed::New(claim)) => {
                        let receipt = bank()?;
                        claim.store(&mut tx, &receipt).await.map(|()| receipt)
                    }
                    Err(error) => Err(error),
                };
                // A dropped transaction would keep its key while this thread waits for the peer.
                tx.commit().await.unwrap();
                paid
            }
            _ => panic!("unknown API: {api}"),
        }
    }
}

fn refused() -> Value {
    json!({ "ran": false, "value": "other request" })
}

fn replay_of(first: &Value) -> Value {
    assert_eq!(first["ran"], true, "{first}");
    json!({ "ran": false, "value": first["value"] })
}

#[tokio::test]
#[ignore = "needs the release, which tests/releases/run builds"]
async fn an_extra_keeps_the_results_of_old_requests_in_a_deploy_and_a_rollback() {
    for start in Storage::BOTH {
        let storage = start();
        let mut released = Peer::released(&storage);
        let deployed = Deployed::beside(&mut released, &storage);
        for api in APIS {
            let id = format!("{api}-old");
            let first = released.ask(&format!("once {api} {id} 100"));
            assert_eq!(deployed.pay(api, &id, "EUR").await, refused(), "{api}");
            assert_eq!(
                deployed.pay(api, &id, "USD").await,
                replay_of(&first),
                "{api}"
            );

            let id = format!("{api}-new");
            let first = deployed.pay(api, &id, "USD").await;
            released.assert_replays(&format!("once {api} {id} 100"), &first);
            assert_eq!(deployed.pay(api, &id, "EUR").await, refused(), "{api}");

            // After the first `Some`, a rollback refuses its retry, but never pays it again.
            let id = format!("{api}-euros");
            let first = deployed.pay(api, &id, "EUR").await;
            assert_eq!(
                deployed.pay(api, &id, "EUR").await,
                replay_of(&first),
                "{api}"
            );
            assert_eq!(deployed.pay(api, &id, "USD").await, refused(), "{api}");
            assert_eq!(deployed.pay(api, &id, "BRL").await, refused(), "{api}");
            assert_eq!(
                released.ask(&format!("once {api} {id} 100")),
                refused(),
                "{api}"
            );
        }
    }
}

#[tokio::test]
#[ignore = "needs the release, which tests/releases/run builds"]
async fn an_extra_keeps_the_marks_of_old_requests_in_a_deploy_and_a_rollback() {
    for start in Storage::BOTH {
        let storage = start();
        let mut released = Peer::released(&storage);
        let deployed = Deployed::beside(&mut released, &storage);
        for api in ["function", "guard"] {
            let id = format!("{api}-old");
            released.ask(&format!("time-out {id} 100"));
            assert_eq!(deployed.pay(api, &id, "EUR").await, refused(), "{api}");
            let retry = deployed.pay(api, &id, "USD").await;
            released.assert_replays(&format!("once {api} {id} 100"), &retry);

            let id = format!("{api}-new");
            deployed.time_out(&id, "USD").await;
            assert_eq!(deployed.pay(api, &id, "EUR").await, refused(), "{api}");
            let retry = released.ask(&format!("once {api} {id} 100"));
            assert_eq!(
                deployed.pay(api, &id, "USD").await,
                replay_of(&retry),
                "{api}"
            );

            let id = format!("{api}-euros");
            deployed.time_out(&id, "EUR").await;
            assert_eq!(
                released.ask(&format!("once {api} {id} 100")),
                refused(),
                "{api}"
            );
            assert_eq!(deployed.pay(api, &id, "USD").await, refused(), "{api}");
            assert_eq!(deployed.pay(api, &id, "EUR").await["ran"], true, "{api}");
        }

        released.ask("time-out resolved 100");
        let json = deployed.receipt.to_string();
        let output = lockctl(
            &storage.url(),
            &["resolve", "order:resolved", "--done", &json],
        );
        assert_eq!(output.code, 0, "{output:?}");
        assert_eq!(deployed.pay("function", "resolved", "EUR").await, refused());
        let retry = deployed.pay("function", "resolved", "USD").await;
        assert_eq!(retry, json!({ "ran": false, "value": deployed.receipt }));
    }
}
