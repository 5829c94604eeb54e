//! Today's version opens what the releases have stored.

use std::time::Duration;

use lockruntime::Sharing;
use lockruntime::backend::LockState;
use serde_json::json;
use tests::RedisServer;
use tests::lockctl::lockctl;
use tests::lookups::Lookups;

use crate::process::Peer;
use crate::recording::Recording;

const FIRST_OF_A_CROWD: &str = "hold reader-1 read crowd";

#[tokio::test]
async fn held_locks_stay_held_and_show_their_holders() {
    for Recording {
        name: release,
        storage,
        answers,
    } in Recording::all()
    {
        let (locks, mut today) = (storage.manager(), Peer::today(&storage));
        for (id, sharing, commands) in [
            ("held", Sharing::Alone, &["hold a function held"][..]),
            ("guarded", Sharing::Alone, &["hold b guard guarded"]),
            (
                "read",
                Sharing::Read,
                &["hold c read read", "hold d read read"],
            ),
            ("permits", Sharing::Permits(2), &["hold e permit permits"]),
        ] {
            let snapshot = locks
                .snapshot(lockruntime::raw(format!("boleto:{id}")))
                .await
                .unwrap();
            let holders = || snapshot.held.iter().chain(&snapshot.other_holders);
            let mut tokens: Vec<_> = holders().map(|held| held.token.get()).collect();
            tokens.sort_unstable();
            let given: Vec<_> = commands.iter().map(|command| &answers[*command]).collect();
            assert_eq!(json!(tokens), json!(given));
            for held in holders() {
                assert_eq!(held.sharing, sharing, "{release} {id}");
                assert_eq!(
                    &*held.holder.as_ref().unwrap().process_name,
                    "released_peer"
                );
            }
            assert_eq!(today.ask(&format!("try {id}")), "busy", "{release} {id}");
        }
        let listed = locks.list("boleto:*").await.unwrap().locks;
        let is_held = |state: &LockState| matches!(state, LockState::Held(_));
        let held = listed.iter().filter(|lock| is_held(&lock.state));
        let has_crowd = answers.contains_key(FIRST_OF_A_CROWD);
        assert_eq!(
            held.count(),
            5 + usize::from(has_crowd),
            "{release}: {listed:?}"
        );
    }
}

/// PostgreSQL keeps the number of so many holders in their key's row.
#[tokio::test]
async fn a_stored_crowd_admits_a_reader_and_keeps_a_writer_out() {
    let mut opened = 0;
    for Recording { name, storage, .. } in Recording::with(FIRST_OF_A_CROWD) {
        let mut today = Peer::today(&storage);
        today.token("hold a read crowd");
        let snapshot = storage.manager().snapshot("boleto:crowd").await.unwrap();
        let holders = snapshot.held.iter().chain(&snapshot.other_holders);
        assert_eq!(holders.count(), 19, "{name}");
        today.release("a");
        assert_eq!(today.ask("try crowd"), "busy", "{name}");
        opened += 1;
    }
    assert_eq!(opened, 11);
}

#[test]
fn a_stored_permit_counts() {
    for Recording {
        name: release,
        storage,
        answers,
    } in Recording::all()
    {
        let mut today = Peer::today(&storage);
        let token = today.token("hold a permit permits");
        assert!(Some(token) > answers["hold e permit permits"].as_u64());
        assert_eq!(today.ask("queue b permit permits"), "queued", "{release}");
    }
}

#[tokio::test]
async fn the_waiters_of_a_dead_process_are_shown_and_passed_over() {
    for recording in Recording::all() {
        let Recording {
            name,
            storage,
            answers,
        } = &recording;
        let snapshot = storage.manager().snapshot("boleto:queued").await.unwrap();
        assert_eq!(snapshot.waiting.len(), 2, "{name}");
        recording.end_lease("boleto:queued");
        let token = Peer::today(storage).token("hold a function queued");
        assert!(Some(token) > answers["hold f method queued"].as_u64());
    }
}

#[test]
fn tokens_go_on_from_a_stored_counter_that_is_ahead_of_the_clock() {
    for Recording {
        name,
        storage,
        answers,
    } in Recording::all()
    {
        let last = answers["try ahead"].as_u64().unwrap();
        assert!(u128::from(last) > std::time::UNIX_EPOCH.elapsed().unwrap().as_micros());
        assert!(Peer::today(&storage).token("try ahead") > last, "{name}");
    }
}

