//! `record`: what it stores, and that its keys are those of the attribute.

use std::assert_matches;
use std::io::Write;
use std::process::{Command, Stdio};

use lockruntime::cli::{NOT_HELD, SUCCESS, USAGE_ERROR};
use lockruntime::{
    FingerprintMatch, LockError, LockManager, RequestFingerprint, ResultLookup, distributed_lock,
    key,
};
use serde_json::json;
use tests::RedisServer;
use tests::lockctl::{Output, lockctl};
use tests::lookups::Lookups;
use tests::server::{Folder, Settings};

use crate::copying::{count_writes, counts, is_about, listed, store};
use crate::{DAY, interrupt, interrupt_with_ttl, on_each_backend, on_redis_and_postgres};

/// A call that returns 0 has run the function.
#[distributed_lock(
    key = "boleto:<id>",
    once = "24h",
    fingerprint = "<cents>",
    on_interrupted = "refuse",
    allow(effect_in_helper, expiring_mark)
)]
async fn pay(id: u64, cents: u64) -> Result<u64, LockError> {
    Ok(0)
}

/// Runs `record --ttl 24h` on a file with these bytes.
pub(crate) fn record(
    url: &str,
    template: &str,
    bytes: impl AsRef<[u8]>,
    options: &[&str],
) -> Output {
    let folder = Folder::new("record");
    let path = folder.path().join("rows.csv");
    std::fs::write(&path, bytes).unwrap();
    let words = ["record", template, path.to_str().unwrap(), "--ttl", "24h"];
    lockctl(url, &[&words, options].concat())
}

#[tokio::test]
async fn retries_without_a_fingerprint_get_the_recorded_value_and_a_stored_result_stays() {
    on_each_backend(async |url, locks| {
        interrupt(locks, "boleto:2").await;
        store(locks, "boleto:3", 5).await;
        let file = "id,receipt\n1,707070702\n2,707070703\n3,707070704\n1,707070702\n";
        for options in [&["--json"][..], &["--json", "--write"]] {
            let options = [options, &["--value", "receipt"]].concat();
            let output = record(url, "boleto:<id>", file, &options);
            assert_eq!(output.code, SUCCESS, "{url}: {output:?}");
            assert_eq!(counts(&output), json!({ "results": 2, "hadResult": 1 }));
            assert_eq!(listed(&output), ["boleto:2 hadMark"]);
            assert!(!format!("{output:?}").contains("70707070"), "{output:?}");
        }
        for (id, receipt) in [(1, 707_070_702), (2, 707_070_703), (3, 5)] {
            assert_eq!(store(locks, &format!("boleto:{id}"), 0).await, receipt);
        }
        assert!(is_about(locks.result_ttl("boleto:1").await.unwrap(), DAY));
        assert_eq!(locks.mark_ttl("boleto:2").await.unwrap(), None);
        let repeat = record(url, "boleto:<id>", file, &["--value", "receipt"]);
        assert!(repeat.out.ends_with("\nnothing to write\n"), "{repeat:?}");
    })
    .await;
}

/// Checks that the key's value is 7, and that only a call without a fingerprint gets it.
async fn assert_request_is_unknown(url: &str, locks: &LockManager, id: u64) {
    let key = format!("boleto:{id}");
    let refusal = locks.scope(pay(id, 990)).await.unwrap_err();
    assert_matches!(refusal, LockError::NoResult { claimed: false, .. });
    let text = refusal.to_string();
    assert!(text.contains("recorded without its request"), "{text}");
    assert!(
        !text.contains("replace") && !text.contains("forget"),
        "{text}"
    );
    assert_eq!(store(locks, &key, 0).await, 7);

    let Ok(ResultLookup::Found(found)) = locks.result::<u64>(lockruntime::raw(&key)).await else {
        panic!("{key} has no result");
    };
    let compared = found.compare_fingerprint(&RequestFingerprint::text("unknown"));
    assert_eq!(compared.unwrap(), FingerprintMatch::Absent);
    assert_eq!((found.value, found.function), (Some(7), None));
    let shown = lockctl(url, &["show", &key]).out;
    assert!(shown.contains("Serving recorded results"), "{shown}");
    let listed = lockctl(url, &["results", &key, "--json"]).json();
    assert_eq!(listed["results"][0]["hasFingerprint"], false);
}

