//! The metrics by their documented names.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::OnceLock;
use std::time::Duration;

use futures_util::FutureExt;
use lockruntime::testing::TestLocks;
use lockruntime::{LockManager, OnLost};
use metrics_exporter_prometheus_0_18 as older;
use tests::calls::variant;
use tests::{RedisServer, meters, tidy, timing, wire};
use tokio::time::sleep;

pub(crate) const DOCS: &str = include_str!("../../lockruntime/src/docs/monitoring.md");
pub(crate) const DASHBOARD: &str = include_str!("../../examples/ops/grafana-dashboard.json");
pub(crate) const ALERTS: &str = include_str!("../../examples/ops/prometheus-alerts.yml");
const FINISHED: &str = "lockruntime_job_finished_timestamp_seconds";
const FAILURES: &str = "lockruntime_background_failures_total";
const SECOND: Duration = Duration::from_secs(1);

/// Makes everything happen that is counted.
async fn everything() {
    meters::count();
    let mut server = RedisServer::start();
    let after = timing::millis(30);
    let builder = server.manager_builder().warn_after(after).warn_queue(0);
    let locks = builder.build().unwrap();
    let guard = locks.lock("counted").acquire().await.unwrap();
    locks.lock("counted").try_acquire().await.unwrap_err();
    locks
        .lock("counted")
        .wait(after * 2)
        .acquire()
        .await
        .unwrap_err();
    let renewed = || meters::value("lockruntime_renewals_total", &["result=\"ok\""]) > 0.0;
    timing::until("it is renewed", timing::timeout(), renewed).await;
    let is_stuck = || meters::names().contains("lockruntime_stuck_calls");
    timing::until("it counts as stuck", timing::timeout(), is_stuck).await;
    guard.release().await.unwrap();
    for _ in 0..2 {
        let once = locks
            .lock("counted")
            .once(after * 10)
            .on_interrupted(lockruntime::OnInterrupted::Run);
        let done = once.run(async || Ok::<_, String>(1));
        done.await.unwrap().unwrap();
    }
    crate::mismatches::refuse_one(&locks).await;
    let cap = locks
        .lock("counted")
        .max_hold(after)
        .run(std::future::pending::<()>);
    cap.await.unwrap_err();
    for _ in 0..2 {
        let once = locks
            .lock("marked")
            .max_hold(after)
            .once(timing::timeout())
            .on_interrupted(lockruntime::OnInterrupted::Run);
        once.run(std::future::pending::<Result<(), ()>>)
            .await
            .unwrap_err();
    }
    let job = locks
        .every("job:everything", timing::timeout())
        .until_success();
    let job = tokio::spawn(job.run(|_| std::future::ready(Ok::<_, String>(()))));
    let is_finished = || meters::value(FINISHED, &["job:everything"]) > 0.0;
    timing::until("the job runs", timing::timeout(), is_finished).await;
    job.abort();
    let calendar = locks.cron("job:calendar", "never", "UTC").attempts(1);
    calendar
        .run(|_| ready(Err("it has run")))
        .await
        .unwrap_err();
    let leader = locks.leader("leader:everything");
    let leader = tokio::spawn(leader.run(|_| ready(Err("it fails"))));
    let has_failed = || meters::value(FAILURES, &["leader:everything"]) > 0.0;
    timing::until("the step fails", timing::timeout(), has_failed).await;
    leader.abort();
    let raw = server.raw();
    let lost = locks.lock("counted").on_lost(OnLost::Cancel).run(async || {
        raw.run::<()>(&["DEL", &wire::record("counted")]);
        std::future::pending::<()>().await;
    });
    lost.await.unwrap_err();
    let guard = locks.lock("counted").acquire().await.unwrap();
    server.kill();
    drop(guard);
    locks.lock("unserved").try_acquire().await.unwrap_err();
    let failed = || meters::value("lockruntime_release_failures_total", &[]) > 0.0;
    timing::until("a release fails", timing::timeout(), failed).await;
}

