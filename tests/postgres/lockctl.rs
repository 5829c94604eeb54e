//! `lockctl schema`, and the commands that take `--database`.

use lockruntime::schema::MIGRATIONS;
use lockruntime::{LockError, LockManager, distributed_lock};
use sqlx::{Connection, PgConnection};
use tests::RedisServer;
use tests::lockctl::lockctl;
use tests_postgres::{ROLE, book, connect};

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

    for command in ["show", "forget"] {
        let without = run(&[command, &key]).await;
        assert!(
            without.code == 3 && without.complaints.contains("--database"),
            "{without:?}"
        );
    }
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

const NONE: &str = "none://?app=shop&env=test";

#[distributed_lock(key = "boleto:<id>", once = "24h", within = tx, manager = locks)]
async fn pay_within(
    locks: &LockManager,
    tx: &mut PgConnection,
    id: &str,
) -> Result<i64, LockError> {
    Ok(book(tx, id).await.unwrap())
}

#[tokio::test]
async fn show_and_forget_reach_a_result_of_within_without_a_storage() {
    let (bank, locks) = (Bank::new(), LockManager::from_url(NONE).unwrap());
    let database = SERVERS.postgres.url(ROLE, bank.database);
    let request = async || {
        let mut connection = connect(&database).await;
        let mut tx = connection.begin().await.unwrap();
        let receipt = pay_within(&locks, &mut tx, &bank.key).await.unwrap();
        tx.commit().await.unwrap();
        receipt
    };
    let key = format!("boleto:{}", bank.key);
    let run = |url, command| lockctl(url, &[command, &key, "--database", &database]);
    let first = request().await;

    let shown = run(NONE, "show").out;
    assert!(
        shown.contains("has succeeded") && !shown.contains("forget"),
        "{shown}"
    );
    assert!(shown.contains("free, with no waiters"), "{shown}");
    let shown = lockctl(NONE, &["show", &key, "--database", &database, "--json"]).json();
    assert!(shown["resultKeptMs"].as_u64().unwrap() > 23 * 3_600_000);
    assert_eq!(shown["state"], "unknown");

    assert_eq!(run("none://?app=shop&env=other", "forget").code, 3);
    assert_eq!(request().await, first);
    assert_eq!(run(NONE, "forget").code, 0);
    assert!(run(NONE, "show").out.contains("no stored result"));
    assert_ne!(request().await, first);
}

#[tokio::test]
async fn replace_is_neither_advised_nor_done_for_a_result_in_the_database() {
    #[distributed_lock(key = "boleto:<id>", once = "24h", within = tx, manager = locks, result_name = "pay_within")]
    async fn with_another_type(
        locks: &LockManager,
        tx: &mut PgConnection,
        id: &str,
    ) -> Result<String, LockError> {
        Ok(book(tx, id).await.unwrap().to_string())
    }

    let bank = Bank::new();
    let redis = RedisServer::start();
    let locks = redis.manager();
    let database = SERVERS.postgres.url(ROLE, bank.database);
    let mut connection = connect(&database).await;
    let mut tx = connection.begin().await.unwrap();
    pay_within(&locks, &mut tx, &bank.key).await.unwrap();
    tx.commit().await.unwrap();

    let mut tx = connection.begin().await.unwrap();
    let retry = with_another_type(&locks, &mut tx, &bank.key).await;
    tx.rollback().await.unwrap();
    let error = retry.unwrap_err().to_string();
    assert!(
        error.contains("deserialized") && !error.contains("lockctl"),
        "{error}"
    );
    let key = format!("boleto:{}", bank.key);
    let shown = lockctl(&redis.url(), &["show", &key, "--database", &database]).out;
    assert!(
        shown.contains("has succeeded") && !shown.contains("--replace"),
        "{shown}"
    );
    let output = lockctl(&redis.url(), &["resolve", &key, "--done=1", "--replace"]);
    assert!(
        output.code == 3 && output.complaints.contains("`within`"),
        "{output:?}"
    );
}

#[test]
fn without_a_storage_the_other_commands_say_what_works() {
    for words in [
        &["ls"][..],
        &["watch", "--times", "1"],
        &[
            "release",
            "a",
            "--owner",
            "5f0c3f9a2c7e4f0fa0d1b1c6f3a2d4e5",
        ],
        &["bench"],
        &["serve"],
        &["show", "a", "--database", ""],
        &["forget", "a", "--database", ""],
        &["doctor", "--database", ""],
    ] {
        let output = lockctl(NONE, words);
        assert!(
            output.code == 2 && output.complaints.contains("with --database URL"),
            "{words:?}: {output:?}"
        );
    }
}

#[tokio::test]
async fn sweep_deletes_all_expired_rows_that_no_call_has_locked() {
    SERVERS
        .postgres
        .create_bank("lockctl_sweep", "serializable")
        .await;
    let bank = Bank::at("lockctl_sweep", false);
    bank.sql(
        "INSERT INTO lockruntime.commits (id, key, token, expires)
         SELECT sha256(n::text::bytea), n, 0, now() + CASE WHEN n > 2501 THEN interval '1 hour' ELSE '-1 minute' END
         FROM generate_series(1, 2510) n",
    )
    .await;
    let database = SERVERS.postgres.url(ROLE, bank.database);
    let mut connection = connect(&database).await;
    let mut call = connection.begin().await.unwrap();
    let lock = sqlx::raw_sql("SELECT FROM lockruntime.commits WHERE key = '1' FOR UPDATE");
    lock.execute(&mut *call).await.unwrap();

    let swept = lockctl("", &["sweep", "--database", &database]);
    assert_eq!(
        (swept.code, &*swept.out),
        (0, "deleted 2500 expired rows\n"),
        "{swept:?}"
    );
    call.commit().await.unwrap();
    let swept = lockctl(NONE, &["sweep", "--database", &database, "--json"]);
    assert_eq!(swept.json()["deleted"], 1);
    assert_eq!(bank.count("lockruntime.commits").await, 9);
}

#[test]
fn sweep_says_what_is_wrong_with_its_database() {
    let url = |database| SERVERS.postgres.url(&format!("{ROLE}:secret"), database);
    for (database, code, words) in [
        ("", 2, "LOCK_DATABASE_URL"),
        ("mysql://anna:secret@127.0.0.1/bank", 2, "must look like"),
        (&url("postgres"), 1, "lockctl schema"),
        (&url("nowhere"), 1, "specify an existing database"),
    ] {
        let output = lockctl("", &["sweep", "--database", database]);
        let said = &output.complaints;
        assert!(
            output.code == code && said.contains(words) && !said.contains("secret"),
            "{output:?}"
        );
    }
}
