//! Thousands of tasks or keys in one process.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::join_all;
use lockruntime::backend::memory::MemoryBackend;
use lockruntime::testing::TestLocks;
use lockruntime::{BackendErrorKind, Event, LockError, LockManager, LossReason};
use rand::RngExt;
use tests::calls::patient;
use tests::fault::{FaultyBackend, Proxy};
use tests::history::What;
use tests::joined::Joined;
use tests::process::{Api, Holder, Instruction, Setup};
use tests::register::Register;
use tests::server::{Raw, Seen, Settings};
use tests::{RedisServer, check, tidy, timing, wire};
use tokio::task::JoinSet;
use tokio::task::coop::unconstrained;

use super::HOLDER;

/// While 1,200 tasks of a process wait for 30 keys, the server gets a few heartbeats. Then the process gets no processor time for longer than
/// a release may take, and goes on as before.
#[tokio::test]
async fn a_crowd_outlives_a_moment_without_a_processor() {
    const TASKS: u32 = 1_200;
    const KEYS: u32 = 30;
    let (server, register) = (RedisServer::start(), Register::start());
    let raw = server.raw();
    let locks = server.manager_builder().lease(timing::long_lease());
    let locks = locks.build().unwrap();
    let keys: Vec<_> = (0..KEYS).map(|key| format!("boleto:{key}")).collect();
    let mut guards = Vec::new();
    for key in &keys {
        guards.push(locks.lock(lockruntime::raw(key)).acquire().await.unwrap());
    }
    let setup = Setup::new(&server, &register).with_defaults();
    let mut crowd = Holder::start(HOLDER, &setup);
    crowd.send(&Instruction::Pay {
        tasks: TASKS.into(),
        payments: 1,
        boletos: KEYS.into(),
        api: Api::Queue,
    });
    let waiting = |key: &String| raw.run::<u32>(&["ZCARD", &wire::queue(key)]);
    timing::until("all of them queue", timing::timeout(), || {
        keys.iter().map(waiting).sum::<u32>() == TASKS
    })
    .await;

    let waited: HashMap<_, _> = keys.iter().map(|key| (key, waiting(key))).collect();

    let scripts = || raw.calls("evalsha") + raw.calls("eval");
    let before = scripts();
    timing::pass(timing::DEFAULTS.1 * 2).await;
    let scripts = scripts() - before;
    assert!(
        scripts < u64::from(TASKS) / 10,
        "{scripts} scripts in two heartbeats"
    );

    for guard in guards {
        guard.release().await.unwrap();
    }
    timing::until("each key has had its first call", timing::timeout(), || {
        keys.iter().all(|key| waiting(key) + 2 <= waited[key])
    })
    .await;
    crowd.process().stop();
    timing::pass(Duration::from_millis(1_200)).await;
    crowd.process().resume();
    assert_eq!(crowd.paid(), Vec::<String>::new());

    let events = register.events();
    check::assert_exclusive(&events);
    let entered = events.iter().filter(|event| event.what == What::Entered);
    assert_eq!(entered.count(), TASKS as usize);
    crowd.quit();
    tidy::end(&server, &keys[0], timing::lease(), 0).await;
}

/// Polls a future, and counts how often.
async fn counted<F: Future>(polls: Arc<AtomicUsize>, future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| {
        polls.fetch_add(1, Ordering::Relaxed);
        future.as_mut().poll(context)
    })
    .await
}

/// However many tasks wait for the loss of one lock, or for their turn under it, none of them is polled without need.
#[tokio::test]
async fn tasks_that_watch_one_lock_sleep() {
    const TASKS: usize = 200;
    let server = RedisServer::start();
    let locks = server.manager();
    let polls = Arc::new(AtomicUsize::new(0));
    let guard = locks.lock("boleto:watched").acquire().await.unwrap();
    let mut watching = JoinSet::new();
    for _ in 0..TASKS {
        let (lock, polls) = (guard.held_lock(), Arc::clone(&polls));
        watching.spawn(async move { counted(polls, lock.lost()).await });
    }
    // it is renewed several times
    timing::pass(timing::lease()).await;
    let polled = polls.load(Ordering::Relaxed);
    assert!((TASKS..=TASKS * 10).contains(&polled), "{polled} polls");
    guard.release().await.unwrap();
    let reasons = timing::soon("all of them learn of its end", watching.join_all()).await;
    assert_eq!(reasons, [LossReason::Released; TASKS]);
    tidy::end(&server, "boleto:watched", timing::lease(), 0).await;
}

