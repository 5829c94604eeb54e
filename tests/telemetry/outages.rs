//! A call that fails because of its backend is logged and counted, and no other call is.

use std::future::ready;
use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::backend::{AcquireRequest, ProcessId};
use lockruntime::testing::TestLocks;
use lockruntime::{BackendErrorKind as Kind, LockError, LockManager, OwnerToken, distributed_lock};
use tests::fault::Proxy;
use tests::logs::ThreadLog;
use tests::masters::Masters;
use tests::postgres::{self, DATABASE, PostgresServer};
use tests::server::{ClientCertificate, Settings, manager_builder};
use tests::{RedisServer, calls, logs, meters, silence, timing, wire};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);
const LINE: &str = "locked calls are failing because of the backend";

fn count(template: &str, kind: &str) -> f64 {
    let labels = [&*format!("template=\"{template}\""), kind];
    meters::value("lockruntime_backend_failures_total", &labels)
}

/// Makes three calls fail with this kind of error, and returns their only line.
async fn fail_calls(locks: &LockManager, template: &'static str, kind: Kind) -> String {
    meters::count();
    let log = ThreadLog::start();
    let call = async |id| {
        let key = format!("private-{id}");
        let request = locks.lock(lockruntime::raw(&key).template(template));
        request
            .wait(timing::millis(2_000))
            .acquire()
            .await
            .unwrap_err()
    };
    for error in join_all((0..3).map(call)).await {
        let LockError::Backend { source, .. } = &error else {
            panic!("{error}")
        };
        assert_eq!(source.kind(), kind, "{error}");
    }
    assert_eq!(count(template, &format!("kind=\"{template}\"")), 3.0);
    let lines = log.lines();
    let [line] = &lines[..] else {
        panic!("{lines:#?}")
    };
    assert!(line.contains("WARN") && line.contains(LINE), "{line}");
    assert!(!line.contains("private"), "{line}");
    line.clone()
}

/// `LockCallsFail` watches this counter, whatever its `kind`.
#[tokio::test]
async fn payments_that_stop_after_lost_data_are_counted_as_failures_of_the_backend() {
    #[distributed_lock(key = "lost-data:<id>", once = "forever", on_interrupted = "refuse")]
    async fn pay(id: u64) -> Result<u64, LockError> {
        lockruntime::start_effect();
        Ok(id)
    }

    meters::count();
    let mut server = RedisServer::start_durable();
    let builder =
        calls::patient(server.manager_builder()).durability(lockruntime::Durability::Checked);
    let locks = builder.build().unwrap();
    locks.scope(pay(0)).await.unwrap();
    server.kill();
    server.forget();
    server.restart();
    for id in 1..=3 {
        locks.scope(pay(id)).await.unwrap_err();
    }
    assert_eq!(count("lost-data:<id>", "kind=\"unsupported\""), 3.0);
    assert!(logs::mistakes_about("lost-data:1")[0].contains("lockctl init"));
}

async fn connect(server: &RedisServer) -> LockManager {
    let locks = server.manager();
    calls::connect(&locks).await;
    locks
}

#[tokio::test]
async fn a_dead_server_is_logged_once() {
    let mut server = RedisServer::start();
    let locks = connect(&server).await;
    server.kill();
    let line = fail_calls(&locks, "unreachable", Kind::Unreachable).await;
    assert!(line.contains(&server.address()), "{line}");
}

#[tokio::test]
async fn paused_writes_are_logged_once() {
    let server = RedisServer::start();
    let locks = connect(&server).await;
    server
        .raw()
        .run::<()>(&["CLIENT", "PAUSE", "600000", "WRITE"]);
    fail_calls(&locks, "timeout", Kind::Timeout).await;
}

#[tokio::test]
async fn a_server_without_enough_replicas_is_logged_once() {
    let server = RedisServer::start();
    let locks = connect(&server).await;
    let raw = server.raw();
    raw.run::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    let line = fail_calls(&locks, "not_ready", Kind::NotReady).await;
    assert!(line.contains("min-replicas-to-write"), "{line}");
}

