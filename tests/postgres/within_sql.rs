//! The short file `within.sql`: it is enough for `within` and `lockctl`, and the migrations apply on top of it.

use std::io::Write;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures_util::future::join_all;
use lockruntime::schema::WITHIN;
use lockruntime::{LockManager, distributed_lock};
use sqlx::{PgConnection, PgPool};
use tests::lockctl::lockctl;
use tests::{Child, timing};
use tests_postgres::{ONLY_WITHIN, ROLE, book, pool};

use crate::bank::{self, Bank, Failure, SERVERS};

const REFERENCE: &str = include_str!("../../lockruntime/src/docs/backends/postgres.md");
const UNDO: &str = "DROP SCHEMA lockruntime CASCADE;";

/// The reference's block that starts with these words.
fn block(start: &str) -> &'static str {
    let blocks = REFERENCE.split("```").skip(1).step_by(2);
    let mut code = blocks.map(|block| block.split_once('\n').unwrap().1);
    code.find(|code| code.starts_with(start)).unwrap()
}

async fn grant_rights(bank: &Bank) {
    bank.sql(&block("GRANT").replace("payments", ROLE)).await;
}

/// A new database with the short file and a ledger. The service has only the rights that the reference names.
async fn short_bank(name: &'static str) -> Bank {
    SERVERS.postgres.create(name, "read committed").await;
    let bank = Bank::at(name, false);
    bank.sql(WITHIN).await;
    grant_rights(&bank).await;
    bank.sql("CREATE TABLE ledger (receipt bigserial, payment text); GRANT ALL ON ledger, ledger_receipt_seq TO app").await;
    bank
}

/// It shares its results with [`bank::pay`].
#[distributed_lock(key = "<key>", once = "24h", result_name = "pay", within = tx, manager = locks)]
async fn pay(locks: &LockManager, tx: &mut PgConnection, key: &str) -> Result<i64, Failure> {
    Ok(book(tx, key).await.unwrap())
}

async fn request(bank: &Bank, db: &PgPool, key: &str) -> i64 {
    let mut tx = db.begin().await.unwrap();
    let receipt = pay(&bank.locks, &mut tx, key).await.unwrap();
    tx.commit().await.unwrap();
    receipt
}

/// All that the schema has, as the server describes it.
async fn definitions(bank: &Bank) -> Vec<String> {
    let query = "\
        WITH relations AS (SELECT * FROM pg_class WHERE relnamespace = to_regnamespace('lockruntime'))
        SELECT pg_get_functiondef(oid) FROM pg_proc WHERE pronamespace = to_regnamespace('lockruntime')
        UNION SELECT concat_ws(' ', relname, relpersistence, reloptions, pg_get_indexdef(r.oid),
            ARRAY(SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = r.oid ORDER BY 1),
            ARRAY(SELECT concat_ws(' ', attname, format_type(atttypid, atttypmod), attnotnull, atthasdef) FROM pg_attribute
                  WHERE attrelid = r.oid AND attnum > 0 ORDER BY attnum)) FROM relations r
        ORDER BY 1";
    let all = sqlx::query_scalar(query).fetch_all(&bank.admin);
    all.await.unwrap()
}

#[tokio::test]
async fn its_definitions_equal_those_of_the_migrations() {
    let short = definitions(&short_bank("short_definitions").await).await;
    // eight functions, the table, and its two indexes
    assert_eq!(short.len(), 11, "{short:#?}");
    let migrated = definitions(&Bank::new()).await;
    for definition in short {
        assert!(migrated.contains(&definition), "{definition}");
    }
}

#[tokio::test]
async fn it_can_run_again_and_the_line_of_the_guide_undoes_it() {
    let bank = short_bank("short_undone").await;
    let first = request(&bank, &bank.admin, &bank.key).await;
    bank.sql(WITHIN).await;
    assert_eq!(request(&bank, &bank.admin, &bank.key).await, first);

    let guide = include_str!("../../lockruntime/src/docs/guide/within.md");
    assert!(guide.contains(UNDO) && WITHIN.contains(UNDO));
    bank.sql(UNDO).await;
    assert!(definitions(&bank).await.is_empty());
    assert_eq!(bank.receipts().await, [first]);
}

