//! Each lookup takes longer than an attempt to connect may, as with a dead first name server.

use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use tests::masters::redlock;
use tests::postgres::{self, DATABASE, PostgresServer};
use tests::server::{Port, Settings};
use tests::{RedisServer, logs, timing};

use super::resolver::Name;
use super::{
    Site, builder, disconnect_clients, locks_on, sentinel_url, several_lookups, start_sentinel,
};

/// The C library waits 5 s for its first name server.
const SLOW: Duration = Duration::from_millis(5_050);

/// Checks that a call which can't wait names the lookup, and that a later one gets its lock.
async fn assert_connects(url: &str) {
    let locks = builder(url).build().unwrap();
    let first = locks.lock("boleto:slow").wait(Duration::from_secs(3));
    let error = first.run(async || {}).await.unwrap_err();
    assert!(format!("{error:#}").contains("DNS lookup of n"), "{error}");
    locks.lock("boleto:slow").run(async || {}).await.unwrap();
}

fn slow_site() -> Site {
    let site = Site::new();
    site.name.delay(SLOW);
    site
}

/// With `protocol=2`, a second connection subscribes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_redis_connects_without_blaming_the_subscription() {
    let site = slow_site();
    let _server = site.start(2);
    assert_connects(&(site.url("redis") + "&protocol=2")).await;
    assert_eq!(site.warnings(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_redis_connects_with_two_dead_name_servers() {
    let site = Site::new();
    site.name.delay(SLOW * 2);
    let _server = site.start(2);
    assert_connects(&site.url("redis")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_connects() {
    let sites = [(); 3].map(|()| slow_site());
    let _servers = sites.each_ref().map(|site| site.start(2));
    assert_connects(&redlock("", &sites.each_ref().map(Site::address))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_are_reached() {
    let master = RedisServer::start();
    let sentinel = start_sentinel(&master, Settings::default());
    let name = Name::new(&[1]);
    name.delay(SLOW);
    assert_connects(&sentinel_url(&format!("{name}:{}", sentinel.port()))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_reached() {
    let site = slow_site();
    let _node = site.start_cluster(2);
    assert_connects(&site.url("redis+cluster")).await;
}

/// Otherwise a readiness probe, which waits for one second, would never pass.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_reached_without_any_call() {
    let site = slow_site();
    let node = site.start_cluster(2);
    let monitor = node.monitor();
    let mark = monitor.mark();
    let _locks = builder(&site.url("redis+cluster")).build().unwrap();
    let has_read = || {
        monitor
            .since(mark)
            .iter()
            .any(|it| it.words.iter().any(|word| word == "SLOTS"))
    };
    timing::until("it reads the map", several_lookups(), has_read).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_is_reached_also_among_several_hosts() {
    let server = PostgresServer::start(&[]);
    let [alone, first, second, third] = [(); 4].map(|()| {
        let name = Name::new(&[1]);
        name.delay(SLOW);
        name
    });
    let dead = Port::claim().number();
    let alone = format!("{alone}:{}", server.port());
    let several = format!("{first}:{dead},{second}:{},{third}:{dead}", server.port());
    let [alone, several] = [alone, several].map(|hosts| postgres::url(&hosts, DATABASE));
    tokio::join!(assert_connects(&alone), assert_connects(&several));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_answer_is_not_used_once_lookups_are_fast_again() {
    let site = Site::new();
    site.name.delay(SLOW * 2);
    let old = site.start(2);
    let new = site.start(3);
    let locks = site.manager();
    assert!(locks_on(&locks, &old).await);
    site.name.delay(Duration::ZERO);
    site.name.point(&[3]);
    disconnect_clients(&old);
    assert!(locks_on(&locks, &new).await);
    assert_eq!(logs::panics(), [""; 0]);
}

/// The first lookup outlasts its attempt. The next ones lose the race against its late answer, but
/// would have been in time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_slow_lookup_does_not_leave_each_attempt_with_the_address_of_the_one_before() {
    let port = Port::claim().number();
    // Each of these accepts connections and never answers, so an attempt takes all of its time.
    let silent = [2, 3, 4, 5, 6].map(|host| {
        let listener = TcpListener::bind((Ipv4Addr::new(127, 0, 0, host), port)).unwrap();
        listener.set_nonblocking(true).unwrap();
        listener
    });
    let name = Name::new(&[2]);
    name.delay(SLOW);
    let url = postgres::url(&format!("{name}:{port}"), DATABASE);
    let _locks = builder(&url).build().unwrap();
    timing::until("it looks the name up", timing::timeout(), || {
        name.lookups() > 0
    })
    .await;
    name.delay(Duration::from_millis(1_500));
    name.answer_in_turn(&[&[3], &[4], &[5], &[6]]);
    let is_reached = || silent[2].accept().is_ok();
    timing::until("it connects", several_lookups(), is_reached).await;
    assert_eq!(name.lookups(), 3, "the third attempt uses the third answer");
}