#[tokio::test]
async fn a_replica_is_logged_once() {
    let master = RedisServer::start();
    let follow = format!("replicaof 127.0.0.1 {}", master.port());
    let server = RedisServer::with(Settings::default().line(&follow));
    fail_calls(&server.manager(), "read_only", Kind::ReadOnly).await;
}

#[tokio::test]
async fn a_full_disk_of_postgres_is_logged_once() {
    let server = PostgresServer::start(&[]);
    let url = postgres::url(&server.address(), DATABASE);
    let locks = manager_builder(&url).build().unwrap();
    calls::connect(&locks).await;
    server.sql(DATABASE).run(
        "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
         CREATE TRIGGER fail BEFORE INSERT ON lockruntime.locks FOR EACH ROW EXECUTE FUNCTION fail()",
    );
    let line = fail_calls(&locks, "out_of_memory", Kind::OutOfMemory).await;
    assert!(line.contains("disk space"), "{line}");
}

#[tokio::test]
async fn a_quorum_without_a_majority_is_logged_once_and_names_its_masters() {
    let masters = Masters::start(3);
    let locks = masters.manager();
    masters.connect(&locks).await;
    let full = &masters.servers[..2];
    for server in full {
        server.raw().run::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    }
    let line = fail_calls(&locks, "no_quorum", Kind::NoQuorum).await;
    assert!(full.iter().all(|it| line.contains(&it.address())), "{line}");
}

#[tokio::test]
async fn a_missing_replica_is_logged_once() {
    let server = RedisServer::start();
    let builder = manager_builder(&format!("{}&confirm_replicas=1", server.url()));
    let locks = builder.build().unwrap();
    let line = fail_calls(&locks, "not_replicated", Kind::NotReplicated).await;
    assert!(line.contains("confirm_replicas"), "{line}");
}

#[tokio::test]
async fn a_mistake_is_counted_but_only_has_its_line_at_error() {
    // A macro, because each place in the code has its own line a minute.
    macro_rules! check {
        ($kind:literal, $locks:expr) => {{
            let locks = $locks;
            let log = ThreadLog::start();
            for _ in 0..3 {
                let request = locks.lock(lockruntime::raw("wrong").template($kind));
                request.wait(timing::timeout()).acquire().await.unwrap_err();
            }
            let lines = log.lines();
            assert!(matches!(&lines[..], [line] if line.contains("ERROR")), "{lines:#?}");
            assert_eq!(count($kind, concat!("kind=\"", $kind, "\"")), 3.0);
        }};
    }
    meters::count();
    let server = RedisServer::with(Settings::default().tls(ClientCertificate::Required));
    let open = |url: String| manager_builder(&url).build().unwrap();
    check!("tls", open(format!("rediss://{}", server.tls().0)));
    check!("protocol", open(format!("redis://{}/99", server.address())));
    check!(
        "unsupported",
        open(format!("redis+cluster://{}", server.address()))
    );
    let raw = server.raw();
    raw.run::<()>(&["RPUSH", &wire::record("wrong"), "not a lock"]);
    check!("foreign", server.manager());
    raw.run::<()>(&["ACL", "SETUSER", "default", "-@scripting"]);
    check!("permission", server.manager());
}

/// A process in virtual time. All its lines come from this thread.
fn start_virtual() -> (TestLocks, ThreadLog) {
    meters::count();
    (TestLocks::new(), ThreadLog::start())
}

fn count_lines(log: &ThreadLog, text: &str) -> usize {
    log.lines()
        .iter()
        .filter(|line| line.contains(text))
        .count()
}

