//! Mistakes that return no error get one line on stderr.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use tests::server::{Port, Settings};
use tests::{Child, RedisServer, timing};

/// Starts a scene of `kit/bin/silent_mistakes.rs`, which plays it twice.
fn command(scene: &str, url: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_silent_mistakes"));
    command.args([scene, url]);
    command
}

fn read_stderr(scene: &str, url: &str) -> String {
    let output = command(scene, url).output().unwrap();
    assert!(output.status.success(), "{scene}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[track_caller]
fn assert_one_line(stderr: &str, words: &[&str]) {
    assert_eq!(stderr.lines().count(), 1, "{words:?}: {stderr}");
    for word in words {
        assert!(stderr.contains(word), "{word}: {stderr}");
    }
}

fn address(port: &Port) -> String {
    format!("127.0.0.1:{}", port.number())
}

#[test]
fn an_unfilled_placeholder_gets_one_line() {
    for (scene, place) in [
        ("lock", "silent_mistakes.rs:"),
        ("lock_all", "silent_mistakes.rs:"),
        ("forget", "lockruntime: invalid lock key"),
    ] {
        assert_one_line(&read_stderr(scene, "memory://"), &["key!", place]);
    }
}

#[test]
fn brackets_in_a_value_are_no_mistake() {
    assert_eq!(read_stderr("data", "memory://"), "");
}

#[test]
fn a_silent_skip_gets_one_line_if_the_backend_was_never_reached() {
    let ports = [Port::claim(), Port::claim()];
    let [closed, other] = ports.each_ref().map(address);
    let master = RedisServer::start();
    for (scene, url) in [
        ("unit", format!("redis://{closed}")),
        ("option", format!("redis://{closed}")),
        ("beside-memory", format!("redis://{closed}")),
        ("unit", format!("redis+sentinel://{closed}/master")),
        ("unit", format!("redis+cluster://{closed}")),
        (
            "unit",
            format!("redlock://{},{closed},{other}", master.address()),
        ),
        ("unit", format!("postgres://app@{closed}/shop")),
    ] {
        let words = ["hasn't been reached", "silent_mistakes.rs:", &closed];
        assert_one_line(&read_stderr(scene, &url), &words);
    }
}

#[tokio::test]
async fn a_job_and_a_leader_get_that_line_too() {
    let port = Port::claim();
    for scene in ["job", "leader"] {
        let mut command = command(scene, &format!("redis://{}", address(&port)));
        command.stdin(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Child::start(command).unwrap();
        let mut lines = BufReader::new(process.pipes().stderr.take().unwrap()).lines();
        let reading = tokio::task::spawn_blocking(|| (lines.next(), lines));
        let (line, lines) = timing::soon("it writes a line", reading).await.unwrap();
        assert_one_line(
            &line.unwrap().unwrap(),
            &["hasn't been reached", &address(&port)],
        );
        drop(process.pipes().stdin.take());
        assert_eq!(lines.count(), 0, "{scene}");
    }
}

#[test]
fn a_refused_login_only_gets_its_own_line() {
    let server = RedisServer::with(Settings::default().password("the-right-one"));
    let stderr = read_stderr("unit", &format!("redis://:wrong@{}", server.address()));
    assert_one_line(&stderr, &["authentication failed"]);
}

#[test]
fn a_returned_error_a_busy_key_a_shutdown_and_an_outage_get_no_line() {
    let port = Port::claim();
    let closed = format!("redis://{}", address(&port));
    let server = RedisServer::start();
    for (scene, url) in [
        ("returned", &*closed),
        ("shutdown", &closed),
        ("busy", &server.url()),
        ("outage", "memory://"),
        ("quorum-outage", "memory://"),
    ] {
        assert_eq!(read_stderr(scene, url), "", "{scene}");
    }
}
