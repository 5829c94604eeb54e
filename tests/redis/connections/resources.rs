//! How many connections and subscriptions a manager needs.

use std::time::Duration;

use tests::server::{Raw, Settings, manager_builder};
use tests::{RedisServer, tidy, timing};
use tokio::task::JoinSet;

/// The number of connections, subscriptions and channels of a server.
#[derive(Debug, PartialEq)]
struct Clients {
    connections: usize,
    subscribed: usize,
    channels: usize,
}

fn clients(raw: &Raw) -> Clients {
    let list: String = raw.run(&["CLIENT", "LIST"]);
    Clients {
        connections: list.lines().count(),
        subscribed: list.lines().filter(|line| !line.contains(" sub=0")).count(),
        channels: raw.run::<Vec<String>>(&["PUBSUB", "CHANNELS"]).len(),
    }
}

/// In rounds with contention, a third of the calls times out and a third is cancelled. At the end there are as many channels and
/// subscriptions as before, and no more connections than documented.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_calls_leave_no_subscription_or_connection() {
    const CALLERS: usize = 20;
    let server = RedisServer::start();
    let raw = server.raw();
    let managers = [server.manager(), server.manager()];
    for locks in &managers {
        assert!(locks.health().await.unwrap().is_sound());
    }
    // one for each manager, and the test's own; the connections of the health check close a moment later
    let settled = |most: usize| {
        let seen = clients(&raw);
        (3..=most).contains(&seen.connections) && (seen.subscribed, seen.channels) == (2, 2)
    };
    timing::until("the managers are connected", timing::timeout(), || {
        settled(3)
    })
    .await;
    let mut callers = JoinSet::new();
    for caller in 0..CALLERS {
        let locks = managers[caller % 2].clone();
        callers.spawn(async move {
            for round in 0..timing::times(600, 10_000) / CALLERS {
                let lock = locks.lock("boleto:no-leak");
                let body = timing::pass(timing::micros(200));
                match (caller + round) % 10 {
                    0..3 => drop(lock.wait(timing::millis(3)).run(|| body).await),
                    3..6 => {
                        let given_up = timing::millis(u64::try_from(round % 7).unwrap());
                        drop(tokio::time::timeout(given_up, lock.run(|| body)).await);
                    }
                    _ => lock.run(|| body).await.unwrap(),
                }
            }
        });
    }
    timing::soon("all rounds are over", callers.join_all()).await;
    tidy::gone(&server).await;
    // and one for this runtime, which locks often
    let list: String = raw.run(&["CLIENT", "LIST"]);
    timing::until(
        &format!("few are left of {list}"),
        timing::timeout(),
        || settled(3 + managers.len()),
    )
    .await;
    tidy::end(&server, "boleto:no-leak", timing::lease(), 0).await;
}

/// Hundreds of waiters of one process, each with its own key, on a server that accepts few connections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hundreds_of_waiters_share_their_connections() {
    let waiters = timing::times(300, 5_000);
    let server = RedisServer::with(Settings::default().line("maxclients 50"));
    let raw = server.raw();
    let build = || {
        manager_builder(&server.url())
            .lease(timing::long_lease())
            .heartbeat(Duration::from_secs(2))
            .presence_timeout(timing::millis(10_000))
            .claim_timeout(timing::millis(10_000))
            .build()
            .unwrap()
    };
    let (holder, waiter) = (build(), build());
    let mut guards = Vec::new();
    for number in 0..waiters {
        let key = format!("boleto:few-connections-{number}");
        guards.push(holder.lock(lockruntime::raw(&key)).acquire().await.unwrap());
    }
    let mut waiting = JoinSet::new();
    for number in 0..waiters {
        let waiter = waiter.clone();
        waiting.spawn(async move {
            let key = format!("boleto:few-connections-{number}");
            waiter
                .lock(lockruntime::raw(&key))
                .run(async || {})
                .await
                .unwrap();
        });
    }
    timing::until("all of them queue", timing::timeout(), || {
        raw.keys("lib_mutex_queue:*:w").len() == waiters
    })
    .await;
    // one for each manager, one for this runtime, which locks often, and the test's own
    let few = || {
        timing::block_until("there are few connections", timing::timeout(), || {
            let seen = clients(&raw);
            seen.connections <= 5 && seen.subscribed == 2
        });
    };
    few();
    for guard in guards {
        guard.release().await.unwrap();
    }
    timing::soon("all had their turn", waiting.join_all()).await;
    few();
    tidy::end(&server, "boleto:few-connections", timing::lease(), 0).await;
}
