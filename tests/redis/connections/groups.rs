//! Requests that wait on a runtime's connection go to the server in one call. Each keeps its own outcome.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join_all;
use lockruntime::{BackendErrorKind, Event, LockError, LockGuard, LockManager};
use tests::fault::{Proxy, Rewriter};
use tests::server::{ClientCertificate, Seen, Settings, manager_builder};
use tests::wire::{self, Verb};
use tests::{RedisServer, timing};

/// A manager whose next calls use the connection of this runtime.
struct Crowd {
    locks: LockManager,
    is_direct: Arc<AtomicBool>,
}

impl Crowd {
    fn new(url: &str) -> Self {
        let is_direct = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&is_direct);
        let builder = manager_builder(url).lease(timing::long_lease());
        let builder = builder.wait(timing::timeout()).on_event(move |event| {
            if let Event::Released { .. } = event {
                let is_watchdog = std::thread::current().name() == Some("lockruntime");
                seen.store(!is_watchdog, Ordering::Relaxed);
            }
        });
        let locks = builder.build().unwrap();
        Self { locks, is_direct }
    }

    /// Starts a call for each key at once. Two other calls go first, so that these form a group.
    async fn together<T>(&self, keys: &[&str], call: impl AsyncFn(&str) -> T) -> Vec<T> {
        let warm = async {
            self.is_direct.store(false, Ordering::Relaxed);
            while !self.is_direct.load(Ordering::Relaxed) {
                self.locks.lock("warm").run(async || {}).await.unwrap();
            }
        };
        timing::soon("the runtime has a connection", warm).await;
        let first =
            ["first", "second"].map(|key| self.locks.lock(lockruntime::raw(key)).run(async || {}));
        let (_, outcomes) =
            tokio::join!(biased; join_all(first), join_all(keys.iter().map(|key| call(key))));
        outcomes
    }

    async fn acquire(&self, keys: &[&str]) -> Vec<LockGuard> {
        let acquire = async |key: &str| {
            self.locks
                .lock(lockruntime::raw(key))
                .acquire()
                .await
                .unwrap()
        };
        self.together(keys, acquire).await
    }

    /// Takes and releases free locks, and checks what the server has meanwhile.
    async fn round(&self, server: &RedisServer) {
        let (raw, guards) = (server.raw(), self.acquire(&KEYS).await);
        for (key, guard) in KEYS.iter().zip(&guards) {
            let stored = wire::owner_of(&raw.run::<String>(&["GET", &wire::record(key)]));
            assert_eq!(
                stored,
                (guard.owner_token().to_string(), guard.fencing_token().get())
            );
        }
        drop(join_all(guards.into_iter().map(LockGuard::release)).await);
        let are_free = || KEYS.iter().all(|key| !raw.has(&wire::record(key)));
        timing::until("all are free", timing::timeout(), are_free).await;
    }

    /// Makes rounds until `is_done`. After a stall of the machine, a round goes through the watchdog's thread, without a group.
    async fn until(&self, server: &RedisServer, mut is_done: impl FnMut() -> bool) {
        let rounds = async {
            while !is_done() {
                self.round(server).await;
            }
        };
        timing::soon("a group is sent", rounds).await;
    }

    /// Makes rounds until the server has executed a group.
    async fn until_grouped(&self, server: &RedisServer) {
        let monitor = server.monitor();
        let mark = monitor.mark();
        self.until(server, || {
            wire::executed(&monitor.since(mark), Verb::Group) > 0
        })
        .await;
    }
}

const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

#[tokio::test]
async fn waiting_requests_are_one_call_over_tcp_tls_and_a_unix_socket() {
    let server = RedisServer::with(Settings::default().tls(ClientCertificate::Unasked));
    let (address, certificates) = server.tls();
    let query = format!("app={}&env={}", wire::APP, wire::ENVIRONMENT);
    for url in [
        server.url(),
        format!(
            "rediss://{address}?{query}&tls_ca={}",
            certificates.file("ca.pem")
        ),
        format!("redis+unix://{}?{query}", server.socket()),
    ] {
        Crowd::new(&url).until_grouped(&server).await;
    }
}

#[tokio::test]
async fn each_request_of_a_group_has_its_own_outcome() {
    let server = RedisServer::start();
    let (crowd, other, raw) = (
        Crowd::new(&server.url()),
        Crowd::new(&server.url()),
        server.raw(),
    );
    let _held = other.locks.lock("busy").acquire().await.unwrap();
    raw.run::<()>(&["LPUSH", &format!("{}:n", wire::queue("foreign")), "theirs"]);
    raw.run::<()>(&[
        "SET",
        &format!("{}:n", wire::queue("ahead")),
        "4000000000000000",
    ]);
    let call = async |key: &str| crowd.locks.lock(lockruntime::raw(key)).try_acquire().await;
    // without a busy lock, the group only finds out on its way that a request isn't the usual one
    for (keys, expected) in [
        (
            &["a", "twice", "twice", "b"][..],
            &["held", "held", "busy", "held"][..],
        ),
        (&["c", "foreign", "d"], &["held", "foreign", "held"]),
        (&["e", "ahead", "f"], &["held", "ahead", "held"]),
        (&["g", "busy", "h"], &["held", "busy", "held"]),
    ] {
        let outcomes = crowd.together(keys, call).await;
        let mut words: Vec<_> = outcomes
            .iter()
            .map(|outcome| match outcome {
                Ok(guard) if guard.fencing_token().get() > 4_000_000_000_000_000 => "ahead",
                Ok(_) => "held",
                Err(LockError::Busy { .. }) => "busy",
                Err(LockError::Backend { source, .. })
                    if source.kind() == BackendErrorKind::Foreign =>
                {
                    "foreign"
                }
                Err(error) => panic!("{error}"),
            })
            .collect();
        // either call for the same key may be the first
        if let ["held", second @ "busy", third @ "held", _] = &mut words[..] {
            std::mem::swap(second, third);
        }
        assert_eq!(words, expected);
    }
}

