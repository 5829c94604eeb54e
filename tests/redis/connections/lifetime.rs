//! How long a manager keeps its connections.

use tests::server::Raw;
use tests::{RedisServer, tidy, timing};
use tokio::task::JoinSet;

/// The ids of the server's connections, without the test's own.
fn connections(raw: &Raw) -> Vec<String> {
    let own = format!("id={}", raw.run::<u64>(&["CLIENT", "ID"]));
    let list: String = raw.run(&["CLIENT", "LIST"]);
    let ids = list.lines().filter_map(|line| line.split(' ').next());
    ids.filter(|id| *id != own).map(str::to_owned).collect()
}

/// Calls succeed, are refused, wait or are cancelled. A single call that the watchdog still knows would keep its thread running.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_manager_closes_its_connections_however_its_calls_ended() {
    let server = RedisServer::start();
    let (locks, raw) = (server.manager(), server.raw());
    let mut calls = JoinSet::new();
    for number in 0..200_u64 {
        let locks = locks.clone();
        calls.spawn(async move {
            let key = format!("boleto:forgotten-{}", number % 20);
            let lock = locks
                .lock(lockruntime::raw(&key))
                .lease(timing::long_lease());
            match number % 4 {
                0 => drop(lock.try_acquire().await),
                1 => drop(lock.wait(timing::millis(2)).acquire().await),
                2 => {
                    let cancelled = lock.run(|| timing::pass(timing::tick()));
                    drop(tokio::time::timeout(timing::millis(number % 8), cancelled).await);
                }
                _ => lock
                    .run(|| timing::pass(timing::micros(100)))
                    .await
                    .unwrap(),
            }
        });
    }
    timing::soon("all calls return", calls.join_all()).await;
    let is_connected = || !connections(&raw).is_empty();
    timing::until("it is connected", timing::timeout(), is_connected).await;
    drop(locks);
    timing::until("its connections end", timing::timeout(), || !is_connected()).await;
    tidy::end(&server, "boleto:forgotten", timing::lease(), 0).await;
}

/// The connection has one subscription, whatever the number of keys and waiters.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_direct_a_manager_has_one_connection() {
    let server = RedisServer::start();
    let raw = server.raw();
    let builder = server.manager_builder().lease(timing::long_lease());
    let builder =
        builder.presence_timeout(timing::timeout().min(std::time::Duration::from_secs(60)));
    let locks = builder.direct(false).build().unwrap();
    let (mut guards, mut waiting) = (Vec::new(), JoinSet::new());
    let turns = async {
        for number in 0..100 {
            let key = format!("boleto:many-{number}");
            guards.push(locks.lock(lockruntime::raw(&key)).acquire().await.unwrap());
            let locks = locks.clone();
            waiting.spawn(async move {
                locks
                    .lock(lockruntime::raw(&key))
                    .run(async || {})
                    .await
                    .unwrap()
            });
        }
    };
    timing::soon("all locks are held", turns).await;
    let has_one = || {
        connections(&raw).len() == 1 && raw.run::<Vec<String>>(&["PUBSUB", "CHANNELS"]).len() == 1
    };
    let all_wait = || raw.keys("lib_mutex_queue:*:w").len() == 100 && has_one();
    timing::until("all wait on one connection", timing::timeout(), all_wait).await;
    for guard in guards {
        guard.release().await.unwrap();
    }
    timing::soon("all had their turn", waiting.join_all()).await;
    // longer than the pause between two attempts to connect
    let is_kept = || {
        let Ok([id]) = <[String; 1]>::try_from(connections(&raw)) else {
            return false;
        };
        let line: String = raw.run(&["CLIENT", "LIST", "ID", id.trim_start_matches("id=")]);
        let age = line.split(' ').find_map(|field| field.strip_prefix("age="));
        age.and_then(|age| age.parse().ok()) >= Some(3_u64)
    };
    timing::until("it keeps one connection", timing::timeout(), is_kept).await;
    tidy::end(&server, "boleto:many", timing::lease(), 0).await;
}
