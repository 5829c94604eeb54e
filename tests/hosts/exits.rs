//! A normal exit waits briefly for the releases that have begun, and for nothing else.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::{Duration, Instant};

use lockruntime::LockManager;
use rustix::process::{Pid, Signal, kill_process};
use tests::fault::{Close, Flow, Proxy};
use tests::lookups::Lookups;
use tests::postgres::{self, DATABASE, PostgresServer};
use tests::{RedisServer, tidy, timing, wire};

use crate::program::{Ended, Program};

const RUNTIMES: [&str; 2] = ["current_thread", "multi_thread"];

/// Each ending of `kit/bin/exits`, with its exit code.
const ENDINGS: [(&str, i32); 10] = [
    ("panic", 101),
    ("blocking_panic", 101),
    ("guard", 1),
    ("blocking_guard", 1),
    ("ctrl_c", 1),
    ("spawned", 0),
    ("list", 0),
    ("background", 0),
    ("leaked", 0),
    ("exit", 3),
];

/// A process that doesn't wait is gone by then. Like the exit's limit, this isn't scaled.
const DELAY: Duration = Duration::from_millis(100);

/// The steps of another thread during the longest wait, which lasts one second.
const ALL_STEPS: usize = 100;

fn start(arguments: [&str; 3], url: &str, other_url: &str) -> Program {
    let mut command = Command::new(env!("CARGO_BIN_EXE_exits"));
    command.args(arguments);
    command.env("LOCK_URL", url).env("OTHER_URL", other_url);
    Program::start(command).await_ready()
}

/// Ends a program whose requests only arrive if it is still there after [`DELAY`].
fn end_on_slow_link(mut program: Program, ending: &str, proxy: &Proxy) -> Ended {
    proxy.flow(Flow::Hold, Flow::Pass);
    if ending == "ctrl_c" {
        let pid = Pid::from_child(program.process.pipes());
        kill_process(pid, Signal::INT).unwrap();
    } else {
        program.send("end");
    }
    timing::block(DELAY);
    if !program.process.runs() {
        proxy.cut(Close::Reset);
    }
    proxy.heal();
    program.await_exit()
}

fn try_each_ending(connection: &str, url: &str, proxy: &Proxy, left: impl Fn() -> Vec<String>) {
    for runtime in RUNTIMES {
        for (ending, code) in ENDINGS {
            let program = start([ending, runtime, connection], url, "");
            assert_ne!(left(), [""; 0], "{ending} holds no lock");
            let ended = end_on_slow_link(program, ending, proxy);
            assert_eq!(ended.code, Some(code), "{ending}, {runtime}: {ended:?}");
            assert_eq!(left(), [""; 0], "{ending}, {runtime}");
        }
    }
}

fn try_each_ending_on_redis(connection: &str) {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let left = || {
        let mut keys = tidy::left_behind(&server.raw());
        keys.retain(|key| !key.contains("warm-up"));
        keys
    };
    try_each_ending(connection, &server.url_at(&proxy.address()), &proxy, left);
}

#[test]
fn no_ending_leaves_a_key_or_ticket_in_redis() {
    try_each_ending_on_redis("new");
}

#[test]
fn no_ending_leaves_a_key_or_ticket_after_a_direct_connection() {
    try_each_ending_on_redis("direct");
}

#[test]
fn no_ending_leaves_a_key_or_ticket_in_postgres() {
    let server = PostgresServer::start(&[]);
    let proxy = Proxy::before(&server.address());
    let url = postgres::url(&proxy.address(), DATABASE);
    try_each_ending("new", &url, &proxy, || {
        server.left_behind(DATABASE, "lib_lock:")
    });
}

