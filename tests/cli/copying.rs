//! `copy`: what it writes, what it lists, and what it refuses.

use std::time::Duration;

use lockruntime::cli::{NOT_HELD, SUCCESS, USAGE_ERROR};
use lockruntime::{LockError, LockManager, distributed_lock};
use serde_json::{Value, json};
use tests::lockctl::{Output, lockctl};
use tests::lookups::Lookups;
use tests::server::{Raw, Settings, documented_rights};
use tests::topology::{Cluster, Sentinel, Topology};
use tests::{RedisServer, timing, wire};

use crate::{DAY, interrupt, interrupt_with_ttl, on_each_backend, on_redis_and_postgres};

const HOUR: Duration = Duration::from_secs(3_600);

#[distributed_lock(
    key = "boleto:<id>",
    once = "1h",
    on_interrupted = "run",
    fingerprint = "<cents>",
    ignore(receipt)
)]
async fn pay(id: &str, cents: u64, receipt: u64) -> Result<u64, LockError> {
    Ok(receipt)
}

#[distributed_lock(key = "boleto:<id>", once = "1h", on_interrupted = "run")]
async fn refund(id: &str) -> Result<u64, LockError> {
    Ok(0)
}

#[distributed_lock(
    key = "boleto:<id>",
    once = "1h",
    on_interrupted = "refuse",
    allow(effect_in_helper, expiring_mark)
)]
async fn pay_unless_marked(id: &str) -> Result<u64, LockError> {
    Ok(0)
}

/// Returns the stored value, or else stores this one.
pub(crate) async fn store(locks: &LockManager, key: &str, value: u64) -> u64 {
    let call = locks
        .lock(lockruntime::raw(key))
        .once(DAY)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(async || Ok::<_, ()>(value));
    call.await.unwrap().unwrap().value
}

pub(crate) fn result_key(key: &str) -> String {
    format!("{}:d", wire::queue(key))
}

/// A source's URL without `app` and `env`, so that it gets the target's.
pub(crate) fn bare(server: &RedisServer) -> String {
    format!("redis://{}", server.address())
}

/// A manager of the source that has the names of the target's URL.
pub(crate) fn manager_beside(source: &RedisServer, target_url: &str) -> LockManager {
    let (_, parameters) = target_url.split_once('?').unwrap();
    let is_name = |it: &&str| it.starts_with("app=") || it.starts_with("env=");
    let names: Vec<_> = parameters.split('&').filter(is_name).collect();
    let query = format!("?{}", names.join("&"));
    let builder = tests::server::manager_builder(&format!("{}{query}", bare(source)));
    builder.lease(timing::long_lease()).build().unwrap()
}

pub(crate) fn copy(target: &str, source: &str, options: &[&str]) -> Output {
    lockctl(target, &[&["copy", "--from", source], options].concat())
}

/// The counts that aren't zero.
pub(crate) fn counts(output: &Output) -> Value {
    let mut counts = output
        .json()
        .get("counts")
        .and_then(Value::as_object)
        .unwrap()
        .clone();
    counts.retain(|_, count| *count != 0);
    counts.into()
}

/// Each listed key with its problem, sorted.
pub(crate) fn listed(output: &Output) -> Vec<String> {
    let json = output.json();
    let describe = |entry: &Value| {
        let [key, problem] = ["key", "problem"].map(|name| entry[name].as_str().unwrap());
        format!("{key} {problem}")
    };
    let mut keys: Vec<_> = json
        .get("keys")
        .and_then(Value::as_array)
        .unwrap()
        .iter()
        .map(describe)
        .collect();
    keys.sort();
    keys
}

pub(crate) fn count_writes(raw: &Raw) -> String {
    let info: String = raw.run(&["INFO", "persistence"]);
    let line = info.lines().find(|line| line.starts_with("rdb_changes"));
    line.unwrap().to_owned()
}

