//! `resolve`.

use std::collections::BTreeMap;

use lockruntime::cli::{NOT_HELD, SUCCESS, USAGE_ERROR};
use lockruntime::{LockError, LockManager, OnInterrupted, Resolution, Resolved};
use serde_json::json;
use tests::lockctl::lockctl;
use tests::lookups::Lookups;
use tests::{RedisServer, logs};

use crate::{DAY, interrupt};

/// The value that a retry gets, which is `[0]` if its function runs.
async fn retry(locks: &LockManager, key: &str) -> Result<Vec<u128>, LockError> {
    let request = locks.lock(lockruntime::raw(key)).once(DAY);
    let request = request.on_interrupted(OnInterrupted::RefuseAfter(
        lockruntime::EffectStart::AtStartEffect,
    ));
    let done = request.run(async || Ok::<_, ()>(vec![0])).await?;
    Ok(done.unwrap().value)
}

#[tokio::test]
async fn each_answer_reaches_the_retries() {
    let server = RedisServer::start();
    let locks = server.manager();
    for key in ["paid", "no value", "unpaid"] {
        interrupt(&locks, key).await;
    }
    let value = format!("[\r\n  {},\n  7\n]\n", u128::MAX);
    let output = lockctl(&server.url(), &["resolve", "paid", "--done", &value]);
    assert_eq!((output.code, &*output.complaints), (SUCCESS, ""));
    assert_eq!(retry(&locks, "paid").await.unwrap(), [u128::MAX, 7]);

    let output = lockctl(&server.url(), &["resolve", "no value", "--done"]);
    assert!(
        output.code == SUCCESS && output.out.contains("NoResult"),
        "{output:?}"
    );
    let refused = retry(&locks, "no value").await;
    assert!(
        matches!(refused, Err(LockError::NoResult { .. })),
        "{refused:?}"
    );

    let shown = lockctl(&server.url(), &["show", "unpaid", "--json"]).json();
    let expires = shown["expiresAt"].as_str().unwrap();
    let output = lockctl(
        &server.url(),
        &[
            "resolve",
            "unpaid",
            "--not-done",
            "--expires",
            expires,
            "--json",
        ],
    );
    let expected = json!({
        "key": "unpaid",
        "values": ["unpaid"],
        "startedAt": shown["startedAt"].as_str().unwrap(),
        "resolved": true,
        "outcome": "notDone",
    });
    assert_eq!((output.code, output.json()), (SUCCESS, expected));
    assert_eq!(retry(&locks, "unpaid").await.unwrap(), [0]);
}

#[tokio::test]
async fn a_key_is_taken_as_the_list_prints_it() {
    let server = RedisServer::start();
    let usual = server.manager();
    let generous = server.manager_builder().key_limit(4_096).build().unwrap();
    let long = "{é".repeat(300);
    for (locks, key) in [
        (&usual, "50%3A {a}*\n"),
        (&usual, &long),
        (&generous, &long),
    ] {
        interrupt(locks, key).await;
        let listed = lockctl(&server.url(), &["ls", "--interrupted"]).out;
        let (printed, _) = listed.lines().nth(1).unwrap().split_once("  ").unwrap();
        let mut shell = std::process::Command::new("bash");
        let pasted = shell.args(["-c", &format!("printf %s {printed}")]).output();
        let pasted = String::from_utf8(pasted.unwrap().stdout).unwrap();
        let output = lockctl(&server.url(), &["resolve", &pasted, "--done", "[1]"]);
        assert_eq!(output.code, SUCCESS, "{output:?}");
        assert_eq!(retry(locks, key).await.unwrap(), [1]);
    }
}

#[tokio::test]
async fn a_wrong_answer_is_refused_before_anything_changes() {
    let server = RedisServer::start();
    let locks = server.manager();
    interrupt(&locks, "boleto:1").await;
    let large = format!("\"{}\"", "x".repeat(256 * 1_024 - 1));
    for (answer, reason) in [
        (&[][..], "required"),
        (&["--done", "--not-done"], "cannot be used with"),
        (&["--done", "r-7"], "isn't JSON"),
        (&["--done", ""], "isn't JSON"),
        (&["--done", "1 2"], "isn't JSON"),
        (&["--done", &large], "the limit is"),
        (&["--done", "--replace"], "needs a value"),
        (&["--done", "r-7", "--replace"], "isn't JSON"),
        (&["--not-done", "--replace"], "cannot be used with"),
        (&["--not-done", "--expires", ""], "in UTC"),
        (
            &["--not-done", "--expires", "2027-01-07T14:03:09"],
            "in UTC",
        ),
        (
            &["--not-done", "--expires", "2027-01-07T14:03:09-03:00"],
            "in UTC",
        ),
    ] {
        let output = lockctl(&server.url(), &[&["resolve", "boleto:1"], answer].concat());
        assert_eq!(output.code, USAGE_ERROR, "{output:?}");
        assert!(output.complaints.contains(reason), "{output:?}");
    }
    assert_eq!(locks.list_interrupted("*").await.unwrap().keys.len(), 1);
    let negative = lockctl(&server.url(), &["resolve", "boleto:1", "--done", "-5"]);
    assert_eq!(negative.code, SUCCESS, "{negative:?}");
}

