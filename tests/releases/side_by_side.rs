//! A process of the last release beside one of today, on the same keys.

use std::time::Duration;

use lockruntime::Resolution;
use serde_json::json;
use tests::RedisServer;
use tests::lockctl::lockctl;
use tests::server::{Folder, Settings};

use crate::process::{BOTH_DIRECTIONS, Peer};
use crate::storage::Storage;

const APIS: [&str; 4] = ["function", "method", "guard", "transaction"];

/// Runs `check` with the locks in each storage, and with the release as the first process and as the second.
fn in_both_directions(check: impl Fn(&mut Peer, &mut Peer)) {
    for start in Storage::BOTH {
        for [first, second] in BOTH_DIRECTIONS {
            let storage = start();
            check(&mut first(&storage), &mut second(&storage));
        }
    }
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn each_version_keeps_the_other_out() {
    in_both_directions(|first, second| {
        for api in APIS.into_iter().chain(["read", "permit"]) {
            let token = first.token(&format!("hold a {api} 1"));
            assert_eq!(second.ask("try 1"), "busy", "{api}");
            first.release("a");
            assert!(second.token("try 1") > token, "{api}");
        }
    });
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn both_versions_count_the_same_permits() {
    in_both_directions(|first, second| {
        let tokens = [
            first.token("hold a permit 1"),
            second.token("hold b permit 1"),
        ];
        second.ask("queue c permit 1");
        first.release("a");
        assert!(tokens[0] < tokens[1] && tokens[1] < second.token("entered c"));
    });
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn calls_of_both_versions_enter_in_the_order_of_arrival_with_growing_tokens() {
    in_both_directions(|first, second| {
        let mut last = first.token("hold holder guard 1");
        let peers = [second, first];
        let calls = || APIS.iter().flat_map(|api| [api; 2]).enumerate();
        for (call, api) in calls() {
            peers[call % 2].ask(&format!("queue {call} {api} 1"));
        }
        peers[1].release("holder");
        // a call that overtook would keep the lock, and the expected one would never enter
        for (call, _) in calls() {
            let token = peers[call % 2].token(&format!("entered {call}"));
            assert!(token > last, "call {call}: {token} after {last}");
            last = token;
            peers[call % 2].release(&call.to_string());
        }
    });
}

/// Either version must accept a lock that the other one hands over under a short reservation.
#[tokio::test]
#[ignore = "needs the release, which tests/releases/run builds"]
async fn handoffs_work_in_both_directions_and_today_starts_with_the_whole_lease() {
    // Half of the lease in `peer/locks.rs`, and far more than a reservation.
    let long = Duration::from_secs(300);
    for start in Storage::BOTH {
        let storage = start();
        let locks = storage.manager();
        let mut released = Peer::released(&storage);
        let mut today = Peer::today(&storage);
        for api in APIS.into_iter().chain(["read", "permit"]) {
            let first = released.token(&format!("hold a guard {api}"));
            today.ask(&format!("queue b {api} {api}"));
            released.release("a");
            let second = today.token("entered b");
            let snapshot = locks
                .snapshot(lockruntime::raw(format!("boleto:{api}")))
                .await
                .unwrap();
            let held = snapshot.held.unwrap();
            assert_eq!(held.token.get(), second, "{api}");
            assert!(held.left > long, "{api}: {held:?}");

            released.ask(&format!("queue c guard {api}"));
            today.release("b");
            let third = released.token("entered c");
            today.ask(&format!("queue d guard {api}"));
            released.release("c");
            let fourth = today.token("entered d");
            released.ask(&format!("queue e {api} {api}"));
            today.release("d");
            let fifth = released.token("entered e");
            released.release("e");
            let tokens = [first, second, third, fourth, fifth];
            assert!(tokens.is_sorted_by(|a, b| a < b), "{api}: {tokens:?}");
        }
    }
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn competing_calls_of_both_versions_never_overlap() {
    Storage::BOTH
        .into_iter()
        .for_each(|start| compete(&start()));
}

fn compete(storage: &Storage) {
    let folder = tests::server::Folder::new("tokens");
    let file = folder.path().join("tokens").display().to_string();
    let mut peers = [Peer::released(storage), Peer::today(storage)];
    // both have started before the first one competes
    for peer in &mut peers {
        peer.token("try 1");
    }
    for peer in &mut peers {
        peer.send(&format!("compete function,guard,transaction 1 50 {file}"));
    }
    for peer in &peers {
        assert_eq!(peer.answer(), "done");
    }
    let lines = std::fs::read_to_string(&file).unwrap();
    let tokens: Vec<u64> = lines.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(tokens.len(), 2 * 3 * 50 * 2);
    let calls: Vec<_> = tokens.chunks(2).collect();
    assert!(calls.iter().all(|call| call[0] == call[1]), "{calls:?}");
    assert!(calls.is_sorted_by(|a, b| a[0] < b[0]), "{calls:?}");
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn neither_version_runs_a_function_whose_result_the_other_has_stored() {
    in_both_directions(|first, second| {
        for api in APIS.into_iter().chain(["values", "closure", "job"]) {
            let command = format!("once {api} {api} 100");
            second.assert_replays(&command, &first.ask(&command));
        }
        for (peer, ran) in [(first, true), (second, false)] {
            let answer = peer.ask("once ambiguous 1 0");
            assert_eq!(answer, json!({ "ran": ran, "value": null }));
        }
    });
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn a_result_replays_if_only_one_version_has_a_fingerprint() {
    in_both_directions(|first, second| {
        for (stores, retries) in [("bare", "function"), ("function", "bare")] {
            let paid = first.ask(&format!("once {stores} {stores} 100"));
            assert_eq!(paid["ran"], true);
            let replay = second.ask(&format!("once {retries} {stores} 100"));
            assert_eq!(replay, json!({ "ran": false, "value": paid["value"] }));
        }
    });
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn only_one_version_pays_when_both_race_for_a_new_key() {
    in_both_directions(|first, second| {
        for id in 0..100 {
            let command = format!("once function {id} 100");
            first.send(&command);
            let answers = [second.ask(&command), first.answer()];
            let runs = answers.iter().filter(|answer| answer["ran"] == true);
            assert_eq!(runs.count(), 1, "{answers:?}");
            assert_eq!(answers[0]["value"], answers[1]["value"]);
        }
    });
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn neither_version_runs_a_handler_whose_response_the_other_has_stored() {
    in_both_directions(|first, second| {
        for framework in ["axum", "actix"] {
            for path in [
                "/pay?x=1",
                "/form",
                "/bytes",
                "/empty",
                "/declined",
                "/large",
                "/nest/1/pay?x=1",
                "/nest/1/form",
            ] {
                let command = format!("http {framework} {path} {framework}{path} 100");
                second.assert_replays(&command, &first.ask(&command));
            }
        }
    });
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn inside_nest_a_response_is_tied_to_its_prefix_in_both_versions() {
    in_both_directions(|first, second| {
        first.assert_pays("http axum /nest/1/pay key 100");
        let answer = second.ask("http axum /nest/2/pay key 100");
        assert_eq!(answer["value"]["status"], 422);
        assert_eq!(answer["ran"], false);
    });
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn each_version_sees_that_an_attempt_of_the_other_was_interrupted() {
    in_both_directions(|first, second| {
        for api in ["guard", "transaction"] {
            first.ask(&format!("begin {api} {api}"));
            first.ask(&format!("drop {api}"));
            second.assert_finds_a_mark(api, api);
            let replay = first.ask(&format!("retry {api} {api} refuse"));
            assert_eq!(replay, json!({ "ran": false, "told": true }), "{api}");
        }
    });
}

#[tokio::test]
#[ignore = "needs the release, which tests/releases/run builds"]
async fn the_release_refuses_a_key_that_an_effect_has_marked_until_today_resolves_it() {
    for start in Storage::BOTH {
        let storage = start();
        let mut released = Peer::released(&storage);
        let today = storage.manager();
        for (id, answer, retried) in [
            (
                1,
                Resolution::Done(true),
                json!({ "ran": false, "told": true }),
            ),
            (
                2,
                Resolution::NotDone,
                json!({ "ran": true, "told": false }),
            ),
        ] {
            let key = format!("order:{id}");
            let times_out = today
                .lock(lockruntime::raw(&key))
                .once(Duration::from_secs(600))
                .on_interrupted(lockruntime::OnInterrupted::Run)
                .run(async || {
                    lockruntime::start_effect();
                    Err::<bool, _>("no answer")
                });
            times_out.await.unwrap().unwrap_err();
            let retry = format!("retry guard {id} refuse");
            assert_eq!(released.ask(&retry), "interrupted");

            let entry = today
                .list_interrupted("order:*")
                .await
                .unwrap()
                .keys
                .remove(0);
            let resolves = today.resolve(entry, async || Ok::<_, ()>(answer));
            _ = resolves.await.unwrap().unwrap();
            assert_eq!(released.ask(&retry), retried);
        }
    }
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn the_release_replays_what_copy_and_record_have_written() {
    let [start_redis, _] = Storage::BOTH;
    let source = start_redis();
    let retry = "once function copied 100";
    let first = Peer::released(&source).ask(retry);
    let folder = Folder::new("record");
    let file = folder.path().join("rows.csv");
    let value = first["value"].to_string().replace('"', "\"\"");
    std::fs::write(&file, format!("id,value\nrecorded,\"{value}\"\n")).unwrap();
    let record = [
        "record",
        "order:<id>",
        file.to_str().unwrap(),
        "--ttl=1h",
        "--value=value",
    ];
    for start in Storage::BOTH {
        let target = start();
        for words in [&["copy", "--from", &source.url()][..], &record] {
            let output = lockctl(&target.url(), &[words, &["--write"]].concat());
            assert_eq!(output.code, 0, "{output:?}");
        }
        let mut released = Peer::released(&target);
        released.assert_replays(retry, &first);
        // Only a function without a fingerprint gets a recorded value.
        let recorded = released.ask("once bare recorded 100");
        assert_eq!(recorded, json!({ "ran": false, "value": first["value"] }));
    }
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn only_its_owner_gets_a_recorded_receipt_and_neither_version_pays_again() {
    let receipt = r#"{"payer":1,"number":7,"amount":{"cents":990,"currency":"Usd"}}"#;
    let folder = Folder::new("record");
    let file = folder.path().join("rows.csv");
    let answer = |value| json!({ "ran": false, "value": value });
    for start in Storage::BOTH {
        let storage = start();
        let mut released = Peer::released(&storage);
        let mut today = Peer::today(&storage);
        for (id, option) in [("41", "--value=receipt"), ("42", "--interrupted")] {
            std::fs::write(&file, format!("id\treceipt\n{id}\t{receipt}\n")).unwrap();
            let record = ["record", "invoice:<id>", file.to_str().unwrap()];
            let options = ["--ttl=forever", option, "--write"];
            let output = lockctl(&storage.url(), &[record, options].concat());
            assert_eq!(output.code, 0, "{output:?}");
        }
        let output = lockctl(
            &storage.url(),
            &["resolve", "invoice:42", "--done", receipt],
        );
        assert_eq!(output.code, 0, "{output:?}");

        for id in [41, 42] {
            for (user, cents, served) in [
                (2, 990, json!("no result")),
                (1, 5, json!("no result")),
                (1, 990, json!(7)),
            ] {
                let retry = format!("invoice {user} {id} {cents}");
                for peer in [&mut released, &mut today] {
                    assert_eq!(peer.ask(&retry), answer(served.clone()), "{retry}");
                }
            }
        }
    }
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn the_release_never_runs_beside_a_replacement_and_then_replays_the_new_value() {
    for start in Storage::BOTH {
        let storage = start();
        let mut released = Peer::released(&storage);
        for api in ["function", "method", "guard"] {
            let retry = format!("once {api} {api} 100");
            let first = released.ask(&retry);
            let mut corrected = first.clone();
            corrected["value"]["note"] = "corrected".into();
            let url = storage.url();
            let key = format!("order:{api}");
            let json = corrected["value"].to_string();
            let operator = std::thread::spawn(move || {
                lockctl(&url, &["resolve", &key, "--done", &json, "--replace"])
            });
            while !operator.is_finished() {
                let answer = released.ask(&retry);
                assert_eq!(answer["ran"], false, "{answer}");
                assert!([&first["value"], &corrected["value"]].contains(&&answer["value"]));
            }
            let output = operator.join().unwrap();
            assert_eq!(output.code, 0, "{output:?}");
            released.assert_replays(&retry, &corrected);
        }
    }
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn neither_version_lists_or_deletes_the_mark_of_a_running_attempt() {
    in_both_directions(|first, second| {
        first.ask("begin guard 1");
        assert_eq!(second.ask("marked"), json!([]));
        assert_eq!(second.ask("forget 1"), false);
        first.ask("drop 1");
        assert_eq!(second.ask("marked"), json!(["order:1"]));
        assert_eq!(first.ask("marked"), json!(["order:1"]));
    });
}

#[tokio::test]
#[ignore = "needs the release, which tests/releases/run builds"]
async fn each_version_enforces_the_header_of_the_others_mark_also_after_resolve() {
    let refused = json!({ "ran": false, "value": "other request" });
    for start in Storage::BOTH {
        for versions in BOTH_DIRECTIONS {
            let storage = start();
            let [mut first, mut second] = versions.map(|start| start(&storage));
            first.ask("time-out 1 100");
            let list = storage.manager().list_interrupted("*").await.unwrap();
            assert!(list.keys[0].started.is_some());
            assert_eq!(second.ask("once guard 1 200"), refused);
            second.ask("time-out 1 100");
            assert_eq!(first.ask("once guard 1 200"), refused);
            let resolved = lockctl(&storage.url(), &["resolve", "order:1", "--done"]);
            assert_eq!(resolved.code, 0, "{resolved:?}");
            assert_eq!(second.ask("once guard 1 200"), refused);
            assert_eq!(second.ask("once guard 1 100")["value"], "no result");

            first.ask("time-out forgotten 100");
            let not_done = async || Ok::<_, ()>(lockruntime::Resolution::<()>::NotDone);
            let resolved = storage.manager().resolve("order:forgotten", not_done).await;
            assert_eq!(resolved.unwrap(), Ok(lockruntime::Resolved::NotDone));
            second.ask("time-out forgotten 200");
            assert_eq!(first.ask("once guard forgotten 200")["ran"], true);
        }
    }
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn both_pay_on_a_server_that_either_has_declared_and_stop_on_a_retired_one() {
    let server = RedisServer::with(Settings::default().durable().undeclared());
    let storage = Storage::new(Some(server), None);
    let mut today = Peer::today(&storage);
    let mut release = Peer::released(&storage);
    assert_eq!(today.ask("pay-in kit 1"), "stopped");
    assert_eq!(release.ask("pay-in kit 1"), "stopped");
    release.ask("init kit");
    assert_eq!(release.ask("pay-in kit 1"), "paid");
    assert_eq!(today.ask("pay-in kit 2"), "paid");

    assert_eq!(lockctl(&storage.url(), &["retire"]).code, 0);
    for peer in [&mut today, &mut release] {
        assert_eq!(peer.ask("pay-in kit 3"), "stopped");
    }
    tests::lockctl::init(&storage.url());
    assert_eq!(today.ask("pay-in kit 3"), "paid");
    assert_eq!(release.ask("pay-in kit 4"), "paid");
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn an_upgraded_program_has_the_same_keys_and_results_however_it_builds_them() {
    let long = format!("urn:{}", "é%".repeat(200));
    // Only `raw` keeps a `:`, and a JSON string has its quotes.
    let pairs = [
        ["attribute", "attribute"],
        ["attribute", "macro"],
        ["macro", "attribute"],
        ["macro", "macro"],
        ["raw", "raw"],
        ["json", "json"],
    ];
    in_both_directions(|first, second| {
        for (index, [one, other]) in pairs.into_iter().enumerate() {
            for value in ["7", "urn:ord:7", "50%", "%3A", "{a}", "<a>", &long] {
                let id = format!("{value}-{index}");
                first.ask(&format!("hold-by {one} held-{id}"));
                let refused = second.ask(&format!("pay-by {other} held-{id}"));
                assert_eq!(refused, "busy", "{one} {other} {value}");
                let paid = first.ask(&format!("pay-by {one} {id}"));
                let replayed = second.ask(&format!("pay-by {other} {id}"));
                assert!(
                    paid.is_number() && replayed == paid,
                    "{one} {other} {value}"
                );
            }
        }
    });
}
