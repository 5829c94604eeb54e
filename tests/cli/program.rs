//! The program itself, with its terminal's signals and its environment.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use tests::{Child, RedisServer, tidy, timing, wire};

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
            "no locks are held, and no calls are waiting"
        );
    }
    child.terminate();
    assert_eq!(child.wait().code(), Some(0));
}

/// An empty variable counts as unset. The error for an invalid variable names it.
#[test]
fn an_empty_variable_counts_as_unset() {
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
        let (code, errors) = run(&names, words);
        assert_eq!(code, Some(2), "{words:?}");
        assert!(errors.contains("missing `app` and `env`"), "{errors}");
        let names = [("LOCK_APP", "shop"), ("LOCK_ENV", "qa")];
        assert_eq!(run(&names, words), (Some(0), String::new()), "{words:?}");
    }
    let named = format!("{plain}?app=shop&env=prod");
    let agreeing = [("LOCK_URL", &*named), ("LOCK_ENV", "prod")];
    assert_eq!(run(&agreeing, &["ls"]), (Some(0), String::new()));
    for (variables, name) in [
        (&[("LOCK_URL", "")][..], "LOCK_URL"),
        (&[("LOCK_URL", "")], "none://"),
        (&[("LOCK_URL", "redis://:a#b@host")], "LOCK_URL"),
        (&[("LOCK_URL", "http://host")], "LOCK_URL"),
        (&[("LOCK_URL", &*named), ("LOCK_ENV", "staging")], "differ"),
        (&[("LOCK_URL", &*named), ("LOCK_APP", "other")], "differ"),
        (
            &[("LOCK_URL", &*named), ("LOCK_APP", "other")],
            "another manager",
        ),
        (&[("LOCK_URL", plain), ("LOCK_APP", "a:b")], "LOCK_APP"),
        (&[("LOCK_URL", plain), ("LOCK_ENV", " ")], "LOCK_ENV"),
    ] {
        let (code, errors) = run(variables, &["ls"]);
        assert_eq!(code, Some(2), "{variables:?}: {errors}");
        assert!(errors.contains(name), "{variables:?}: {errors}");
    }
}

/// Three programs in three time zones show the same time and age, because the record is in UTC.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn times_are_the_same_in_every_time_zone() {
    let server = RedisServer::start();
    let locks = server.manager();
    let guard = locks.lock("boleto:time-zones").acquire().await.unwrap();
    let record: String = server
        .raw()
        .run(&["GET", &wire::record("boleto:time-zones")]);
    let record: serde_json::Value = serde_json::from_str(&record).unwrap();
    assert!(
        record["dataCriacao"].as_str().unwrap().ends_with('Z'),
        "{record}"
    );
    let mut seen = Vec::new();
    for zone in ["America/Sao_Paulo", "Pacific/Kiritimati", "UTC"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lockctl_program"));
        command
            .args(["--url", &server.url(), "ls", "--json"])
            .env("TZ", zone);
        command.stdout(Stdio::piped());
        let mut child = Child::start(command).unwrap();
        let out = std::io::read_to_string(child.pipes().stdout.take().unwrap()).unwrap();
        assert!(child.wait().success());
        let list: serde_json::Value = serde_json::from_str(&out).unwrap();
        let held = list["locks"][0]["held"].clone();
        seen.push((
            held["since"].as_str().unwrap().to_owned(),
            held["ageMs"].as_u64().unwrap(),
        ));
    }
    assert!(
        seen.iter()
            .all(|(since, _)| *since == seen[0].0 && since.ends_with('Z')),
        "{seen:?}"
    );
    let timeout = u64::try_from(timing::timeout().as_millis()).unwrap();
    assert!(seen.iter().all(|(_, age)| *age < timeout), "{seen:?}");
    guard.release().await.unwrap();
    tidy::end(&server, "time-zones", timing::lease(), 0).await;
}

#[test]
fn every_command_with_a_database_reads_its_variable() {
    let server = RedisServer::start();
    for line in [
        "ls",
        "watch --times 1",
        "show k",
        "forget k",
        "doctor",
        "sweep",
    ] {
        let mut command = program();
        command
            .env("LOCK_DATABASE_URL", "no URL")
            .env("LOCK_URL", server.url());
        let output = command
            .args(line.split(' '))
            .stderr(Stdio::piped())
            .output()
            .unwrap();
        let complaints = String::from_utf8(output.stderr).unwrap();
        // without a driver, the complaint is that the feature is missing
        assert!(
            complaints.contains("LOCK_DATABASE_URL"),
            "{line}: {complaints}"
        );
    }
    // The variable doesn't keep you from listing the backend's marks.
    let mut command = program();
    command
        .env("LOCK_DATABASE_URL", "no URL")
        .env("LOCK_URL", server.url());
    assert!(
        command
            .args(["ls", "--interrupted"])
            .output()
            .unwrap()
            .status
            .success()
    );
}
