//! What only the database keeps between a process of the last release and one of today, and the upgrade of its schema.

use lockruntime::schema::MIGRATIONS;
use tests::RedisServer;

use crate::process::{BOTH_DIRECTIONS, Peer};
use crate::storage::{Database, RELEASED_MIGRATIONS, Storage};

/// Runs `check` with the release as the first process and as the second. They share a database, but each has a Redis of its own, as if
/// the lock had been lost between their calls. Returns each direction's ledger.
pub(crate) fn without_a_common_lock(check: impl Fn(&mut Peer, &mut Peer)) -> [Vec<String>; 2] {
    BOTH_DIRECTIONS.map(|[first, second]| {
        let database = Database::upgraded();
        let [one, other] = [(); 2]
            .map(|()| Storage::new(Some(RedisServer::start_durable()), Some(database.clone())));
        check(&mut first(&one), &mut second(&other));
        one.ledger()
    })
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn each_version_evicts_the_open_transaction_of_the_other() {
    let ledgers = without_a_common_lock(|first, second| {
        first.token("hold a transaction 1");
        second.token("hold b evicting 1");
        second.release("b");
        assert_ne!(first.ask("release a"), "released");
    });
    assert_eq!(ledgers, [["1"]; 2]);
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn a_commit_of_each_version_fences_an_earlier_holder_of_the_other() {
    let ledgers = without_a_common_lock(|first, second| {
        first.token("hold a late 1");
        second.token("hold b transaction 1");
        second.release("b");
        assert_eq!(first.ask("release a"), "lost");
    });
    assert_eq!(ledgers, [["1"]; 2]);
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn each_version_replays_the_commits_of_the_other_from_the_database_alone() {
    let ledgers = without_a_common_lock(|first, second| {
        for api in ["closure", "ended", "transaction"] {
            let command = format!("once {api} {api} 100");
            second.assert_replays(&command, &first.ask(&command));
        }
    });
    assert_eq!(ledgers, [["closure", "ended", "transaction"]; 2]);
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn the_schema_is_upgraded_under_the_open_transactions_and_the_queues_of_the_release() {
    let database = Database::at(RELEASED_MIGRATIONS);
    let migrate = format!("migrate {}", database.owners_url());
    let storage = Storage::new(None, Some(database));
    let (mut released, mut today) = (Peer::released(&storage), Peer::today(&storage));
    let before = released.token("hold a transaction 1");
    released.ask("queue b transaction 1");
    assert_eq!(today.ask(&migrate), MIGRATIONS.len() - RELEASED_MIGRATIONS);
    assert_eq!(released.ask(&migrate), 0, "it leaves a newer schema alone");
    today.ask("queue c transaction 1");
    released.release("a");
    let second = released.token("entered b");
    released.release("b");
    assert!(before < second && second < today.token("entered c"));
    today.release("c");
    assert_eq!(storage.ledger(), ["1", "1", "1"]);
}
