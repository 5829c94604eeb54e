//! `within` beside `within` and `transaction`, in a process of the last release and one of today.

use std::time::Duration;

use lockruntime::{Claimed, LockManager};
use serde_json::{Value, json};
use sqlx::{Connection, PgConnection};
use tests::RedisServer;

use crate::process::{BOTH_DIRECTIONS, Peer};
use crate::recording::Recording;
use crate::storage::{Database, Storage};
use crate::transactions::without_a_common_lock;

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn an_open_transaction_of_each_version_keeps_within_of_the_other_out() {
    let ledgers = without_a_common_lock(|first, second| {
        for api in ["within", "transaction"] {
            first.token(&format!("hold a {api} {api}"));
            assert_eq!(second.ask(&format!("try-within {api}")), "busy", "{api}");
            second.send(&format!("hold b within {api}"));
            first.release("a");
            assert_eq!(second.answer(), 0, "{api}");
            assert_eq!(first.ask(&format!("try-within {api}")), "busy", "{api}");
            second.release("b");
            assert_eq!(first.ask(&format!("try-within {api}")), "free", "{api}");
        }
    });
    let booked = ["transaction", "transaction", "within", "within"];
    assert_eq!(ledgers, [booked; 2]);
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn each_version_replays_the_results_of_the_other_with_within_and_with_transaction() {
    let ledgers = without_a_common_lock(|first, second| {
        for (id, pays, repeats) in [
            (1, "within", "within"),
            (2, "claim", "claim"),
            (3, "claim", "closure"),
            (4, "closure", "claim"),
        ] {
            let paid = first.ask(&format!("once {pays} {id} 100"));
            second.assert_replays(&format!("once {repeats} {id} 100"), &paid);
        }
    });
    assert_eq!(ledgers, [["1", "2", "3", "4"]; 2]);
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn a_committed_claim_of_each_version_blocks_the_other_unless_it_was_removed() {
    let ledgers = without_a_common_lock(|first, second| {
        first.ask("claim dropped drop");
        second.assert_finds_a_claim("dropped");
        first.ask("claim removed remove");
        second.assert_pays("once within removed 100");
    });
    assert_eq!(ledgers, [["removed"]; 2]);
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn both_versions_share_a_database_that_only_has_within_sql() {
    for Recording { name, storage, .. } in Recording::with_only_within_sql() {
        for (id, versions) in BOTH_DIRECTIONS.into_iter().enumerate() {
            let [mut first, mut second] = versions.map(|start| start(&storage));
            let pay = format!("once within {id} 100");
            second.assert_replays(&pay, &first.ask(&pay));
            first.token("hold a within held");
            assert_eq!(second.ask("try-within held"), "busy", "{name}");
            first.release("a");
        }
        assert_eq!(storage.ledger(), ["0", "1", "held", "held"], "{name}");
    }
}

#[tokio::test]
#[ignore = "needs the release, which tests/releases/run builds"]
async fn within_and_the_transaction_of_the_release_exclude_each_other_and_share_their_results() {
    let database = Database::upgraded();
    let mut connection = PgConnection::connect(&database.url()).await.unwrap();
    let storage = Storage::new(Some(RedisServer::start_durable()), Some(database));
    let mut released = Peer::released(&storage);
    let locks = LockManager::without_storage("tests", "kit").unwrap();
    let once = |key| {
        locks
            .lock(key)
            .once(Duration::from_secs(3_600))
            .on_interrupted(lockruntime::OnInterrupted::Run)
    };

    let paid = released.ask("once closure theirs 100");
    released.token("hold a transaction 1");
    let mut tx = connection.begin().await.unwrap();
    let busy = locks.lock("boleto:1").try_acquire_within(&mut tx).await;
    assert!(busy.unwrap_err().is_busy());
    released.release("a");
    let Ok(Claimed::<Value>::Stored(receipt)) = once("order:theirs").claim_within(&mut tx).await
    else {
        panic!("the result isn't found");
    };
    assert_eq!(paid, json!({ "ran": true, "value": receipt }));

    let Ok(Claimed::New(claim)) = once("order:ours").claim_within(&mut tx).await else {
        panic!("the key is new");
    };
    claim.store(&mut tx, &receipt).await.unwrap();
    drop(
        once("order:dropped")
            .claim_within::<Value, _>(&mut tx)
            .await
            .unwrap(),
    );
    // the release's call has to wait for this commit
    released.send("once closure ours 100");
    tx.commit().await.unwrap();
    assert_eq!(released.answer(), json!({ "ran": false, "value": receipt }));
    let blocked = released.ask("once closure dropped 100");
    assert_eq!(blocked, json!({ "ran": false, "value": "no result" }));
    assert_eq!(storage.ledger(), ["1", "theirs"]);
}
