//! Very many keys.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use lockruntime::backend::memory::MemoryBackend;
use lockruntime::{Event, LockManager};
use rand::RngExt;
use tests::fault::{FaultyBackend, Proxy};
use tests::joined::Joined;
use tests::server::{Raw, Settings};
use tests::{RedisServer, tidy, timing, wire};
use tokio::task::JoinSet;

const CROWD: &str = env!("CARGO_BIN_EXE_crowd");

/// Many keys, 64 at a time, half of them nested. No key waits for another one, each key is deleted with its release, and there is no
/// deadlock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b35_different_keys_share_a_local_lock() {
    let pairs = if timing::is_long() { 33_333 } else { 3_000 };
    let server = RedisServer::with(Settings::default().line("notify-keyspace-events Kz"));
    let manager = server.manager();
    // a call that has to wait joins a queue, which the server reports
    let queued = Queued::follow(&server, "boleto:b35");
    let next = Arc::new(AtomicUsize::new(0));
    let mut tasks = JoinSet::new();
    for _ in 0..64 {
        let (manager, next, raw) = (manager.clone(), Arc::clone(&next), server.raw());
        tasks.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::SeqCst);
                if number >= pairs {
                    return;
                }
                let keys =
                    ["alone", "outer", "inner"].map(|name| format!("boleto:b35-{name}-{number}"));
                let [alone, outer, inner] = &keys;
                let body = || timing::pass(timing::micros(rand::rng().random_range(1_000..20_000)));
                manager.lock(alone).run(body()).await.unwrap();
                let nested = async {
                    manager.lock(inner).run(body()).await.unwrap();
                    assert!(!raw.has(&wire::record(inner)));
                };
                manager.lock(outer).run(nested).await.unwrap();
                for key in [alone, outer] {
                    assert!(!raw.has(&wire::record(key)), "{key} is left");
                }
            }
        });
    }
    let limit = timing::timeout() * 10;
    let ended = tokio::time::timeout(limit, tasks.join_all()).await;
    assert!(ended.is_ok(), "not within {limit:?}: a deadlock");
    assert_eq!(queued.end(), Vec::<String>::new(), "they waited");
    tidy::end(&server, "boleto:b35", timing::lease(), 0).await;
}

/// More calls start at once than this process can send in time. They must not take their own backlog for a server that doesn't reply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn d08_a_crowd_waits_for_its_own_requests() {
    const CALLS: usize = 14_000;
    let server = RedisServer::start();
    let locks = tests::server::manager_builder(&server.url())
        .lease(timing::long_lease())
        .build()
        .unwrap();
    let mut calls = JoinSet::new();
    for call in 0..CALLS {
        let locks = locks.clone();
        calls.spawn(async move {
            let key = format!("boleto:d08-{}", call % 30);
            locks.lock(&key).run(async {}).await
        });
    }
    let done = tokio::time::timeout(timing::timeout() * 3, calls.join_all());
    let done = done.await.expect("they don't hold each other up");
    let failed = done.iter().find_map(|call| call.as_ref().err());
    assert!(failed.is_none(), "{failed:?}");
    let stats: String = server.raw().run(&["INFO", "stats"]);
    let field = "total_connections_received:";
    let connections = stats.lines().find_map(|line| line.strip_prefix(field));
    let connections: u32 = connections.unwrap().trim().parse().unwrap();
    // the manager's, the runtime's, this test's, and the kit's first one
    assert!(connections <= 5, "connected {connections} times");
    drop(locks);
    tidy::end(&server, "boleto:d08", timing::lease(), 0).await;
}

