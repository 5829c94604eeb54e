//! Today's version opens what the releases have stored. The script `record` has made the files in `stored/`.

use std::collections::BTreeMap;

use lockruntime::Sharing;
use lockruntime::backend::LockState;
use serde::Deserialize;
use serde_json::Value;
use tests::{RedisServer, wire};

use crate::process::Peer;

const RELEASES: [&str; 2] = ["50c7129", "cfaa66f"];

/// A Redis key, as `record` found it.
#[derive(Deserialize)]
struct Entry {
    key: String,
    kind: String,
    /// The server's time in milliseconds.
    at: u64,
    ttl: u64,
    /// A string, or the fields and values of a hash, or the members and scores of a sorted set.
    content: Vec<String>,
}

/// A server with the data of a release, and the release's answer to each command.
fn restore(release: &str) -> (RedisServer, BTreeMap<String, Value>) {
    let read = |name| {
        let path = format!("{}/stored/{release}/{name}", env!("CARGO_MANIFEST_DIR"));
        std::fs::read_to_string(path).expect("a recorded release")
    };
    let server = RedisServer::start();
    let raw = server.raw();
    let now = u64::try_from(raw.time().as_millis()).expect("a time");
    for line in read("keys.jsonl").lines() {
        let entry: Entry = serde_json::from_str(line).expect("JSON");
        let key = &*entry.key;
        for part in entry.content.chunks(2) {
            match (&*entry.kind, part) {
                ("string", [value]) => raw.run::<()>(&["SET", key, value]),
                ("hash", [field, value]) => raw.run(&["HSET", key, field, value]),
                // The scores are the ends of leases, which go on from now.
                ("zset", [member, end]) if key.ends_with(":h") => {
                    let end = end.parse::<u64>().expect("a time") - entry.at + now;
                    raw.run(&["ZADD", key, &end.to_string(), member])
                }
                ("zset", [member, score]) => raw.run(&["ZADD", key, score, member]),
                _ => panic!("{line}"),
            }
        }
        // the queue's few seconds could pass before a busy machine looks at it
        raw.run::<()>(&["PEXPIRE", key, &entry.ttl.max(600_000).to_string()]);
    }
    let (commands, answers) = (read("commands"), read("answers.jsonl"));
    assert_eq!(commands.lines().count(), answers.lines().count());
    let answers = (answers.lines()).map(|line| serde_json::from_str(line).expect("JSON"));
    let commands = commands.lines().map(str::to_owned);
    (server, commands.zip(answers).collect())
}

#[tokio::test]
async fn held_locks_stay_held_and_show_their_holders() {
    for release in RELEASES {
        let (server, answers) = restore(release);
        let (locks, mut today) = (server.manager(), Peer::today(&server));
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
            let snapshot = locks.snapshot(&format!("boleto:{id}")).await.unwrap();
            let holders = || snapshot.held.iter().chain(&snapshot.other_holders);
            let mut tokens: Vec<_> = holders().map(|held| held.token.get()).collect();
            tokens.sort_unstable();
            let given: Vec<_> = commands.iter().map(|command| &answers[*command]).collect();
            assert_eq!(serde_json::json!(tokens), serde_json::json!(given));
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
        assert_eq!(held.count(), 5, "{release}: {listed:?}");
    }
}

#[test]
fn a_stored_permit_counts() {
    for release in RELEASES {
        let (server, answers) = restore(release);
        let mut today = Peer::today(&server);
        let token = today.token("hold a permit permits");
        assert!(Some(token) > answers["hold e permit permits"].as_u64());
        assert_eq!(today.ask("queue b permit permits"), "queued", "{release}");
    }
}

#[tokio::test]
async fn the_waiters_of_a_dead_process_are_shown_and_passed_over() {
    for release in RELEASES {
        let (server, answers) = restore(release);
        let snapshot = server.manager().snapshot("boleto:queued").await.unwrap();
        assert_eq!(snapshot.waiting.len(), 2, "{release}");
        // the holder's lease ends
        let record = wire::record("boleto:queued");
        server.raw().run::<()>(&["DEL", &record]);
        let token = Peer::today(&server).token("hold a function queued");
        assert!(Some(token) > answers["hold f method queued"].as_u64());
    }
}

#[test]
fn tokens_go_on_from_a_stored_counter_that_is_ahead_of_the_clock() {
    for release in RELEASES {
        let (server, answers) = restore(release);
        let last = answers["try ahead"].as_u64().unwrap();
        assert!(u128::from(last) > server.raw().time().as_micros());
        assert!(Peer::today(&server).token("try ahead") > last, "{release}");
    }
}

#[test]
fn stored_results_and_responses_are_replayed() {
    let (server, answers) = restore("cfaa66f");
    let mut today = Peer::today(&server);
    let mut replayed = 0;
    for (command, first) in &answers {
        if command.starts_with("once ") || command.starts_with("http ") {
            today.assert_replays(command, first);
            replayed += 1;
        }
    }
    assert_eq!(replayed, 16);
}