/// All words of a text that begin like a metric of ours, without what Prometheus adds to a histogram's name.
pub(crate) fn named(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let ours = words.filter(|word| word.starts_with("lockruntime_"));
    let plain = |word: &str| {
        let ends = ["_bucket", "_sum", "_count"];
        let end = ends.iter().find_map(|end| word.strip_suffix(end));
        end.unwrap_or(word).to_owned()
    };
    ours.map(plain).collect()
}

#[tokio::test]
async fn documented_exported_and_watched_are_the_same_names() {
    everything().await;
    let exported = meters::names();
    let documented = named(DOCS);
    assert_eq!(exported, documented);
    for (file, text) in [("dashboard", DASHBOARD), ("alerts", ALERTS)] {
        let watched = named(text);
        assert!(watched.len() > 3, "{file}: {watched:?}");
        assert!(
            watched.is_subset(&exported),
            "{file}: {:?}",
            &watched - &exported
        );
    }
    // no label can explode: no key, only what is written in the source, and the addresses of servers
    let text = meters::scrape();
    assert!(!text.contains("counted"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_jobs_gauge_shows_the_start_of_the_last_period_that_any_instance_has_finished() {
    const HOUR: Duration = Duration::from_secs(60 * 60);
    meters::count();
    let process = TestLocks::new();
    let locks = process.manager();
    let label = "template=\"job:gauge\"";
    let (sender, mut periods) = tokio::sync::mpsc::unbounded_channel();
    let job = locks
        .every("job:gauge", HOUR)
        .until_success()
        .offset(HOUR / 4);
    tokio::spawn(job.run(move |run| {
        sender.send(run.period()).unwrap();
        std::future::ready(Err("it fails on this instance"))
    }));
    let first = periods.recv().await.unwrap();
    while periods.recv().await == Some(first) {}
    let length = meters::value("lockruntime_job_period_seconds", &[label]);
    assert_eq!(length, 3_600.0);
    assert_eq!(meters::value(FINISHED, &[label]), 0.0);

    tokio::time::sleep(HOUR / 120).await;
    let key = format!("job:gauge:{}", first + 1);
    let elsewhere = locks
        .lock(lockruntime::raw(&key))
        .once(HOUR * 2)
        .on_interrupted(lockruntime::OnInterrupted::Run);
    let finished = elsewhere.run(async || Ok::<_, ()>(()));
    finished.await.unwrap().unwrap();
    tokio::time::sleep(HOUR * 3).await;
    let start = HOUR * u32::try_from(first + 1).unwrap() + HOUR / 4;
    assert_eq!(meters::value(FINISHED, &[label]), start.as_secs_f64());
    assert!(!meters::scrape().contains(&key));
}

/// `None` if the gauge isn't exported.
fn read_gauge(name: &str, key: &str) -> Option<f64> {
    let series = format!("{name}{{template=\"{key}\"}} ");
    let text = meters::scrape();
    let value = text.lines().find_map(|line| line.strip_prefix(&series))?;
    value.parse().ok()
}

#[tokio::test(start_paused = true)]
async fn a_leader_exports_1_and_a_follower_0_without_overwriting_it() {
    meters::count();
    let process = TestLocks::new();
    let locks = process.another_process_with(|builder| builder.wait(SECOND));
    let locks = locks.unwrap().manager().clone();
    let leading = || read_gauge("lockruntime_leading", "leader:gauge");
    let elsewhere = process.manager().lock("leader:gauge").acquire().await;
    let first = locks.leader("leader:gauge").campaign().unwrap();
    assert_eq!(leading(), Some(0.0));
    sleep(SECOND * 60).await;
    assert_eq!(leading(), Some(0.0));
    drop(elsewhere);
    sleep(SECOND).await;
    let second = locks.leader("leader:gauge").campaign().unwrap();
    for _ in 0..20 {
        assert_eq!(leading(), Some(1.0));
        sleep(SECOND).await;
    }
    drop((second, first));
    sleep(SECOND).await;
    assert_eq!(leading(), Some(0.0));
    for counter in ["lockruntime_refused_total", FAILURES] {
        assert_eq!(meters::value(counter, &["leader:gauge"]), 0.0);
    }
}

#[tokio::test(start_paused = true)]
async fn an_exporter_that_starts_after_the_election_learns_who_leads() {
    let process = TestLocks::new();
    let _leadership = process.manager().leader("leader:late").campaign().unwrap();
    sleep(SECOND).await;
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _installed = metrics_0_25::set_default_local_recorder(&recorder);
    sleep(SECOND * 5).await;
    let text = recorder.handle().render();
    assert!(text.contains("lockruntime_leading{template=\"leader:late\"} 1\n"));
}

#[tokio::test(start_paused = true)]
async fn the_step_gauge_starts_with_the_term_and_stands_still_during_a_step() {
    meters::count();
    let process = TestLocks::new();
    let leader = process.manager().leader("leader:steps");
    tokio::spawn(leader.run(|_| sleep(SECOND * 10).map(Ok::<(), String>)));
    let read = || {
        read_gauge(
            "lockruntime_step_finished_timestamp_seconds",
            "leader:steps",
        )
        .unwrap()
    };
    sleep(SECOND).await;
    let elected = read();
    sleep(SECOND * 8).await;
    assert_eq!(read(), elected);
    sleep(SECOND * 2).await;
    assert_eq!((read() - elected).round(), 10.0);
}

#[tokio::test(start_paused = true)]
async fn a_calendars_deadline_waits_for_a_long_run_and_stays_behind_once_it_has_given_up() {
    const HOUR: f64 = 3_600.0;
    const FRIDAY_AT_NINE: u64 = 1_804_237_200;
    meters::count();
    let start = std::time::UNIX_EPOCH + Duration::from_secs(FRIDAY_AT_NINE - 30);
    let process = TestLocks::starting_at(start);
    let job = process
        .manager()
        .cron("job:deadline", "0 9 * * MON-FRI", "UTC");
    let mut outcomes = [Ok(()), Err("no printer")].into_iter();
    tokio::spawn(job.attempts(1).run(move |_| {
        let outcome = outcomes.next().unwrap();
        async move {
            sleep(Duration::from_hours(2)).await;
            outcome
        }
    }));
    for (seconds, hours_after_nine) in [
        (1, 1.0),
        (60, 54.0),
        (2 * 3_600, 73.0),
        (72 * 3_600, 72.0 + 600.0 / HOUR),
    ] {
        sleep(SECOND * seconds).await;
        let deadline = read_gauge("lockruntime_job_deadline_timestamp_seconds", "job:deadline");
        let expected = FRIDAY_AT_NINE as f64 + hours_after_nine * HOUR;
        assert_eq!(deadline, Some(expected.round()), "{seconds}");
    }
}

#[tokio::test(start_paused = true)]
async fn failed_runs_steps_and_terms_are_counted_and_a_returned_term_is_not() {
    meters::count();
    let process = TestLocks::new();
    let locks = process.manager();
    tokio::spawn(
        locks
            .every("failing:run", SECOND * 3_600)
            .until_success()
            .run(|_| ready(Err("no"))),
    );
    tokio::spawn(locks.leader("failing:step").run(|_| ready(Err("no"))));
    tokio::spawn(locks.leader("failing:term").run_term(|_| ready(Err("no"))));
    tokio::spawn(
        locks
            .leader("returning")
            .run_term(|_| ready(Ok::<_, String>(()))),
    );
    sleep(SECOND / 2).await;
    for kind in ["run", "step", "term"] {
        let labels = [&*format!("failing:{kind}"), &format!("kind=\"{kind}\"")];
        assert!(meters::value(FAILURES, &labels) >= 1.0, "{kind}");
    }
    assert_eq!(meters::value(FAILURES, &["returning"]), 0.0);
}

#[tokio::test]
async fn work_that_is_refused_at_its_start_exports_the_gauge_that_its_alert_needs() {
    meters::count();
    let only_within = LockManager::without_storage("billing", "test").unwrap();
    for (locks, key) in [
        (LockManager::memory(), "refused:setting"),
        (only_within, "refused:manager"),
    ] {
        let job = locks
            .every(key, SECOND * 60)
            .until_success()
            .offset(SECOND * 60);
        job.run(|_| ready(Err("it has run"))).await.unwrap_err();
        assert_eq!(
            read_gauge("lockruntime_job_period_seconds", key),
            Some(60.0)
        );
        let leader = locks.leader(key).lease(Duration::ZERO);
        leader.run(|_| ready(Err("it has led"))).await.unwrap_err();
        assert_eq!(read_gauge("lockruntime_leading", key), Some(0.0));
    }
}

/// The guard API only has a template if the caller sets one.
#[tokio::test]
async fn what_is_locked_by_hand_is_counted_by_its_template() {
    meters::count();
    let locks = LockManager::memory();
    let label = "template=\"by-hand:<n>\"";
    locks
        .lock(lockruntime::raw("by-hand:1").template("by-hand:<n>"))
        .run(async || {})
        .await
        .unwrap();
    assert_eq!(
        meters::value("lockruntime_hold_seconds_count", &[label]),
        1.0
    );
}

/// Two hundred refusals, as many timeouts and as many successful calls cause no warning, but one lost lock does. The metrics count all
/// of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn contention_is_counted_and_causes_no_warning() {
    const TIMES: u32 = 200;
    meters::count();
    let server = RedisServer::start();
    let locks = server.manager();
    let template = "contended:<n>";
    let by = format!("template=\"{template}\"");
    let guard = locks
        .lock(lockruntime::raw("contended:held").template(template))
        .acquire()
        .await
        .unwrap();
    for _ in 0..TIMES {
        let busy = locks
            .lock(lockruntime::raw("contended:held").template(template))
            .try_acquire()
            .await
            .unwrap_err();
        assert_eq!(variant(&busy), "Busy");
    }
    let waits = (0..TIMES).map(|_| {
        locks
            .lock(lockruntime::raw("contended:held").template(template))
            .wait(timing::millis(1))
            .acquire()
    });
    for wait in futures_util::future::join_all(waits).await {
        // with so many callers, some may get no reply within such a short wait
        let error = wait.unwrap_err();
        assert!(error.is_busy() || variant(&error) == "Backend", "{error}");
    }
    for _ in 0..TIMES {
        locks
            .lock(lockruntime::raw("contended:good").template(template))
            .acquire()
            .await
            .unwrap()
            .release()
            .await
            .unwrap();
    }
    server
        .raw()
        .run::<()>(&["DEL", &wire::record("contended:held")]);
    timing::soon("the loss is noticed", guard.lost()).await;
    drop(guard);

    let refused = |reason: &str| meters::value("lockruntime_refused_total", &[&by, reason]);
    let times = f64::from(TIMES);
    assert_eq!(refused("reason=\"busy\""), times);
    assert_eq!(
        refused("reason=\"wait_timed_out\"") + refused("reason=\"failed\""),
        times
    );
    assert_eq!(
        meters::value("lockruntime_wait_seconds_count", &[&by]),
        times + 1.0
    );
    assert_eq!(
        meters::value("lockruntime_hold_seconds_count", &[&by]),
        times
    );
    assert_eq!(meters::value("lockruntime_lost_total", &[&by]), 1.0);
    tidy::end(&server, "contended", timing::lease(), 1).await;
}

/// Installs the exporter for `metrics` 0.24, once per process.
pub(crate) fn install_older_exporter() -> &'static older::PrometheusHandle {
    static HANDLE: OnceLock<older::PrometheusHandle> = OnceLock::new();
    HANDLE.get_or_init(|| older::PrometheusBuilder::new().install_recorder().unwrap())
}

#[test]
fn the_feature_metrics_serves_both_versions() {
    let manifest = include_str!("../../lockruntime/Cargo.toml");
    assert!(manifest.contains("\nmetrics = [\"metrics-0_24\", \"metrics-0_25\"]\n"));
}

#[tokio::test]
async fn with_both_features_the_exporter_of_each_version_counts_a_call_once() {
    meters::count();
    let older = install_older_exporter();
    let locks = LockManager::from_url("memory://").unwrap();
    locks
        .lock(lockruntime::raw("both").template("both"))
        .run(async || {})
        .await
        .unwrap();
    let line = "lockruntime_wait_seconds_count{template=\"both\",mode=\"queue\"} 1\n";
    for text in [older.render(), meters::scrape()] {
        assert!(text.contains(line), "{text}");
    }
}
