//! `lockctl show`, `ls` and `watch` name the transactions that have a key or wait for one, and tell a claim from a result.

use axum::response::IntoResponse;
use lockruntime::transaction::Connection as _;
use lockruntime::{LockError, LockManager, distributed_lock};
use serde_json::{Value, json};
use sqlx::{Connection, PgConnection, Postgres, Transaction};
use tests::lockctl::{Output, lockctl};
use tests::{RedisServer, timing};
use tests_postgres::{ROLE, STRANGER, book, connect};
use tokio::task::JoinHandle;

use crate::bank::{Bank, DAY, Failure, SERVERS};

const NONE: &str = "none://?app=app&env=prod";

/// A database of its own, because `ls` lists the transactions of all tests in a database.
async fn bank(database: &'static str, pooled: bool) -> Bank {
    (SERVERS.postgres.create_bank(database, "read committed")).await;
    Bank::at(database, pooled)
}

fn run(bank: &Bank, words: &[&str]) -> Output {
    lockctl(NONE, &[words, &["--database", &bank.url(ROLE)]].concat())
}

/// A transaction of the service under this name, and its server process.
async fn begin(bank: &Bank, application: &str) -> (Transaction<'static, Postgres>, i64) {
    let url = format!("{}?application_name={application}", bank.url(ROLE));
    let options = url.parse::<sqlx::postgres::PgConnectOptions>().unwrap();
    let pool = sqlx::PgPool::connect_lazy_with(options.extra_float_digits(None));
    let mut tx = pool.begin().await.unwrap();
    let pid = sqlx::query_scalar("SELECT pg_backend_pid()::bigint").persistent(false);
    let pid = pid.fetch_one(&mut *tx).await.unwrap();
    (tx, pid)
}

#[distributed_lock(key = "<key>", once = "24h", within = tx, manager = locks)]
async fn pay(locks: &LockManager, tx: &mut PgConnection, key: &str) -> Result<i64, LockError> {
    Ok(book(tx, key).await.unwrap())
}

/// Starts a request that waits for the key, and returns when it is in the queue.
async fn wait(bank: &Bank, key: &'static str) -> (JoinHandle<i64>, i64) {
    let (locks, (mut tx, pid)) = (bank.without_storage(), begin(bank, "waiter").await);
    let task = tokio::spawn(async move {
        let receipt = pay(&locks, &mut tx, key).await.unwrap();
        tx.commit().await.unwrap();
        receipt
    });
    bank.until(&waits(pid)).await;
    (task, pid)
}

fn waits(pid: i64) -> String {
    format!("EXISTS (SELECT FROM pg_locks WHERE pid = {pid} AND NOT granted)")
}

fn column(output: &Output, name: &str) -> Value {
    let transactions = output.json()["transactions"].take();
    let all = transactions.as_array().unwrap().iter();
    all.map(|it| it[name].clone()).collect()
}

#[track_caller]
fn says(output: &Output, code: u8, parts: &[&str]) {
    let has_all = parts.iter().all(|part| output.out.contains(part));
    assert!(output.code == code && has_all, "{parts:?}: {output:#?}");
}

