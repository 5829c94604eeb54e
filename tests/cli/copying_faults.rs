//! `copy` with large results, late results, kills, and servers or outputs that fail.

use std::io::{self, Write};
use std::process::Command;

use lockruntime::cli::{self, NO_REPLY, NOT_HELD, SUCCESS, Screen};
use lockruntime::{LockError, LockManager};
use serde_json::json;
use tests::fault::{Proxy, Request};
use tests::server::{Raw, Settings};
use tests::topology::{Cluster, Topology};
use tests::{Child, RedisServer, timing, wire};

use crate::copying::{bare, copy, count_writes, counts, listed, result_key, store};
use crate::{DAY, interrupt, on_each_backend};

const MIB: usize = 1_024 * 1_024;

/// Stores `count` results of about `size` bytes, whose keys are `start` and a number from 1.
fn fill(raw: &Raw, start: &str, count: usize, size: usize) {
    let script = r#"for id = 1, ARGV[2] do
        local value = ' \n"' .. id .. string.rep('x', ARGV[3]) .. '"'
        redis.call('SET', 'lib_mutex_queue:{' .. ARGV[1] .. id .. '}:d', value, 'EX', 86400)
    end"#;
    let [count, size] = [count, size].map(|number| number.to_string());
    raw.run::<()>(&["EVAL", script, "0", start, &count, &size]);
}

fn fill_boletos(server: &RedisServer, count: usize, size: usize) {
    fill(&server.raw(), &wire::record("boleto:"), count, size);
}

async fn replay(locks: &LockManager, key: &str) -> Result<String, LockError> {
    let call = locks
        .lock(lockruntime::raw(key))
        .once(DAY)
        .on_interrupted(lockruntime::OnInterrupted::Run);
    let done = call.run(async || Ok::<_, ()>(String::new())).await?;
    Ok(done.unwrap().value)
}

/// Waits for the leases of the calls that a run has left behind.
async fn until_unlocked(target: &RedisServer) {
    let raw = target.raw();
    let is_free = || raw.keys(&wire::record("*")).is_empty();
    let limit = timing::timeout() + std::time::Duration::from_secs(10);
    timing::until("no key is locked", limit, is_free).await;
}

/// Together they exceed the 32 MB at which Redis closes a connection with a subscription.
#[tokio::test]
async fn many_large_results_are_copied_and_compared() {
    on_each_backend(async |url, target| {
        let source = RedisServer::start();
        let start = if url.starts_with("postgres") {
            "lib_lock:app:prod:".to_owned()
        } else {
            wire::record("")
        };
        fill(&source.raw(), &format!("{start}response:"), 10, 4 * MIB);
        fill(&source.raw(), &format!("{start}medium:"), 150, 20_000);
        let output = copy(url, &bare(&source), &["--write", "--json"]);
        assert_eq!(
            counts(&output),
            json!({ "results": 160 }),
            "{url}: {output:?}"
        );
        let repeat = copy(url, &bare(&source), &["--json"]);
        assert_eq!(counts(&repeat), json!({ "hadResult": 160 }), "{repeat:?}");
        assert_eq!(listed(&repeat), [""; 0]);
        assert_eq!(
            replay(target, "response:9").await.unwrap().len(),
            4 * MIB + 1
        );
    })
    .await;
}

#[tokio::test]
async fn a_value_that_the_target_refuses_is_listed_and_gives_1() {
    let source = RedisServer::start();
    let target = RedisServer::with(Settings::default().line("proto-max-bulk-len 1mb"));
    fill_boletos(&source, 50, 30_000);
    fill(&source.raw(), &wire::record("response:"), 1, 2 * MIB);
    let output = copy(&target.url(), &bare(&source), &["--write", "--json"]);
    assert_eq!(output.code, NO_REPLY, "{output:?}");
    assert_eq!(listed(&output), ["response:1 valueDropped"]);
    assert_eq!(counts(&output), json!({ "results": 50, "failed": 1 }));
    let locks = target.manager();
    let retry = replay(&locks, "response:1").await;
    assert!(matches!(retry, Err(LockError::NoResult { .. })));
    let repeat = copy(&target.url(), &bare(&source), &[]);
    assert!(repeat.out.contains("which has no value"), "{repeat:?}");

    // This is what the message advises.
    assert!(output.complaints.contains("lockctl forget"));
    (target.raw()).run::<()>(&["CONFIG", "SET", "proto-max-bulk-len", "8mb"]);
    assert_eq!(
        locks.forget_result("response:1").await.unwrap(),
        lockruntime::Forgotten::Deleted
    );
    assert_eq!(
        copy(&target.url(), &bare(&source), &["--write"]).code,
        SUCCESS
    );
    assert_eq!(
        replay(&locks, "response:1").await.unwrap().len(),
        2 * MIB + 1
    );
}

