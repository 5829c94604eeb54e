//! `doctor`, `bench` and what goes wrong on the command line.

use lockruntime::cli::{NO_REPLY, PROBLEM, SUCCESS, USAGE_ERROR};
use tests::lockctl::lockctl;
use tests::masters::Masters;
use tests::server::{Port, Settings};
use tests::{RedisServer, wire};

#[test]
fn doctor_finds_what_an_operator_should_check() {
    let server = RedisServer::with(Settings::default().append_only());
    let output = lockctl(&server.url(), &["doctor"]);
    assert_eq!(output.code, SUCCESS, "{output:?}");
    for topic in [
        "version",
        "memory",
        "persistence",
        "replicas",
        "clock",
        "rights",
        "expiry",
        "round trip",
    ] {
        assert!(output.out.contains(topic), "{topic} in {}", output.out);
    }
    assert!(output.out.ends_with("no problems\n"), "{}", output.out);

    server
        .raw()
        .run::<()>(&["SET", &wire::record("endless"), "1"]);
    let output = lockctl(&server.url(), &["doctor"]);
    assert_eq!(output.code, PROBLEM);
    assert!(
        output.out.contains("1 keys have no TTL, such as lib_lock:")
            && output.out.contains("give each a TTL"),
        "{}",
        output.out
    );

    let evicting = Settings::default()
        .line("maxmemory 100mb")
        .line("maxmemory-policy allkeys-lru");
    let evicting = RedisServer::with(evicting);
    let json = lockctl(&evicting.url(), &["doctor", "--json"]).json();
    let states: Vec<_> = json["servers"][0]["checks"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|point| point["state"] == "warning")
        .map(|point| point["topic"].as_str().unwrap())
        .collect();
    assert_eq!(states, ["memory", "persistence"]);
}

#[test]
fn doctor_still_warns_of_evicted_keys_after_the_policy_is_corrected() {
    let server = RedisServer::with(Settings::default().append_only());
    let raw = server.raw();
    let set = |name, value| raw.run::<()>(&["CONFIG", "SET", name, value]);
    raw.run::<()>(&["SET", "result", "1", "EX", "1000"]);
    set("maxmemory-policy", "volatile-lru");
    set("maxmemory", "1");
    assert!(!raw.run::<bool>(&["EXISTS", "result"]));
    set("maxmemory", "0");
    set("maxmemory-policy", "noeviction");
    let output = lockctl(&server.url(), &["doctor"]);
    assert_eq!(output.code, PROBLEM, "{output:?}");
    for words in ["has evicted", "`lockctl retire`"] {
        assert!(output.out.contains(words), "{output:?}");
    }
    raw.run::<()>(&["CONFIG", "RESETSTAT"]);
    assert_eq!(lockctl(&server.url(), &["doctor"]).code, SUCCESS);
}

#[test]
fn doctor_checks_every_master_of_a_quorum() {
    let mut masters = Masters::start(3);
    masters.servers[1].kill();
    let json = lockctl(&masters.url(), &["doctor", "--json"]).json();
    let servers = json["servers"].as_array().unwrap();
    assert_eq!(servers.len(), 3, "{json}");
    assert_eq!(servers[1]["checks"][0]["topic"], "connection", "{json}");
    assert_eq!(servers[2]["checks"][0]["topic"], "version", "{json}");
}

#[test]
fn bench_measures_and_leaves_nothing() {
    let server = RedisServer::start();
    let json = lockctl(&server.url(), &["bench", "--count", "20", "--json"]).json();
    assert_eq!(json["cycle"]["count"], 20);
    assert!(json["cycle"]["p50Us"].as_u64().unwrap() > 0, "{json}");
    assert!(json["handoff"]["p50Us"].as_u64().unwrap() > 0, "{json}");
    assert_eq!(
        tests::tidy::left_behind(&server.raw()),
        Vec::<String>::new()
    );
}

#[test]
fn what_cannot_be_done_has_its_exit_code_and_says_what_to_do() {
    let output = lockctl("redis://user:secret@127.0.0.1:1", &["frobnicate"]);
    assert_eq!(output.code, USAGE_ERROR, "{output:?}");
    assert!(!output.complaints.contains("secret"), "{output:?}");
    let output = lockctl("ftp://here", &["ls"]);
    assert_eq!(output.code, USAGE_ERROR, "{output:?}");
    let nobody = Port::claim();
    let output = lockctl(
        &format!("redis://127.0.0.1:{}?app=a&env=b", nobody.number()),
        &["ls"],
    );
    assert_eq!(output.code, NO_REPLY, "{output:?}");
    assert!(output.complaints.contains("can't be reached"), "{output:?}");
    let output = lockctl("memory://", &["--help"]);
    assert_eq!(output.code, SUCCESS);
    assert!(output.out.contains("Exit codes:"), "{}", output.out);
    let output = lockctl("memory://", &["completions", "bash"]);
    assert!(output.out.contains("_lockctl"), "{}", output.out);
}
