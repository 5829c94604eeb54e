//! What the log says when a call waits for a lock while its caller holds another.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{LockError, LockManager, Redact, distributed_lock};
use tests::lockctl::lockctl;
use tests::{Child, RedisServer, logs, timing};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);
const PHRASE: &str = "possible deadlock";

#[distributed_lock(key = "<name>:<from>")]
async fn transfer(name: &str, from: u64, to: u64) -> Result<(), LockError> {
    sleep(SECOND).await;
    credit(name, to).await
}

#[distributed_lock(key = "<name>:<to>")]
async fn credit(name: &str, to: u64) -> Result<(), LockError> {
    Ok(())
}

fn lines_about(word: &str) -> Vec<String> {
    let mut lines = logs::warnings_about(&[word]);
    lines.retain(|line| line.contains(PHRASE));
    lines
}

/// Holds `NAME:0` for three minutes, and returns the lines of the call, which must then succeed.
async fn wait_behind_slow_holder(
    locks: &LockManager,
    name: &str,
    call: impl Future<Output = Result<(), LockError>>,
) -> Vec<String> {
    logs::listen();
    let guard = locks
        .lock(lockruntime::raw(format!("{name}:0")))
        .acquire()
        .await
        .unwrap();
    let release = async {
        sleep(180 * SECOND).await;
        guard.release().await
    };
    tokio::try_join!(locks.scope(call), release).unwrap();
    lines_about(name)
}

