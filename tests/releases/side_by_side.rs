//! A process of the last release beside one of today, on the same keys.

use tests::RedisServer;

use crate::process::Peer;

const APIS: [&str; 3] = ["function", "method", "guard"];

/// Runs `check` with the release as the first process, and then as the second.
fn in_both_directions(check: impl Fn(&mut Peer, &mut Peer)) {
    let server = RedisServer::start();
    check(&mut Peer::released(&server), &mut Peer::today(&server));
    let server = RedisServer::start();
    check(&mut Peer::today(&server), &mut Peer::released(&server));
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn each_version_keeps_the_other_out() {
    in_both_directions(|first, second| {
        for api in ["function", "method", "guard", "read", "permit"] {
            let token = first.token(&format!("hold a {api} 1"));
            assert_eq!(second.ask("try 1"), "busy", "{api}");
            first.ask("release a");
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
        first.ask("release a");
        assert!(tokens[0] < tokens[1] && tokens[1] < second.token("entered c"));
    });
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn calls_of_both_versions_enter_in_the_order_of_arrival_with_growing_tokens() {
    in_both_directions(|first, second| {
        let mut last = first.token("hold holder guard 1");
        let peers = [second, first];
        let calls = || APIS.iter().cycle().take(6).enumerate();
        for (call, api) in calls() {
            peers[call % 2].ask(&format!("queue {call} {api} 1"));
        }
        peers[1].ask("release holder");
        // a call that overtook would keep the lock, and the expected one would never enter
        for (call, _) in calls() {
            let token = peers[call % 2].token(&format!("entered {call}"));
            assert!(token > last, "call {call}: {token} after {last}");
            last = token;
            peers[call % 2].ask(&format!("release {call}"));
        }
    });
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn competing_calls_of_both_versions_never_overlap() {
    let server = RedisServer::start();
    let file = format!("{}/tokens-{}", env!("CARGO_TARGET_TMPDIR"), server.port());
    std::fs::write(&file, "").unwrap();
    let mut peers = [Peer::released(&server), Peer::today(&server)];
    // both have started before the first one competes
    for peer in &mut peers {
        peer.token("try 1");
    }
    for peer in &mut peers {
        peer.send(&format!("compete 1 50 {file}"));
    }
    for peer in &peers {
        assert_eq!(peer.answer(), "done");
    }
    let lines = std::fs::read_to_string(&file).unwrap();
    std::fs::remove_file(file).unwrap();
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
        for api in ["function", "method", "guard", "job"] {
            let command = format!("once {api} {api} 100");
            second.assert_replays(&command, &first.ask(&command));
        }
        for (peer, ran) in [(first, true), (second, false)] {
            let answer = peer.ask("once ambiguous 1 0");
            assert_eq!(answer, serde_json::json!({ "ran": ran, "value": null }));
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
            ] {
                let command = format!("http {framework} {path} {framework}{path} 100");
                second.assert_replays(&command, &first.ask(&command));
            }
        }
    });
}