#[tokio::test]
async fn an_interrupted_attempt_keeps_its_mark_and_a_finished_one_stores_its_result() {
    let redis = RedisServer::start();
    let postgres = PostgresServer::start(&[]);
    type UrlAt<'a> = &'a dyn Fn(&str) -> String;
    let urls: [(String, UrlAt<'_>); 2] = [
        (redis.address(), &|address| redis.url_at(address)),
        (postgres.address(), &|address| {
            postgres::url(address, DATABASE) + "&app=tests"
        }),
    ];
    for (address, url) in urls {
        let proxy = Proxy::before(&address);
        let locks = LockManager::from_url(&tests::server::named(&url(&address))).unwrap();
        for (ending, is_done) in [("once_panic", false), ("once_in_background", true)] {
            let program = start([ending, RUNTIMES[0], "new"], &url(&proxy.address()), "");
            end_on_slow_link(program, ending, &proxy);
            assert!(locks.snapshot("job").await.unwrap().held.is_none());
            assert_eq!(locks.mark_ttl("job").await.unwrap().is_none(), is_done);
            assert_eq!(locks.result_ttl("job").await.unwrap().is_some(), is_done);
        }
    }
}

#[test]
fn a_fork_waits_for_its_own_release_and_frees_no_lock_of_its_parent() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let url = server.url_at(&proxy.address());
    let program = start(["fork", RUNTIMES[0], "new"], &url, &server.url());
    let ended = end_on_slow_link(program, "fork", &proxy);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert_eq!(tidy::left_behind(&server.raw()), [wire::record("leader")]);
}

/// A program of `kit/bin/exits` whose first manager's server is paused before it ends.
struct Hazard {
    program: Program,
    paused: RedisServer,
}

impl Hazard {
    fn start(name: &str, other: &RedisServer) -> Self {
        Self::start_ending(&format!("hazard:{name}"), other)
    }

    fn start_ending(ending: &str, other: &RedisServer) -> Self {
        let mut paused = RedisServer::start();
        let program = start([ending, RUNTIMES[1], "new"], &paused.url(), &other.url());
        paused.pause();
        Self { program, paused }
    }

    /// Returns how many steps another thread has made during the exit.
    #[track_caller]
    fn count_steps(mut self) -> usize {
        self.program.send("end");
        let ended = self.program.await_exit();
        self.paused.resume();
        assert_eq!(ended.code, Some(0), "{ended:?}");
        assert_eq!(ended.stderr, "");
        assert!(ended.lines.iter().all(|line| line == "step"), "{ended:?}");
        ended.lines.len()
    }

    #[track_caller]
    fn assert_no_full_wait(self, name: &str) {
        let steps = self.count_steps();
        assert!(steps < ALL_STEPS * 2 / 3, "{name}: {steps} steps");
    }
}

#[test]
fn a_paused_server_delays_the_exit_by_one_second_for_all_managers_together() {
    let other = RedisServer::start();
    for name in ["none", "long_timeout"] {
        let hazard = Hazard::start(name, &other);
        let start = Instant::now();
        let steps = hazard.count_steps();
        assert!(start.elapsed() >= Duration::from_secs(1), "{name}");
        assert!(steps < ALL_STEPS * 5 / 3, "{name}: {steps} steps");
    }
}

#[test]
fn the_wait_ends_at_the_release_timeout_or_the_deadline_of_the_lease() {
    let other = RedisServer::start();
    for name in ["short_timeout", "short_lease"] {
        Hazard::start(name, &other).assert_no_full_wait(name);
    }
}

#[test]
fn the_exit_does_not_wait_after_a_shutdown_or_a_confirmed_release() {
    let other = RedisServer::start();
    for name in ["shutdown", "serve", "min_hold"] {
        Hazard::start(name, &other).assert_no_full_wait(name);
    }
}

#[test]
fn an_exit_inside_a_function_does_not_wait_and_leaves_its_key_locked() {
    for name in ["inside", "panic_hook"] {
        let other = RedisServer::start();
        Hazard::start(name, &other).assert_no_full_wait(name);
        assert!(other.raw().has(&wire::record("leader")), "{name}");
    }
}

