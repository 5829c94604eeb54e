//! The job of `guide/once.md`, with text ids and a bank whose lookup the tests control.

#![expect(unreachable_pub, reason = "the files are those of the guide")]

#[path = "../pages/guide/code/reconcile.rs"]
mod job;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use lockruntime::testing::TestLocks;
use lockruntime::{LockError, LockManager, distributed_lock};
use metrics_exporter_prometheus::PrometheusBuilder;
use tests::postgres::PostgresServer;
use tests::{RedisServer, timing};
use tests_postgres::{execute, pool};
use tokio::time::sleep;

use crate::one_run::run_once;
use bank::{Bank, BankError};

thread_local! {
    /// How long a second of the job lasts. It is short, so that a test needn't wait for the jitter.
    static SECOND: Cell<Duration> = const { Cell::new(Duration::from_millis(2)) };
}

fn seconds(count: u32) -> Duration {
    SECOND.get() * count
}

mod bank {
    use std::sync::{Arc, Mutex, MutexGuard};

    pub type BankError = Box<dyn std::error::Error + Send + Sync>;

    #[derive(Default)]
    pub struct Books {
        pub charges: Vec<String>,
        pub lookups: Vec<String>,
        pub is_lagging: bool,
        pub is_down: bool,
        pub db: Option<sqlx::PgPool>,
    }

    /// A receipt is the id of its charge.
    #[derive(Clone, Default)]
    pub struct Bank(Arc<Mutex<Books>>);

    impl Bank {
        pub fn books(&self) -> MutexGuard<'_, Books> {
            self.0.lock().unwrap()
        }

        pub async fn find_charge(&self, id: String) -> Result<Option<String>, BankError> {
            let mut books = self.books();
            books.lookups.push(id.clone());
            if books.is_down {
                return Err("the bank is down".into());
            }
            Ok((books.charges.contains(&id) && !books.is_lagging).then_some(id))
        }

        pub async fn save(&self, receipt: &str) -> Result<(), BankError> {
            let db = self.books().db.clone();
            if let Some(db) = db {
                let insert = sqlx::query("INSERT INTO receipts VALUES ($1) ON CONFLICT DO NOTHING");
                insert.bind(receipt).execute(&db).await?;
            }
            Ok(())
        }
    }
}

const MINUTE: Duration = Duration::from_secs(60);
const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Charges, and then times out.
#[distributed_lock(key = "boleto:<id>", with(id = id.to_lowercase()), once = ttl, on_interrupted = "refuse", manager = locks, ignore(bank, id, ttl), allow(expiring_mark))]
async fn pay(
    locks: &LockManager,
    bank: &Bank,
    id: &str,
    ttl: Duration,
) -> Result<String, BankError> {
    let _effect = lockruntime::start_effect();
    bank.books().charges.push(id.to_owned());
    Err("the reply timed out".into())
}

async fn assert_is_refused(locks: &LockManager, bank: &Bank, id: &str) {
    let error = pay(locks, bank, id, WEEK).await.unwrap_err();
    let is_refused = matches!(error.downcast_ref(), Some(LockError::Interrupted { .. }));
    assert!(is_refused, "{error}");
}

/// Runs the job once, and returns the number of marks that it reports.
async fn reconcile(locks: &LockManager, bank: &Bank) -> usize {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _local = metrics::set_default_local_recorder(&recorder);
    let now = || UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    let started_at = now();
    run_once(async |run| job::reconcile(locks.clone(), bank.clone(), run).await).await;
    let text = recorder.handle().render();
    let read = |name: &str| text.lines().find_map(|it| it.strip_prefix(name)).unwrap();
    let counted_at: f64 = read("unresolved_marks_timestamp_seconds ").parse().unwrap();
    assert!((started_at..=now()).contains(&counted_at));
    read("unresolved_marks ").parse().unwrap()
}

fn start_postgres() -> (PostgresServer, LockManager) {
    let postgres = PostgresServer::start(&["fsync=off"]);
    postgres.create("marks");
    let locks = LockManager::from_url(&tests::postgres::url(&postgres.address(), "marks"));
    (postgres, locks.unwrap())
}

#[tokio::test]
async fn a_mark_stays_if_the_bank_spells_its_id_differently() {
    let redis = RedisServer::start_durable();
    let locks = redis.manager();
    let bank = Bank::default();
    pay(&locks, &bank, "INV-7F", WEEK).await.unwrap_err();
    assert_eq!(reconcile(&locks, &bank).await, 1);
    assert_eq!(bank.books().lookups, ["inv-7f"]);
    assert_is_refused(&locks, &bank, "INV-7F").await;
    assert_eq!(bank.books().charges, ["INV-7F"]);
}

#[tokio::test]
async fn a_mark_stays_and_is_reported_until_the_lookup_has_its_charge() {
    let redis = RedisServer::start_durable();
    let locks = redis.manager();
    let bank = Bank::default();
    pay(&locks, &bank, "a:7", WEEK).await.unwrap_err();
    bank.books().is_lagging = true;
    for is_down in [true, false] {
        bank.books().is_down = is_down;
        assert_eq!(reconcile(&locks, &bank).await, 1);
        assert_is_refused(&locks, &bank, "a:7").await;
    }
    bank.books().is_lagging = false;
    assert_eq!(reconcile(&locks, &bank).await, 0);
    assert_eq!(pay(&locks, &bank, "a:7", WEEK).await.unwrap(), "a:7");
    assert_eq!(bank.books().charges, ["a:7"]);
}