/// The interrupted attempt's own result arrives just after `copy` has got the lock.
#[tokio::test]
async fn a_late_result_is_never_replaced() {
    let [source, target] = [(); 2].map(|()| RedisServer::start());
    store(&source.manager(), "boleto:1", 7).await;
    interrupt(&target.manager(), "boleto:1").await;
    let proxy = Proxy::before(&target.address());
    let raw = target.raw();
    let record = wire::record("boleto:1");
    let _never_sprung = proxy.swallow_requests(move |request: &Request| {
        if request.has(&record) && raw.has(&record) {
            let key = result_key("boleto:1");
            raw.run::<Option<String>>(&["SET", &key, " \n5", "NX", "EX", "3600"]);
        }
        false
    });
    let url = target.url_at(&proxy.address());
    let output = copy(&url, &bare(&source), &["--write", "--json"]);
    assert_eq!(store(&target.manager(), "boleto:1", 0).await, 5);
    assert_eq!(listed(&output), ["boleto:1 mayHaveRunTwice"]);
    assert_eq!(counts(&output), json!({ "hadResult": 1 }));
}

#[tokio::test]
async fn a_repeat_finishes_a_killed_copy_which_leaves_no_mark() {
    let [source, target] = [(); 2].map(|()| RedisServer::start());
    fill_boletos(&source, 2_000, 10);
    let proxy = Proxy::before(&target.address());
    let mut releases = 0;
    let mut trap = proxy.swallow_requests(move |request: &Request| {
        // One request can have several.
        let words = request.arguments().into_iter();
        releases += words.filter(|word| tests::direct::is_success(word)).count();
        releases > 500
    });
    let mut command = Command::new(env!("CARGO_BIN_EXE_lockctl_program"));
    command.env("LOCK_URL", target.url_at(&proxy.address()));
    command.args(["copy", "--write", "--from", &bare(&source)]);
    command.stdout(std::process::Stdio::null());
    let mut child = Child::start(command).unwrap();
    timing::soon("it is midway", trap.sprung()).await;
    child.kill();
    assert!(!target.raw().keys(&wire::record("*")).is_empty());

    until_unlocked(&target).await;
    let marks = target.manager().list_interrupted("*").await.unwrap();
    assert_eq!(marks.keys, []);
    let repeat = copy(&target.url(), &bare(&source), &["--write", "--json"]);
    assert_eq!(repeat.code, SUCCESS, "{repeat:?}");
    assert_eq!(listed(&repeat), [""; 0]);
    assert!(counts(&repeat)["results"].as_u64() >= Some(1_500));
    assert_eq!(target.raw().keys(&result_key("*")).len(), 2_000);
}

#[tokio::test]
async fn a_repeat_finishes_a_copy_whose_target_was_full() {
    let source = RedisServer::start();
    let target = RedisServer::with(Settings::default().line("maxmemory 6mb"));
    fill_boletos(&source, 2_000, 4_000);
    let mut command = Command::new(env!("CARGO_BIN_EXE_lockctl_program"));
    command.env("LOCK_URL", target.url());
    command.args(["copy", "--write", "--from", &bare(&source)]);
    let full = command.output().unwrap();
    let [out, errors] = [full.stdout, full.stderr].map(|it| String::from_utf8(it).unwrap());
    assert_eq!(full.status.code(), Some(NO_REPLY.into()), "{errors}");
    assert!(out.contains("memory"), "{out}");
    assert!(errors.contains("repeat this command"), "{errors}");

    target.raw().run::<()>(&["CONFIG", "SET", "maxmemory", "0"]);
    until_unlocked(&target).await;
    let marks = target.manager().list_interrupted("*").await.unwrap();
    assert_eq!(marks.keys, []);
    let repeat = copy(&target.url(), &bare(&source), &["--write", "--json"]);
    assert_eq!(repeat.code, SUCCESS, "{repeat:?}");
    assert_eq!(listed(&repeat), [""; 0]);
    assert_eq!(target.raw().keys(&result_key("*")).len(), 2_000);
}

