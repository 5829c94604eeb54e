//! `results`, and `show --value`.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use lockruntime::OnInterrupted;
use lockruntime::cli::{NO_REPLY, NOT_HELD, SUCCESS, USAGE_ERROR};
use serde_json::{Value, json};
use tests::RedisServer;
use tests::lockctl::{Output, lockctl};
use tests::postgres::{self, PostgresServer};

use crate::copying::{count_writes, result_key, store};
use crate::reading::pay;
use crate::{DAY, interrupt, on_each_backend, on_redis_and_postgres};

fn entries(output: &Output) -> Vec<Value> {
    let json = output.json();
    let mut entries = json.get("results").unwrap().as_array().unwrap().clone();
    assert_eq!(json.get("count"), Some(&entries.len().into()), "{output:?}");
    entries.sort_by_key(|entry| entry["key"].to_string());
    entries
}

fn keys(url: &str, pattern: &str) -> Vec<String> {
    let output = lockctl(url, &["results", pattern, "--json"]);
    assert_eq!(output.code, SUCCESS, "{url}: {output:?}");
    let key_of = |entry: &Value| entry["key"].as_str().unwrap().to_owned();
    entries(&output).iter().map(key_of).collect()
}

#[tokio::test]
async fn values_are_only_printed_on_request() {
    on_redis_and_postgres(async |url, locks| {
        let before = SystemTime::now() - Duration::from_secs(2);
        let receipt = locks.scope(pay("1", 100, None)).await.unwrap();
        let _guard = locks.lock("invoice:1").acquire().await.unwrap();
        for words in [&["results"][..], &["show", "invoice:1"]] {
            for format in [&[][..], &["--json"]] {
                let line = [words, format].concat();
                let output = lockctl(url, &line);
                assert_eq!(output.code, SUCCESS, "{url}: {output:?}");
                assert!(output.out.contains("pay"), "{output:?}");
                assert!(!format!("{output:?}").contains("anna"), "{output:?}");
                let output = lockctl(url, &[&line[..], &["--value"]].concat());
                assert!(output.out.contains("anna@example.com"), "{output:?}");
            }
        }
        let listed = entries(&lockctl(url, &["results", "--values", "--json"])).remove(0);
        let shown = lockctl(url, &["show", "invoice:1", "--value", "--json"]).json();
        for result in [&listed, &shown["result"]] {
            assert_eq!(result["value"], json!(receipt));
            assert_eq!(result["function"], "pay");
            assert_eq!(result["neverExpires"], true);
            assert_eq!(result["hasFingerprint"], true);
            let started = humantime::parse_rfc3339(result["startedAt"].as_str().unwrap()).unwrap();
            let is_recent = (before..SystemTime::now() + DAY / 24).contains(&started);
            assert!(is_recent, "{result}");
        }
    })
    .await;
}

#[tokio::test]
async fn the_list_has_the_matching_results_of_its_system_and_their_keys_can_be_pasted() {
    on_each_backend(async |url, locks| {
        for id in ["1", "urn:bank:55", "[a]\\ 'b'", &"x".repeat(600)] {
            locks.scope(pay(id, 100, None)).await.unwrap();
        }
        store(locks, "other", 7).await;
        interrupt(locks, "invoice:marked").await;

        assert_eq!(keys(url, "*").len(), 5, "{url}");
        assert_eq!(keys(url, "o?her"), ["other"]);
        assert_eq!(keys(url, "invoice:[a]\\*"), ["invoice:[a]\\ 'b'"]);
        for pattern in ["invoice:urn:bank:55", "*urn%3Abank*"] {
            assert_eq!(keys(url, pattern), ["invoice:urn%3Abank%3A55"]);
        }
        let count = lockctl(url, &["results", "invoice:*", "--count"]).out;
        assert!(count.starts_with("4 results under app "), "{count}");
        let count = lockctl(url, &["--env", "else", "results", "--count", "--json"]).json();
        assert_eq!(count, json!({ "count": 0, "unnamed": 0, "gaps": [] }));

        for key in keys(url, "invoice:*") {
            let shown = lockctl(url, &["show", &key, "--value"]);
            assert!(shown.out.contains("anna@"), "{url}: {shown:?}");
            assert_eq!(lockctl(url, &["forget", &key]).code, SUCCESS);
        }
        assert_eq!(keys(url, ""), ["other"]);
    })
    .await;
}

#[tokio::test]
async fn each_result_is_listed_once_and_whole_over_many_pages() {
    on_redis_and_postgres(async |url, locks| {
        let text_of = |number: usize| {
            "x".repeat(if number.is_multiple_of(200) {
                250_000
            } else {
                1
            })
        };
        for chunk in Vec::from_iter(0..1_100).chunks(100) {
            join_all(chunk.iter().map(async |number| {
                let key = format!("k:{number}");
                let once = locks
                    .lock(lockruntime::raw(&key))
                    .once(DAY)
                    .on_interrupted(OnInterrupted::Run);
                let done = once.run(async || Ok::<_, ()>((*number, text_of(*number))));
                done.await.unwrap().unwrap();
            }))
            .await;
        }
        assert_eq!(BTreeSet::from_iter(keys(url, "*")).len(), 1_100, "{url}");
        let all = entries(&lockctl(url, &["results", "--values", "--json"]));
        assert_eq!(all.len(), 1_100, "{url}");
        for entry in all {
            let number = entry["values"][1].as_str().unwrap().parse().unwrap();
            assert!(entry["value"] == json!([number, text_of(number)]));
            assert_eq!(entry["startedAt"], Value::Null);
        }
    })
    .await;
}