#[tokio::test]
async fn an_incomplete_list_is_never_reported_as_no_marks() {
    let (postgres, locks) = start_postgres();
    let bank = Bank::default();
    pay(&locks, &bank, "42", WEEK).await.unwrap_err();
    // This deletes the name of the marked key, as an old release does.
    postgres.sql("marks").run("DELETE FROM lockruntime.locks");
    assert_eq!(locks.list_interrupted("*").await.unwrap().keys, []);
    assert_eq!(reconcile(&locks, &bank).await, 1);
}

#[tokio::test]
async fn a_receipt_is_only_recorded_after_its_row() {
    let (postgres, locks) = start_postgres();
    let url = format!("postgres://postgres@{}/marks", postgres.address());
    let bank = Bank::default();
    bank.books().db = Some(pool(&url, 1));
    for id in ["saved", "unsaved"] {
        pay(&locks, &bank, id, WEEK).await.unwrap_err();
    }
    // Saving fails while the table is missing.
    assert_eq!(reconcile(&locks, &bank).await, 2);
    assert_is_refused(&locks, &bank, "unsaved").await;

    execute(&url, "CREATE TABLE receipts (id text PRIMARY KEY)").await;
    bank.save("saved").await.unwrap();
    assert_eq!(reconcile(&locks, &bank).await, 0);
    assert_eq!(
        pay(&locks, &bank, "unsaved", WEEK).await.unwrap(),
        "unsaved"
    );
    let rows: usize = postgres.sql("marks").value("SELECT count(*) FROM receipts");
    assert_eq!(rows, 2);
}

/// The chance that 100 runs miss a key is below one in a billion.
#[tokio::test]
async fn each_key_gets_its_turn_under_a_quota_whatever_its_ttl_as_others_come_and_go() {
    let redis = RedisServer::start_durable();
    let locks = redis.manager();
    let bank = Bank::default();
    bank.books().is_lagging = true;
    let mut waiting = BTreeSet::new();
    for number in 1..=30 {
        let id = format!("old-{number}");
        pay(&locks, &bank, &id, WEEK / 7 * number)
            .await
            .unwrap_err();
        waiting.insert(id);
    }
    for run in 0..100 {
        let newcomer = format!("new-{run}");
        pay(&locks, &bank, &newcomer, WEEK).await.unwrap_err();
        assert_eq!(reconcile(&locks, &bank).await, 31);
        let not_done = async || Ok::<_, ()>(lockruntime::Resolution::<()>::NotDone);
        let resolved = locks
            .resolve(lockruntime::key!("boleto:<newcomer>"), not_done)
            .await;
        assert_eq!(resolved.unwrap(), Ok(lockruntime::Resolved::NotDone));
        let lookups = std::mem::take(&mut bank.books().lookups);
        assert_eq!(lookups.len(), 20);
        // A run that a time limit cuts short only makes its first lookups.
        for id in lookups.iter().take(8) {
            waiting.remove(id);
        }
        if waiting.is_empty() {
            break;
        }
    }
    assert!(waiting.is_empty(), "{waiting:?}");
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_held_at_the_start_of_every_period_gets_its_turn() {
    SECOND.set(Duration::from_secs(1));
    let process = TestLocks::new();
    let locks = process.manager();
    let bank = Bank::default();
    pay(locks, &bank, "42", WEEK).await.unwrap_err();
    // The client takes its key before each period, and releases it five seconds into that period.
    let (sender, mut periods) = tokio::sync::mpsc::unbounded_channel();
    let clock = locks.every("job:clock", MINUTE).until_success();
    tokio::spawn(clock.run(move |_| std::future::ready(sender.send(()))));
    periods.recv().await.unwrap(); // The first run starts in the middle of a period.
    for minute in 0..40 {
        let retry = locks.lock("boleto:42").acquire().await.unwrap();
        periods.recv().await.unwrap();
        if minute == 0 {
            tokio::spawn(job::run_job(locks.clone(), bank.clone()));
        }
        sleep(Duration::from_secs(5)).await;
        retry.release().await.unwrap();
        sleep(MINUTE / 2).await;
    }
    assert_eq!(pay(locks, &bank, "42", WEEK).await.unwrap(), "42");
}

/// With a wrong id, the job would miss the charge, or record another payment's receipt.
#[tokio::test]
async fn the_job_decodes_any_text_id_from_its_key_or_fails() {
    let long = "7".repeat(600);
    for id in [
        "42",
        "INV-2026:0042",
        "50%",
        "%3A",
        "%~",
        "boleto:1",
        "{é}\n",
        &long,
    ] {
        let locks = LockManager::memory();
        let key = lockruntime::key!("boleto:<id>");
        let times_out = locks
            .lock(&key)
            .once(timing::timeout())
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(async || {
                lockruntime::start_effect();
                Err::<(), _>("no answer")
            });
        times_out.await.unwrap().unwrap_err();
        let entry = locks.list_interrupted("*").await.unwrap().keys.remove(0);
        let whole = ["boleto", id].map(String::from).to_vec();
        assert_eq!(entry.values(), (id != long).then_some(whole));
    }
}