#[tokio::test]
async fn running_it_again_neither_waits_for_a_payment_nor_blocks_one() {
    let bank = short_bank("short_rerun").await;
    let db = pool(&bank.url(ROLE), 2);
    let mut open = db.begin().await.unwrap();
    pay(&bank.locks, &mut open, &bank.key).await.unwrap();
    let mut deploy = bank.admin.begin().await.unwrap();
    let rerun = sqlx::raw_sql(WITHIN).execute(&mut *deploy);
    timing::soon("the file runs", rerun).await.unwrap();
    timing::soon("another key is paid", request(&bank, &db, "other")).await;
    deploy.commit().await.unwrap();
    open.commit().await.unwrap();
    assert_eq!(bank.count("ledger").await, 2);
}

#[tokio::test]
async fn concurrent_runs_succeed_on_an_empty_database_and_on_one_that_has_it() {
    for (name, level) in [
        ("short_race", "read committed"),
        ("short_race_strict", "serializable"),
    ] {
        SERVERS.postgres.create(name, level).await;
        let bank = Bank::at(name, false);
        let owner = pool(&bank.url("postgres"), 4);
        for _ in 0..2 {
            let mut first = owner.begin().await.unwrap();
            sqlx::raw_sql(WITHIN).execute(&mut *first).await.unwrap();
            let others = [(); 3].map(async |()| {
                let mut tx = owner.begin().await.unwrap();
                // the session now remembers whether the schema exists
                for sql in ["SELECT to_regnamespace('lockruntime')", WITHIN] {
                    sqlx::raw_sql(sql).execute(&mut *tx).await.unwrap();
                }
                tx.commit().await.unwrap();
            });
            let commit = async {
                bank.until("count(*) = 3 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'").await;
                first.commit().await.unwrap();
            };
            tokio::join!(join_all(others), commit);
            assert_eq!(definitions(&bank).await.len(), 11);
        }
    }
}

/// Runs this program again, on a server of its own. All drivers send the same statements, so one of them is enough.
#[test]
fn it_is_enough_for_the_tests_of_within() {
    let with_transaction = [
        "within::mixed::",
        "a_caller_that_commits_after_a_panic_or_a_drop_blocks_the_key",
        "a_late_claim_of_either_kind",
    ];
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.env(ONLY_WITHIN, "1").arg("within::");
    for skipped in with_transaction.into_iter().chain(["other_driver"]) {
        command.args(["--skip", skipped]);
    }
    command.stdout(Stdio::piped());
    let mut tests = Child::start(command).unwrap();
    let report = std::io::read_to_string(tests.pipes().stdout.take().unwrap()).unwrap();
    assert!(tests.wait().success(), "{report}");
    assert!(report.matches("... ok").count() > 50, "{report}");
}

#[test]
fn lockctl_prints_it() {
    let printed = lockctl("", &["schema", "--within"]);
    assert_eq!((printed.code, &*printed.out), (0, WITHIN));
    let json = lockctl("", &["schema", "--within", "--json"]).json();
    assert_eq!(json["sql"], WITHIN);
    assert_eq!(lockctl("", &["schema", "1", "--within"]).code, 2);
}

#[tokio::test]
async fn it_is_enough_for_lockctl_and_doctor_still_checks_the_sweep() {
    let bank = short_bank("short_lockctl").await;
    let database = bank.url(ROLE);
    let assert_says = |words: &[&str], code: u8, text: &str| {
        let words = [words, &["--database", &database]].concat();
        let output = lockctl("none://?app=app&env=prod", &words);
        assert!(
            output.code == code && output.out.contains(text),
            "{words:?}: {output:?}"
        );
    };
    let first = request(&bank, &bank.admin, &bank.key).await;
    assert_says(&["show", &bank.key], 3, "has succeeded");
    assert_says(&["forget", &bank.key], 0, "");
    assert_ne!(request(&bank, &bank.admin, &bank.key).await, first);

    assert_says(&["doctor"], 0, "within.sql is applied");
    bank.sql("UPDATE lockruntime.commits SET expires = now() - interval '9 days'")
        .await;
    assert_says(&["doctor"], 4, "every minute");
    assert_says(&["sweep"], 0, "deleted 1 expired row");
    assert_says(&["doctor"], 0, "no problems");
    bank.sql("DROP FUNCTION lockruntime.take_gates").await;
    assert_says(&["doctor"], 4, "is missing migrations");
}