/// The watchdog's thread is paused past the timeout of its requests, as under a CPU quota. Meanwhile the replies wait in its socket.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn d08_a_paused_watchdog_keeps_its_connection() {
    let (server, key) = (RedisServer::start(), "boleto:d08-paused");
    let proxy = Proxy::before(&server.address());
    let builder = LockManager::builder().url(&server.url_at(&proxy.address()));
    let (paused, pauses) = std::sync::mpsc::channel();
    let builder = builder.direct(false).on_event(move |event| {
        if let Event::Waiting {
            rank: 20,
            joined: true,
            ..
        } = event
        {
            // twice the default timeout, and less than the default presence timeout
            std::thread::sleep(Duration::from_millis(800));
            paused.send(std::thread::current()).unwrap();
        }
    });
    let locks = builder.build().unwrap();
    let holder = locks.lock(key).acquire().await.unwrap();
    // so that several requests are always on their way
    proxy.delay(Duration::from_millis(5));
    let mut calls = JoinSet::new();
    for _ in 0..50 {
        let locks = locks.clone();
        calls.spawn(async move { locks.lock(key).run(async {}).await.unwrap() });
        timing::pass(Duration::from_millis(1)).await;
    }
    let raw = server.raw();
    let waiting = || raw.run::<usize>(&["ZCARD", &wire::queue(key)]) == 50;
    timing::until("all wait", timing::timeout(), waiting).await;
    drop(holder);
    timing::soon("all had the lock", calls.join_all()).await;
    let thread = pauses.try_recv().expect("there was a pause");
    assert_eq!(thread.name(), Some("lockruntime"));
    assert_eq!(raw.calls("subscribe"), 1, "the connection was replaced");
    tidy::end(&server, key, timing::lease(), 0).await;
}

/// Calls begin to wait for many keys, each at another time. Their heartbeats share a few requests, and keep all of them in their queues.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn d08_heartbeats_of_many_keys_share_requests() {
    const KEYS: u32 = 300;
    let (_, heartbeat, presence) = timing::DEFAULTS;
    let server = RedisServer::start();
    let (raw, locks) = (server.raw(), LockManager::from_url(&server.url()).unwrap());
    let key = |number| format!("boleto:d08-many-{number}");
    let lock = |number, reads| {
        let (locks, key) = (locks.clone(), key(number));
        async move {
            let lock = locks.lock(&key).lease(timing::long_lease() * 10);
            let lock = if reads { lock.read() } else { lock };
            lock.acquire().await.unwrap()
        }
    };
    let (mut holders, mut waiters) = (Vec::new(), JoinSet::new());
    for number in 0..KEYS {
        // a writer behind a reader, a reader behind a writer, or two writers
        holders.push(lock(number, number % 3 == 0).await);
        waiters.spawn(lock(number, number % 3 == 1));
        timing::pass(heartbeat / KEYS).await;
    }
    let queue = |number| {
        raw.run::<Vec<String>>(&[
            "ZRANGE",
            &wire::queue(&key(number)),
            "0",
            "-1",
            "WITHSCORES",
        ])
    };
    let queues = || (0..KEYS).map(queue).collect::<Vec<_>>();
    let all_wait = || !queues().iter().any(Vec::is_empty);
    timing::until("all wait", timing::timeout(), all_wait).await;

    let scripts = || raw.calls("evalsha") + raw.calls("eval");
    let (places, start, before) = (queues(), Instant::now(), scripts());
    // without heartbeats, a queue expires after twice the presence timeout
    timing::pass(presence * 2 + heartbeat).await;
    let each = (scripts() - before) as f64 / start.elapsed().div_duration_f64(heartbeat);
    assert!(each < 40.0, "{each} requests in each interval");
    assert_eq!(queues(), places);
    assert!(waiters.try_join_next().is_none());
    drop(holders);
    drop(timing::soon("all get their locks", waiters.join_all()).await);
    tidy::end(&server, "boleto:d08-many", timing::timeout(), 0).await;
}

/// A waiter whose handoff message was lost needs another request to find its lock. That request must not wait behind those of new calls.
#[tokio::test]
async fn d08_a_waiter_with_a_lock_goes_before_new_calls() {
    goes_before_new_calls(|_| {}).await;
}

/// The same for a waiter that doesn't know that it is in the queue.
#[tokio::test]
async fn d08_a_waiter_without_a_reply_goes_before_new_calls() {
    goes_before_new_calls(FaultyBackend::lose_next_reply).await;
}

async fn goes_before_new_calls(fault: fn(&FaultyBackend<MemoryBackend>)) {
    let store = MemoryBackend::new();
    let congested = FaultyBackend::around(store.clone()).congested_by("crowd");
    fault(&congested);
    let locks = LockManager::builder().backend(congested).build().unwrap();
    let other = LockManager::builder().backend(store).build().unwrap();
    let holder = other.lock("boleto:1").acquire().await.unwrap();
    let mut waiter = Box::pin(locks.lock("boleto:1").acquire());
    assert!(waiter.as_mut().now_or_never().is_none());
    // over the waiter's own manager, so it comes after the waiter's request
    assert_eq!(locks.snapshot("boleto:1").await.unwrap().waiting.len(), 1);

    let mut crowd: Vec<_> = (0..1_000)
        .map(|_| Box::pin(locks.lock("crowd").acquire()))
        .collect();
    assert!(crowd.iter_mut().all(|call| call.now_or_never().is_none()));
    holder.release().await.unwrap();
    let found = tokio::time::timeout(timing::timeout(), waiter).await;
    drop(found.expect("its request waits behind the crowd").unwrap());
}

