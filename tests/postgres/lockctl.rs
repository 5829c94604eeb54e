//! `lockctl schema`, and results in the database.

use lockruntime::schema::MIGRATIONS;
use tests::RedisServer;
use tests::lockctl::lockctl;
use tests_postgres::ROLE;

use crate::bank::{Bank, SERVERS, pay};

#[tokio::test]
async fn schema_prints_sql_that_is_enough_and_needs_no_storage() {
    SERVERS.postgres.create("printed", "read committed").await;
    let bank = Bank::at("printed", false);
    let all = lockctl("", &["schema"]);
    assert_eq!((all.code, &*all.complaints), (0, ""));
    bank.sql(&all.out).await;
    let migrated = lockruntime::transaction::migrate(&bank.admin).await;
    assert_eq!(migrated.unwrap(), 0);

    assert_eq!(lockctl("", &["schema", "1"]).out, MIGRATIONS[0].sql);
    let json = lockctl("", &["schema", "--json"]).json();
    assert_eq!(json["migrations"][0]["sql"], MIGRATIONS[0].sql);
    assert_eq!(lockctl("", &["schema", "9999"]).code, 2);
}

#[tokio::test]
async fn show_and_forget_reach_a_result_in_the_database() {
    let (bank, redis) = (Bank::new(), RedisServer::start());
    let (locks, database) = (redis.manager(), SERVERS.postgres.url(ROLE, bank.database));
    let run = async |words: &[&str]| {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        let url = redis.url();
        // the program has a runtime of its own
        let run = move || lockctl(&url, &words.iter().map(|word| &**word).collect::<Vec<_>>());
        tokio::task::spawn_blocking(run).await.unwrap()
    };
    // a value with an escape
    let (value, key) = (format!("{}:a", bank.key), format!("{}%3Aa", bank.key));
    let first = pay(&locks, &bank.db, &value).await.unwrap();

    let shown = run(&["show", &key, "--database", &database]).await.out;
    assert!(
        shown.contains("has succeeded") && shown.contains("--database"),
        "{shown}"
    );
    assert!(
        !shown.contains(&database),
        "the URL may have a password: {shown}"
    );
    let shown = run(&["show", &key, "--database", &database, "--json"])
        .await
        .json();
    assert!(shown["resultKeptMs"].as_u64().unwrap() > 23 * 3_600_000);

    let without = run(&["forget", &key]).await;
    assert!(
        without.code == 3 && without.complaints.contains("--database"),
        "{}",
        without.complaints
    );
    let wrong = run(&[
        "forget",
        &key,
        "--database",
        "mysql://anna:secret@127.0.0.1/bank",
    ])
    .await;
    assert!(
        wrong.code == 2 && !wrong.complaints.contains("secret"),
        "{}",
        wrong.complaints
    );
    assert_eq!(pay(&locks, &bank.db, &value).await.unwrap(), first);

    for code in [0, 3] {
        assert_eq!(
            run(&["forget", &key, "--database", &database]).await.code,
            code
        );
    }
    assert_ne!(pay(&locks, &bank.db, &value).await.unwrap(), first);
}