/// Thousands of tasks of one process have a lock in memory, one after the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crowd_in_memory_is_served() {
    let joined = Joined::default();
    let builder = joined.watch(LockManager::builder().backend(MemoryBackend::new()));
    let (locks, mut crowd) = (builder.build().unwrap(), JoinSet::new());
    let guard = locks.lock("boleto:in-memory").acquire().await.unwrap();
    let tasks = timing::times(2_000, 5_000);
    for _ in 0..tasks {
        let locks = locks.clone();
        crowd.spawn(async move {
            locks
                .lock("boleto:in-memory")
                .run(async || {})
                .await
                .unwrap()
        });
    }
    joined.until(tasks).await;
    guard.release().await.unwrap();
    timing::soon("all of them had it", crowd.join_all()).await;
}

/// Each heartbeat removes some of the dead tickets. The living waiter behind them must not wait for a whole interval between these requests
/// while the lock is free.
#[tokio::test(flavor = "multi_thread")]
async fn a_living_waiter_behind_a_dead_crowd_enters_at_once() {
    let redis = RedisServer::start();
    let (raw, queue) = (redis.raw(), wire::queue("k"));
    // a heartbeat for each batch of dead tickets would take longer than the test waits
    let locks = patient(redis.manager_builder())
        .heartbeat(timing::timeout() / 12)
        .build()
        .unwrap();
    let holder = locks.lock("k").acquire().await.expect("the lock is free");
    // tickets of a process without presence are dead
    for ten in 0..100 {
        let names: Vec<_> = (0..10)
            .map(|n| format!("host:0:1:{ten:030x}{n:02x}"))
            .collect();
        let mut command = vec!["ZADD", &queue];
        names
            .iter()
            .for_each(|name| command.extend(["1", name.as_str()]));
        raw.run::<u64>(&command);
    }
    raw.run::<u64>(&["PEXPIRE", &queue, "60000"]);
    let monitor = redis.monitor();
    let start = monitor.mark();
    let call = tokio::spawn(async move { locks.lock("k").acquire().await });
    timing::until("it waits", timing::timeout(), || {
        raw.run::<u64>(&["ZCARD", &queue]) < 1_000
    })
    .await;
    // its first request has removed as many dead tickets as one request may; later ones may have removed more by now
    let removes = |seen: &Seen| seen.name() == "zrem" && seen.has(&queue);
    let removed: usize = (monitor.since(start).into_iter())
        .skip_while(|seen| !removes(seen))
        .take_while(|seen| seen.by_script)
        .filter(removes)
        .map(|seen| seen.words.len() - 2)
        .sum();
    assert!((1..100).contains(&removed), "it removed {removed}");

    holder.release().await.expect("the lock is held");
    let entered = timing::soon("it enters", call).await.expect("no panic");
    drop(entered);
}

/// Many keys, 64 at a time, half of them nested. No key waits for another one, each key is deleted with its release, and there is no
/// deadlock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_key_waits_for_another_key() {
    let pairs = timing::times(300, 33_333);
    let server = RedisServer::with(Settings::default().line("notify-keyspace-events Kz"));
    let manager = patient(server.manager_builder()).build().unwrap();
    // a call that has to wait joins a queue, which the server reports
    let queued = Queued::follow(&server, "boleto:unrelated-keys");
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
                let keys = ["alone", "outer", "inner"]
                    .map(|name| format!("boleto:unrelated-keys-{name}-{number}"));
                let [alone, outer, inner] = &keys;
                let body = || timing::pass(timing::micros(rand::rng().random_range(1_000..20_000)));
                manager
                    .lock(lockruntime::raw(alone))
                    .run(&body)
                    .await
                    .unwrap();
                let nested = async || {
                    manager
                        .lock(lockruntime::raw(inner))
                        .run(&body)
                        .await
                        .unwrap();
                    assert!(!raw.has(&wire::record(inner)));
                };
                manager
                    .lock(lockruntime::raw(outer))
                    .run(nested)
                    .await
                    .unwrap();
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
    tidy::end(&server, "boleto:unrelated-keys", timing::lease(), 0).await;
}

