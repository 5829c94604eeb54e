//! Every command works over a slow network, and through a stall at any of its requests.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use futures_util::future::join_all;
use lockruntime::LockManager;
use lockruntime::cli::{NO_REPLY, NOT_HELD, SUCCESS};
use tests::fault::{Fault, Link, Proxy};
use tests::lockctl::{Output, lockctl};
use tests::lookups::Lookups;
use tests::masters::{Masters, redlock};
use tests::postgres::{self, PostgresServer};
use tests::server::{ClientCertificate, Port, Settings, lock_url};
use tests::topology::{Cluster, Network, Sentinel, Topology};
use tests::wire::ENVIRONMENT;
use tests::{RedisServer, timing};

use crate::{DAY, interrupt};

// These aren't scaled, because the timeouts of `lockctl` aren't.
const ROUND_TRIP: Duration = Duration::from_millis(300);
const STALL: Duration = Duration::from_millis(1_500);

/// The commands that also work on a quorum, which stores no marks or results.
const FOR_LOCKS: [&str; 6] = ["ls", "watch", "show", "release", "doctor", "bench"];
const FOR_MARKS: [&str; 5] = ["interrupted", "resolve", "busy", "replace", "forget"];

/// A URL, and the proxies that it leads through.
type Path = (String, Vec<Proxy>);

fn all_commands() -> Vec<&'static str> {
    [&FOR_LOCKS[..], &FOR_MARKS].concat()
}

async fn connect(url: &str) -> LockManager {
    let builder = tests::server::manager_builder(url);
    let locks = builder.lease(Duration::from_secs(60)).build().unwrap();
    tests::calls::connect(&locks).await;
    locks
}

async fn run(url: &str, line: String, code: u8) -> Output {
    let url = url.to_owned();
    let task = tokio::task::spawn_blocking(move || {
        let output = lockctl(&url, &line.split(' ').collect::<Vec<_>>());
        // Most test servers have warnings, which change the exit code of `doctor`.
        let is_doctor = line.starts_with("doctor") && output.code == lockruntime::cli::PROBLEM;
        assert!(output.code == code || is_doctor, "{line}: {output:?}");
        output
    });
    task.await.unwrap()
}

/// Runs a command on a key of its own, and checks its report and its effect.
async fn check(command: &str, url: &str, locks: &LockManager) {
    static KEYS: AtomicUsize = AtomicUsize::new(0);
    let key = &format!("patient:{}", KEYS.fetch_add(1, Ordering::Relaxed));
    let store = async |value: u64| {
        let call = locks
            .lock(lockruntime::raw(key))
            .once(DAY)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(async || Ok::<_, ()>(value));
        call.await.unwrap().unwrap().value
    };
    match command {
        "ls" | "watch" | "show" => {
            let guard = locks.lock(lockruntime::raw(key)).acquire().await.unwrap();
            let times = if command == "watch" { " --times 1" } else { "" };
            let output = run(url, format!("{command} {key}{times}"), SUCCESS).await;
            let owner = guard.owner_token().to_string();
            assert!(output.out.contains(&owner), "{output:?}");
        }
        "release" => {
            let guard = locks.lock(lockruntime::raw(key)).acquire().await.unwrap();
            let owner = guard.owner_token();
            run(url, format!("release {key} --owner {owner}"), SUCCESS).await;
            assert_eq!(
                locks.snapshot(lockruntime::raw(key)).await.unwrap().held,
                None
            );
        }
        "doctor" => {
            let out = run(url, "doctor --json".to_owned(), SUCCESS).await.out;
            for problem in ["\"bad\"", "timed out", "failed to", "doesn't work"] {
                assert!(!out.contains(problem), "{out}");
            }
        }
        "bench" => drop(run(url, "bench --count 1".to_owned(), SUCCESS).await),
        "interrupted" => {
            interrupt(locks, key).await;
            let output = run(url, format!("ls {key} --interrupted"), SUCCESS).await;
            assert!(output.out.contains(key), "{output:?}");
        }
        "resolve" => {
            interrupt(locks, key).await;
            let ttl = locks.mark_ttl(key).await.unwrap().unwrap();
            // `ls` prints whole seconds, so its time is often this early.
            let listed = SystemTime::now() + ttl - Duration::from_millis(700);
            let time = humantime::format_rfc3339_millis(listed);
            let line = format!("resolve {key} --done=7 --expires {time}");
            run(url, line, SUCCESS).await;
            assert_eq!(store(0).await, 7);
        }
        "busy" => {
            interrupt(locks, key).await;
            let _guard = locks.lock(lockruntime::raw(key)).acquire().await.unwrap();
            let line = format!("resolve {key} --not-done --expires 2027-01-07T14:03:09Z --json");
            let output = run(url, line, NOT_HELD).await;
            assert_eq!(output.json().get("outcome").unwrap(), "busy");
        }
        "replace" => {
            store(1).await;
            run(url, format!("resolve {key} --done=7 --replace"), SUCCESS).await;
            assert_eq!(store(0).await, 7);
        }
        "forget" => {
            store(1).await;
            run(url, format!("forget {key}"), SUCCESS).await;
            assert_eq!(store(0).await, 0);
        }
        _ => panic!("there is no check for {command}"),
    }
}

