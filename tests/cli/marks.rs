//! What the commands say about a mark: its start, its values, its expiry, and how to resolve it.

use std::time::{Duration, SystemTime};

use lockruntime::cli::{NOT_HELD, SUCCESS, USAGE_ERROR};
use serde_json::{Value, json};
use tests::lockctl::lockctl;
use tests::{RedisServer, timing};

use crate::advice::shell;
use crate::recording::record;
use crate::{interrupt_key, interrupt_with_ttl, on_each_backend};

fn list_first(url: &str) -> Value {
    let list = lockctl(url, &["ls", "--interrupted", "--json"]).json();
    list.pointer("/keys/0").unwrap().clone()
}

#[tokio::test]
async fn every_command_gives_the_start_and_the_decoded_values() {
    on_each_backend(async |url, locks| {
        let id = "urn:bank:55";
        let before = SystemTime::now() - Duration::from_secs(1);
        interrupt_key(locks, lockruntime::key!("payout:<id>"), crate::DAY).await;
        let key = "payout:urn%3Abank%3A55";
        let listed = list_first(url);
        let started = listed["startedAt"].as_str().unwrap();
        let time = humantime::parse_rfc3339(started).unwrap();
        assert!((before..SystemTime::now()).contains(&time), "{listed}");
        for json in [&listed, &lockctl(url, &["show", key, "--json"]).json()] {
            assert_eq!(json["values"], json!(["payout", id]));
            assert_eq!(json["startedAt"], started);
        }
        let unescaped = lockctl(url, &["show", "payout:urn:bank:55"]).out;
        assert!(
            unescaped.ends_with(&format!(" show {key}\n")),
            "{unescaped}"
        );
        let other = lockctl(url, &["ls", "--interrupted", "payout:bank*", "--json"]);
        assert_eq!(other.json()["keys"], json!([]));
        for command in [
            &["ls", "--interrupted", "*:urn:bank:55"][..],
            &["ls", "--interrupted", key],
            &["show", key],
            &["resolve", key, "--done", "1"],
        ] {
            let out = lockctl(url, command).out;
            for part in ["payout | urn:bank:55", started, " rows"] {
                assert!(out.contains(part), "{part} in {out}");
            }
        }
    })
    .await;
}

#[tokio::test]
async fn both_ready_commands_settle_their_own_mark_and_no_newer_one_even_if_it_never_expires() {
    on_each_backend(async |url, locks| {
        let key = "-it's $(x)\u{a0}";
        let run = |command: &Value, json: &str| {
            let line = command
                .as_str()
                .unwrap()
                .replace("THE_SAME_URL", &format!("'{url}'"));
            u8::try_from(shell(&line.replace("JSON", json), None).0).unwrap()
        };
        interrupt_with_ttl(locks, key, Duration::MAX).await;
        let older = list_first(url);
        assert_eq!(older["neverExpires"], true);
        let table = lockctl(url, &["ls", "--interrupted"]).out;
        assert!(
            table.lines().nth(1).unwrap().contains("  never  "),
            "{table}"
        );
        let shown = lockctl(url, &["show", "--", key]).out;
        assert!(shown.contains("expires  never\n"), "{shown}");
        for out in [table, shown] {
            assert!(out.contains(" --done JSON --expires 21"), "{out}");
            assert!(out.contains(" --not-done --expires 21"), "{out}");
        }
        assert_eq!(run(&older["commands"]["done"], "JSON"), USAGE_ERROR);
        assert_eq!(run(&older["commands"]["notDone"], ""), SUCCESS);

        // `--expires` tells marks apart that end over two seconds apart.
        timing::pass(Duration::from_secs(3)).await;
        interrupt_with_ttl(locks, key, Duration::MAX).await;
        for answer in ["done", "notDone"] {
            assert_eq!(run(&older["commands"][answer], "7"), NOT_HELD);
        }
        assert_eq!(run(&list_first(url)["commands"]["done"], "7"), SUCCESS);
        let shown = lockctl(url, &["show", "--", key]).out;
        assert!(shown.contains("it never expires"), "{shown}");
    })
    .await;
}

#[test]
fn a_recorded_mark_has_no_start_and_its_report_has_its_values() {
    let server = RedisServer::start();
    let url = server.url();
    let file = "id\nurn:bank:55\n";
    record(&url, "payout:<id>", file, &["--interrupted", "--write"]);
    assert_eq!(list_first(&url)["startedAt"], Value::Null);
    let table = lockctl(&url, &["ls", "--interrupted"]).out;
    assert!(table.contains("%3A55  unknown  "), "{table}");
    let report = record(&url, "payout:<id>", file, &[]).out;
    assert!(report.contains("payout | urn:bank:55"), "{report}");
}

#[tokio::test]
async fn the_report_of_copy_has_the_start_and_the_values_of_a_mark() {
    let source = RedisServer::start();
    let target = RedisServer::start();
    let id = "urn:bank:55";
    interrupt_key(
        &source.manager(),
        lockruntime::key!("payout:<id>"),
        crate::DAY,
    )
    .await;
    record(
        &target.url(),
        "payout:<id>",
        format!("id\n{id}\n"),
        &["--write"],
    );
    let started = list_first(&source.url())["startedAt"].take();
    let json = lockctl(&target.url(), &["copy", "--from", &source.url(), "--json"]).json();
    assert_eq!(json["keys"][0]["values"], json!(["payout", id]));
    assert_eq!(json["keys"][0]["startedAt"], started);
    let report = lockctl(&target.url(), &["copy", "--from", &source.url()]).out;
    assert!(report.contains(started.as_str().unwrap()), "{report}");
}