async fn show_names_an_idle_holder_and_its_waiters_in_their_order(bank: Bank) {
    says(&run(&bank, &["show", "a"]), 3, &["free, with no waiters"]);
    let (mut tx, holder) = begin(&bank, "payments").await;
    pay(&bank.without_storage(), &mut tx, "a").await.unwrap();
    let (tasks, [one, two, three]) = {
        let all = [
            wait(&bank, "a").await,
            wait(&bank, "a").await,
            wait(&bank, "a").await,
        ];
        let pids = all.each_ref().map(|(_, pid)| *pid);
        (all.map(|(task, _)| task), pids)
    };

    let shown = run(&bank, &["show", "a", "--json"]);
    assert_eq!(column(&shown, "pid"), json!([holder, one, two, three]));
    let waits = json!({ "key": "a", "pid": holder });
    assert_eq!(column(&shown, "waits"), json!([null, waits, waits, waits]));
    assert_eq!(column(&shown, "holds"), json!([["a"], [], [], []]));
    let first = &shown.json()["transactions"][0];
    let who = ["application", "user", "clientAddress", "state"].map(|name| first[name].clone());
    assert_eq!(who, ["payments", ROLE, "127.0.0.1", "idle in transaction"]);
    assert!(first["openMs"].as_u64().unwrap() >= first["stateMs"].as_u64().unwrap());
    says(&run(&bank, &["show", "b"]), 3, &["free, with no waiters"]);

    let shown = run(&bank, &["show", "a"]);
    let idle = format!("Process {holder} has been idle in its transaction for ");
    let behind = format!("waiting behind {holder} for ");
    says(&shown, 0, &["held by a transaction", &idle, &behind]);
    // the advised statement ends the holder, and does nothing when it is repeated
    let advised = shown.out.lines().last().unwrap();
    bank.sql(advised).await;
    for task in tasks {
        timing::soon("a waiter pays", task).await.unwrap();
    }
    assert_eq!(bank.count("ledger").await, 1);
    let again = format!("({}) ended", advised.trim_end_matches(';'));
    assert_eq!(bank.count(&again).await, 0);
    says(&run(&bank, &["show", "a"]), 3, &["free", "has succeeded"]);
}

#[tokio::test]
async fn show_names_an_idle_holder_and_its_waiters() {
    show_names_an_idle_holder_and_its_waiters_in_their_order(bank("shown", false).await).await;
}

#[tokio::test]
async fn show_names_them_behind_a_pooler() {
    let bank = bank("shown_pooled", true).await;
    show_names_an_idle_holder_and_its_waiters_in_their_order(bank).await;
}

#[tokio::test]
async fn show_says_what_a_busy_holder_does_without_its_query() {
    let bank = bank("shown_busy", false).await;
    let mut other = connect(&bank.url(ROLE)).await;
    let mut other = other.begin().await.unwrap();
    let lock = sqlx::raw_sql("LOCK accounts").execute(&mut *other);
    lock.await.unwrap();
    for (key, sql, event, words) in [
        (
            "a",
            "SELECT pg_sleep(600), 'secret'",
            "PgSleep",
            "has been running a statement for ",
        ),
        (
            "b",
            "SELECT 'secret' FROM accounts",
            "relation",
            "SELECT pg_blocking_pids(",
        ),
    ] {
        let (mut tx, pid) = begin(&bank, "payments").await;
        pay(&bank.without_storage(), &mut tx, key).await.unwrap();
        let query = tokio::spawn(async move { sqlx::raw_sql(sql).execute(&mut *tx).await });
        let runs = format!(
            "EXISTS (SELECT FROM pg_stat_activity WHERE pid = {pid} AND wait_event = '{event}')"
        );
        bank.until(&runs).await;
        let shown = run(&bank, &["show", key]);
        says(&shown, 0, &["holds it, active for ", words]);
        for output in [shown, run(&bank, &["ls", "--json"])] {
            assert!(!output.out.contains("secret"), "{output:?}");
        }
        bank.sql(&format!("SELECT pg_terminate_backend({pid})"))
            .await;
        query.await.unwrap().unwrap_err();
    }
}

