//! `jobs`, and a job's status in `show` and `copy`.

use std::future::{pending, ready};
use std::time::Duration;

use lockruntime::cli::{NO_REPLY, NOT_HELD, SUCCESS, USAGE_ERROR};
use lockruntime::{JobState, LockManager};
use serde_json::{Value, json};
use tests::lockctl::lockctl;
use tests::masters::Masters;
use tests::{RedisServer, timing};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::copying::{bare, result_key};
use crate::{on_each_backend, on_redis_and_postgres};

/// No test meets the end of this period, or its second poll.
const HALF_A_YEAR: Duration = Duration::from_hours(182 * 24);

async fn await_state(locks: &LockManager, key: &'static str, state: JobState) {
    let has_state = async || {
        let status = locks.job_status(key).await.unwrap();
        status.is_some_and(|status| status.state == state)
    };
    timing::until_async(key, has_state).await;
}

/// Runs a job once, and returns when its period's key is stored.
async fn run_once(locks: &LockManager, key: &'static str) {
    let (sender, mut runs) = mpsc::unbounded_channel();
    let job = locks.every(key, HALF_A_YEAR).attempts(1);
    let task = tokio::spawn(job.run(move |run| ready(sender.send(run))));
    await_state(locks, key, JobState::Succeeded).await;
    task.abort();
    // The channel closes with the job's loop.
    while runs.recv().await.is_some() {}
}