/// Calls `observe` with the number of each request before it is forwarded, and returns their count.
fn number_requests(
    proxies: &[Proxy],
    observe: impl Fn(usize) + Send + Sync + 'static,
) -> Arc<AtomicUsize> {
    let count = Arc::new(AtomicUsize::new(0));
    let observe = Arc::new(observe);
    for proxy in proxies {
        let count = Arc::clone(&count);
        let observe = Arc::clone(&observe);
        proxy.swallow_requests(move |_| {
            observe(count.fetch_add(1, Ordering::Relaxed));
            false
        });
    }
    count
}

/// The numbers of the command's requests, from its last one backwards.
async fn list_requests(command: &str, (url, proxies): Path, locks: &LockManager) -> Vec<usize> {
    let count = number_requests(&proxies, |_| {});
    check(command, &url, locks).await;
    (0..count.load(Ordering::Relaxed)).rev().collect()
}

async fn check_patience(commands: &[&str], locks: &LockManager, open: impl Fn() -> Path) {
    let (url, proxies) = open();
    for proxy in &proxies {
        proxy.delay(ROUND_TRIP / 2);
    }
    join_all(commands.iter().map(|command| check(command, &url, locks))).await;

    let mut cases = Vec::new();
    for command in commands {
        let requests = list_requests(command, open(), locks).await;
        let step = timing::times(requests.len().div_ceil(3), 1);
        cases.extend(requests.into_iter().step_by(step).map(|it| (command, it)));
    }
    for batch in cases.chunks(8) {
        let checks = batch.iter().map(async |&(command, first)| {
            let (url, proxies) = open();
            let end = OnceLock::new();
            number_requests(&proxies, move |number| {
                if number >= first {
                    let end = end.get_or_init(|| Instant::now() + STALL);
                    // This blocks the proxy's thread, and so all its connections.
                    timing::block(end.saturating_duration_since(Instant::now()));
                }
            });
            check(command, &url, locks).await;
        });
        join_all(checks).await;
    }
}

fn open_redis(port: u16) -> Path {
    let proxy = Proxy::before(&format!("127.0.0.1:{port}"));
    (lock_url("", &proxy.address()), vec![proxy])
}

fn open_postgres(port: u16) -> Path {
    let proxy = Proxy::before(&format!("127.0.0.1:{port}"));
    let url = postgres::url(&proxy.address(), postgres::DATABASE);
    (url, vec![proxy])
}

async fn start_postgres() -> (PostgresServer, LockManager) {
    let server = PostgresServer::start(&["max_connections=200"]);
    let locks = connect(&postgres::url(&server.address(), postgres::DATABASE)).await;
    (server, locks)
}

#[tokio::test]
async fn commands_wait_for_a_slow_or_stalled_redis() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    check_patience(&all_commands(), &locks, || open_redis(server.port())).await;
}

#[tokio::test]
async fn commands_wait_for_slow_or_stalled_sentinels_even_if_one_is_down() {
    let sentinel = Sentinel::start();
    let locks = connect(&sentinel.url_in(ENVIRONMENT)).await;
    let open = || {
        let network = Network::to_sentinel(&sentinel);
        network.proxies.last().unwrap().refuse();
        (network.url(), network.proxies)
    };
    check_patience(&all_commands(), &locks, open).await;
}