/// Hundreds of calls of three processes wait for a result. Each process fetches it a few times at most, and passes it to all its calls.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_is_fetched_once_for_all() {
    const CALLS: usize = 100;
    let key = "boleto:result";
    let (server, joined) = (RedisServer::start(), Joined::default());
    let managers = [(); 3].map(|()| {
        joined
            .watch(server.manager_builder())
            .heartbeat(timing::timeout() / 8)
            .build()
            .unwrap()
    });
    let first = managers[0].lock(key).acquire().await.unwrap();
    let mut calls = JoinSet::new();
    for call in 0..3 * CALLS {
        let locks = managers[call % 3].clone();
        calls.spawn(async move {
            let day = timing::lease() * 1_000;
            let once = locks
                .lock(key)
                .lease(timing::long_lease())
                .once(day)
                .run(async { Ok::<_, String>(7) });
            once.await.unwrap().unwrap()
        });
    }
    joined.until(3 * CALLS).await;
    let monitor = server.monitor();
    let start = monitor.mark();
    first.release().await.unwrap();
    let done = timing::soon("all have the result", calls.join_all()).await;
    assert_eq!(done.iter().filter(|done| !done.replayed).count(), 1);
    assert!(done.iter().all(|done| done.value == 7));
    let fetched = |seen: &&tests::server::Seen| {
        seen.name() == "get" && seen.has(&format!("{}:d", wire::queue(key)))
    };
    let fetched = monitor.since(start).iter().filter(fetched).count();
    assert!((1..=6).contains(&fetched), "fetched {fetched} times");
    managers[0].forget_result(key).await.unwrap();
    tidy::end(&server, key, timing::lease(), 0).await;
}

/// Records which queues are joined.
struct Queued {
    raw: Raw,
    end: String,
    follower: JoinHandle<Vec<String>>,
}

impl Queued {
    fn follow(server: &RedisServer, key: &str) -> Self {
        let client = redis::Client::open(format!("redis://{}", server.address())).unwrap();
        let mut connection = client.get_connection().unwrap();
        let (pattern, end) = (
            format!("__keyspace@0__:*{key}*"),
            format!("__keyspace@0__:{key}:end"),
        );
        let (ready, listens) = std::sync::mpsc::channel();
        let follower = std::thread::spawn({
            let end = end.clone();
            move || {
                let mut events = connection.as_pubsub();
                events.psubscribe(pattern).unwrap();
                ready.send(()).unwrap();
                let mut joined = Vec::new();
                loop {
                    let event = events.get_message().unwrap();
                    if event.get_channel_name() == end {
                        return joined;
                    }
                    if event.get_payload::<String>().unwrap() == "zadd" {
                        joined.push(event.get_channel_name().to_owned());
                    }
                }
            }
        });
        listens.recv().unwrap();
        let raw = server.raw();
        Self { raw, end, follower }
    }

    fn end(self) -> Vec<String> {
        self.raw.run::<()>(&["PUBLISH", &self.end, "end"]);
        self.follower.join().unwrap()
    }
}

/// Keys that are used once leave nothing in the process. At the end, its memory is the same as after a quarter of the keys.
#[tokio::test]
async fn b95_memory_per_key() {
    let keys = if timing::is_long() { 1_000_000 } else { 20_000 };
    let server = RedisServer::start();
    let mut command = Command::new(CROWD);
    command.args([&server.url(), &format!("redis://{}", server.address())]);
    command.arg(keys.to_string());
    let output = tokio::task::spawn_blocking(move || command.output().unwrap());
    let output = output.await.unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let [before, after] = ["before", "after"].map(|name| report[name].as_u64().unwrap());
    assert!(
        after <= before + before / 20,
        "{before} KiB after a quarter of {keys} keys, {after} KiB after all"
    );
    // only the counters are left; they expire after an hour
    assert!(tidy::left_behind(&server.raw()).is_empty());
    tidy::end(&server, "boleto:b95", timing::lease(), 0).await;
}