/// Whether a TTL that started as `ttl` has only lost the time that a test can take.
pub(crate) fn is_about(left: Option<Duration>, ttl: Duration) -> bool {
    left.is_some_and(|left| left <= ttl + Duration::from_secs(5) && left > ttl - HOUR / 4)
}

#[tokio::test]
async fn a_copy_keeps_values_functions_fingerprints_marks_and_ttls() {
    on_each_backend(async |url, target| {
        let server = RedisServer::start();
        let source = manager_beside(&server, url);
        let long = "x".repeat(600);
        for (id, receipt) in [("1", 11), ("a:{b}%\n", 12), (&*long, 13)] {
            source.scope(pay(id, 990, receipt)).await.unwrap();
        }
        store(&source, "job:report", 14).await;
        interrupt_with_ttl(&source, "boleto:2", 2 * HOUR).await;

        let output = copy(url, &bare(&server), &["--write", "--json"]);
        assert_eq!(output.code, SUCCESS, "{url}: {output:?}");
        assert_eq!(counts(&output), json!({ "results": 4, "marks": 1 }));
        assert_eq!(listed(&output), [""; 0]);

        for (id, receipt) in [("1", 11), ("a:{b}%\n", 12), (&*long, 13)] {
            assert_eq!(target.scope(pay(id, 990, 0)).await.unwrap(), receipt);
        }
        let other_amount = target.scope(pay("1", 5, 0)).await;
        assert!(matches!(other_amount, Err(LockError::OtherRequest { .. })));
        let other_function = target.scope(refund("1")).await;
        assert!(matches!(other_function, Err(LockError::NoResult { .. })));
        assert!(is_about(target.result_ttl("boleto:1").await.unwrap(), HOUR));
        assert!(is_about(
            target.result_ttl("job:report").await.unwrap(),
            DAY
        ));
        assert!(is_about(
            target.mark_ttl("boleto:2").await.unwrap(),
            2 * HOUR
        ));
        assert_eq!(target.mark_ttl("boleto:1").await.unwrap(), None);
        let retry = target.scope(pay_unless_marked("2")).await;
        assert!(
            matches!(retry, Err(LockError::Interrupted { .. })),
            "{retry:?}"
        );

        for options in [&["--json"][..], &["--json", "--write"]] {
            let repeat = copy(url, &bare(&server), options);
            assert_eq!(counts(&repeat), json!({ "hadResult": 4, "hadMark": 1 }));
            assert_eq!((repeat.code, listed(&repeat).len()), (SUCCESS, 0));
        }
        assert!(
            copy(url, &bare(&server), &[])
                .out
                .ends_with("\nnothing to write\n")
        );
        let resolved = lockctl(url, &["resolve", "boleto:2", "--done", "7"]);
        assert_eq!(resolved.code, SUCCESS, "{resolved:?}");
    })
    .await;
}

/// Gives both sides every pair of a result and a mark.
async fn diverge(source: &LockManager, target: &LockManager) {
    for key in ["new", "same", "differs", "result-on-mark"] {
        store(source, key, 424_242).await;
    }
    for key in ["new-mark", "mark-on-result", "later", "earlier"] {
        interrupt(source, key).await;
    }
    store(target, "same", 424_242).await;
    store(target, "differs", 535_353).await;
    store(target, "mark-on-result", 535_353).await;
    interrupt(target, "result-on-mark").await;
    interrupt_with_ttl(target, "later", HOUR).await;
    interrupt_with_ttl(target, "earlier", 2 * DAY).await;
}

const CONFLICTS: [&str; 5] = [
    "differs mayHaveRunTwice",
    "earlier mayHaveRunTwice",
    "later mayHaveRunTwice",
    "mark-on-result mayHaveRunTwice",
    "result-on-mark mayHaveRunTwice",
];