#[tokio::test]
async fn calls_of_a_group_for_one_key_take_turns_with_growing_tokens() {
    let server = RedisServer::start();
    let (crowd, turns) = (Crowd::new(&server.url()), std::sync::Mutex::new(Vec::new()));
    let turn = async || {
        let token = lockruntime::current().unwrap().fencing_token();
        turns.lock().unwrap().push(token);
        tokio::task::yield_now().await;
        assert_eq!(turns.lock().unwrap().last(), Some(&token), "two at once");
    };
    let call = async |key: &str| {
        crowd
            .locks
            .lock(lockruntime::raw(key))
            .run(&turn)
            .await
            .unwrap()
    };
    crowd.together(&["one"; 40], call).await;
    let turns = turns.into_inner().unwrap();
    assert!(
        turns.len() == 40 && turns.is_sorted_by(|a, b| a < b),
        "{turns:?}"
    );
}

#[tokio::test]
async fn groups_go_on_after_the_server_has_lost_its_scripts() {
    let server = RedisServer::start();
    let crowd = Crowd::new(&server.url());
    crowd.until_grouped(&server).await;
    server.raw().run::<()>(&["SCRIPT", "FLUSH"]);
    crowd.until_grouped(&server).await;
}

#[tokio::test]
async fn a_release_in_a_group_that_the_server_refuses_still_reports_a_lost_lock() {
    let server = RedisServer::start();
    let (crowd, raw) = (Crowd::new(&server.url()), server.raw());
    crowd.until_grouped(&server).await;
    let guards = crowd.acquire(&KEYS).await;
    raw.run::<()>(&["DEL", &wire::record("f")]);
    raw.run::<()>(&["SCRIPT", "FLUSH"]);
    let mut outcomes = join_all(guards.into_iter().map(LockGuard::release)).await;
    assert!(outcomes.pop().unwrap().unwrap_err().is_lost());
}

#[tokio::test]
async fn a_lost_group_or_a_lost_reply_costs_no_call_its_lock() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let crowd = Crowd::new(&server.url_at(&proxy.address()));
    let is_group = |request: &tests::fault::Request| Verb::of(request) == Some(Verb::Group);
    let trap = proxy.swallow_request(is_group, None);
    crowd.until(&server, || trap.is_sprung()).await;
    let trap = proxy.swallow_reply(is_group, None);
    crowd.until(&server, || trap.is_sprung()).await;
}

#[tokio::test]
async fn a_service_that_refuses_the_keys_of_two_locks_gets_single_requests() {
    let server = super::one_shard(Settings::default());
    let crowd = Crowd::new(&server.url());
    let refusals = || {
        let errors: String = server.raw().run(&["INFO", "errorstats"]);
        errors
            .lines()
            .find(|line| line.contains("CROSSSLOT"))
            .map(str::to_owned)
    };
    crowd.until(&server, || refusals().is_some()).await;
    let refused = refusals();
    crowd.round(&server).await;
    assert_eq!(refusals(), refused);
}

/// Like Dragonfly.
#[tokio::test]
async fn a_server_that_refuses_unnamed_keys_gets_all_five() {
    let server = RedisServer::start();
    let proxy = Rewriter::before(
        &server.address(),
        &[("'EXISTS', ARGV[1]", "'REFUSE', ARGV[1]")],
    );
    let monitor = server.monitor();
    let mark = monitor.mark();
    Crowd::new(&server.url_at(&proxy.address()))
        .round(&server)
        .await;
    let seen = monitor.since(mark);
    let is_lock = |seen: &&Seen| {
        matches!(
            Verb::of_seen(seen),
            Some(Verb::Acquire | Verb::Release | Verb::Group)
        )
    };
    let keys: Vec<_> = seen
        .iter()
        .filter(is_lock)
        .map(|seen| &seen.words[2])
        .collect();
    assert!(
        keys.len() > 2 * KEYS.len() && keys.iter().all(|keys| *keys == "5"),
        "{keys:?}"
    );
}

#[tokio::test]
async fn a_counter_lasts_as_long_as_the_url_says() {
    let server = RedisServer::start();
    let crowd = Crowd::new(&format!("{}&counter_life=10m", server.url()));
    crowd.round(&server).await;
    crowd
        .locks
        .lock("shared")
        .read()
        .run(async || {})
        .await
        .unwrap();
    for key in ["warm", "f", "shared"] {
        let left = server
            .raw()
            .left(&format!("{}:n", wire::queue(key)))
            .unwrap();
        assert!((120..=600).contains(&left.as_secs()), "{key}: {left:?}");
    }
}