#[tokio::test]
async fn a_key_that_is_busy_or_not_marked_stays_as_it_is() {
    let server = RedisServer::start();
    let locks = server.manager();
    interrupt(&locks, "held").await;
    let _guard = locks.lock("held").acquire().await.unwrap();
    retry(&locks, "paid").await.unwrap();
    for (key, outcome) in [
        ("held", "busy"),
        ("paid", "notMarked"),
        ("new", "notMarked"),
    ] {
        let output = lockctl(
            &server.url(),
            &[
                "resolve",
                key,
                "--not-done",
                "--expires=2027-01-07T14:03:09Z",
            ],
        );
        assert_eq!((output.code, &*output.out), (NOT_HELD, ""));
        assert!(
            output.complaints.ends_with(&format!(" show {key}\n")),
            "{output:?}"
        );
        let output = lockctl(&server.url(), &["--json", "resolve", key, "--done", "[9]"]);
        let expected = json!({
            "key": key,
            "values": [key],
            "startedAt": null,
            "resolved": false,
            "outcome": outcome,
        });
        assert_eq!((output.code, output.json()), (NOT_HELD, expected));
    }
    assert!(locks.mark_ttl("held").await.unwrap().is_some());
    assert!(locks.result_ttl("paid").await.unwrap().is_some());
    assert_eq!(locks.result_ttl("new").await.unwrap(), None);
}

#[tokio::test]
async fn a_wrong_name_reads_neither_like_a_settled_key_nor_like_a_healthy_service() {
    let server = RedisServer::start();
    let locks = server.manager();
    interrupt(&locks, "marked").await;
    retry(&locks, "paid").await.unwrap();
    for (line, words) in [
        ("resolve paid --done", "has a result already"),
        ("resolve typo --done", "no mark and no result under app"),
        ("--app typo show marked", "under app typo"),
    ] {
        for format in [None, Some("--json")] {
            let line: Vec<_> = line.split(' ').chain(format).collect();
            let output = lockctl(&server.url(), &line);
            assert!(format.is_none() || output.json().is_object());
            let printed = output.out + &output.complaints;
            assert!(printed.contains(words), "{line:?}: {printed}");
        }
    }
    let shown = lockctl(&server.url(), &["--app", "typo", "show", "marked"]);
    assert!(shown.out.contains("a matching mark exists"), "{shown:?}");
    let listed = lockctl(&server.url(), &["--app", "typo", "ls", "--interrupted"]);
    for words in ["under app typo", "a matching mark exists"] {
        assert!(listed.out.contains(words), "{listed:?}");
    }
}

#[tokio::test]
async fn a_value_that_can_not_be_stored_logs_a_warning_and_still_counts_as_done() {
    logs::listen();
    let server = RedisServer::start();
    let locks = server.manager();
    // JSON has no maps whose keys are lists.
    for (key, value, warnings) in [
        ("value:large", ("x".repeat(300_000), BTreeMap::new()), 1),
        ("value:no-json", (String::new(), [(vec![1], 1)].into()), 1),
        ("value:small", (String::new(), BTreeMap::new()), 0),
    ] {
        interrupt(&locks, key).await;
        let resolved = locks.resolve(lockruntime::raw(key), async || {
            Ok::<_, ()>(Resolution::Done(value))
        });
        assert_eq!(resolved.await.unwrap(), Ok(Resolved::Done));
        assert!(locks.result_ttl(key).await.unwrap().is_some());
        let mut logged = logs::warnings_about(&[key]);
        logged.retain(|line| line.contains("--replace"));
        assert_eq!(logged.len(), warnings, "{key}: {logged:?}");
    }
}