fn column(list: &Value, field: &str) -> Value {
    let jobs = list["jobs"].as_array().unwrap().iter();
    jobs.map(|job| job[field].clone()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_are_listed_with_failures_first_and_without_their_errors() {
    on_each_backend(async |url, locks| {
        let output = lockctl(url, &["jobs"]);
        assert!(
            output.out.starts_with("no jobs were found under app"),
            "{output:?}"
        );
        run_once(locks, "job:done").await;
        let mut jobs = JoinSet::new();
        let job = locks.cron("job:leap", "0 9 29 2 *", "Europe/Berlin");
        jobs.spawn(job.attempts(3).run(|_| ready(Err("it isn't due"))));
        let job = locks.every("job:long", HALF_A_YEAR).until_success();
        jobs.spawn(job.run(|_| pending::<Result<(), String>>()));
        let job = locks.every("job:mail", HALF_A_YEAR).attempts(1);
        jobs.spawn(job.run(|_| ready(Err("password=secret"))));
        await_state(locks, "job:leap", JobState::Waiting).await;
        await_state(locks, "job:long", JobState::Running).await;
        await_state(locks, "job:mail", JobState::Failed).await;

        let list = lockctl(url, &["jobs", "--json"]).json();
        assert_eq!(list["complete"], true, "{list}");
        for (field, expected) in [
            (
                "key",
                json!(["job:mail", "job:done", "job:leap", "job:long"]),
            ),
            (
                "state",
                json!(["failed", "succeeded", "waiting", "running"]),
            ),
            ("gaveUp", json!([true, false, false, false])),
            ("needsAttention", json!([true, false, false, false])),
            ("attempt", json!([1, 1, null, 1])),
        ] {
            assert_eq!(column(&list, field), expected, "{url}: {list}");
        }
        let next_due = list["jobs"][2]["nextDueAt"].as_str().unwrap();
        assert!(next_due.ends_with("-02-29T08:00:00Z"), "{list}");
        assert_eq!(list["jobs"][1]["lastSuccessAt"], list["jobs"][1]["endedAt"]);
        let table = lockctl(url, &["jobs"]);
        assert_eq!(table.code, SUCCESS, "{table:?}");
        let first = table.out.lines().nth(1).unwrap();
        assert!(
            first.contains("failed, gave up") && first.contains("1 of 1"),
            "{first}"
        );
        assert!(
            table.out.contains("0 9 29 2 * in Europe/Berlin"),
            "{table:?}"
        );
        let stored = lockctl(url, &["results", "--values"]).out;
        assert!(
            stored.contains("failed") && !stored.contains("secret"),
            "{stored}"
        );

        let shown = lockctl(url, &["show", "job:mail", "--json"]).json();
        assert_eq!(shown["job"], list["jobs"][0]);
        let shown = lockctl(url, &["show", "job:done"]);
        assert_eq!(shown.complaints, "");
        for words in ["succeeded", "last success", "host", "jobs run job:done"] {
            assert!(shown.out.contains(words), "{words}: {shown:?}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_waits_for_an_instance_and_a_removed_job_can_be_forgotten() {
    on_redis_and_postgres(async |url, locks| {
        for verb in ["run", "forget"] {
            let output = lockctl(url, &["jobs", verb, "job:100%"]);
            assert_eq!(output.code, NOT_HELD, "{output:?}");
            assert!(output.complaints.contains("there is no job"), "{output:?}");
        }
        run_once(locks, "job:100%").await;
        let list = lockctl(url, &["jobs", "--json"]).json();
        assert_eq!(column(&list, "key"), json!(["job:100%25"]));
        let output = lockctl(url, &["jobs", "run", "job:100%25", "--json"]);
        assert_eq!(output.json()["requested"], true, "{output:?}");
        assert!(lockctl(url, &["jobs"]).out.contains("run requested"));

        let job = locks.every("job:100%", HALF_A_YEAR).attempts(1);
        let task = tokio::spawn(job.run(|_| ready(Err("it has run again"))));
        await_state(locks, "job:100%", JobState::Failed).await;
        task.abort();
        assert_eq!(lockctl(url, &["jobs", "forget", "job:100%"]).code, SUCCESS);
        assert_eq!(lockctl(url, &["jobs", "--json"]).json()["jobs"], json!([]));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_status_that_cannot_be_read_makes_the_list_incomplete() {
    let server = RedisServer::start();
    let locks = server.manager();
    for key in ["job:fine", "job:broken"] {
        run_once(&locks, key).await;
    }
    let status = result_key("%40job:job:broken");
    server
        .raw()
        .run::<()>(&["SET", &status, "other \n[]", "KEEPTTL"]);
    let output = lockctl(&server.url(), &["jobs"]);
    assert_eq!(output.code, NO_REPLY);
    assert!(
        output.complaints.contains("incomplete: job:broken"),
        "{output:?}"
    );
    let list = lockctl(&server.url(), &["jobs", "--json"]).json();
    assert_eq!(list["complete"], false);
    assert_eq!(column(&list, "key"), json!(["job:fine"]));
    assert!(locks.job_status("job:broken").await.is_err());
    // This is the error's advice.
    let output = lockctl(&server.url(), &["jobs", "forget", "job:broken"]);
    assert_eq!(output.code, SUCCESS, "{output:?}");
    assert_eq!(lockctl(&server.url(), &["jobs"]).code, SUCCESS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_brings_a_missing_status_and_keeps_the_targets_without_a_word() {
    let source = RedisServer::start();
    let target = RedisServer::start();
    for key in ["job:both", "job:moved"] {
        run_once(&source.manager(), key).await;
    }
    let locks = target.manager();
    run_once(&locks, "job:both").await;
    locks.run_job_now("job:both").await.unwrap();
    let output = lockctl(
        &target.url(),
        &["copy", "--from", &bare(&source), "--write"],
    );
    assert_eq!(output.code, SUCCESS, "{output:?}");
    assert!(!format!("{output:?}").contains("job:both"), "{output:?}");
    let list = lockctl(&target.url(), &["jobs", "--json"]).json();
    assert_eq!(column(&list, "key"), json!(["job:both", "job:moved"]));
    assert_eq!(column(&list, "requested"), json!([true, false]));
}

#[test]
fn a_quorum_has_no_jobs() {
    let output = lockctl(&Masters::start(3).url(), &["jobs"]);
    assert_eq!(output.code, USAGE_ERROR, "{output:?}");
}