/// Runs the reference's command that applies the migrations.
async fn migrate(bank: &Bank) -> Output {
    let programs = sqlx::query_scalar("SELECT setting FROM pg_config WHERE name = 'BINDIR'");
    let programs: String = programs.fetch_one(&bank.admin).await.unwrap();
    let mut shell = Command::new("/bin/sh");
    let psql = block("lockctl schema")
        .strip_prefix("lockctl schema | ")
        .unwrap();
    shell.args(["-c", psql]).env("PATH", programs);
    shell.env("DATABASE_URL", bank.url("postgres"));
    shell.stdin(Stdio::piped());
    shell.stdout(Stdio::piped()).stderr(Stdio::piped());
    let run = move || {
        let mut psql = shell.spawn().unwrap();
        let script = lockctl("", &["schema"]).out;
        let mut input = psql.stdin.take().unwrap();
        input.write_all(script.as_bytes()).unwrap();
        drop(input);
        psql.wait_with_output().unwrap()
    };
    tokio::task::spawn_blocking(run).await.unwrap()
}

#[tokio::test]
async fn the_migrations_apply_on_top_beside_running_payments_and_lose_no_result() {
    let bank = short_bank("short_migrated").await;
    let db = pool(&bank.url(ROLE), 4);
    let refused = bank::pay(&bank.locks, &bank.db, &bank.key).await;
    // The error advises the same command as the reference, which this test runs.
    let command = format!("{:?}", format!("`{}`", block("lockctl schema").trim()));
    assert!(
        format!("{refused:?}").contains(command.trim_matches('"')),
        "{refused:?}"
    );

    let (paid, is_over) = (AtomicUsize::new(0), AtomicBool::new(false));
    // both payers pay the same keys, so each key has a duplicate
    let payer = async || {
        let mut receipts = Vec::new();
        while !is_over.load(Ordering::Relaxed) {
            receipts.push(request(&bank, &db, &receipts.len().to_string()).await);
            paid.fetch_add(1, Ordering::Relaxed);
        }
        receipts
    };
    let payments_go_on = async || {
        let goal = paid.load(Ordering::Relaxed) + 6;
        let go_on = || paid.load(Ordering::Relaxed) >= goal;
        timing::until("the payments go on", timing::timeout(), go_on).await;
    };
    let operator = async {
        let mut open = db.begin().await.unwrap();
        let receipt = pay(&bank.locks, &mut open, &bank.key).await.unwrap();
        payments_go_on().await;
        let migrated = timing::soon("it waits for no payment", migrate(&bank)).await;
        assert!(migrated.status.success(), "{migrated:?}");
        open.commit().await.unwrap();
        payments_go_on().await;
        is_over.store(true, Ordering::Relaxed);
        receipt
    };
    let (receipt, payers) = tokio::join!(operator, join_all([payer(), payer()]));

    grant_rights(&bank).await;
    assert_eq!(definitions(&bank).await, definitions(&Bank::new()).await);
    let locks = bank.manager(&bank.url(ROLE));
    let with_transaction = async |key: &str| bank::pay(&locks, &bank.db, key).await.unwrap();
    assert_eq!(with_transaction(&bank.key).await, receipt);
    let ledger = sqlx::query_scalar(
        "SELECT receipt FROM ledger WHERE payment <> $1 ORDER BY payment::bigint",
    );
    let ledger: Vec<i64> = ledger.bind(&bank.key).fetch_all(&db).await.unwrap();
    assert!(payers.iter().all(|receipts| ledger.starts_with(receipts)));
    assert!(payers.contains(&ledger));
    for (key, receipt) in ledger.iter().enumerate().step_by(ledger.len() / 6) {
        assert_eq!(with_transaction(&key.to_string()).await, *receipt);
    }
    let new = with_transaction("new").await;
    assert_eq!(request(&bank, &db, "new").await, new);
}
