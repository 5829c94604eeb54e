//! What the log says when a call is wrong.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{LockError, LockManager, Redact, distributed_lock};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tests::server::Settings;
use tests::{Child, RedisServer, logs};

const HOUR: Duration = Duration::from_secs(3_600);

/// Makes a call with 100 keys that start with `name`, and expects one line with the cause.
async fn assert_logged_once(name: &str, cause: &str, call: impl AsyncFn(&LockManager, &str)) {
    logs::listen();
    let locks = LockManager::memory();
    for id in 0..100 {
        locks.scope(call(&locks, &format!("{name}-{id}"))).await;
    }
    let lines = logs::mistakes_about(name);
    let [line] = &lines[..] else {
        panic!("{name}: {lines:#?}")
    };
    assert!(
        line.starts_with("ERROR") && line.contains(cause) && line.contains(file!()),
        "{line}"
    );
    assert_eq!(logs::warnings_about(&[name]), Vec::<String>::new());
}

async fn store_secret(locks: &LockManager, key: &str) {
    let secret = async || Ok::<_, ()>("a-stored-secret".to_owned());
    locks
        .lock(lockruntime::raw(key))
        .once(HOUR)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(secret)
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test]
async fn each_function_logs_its_mistake_once_whatever_it_returns() {
    macro_rules! check {
        ($name:literal, $output:ty, $($argument:tt)*) => {{
            #[distributed_lock(key = "<key>", lease = Duration::ZERO, $($argument)*)]
            async fn pay(key: &str) -> $output {
                unreachable!("the lease is too short")
            }
            assert_logged_once($name, "the lease must be", async |_, key| {
                let _output = pay(key).await;
            })
            .await;
        }};
    }
    check!("wrong-result", Result<(), LockError>,);
    check!("wrong-option", Option<u8>, mode = "skip");
    check!("wrong-or-else", bool, or_else = |_| false);
    check!("wrong-background", Result<(), LockError>, release = "background");
    check!("wrong-once", Result<(), LockError>, once = "1h", on_interrupted = "run");
}

#[tokio::test]
async fn a_mistake_that_depends_on_other_calls_is_logged() {
    #[distributed_lock(key = "<key>", reentrant = false)]
    async fn strict(key: &str) -> Result<(), LockError> {
        Ok(())
    }
    #[distributed_lock(key = "<key>", permits = 2)]
    async fn shared(key: &str) -> Result<(), LockError> {
        Ok(())
    }
    #[distributed_lock(key = "<key>", once = "1h", on_interrupted = "run")]
    async fn once(key: &str) -> Result<u8, LockError> {
        Ok(1)
    }
    assert_logged_once("nested-strict", "deadlock", async |locks, key| {
        locks
            .lock(lockruntime::raw(key))
            .run(|| strict(key))
            .await
            .unwrap()
            .unwrap_err();
    })
    .await;
    assert_logged_once("other-permits", "the same setting", async |locks, key| {
        let _guard = locks
            .lock(lockruntime::raw(key))
            .permits(3)
            .acquire()
            .await
            .unwrap();
        shared(key).await.unwrap_err();
    })
    .await;
    assert_logged_once("nested-once", "an outer function", async |locks, key| {
        locks
            .lock(lockruntime::raw(key))
            .run(|| once(key))
            .await
            .unwrap()
            .unwrap_err();
    })
    .await;
    assert_logged_once("other-type", "deserialized", async |locks, key| {
        store_secret(locks, key).await;
        once(key).await.unwrap_err();
    })
    .await;
}

#[tokio::test]
async fn calls_without_the_attribute_log_their_mistakes_too() {
    assert_logged_once("no-permit", "one permit", async |locks, key| {
        locks
            .lock_all([lockruntime::raw(key)])
            .permits(0)
            .run(async || {})
            .await
            .unwrap_err();
    })
    .await;
    assert_logged_once("nested-guard", "deadlock", async |locks, key| {
        let inner = locks.lock(lockruntime::raw(key)).acquire();
        locks
            .lock(lockruntime::raw(key))
            .run(|| inner)
            .await
            .unwrap()
            .unwrap_err();
    })
    .await;
    assert_logged_once("no-ttl", "TTL", async |locks, key| {
        let once = locks
            .lock(lockruntime::raw(key))
            .once(Duration::ZERO)
            .on_interrupted(lockruntime::OnInterrupted::Run);
        once.run(async || Ok::<u8, ()>(1)).await.unwrap_err();
    })
    .await;
    assert_logged_once("no-number", "deserialized", async |locks, key| {
        store_secret(locks, key).await;
        let once = locks
            .lock(lockruntime::raw(key))
            .once(HOUR)
            .on_interrupted(lockruntime::OnInterrupted::Run);
        once.run(async || Ok::<u8, ()>(1)).await.unwrap_err();
    })
    .await;
}