#[tokio::test]
async fn a_holder_with_transaction_is_shown_beside_its_lock() {
    let (bank, redis) = (bank("shown_beside", false).await, RedisServer::start());
    let locks = bank.manager(&redis.url());
    let guard = locks
        .lock(lockruntime::raw(&bank.key))
        .lease(DAY / 24)
        .acquire()
        .await
        .unwrap();
    let _open = bank.open(&guard, ROLE).await;
    let run = |words: &[&str]| {
        let words = [words, &["--database", &bank.url(ROLE)]].concat().join(" ");
        lockctl(&redis.url(), &Vec::from_iter(words.split(' ')))
    };
    let shown = run(&["show", &bank.key]);
    says(&shown, 0, &["fencing", "has been idle in its transaction"]);
    says(
        &run(&["ls"]),
        0,
        &[
            "1 held, 0 waiting\n\n",
            "in transactions: 1 held, 0 waiting",
        ],
    );
    // a script that doesn't ask for transactions gets the fields that it knows
    let plain = lockctl(&redis.url(), &["ls", "--json"]).json();
    assert!(plain.get("transactions").is_none(), "{plain}");
    assert_eq!(plain["locks"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn ls_lists_only_our_transactions_and_filters_the_names_that_it_can_read() {
    let bank = bank("listed", false).await;
    let locks = bank.without_storage();
    says(
        &run(&bank, &["ls"]),
        0,
        &["no locks are held, and no calls are waiting"],
    );
    let (mut tx, _) = begin(&bank, "payments").await;
    pay(&locks, &mut tx, "old").await.unwrap();
    tx.commit().await.unwrap();

    let (mut foreign, _) = begin(&bank, "foreign").await;
    let lock = sqlx::raw_sql("SELECT pg_advisory_xact_lock(7)").execute(&mut *foreign);
    lock.await.unwrap();
    let (mut old, of_old) = begin(&bank, "payments").await;
    pay(&locks, &mut old, "old").await.unwrap();
    let (mut new, of_new) = begin(&bank, "payments").await;
    pay(&locks, &mut new, "new").await.unwrap();
    // a call with several keys waits without a lock on the table
    let (mut several, waiter) = begin(&bank, "waiter").await;
    let gate = "SELECT pg_advisory_xact_lock(lockruntime.gate(sha256('lib_lock:app:prod:old')))";
    let _waits = tokio::spawn(async move { sqlx::raw_sql(gate).execute(&mut *several).await });
    bank.until(&waits(waiter)).await;

    let listed = run(&bank, &["ls", "--json"]);
    assert_eq!(column(&listed, "pid"), json!([of_old, of_new, waiter]));
    assert_eq!(column(&listed, "holds"), json!([["old"], [null], []]));
    assert_eq!(listed.json()["locks"], json!([]));
    for (url, pattern) in [(NONE, "x*"), ("none://?app=app&env=other", "*")] {
        let listed = lockctl(
            url,
            &["ls", pattern, "--json", "--database", &bank.url(ROLE)],
        );
        assert_eq!(column(&listed, "pid"), json!([of_new]), "{url} {pattern}");
    }
    let parts = [
        "(new key)",
        "isn't visible",
        "in transactions: 2 held, 1 waiting",
    ];
    says(&run(&bank, &["ls"]), 0, &parts);
    says(&run(&bank, &["watch", "--times", "1"]), 0, &parts);
}

#[tokio::test]
async fn ls_lists_a_holder_that_has_not_locked_the_table_yet() {
    let bank = bank("only_gate", false).await;
    let (mut tx, holder) = begin(&bank, "payments").await;
    let gate = "SELECT pg_advisory_xact_lock(lockruntime.gate(sha256('lib_lock:app:prod:a')))";
    sqlx::raw_sql(gate).execute(&mut *tx).await.unwrap();
    let (_task, waiter) = wait(&bank, "a").await;
    let listed = run(&bank, &["ls", "--json"]);
    assert_eq!(column(&listed, "pid"), json!([holder, waiter]));
}

#[tokio::test]
async fn show_names_the_app_and_env_in_which_it_has_found_nothing() {
    let bank = bank("elsewhere", false).await;
    says(&run(&bank, &["show", "a"]), 3, &["app app and env prod"]);
}

#[tokio::test]
async fn a_role_that_may_not_read_the_locks_is_told_which_right_it_lacks() {
    let bank = bank("no_locks", false).await;
    bank.sql("REVOKE SELECT ON pg_locks FROM PUBLIC").await;
    let shown = run(&bank, &["show", "a"]);
    says(&shown, 1, &["possibly held by a transaction"]);
    let advice = "GRANT SELECT ON pg_locks TO";
    assert!(shown.complaints.contains(advice), "{shown:?}");
}

#[tokio::test]
async fn a_role_that_may_not_see_a_session_is_told_which_right_it_lacks() {
    let bank = bank("hidden", false).await;
    let (mut tx, pid) = begin(&bank, "payments").await;
    pay(&bank.without_storage(), &mut tx, "a").await.unwrap();
    let may_see = bank.role(&[]).await;
    let rights =
        format!("REVOKE {ROLE} FROM {may_see}; GRANT {STRANGER}, pg_read_all_stats TO {may_see}");
    bank.sql(&rights).await;
    for words in [&["show", "a"][..], &["ls"]] {
        let run = |role| lockctl(NONE, &[words, &["--database", &bank.url(role)]].concat());
        says(&run(STRANGER), 0, &[&pid.to_string(), "pg_read_all_stats"]);
        let seen = run(&may_see);
        says(&seen, 0, &["idle in transaction"]);
        assert!(!seen.out.contains("pg_read_all_stats"), "{seen:?}");
    }
    // for this role, a commit that waits for a replica looks the same
    let shown = lockctl(NONE, &["show", "a", "--database", &bank.url(STRANGER)]);
    says(
        &shown,
        0,
        &["if its commit is waiting for a synchronous replica"],
    );
    assert!(!shown.out.contains("To roll it back"), "{shown:?}");
}

#[tokio::test]
async fn a_role_that_only_looks_is_advised_to_get_select_and_that_is_enough() {
    let bank = bank("only_looks", false).await;
    bank.sql("CREATE ROLE only_looks LOGIN").await;
    let url = bank.url("only_looks");
    let run = |words: &[&str]| lockctl(NONE, &[words, &["--database", &url]].concat());
    for (words, code) in [(&["show", "a"][..], 3), (&["ls"], 0), (&["doctor"], 0)] {
        bank.sql("DROP OWNED BY only_looks").await;
        let refused = run(words);
        let text = refused.complaints + &refused.out;
        assert!(!text.contains("INSERT"), "{text}");
        bank.sql(&text[text.find("GRANT").unwrap()..text.rfind(';').unwrap()])
            .await;
        says(&run(words), code, &[]);
    }
    for words in [&["forget", "a"][..], &["sweep"]] {
        assert!(run(words).complaints.contains("UPDATE, DELETE"));
    }
}

/// A session of the table's owner, and its server process.
async fn maintenance(bank: &Bank) -> (PgConnection, i64) {
    let mut owner = connect(&format!("{}?application_name=deploy", bank.url("postgres"))).await;
    let pid = sqlx::query_scalar("SELECT pg_backend_pid()::bigint");
    let pid = pid.fetch_one(&mut owner).await.unwrap();
    (owner, pid)
}

#[tokio::test]
async fn a_statement_that_waits_for_the_table_is_named_with_the_payment_that_it_waits_for() {
    let bank = bank("table_awaited", false).await;
    let (mut tx, holder) = begin(&bank, "payments").await;
    pay(&bank.without_storage(), &mut tx, "a").await.unwrap();
    for (sql, code) in [
        ("CREATE INDEX ON lockruntime.commits (key)", 0),
        ("VACUUM FULL lockruntime.commits", 1),
    ] {
        let (mut owner, blocker) = maintenance(&bank).await;
        let statement = tokio::spawn(async move { sqlx::raw_sql(sql).execute(&mut owner).await });
        bank.until(&waits(blocker)).await;
        let (payment, _) = wait(&bank, "b").await;

        let behind = format!("behind process {blocker} (deploy, user postgres");
        let cause =
            format!("is waiting for process {holder} (payments, user app, idle in transaction");
        let parts = ["(1 waiting)", &behind, &cause];
        for words in [&["show", "a"][..], &["show", "b"], &["ls"], &["ls", "x*"]] {
            says(&run(&bank, words), code, &parts);
            let json = run(&bank, &[words, &["--json"]].concat()).json();
            let blocker = json!({ "pid": blocker, "application": "deploy", "user": "postgres", "granted": false, "waitsFor": [holder] });
            assert_eq!(
                json["tableLock"],
                json!({ "waiting": 1, "blockers": [blocker] })
            );
        }
        says(&run(&bank, &["watch", "--times", "1"]), 0, &parts);
        says(&run(&bank, &["doctor"]), 4, &parts);
        says(
            &run(&bank, &["show", "a"]),
            code,
            &["held by a transaction"],
        );

        let shown = run(&bank, &["show", "b"]);
        says(&shown, code, &["b  blocked by a table lock"]);
        bank.sql(shown.out.lines().last().unwrap()).await;
        timing::soon("it is cancelled", statement)
            .await
            .unwrap()
            .unwrap_err();
        timing::soon("the payment goes on", payment).await.unwrap();
    }
}

/// Runs the commands at the same time, because each waits for a timeout. All must fail with `cause`.
fn assert_all_name(cause: &str, database: &str) {
    std::thread::scope(|scope| {
        for words in COMMANDS {
            scope.spawn(move || {
                let output = lockctl(NONE, &[words, &["--database", database][..]].concat());
                let is_named = output.out.contains(cause) || output.complaints.contains(cause);
                assert!(
                    matches!(output.code, 1 | 4) && is_named,
                    "{words:?}: {output:?}"
                );
            });
        }
    });
}

const COMMANDS: [&[&str]; 5] = [
    &["show", "a"],
    &["ls"],
    &["doctor"],
    &["forget", "a"],
    &["sweep"],
];

#[tokio::test]
async fn each_command_names_who_has_locked_the_table_or_its_index() {
    let bank = bank("table_locked", false).await;
    let (mut owner, blocker) = maintenance(&bank).await;
    let harmless = "BEGIN; ANALYZE lockruntime.commits; LOCK accounts";
    sqlx::raw_sql(harmless).execute(&mut owner).await.unwrap();
    says(&run(&bank, &["show", "a"]), 3, &["free, with no waiters"]);

    let reindex = sqlx::raw_sql("REINDEX INDEX lockruntime.commits_expires");
    reindex.execute(&mut owner).await.unwrap();
    assert_all_name(
        &format!("locked by process {blocker} (deploy"),
        &bank.url(ROLE),
    );
    says(&run(&bank, &["show", "a"]), 1, &["result can't be read"]);
    assert!(run(&bank, &["show", "a", "--json"]).json()["claimed"].is_null());
}

#[test]
fn each_command_says_that_the_port_is_closed() {
    let port = tests::server::Port::claim();
    assert_all_name("refused", &crate::bank::url(ROLE, port.number(), "bank"));
}

#[tokio::test]
async fn each_command_says_that_no_connection_is_left_and_one_is_enough() {
    let bank = bank("no_room", false).await;
    let role = bank.role(&[]).await;
    bank.sql(&format!("ALTER ROLE {role} CONNECTION LIMIT 0"))
        .await;
    assert_all_name("too many connections", &bank.url(&role));
    bank.sql(&format!("ALTER ROLE {role} CONNECTION LIMIT 1"))
        .await;
    let shown = lockctl(NONE, &["show", "a", "--database", &bank.url(&role)]);
    says(&shown, 3, &["free, with no waiters"]);
}

#[tokio::test]
async fn names_of_keys_and_applications_stay_text() {
    let bank = bank("as_text", false).await;
    let (locks, key) = (bank.without_storage(), "a';--{gates}\\\"");
    let (mut tx, _) = begin(&bank, "payments").await;
    locks.lock(key).acquire_within(&mut tx).await.unwrap();
    tx.commit().await.unwrap();
    let (mut tx, _) = begin(&bank, "%27%22%5C$(x)").await;
    locks.lock(key).acquire_within(&mut tx).await.unwrap();
    let listed = run(&bank, &["ls", "--json"]);
    assert_eq!(column(&listed, "application"), json!(["'\"\\$(x)"]));
    let name = column(&listed, "holds")[0][0].take();
    says(
        &run(&bank, &["show", name.as_str().unwrap()]),
        0,
        &["held by a transaction"],
    );

    let rename = "UPDATE lockruntime.commits SET key = 'lib_lock:app:prod:' || chr(27) || '[2J'";
    tx.rollback().await.unwrap();
    bank.sql(rename).await;
    let (mut tx, _) = begin(&bank, "payments").await;
    locks.lock(key).acquire_within(&mut tx).await.unwrap();
    says(&run(&bank, &["ls"]), 0, &[r"$'\x1b[2J'"]);
}

#[tokio::test]
async fn a_database_that_cannot_be_read_is_never_shown_as_without_locks() {
    let (redis, database) = (RedisServer::start(), SERVERS.postgres.url(ROLE, "postgres"));
    for url in [NONE, &redis.url()] {
        let listed = lockctl(url, &["ls", "--database", &database]);
        assert_eq!((listed.code, &*listed.out), (1, ""), "{listed:?}");
        assert!(listed.complaints.contains("lockctl schema"), "{listed:?}");
    }
}

#[tokio::test]
async fn a_committed_claim_of_either_kind_is_not_called_a_success() {
    let bank = Bank::new();
    let (locks, with_within) = (bank.without_storage(), format!("{}-within", bank.key));
    let (mut tx, _) = begin(&bank, "payments").await;
    let once = locks.lock(lockruntime::raw(&with_within)).once(DAY);
    drop(once.claim_within::<i64, _>(&mut tx).await.unwrap());
    tx.commit().await.unwrap();
    for ending in ["COMMIT", "ROLLBACK"] {
        let key = format!("{}-{ending}", bank.key);
        let once = bank.locks.lock(lockruntime::raw(&key)).once(DAY);
        let ended = once.transaction(&bank.db, async |tx| {
            tx.run(ending).await.map_err(Failure::from)
        });
        ended.await.unwrap_err();
    }

    for name in ["within", "COMMIT", "ROLLBACK"] {
        let key = format!("{}-{name}", bank.key);
        let is_there = format!(
            "EXISTS (SELECT FROM lockruntime.commits WHERE id = sha256('{}-{name}'))",
            bank.record()
        );
        bank.until(&is_there).await;
        let shown = run(&bank, &["show", &key]);
        assert!(
            shown.out.contains("its outcome is unknown") && !shown.out.contains("succeeded"),
            "{shown:?}"
        );
        assert_eq!(
            run(&bank, &["show", &key, "--json"]).json()["claimed"],
            true
        );

        let (mut tx, _) = begin(&bank, "payments").await;
        let error = pay(&locks, &mut tx, &key).await.unwrap_err();
        tx.rollback().await.unwrap();
        assert!(
            matches!(error, LockError::NoResult { claimed: true, .. }),
            "{error}"
        );
        assert!(
            format!("{error:#}").contains("its outcome is unknown"),
            "{error}"
        );
        let body = axum::body::to_bytes(error.into_response().into_body(), usize::MAX).await;
        let problem: Value = serde_json::from_slice(&body.unwrap()).unwrap();
        assert_eq!(
            json!([problem["status"], problem["type"], problem["title"]]),
            json!([500, "urn:problem-type:lock-no-result", "Begun earlier"])
        );
        says(&run(&bank, &["forget", &key]), 0, &["forgot the claim"]);
    }
}
