//! Follows "Changing the masters" in `backends/quorum.md`, with an old and a new manager. The
//! masters' clocks are set ahead instead of waiting for a minute.

use std::time::Duration;

use lockruntime::{FencingToken, LockManager};
use tests::calls::patient;
use tests::lockctl::lockctl;
use tests::masters::redlock;
use tests::server::{Raw, Settings, manager_builder};
use tests::{RedisServer, timing, wire};

const KEY: &str = "boleto:changing-masters";

/// A version of the service: its list of masters, and its manager.
struct Version {
    masters: Vec<usize>,
    locks: LockManager,
}

struct Fleet {
    servers: Vec<RedisServer>,
    ahead: Duration,
    tokens: Vec<FencingToken>,
}

impl Fleet {
    fn start(count: usize) -> Self {
        let start = |_| RedisServer::with(Settings::default().own_clock());
        Self {
            servers: (0..count).map(start).collect(),
            ahead: Duration::ZERO,
            tokens: Vec::new(),
        }
    }

    fn url(&self, masters: &[usize]) -> String {
        let address = |master: &usize| self.servers[*master].address();
        redlock("", &masters.iter().map(address).collect::<Vec<_>>())
    }

    /// Returns how many masters have a `quorum` line.
    fn run_doctor(&self, masters: &[usize]) -> usize {
        let json = lockctl(&self.url(masters), &["doctor", "--json"]).json();
        let servers = json["servers"].as_array().unwrap().iter();
        let checks = servers.flat_map(|server| server["checks"].as_array().unwrap());
        checks.filter(|check| check["topic"] == "quorum").count()
    }

    fn wait_a_minute(&mut self) {
        self.ahead += Duration::from_secs(63);
        for server in &self.servers {
            server.set_clock_ahead(self.ahead);
        }
    }

    fn wait_until_they_count(&mut self, masters: &[usize], empty: usize) {
        assert_eq!(self.run_doctor(masters), empty);
        self.wait_a_minute();
        assert_eq!(self.run_doctor(masters), 0);
    }

    async fn deploy(&self, masters: &[usize]) -> Version {
        let locks = patient(manager_builder(&self.url(masters)));
        let locks = locks.build().unwrap();
        let is_sound = async || locks.health().await.is_ok_and(|health| health.is_sound());
        timing::until_async("all masters work", is_sound).await;
        let masters = masters.to_vec();
        Version { masters, locks }
    }

    /// Each version holds the key in turn, on each of its smallest majorities, as after a race in
    /// which it lost the other votes. Returns how often the other version got the key too.
    async fn count_overlaps(&mut self, old: &Version, new: &Version) -> usize {
        let mut overlaps = 0;
        for (holder, rival) in [(old, new), (new, old)] {
            let mut running = holder.masters.clone();
            running.retain(|master| self.servers[*master].runs());
            let raws: Vec<_> = running.iter().map(|it| self.servers[*it].raw()).collect();
            let majority = u32::try_from(holder.masters.len() / 2 + 1).unwrap();
            for kept in (0_u32..1 << raws.len()).filter(|set| set.count_ones() == majority) {
                let is_free = || !raws.iter().any(|raw| raw.has(&wire::record(KEY)));
                timing::until("the key is free", timing::timeout(), is_free).await;
                let guard = holder.locks.lock(KEY).acquire().await.unwrap();
                self.tokens.push(guard.fencing_token());
                for (place, raw) in raws.iter().enumerate() {
                    if kept & 1 << place == 0 {
                        drop_spare_vote(raw, &raws, majority);
                    }
                }
                match rival.locks.lock(KEY).try_acquire().await {
                    Ok(second) => {
                        overlaps += 1;
                        second.release().await.unwrap();
                    }
                    Err(error) => assert!(error.is_busy(), "{error:?}"),
                }
                guard.release().await.unwrap();
            }
        }
        overlaps
    }

    /// Deploys a new list beside `old`, and ends the old version.
    async fn roll(&mut self, old: Version, masters: &[usize]) -> Version {
        let new = self.deploy(masters).await;
        assert_eq!(self.count_overlaps(&old, &new).await, 0, "{masters:?}");
        assert!(self.tokens.is_sorted_by(|a, b| a < b), "{:?}", self.tokens);
        old.locks.shutdown(timing::timeout()).await;
        new
    }
}

/// Deletes the lock on one master, unless the holder needs it because another vote was refused.
fn drop_spare_vote(master: &Raw, all: &[Raw], majority: u32) {
    let votes = all.iter().filter(|raw| raw.has(&wire::record(KEY)));
    if votes.count() > majority as usize {
        master.run::<()>(&["DEL", &wire::record(KEY)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn adding_and_removing_one_master_at_a_time_keeps_calls_apart() {
    let mut fleet = Fleet::start(5);
    let mut version = fleet.deploy(&[0, 1, 2]).await;
    for masters in [&[0, 1, 2, 3][..], &[0, 1, 2, 3, 4]] {
        fleet.wait_until_they_count(masters, 1);
        version = fleet.roll(version, masters).await;
    }
    for (removed, masters) in [&[1, 2, 3, 4][..], &[2, 3, 4]].into_iter().enumerate() {
        fleet.wait_a_minute();
        version = fleet.roll(version, masters).await;
        fleet.servers[removed].kill();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_a_stopped_master_keeps_calls_apart() {
    let mut fleet = Fleet::start(4);
    let old = fleet.deploy(&[0, 1, 2]).await;
    fleet.servers[2].kill();
    fleet.wait_until_they_count(&[0, 1, 3], 1);
    let new = fleet.roll(old, &[0, 1, 3]).await;

    // This replacement has the same address, so it needs no deploy.
    let other = fleet.deploy(&[0, 1, 3]).await;
    fleet.servers[0].kill();
    fleet.servers[0].restart();
    fleet.wait_until_they_count(&[0, 1, 3], 1);
    assert_eq!(fleet.count_overlaps(&new, &other).await, 0);
    assert!(fleet.tokens.is_sorted_by(|a, b| a < b));
}

/// This is why the manual warns, and it shows that the tests above can find an overlap.
#[tokio::test(flavor = "multi_thread")]
async fn two_masters_in_one_deploy_let_calls_overlap() {
    let mut fleet = Fleet::start(5);
    let old = fleet.deploy(&[0, 1, 2]).await;
    fleet.wait_until_they_count(&[0, 1, 2, 3, 4], 2);
    let new = fleet.deploy(&[0, 1, 2, 3, 4]).await;
    assert!(fleet.count_overlaps(&old, &new).await > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_redis_joins_a_quorum_with_another_database() {
    let mut fleet = Fleet::start(3);
    let old = fleet.servers[0].manager();
    let url = fleet.url(&[0, 1, 2]).replace('?', "/1?");
    let new = patient(manager_builder(&url)).build().unwrap();
    let is_refused =
        async |locks: &LockManager| locks.lock(KEY).try_acquire().await.unwrap_err().is_busy();
    let long = timing::long_lease();
    let _old_lock = old.lock(KEY).lease(long).acquire().await.unwrap();
    new.lock(KEY).run(async || {}).await.unwrap();
    let is_sound = async || new.health().await.is_ok_and(|health| health.is_sound());
    timing::until_async("all masters count", is_sound).await;

    // The middle version needs the old server's vote if another master fails.
    fleet.servers[2].kill();
    let _new_lock = new.lock(KEY).acquire().await.unwrap();
    let later = patient(manager_builder(&url)).build().unwrap();
    later.health().await.unwrap();
    assert!(is_refused(&old).await && is_refused(&later).await);
}