#[tokio::test]
async fn resolving_a_key_under_its_own_lock_is_logged() {
    logs::listen();
    let locks = LockManager::memory();
    let resolve = locks.resolve::<(), (), _>("own-resolve", async || Err(()));
    locks
        .lock("own-resolve")
        .run(|| resolve)
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(logs::mistakes_about("own-resolve").len(), 1);
}

#[tokio::test]
async fn a_missing_permission_is_logged() {
    let server = RedisServer::start();
    server
        .raw()
        .run::<()>(&["ACL", "SETUSER", "default", "resetkeys"]);
    let locks = server.manager();
    for _ in 0..3 {
        locks.lock("not-permitted").acquire().await.unwrap_err();
    }
    assert_eq!(
        logs::mistakes_about("permission denied for lock \"not-permitted").len(),
        1
    );
}

#[tokio::test]
async fn a_busy_lock_a_replay_and_a_clients_empty_id_are_no_mistakes() {
    #[distributed_lock(
        key = "blameless:<id>",
        mode = "reject",
        once = "1h",
        on_interrupted = "run"
    )]
    async fn pay(id: &str) -> Result<(), LockError> {
        Ok(())
    }
    logs::listen();
    let locks = LockManager::memory();
    let _guard = locks.lock("blameless:held").acquire().await.unwrap();
    for (id, succeeds) in [("held", false), ("", false), ("1", true), ("1", true)] {
        assert_eq!(locks.scope(pay(id)).await.is_ok(), succeeds);
    }
    assert_eq!(logs::mistakes_about("blameless"), Vec::<String>::new());
}