#[tokio::test]
async fn no_call_with_a_fingerprint_gets_an_operators_value_for_an_unknown_request() {
    on_redis_and_postgres(async |url, locks| {
        let plan = record(url, "boleto:<id>", "id,n\n1,7\n", &["--value=n"]);
        assert!(plan.complaints.contains("even to the owner"), "{plan:?}");
        record(url, "boleto:<id>", "id,n\n1,7\n", &["--value=n", "--write"]);
        record(url, "boleto:<id>", "id\n2\n", &["--write"]);
        record(
            url,
            "boleto:<id>",
            "id\n3\n4\n5\n",
            &["--interrupted", "--write"],
        );
        assert_eq!(
            lockctl(url, &["resolve", "boleto:4", "--done"]).code,
            SUCCESS
        );
        for words in [
            &["resolve", "boleto:2", "--done=7", "--replace"][..],
            &["resolve", "boleto:3", "--done=7"],
            &["resolve", "boleto:4", "--done=7", "--replace"],
        ] {
            let output = lockctl(url, words);
            assert_eq!(output.code, SUCCESS, "{output:?}");
            assert!(
                output.complaints.contains("even to the owner"),
                "{output:?}"
            );
        }
        let answer = async || Ok::<_, ()>(lockruntime::Resolution::Done(7));
        _ = locks.resolve("boleto:5", answer).await.unwrap().unwrap();
        for id in 1..=5 {
            assert_request_is_unknown(url, locks, id).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_copy_of_a_recorded_result_has_an_unknown_request_too() {
    let source = RedisServer::start();
    record(
        &source.url(),
        "boleto:<id>",
        "id,n\n1,7\n",
        &["--value=n", "--write"],
    );
    on_redis_and_postgres(async |url, locks| {
        let copy = lockctl(
            url,
            &["copy", "--from", &source.url(), "--across-names", "--write"],
        );
        assert_eq!(copy.code, SUCCESS, "{copy:?}");
        assert_request_is_unknown(url, locks, 1).await;
    })
    .await;
}

#[test]
fn a_recorded_result_does_not_give_its_recording_as_its_start() {
    let server = RedisServer::start();
    let url = server.url();
    let folder = Folder::new("record");
    for (id, option) in [(1, "--value=id"), (2, "--interrupted")] {
        let path = folder.path().join("rows.csv");
        std::fs::write(&path, format!("id\n{id}\n")).unwrap();
        let path = path.to_str().unwrap();
        let words = ["record", "<id>", path, "--ttl=forever", option, "--write"];
        assert_eq!(lockctl(&url, &words).code, SUCCESS);
    }
    assert_eq!(lockctl(&url, &["resolve", "2", "--done=7"]).code, SUCCESS);
    for key in ["1", "2"] {
        let listed = lockctl(&url, &["results", key, "--json"]).json();
        assert_eq!(listed["results"][0]["neverExpires"], true, "{listed}");
        assert_eq!(listed["results"][0]["startedAt"], json!(null), "{listed}");
        assert!(!lockctl(&url, &["show", key]).out.contains("started"));
    }
}

#[tokio::test]
async fn without_a_value_retries_do_not_run_and_the_report_says_what_they_get() {
    let server = RedisServer::start();
    let output = record(&server.url(), "boleto:<id>", "id\n1\n", &["--write"]);
    assert_eq!(output.code, SUCCESS, "{output:?}");
    for words in ["\"Already done\"", "boleto:1\n", "app tests, env kit"] {
        assert!(output.out.contains(words), "{output:?}");
    }
    let retry = server.manager().scope(pay(1, 990)).await;
    assert!(
        matches!(retry, Err(LockError::NoResult { .. })),
        "{retry:?}"
    );
}

#[tokio::test]
async fn recorded_marks_refuse_retries_until_they_are_resolved() {
    on_each_backend(async |url, locks| {
        interrupt_with_ttl(locks, "boleto:2", DAY / 2).await;
        store(locks, "boleto:3", 5).await;
        let options = ["--interrupted", "--write", "--json"];
        let output = record(url, "boleto:<id>", "id\n1\n2\n3\n", &options);
        assert_eq!(output.code, SUCCESS, "{url}: {output:?}");
        let expected = json!({ "marks": 1, "hadMark": 1, "hadResult": 1 });
        assert_eq!(counts(&output), expected);
        let repeat = record(url, "boleto:<id>", "id\n1\n2\n3\n", &options);
        assert_eq!(counts(&repeat), json!({ "hadMark": 2, "hadResult": 1 }));
        assert!(is_about(locks.mark_ttl("boleto:1").await.unwrap(), DAY));
        assert!(is_about(locks.mark_ttl("boleto:2").await.unwrap(), DAY / 2));

        let retry = locks.scope(pay(1, 990)).await;
        assert!(
            matches!(retry, Err(LockError::Interrupted { .. })),
            "{retry:?}"
        );
        let list = lockctl(url, &["ls", "boleto:1", "--interrupted", "--json"]).json();
        let expires = list["keys"][0]["expiresAt"].as_str().unwrap();
        let resolved = lockctl(
            url,
            &["resolve", "boleto:1", "--not-done", "--expires", expires],
        );
        assert_eq!(resolved.code, SUCCESS, "{resolved:?}");
        assert_eq!(locks.scope(pay(1, 990)).await.unwrap(), 0);
    })
    .await;
}

#[tokio::test]
async fn a_dry_run_of_record_writes_nothing() {
    let server = RedisServer::start();
    interrupt(&server.manager(), "boleto:2").await;
    let before = count_writes(&server.raw());
    for options in [&[][..], &["--interrupted"], &["--value", "id"]] {
        let output = record(&server.url(), "boleto:<id>", "id\n1\n2\n", options);
        assert!(output.out.ends_with("with --write\n"), "{output:?}");
    }
    assert_eq!(count_writes(&server.raw()), before);
}

#[tokio::test]
async fn a_locked_key_gives_3_and_the_others_are_recorded() {
    let server = RedisServer::start();
    let locks = server.manager_builder().lease(DAY).build().unwrap();
    let _guard = locks.lock("boleto:1").acquire().await.unwrap();
    for (kind, count) in [("--interrupted", "marks"), ("--value=id", "results")] {
        let options = [kind, "--write", "--json", "--wait=100ms"];
        let output = record(&server.url(), "boleto:<id>", "id\n1\n2\n", &options);
        assert_eq!(output.code, NOT_HELD, "{output:?}");
        assert_eq!(counts(&output), json!({ count: 1, "locked": 1 }));
    }
}

#[test]
fn record_warns_of_evictions_and_refuses_a_backend_without_results() {
    let limit = Settings::default().line("maxmemory 100mb");
    let server = RedisServer::with(limit.line("maxmemory-policy allkeys-lru"));
    let output = record(&server.url(), "boleto:<id>", "id\n1\n", &[]);
    assert!(output.complaints.contains("evicts keys"), "{output:?}");
    for url in [
        "memory://",
        "redlock://127.0.0.1:1,127.0.0.1:2,127.0.0.1:3?app=a&env=b",
    ] {
        let output = record(url, "boleto:<id>", "id\n1\n", &["--write"]);
        assert_eq!(output.code, USAGE_ERROR, "{output:?}");
        assert!(output.complaints.contains("keeps no results"), "{output:?}");
    }
}

struct Order<'a> {
    id: &'a str,
    r#type: &'a str,
}

/// Pairs each template with what `key!` makes of it.
macro_rules! filled {
    ($($template:literal $(with $name:ident = $value:expr)*),* $(,)?) => {
        [$(($template, key!($template $(, $name = $value)*))),*]
    };
}

#[tokio::test]
async fn a_template_gives_the_keys_of_the_macro() {
    let server = RedisServer::start();
    let memory = LockManager::memory();
    let long = "é:%".repeat(200);
    for id in ["42", "a:b", "{x}<y>", "100%", "a \"b\",;c", "ação", &long] {
        let order = Order { id, r#type: "pix" };
        let cell = format!("\"{}\"", id.replace('"', "\"\""));
        let file = format!("id,order.id,order.type,id.trim()\n{cell},{cell},pix,{cell}\n");
        for (template, key) in filled![
            "boleto:<id>" with id = id,
            "boleto:{id}" with id = id,
            "<id>" with id = id,
            "<id>:{id}/again" with id = id,
            "<<<id>>>" with id = id,
            "{{tag}}:{{{id}}} 5%" with id = id,
            "a<<b>>:<id.trim()>" with id = id,
            "ordem-é:<order.r#type>:<order.id>" with order = &order,
        ] {
            let guard = memory.lock(&key).acquire().await.unwrap();
            let output = record(&server.url(), template, &file, &["--json"]);
            let expected = json!([guard.key().as_str()]);
            assert_eq!(output.json()["source"]["firstKeys"], expected, "{template}");
        }
    }
}

#[test]
fn a_wrong_template_or_option_is_refused() {
    let server = RedisServer::start();
    for (template, options, reason) in [
        ("boleto:42", &[][..], "no placeholder"),
        ("boleto:{{id}}", &[], "no placeholder"),
        ("boleto:<id", &[], "unmatched <"),
        ("boleto:<id}", &[], "unmatched <"),
        ("boleto:<id>>", &[], "unmatched >"),
        ("boleto:<>", &[], "empty placeholder"),
        ("<id>-<id>", &[], "needs a :"),
        ("\"boleto:<id>\"", &[], "around it"),
        ("key = \"boleto:<id>\"", &[], "around it"),
        ("[\"a:<id>\", \"b:<id>\"]", &[], "around it"),
        ("lib_lock:app:prod:boleto:<id>", &[], "prefix"),
        ("boleto:<number>", &[], "no column is called number"),
        (
            "boleto:<id>",
            &["--value", "recipt"],
            "no column is called recipt",
        ),
        (
            "boleto:<id>",
            &["--value", "id", "--interrupted"],
            "cannot be used with",
        ),
    ] {
        let output = record(&server.url(), template, "id\n1\n", options);
        assert_eq!(output.code, USAGE_ERROR, "{template}: {output:?}");
        assert!(output.complaints.contains(reason), "{template}: {output:?}");
    }
    for ttl in ["24", "0s", "1M", "3654d"] {
        let output = lockctl(&server.url(), &["record", "<id>", "-", "--ttl", ttl]);
        assert_eq!(output.code, USAGE_ERROR, "{ttl}: {output:?}");
        assert!(output.complaints.contains("--ttl"), "{output:?}");
    }
}

#[tokio::test]
async fn a_dash_reads_standard_input() {
    let server = RedisServer::start();
    let mut command = Command::new(env!("CARGO_BIN_EXE_lockctl_program"));
    command.env("LOCK_URL", server.url());
    command.args([
        "record",
        "boleto:<id>",
        "-",
        "--ttl=1h",
        "--value=receipt",
        "--write",
    ]);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let mut input = child.stdin.take().unwrap();
    input.write_all(b"id,receipt\n1,7").unwrap();
    drop(input);
    assert!(child.wait().unwrap().success());
    assert_eq!(store(&server.manager(), "boleto:1", 0).await, 7);
}

#[test]
fn the_help_says_what_cells_must_hold() {
    let help = lockctl("memory://", &["record", "--help"]).out;
    for words in ["the final values", "FORMAT csv"] {
        assert!(help.contains(words), "{help}");
    }
}