#[tokio::test]
async fn commands_wait_for_a_slow_or_stalled_cluster() {
    let cluster = Cluster::with_node_timeout(&Settings::default(), timing::timeout());
    let locks = connect(&cluster.url_in(ENVIRONMENT)).await;
    let open = || {
        let network = Network::to_cluster(&cluster);
        (network.url(), network.proxies)
    };
    check_patience(&all_commands(), &locks, open).await;
}

#[tokio::test]
async fn commands_wait_for_a_slow_or_stalled_quorum() {
    let masters = Masters::start(3);
    masters.connect(&masters.manager()).await;
    let locks = connect(&masters.url()).await;
    let open = || {
        let servers = masters.servers.iter();
        let proxies: Vec<_> = servers.map(|it| Proxy::before(&it.address())).collect();
        let hosts: Vec<_> = proxies.iter().map(Proxy::address).collect();
        (redlock("", &hosts), proxies)
    };
    check_patience(&FOR_LOCKS, &locks, open).await;
}

#[tokio::test]
async fn commands_wait_for_a_slow_or_stalled_postgres() {
    let (server, locks) = start_postgres().await;
    check_patience(&all_commands(), &locks, || open_postgres(server.port())).await;
}

#[tokio::test]
async fn commands_wait_for_a_slow_or_stalled_tls_handshake() {
    let settings = Settings::default().password("secret");
    let server = RedisServer::with(settings.tls(ClientCertificate::Unasked));
    let locks = connect(&server.url()).await;
    let (address, certificates) = server.tls();
    let port = address.rsplit_once(':').unwrap().1.parse().unwrap();
    let slow = Fault::Slow(ROUND_TRIP.as_secs_f64(), DAY.as_secs_f64());
    for (fault, protocol) in [(slow, 2), (slow, 3), (Fault::Stall(STALL.as_secs_f64()), 3)] {
        let link = Link::to(port).await;
        let url = server.url_at(&format!("127.0.0.1:{}", link.port()));
        let url = url.replace("redis://", "rediss://");
        let ca = certificates.file("ca.pem");
        let url = format!("{url}&tls_ca={ca}&protocol={protocol}");
        link.start(fault);
        join_all(all_commands().iter().map(|it| check(it, &url, &locks))).await;
    }
}

/// A repeated `release` would find nothing to release, and a late reply makes a mark seem newer.
#[tokio::test]
async fn a_change_is_reported_correctly_after_a_late_reply_or_a_stalled_connection() {
    let check_at = async |port, open: fn(u16) -> Path, locks: &LockManager| {
        for command in ["release", "resolve"] {
            let requests = list_requests(command, open(port), locks).await;
            for fault in [Fault::Replies, Fault::OldRequests] {
                let checks = requests.iter().take(8).map(async |&first| {
                    let link = Link::to(port).await;
                    let (url, proxies) = open(link.port());
                    number_requests(&proxies, move |number| {
                        if number == first {
                            link.start(fault(STALL.as_secs_f64()));
                        }
                    });
                    check(command, &url, locks).await;
                });
                join_all(checks).await;
            }
        }
    };
    let server = RedisServer::start();
    check_at(server.port(), open_redis, &connect(&server.url()).await).await;
    let (server, locks) = start_postgres().await;
    check_at(server.port(), open_postgres, &locks).await;
}

#[tokio::test]
async fn a_refusal_or_a_lasting_silence_fails_with_its_cause() {
    let server = RedisServer::with(Settings::default().password("secret"));
    let silent = Proxy::before(&server.address());
    silent.black_hole();
    let nobody = Port::claim();
    let cases = [
        (format!("127.0.0.1:{}", nobody.number()), "can't be reached"),
        (format!(":wrong@{}", server.address()), "password"),
        (silent.address(), "isn't responding"),
    ];
    let checks = cases.iter().map(async |(place, cause)| {
        for scheme in ["redis", "redis+cluster"] {
            let url = format!("{scheme}://{place}?app=a&env=b");
            let output = run(&url, "resolve k --done".to_owned(), NO_REPLY).await;
            assert!(output.complaints.contains(cause), "{url}: {output:?}");
        }
    });
    join_all(checks).await;
}