#[test]
fn a_call_in_memory_or_with_within_also_keeps_the_exit_from_waiting() {
    let other = RedisServer::start();
    for name in ["in_memory", "within"] {
        Hazard::start(name, &other).assert_no_full_wait(name);
    }
}

#[test]
fn a_leader_that_has_lost_its_lock_does_not_wait_for_another_release() {
    let other = RedisServer::start();
    for name in ["lost", "lost_at_release", "lost_in_callback"] {
        let hazard = Hazard::start(name, &other);
        let deleted: u32 = other.raw().run(&["DEL", &wire::record("leader")]);
        assert_eq!(deleted, 1);
        hazard.assert_no_full_wait(name);
    }
}

#[tokio::test]
async fn a_waiter_on_another_thread_does_not_start_and_gets_no_mark() {
    let other = RedisServer::start();
    let locks = tests::calls::patient(other.manager_builder());
    let locks = locks.build().unwrap();
    let guard = locks.lock("payment").acquire().await.unwrap();
    let mut hazard = Hazard::start("waiter", &other);
    hazard.program.send("end");
    // The exit has begun with the first step. One that waits is still there for the handoff.
    hazard.program.skip_line();
    timing::block(DELAY * 5);
    guard.release().await.unwrap();
    let ended = hazard.program.await_exit();
    assert!(ended.lines.iter().all(|line| line == "step"), "{ended:?}");
    assert_eq!(locks.mark_ttl("payment").await.unwrap(), None);
}

#[tokio::test]
async fn a_call_that_arrives_during_the_wait_ends_it_and_sends_nothing() {
    let other = RedisServer::start();
    Hazard::start("late_call", &other).assert_no_full_wait("late_call");
    assert!(!other.raw().has(&wire::record("payment")));
    assert_eq!(other.manager().mark_ttl("payment").await.unwrap(), None);
}

#[test]
fn a_later_exit_handler_can_wait_for_a_call_that_was_held_back() {
    let other = RedisServer::start();
    // The call's lease outlasts the test's timeout.
    Hazard::start("later_handler", &other).count_steps();
    assert_ne!(
        other.raw().keys("*flush*"),
        [""; 0],
        "it has left a counter"
    );
}

#[test]
fn the_exit_does_not_wait_for_a_dropped_call_to_connect() {
    Hazard::start("first_call", &RedisServer::start()).assert_no_full_wait("first_call");
}

#[test]
fn an_exit_on_a_watchdog_or_under_one_of_our_mutexes_does_not_hang() {
    let other = RedisServer::start();
    for name in ["callback", "mutex"] {
        Hazard::start(name, &other).assert_no_full_wait(name);
    }
}

#[test]
fn the_wait_comes_before_the_cleanup_of_a_library_that_started_after_the_manager() {
    let other = RedisServer::start();
    for name in [
        "first_drop",
        "fifth_drop",
        "64th_drop",
        "only_drop_in_handler",
        "unconfirmed",
        "gave_up",
    ] {
        // The cleanup complains on stderr if it comes first.
        Hazard::start_ending(&format!("handler:{name}"), &other).assert_no_full_wait(name);
    }
}

#[test]
fn all_registrations_share_the_release_timeout_and_the_one_second() {
    let other = RedisServer::start();
    Hazard::start_ending("handler:many_hooks", &other).assert_no_full_wait("many_hooks");
    let steps = Hazard::start_ending("handler:shared_second", &other).count_steps();
    assert!(steps < ALL_STEPS * 5 / 3, "{steps} steps");
}

#[test]
fn a_guard_that_an_exit_handler_drops_after_the_first_wait_is_released() {
    let other = RedisServer::start();
    Hazard::start_ending("handler:drop_in_handler", &other).count_steps();
    assert_ne!(other.raw().keys("*flush*"), [""; 0], "it leaves a counter");
    assert_eq!(tidy::left_behind(&other.raw()), [""; 0]);
}

