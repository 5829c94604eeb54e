//! The README's `main` has no subscriber, so a wrong set-up has to show on stderr.

use std::io::Read;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use examples::Call;
use tests::masters::Masters;
use tests::server::{ClientCertificate, Settings};
use tests::{RedisServer, timing};

use super::instance::Instance;
use crate::bank::SERVERS;

const PASSWORD: &str = "a-wrong-secret";

/// Returns the lines on stderr after 100 requests that fail.
async fn fail_100_requests(lock_url: &str) -> Vec<String> {
    let folder = Path::new(".");
    let start = Instance::start_with(folder, "readme_first", "", Some(lock_url), Stdio::piped());
    let mut instance = start.await;
    for id in 0..100 {
        let path = format!("/boletos/{}/pay", id % 2);
        let (status, body) = instance.post(&path, &[], "").await;
        assert!(status >= 500, "{status}: {body}");
    }
    let mut stderr = instance.process.pipes().stderr.take().unwrap();
    instance.process.kill();
    let mut text = String::new();
    stderr.read_to_string(&mut text).unwrap();
    assert!(!text.contains(PASSWORD), "{text}");
    text.lines().map(str::to_owned).collect()
}

async fn assert_named_once(lock_url: &str, cause: &str) {
    let lines = fail_100_requests(lock_url).await;
    let [line] = &lines[..] else {
        panic!("{lock_url}: {lines:#?}")
    };
    assert!(line.contains(cause) && line.contains("readme.rs"), "{line}");
}

#[tokio::test]
async fn a_wrong_or_missing_password_is_named_once() {
    let server = RedisServer::with(Settings::default().password("the-right-one"));
    let address = server.address();
    for url in [
        format!("redis://:{PASSWORD}@{address}"),
        format!("redis://:{PASSWORD}@{address}?protocol=2"),
        format!("redis://{address}"),
    ] {
        assert_named_once(&url, "authentication failed").await;
    }
    let url = SERVERS
        .postgres
        .url(&format!("nobody:{PASSWORD}"), "postgres");
    assert_named_once(&url, "check the user and the password").await;
}

#[tokio::test]
async fn a_missing_schema_or_database_is_named_once() {
    let (url, _) = super::database("without_schema", &["SELECT"]).await;
    assert_named_once(&url, "schema `lockruntime` is missing").await;
    let url = SERVERS.postgres.url("postgres", "no_such_database");
    assert_named_once(&url, "an existing database").await;
    let server = RedisServer::start();
    assert_named_once(&format!("redis://{}/99", server.address()), "out of range").await;
}

#[tokio::test]
async fn an_untrusted_certificate_is_named_once() {
    let server = RedisServer::with(Settings::default().tls(ClientCertificate::Required));
    let (address, _) = server.tls();
    assert_named_once(&format!("rediss://{address}"), "certificate").await;
}

#[tokio::test]
async fn neither_an_outage_nor_the_data_of_a_key_goes_to_stderr() {
    let mut server = RedisServer::start();
    for key in ["boleto:0", "boleto:1"] {
        let record = tests::wire::record(key);
        server.raw().run::<()>(&["RPUSH", &record, "not a lock"]);
    }
    assert_eq!(fail_100_requests(&server.url()).await, [""; 0]);
    server.kill();
    assert_eq!(fail_100_requests(&server.url()).await, [""; 0]);
}

#[tokio::test]
async fn with_a_subscriber_a_warning_names_both_dead_masters_of_a_quorum() {
    let mut masters = Masters::start(3);
    let url = masters.url();
    let dead = &mut masters.servers[..2];
    dead.iter_mut().for_each(RedisServer::kill);
    let instance = Instance::start("readme_with_log", "", Some(&url)).await;
    let call = Call::post_with(instance.address, "/boletos/1/pay", &[], "").await;
    // The README's function has no `wait`, so it retries for its whole lease.
    let limit = Duration::from_secs(30) + timing::timeout();
    let response = tokio::time::timeout(limit, call.unwrap().response()).await;
    assert_eq!(response.unwrap().unwrap().status, 503);
    let log = instance.log();
    let is_warning = |line: &&str| line.contains("WARN") && line.contains("calls are failing");
    let line = log.lines().find(is_warning).expect(&log);
    assert!(dead.iter().all(|it| line.contains(&it.address())), "{line}");
}
