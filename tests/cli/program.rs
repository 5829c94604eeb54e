//! The program itself, with its terminal's signals and its environment.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use tests::{Child, RedisServer};

fn program() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lockctl_program"));
    command
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .env_remove("LOCK_URL");
    command
}

#[test]
fn watch_ends_cleanly_on_a_signal() {
    let server = RedisServer::start();
    let mut command = program();
    command
        .env("LOCK_URL", server.url())
        .args(["watch", "--every", "50ms"]);
    let mut child = Child::start(command).unwrap();
    let mut lines = BufReader::new(child.pipes().stdout.take().unwrap()).lines();
    // it refreshes repeatedly
    for _ in 0..3 {
        assert_eq!(
            lines.next().unwrap().unwrap(),
            "no lock is held or waited for"
        );
    }
    child.terminate();
    assert_eq!(child.wait().code(), Some(0));
}

/// An empty variable counts as unset. The error for an invalid variable names it.
#[test]
fn d19_empty_variables() {
    let server = RedisServer::start();
    let run = |variables: &[(&str, &str)], words: &[&str]| {
        let mut command = program();
        for name in ["LOCK_APP", "LOCK_ENV"] {
            command.env_remove(name);
        }
        let output = command
            .stderr(Stdio::piped())
            .envs(variables.iter().copied())
            .args(words)
            .output()
            .unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        (output.status.code(), errors)
    };
    let url = server.url();
    let (plain, _) = url.split_once('?').unwrap();
    let empty = format!("{plain}?app=&env=&protocol=&confirm_replicas=");
    let names = [("LOCK_APP", ""), ("LOCK_ENV", "")];
    for words in [
        &["--url", &*empty, "ls"][..],
        &["--url", &*empty, "--app", "", "--env", "", "ls", ""],
    ] {
        assert_eq!(run(&names, words), (Some(0), String::new()), "{words:?}");
    }
    for (variables, name) in [
        (&[("LOCK_URL", "")][..], "LOCK_URL"),
        (&[("LOCK_URL", "redis://:a#b@host")], "LOCK_URL"),
        (&[("LOCK_URL", "http://host")], "LOCK_URL"),
        (&[("LOCK_URL", plain), ("LOCK_APP", "a:b")], "LOCK_APP"),
        (&[("LOCK_URL", plain), ("LOCK_ENV", " ")], "LOCK_ENV"),
    ] {
        let (code, errors) = run(variables, &["ls"]);
        assert_eq!(code, Some(2), "{variables:?}: {errors}");
        assert!(errors.contains(name), "{variables:?}: {errors}");
    }
}