#[tokio::test(start_paused = true)]
async fn a_hundred_deadlocked_calls_log_one_line_after_ten_seconds() {
    logs::listen();
    let process = TestLocks::new();
    let start = |id| tokio::spawn(process.manager().scope(transfer("frozen", id, id ^ 1)));
    let calls: Vec<_> = (0..100).map(start).collect();
    sleep(Duration::from_millis(10_900)).await;
    assert_eq!(lines_about("frozen").len(), 0);
    sleep(Duration::from_millis(200)).await;
    let line = lines_about("frozen").pop().unwrap();
    for part in [
        "key=frozen:",
        "held=frozen:",
        "::credit",
        "::transfer",
        "`key = […]`",
        "`wait`",
        "only be slow",
    ] {
        assert!(line.contains(part), "{part}: {line}");
    }
    sleep(120 * SECOND).await;
    assert_eq!(lines_about("frozen").len(), 1);
    assert!(!calls.iter().any(|call| call.is_finished()));
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_nested_call_logs_once_and_then_gets_its_lock() {
    let process = TestLocks::new();
    let locks = process.manager();
    let other = TestLocks::new();
    macro_rules! check {
        ($name:literal, $call:expr) => {
            let outer = locks.lock_all(["outer:1", "outer:2"]);
            let call = async { outer.run(|| $call).await?.map(drop) };
            let lines = wait_behind_slow_holder(locks, $name, call).await;
            assert_eq!(lines.len(), 1, "{}: {lines:?}", $name);
            assert!(
                lines.concat().contains("held=outer:1, outer:2 "),
                "{lines:?}"
            );
        };
    }
    check!("slow-plain", credit("slow-plain", 0));
    check!("slow-spawned", async {
        tokio::spawn(locks.scope(credit("slow-spawned", 0)))
            .await
            .unwrap()
    });
    check!("slow-guard", locks.lock("slow-guard:0").acquire());
    check!(
        "slow-list",
        locks.lock_all(["a", "slow-list:0"]).run(async || {})
    );
    check!(
        "slow-once",
        locks
            .lock("slow-once:0")
            .once(HOUR)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(async || Ok::<u8, ()>(1))
    );
    check!(
        "slow-again",
        locks.lock("outer:1").run(|| credit("slow-again", 0))
    );
    check!(
        "slow-below",
        locks.lock("job").endless().run(|| credit("slow-below", 0))
    );

    let call = async {
        other
            .manager()
            .lock("far")
            .run(|| credit("slow-far", 0))
            .await?
    };
    assert_eq!(
        wait_behind_slow_holder(locks, "slow-far", call).await.len(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn one_functions_line_does_not_hide_anothers() {
    let process = TestLocks::new();
    let locks = process.manager();
    let calls = async {
        let other = locks.lock("other").run(|| credit("two-places", 0));
        tokio::try_join!(transfer("two-places", 1, 0), other)?.1
    };
    assert_eq!(
        wait_behind_slow_holder(locks, "two-places", calls)
            .await
            .len(),
        2
    );
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_blocks_nobody_logs_nothing() {
    #[distributed_lock(key = "job", mode = "skip")]
    async fn skipping() -> Result<(), LockError> {
        credit("quiet", 0).await
    }
    let process = TestLocks::new();
    let locks = process.manager();
    macro_rules! check {
        ($locks:expr, $call:expr) => {
            let call = async { $call.await.map(drop) };
            let lines = wait_behind_slow_holder($locks, "quiet", call).await;
            assert!(lines.is_empty(), "{}: {lines:?}", stringify!($call));
        };
    }
    check!(locks, credit("quiet", 0));
    check!(locks, skipping());
    check!(locks, locks.lock_all(["a", "quiet:0"]).run(async || {}));
    check!(locks, locks.lock("a").endless().run(|| credit("quiet", 0)));
    check!(
        locks,
        locks
            .lock("a")
            .run(|| locks.lock("quiet:0").endless().run(async || {}))
    );
    let after_release = async || {
        lockruntime::current().unwrap().release().await?;
        credit("quiet", 0).await
    };
    check!(locks, locks.lock("a").run(after_release));
}

#[tokio::test(start_paused = true)]
async fn a_deadlock_that_a_wait_ends_is_logged_too() {
    #[distributed_lock(
        key = "stacked-life",
        access = "write",
        wait = "20s",
        allow(lower_first)
    )]
    #[distributed_lock(key = "stacked-calls", wait = "20s")]
    async fn purge() -> Result<(), LockError> {
        Ok(())
    }
    #[distributed_lock(key = "stacked-life", access = "read", wait = "20s")]
    async fn serve() -> Result<(), LockError> {
        sleep(SECOND).await;
        count_call().await
    }
    #[distributed_lock(key = "stacked-calls", wait = "20s")]
    async fn count_call() -> Result<(), LockError> {
        Ok(())
    }
    logs::listen();
    let process = TestLocks::new();
    let locks = process.manager();
    let later = async {
        sleep(SECOND / 2).await;
        locks.scope(purge()).await
    };
    let (served, purged) = tokio::join!(locks.scope(serve()), later);
    served.unwrap();
    assert!(matches!(purged, Err(LockError::WaitTimedOut { .. })));
    assert_eq!(lines_about("key=stacked-life").len(), 1);
    assert_eq!(lines_about("key=stacked-calls").len(), 1);

    let bounded = TestLocks::with(|builder| builder.wait(HOUR)).unwrap();
    let call = transfer("bounded", 1, 0);
    let lines = wait_behind_slow_holder(bounded.manager(), "bounded", call).await;
    assert_eq!(lines.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_deadlock_whose_line_was_swallowed_logs_it_later_and_only_once() {
    logs::listen();
    let process = TestLocks::new();
    let locks = process.manager();
    let start = |from, to| tokio::spawn(locks.scope(transfer("swallowed", from, to)));
    let slow_holder = locks.lock("swallowed:0").acquire().await.unwrap();
    let slow_call = start(1, 0);
    sleep(30 * SECOND).await;
    let _deadlocked = [start(20, 21), start(21, 20)];
    // While the call that has logged still waits, they may all be in one deadlock.
    sleep(100 * SECOND).await;
    assert_eq!(lines_about("swallowed").len(), 1);
    drop(slow_holder);
    slow_call.await.unwrap().unwrap();
    sleep(60 * SECOND).await;
    assert_eq!(lines_about("key=swallowed:2").len(), 1);
    sleep(600 * SECOND).await;
    assert_eq!(lines_about("swallowed").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_permits_logs_nothing() {
    logs::listen();
    let process = TestLocks::new();
    let locks = process.manager();
    for permits in [1, 2] {
        let payments = (0..40).map(async |id| {
            let limiter = locks.lock("limiter").permits(permits);
            let charge = limiter.run(async || sleep(5 * SECOND).await);
            locks
                .lock(lockruntime::raw(format!("limited:{id}")))
                .run(|| charge)
                .await?
        });
        futures_util::future::try_join_all(payments).await.unwrap();
    }
    assert_eq!(lines_about("limiter"), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn both_keys_are_redacted() {
    let process = TestLocks::with(|builder| builder.redact(Redact::VALUES)).unwrap();
    let call = transfer("hidden-name", 1, 0);
    let lines = wait_behind_slow_holder(process.manager(), "hidden-name", call).await;
    assert_eq!(lines, Vec::<String>::new());
    assert!(
        lines_about("key=<name>:<to>")
            .concat()
            .contains("held=<name>:<from>")
    );
}

fn show(server: &RedisServer, key: &str) -> serde_json::Value {
    lockctl(&server.url(), &["show", key, "--json"]).json()
}

/// Waits until the two accounts have this many holders and waiters in all.
fn await_calls(server: &RedisServer, expected: usize) {
    let count = |key| {
        let lock = show(server, key);
        let waiters = lock.get("waiting").unwrap().as_array().unwrap().len();
        waiters + usize::from(lock.get("state").unwrap() == "held")
    };
    timing::block_until("all calls are there", timing::timeout(), || {
        count("account:1") + count("account:2") == expected
    });
}

/// Lets two processes go on when each of their opposite transfers holds a lock or waits for one.
fn start_opposite_transfers(server: &RedisServer, form: &str, each: usize) -> [Child; 2] {
    let mut processes = [["1", "2"], ["2", "1"]].map(|accounts| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_transfers"));
        command
            .args([form, &each.to_string()])
            .args(accounts)
            .env("LOCK_URL", server.url());
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Child::start(command).unwrap()
    });
    // The first call with a list holds both keys.
    await_calls(server, 2 * each + usize::from(form == "list"));
    for process in &mut processes {
        process.pipes().stdin = None;
    }
    processes
}

fn count_failures(server: &RedisServer, processes: [Child; 2]) -> [i32; 2] {
    let failures = processes.map(|mut process| {
        timing::block_until("it exits", timing::long_wait(), || !process.runs());
        process.wait().code().unwrap()
    });
    for key in ["account:1", "account:2"] {
        assert_eq!(show(server, key).get("state").unwrap(), "free");
    }
    failures
}

#[tokio::test]
async fn two_deadlocked_processes_name_both_keys_and_a_restart_frees_them() {
    let server = RedisServer::start();
    let mut processes = start_opposite_transfers(&server, "nested", 10);
    for (process, [wanted, held]) in processes.iter_mut().zip([[2, 1], [1, 2]]) {
        let mut log = process.pipes().stdout.take().unwrap();
        let reader = tokio::task::spawn_blocking(|| {
            let mut lines = BufReader::new(&mut log).lines().map_while(Result::ok);
            (lines.find(|line| line.contains(PHRASE)).unwrap(), log)
        });
        let reader = tokio::time::timeout(10 * SECOND + timing::timeout(), reader);
        let (line, log) = reader.await.unwrap().unwrap();
        process.pipes().stdout = Some(log);
        assert!(
            line.contains(&format!(
                "key=account:{wanted} function=\"transfers::credit\" held=account:{held}"
            )),
            "{line}"
        );
    }
    assert!(include_str!("../../lockruntime/src/docs/operating.md").contains(PHRASE));

    processes[0].terminate();
    assert_eq!(count_failures(&server, processes), [10, 0]);
}

#[test]
fn releasing_one_key_ends_a_deadlock_of_two_calls() {
    let server = RedisServer::start();
    let processes = start_opposite_transfers(&server, "nested", 1);
    await_calls(&server, 4);
    let lock = show(&server, "account:1");
    let owner = lock.pointer("/held/owner").unwrap().as_str().unwrap();
    let released = lockctl(&server.url(), &["release", "account:1", "--owner", owner]);
    assert_eq!(released.code, 0, "{released:?}");
    assert_eq!(count_failures(&server, processes)[1], 0);
}

#[test]
fn with_a_list_all_opposite_transfers_succeed() {
    let server = RedisServer::start();
    let processes = start_opposite_transfers(&server, "list", 10);
    assert_eq!(count_failures(&server, processes), [0, 0]);
}