#[test]
fn stored_results_and_responses_are_replayed() {
    let replayed = Recording::all().map(|recording| {
        let mut today = Peer::today(&recording.storage);
        let mut stored = recording.answers;
        stored.retain(|command, _| command.starts_with("once ") || command.starts_with("http "));
        for (command, first) in &stored {
            today.assert_replays(command, first);
        }
        stored.len()
    });
    assert_eq!(
        replayed.collect::<Vec<_>>(),
        [
            0, 21, 21, 16, 16, 19, 21, 18, 18, 16, 21, 16, 18, 26, 26, 21, 21, 18, 18, 24, 24, 26,
            23, 23, 23, 23, 26, 19, 19, 23, 23
        ]
    );
}

#[tokio::test]
async fn a_stored_result_keeps_its_extra_and_its_ten_years() {
    let mut opened = 0;
    for Recording { name, storage, .. } in Recording::with("once euros euros 100") {
        let mut today = Peer::today(&storage);
        for command in ["once dollars euros 100", "once euros dollars 100"] {
            let refused = json!({ "ran": false, "value": "other request" });
            assert_eq!(today.ask(command), refused, "{name}: {command}");
        }
        let ttl = storage.manager().result_ttl("order:euros").await;
        assert_eq!(ttl.unwrap().unwrap().as_secs() / 86_400, 3_652, "{name}");
        opened += 1;
    }
    assert_eq!(opened, 8);
}

#[test]
fn an_erased_value_stays_erased_and_a_forgotten_result_is_paid_again_once() {
    let opened = Recording::with("erase erased").map(|recording| {
        let mut today = Peer::today(&recording.storage);
        let erased = today.ask("once function erased 100");
        assert_eq!(erased, recording.answers["erase erased"]);
        assert_eq!(erased["value"]["payee"], "");
        let pay = "once function undone 100";
        Peer::today(&recording.storage).assert_replays(pay, &today.ask(pay));
    });
    assert_eq!(opened.count(), 8);
}

#[test]
fn a_recorded_receipt_only_goes_to_its_owner_also_from_a_recorded_mark() {
    let opened = Recording::with("resolve 43").map(|Recording { name, storage, .. }| {
        let mut today = Peer::today(&storage);
        // 41 was recorded with its value, 42 is still a mark, and 43 is a resolved one.
        today.ask("resolve 42");
        for id in [41, 42, 43] {
            for (user, cents, value) in [
                (2, 990, json!("no result")),
                (1, 5, json!("no result")),
                (1, 990, json!(7)),
            ] {
                let retry = format!("invoice {user} {id} {cents}");
                let answer = json!({ "ran": false, "value": value });
                assert_eq!(today.ask(&retry), answer, "{name}: {retry}");
            }
        }
    });
    assert_eq!(opened.count(), 6);
}

#[test]
fn results_that_were_stored_with_migration_6_keep_their_keys_without_their_locks() {
    let opened = Recording::with("erase erased").filter_map(|Recording { storage, .. }| {
        let database = storage.database.as_ref()?;
        database.sql().run("DELETE FROM lockruntime.locks");
        let output = lockctl(&storage.url(), &["results", "order:e*", "--json"]);
        Some((output.code, output.json()["count"].take()))
    });
    assert_eq!(opened.collect::<Vec<_>>(), vec![(0, json!(2)); 4]);
}

#[test]
fn only_a_stored_declaration_that_says_lost_stops_payments_until_they_are_resumed() {
    let opened = Recording::with("lose lost").map(|Recording { name, storage, .. }| {
        let mut today = Peer::today(&storage);
        for environment in ["paying", "cleared", "resumed"] {
            let answer = today.ask(&format!("pay-in {environment} 2"));
            assert_eq!(answer, "paid", "{name} {environment}");
        }
        assert_eq!(today.ask("pay-in lost 2"), "stopped", "{name}");
        today.ask("init lost");
        assert_eq!(today.ask("pay-in lost 2"), "paid", "{name}");
    });
    assert_eq!(opened.count(), 1);
}

#[test]
fn the_cookies_of_a_stored_response_are_not_replayed() {
    let recording = Recording::in_redis("c880005");
    let mut today = Peer::today(&recording.storage);
    let mut stored = recording.answers;
    stored.retain(|_, first| first.to_string().contains("set-cookie"));
    assert!(!stored.is_empty());
    for command in stored.keys() {
        let replay = today.ask(command).to_string();
        assert!(!replay.contains("set-cookie"), "{command}: {replay}");
    }
}

