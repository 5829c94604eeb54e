//! After a full resync, a replica writes a new file, but `INFO` still shows the old one's size.

use lockruntime::LockManager;
use tests::server::{Raw, Settings};
use tests::{RedisServer, timing};

use super::changes::await_connection;
use super::{DOCTORS_REFUSAL, assert_not_started, await_rewrite, doctor, manager, pay};

/// A durable server that has rewritten its file. Dropping it ends a slow rewrite.
struct Server {
    raw: Raw,
    redis: RedisServer,
}

impl Server {
    async fn start() -> Self {
        let redis = RedisServer::start_durable();
        let raw = redis.raw();
        raw.run::<()>(&["BGREWRITEAOF"]);
        await_rewrite(&raw).await;
        Self { raw, redis }
    }

    /// Makes it the replica of a new master, and promotes it while it writes that master's data.
    async fn resync_and_promote(&self) {
        let master = RedisServer::with(Settings::default().line("repl-diskless-sync-delay 0"));
        let raw = master.raw();
        for number in 0..300 {
            raw.run::<()>(&["SET", &format!("other:{number}"), "1"]);
        }
        // Without this, the resync would be a loss of data.
        raw.declare();
        self.delay_each_key("100000");
        let port = master.port().to_string();
        self.raw.run::<()>(&["REPLICAOF", "127.0.0.1", &port]);
        timing::until("the resync has ended", timing::timeout(), || {
            let text: String = self.raw.run(&["INFO"]);
            text.contains("master_link_status:up") && text.contains("aof_rewrite_in_progress:1")
        })
        .await;
        self.raw.run::<()>(&["REPLICAOF", "NO", "ONE"]);
    }

    /// Replaces the slow rewrite by one that finishes.
    async fn finish_rewrite(&self) {
        self.delay_each_key("0");
        for value in ["no", "yes"] {
            self.raw.run::<()>(&["CONFIG", "SET", "appendonly", value]);
        }
        await_rewrite(&self.raw).await;
    }

    fn delay_each_key(&self, micros: &str) {
        self.raw
            .run::<()>(&["CONFIG", "SET", "rdb-key-save-delay", micros]);
    }

    /// Closes the manager's connections, as Sentinel does when it changes a server's role.
    async fn reconnect(&self, locks: &LockManager) {
        for kind in ["normal", "pubsub"] {
            self.raw.run::<()>(&["CLIENT", "KILL", "TYPE", kind]);
        }
        await_connection(locks).await;
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(
            self.raw
                .attempt::<()>(&["CONFIG", "SET", "appendonly", "no"]),
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_is_promoted_during_its_rewrite_is_refused_until_that_has_ended() {
    let server = Server::start().await;
    server.resync_and_promote().await;
    let url = server.redis.url();
    let locks = manager(&url);
    assert!(assert_not_started(&locks, 1).await.is_safe_to_retry());
    assert!(doctor(&url).contains(DOCTORS_REFUSAL));

    server.finish_rewrite().await;
    let pays = || async { locks.scope(pay(1)).await.is_ok() };
    timing::until_async("the same manager pays", pays).await;
    assert!(!doctor(&url).contains(DOCTORS_REFUSAL));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pass_ends_with_a_resync_although_the_run_id_stays() {
    let server = Server::start().await;
    let locks = manager(&server.redis.url());
    locks.scope(pay(1)).await.unwrap();
    server.resync_and_promote().await;
    server.reconnect(&locks).await;
    assert!(assert_not_started(&locks, 2).await.is_safe_to_retry());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pass_since_the_promotion_outlasts_an_ordinary_rewrite() {
    let server = Server::start().await;
    server.resync_and_promote().await;
    server.finish_rewrite().await;
    let locks = manager(&server.redis.url());
    locks.scope(pay(1)).await.unwrap();
    server.delay_each_key("100000");
    server.raw.run::<()>(&["BGREWRITEAOF"]);
    server.reconnect(&locks).await;
    locks.scope(pay(2)).await.unwrap();
}