/// More calls start at once than this process can send in time. They must not take their own backlog for a server that doesn't reply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crowd_waits_for_its_own_requests() {
    let server = RedisServer::start();
    let locks = tests::server::manager_builder(&server.url())
        .lease(timing::long_lease())
        .build()
        .unwrap();
    let mut calls = JoinSet::new();
    for call in 0..timing::times(5_000, 14_000) {
        let locks = locks.clone();
        calls.spawn(async move {
            let key = format!("boleto:own-backlog-{}", call % 30);
            locks.lock(lockruntime::raw(&key)).run(async || {}).await
        });
    }
    let done = tokio::time::timeout(timing::timeout() * 3, calls.join_all());
    let done = done.await.expect("they don't hold each other up");
    let failed = done.iter().find_map(|call| call.as_ref().err());
    assert!(failed.is_none(), "{failed:?}");

    drop(locks);
    tidy::end(&server, "boleto:own-backlog", timing::lease(), 0).await;
}

/// The watchdog's thread is paused past the timeout of its requests, as under a CPU quota. Meanwhile the replies wait in its socket.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_watchdog_keeps_its_connection() {
    let (server, key) = (RedisServer::start(), "boleto:in-a-crowd-paused");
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
        calls.spawn(async move { locks.lock(key).run(async || {}).await.unwrap() });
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
async fn heartbeats_of_many_keys_share_requests() {
    const KEYS: u32 = 150;
    let (heartbeat, presence) = (timing::millis(250), timing::millis(1_000));
    let server = RedisServer::start();
    let builder = patient(server.manager_builder()).heartbeat(heartbeat);
    let (raw, locks) = (
        server.raw(),
        builder.presence_timeout(presence).build().unwrap(),
    );
    let key = |number| format!("boleto:in-a-crowd-many-{number}");
    let lock = |number, reads| {
        let (locks, key) = (locks.clone(), key(number));
        async move {
            let lock = locks
                .lock(lockruntime::raw(&key))
                .lease(timing::long_lease() * 10);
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
    tidy::end(&server, "boleto:in-a-crowd-many", timing::timeout(), 0).await;
}

/// A waiter whose handoff message was lost needs another request to find its lock. That request must not wait behind those of new calls.
#[tokio::test]
async fn a_waiter_with_a_lock_goes_before_new_calls() {
    goes_before_new_calls(|_| {}).await;
}

/// The same for a waiter that doesn't know that it is in the queue.
#[tokio::test]
async fn a_waiter_without_a_reply_goes_before_new_calls() {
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
                .on_interrupted(lockruntime::OnInterrupted::Run)
                .run(async || Ok::<_, String>(7));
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
    assert_eq!(
        managers[0].forget_result(key).await.unwrap(),
        lockruntime::Forgotten::Deleted
    );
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

/// The retries of all calls take longer than their pauses, so the watchdog always has work. The
/// backend only recovers through a task and a timer of the watchdog's runtime.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watchdog_runs_its_timers_while_all_calls_fail_at_once() {
    const CALLS: usize = 1_000;
    static REFUSALS: AtomicUsize = AtomicUsize::new(0);
    static HAS_RECOVERED: AtomicBool = AtomicBool::new(false);
    let backend = FaultyBackend::around(MemoryBackend::new()).refusing_while(|| {
        if HAS_RECOVERED.load(Ordering::Relaxed) {
            return false;
        }
        if REFUSALS.fetch_add(1, Ordering::Relaxed) == 2 * CALLS {
            tokio::spawn(async {
                timing::pass(timing::tick()).await;
                HAS_RECOVERED.store(true, Ordering::Relaxed);
            });
        }
        timing::block(Duration::from_millis(1));
        true
    });
    let locks = patient(LockManager::builder().backend(backend));
    let locks = locks.heartbeat(Duration::from_millis(20)).build().unwrap();
    let mut calls = JoinSet::new();
    for call in 0..CALLS {
        let locks = locks.clone();
        calls.spawn(async move {
            locks
                .lock(lockruntime::raw(format!("boleto:{call}")))
                .run(async || {})
                .await
        });
    }
    let outcomes = timing::soon("the backend recovers", calls.join_all()).await;
    assert!(outcomes.iter().all(Result::is_ok));
}

/// Every request takes 100 ms, so the crowd needs several seconds, while a single attempt has one.
#[tokio::test(start_paused = true)]
async fn a_crowd_for_one_key_keeps_its_order_and_fails_no_call_for_another() {
    let process = TestLocks::new();
    process.slow_down(Duration::from_millis(100));
    let locks = process.manager();
    let crowd = (0..3_000).map(|_| locks.lock("doc").read().acquire());
    let mut crowd = pin!(unconstrained(join_all(crowd)));
    assert!((&mut crowd).now_or_never().is_none());
    let other = async || {
        let guard = locks.lock("other").try_acquire().await.unwrap();
        guard.release().await.unwrap();
    };
    let (guards, ()) = tokio::join!(crowd, other());
    let guards: Vec<_> = guards.into_iter().map(Result::unwrap).collect();
    // The delay reorders the 128 requests that are under way together, but no others.
    let mut pairs = guards.iter().zip(guards.iter().skip(2 * 128));
    assert!(pairs.all(|(early, late)| early.fencing_token() < late.fencing_token()));
    drop(guards);
    other().await;
}

/// The order of the calls would give each other caller one turn during the crowd.
#[tokio::test(start_paused = true)]
async fn other_callers_pass_a_crowd_only_a_few_times() {
    const OTHERS: usize = 500;
    let process = TestLocks::new();
    process.slow_down(Duration::from_millis(10));
    let locks = process.manager();
    let turns = Arc::new(AtomicUsize::new(0));
    let mut others = JoinSet::new();
    for other in 0..OTHERS {
        let locks = locks.clone();
        let turns = Arc::clone(&turns);
        others.spawn(async move {
            let key = format!("other:{other}");
            while locks
                .lock(lockruntime::raw(&key))
                .run(async || {})
                .await
                .is_ok()
            {
                turns.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    timing::pass(Duration::from_millis(100)).await;
    turns.store(0, Ordering::Relaxed);
    let crowd = (0..2_000).map(|_| locks.lock("doc").read().acquire());
    let guards = unconstrained(join_all(crowd)).await;
    assert!(guards.iter().all(Result::is_ok));
    assert!(others.try_join_next().is_none(), "another call has failed");
    let turns = turns.load(Ordering::Relaxed) / OTHERS;
    assert!(turns <= 3, "each other caller has passed it {turns} times");
}

#[tokio::test(start_paused = true)]
async fn a_call_that_times_out_says_whether_its_request_was_sent() {
    let backend = FaultyBackend::around(MemoryBackend::new()).congested_by("crowd");
    let process = TestLocks::with(|builder| builder.backend(backend)).unwrap();
    let locks = process.manager();
    let crowd = (0..200).map(|_| locks.lock("crowd").try_acquire());
    let outcomes = unconstrained(join_all(crowd)).await;
    let messages = outcomes.into_iter().map(|outcome| match outcome {
        Err(LockError::Backend { source, .. }) => {
            assert_eq!(source.kind(), BackendErrorKind::Timeout);
            source.to_string()
        }
        other => panic!("{other:?}"),
    });
    let messages: Vec<_> = messages.collect();
    // A window has 128 permits.
    let (sent, unsent) = messages.split_at(128);
    assert!(sent.iter().all(|it| it.contains("waiting for a reply")));
    let is_unsent = |message: &String| message.contains("before its request was sent");
    assert!(unsent.iter().all(is_unsent), "{unsent:?}");
}