#[test]
fn a_stored_response_is_tied_to_its_prefix_if_it_has_the_hash_of_its_path() {
    for (release, status) in [("9be78c1", 201), ("c880005", 422)] {
        let recording = Recording::in_redis(release);
        let mut today = Peer::today(&recording.storage);
        let answer = today.ask(r#"http axum /nest/2/pay?x=1 "axum/nest/1/pay?x=1" 100"#);
        assert_eq!(answer["value"]["status"], status, "{release}");
        assert_eq!(answer["ran"], false, "{release}");
    }
}

#[test]
fn stored_marks_of_dropped_calls_and_of_a_dead_process_are_found() {
    let found = Recording::all().map(|recording| {
        let mut today = Peer::today(&recording.storage);
        let commands = recording.answers.keys();
        let begun: Vec<_> = commands
            .filter_map(|command| command.strip_prefix("begin ")?.split_once(' '))
            .collect();
        for (api, id) in &begun {
            recording.end_lease(&format!("order:{id}"));
            today.assert_finds_a_mark(api, id);
        }
        begun.len()
    });
    assert_eq!(
        found.collect::<Vec<_>>(),
        [
            0, 2, 2, 2, 2, 2, 2, 2, 2, 0, 2, 2, 2, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4,
            4, 4
        ]
    );
}

#[tokio::test]
async fn a_stored_label_keeps_its_start_its_ttl_and_its_fingerprint() {
    let mut opened = 0;
    for Recording { name, storage, .. } in Recording::with("time-out labelled 100") {
        let mut today = Peer::today(&storage);
        for (id, is_forever) in [("labelled", false), ("labelled-forever", true)] {
            let (locks, key) = (storage.manager(), format!("order:{id}"));
            let mark = locks.list_interrupted(&key).await.unwrap().keys.remove(0);
            assert!(mark.started.is_some(), "{name} {id}");
            let fifty_years = Duration::from_secs(50 * 365 * 24 * 60 * 60);
            assert_eq!(mark.remaining > fifty_years, is_forever, "{name} {id}");
            let other = today.ask(&format!("once guard {id} 200"));
            assert_eq!(other["value"], "other request", "{name} {id}");
            let same = today.ask(&format!("once guard {id} 100"));
            assert_eq!(same["ran"], true, "{name} {id}");
        }
        opened += 1;
    }
    assert_eq!(opened, 11);
}

#[test]
fn a_stored_claim_blocks_its_key_and_the_other_rows_of_within_do_not() {
    let recordings = Recording::in_postgres();
    let with_claims = recordings.filter(|it| it.answers.contains_key("claim dropped-claim drop"));
    let opened = with_claims.map(|Recording { name, storage, .. }| {
        let mut today = Peer::today(&storage);
        today.assert_finds_a_claim("dropped-claim");
        today.assert_pays("once within removed-claim 100");
        assert_eq!(today.ask("try-within locked"), "free", "{name}");
        // the row has token 0, which fences no holder
        today.token("hold a transaction locked");
        today.release("a");
        storage.ledger()
    });
    assert_eq!(
        opened.collect::<Vec<_>>(),
        [["locked", "removed-claim"]; 14]
    );
}

#[test]
fn a_database_with_only_within_sql_keeps_its_results_and_claims() {
    for Recording {
        name,
        storage,
        answers,
    } in Recording::with_only_within_sql()
    {
        let mut today = Peer::today(&storage);
        for command in ["once within within 100", "once claim claim 100"] {
            today.assert_replays(command, &answers[command]);
        }
        let blocked = today.ask("once within dropped-claim 100");
        assert_eq!(blocked.get("value").unwrap(), "no result", "{name}");
        today.assert_pays("once within removed-claim 100");
        assert_eq!(today.ask("try-within locked"), "free", "{name}");
        assert_eq!(storage.ledger(), ["removed-claim"], "{name}");
    }
}

#[test]
fn a_stored_commit_fences_smaller_tokens_only() {
    for Recording {
        name, mut storage, ..
    } in Recording::in_postgres()
    {
        let mut ahead = Peer::today(&storage);
        // this server doesn't have the counter, so its tokens are behind the commit's
        storage.redis = Some(RedisServer::start_durable());
        for (peer, end) in [
            (&mut Peer::today(&storage), "lost"),
            (&mut ahead, "released"),
        ] {
            peer.token("hold a late ahead");
            assert_eq!(peer.ask("release a"), end, "{name}");
        }
        assert_eq!(storage.ledger(), ["ahead"], "{name}");
    }
}