#[tokio::test]
async fn a_result_stays_a_mark_gives_way_and_conflicts_are_listed() {
    on_each_backend(async |url, target| {
        let server = RedisServer::start();
        diverge(&manager_beside(&server, url), target).await;
        let text = copy(url, &bare(&server), &[]);
        assert!(text.out.contains("5 keys may have run twice"), "{text:?}");
        assert!(
            text.out
                .ends_with("4 to write: repeat this command with --write\n")
        );

        for options in [&["--json"][..], &["--json", "--write"]] {
            let output = copy(url, &bare(&server), options);
            assert_eq!(output.code, SUCCESS, "{url}: {output:?}");
            assert_eq!(listed(&output), CONFLICTS, "{url} {options:?}");
            let expected = json!({ "results": 2, "marks": 2, "hadResult": 3, "hadMark": 1 });
            assert_eq!(counts(&output), expected);
            let all = format!("{output:?}{text:?}");
            assert!(!all.contains("424242") && !all.contains("535353"), "{all}");
        }
        assert_eq!(store(target, "differs", 0).await, 535_353);
        assert_eq!(store(target, "mark-on-result", 0).await, 535_353);
        assert_eq!(store(target, "result-on-mark", 0).await, 424_242);
        let marks = target.list_interrupted("*").await.unwrap().keys;
        let keys: Vec<_> = marks.iter().map(|mark| &mark.key).collect();
        assert_eq!(keys, ["earlier", "later", "new-mark"]);
        assert!(is_about(target.mark_ttl("later").await.unwrap(), DAY));
        assert!(is_about(target.mark_ttl("earlier").await.unwrap(), 2 * DAY));
    })
    .await;
}

#[tokio::test]
async fn a_dry_run_writes_nothing() {
    let [source, target] = [(); 2].map(|()| RedisServer::start());
    diverge(&source.manager(), &target.manager()).await;
    let before = count_writes(&target.raw());
    let output = copy(&target.url(), &bare(&source), &["--json"]);
    assert_eq!(counts(&output)["results"], 2, "{output:?}");
    assert_eq!(count_writes(&target.raw()), before);
}

