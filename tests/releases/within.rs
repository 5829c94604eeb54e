//! Today's `within` beside `transaction` in a process of the last release.

use std::time::Duration;

use lockruntime::{Claimed, LockManager};
use serde_json::{Value, json};
use sqlx::{Connection, PgConnection};
use tests::RedisServer;

use crate::process::Peer;
use crate::storage::{Database, Storage};

#[tokio::test]
#[ignore = "needs the release, which tests/releases/run builds"]
async fn within_and_the_transaction_of_the_release_exclude_each_other_and_share_their_results() {
    let database = Database::upgraded();
    let mut connection = PgConnection::connect(&database.url()).await.unwrap();
    let storage = Storage::new(Some(RedisServer::start()), Some(database));
    let mut released = Peer::released(&storage);
    let locks = LockManager::without_storage("tests", "kit").unwrap();
    let once = |key| locks.lock(key).once(Duration::from_secs(3_600));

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