#[tokio::test]
async fn a_server_that_is_down_gives_1() {
    let mut cluster = Cluster::with_node_timeout(&Settings::default(), DAY);
    let locks = cluster.manager();
    for id in 1..=40 {
        store(&locks, &format!("boleto:{id}"), id).await;
    }
    let master = cluster.master_of("boleto:1");
    cluster.server(master).kill();
    let mut server = RedisServer::start();
    let partial = copy(&server.url(), &cluster.place(), &["--write", "--json"]);
    assert_eq!(partial.json()["gaps"].as_array().unwrap().len(), 1);
    assert!(
        counts(&partial)["results"].as_u64() > Some(0),
        "{partial:?}"
    );

    let alive = RedisServer::start();
    server.kill();
    for output in [
        partial,
        copy(&server.url(), &bare(&alive), &["--write"]),
        copy(&alive.url(), &bare(&server), &["--write"]),
        copy(
            "postgres://me@127.0.0.1:1/db?app=a&env=b",
            &bare(&alive),
            &["--write"],
        ),
    ] {
        assert_eq!(output.code, NO_REPLY, "{output:?}");
        assert!(
            output.complaints.contains("repeat this command"),
            "{output:?}"
        );
    }
}

#[tokio::test]
async fn foreign_data_fails_only_its_own_key() {
    let [source, target] = [(); 2].map(|()| RedisServer::start());
    fill_boletos(&source, 3, 10);
    let raw = source.raw();
    raw.run::<()>(&["RPUSH", &result_key("list"), "a"]);
    raw.run::<()>(&["SET", &result_key("endless"), " \n1"]);
    (target.raw()).run::<()>(&["RPUSH", &result_key("boleto:2"), "a"]);
    let output = copy(&target.url(), &bare(&source), &["--write", "--json"]);
    assert_eq!(output.code, NO_REPLY, "{output:?}");
    assert_eq!(
        listed(&output),
        ["boleto:2 failed", "endless failed", "list failed"]
    );
    assert_eq!(counts(&output), json!({ "results": 2, "failed": 3 }));
}

/// A scan finds such a key under two names, usually in different pages.
#[tokio::test]
async fn a_key_with_a_result_and_a_mark_is_copied_once() {
    let [source, target] = [(); 2].map(|()| RedisServer::start());
    fill_boletos(&source, 3_000, 1);
    let raw = source.raw();
    for id in 1..=20 {
        let marks = format!("{}:m", wire::queue(&format!("boleto:{id}")));
        raw.run::<()>(&["ZADD", &marks, "9999999999999", "a!"]);
    }
    let output = copy(&target.url(), &bare(&source), &["--json"]);
    assert_eq!(counts(&output), json!({ "results": 3_000 }), "{output:?}");
}

/// An output whose reader leaves after this many flushes.
struct ClosesAfter(usize);

impl Write for ClosesAfter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0 == 0 {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0 = self.0.saturating_sub(1);
        Ok(())
    }
}

fn copy_to(
    out: &mut (dyn Write + Send),
    [source, target]: &[RedisServer; 2],
    shows_progress: bool,
) -> (u8, String) {
    copy_between(out, &[bare(source), target.url()], shows_progress)
}

/// Runs `copy --write`, and returns its exit code and its standard error.
fn copy_between(
    out: &mut (dyn Write + Send),
    [source, target]: &[String; 2],
    shows_progress: bool,
) -> (u8, String) {
    let line = [
        "lockctl", "--url", target, "copy", "--write", "--from", source,
    ];
    let run = || {
        let mut errors = Vec::new();
        let mut screen = Screen::new(out, &mut errors);
        screen.shows_progress = shows_progress;
        let code = cli::run(line.map(Into::into), screen);
        (code, String::from_utf8(errors).unwrap())
    };
    std::thread::scope(|scope| scope.spawn(run).join().unwrap())
}