#[tokio::test(start_paused = true)]
async fn each_manager_logs_a_lasting_outage_once_a_minute() {
    let (first, log) = start_virtual();
    let processes = [first.another_process(), first];
    processes.iter().for_each(TestLocks::cut);
    for id in 0..150 {
        for process in &processes {
            let locks = process.manager().clone();
            let key = format!("lasting:{id}");
            tokio::spawn(async move {
                locks
                    .lock(lockruntime::raw(&key).template("lasting"))
                    .try_acquire()
                    .await
            });
        }
        sleep(SECOND).await;
    }
    sleep(SECOND * 5).await;
    assert_eq!(count_lines(&log, LINE), 2 * 3);
    assert_eq!(count("lasting", ""), 2.0 * 150.0);
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_expires_soon_after_its_request_has_failed_is_logged_and_keeps_its_error() {
    let (holder, log) = start_virtual();
    let _guard = holder.manager().lock("hot").acquire().await.unwrap();
    let process = holder.another_process();
    process.cut();
    let request = process
        .manager()
        .lock(lockruntime::raw("hot").template("hot"));
    let heal = async {
        sleep(SECOND * 35).await;
        process.heal();
    };
    let (waited, ()) = tokio::join!(request.wait(SECOND * 38).acquire(), heal);
    assert_eq!(calls::variant(&waited.unwrap_err()), "WaitTimedOut");
    assert_eq!(count_lines(&log, LINE), 1);
    assert_eq!(count("hot", ""), 1.0);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_gives_up_long_after_the_backend_has_recovered_does_not_blame_it() {
    let (holder, log) = start_virtual();
    let _guard = holder.manager().lock("slow").acquire().await.unwrap();
    let process = holder.another_process();
    process.cut();
    let request = || {
        process
            .manager()
            .lock(lockruntime::raw("slow").template("recovered"))
    };
    let heal = async {
        sleep(SECOND * 35).await;
        process.heal();
    };
    let expiring = request().wait(SECOND * 50).acquire();
    let dropped = timeout(SECOND * 50, request().wait(HOUR).acquire());
    let once = request()
        .wait(SECOND * 50)
        .once(HOUR)
        .on_interrupted(lockruntime::OnInterrupted::Run);
    let once = once.run(async || Ok::<_, ()>(()));
    let (expired, dropped, once, ()) = tokio::join!(expiring, dropped, once, heal);
    assert_eq!(calls::variant(&expired.unwrap_err()), "WaitTimedOut");
    assert_eq!(calls::variant(&once.unwrap_err()), "WaitTimedOut");
    dropped.unwrap_err();
    assert_eq!(count_lines(&log, LINE), 0);
    assert_eq!(count("recovered", ""), 0.0);
}

/// Only `Timeout` tells the manager that a request may just have expired with its call.
#[tokio::test]
async fn a_request_in_the_last_millisecond_of_its_wait_does_not_blame_the_servers_clock() {
    let server = RedisServer::start();
    let (backend, held) = silence::hold(&server.url()).await;
    for is_once in [false, true].repeat(100) {
        let ticket = OwnerToken::new(ProcessId::random());
        let mut request = AcquireRequest::new(&held.record, ticket, "channel");
        request.once = is_once;
        request.valid = Duration::from_millis(1);
        if let Err(error) = backend.acquire(request).await.outcome {
            assert_ne!(error.kind(), Kind::NotReady, "{error}");
        }
    }
}

#[tokio::test]
async fn a_masters_warning_is_still_true_without_a_majority() {
    logs::listen();
    let mut masters = Masters::start(3);
    let locks = masters.manager();
    masters.connect(&locks).await;
    for server in &mut masters.servers[..2] {
        server.kill();
        let address = format!("address={:?}", server.address());
        let read = || logs::warnings_about(&[&address]).concat();
        let is_logged = || read().contains("quorum master is failing");
        timing::until("it is logged", timing::timeout(), is_logged).await;
        assert!(read().contains("only work while a majority"), "{}", read());
    }
}

#[tokio::test(start_paused = true)]
async fn every_form_of_call_is_logged() {
    #[distributed_lock(key = "form", mode = "skip")]
    async fn skip_with_result() -> Result<(), LockError> {
        Ok(())
    }
    #[distributed_lock(key = "form", mode = "skip", or_else = |_| ())]
    async fn skip_with_or_else() {}
    #[distributed_lock(key = "form", once = "1h", on_interrupted = "run")]
    async fn once() -> Result<(), LockError> {
        Ok(())
    }
    async fn check(form: &str, call: impl AsyncFnOnce(&LockManager)) {
        let (process, log) = start_virtual();
        process.cut();
        process.manager().scope(call(process.manager())).await;
        assert_eq!(count_lines(&log, LINE), 1, "{form}: {:#?}", log.lines());
    }
    check("guard", async |locks| {
        drop(locks.lock("form").acquire().await)
    })
    .await;
    check("reject", async |locks| {
        drop(locks.lock("form").try_acquire().await)
    })
    .await;
    check("skip", async |locks| {
        drop(locks.lock("form").run_or_skip(async || {}).await)
    })
    .await;
    check("list", async |locks| {
        drop(locks.lock_all(["a", "b"]).acquire().await)
    })
    .await;
    check("permits", async |locks| {
        drop(locks.lock("form").permits(2).acquire().await)
    })
    .await;
    check("result", async |_| drop(skip_with_result().await)).await;
    check("or_else", async |_| skip_with_or_else().await).await;
    check("once", async |_| drop(once().await)).await;
    check("dropped by a timeout", async |_| {
        drop(timeout(SECOND * 20, once()).await)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn jobs_leaders_and_skipped_calls_are_counted_and_keep_their_own_line() {
    #[distributed_lock(key = "own:unit", mode = "skip")]
    async fn unit() {}
    #[distributed_lock(key = "own:option", mode = "skip")]
    async fn option() -> std::option::Option<u8> {
        Some(1)
    }
    let (process, log) = start_virtual();
    let locks = process.manager();
    process.cut();
    tokio::spawn(
        locks
            .every("own:job", HOUR)
            .until_success()
            .run(|_| ready(Ok::<_, String>(()))),
    );
    tokio::spawn(
        locks
            .leader("own:leader")
            .run(|_| ready(Ok::<_, String>(()))),
    );
    locks.scope(unit()).await;
    assert_eq!(locks.scope(option()).await, None);
    sleep(SECOND * 120).await;
    assert_eq!(count_lines(&log, LINE), 0);
    assert_eq!(count_lines(&log, "call skipped because"), 2);
    assert!(count_lines(&log, "background work can't get its lock") >= 2);
    assert_eq!([count("own:unit", ""), count("own:option", "")], [1.0; 2]);
    // The alert needs a failure every few minutes.
    for template in ["own:job:<period>", "own:leader"] {
        assert!(count(template, "") >= 2.0, "{template}");
    }
}

#[tokio::test(start_paused = true)]
async fn contention_bad_keys_and_a_shutdown_are_neither_logged_nor_counted() {
    let (process, log) = start_virtual();
    let locks = process.manager();
    let request = |key| locks.lock(lockruntime::raw(key).template("healthy"));
    let guard = request("held").acquire().await.unwrap();
    let errors = [
        request("held").try_acquire().await,
        request("held").max_waiters(0).acquire().await,
        request("held").wait(SECOND * 5).acquire().await,
        request("").acquire().await,
    ];
    let variants = errors.map(|result| calls::variant(&result.unwrap_err()));
    assert_eq!(variants, ["Busy", "Busy", "WaitTimedOut", "InvalidKey"]);
    timeout(SECOND, request("held").acquire())
        .await
        .unwrap_err();
    let shut_down = async {
        sleep(SECOND).await;
        locks.shutdown(SECOND * 10).await;
    };
    let release = async {
        sleep(SECOND * 2).await;
        drop(guard);
    };
    let (waiter, (), ()) = tokio::join!(request("held").acquire(), shut_down, release);
    for refused in [waiter, request("free").acquire().await] {
        assert_eq!(calls::variant(&refused.unwrap_err()), "ShuttingDown");
    }
    assert_eq!(log.lines(), [""; 0]);
    assert_eq!(count("healthy", ""), 0.0);
}

#[tokio::test(start_paused = true)]
async fn a_stored_mark_is_no_failure_of_the_backend() {
    #[distributed_lock(
        key = "outage-mark",
        once = "1h",
        on_interrupted = "refuse",
        allow(effect_in_helper, expiring_mark)
    )]
    async fn hang() -> Result<(), LockError> {
        std::future::pending().await
    }
    let (process, log) = start_virtual();
    let locks = process.manager();
    timeout(SECOND, locks.scope(hang())).await.unwrap_err();
    let error = locks.scope(hang()).await.unwrap_err();
    assert_eq!(calls::variant(&error), "Interrupted");
    assert_eq!(count_lines(&log, LINE), 0);
    assert_eq!(count("outage-mark", ""), 0.0);
}

#[tokio::test(start_paused = true)]
async fn an_outage_that_every_call_waits_out_is_neither_logged_nor_counted() {
    let (process, log) = start_virtual();
    calls::connect(process.manager()).await;
    process.cut();
    let request = process
        .manager()
        .lock(lockruntime::raw("patient").template("patient"));
    let heal = async {
        sleep(SECOND * 15).await;
        process.heal();
    };
    tokio::join!(request.run(async || {}), heal).0.unwrap();
    assert_eq!(count_lines(&log, LINE), 0);
    assert_eq!(count("patient", ""), 0.0);
}

#[tokio::test(start_paused = true)]
async fn only_a_release_with_a_result_warns_when_it_is_given_up() {
    for (result, warnings) in [(Ok(()), 1), (Err(()), 0)] {
        let (process, log) = start_virtual();
        let once = process
            .manager()
            .lock("given-up")
            .once(SECOND * 60)
            .on_interrupted(lockruntime::OnInterrupted::Run);
        let function = async || {
            process.cut();
            result
        };
        assert_eq!(once.run(function).await.unwrap().map(drop), result);
        sleep(SECOND * 30).await;
        assert_eq!(count_lines(&log, "gave up"), 0);
        sleep(HOUR).await;
        assert_eq!(count_lines(&log, "gave up storing a result"), warnings);
    }
}

#[tokio::test]
async fn a_value_that_the_backend_keeps_refusing_is_given_up_with_a_warning() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let locks = server.manager_at(&proxy.address());
    let _limit = proxy.hang_up_at(|request| request.arguments().iter().any(|it| it.len() > 50_000));
    let once = locks
        .lock("refused-value")
        .once(HOUR)
        .on_interrupted(lockruntime::OnInterrupted::Run);
    let large = async || Ok::<_, ()>("x".repeat(100_000));
    once.run(large).await.unwrap().unwrap();
    timing::soon("the release is confirmed", locks.shutdown(HOUR)).await;
    let lines = logs::warnings_about(&["refused-value"]).concat();
    assert_eq!(
        lines.matches("gave up storing the value").count(),
        1,
        "{lines}"
    );
}

#[tokio::test(start_paused = true)]
async fn each_function_logs_its_first_skipped_call_and_then_one_a_minute() {
    type Page = Option<u32>;
    #[distributed_lock(key = "crowd:<id>", mode = "skip")]
    async fn unit(id: u32) {}
    #[distributed_lock(key = "crowd:<id>", mode = "skip")]
    async fn option(id: u32) -> Option<u32> {
        Some(id)
    }
    #[distributed_lock(key = "crowd:<id>", mode = "skip", release = "background")]
    async fn alias(id: u32) -> Page {
        Some(id)
    }
    let (process, log) = start_virtual();
    let locks = process.manager();
    let call_all = async || {
        let calls = (0..100).map(async |id| tokio::join!(unit(id), option(id), alias(id)));
        locks.scope(join_all(calls)).await;
        count_lines(&log, "call skipped because")
    };
    process.cut();
    assert_eq!(call_all().await, 3);
    assert_eq!(call_all().await, 3);
    sleep(SECOND * 60).await;
    assert_eq!(call_all().await, 6);
    assert_eq!(count("crowd:<id>", ""), 900.0);
    assert_eq!(count_lines(&log, file!()), 6);

    // Another error has its own first line.
    locks.shutdown(Duration::ZERO).await;
    assert_eq!(call_all().await, 9);
}
