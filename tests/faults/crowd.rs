//! Thousands of tasks that wait for one lock, or watch it.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use lockruntime::backend::memory::MemoryBackend;
use lockruntime::{LockManager, LossReason};
use tests::history::What;
use tests::joined::Joined;
use tests::process::{Api, Holder, Instruction, Setup};
use tests::register::Register;
use tests::server::RedisServer;
use tests::{check, tidy, timing, wire};
use tokio::task::JoinSet;

use super::HOLDER;

/// While 3,000 tasks of a process wait for 30 keys, the server gets a few heartbeats. Then the process gets no processor time for longer than
/// a release may take, and goes on as before.
#[tokio::test]
async fn d08_a_crowd_outlives_a_moment_without_a_processor() {
    const TASKS: u32 = 3_000;
    const KEYS: u32 = 30;
    let (server, register) = (RedisServer::start(), Register::start());
    let raw = server.raw();
    let locks = server.manager_builder().lease(timing::long_lease());
    let locks = locks.build().unwrap();
    let keys: Vec<_> = (0..KEYS).map(|key| format!("boleto:{key}")).collect();
    let mut guards = Vec::new();
    for key in &keys {
        guards.push(locks.lock(key).acquire().await.unwrap());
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
    timing::pass(timing::millis(50)).await;
    crowd.process().stop();
    timing::pass(Duration::from_millis(1_200)).await;
    crowd.process().resume();
    assert_eq!(crowd.paid(), Vec::<String>::new());

    let events = register.events();
    check::assert_exclusive(&events);
    let start = events.first().expect("they ran").at;
    let entered = events.iter().filter(|event| event.what == What::Entered);
    let waits: Vec<_> = entered.map(|event| event.at - start).collect();
    assert_eq!(waits.len(), TASKS as usize);
    let mean = waits.iter().sum::<Duration>() / TASKS;
    let longest = waits.iter().max().expect("they ran");
    assert!(
        *longest <= mean * 3 + timing::moment(),
        "{longest:?}, on average {mean:?}"
    );
    crowd.quit();
    tidy::end(&server, "boleto:d08", timing::lease(), 0).await;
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
async fn d11_tasks_that_watch_one_lock_sleep() {
    const TASKS: usize = 200;
    let server = RedisServer::start();
    let locks = server.manager();
    let polls = Arc::new(AtomicUsize::new(0));
    let guard = locks.lock("boleto:d11").acquire().await.unwrap();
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
    tidy::end(&server, "boleto:d11", timing::lease(), 0).await;
}

/// Five thousand tasks of one process have a lock in memory, one after the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn d12_a_crowd_in_memory_is_served() {
    let joined = Joined::default();
    let builder = joined.watch(LockManager::builder().backend(MemoryBackend::new()));
    let (locks, mut crowd) = (builder.build().unwrap(), JoinSet::new());
    let guard = locks.lock("boleto:d12").acquire().await.unwrap();
    for _ in 0..5_000 {
        let locks = locks.clone();
        crowd.spawn(async move { locks.lock("boleto:d12").run(async {}).await.unwrap() });
    }
    joined.until(5_000).await;
    guard.release().await.unwrap();
    timing::soon("all of them had it", crowd.join_all()).await;
}

/// Each heartbeat removes some of the dead tickets. The living waiter behind them must not wait for a whole interval between these requests
/// while the lock is free.
#[tokio::test(flavor = "multi_thread")]
async fn a_living_waiter_behind_a_dead_crowd_enters_at_once() {
    let redis = RedisServer::start();
    let (raw, queue) = (redis.raw(), wire::queue("k"));
    let locks = redis.manager();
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
    let call = tokio::spawn(async move { locks.lock("k").acquire().await });
    // its first request has removed as many dead tickets as one request may
    timing::until("it waits", timing::timeout(), || {
        raw.run::<u64>(&["ZCARD", &queue]) < 1_000
    })
    .await;
    assert!(
        raw.run::<u64>(&["ZCARD", &queue]) > 900,
        "the crowd is still there"
    );

    holder.release().await.expect("the lock is held");
    let freed = Instant::now();
    let entered = timing::soon("it enters", call).await.expect("no panic");
    let idle = freed.elapsed();
    // one heartbeat interval, and then one request right after the other
    assert!(
        idle < timing::heartbeat() + timing::moment() * 3,
        "nobody held the lock for {idle:?}"
    );
    drop(entered);
}