#[tokio::test]
async fn an_output_that_closes_early_gives_1_and_leaves_no_lock() {
    let servers = [(); 2].map(|()| RedisServer::start());
    let [source, target] = &servers;
    fill_boletos(source, 600, 1);
    let before = count_writes(&target.raw());
    assert_eq!(copy_to(&mut ClosesAfter(0), &servers, false).0, NO_REPLY);
    assert_eq!(count_writes(&target.raw()), before);

    // First it closes at a listed key, and then at the counts.
    for stored in [2, 1] {
        fill_boletos(target, 1, stored);
        let (code, errors) = copy_to(&mut ClosesAfter(1), &servers, false);
        assert_eq!(code, NO_REPLY, "{errors}");
        assert!(errors.contains("Repeat this command"), "{errors}");
        assert_eq!(target.raw().keys(&wire::record("*")), [""; 0]);
    }
}

/// An output that calls a function once, when the header has been printed.
struct AfterHeader<F>(Option<F>);

impl<F: FnOnce()> Write for AfterHeader<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if let Some(function) = self.0.take() {
            function();
        }
        Ok(())
    }
}

/// Neither fails a request, although both can lose what was or wasn't copied yet.
#[tokio::test]
async fn a_source_that_becomes_a_replica_or_a_target_that_restarts_gives_1() {
    let [source, mut target] = [(); 2].map(|()| RedisServer::start());
    fill_boletos(&source, 3, 1);
    let urls = [bare(&source), target.url()];
    let restart = || {
        target.kill();
        target.restart();
    };
    let (code, errors) = copy_between(&mut AfterHeader(Some(restart)), &urls, false);
    assert_eq!(code, NO_REPLY, "{errors}");
    assert!(errors.contains("during the run"), "{errors}");

    let port = target.port().to_string();
    let demote = || source.raw().run::<()>(&["REPLICAOF", "127.0.0.1", &port]);
    let (code, errors) = copy_between(&mut AfterHeader(Some(demote)), &urls, false);
    assert_eq!(code, NO_REPLY, "{errors}");
    assert!(errors.contains("the source"), "{errors}");
}

#[tokio::test]
async fn only_a_terminal_gets_a_counter() {
    let servers = [(); 2].map(|()| RedisServer::start());
    assert_eq!(copy_to(&mut io::sink(), &servers, true).0, NOT_HELD);
    fill_boletos(&servers[0], 3, 1);
    let (_, errors) = copy_to(&mut io::sink(), &servers, true);
    assert!(errors.starts_with("keys so far: 1\r"), "{errors:?}");
    assert!(errors.ends_with(" \r"), "{errors:?}");
    assert_eq!(
        copy_to(&mut io::sink(), &servers, false),
        (SUCCESS, String::new())
    );
}

/// The lock is granted, but the release that carries the result never arrives.
#[tokio::test]
async fn a_write_that_the_target_has_not_confirmed_is_a_failure() {
    let [source, target] = [(); 2].map(|()| RedisServer::start());
    store(&source.manager(), "boleto:1", 7).await;
    interrupt(&target.manager(), "boleto:3").await;
    let proxy = Proxy::before(&target.address());
    let url = target.url_at(&proxy.address());
    let commands: [&dyn Fn() -> tests::lockctl::Output; 3] = [
        &|| copy(&url, &bare(&source), &["--write"]),
        &|| crate::recording::record(&url, "boleto:<id>", "id\n2\n", &["--write"]),
        &|| tests::lockctl::lockctl(&url, &["resolve", "boleto:3", "--done"]),
    ];
    let _trap = proxy.swallow_requests(tests::direct::is_store);
    for command in commands {
        let output = command();
        assert_eq!(output.code, NO_REPLY, "{output:?}");
        assert_eq!(target.raw().keys(&result_key("*")), [""; 0]);
    }
}