#[tokio::test]
async fn stored_text_stays_text_and_foreign_data_is_a_gap() {
    let server = RedisServer::start();
    let url = &server.url();
    let raw = server.raw();
    let set = |key, text: &str| raw.run::<()>(&["SET", &result_key(key), text, "EX", "600"]);
    set("exact", " \n[100000000000000000001,\n\"\u{202e}\"]");
    set("odd", "\x1b[2J \n1,\"key\":\"forged\"\x1b[2J");
    set("success", " \n");
    set("endless", " \n7");
    raw.run::<()>(&["PERSIST", &result_key("endless")]);
    let writes = count_writes(&raw);
    for format in [&[][..], &["--json"]] {
        let output = lockctl(url, &[&["results", "--values"], format].concat());
        assert_eq!(output.code, SUCCESS, "{output:?}");
        assert!(output.out.contains(r#"[100000000000000000001, "\u202e"]"#));
        assert!(!output.out.contains('\x1b'), "{output:?}");
    }
    let all = entries(&lockctl(url, &["results", "--values", "--json"]));
    assert_eq!(
        (&all[0]["value"], &all[0]["startedAt"]),
        (&json!(7), &Value::Null)
    );
    assert_eq!(all[2]["key"], "odd");
    assert_eq!(
        (all[3].get("value"), &all[3]["hasValue"]),
        (None, &json!(false))
    );
    let shown = lockctl(url, &["show", "endless", "--value"]);
    assert!(
        shown.code == NOT_HELD && shown.out.contains("value     7"),
        "{shown:?}"
    );
    assert_eq!(count_writes(&raw), writes);

    set("text", "42");
    raw.run::<()>(&["LPUSH", &result_key("list"), "42"]);
    let output = lockctl(url, &["results"]);
    assert_eq!(output.code, NO_REPLY);
    assert!(output.out.contains("at least 4 results"), "{output:?}");
    assert!(
        output.complaints.contains("result: 2, such as"),
        "{output:?}"
    );
    for key in ["text", "list"] {
        assert_eq!(lockctl(url, &["show", key, "--value"]).code, NO_REPLY);
    }
}

#[test]
fn a_list_that_could_not_be_read_does_not_look_empty() {
    let mut server = RedisServer::start();
    server.kill();
    let output = lockctl(&server.url(), &["results", "--json"]);
    assert_eq!(output.code, NO_REPLY);
    assert_eq!(output.json()["gaps"].as_array().unwrap().len(), 1);
    let quorum = tests::masters::Masters::start(3);
    assert_eq!(lockctl(&quorum.url(), &["results"]).code, USAGE_ERROR);
}

#[tokio::test]
async fn results_without_a_name_are_counted_and_a_missing_migration_is_named() {
    let server = PostgresServer::start(&[]);
    let url = &postgres::url(&server.address(), postgres::DATABASE);
    let locks = tests::server::manager_builder(url).build().unwrap();
    let mut sql = server.sql(postgres::DATABASE);
    for key in ["new", "old", "expired"] {
        store(&locks, key, 7).await;
    }
    sql.run(
        "DELETE FROM lockruntime.locks; \
         UPDATE lockruntime.results SET until = 0 WHERE position('expired' IN key) > 0; \
         UPDATE lockruntime.results SET key = NULL WHERE position(':new' IN key) = 0",
    );
    let output = lockctl(url, &["results"]);
    assert_eq!(output.code, NO_REPLY);
    let last_line = output.out.lines().last().unwrap();
    assert!(last_line.starts_with("at least 1 result "), "{output:?}");
    assert!(last_line.contains("and 1 without a name"), "{output:?}");
    assert!(!output.complaints.contains("is missing"), "{output:?}");

    // This drops the trigger too, and leaves the table as migration 5 has it.
    sql.run("ALTER TABLE lockruntime.results DROP key CASCADE");
    locks.lock("old").run(async || {}).await.unwrap();
    let output = lockctl(url, &["results", "--json"]);
    assert_eq!(
        (output.code, &output.json()["unnamed"]),
        (NO_REPLY, &json!(1))
    );
    assert_eq!(entries(&output)[0]["key"], "old", "it was used recently");
    let says_why = output.complaints.contains("migration 6 is missing");
    assert!(says_why, "{output:?}");
    let shown = lockctl(url, &["show", "new", "--value"]).out;
    assert!(shown.contains("value     7"), "{shown}");
}
