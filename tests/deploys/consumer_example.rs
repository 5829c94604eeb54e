//! The consumer example, as processes with its real durations.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use lockruntime::LockManager;
use tests::fault::Proxy;
use tests::server::Folder;
use tests::{Child, RedisServer, timing, wire};

use crate::fleet::wait_until;

/// The locks have a Redis of their own, so that only they suffer an outage.
struct Site {
    broker: RedisServer,
    locks: RedisServer,
    proxy: Proxy,
    folder: Folder,
}

impl Site {
    fn new() -> Self {
        let locks = RedisServer::start();
        Self {
            broker: RedisServer::start(),
            proxy: Proxy::before(&locks.address()),
            locks,
            folder: Folder::new("streams"),
        }
    }

    fn start(&self, name: &str) -> Child {
        let log = File::create(self.folder.path().join(name)).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_consumer_example"));
        command
            .current_dir(self.folder.path())
            .env("BROKER_URL", format!("redis://{}", self.broker.address()))
            .env("LOCK_URL", self.locks.url_at(&self.proxy.address()))
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        Child::start(command).unwrap()
    }

    fn publish(&self, id: &str, body: &str) {
        let command = ["XADD", "orders", "*", "id", id, "body", body];
        self.broker.raw().run::<String>(&command);
    }

    /// The rest of each line that starts with these words, in the logs of all instances.
    fn lines(&self, words: &str) -> Vec<String> {
        let logs = fs::read_dir(self.folder.path()).unwrap();
        let logs = logs.map(|log| fs::read_to_string(log.unwrap().path()).unwrap());
        let text: String = logs.collect();
        let rests = text.lines().filter_map(|line| line.strip_prefix(words));
        rests.map(str::to_owned).collect()
    }

    /// The id of each pending entry, its consumer, its idle time and its number of deliveries.
    fn pending(&self) -> Vec<(String, String, u64, u64)> {
        let command = ["XPENDING", "orders", "shipping", "-", "+", "1000"];
        self.broker.raw().run(&command)
    }

    fn parked(&self) -> Vec<Vec<String>> {
        let command = ["XRANGE", "orders:dead", "-", "+"];
        let entries: Vec<(String, Vec<String>)> = self.broker.raw().run(&command);
        entries.into_iter().map(|(_, fields)| fields).collect()
    }

    /// The delays between a bad message's deliveries add up to 32 s.
    async fn wait_until_one_is_parked(&self) {
        let limit = Duration::from_secs(32) + timing::timeout();
        timing::until("one is parked", limit, || !self.parked().is_empty()).await;
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.lines("").join("\n"));
        }
    }
}

#[tokio::test]
async fn through_a_kill_and_an_outage_each_healthy_message_is_applied_once_and_the_bad_one_parked()
{
    let site = Site::new();
    for id in 0..100 {
        let body = match id {
            10 => "oops",
            20 => "3000",
            _ => "20",
        };
        site.publish(&id.to_string(), body);
    }
    site.publish("5", "20");
    let mut first = site.start("first");
    wait_until("it is busy", || !site.lines("shipping 20").is_empty()).await;
    first.kill();
    // This stands for the 30 s of the killed consumer's lease.
    let expire = ["PEXPIRE", &wire::record("orders:20"), "1000"];
    site.locks.raw().run::<()>(&expire);

    let mut others = [site.start("second"), site.start("third")];
    wait_until("they work", || site.lines("shipped ").len() > 30).await;
    site.proxy.refuse();
    timing::pass(Duration::from_secs(5)).await;
    site.proxy.heal();
    wait_until("all are shipped", || site.lines("shipped ").len() >= 99).await;
    site.wait_until_one_is_parked().await;
    wait_until("all are acknowledged", || site.pending().is_empty()).await;
    for instance in &mut others {
        instance.terminate();
        wait_until("it exits", || !instance.runs()).await;
        assert!(instance.wait().success());
    }

    let shipped = site.lines("shipped ");
    let mut shipped: Vec<u32> = shipped.iter().map(|id| id.parse().unwrap()).collect();
    shipped.sort_unstable();
    assert_eq!(shipped, Vec::from_iter((0..100).filter(|id| *id != 10)));
    assert_eq!(site.parked(), [["id", "10", "body", "oops"]]);
}

#[tokio::test]
async fn an_outage_of_the_locks_uses_up_no_delivery() {
    let site = Site::new();
    site.proxy.refuse();
    site.publish("1", "0");
    let _instances = [site.start("first"), site.start("second")];
    // Three attempts take longer than an entry may be idle without its extensions.
    let attempts = || site.lines("message 1 failed").len();
    wait_until("it is retried", || attempts() >= 3).await;
    assert!(matches!(site.pending()[..], [(_, _, _, 1)]));
    site.proxy.heal();
    wait_until("it is acknowledged", || site.pending().is_empty()).await;
    assert_eq!(site.lines("shipped "), ["1"]);
}

#[tokio::test]
async fn a_busy_inner_lock_uses_up_deliveries_and_blocks_no_other_message() {
    let site = Site::new();
    let locks = LockManager::from_url(&site.locks.url()).unwrap();
    let _printer = locks.lock("printer").acquire().await.unwrap();
    site.publish("1", "label");
    site.publish("2", "0");
    let _instance = site.start("first");
    let orders = || site.lines("ordering a label").len();
    let is_decided = || !site.parked().is_empty() || orders() > 5;
    // Each of the five deliveries waits for a second, and their delays add up to 32 s.
    let limit = Duration::from_secs(37) + timing::timeout();
    timing::until("it is parked or repeated", limit, is_decided).await;
    assert_eq!(orders(), 5);
    assert_eq!(site.parked(), [["id", "1", "body", "label"]]);
    assert_eq!(site.lines("shipped "), ["2"]);
}

#[tokio::test]
async fn a_message_without_an_id_is_parked_and_blocks_no_other() {
    let site = Site::new();
    let without_id = ["XADD", "orders", "*", "body", "0"];
    site.broker.raw().run::<String>(&without_id);
    site.publish("1", "0");
    let _instance = site.start("first");
    site.wait_until_one_is_parked().await;
    assert_eq!(site.parked(), [["body", "0"]]);
    assert_eq!(site.lines("shipped "), ["1"]);
}

#[tokio::test]
async fn a_carrier_that_is_down_for_15_s_parks_no_healthy_message() {
    let site = Site::new();
    let outage = site.folder.path().join("carrier.down");
    File::create(&outage).unwrap();
    site.publish("bad", "oops");
    // This is more than one page of pending entries.
    for id in 0..150 {
        site.publish(&id.to_string(), "0");
    }
    let _instances = [site.start("first"), site.start("second")];
    wait_until("it fails", || !site.lines("message 0 failed").is_empty()).await;
    timing::pass(Duration::from_secs(15)).await;
    fs::remove_file(outage).unwrap();
    // A message that no instance has read yet isn't pending either.
    wait_until("all are shipped", || site.lines("shipped ").len() >= 150).await;
    site.wait_until_one_is_parked().await;
    wait_until("all are acknowledged", || site.pending().is_empty()).await;
    assert_eq!(site.parked(), [["id", "bad", "body", "oops"]]);
    assert_eq!(site.lines("shipped ").len(), 150);
}