/// Returns what the library has called since the host's end, which comes during the exit.
fn list_late_reports(name: &str) -> Vec<String> {
    let other = RedisServer::start();
    let mut hazard = Hazard::start_ending(&format!("reports:{name}"), &other);
    hazard.program.send("end");
    assert_eq!(hazard.program.read_line().as_deref(), Some("ended"));
    hazard.paused.resume();
    let ended = hazard.program.await_exit();
    assert_eq!((ended.code, &*ended.stderr), (Some(0), ""), "{ended:?}");
    BTreeSet::from_iter(ended.lines).into_iter().collect()
}

#[test]
fn no_callback_logger_or_recorder_is_called_once_the_wait_has_begun() {
    assert_eq!(list_late_reports("waits"), [""; 0]);
}

/// Ends a program whose three locks have vanished, and whose releases only arrive during the wait.
fn end_after_loss(ending: &str) -> Ended {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let program = start(
        [ending, RUNTIMES[0], "new"],
        &server.url_at(&proxy.address()),
        "",
    );
    server.raw().run::<()>(&["FLUSHALL"]);
    end_on_slow_link(program, ending, &proxy)
}

#[test]
fn a_loss_that_the_wait_finds_gets_one_line_on_stderr_even_if_that_is_locked() {
    for ending in ["list", "list_with_locked_stderr"] {
        let ended = end_after_loss(ending);
        assert_eq!(ended.code, Some(0), "{ended:?}");
        assert_eq!(ended.stderr.lines().count(), 1, "{ended:?}");
        assert!(
            ended.stderr.starts_with("lockruntime: lock lost"),
            "{ended:?}"
        );
    }
}

#[test]
fn the_line_about_a_loss_does_not_wait_for_a_full_pipe() {
    let ended = end_after_loss("list_with_full_stderr");
    assert_eq!(ended.code, Some(0));
    assert!(!ended.stderr.contains("lock lost"));
}

#[test]
fn an_exit_without_a_wait_and_a_process_forked_during_one_still_report() {
    for name in ["nothing_to_wait_for", "waits_and_forks"] {
        let all = ["callback", "logger", "recorder"];
        assert_eq!(list_late_reports(name), all, "{name}");
    }
}

#[tokio::test]
async fn a_manager_that_is_built_during_the_wait_is_held_back_too() {
    let other = RedisServer::start();
    Hazard::start("late_manager", &other).assert_no_full_wait("late_manager");
    assert!(!other.raw().has(&wire::record("payment")));
    assert_eq!(other.manager().mark_ttl("payment").await.unwrap(), None);
}

#[test]
fn the_blocking_methods_work_in_an_exit_handler() {
    let server = RedisServer::start();
    for ending in ["handler:blocking", "handler:blocking_after_async"] {
        let mut program = start([ending, RUNTIMES[0], "new"], &server.url(), &server.url());
        program.send("end");
        let ended = program.await_exit();
        assert_eq!((ended.code, &*ended.stderr), (Some(0), ""), "{ended:?}");
        assert!(ended.lines.contains(&"finished".to_owned()), "{ended:?}");
        assert_eq!(tidy::left_behind(&server.raw()), [""; 0]);
    }
}

#[test]
fn the_exit_does_not_wait_for_a_manager_that_has_switched_it_off() {
    Hazard::start("switched_off", &RedisServer::start()).assert_no_full_wait("switched_off");
}

#[test]
fn a_call_or_a_loss_of_such_a_manager_still_prevents_the_wait_for_others() {
    let other = RedisServer::start();
    let hazard = Hazard::start("lost_switched_off", &other);
    let deleted: u32 = other.raw().run(&["DEL", &wire::record("leader")]);
    assert_eq!(deleted, 1);
    hazard.assert_no_full_wait("lost");
    Hazard::start("inside_switched_off", &other).assert_no_full_wait("inside");
}