#[tokio::test]
async fn the_source_is_only_read_so_it_may_refuse_writes() {
    let source = RedisServer::start();
    let raw = source.raw();
    store(&source.manager(), "boleto:1", 7).await;
    interrupt(&source.manager(), "boleto:2").await;
    let before = count_writes(&raw);
    for (name, value) in [
        ("maxmemory", "0"),
        ("min-replicas-to-write", "1"),
        ("maxmemory", "1"),
    ] {
        raw.run::<()>(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
        raw.run::<()>(&["CONFIG", "SET", name, value]);
        let target = RedisServer::start();
        let output = copy(&target.url(), &bare(&source), &["--write", "--json"]);
        assert_eq!(output.code, SUCCESS, "{name}: {output:?}");
        assert_eq!(counts(&output), json!({ "results": 1, "marks": 1 }));
    }
    assert_eq!(count_writes(&raw), before);
}

#[tokio::test]
async fn sentinel_and_every_master_of_a_cluster_can_be_the_source() {
    let sentinel = Sentinel::start();
    let cluster = Cluster::start();
    for (place, locks) in [
        (sentinel.place(), sentinel.manager()),
        (cluster.place(), cluster.manager()),
    ] {
        for id in 1..=40 {
            store(&locks, &format!("boleto:{id}"), id).await;
        }
        let target = RedisServer::start();
        let output = copy(&target.url(), &place, &["--write", "--json"]);
        assert_eq!(counts(&output), json!({ "results": 40 }), "{output:?}");
        assert_eq!(store(&target.manager(), "boleto:40", 0).await, 40);
    }
    // The master's own address and its sentinels lead to the same server.
    let master = sentinel.servers().get(sentinel.master()).unwrap();
    for (target, source) in [
        (master.url(), sentinel.place()),
        (cluster.url_in(wire::ENVIRONMENT), cluster.place()),
    ] {
        let output = copy(&target, &source, &["--write"]);
        assert_eq!(output.code, USAGE_ERROR, "{output:?}");
        assert!(output.complaints.contains("the target itself"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_run_waits_for_a_locked_key_and_for_the_outcome_of_a_running_attempt() {
    on_redis_and_postgres(async |url, target| {
        let server = RedisServer::start();
        let source = manager_beside(&server, url);
        store(&source, "locked", 1).await;
        store(&source, "free", 2).await;
        let guard = target.lock("locked").acquire().await.unwrap();
        let (finish, may_finish) = tokio::sync::watch::channel(false);
        let attempt = |key: &'static str, outcome: Result<u64, ()>| {
            let mut may_finish = may_finish.clone();
            let call = source.lock(key).once(DAY);
            call.on_interrupted(lockruntime::OnInterrupted::Run)
                .run(async move || {
                    may_finish.wait_for(|it| *it).await.unwrap();
                    outcome
                })
        };
        let operator = async {
            let have_started = || server.raw().keys("*}:m").len() == 2;
            timing::until("both have started", timing::timeout(), have_started).await;
            let [url, from] = [url.to_owned(), bare(&server)];
            let run =
                tokio::task::spawn_blocking(move || copy(&url, &from, &["--json", "--write"]));
            let has_free = || async { target.result_ttl("free").await.unwrap().is_some() };
            timing::until_async("the other key is copied", has_free).await;
            finish.send_replace(true);
            guard.release().await.unwrap();
            run.await.unwrap()
        };
        let (output, ..) =
            tokio::join!(operator, attempt("paid", Ok(3)), attempt("failed", Err(())));
        assert_eq!(output.code, SUCCESS, "{url}: {output:?}");
        assert_eq!(listed(&output), [""; 0]);
        for (key, value) in [("locked", 1), ("paid", 3), ("failed", 0)] {
            assert_eq!(store(target, key, 0).await, value, "{key}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_locked_key_and_a_running_attempt_give_3_until_a_repeat_has_them() {
    on_each_backend(async |url, target| {
        let server = RedisServer::start();
        let source = manager_beside(&server, url);
        store(&source, "locked", 1).await;
        store(&source, "free", 2).await;
        let guard = target.lock("locked").acquire().await.unwrap();
        for options in [&["--json"][..], &["--json", "--write"]] {
            let output = copy(url, &bare(&server), &[options, &["--wait=100ms"]].concat());
            assert_eq!(output.code, NOT_HELD, "{url}: {output:?}");
            assert_eq!(listed(&output), ["locked locked"]);
            assert_eq!(counts(&output), json!({ "results": 1, "locked": 1 }));
            assert!(output.complaints.contains("repeat this command"));
        }
        assert!(
            !copy(url, &bare(&server), &["--wait=0s"])
                .out
                .contains("nothing to write")
        );
        guard.release().await.unwrap();

        let attempt = source
            .lock("running")
            .once(DAY)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(async || {
                let output = copy(url, &bare(&server), &["--json", "--write", "--wait=100ms"]);
                assert_eq!(output.code, NOT_HELD, "{url}: {output:?}");
                assert_eq!(listed(&output), ["running running"]);
                assert!(is_about(target.mark_ttl("running").await.unwrap(), DAY));
                Ok::<_, ()>(3)
            });
        attempt.await.unwrap().unwrap();
        assert_eq!(copy(url, &bare(&server), &["--write"]).code, SUCCESS);
        assert_eq!(store(target, "locked", 0).await, 1);
        assert_eq!(store(target, "running", 0).await, 3);
    })
    .await;
}

#[tokio::test]
async fn other_names_need_across_names() {
    let server = RedisServer::start();
    let staging = format!("{}?app={}&env=staging", bare(&server), wire::APP);
    store(&LockManager::from_url(&staging).unwrap(), "boleto:1", 7).await;
    for source in [staging, format!("{}?env=staging", bare(&server))] {
        let output = copy(&server.url(), &source, &["--write"]);
        assert_eq!(output.code, USAGE_ERROR, "{output:?}");
        assert!(output.complaints.contains("--across-names"));
    }
    assert!(!server.raw().has(&result_key("boleto:1")));

    let source = format!("{}?env=staging", bare(&server));
    let output = copy(&server.url(), &source, &["--write", "--across-names"]);
    assert_eq!(output.code, SUCCESS, "{output:?}");
    for names in ["app tests, env staging\n", "app tests, env kit\n"] {
        assert!(output.out.contains(names), "{output:?}");
    }
    assert_eq!(store(&server.manager(), "boleto:1", 0).await, 7);
}

#[tokio::test]
async fn the_target_itself_is_refused_under_any_address_but_another_database_is_not() {
    let server = RedisServer::start();
    store(&server.manager(), "boleto:1", 7).await;
    let proxy = tests::fault::Proxy::before(&server.address());
    for source in [server.url(), format!("redis://{}/0", proxy.address())] {
        let output = copy(&server.url(), &source, &[]);
        assert_eq!(output.code, USAGE_ERROR, "{output:?}");
        assert!(output.complaints.contains("the target itself"));
    }
    let other_database = server.url().replace('?', "/1?");
    let output = copy(&other_database, &bare(&server), &["--write", "--json"]);
    assert_eq!(counts(&output), json!({ "results": 1 }), "{output:?}");
}

#[tokio::test]
async fn the_documented_permissions_and_scan_are_enough_and_no_password_is_printed() {
    let [source, target] = [(); 2].map(|()| RedisServer::start());
    store(&source.manager(), "boleto:1", 7).await;
    interrupt(&source.manager(), "boleto:2").await;
    let rights = documented_rights(wire::APP, wire::ENVIRONMENT);
    let [from, to] = [&source, &target].map(|server| {
        let mut command = vec!["ACL", "SETUSER", "locks", "on", ">s3cret"];
        command.extend(rights.iter().map(String::as_str));
        server.raw().run::<()>(&command);
        tests::server::lock_url("locks:s3cret@", &server.address())
    });
    let denied = copy(&to, &from, &["--write"]);
    assert_eq!(denied.code, lockruntime::cli::NO_REPLY, "{denied:?}");
    source
        .raw()
        .run::<()>(&["ACL", "SETUSER", "locks", "+scan"]);
    let output = copy(&to, &from, &["--write"]);
    assert_eq!(output.code, lockruntime::cli::NO_REPLY, "{output:?}");
    assert_eq!(store(&target.manager(), "boleto:1", 0).await, 7);
    // Without INFO, no check is possible, but the same address still shows the target.
    for unchecked in ["run_id", "may evict keys", "its replicas may not"] {
        assert!(output.complaints.contains(unchecked), "{output:?}");
    }
    let itself = copy(&to, &to, &[]);
    assert_eq!(itself.code, USAGE_ERROR, "{itself:?}");
    let raw = target.raw();
    raw.run::<()>(&["ACL", "SETUSER", "locks", "+info"]);
    let output = copy(&to, &from, &["--write"]);
    assert_eq!(output.code, SUCCESS, "{output:?}");
    let mistyped = copy(&to, &from.replace("s3cret", "s3cret#s3cret"), &[]);
    let json = copy(&to, &from, &["--json"]);
    let misplaced = [
        lockctl(&to, &["copy", &from]),
        lockctl(&to, &["record", "<id>", &from, "--ttl=1h"]),
    ];
    assert!(misplaced.iter().all(|output| output.code == USAGE_ERROR));
    let all = format!("{denied:?}{output:?}{itself:?}{mistyped:?}{json:?}{misplaced:?}");
    assert!(!all.contains("s3cret"), "{all}");
}

#[tokio::test]
async fn an_empty_source_gives_3_and_names_the_likely_causes() {
    let [source, target] = [(); 2].map(|()| RedisServer::start());
    let elsewhere =
        LockManager::from_url(&format!("{}?app=other&env=prod", bare(&source))).unwrap();
    store(&elsewhere, "boleto:1", 7).await;
    source
        .manager()
        .lock("plain")
        .run(async || {})
        .await
        .unwrap();
    for options in [&[][..], &["--write"]] {
        let output = copy(&target.url(), &bare(&source), options);
        assert_eq!(output.code, NOT_HELD, "{output:?}");
        assert!(
            output.out.lines().last().unwrap().starts_with("empty:"),
            "{output:?}"
        );
        for cause in ["database number", "appendonly", "Only go on"] {
            assert!(output.complaints.contains(cause), "{output:?}");
        }
    }
}

#[tokio::test]
async fn a_target_that_evicts_keys_gets_a_warning() {
    let source = RedisServer::start();
    store(&source.manager(), "boleto:1", 7).await;
    let limit = Settings::default().line("maxmemory 100mb");
    for (policy, warnings) in [("volatile-lru", 1), ("noeviction", 0)] {
        let target = RedisServer::with(limit.clone().line(&format!("maxmemory-policy {policy}")));
        let output = copy(&target.url(), &bare(&source), &["--json"]);
        assert_eq!(output.code, SUCCESS, "{output:?}");
        assert_eq!(output.complaints.matches("evicts keys").count(), warnings);
        assert_eq!(
            output.json()["warnings"].as_array().unwrap().len(),
            warnings
        );
    }
}

#[test]
fn a_backend_that_cannot_take_part_is_refused_with_the_reason() {
    let server = RedisServer::start();
    let redis = &*server.url();
    let quorum = "redlock://127.0.0.1:1,127.0.0.1:2,127.0.0.1:3?app=tests&env=kit";
    for (target, source, reason) in [
        (redis, "postgres://me@127.0.0.1:1/db", "lockctl record"),
        (redis, quorum, "the source keeps no results"),
        (redis, "memory://", "the source keeps no results"),
        (redis, "", "--from"),
        (quorum, redis, "the target keeps no results"),
        ("memory://", redis, "the target keeps no results"),
        ("none://?app=a&env=b", redis, "no marks or results"),
    ] {
        let output = copy(target, source, &["--write"]);
        assert_eq!(output.code, USAGE_ERROR, "{output:?}");
        assert!(output.complaints.contains(reason), "{output:?}");
    }
}

/// It has nearly every key, so asking it for some keys wouldn't show that it lacks others.
#[test]
fn one_node_of_a_cluster_is_refused_as_the_source_even_without_info() {
    let settings = Settings::default().cluster();
    let node = RedisServer::with(settings.line("cluster-require-full-coverage no"));
    let raw = node.raw();
    let slots: Vec<_> = (1..16_384).map(|slot| slot.to_string()).collect();
    let mut command = vec!["CLUSTER", "ADDSLOTS"];
    command.extend(slots.iter().map(String::as_str));
    raw.run::<()>(&command);
    let is_up = || raw.run::<String>(&["CLUSTER", "INFO"]).contains("state:ok");
    timing::block_until("it has its slots", timing::timeout(), is_up);
    let target = RedisServer::start();
    for permission in ["+info", "-info"] {
        raw.run::<()>(&["ACL", "SETUSER", "default", permission]);
        for protocol in [2, 3] {
            let source = format!("{}?protocol={protocol}", bare(&node));
            let output = copy(&target.url(), &source, &["--write"]);
            assert_eq!((output.code, &*output.out), (USAGE_ERROR, ""), "{output:?}");
            assert!(output.complaints.contains("redis+cluster://"), "{output:?}");
        }
    }
}

#[test]
fn a_replica_is_refused_on_either_side() {
    let [master, replica, other] = [(); 3].map(|()| RedisServer::start());
    replica
        .raw()
        .run::<()>(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]);
    for is_read_only in ["yes", "no"] {
        replica
            .raw()
            .run::<()>(&["CONFIG", "SET", "replica-read-only", is_read_only]);
        for (target, source, role) in [(&other, &replica, "source"), (&replica, &other, "target")] {
            let output = copy(&target.url(), &bare(source), &["--write"]);
            assert_eq!(output.code, USAGE_ERROR, "{output:?}");
            assert!(
                output.complaints.contains(&format!("{role} is a replica")),
                "{output:?}"
            );
        }
    }
}

#[test]
fn a_source_whose_writes_are_paused_gets_that_cause() {
    let [source, target] = [(); 2].map(|()| RedisServer::start());
    source
        .raw()
        .run::<()>(&["CLIENT", "PAUSE", "600000", "WRITE"]);
    let output = copy(&target.url(), &bare(&source), &[]);
    assert_eq!(output.code, lockruntime::cli::NO_REPLY, "{output:?}");
    assert!(output.complaints.contains("CLIENT UNPAUSE"), "{output:?}");
}

#[tokio::test]
async fn a_result_without_a_ttl_is_copied_once_it_has_got_one_as_advised() {
    let [source, target] = [(); 2].map(|()| RedisServer::start());
    store(&source.manager(), "boleto:1", 7).await;
    source
        .raw()
        .run::<()>(&["PERSIST", &result_key("boleto:1")]);
    let output = copy(&target.url(), &bare(&source), &["--write"]);
    assert_eq!(output.code, lockruntime::cli::NO_REPLY, "{output:?}");
    assert!(output.out.contains("Don't delete it"), "{output:?}");
    let name = output
        .out
        .split("EXPIRE '")
        .nth(1)
        .unwrap()
        .split('\'')
        .next()
        .unwrap();
    let name = name.replace("APP:ENV:KEY", "tests:kit:boleto:1");
    source.raw().run::<()>(&["EXPIRE", &name, "3600"]);
    assert_eq!(
        copy(&target.url(), &bare(&source), &["--write"]).code,
        SUCCESS
    );
    assert_eq!(store(&target.manager(), "boleto:1", 0).await, 7);
}

/// The result expires on both servers between the two reads.
#[tokio::test]
async fn a_dry_run_counts_a_result_that_expires_meanwhile_as_expired() {
    let [source, target] = [(); 2].map(|()| RedisServer::start());
    for key in ["boleto:1", "boleto:2"] {
        store(&source.manager(), key, 7).await;
    }
    store(&target.manager(), "boleto:2", 7).await;
    let proxy = tests::fault::Proxy::before(&source.address());
    let raw = source.raw();
    let key = result_key("boleto:1");
    let _never_sprung = proxy.swallow_requests(move |request: &tests::fault::Request| {
        if request.has(&key) {
            raw.run::<()>(&["SET", &key, " \n7", "PX", "900"]);
        }
        false
    });
    let output = copy(&target.url(), &format!("redis://{}", proxy.address()), &[]);
    assert!(output.out.ends_with("\nnothing to write\n"), "{output:?}");
}

#[tokio::test]
async fn a_source_that_has_evicted_keys_gets_a_warning() {
    let source = RedisServer::with(Settings::default().line("maxmemory-policy allkeys-lru"));
    let target = RedisServer::start();
    store(&source.manager(), "boleto:1", 7).await;
    let warnings = || copy(&target.url(), &bare(&source), &[]).complaints;
    assert_eq!(warnings(), "");
    let raw = source.raw();
    raw.run::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    let is_evicted = || !raw.has(&result_key("boleto:1"));
    timing::until("it evicts", timing::timeout(), is_evicted).await;
    raw.run::<()>(&["CONFIG", "SET", "maxmemory", "0"]);
    assert!(warnings().contains("has evicted keys"));
}

#[tokio::test]
async fn a_copied_mark_keeps_its_request_its_start_and_forever() {
    on_each_backend(async |url, target| {
        let server = RedisServer::start();
        let source = manager_beside(&server, url);
        let pay = async |locks: &LockManager, amount| {
            let once = locks
                .lock("boleto:1")
                .once(Duration::MAX)
                .fingerprint(amount);
            let once = once.on_interrupted(lockruntime::OnInterrupted::Run);
            let charge = async || {
                lockruntime::start_effect();
                Err::<u64, _>("no answer")
            };
            once.run(charge).await
        };
        pay(&source, "100").await.unwrap().unwrap_err();
        let entry =
            async |locks: &LockManager| locks.list_interrupted("*").await.unwrap().keys.remove(0);
        let original = entry(&source).await;

        let output = copy(url, &bare(&server), &["--write"]);
        assert_eq!(output.code, SUCCESS, "{url}: {output:?}");
        let copied = entry(target).await;
        assert!(copied.started.is_some() && copied.started == original.started);
        assert!(is_about(Some(copied.remaining), DAY * 36_525), "{copied:?}");
        let other = pay(target, "5000").await;
        assert!(matches!(other, Err(LockError::OtherRequest { .. })));
    })
    .await;
}

/// Leaves a mark for this amount, unless another one refuses it.
async fn time_out(locks: &LockManager, key: &str, amount: &str) -> Result<(), LockError> {
    let once = locks
        .lock(lockruntime::raw(key))
        .once(HOUR)
        .fingerprint(amount);
    let once = once.on_interrupted(lockruntime::OnInterrupted::Run);
    let charge = async || {
        lockruntime::start_effect();
        Err::<u64, _>("no answer")
    };
    once.run(charge).await.map(drop)
}

#[tokio::test]
async fn a_mark_without_a_fingerprint_gets_the_sources_and_another_one_is_listed() {
    on_redis_and_postgres(async |url, target| {
        let server = RedisServer::start();
        let source = manager_beside(&server, url);
        let folder = tests::server::Folder::new("marks");
        for (id, ttl) in [("earlier", "10m"), ("later", "24h")] {
            let file = folder.path().join("ids.csv");
            std::fs::write(&file, format!("id\n{id}\n")).unwrap();
            let file = file.to_str().unwrap();
            let line = [
                "record",
                "k:<id>",
                file,
                "--ttl",
                ttl,
                "--interrupted",
                "--write",
            ];
            assert_eq!(lockctl(url, &line).code, SUCCESS);
        }
        time_out(target, "k:other", "200").await.unwrap();
        for key in ["k:earlier", "k:later", "k:other"] {
            time_out(&source, key, "100").await.unwrap();
        }

        let output = copy(url, &bare(&server), &["--write"]);
        assert_eq!(output.code, SUCCESS, "{url}: {output:?}");
        let finding = "k:other  may have run twice: the marks belong to different requests";
        assert!(output.out.contains(finding), "{url}: {output:?}");
        let repeat = copy(url, &bare(&server), &["--json"]);
        assert_eq!(counts(&repeat), json!({ "hadMark": 3 }), "{url}");
        for key in ["k:earlier", "k:later"] {
            let other = time_out(target, key, "200").await;
            assert!(
                matches!(other, Err(LockError::OtherRequest { .. })),
                "{url}: {key}"
            );
        }
    })
    .await;
}

#[tokio::test]
async fn equal_receipts_of_the_recipe_with_two_managers_are_no_finding() {
    #[distributed_lock(
        key = "boleto:<id>",
        once = "1h",
        on_interrupted = "run",
        fingerprint = "<cents>",
        result_name = "pay"
    )]
    async fn pay_inside(id: &str, cents: u64) -> Result<u64, LockError> {
        Ok(11)
    }

    let old = RedisServer::start();
    let new = RedisServer::start();
    old.manager().scope(pay("1", 990, 11)).await.unwrap();
    new.manager().scope(pay_inside("1", 990)).await.unwrap();
    let output = copy(&new.url(), &bare(&old), &["--json"]);
    assert_eq!(counts(&output), json!({ "hadResult": 1 }));
    assert_eq!(listed(&output), [""; 0]);
}