#[tokio::test]
async fn the_line_has_neither_a_redacted_key_nor_the_stored_value() {
    #[distributed_lock(key = "private:<id>", once = "1h", on_interrupted = "run")]
    async fn pay(id: &str) -> Result<u8, LockError> {
        Ok(1)
    }
    logs::listen();
    let builder = LockManager::builder().url("memory://");
    let locks = builder.redact(Redact::VALUES).build().unwrap();
    let nested = locks.lock("private:a-secret-id").run(|| pay("a-secret-id"));
    locks.scope(nested).await.unwrap().unwrap_err();
    store_secret(&locks, "private:a-secret-id").await;
    locks.scope(pay("a-secret-id")).await.unwrap_err();
    assert_eq!(logs::mistakes_about("private:<id>").len(), 2);
    assert_eq!(logs::mistakes_about("-secret"), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn a_mistake_that_lasts_is_logged_once_a_minute() {
    logs::listen();
    let process = TestLocks::new();
    let locks = process.manager();
    for _ in 0..150 {
        locks
            .lock("lasting")
            .permits(0)
            .acquire()
            .await
            .unwrap_err();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(logs::mistakes_about("lasting").len(), 3);
}

#[test]
fn calls_that_refuse_warn_once_if_a_url_has_chosen_memory() {
    let mut program = std::process::Command::new(env!("CARGO_BIN_EXE_first_try"));
    let output = program
        .args(["tracing", "from-env"])
        .env("LOCK_URL", "memory://");
    let log = String::from_utf8(output.output().unwrap().stdout).unwrap();
    // Before that line, a call has "run", or the code has chosen its backend.
    let (before, after) = log.split_once("charging").unwrap();
    let count = |log: &str| log.matches("URL is memory://").count();
    assert_eq!((count(before), count(after)), (0, 1), "{log}");
}

/// Runs `kit/bin/first_try.rs`, and returns its log and its stderr.
fn run_first_try(logger: &str, manager: &str) -> [String; 2] {
    let mut command = Command::new(env!("CARGO_BIN_EXE_first_try"));
    let output = command.args([logger, manager]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap())
}

#[test]
fn a_missing_manager_goes_to_stderr_once_whatever_the_logger() {
    for (logger, expected) in [
        ("none", [0, 1]),
        ("tracing", [2, 1]),
        ("exported", [0, 1]),
        ("filtered", [0, 1]),
        ("log", [2, 1]),
    ] {
        let advice = "RunToEnd::new(locks.clone())";
        let counts = run_first_try(logger, "missing").map(|text| text.matches(advice).count());
        assert_eq!(counts, expected, "{logger}");
    }
}

#[test]
fn a_refused_login_goes_to_stderr_from_jobs_and_leaders_too_and_follows_redact() {
    let server = RedisServer::with(Settings::default().password("the-right-one"));
    for (caller, key) in [("call", "boleto:<id>"), ("job", ""), ("leader", "")] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_first_try"));
        command.args([caller, &format!("redis://:secret@{}", server.address())]);
        command.stdin(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Child::start(command).unwrap();
        let mut lines = BufReader::new(process.pipes().stderr.take().unwrap()).lines();
        let line = lines.next().unwrap().unwrap();
        assert!(
            line.contains("authentication failed") && line.contains(key),
            "{line}"
        );
        assert!(
            !line.contains("secret") && !line.contains(":4711\""),
            "{line}"
        );
        drop(process.pipes().stdin.take());
        assert_eq!(lines.count(), 0, "{caller}");
    }
}

#[test]
fn the_line_at_startup_names_the_database() {
    logs::listen();
    let port = tests::server::Port::claim();
    let host = format!("127.0.0.1:{}", port.number());
    let database_of = |builder: lockruntime::LockManagerBuilder, app: &str| {
        builder.app(app).build().unwrap();
        let line = logs::notices_about(app).concat();
        assert!(line.contains("lock manager started") && !line.contains("secret"));
        let field = line.split(' ').find_map(|it| it.strip_prefix("database="));
        field.map(|name| name.trim_matches('"').to_owned())
    };
    let urls = [
        (format!("redis://:secret@{host}"), Some("0")),
        (format!("redis://{host}/8"), Some("8")),
        (
            "redis+unix:///nowhere/redis.sock?db=3".to_owned(),
            Some("3"),
        ),
        (format!("redis+sentinel://{host}/mymaster?db=5"), Some("5")),
        (format!("postgres://ana:secret@{host}/shop"), Some("shop")),
        (
            format!("postgres://ana@{host}/shop?dbname=bank"),
            Some("bank"),
        ),
        (format!("postgres://secret@{host}"), None),
        ("memory://".to_owned(), None),
    ];
    for (number, (url, database)) in urls.into_iter().enumerate() {
        let builder = tests::server::named_builder(&url);
        let found = database_of(builder, &format!("startup-{number}"));
        assert_eq!(found.as_deref(), database, "{url}");
    }
    let client = redis::Client::open(format!("redis://{host}/7")).unwrap();
    let found = database_of(
        LockManager::builder()
            .client(&client)
            .app("app")
            .environment("prod"),
        "startup-client",
    );
    assert_eq!(found.as_deref(), Some("7"));
}

#[test]
fn a_missing_manager_says_what_a_fixture_should_do() {
    let [_, stderr] = run_first_try("none", "missing");
    assert!(stderr.contains("memory().install().ok();"), "{stderr}");
}

#[test]
fn asking_for_a_missing_manager_logs_nothing() {
    for logger in ["none", "tracing", "log"] {
        assert_eq!(run_first_try(logger, "no-calls"), ["", ""], "{logger}");
    }
}

#[test]
fn an_ordinary_call_logs_nothing_at_info() {
    for logger in ["none", "tracing", "log"] {
        assert_eq!(run_first_try(logger, "installed"), ["", ""], "{logger}");
    }
}

#[tokio::test]
async fn the_first_call_warns_with_the_type_of_a_value_that_no_retry_gets() {
    #[derive(Serialize, Deserialize)]
    struct Faithful(String);
    #[derive(Serialize, Deserialize)]
    struct Oversized(String);
    #[derive(Serialize, Deserialize)]
    struct TupleKeys(BTreeMap<(u8, u8), u8>);
    #[derive(Serialize, Deserialize)]
    struct Forgetful {
        #[serde(skip_deserializing)]
        secret: String,
    }
    #[derive(Serialize, Deserialize)]
    struct Unreadable {
        #[serde(skip_serializing)]
        _secret: String,
    }

    async fn warnings<T: Serialize + DeserializeOwned>(value: T) -> Vec<String> {
        let locks = LockManager::memory();
        let once = locks.lock("value").once(HOUR);
        let once = once.on_interrupted(lockruntime::OnInterrupted::Run);
        let done = once.run(async || Ok::<_, ()>(value)).await;
        assert!(matches!(done, Ok(Ok(_))));
        logs::warnings_about(&[std::any::type_name::<T>()])
    }

    logs::listen();
    let secret = || "a-secret".to_owned();
    assert_eq!(warnings(Faithful(secret())).await, [""; 0]);
    let pairs = BTreeMap::from([((1, 2), 3)]);
    for (lines, cause) in [
        (warnings(Oversized("x".repeat(300_000))).await, "larger"),
        (warnings(TupleKeys(pairs)).await, "can't represent"),
        (warnings(Forgetful { secret: secret() }).await, "another"),
        (warnings(Unreadable { _secret: secret() }).await, "own JSON"),
    ] {
        let [line] = &lines[..] else {
            panic!("{cause}: {lines:#?}")
        };
        assert!(line.contains(cause) && !line.contains("a-secret"), "{line}");
    }
}
