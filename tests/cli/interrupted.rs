//! `ls --interrupted`.

use lockruntime::cli::{NO_REPLY, SUCCESS, USAGE_ERROR};
use serde_json::json;
use tests::RedisServer;
use tests::lockctl::lockctl;
use tests::topology::{Cluster, Topology};
use tests::wire::ENVIRONMENT;

use crate::{DAY, interrupt};

#[tokio::test]
async fn marked_keys_are_listed_as_a_table_and_as_json() {
    let server = RedisServer::start();
    server.raw().declare();
    let locks = server.manager();
    for key in ["pix:1", "boleto:2", "boleto:1\u{202e}"] {
        interrupt(&locks, key).await;
    }
    let _unmarked = locks.lock("boleto:3").acquire().await.unwrap();
    let output = lockctl(&server.url(), &["ls", "--interrupted", "boleto:*"]);
    assert_eq!((output.code, &*output.complaints), (SUCCESS, ""));
    let starts: Vec<_> = (output.out.lines())
        .map(|line| line.split(' ').next().unwrap())
        .collect();
    let first = "$'boleto:1\\xe2\\x80\\xae'";
    assert_eq!(
        starts,
        ["KEY", first, "", "", "boleto:2", "", "", "2", "Wait"]
    );

    let json = lockctl(&server.url(), &["ls", "--interrupted", "--json"]).json();
    let remaining = json["keys"][2]["remainingMs"].as_u64().unwrap();
    assert!((DAY.as_millis() / 2..=DAY.as_millis()).contains(&remaining.into()));
    assert_eq!(json["keys"][2]["key"], "pix:1");
    assert_eq!(json["keys"][2]["neverExpires"], false);
    assert_eq!(json["gaps"], json!([]));
}

#[tokio::test]
async fn an_empty_list_names_its_environment_and_those_that_have_marks() {
    let server = RedisServer::start();
    interrupt(&server.manager(), "boleto:1").await;
    let output = lockctl(&server.url(), &["--env", "typo", "ls", "--interrupted"]);
    assert_eq!(output.code, SUCCESS);
    assert!(output.out.contains("and env typo\n"), "{output:?}");
    assert!(output.out.contains("still has its lease"), "{output:?}");
    let advice = format!("--env {ENVIRONMENT} ls '*' --interrupted\n");
    assert!(output.out.ends_with(&advice), "{output:?}");
}

#[test]
fn an_empty_list_as_json_scans_once_and_is_silent() {
    let server = RedisServer::start();
    let output = lockctl(&server.url(), &["ls", "--interrupted", "--json"]);
    assert_eq!(server.raw().calls("scan"), 1);
    assert_eq!((output.code, &*output.complaints), (SUCCESS, ""));
    assert_eq!(output.json()["keys"], json!([]));
}

#[tokio::test]
async fn the_advice_for_a_mark_of_the_layer_is_done_without_a_value() {
    let server = RedisServer::start();
    let key = format!("idempotency:{0}:{0}", "a".repeat(32));
    interrupt(&server.manager(), &key).await;
    let shown = lockctl(&server.url(), &["show", &key]).out;
    assert!(
        shown.contains(&format!("{key} --done --expires ")),
        "{shown}"
    );
    let listed = lockctl(&server.url(), &["ls", "--interrupted"]).out;
    assert!(listed.contains(" --done --expires "), "{listed}");
}

#[test]
fn the_claims_in_a_database_are_not_mistaken_for_listed() {
    let with_database = [
        "ls",
        "--interrupted",
        "--database",
        "postgres://127.0.0.1/x",
    ];
    assert_eq!(lockctl("memory://", &with_database).code, USAGE_ERROR);
    let output = lockctl("none://?app=a&env=b", &["ls", "--interrupted"]);
    assert_eq!(output.code, USAGE_ERROR);
    assert!(output.complaints.contains("no marks"), "{output:?}");
}

#[tokio::test]
async fn a_migrating_slot_and_a_dead_master_are_gaps() {
    let mut cluster = Cluster::start();
    let locks = cluster.manager();
    let url = cluster.url_in(ENVIRONMENT);
    let mut keys: Vec<_> = (0..9).map(|number| format!("boleto:{number}")).collect();
    for key in &keys {
        interrupt(&locks, key).await;
    }
    let from = cluster.master_of("boleto:1");
    let mut seen = None;
    cluster.move_slot(cluster.slot_of("boleto:1"), from, (from + 1) % 3, || {
        seen.get_or_insert_with(|| lockctl(&url, &["ls", "--interrupted"]));
    });
    let output = seen.unwrap();
    assert_eq!(output.code, NO_REPLY, "{output:?}");
    assert!(output.complaints.contains("are migrating"), "{output:?}");
    assert!(output.out.contains("\n8 interrupted"), "{output:?}");

    let down = cluster.master_of("boleto:2");
    keys.retain(|key| cluster.master_of(key) != down);
    let replica = cluster.replica_of(down).unwrap();
    cluster.server(replica).kill();
    let address = cluster.servers()[down].address();
    cluster.server(down).kill();
    let output = lockctl(&url, &["ls", "--interrupted", "--json"]);
    assert_eq!(output.code, NO_REPLY, "{output:?}");
    let json = output.json();
    let listed = json["keys"].as_array().unwrap().iter();
    let listed: Vec<_> = listed.map(|entry| entry["key"].as_str().unwrap()).collect();
    assert_eq!(listed, keys);
    assert!(
        json["gaps"][0].as_str().unwrap().contains(&address),
        "{json}"
    );
}
