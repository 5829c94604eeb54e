//! The server's wall clock is set while locks are held and waited for.
//!
//! Inside a script, Redis 6.2 and 7.0 expire keys by the time at which the script began, but `TIME` and `PX` read the clock. So a key that a
//! script writes after the clock went back can count as expired when that script reads it. [`at_each_moment`] tries each such moment.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use lockruntime::{FencingToken, LockError, LockGuard, LockManager, LossReason};
use tests::calls::{connect, patient};
use tests::masters::Masters;
use tests::server::{Jump, RedisServer, Seen, Settings, manager_builder};
use tests::wire::Verb;
use tests::{tidy, timing, wire};
use tokio::task::{JoinHandle, JoinSet};

const KEY: &str = "boleto:clock-set";

async fn until_waiting(locks: &LockManager, count: usize) {
    let start = Instant::now();
    while locks.snapshot(KEY).await.unwrap().waiting.len() != count {
        assert!(start.elapsed() < timing::timeout());
        timing::pass(timing::tick()).await;
    }
}

/// Starts five callers that wait, and return their tokens.
fn five(locks: &LockManager) -> JoinSet<FencingToken> {
    let mut calls = JoinSet::new();
    for _ in 0..5 {
        let locks = locks.clone();
        calls.spawn(async move {
            let body = async || {
                timing::pass(timing::millis(5)).await;
                lockruntime::current().unwrap().fencing_token()
            };
            locks.lock(KEY).run(body).await.unwrap()
        });
    }
    calls
}

/// Setting the clock forward ends leases early. The holder is stopped with its next renewal at the latest. The waiters lose their tickets,
/// and join the queue again. After the clock is set back, everything still works, and tokens still grow.
#[tokio::test(flavor = "multi_thread")]
async fn tokens_grow_and_waiters_enter_when_the_servers_clock_is_set() {
    let server = RedisServer::with(Settings::default().own_clock());
    let (one, two) = (server.manager(), server.manager());
    let lease = timing::lease();
    let before = one.lock(KEY).acquire().await.unwrap();
    let first = before.fencing_token();
    before.release().await.unwrap();

    let holder = tokio::spawn({
        let one = one.clone();
        async move {
            let stuck = std::future::pending::<()>();
            one.lock(KEY).run(|| stuck).await
        }
    });
    timing::until("the holder is in", timing::timeout(), || {
        server.raw().has(&wire::record(KEY))
    })
    .await;
    let waiters = five(&two);
    until_waiting(&two, 5).await;

    server.set_clock_ahead(lease * 3);
    let result = timing::soon("the holder is stopped", holder).await.unwrap();
    assert!(
        matches!(
            result,
            Err(LockError::Lost {
                reason: LossReason::Taken,
                ..
            })
        ),
        "{result:?}"
    );

    let tokens = timing::soon("the waiters enter", waiters.join_all()).await;
    assert!(tokens.iter().all(|token| *token > first));

    // set the clock back while a lock is held: it is released as usual
    let held = one.lock(KEY).acquire().await.unwrap();
    let waiters = five(&two);
    until_waiting(&two, 5).await;
    server.set_clock_ahead(Duration::ZERO);
    assert!(held.is_held());
    let newest = held.fencing_token();
    assert!(tokens.iter().all(|token| *token < newest));
    held.release().await.unwrap();
    let tokens = timing::soon("the waiters enter", waiters.join_all()).await;
    assert!(tokens.iter().all(|token| *token > newest));
    tidy::end(&server, KEY, lease * 3, 1).await;
}

/// The storage has no other clock, so the table of failures names this, and its cure.
#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_is_set_back_prolongs_a_lease_until_somebody_releases_it() {
    let key = "boleto:prolonged";
    let server = RedisServer::with(Settings::default().own_clock());
    let (hour, locks) = (Duration::from_secs(3_600), server.manager());
    server.set_clock_ahead(hour);
    let holder = locks
        .lock(lockruntime::raw(key))
        .lease(timing::long_lease())
        .acquire()
        .await;
    let holder = holder.unwrap();
    server.set_clock_ahead(Duration::ZERO);
    holder.extend(timing::long_lease()).await.unwrap();
    let held = locks
        .snapshot(lockruntime::raw(key))
        .await
        .unwrap()
        .held
        .unwrap();
    assert!(held.left > hour, "{held:?}");
    _ = locks
        .evict(lockruntime::raw(key), held.owner)
        .await
        .unwrap();
    let other = server.manager();
    let next = other
        .lock(lockruntime::raw(key))
        .try_acquire()
        .await
        .unwrap();
    assert!(next.fencing_token() > held.token);
}

/// Longer than any key of these tests lasts, including a counter.
const JUMP: Duration = Duration::from_secs(2 * 3_600);

/// One reading of the server's clock inside a request, and a key for it.
struct Moment<'a> {
    server: &'a RedisServer,
    reading: u64,
    key: String,
    jump: Cell<Option<Jump>>,
}

impl Moment<'_> {
    /// The clock goes back in the next request for the key.
    fn in_next_request(&self) {
        self.plan(["", &self.key]);
    }

    /// Ends the lease of the key's holder. The clock goes back in the first request for the key's queue after that.
    fn after_the_lease(&self) {
        self.plan(["\nUNLINK\r", &wire::queue(&self.key)]);
        (self.server.raw()).run::<()>(&["UNLINK", &wire::record(&self.key)]);
    }

    fn plan(&self, words: [&str; 2]) {
        let jump = self.server.set_clock_back_in(words, self.reading, JUMP);
        self.jump.set(Some(jump));
    }

    /// Waits until the server has executed that request. Returns whether the clock went back in it.
    async fn passed(&self) -> bool {
        self.jump.take().unwrap().has_happened().await
    }

    /// The token in the key's record, if there is one.
    fn stored_token(&self) -> Option<u64> {
        let record: Option<String> = self.server.raw().run(&["GET", &wire::record(&self.key)]);
        record.map(|record| wire::owner_of(&record).1)
    }

    fn waiting(&self) -> u64 {
        self.server.raw().run(&["ZCARD", &wire::queue(&self.key)])
    }

    /// Starts a call, and returns when it is in the queue.
    async fn queue(&self, locks: &LockManager, reads: bool) -> JoinHandle<LockGuard> {
        let before = self.waiting();
        let call = self.start(locks, reads);
        let waits = || self.waiting() > before;
        timing::until("the call waits", timing::timeout(), waits).await;
        call
    }

    /// A call with `max_waiters` doesn't take the script's shortcut into the queue.
    fn start(&self, locks: &LockManager, reads: bool) -> JoinHandle<LockGuard> {
        let (locks, key) = (locks.clone(), self.key.clone());
        tokio::spawn(async move {
            let lock = locks.lock(lockruntime::raw(&key)).max_waiters(10);
            let lock = if reads { lock.read() } else { lock };
            lock.acquire().await.unwrap()
        })
    }
}

async fn entered(call: JoinHandle<LockGuard>) -> LockGuard {
    timing::soon("the call gets the lock", call).await.unwrap()
}

/// Runs `case` for the first reading of the clock in its request, then for the second, and so on, until the request has no more. `case`
/// returns [`Moment::passed`]. Checks that the clock did go back between two commands of a script. Returns all commands.
async fn at_each_moment(
    server: &RedisServer,
    case: impl AsyncFn(&Moment<'_>) -> bool,
) -> Vec<Seen> {
    let monitor = server.monitor();
    let start = monitor.mark();
    for reading in 1.. {
        let moment = Moment {
            server,
            reading,
            key: format!("boleto:moment-{reading}-of-the-clock"),
            jump: Cell::new(None),
        };
        if !case(&moment).await {
            break;
        }
    }
    let seen = monitor.since(start);
    let is_hit =
        |pair: &[Seen]| pair[0].by_script && pair[1].by_script && pair[1].micros < pair[0].micros;
    assert!(seen.windows(2).any(is_hit), "no jump was inside a script");
    seen
}

fn server_with_own_clock() -> RedisServer {
    RedisServer::with(Settings::default().own_clock())
}

/// A manager with which nothing expires, and which sends no heartbeat that would repair a queue.
async fn patient_manager(server: &RedisServer) -> LockManager {
    let locks = patient(server.manager_builder()).build().unwrap();
    connect(&locks).await;
    locks
}

#[tokio::test]
async fn one_of_two_calls_in_a_group_gets_the_lock_wherever_the_clock_goes_back() {
    let server = server_with_own_clock();
    let locks = patient_manager(&server).await;
    // Two requests go alone, and those behind them form a group. Returns the locks of the group.
    let together = async |keys: [&str; 2]| {
        let keys = ["boleto:first", "boleto:second", keys[0], keys[1]];
        let mut held = Vec::new();
        let guards =
            join_all(keys.map(async |key| locks.lock(lockruntime::raw(key)).try_acquire().await))
                .await;
        for (place, guard) in guards.into_iter().enumerate() {
            match guard {
                Ok(guard) if place < 2 => guard.release().await.unwrap(),
                Ok(guard) => held.push(guard),
                Err(error) => assert!(error.is_busy(), "{error}"),
            }
        }
        held
    };
    let is_group = |seen: &Seen| Verb::of_seen(seen) == Some(Verb::Group);
    let monitor = server.monitor();
    timing::until_async("the runtime sends groups", async || {
        let start = monitor.mark();
        for guard in together(["boleto:third", "boleto:fourth"]).await {
            guard.release().await.unwrap();
        }
        monitor.since(start).iter().any(is_group)
    })
    .await;
    let seen = at_each_moment(&server, async |moment| {
        moment.in_next_request();
        let held = together([&moment.key; 2]).await;
        let tokens: Vec<_> = held.iter().map(|it| it.fencing_token().get()).collect();
        assert_eq!(tokens, [moment.stored_token().unwrap()], "{}", moment.key);
        moment.passed().await
    })
    .await;
    assert!(seen.iter().any(is_group));
}

#[tokio::test]
async fn a_lock_that_a_heartbeat_hands_off_stays_held_wherever_the_clock_goes_back() {
    let server = server_with_own_clock();
    let dead = patient_manager(&server).await;
    let locks = patient(server.manager_builder()).heartbeat(timing::millis(25));
    let locks = locks.build().unwrap();
    at_each_moment(&server, async |moment| {
        let _expired = dead
            .lock(lockruntime::raw(&moment.key))
            .acquire()
            .await
            .unwrap();
        let first = moment.queue(&locks, false).await;
        let second = moment.queue(&locks, false).await;
        moment.after_the_lease();
        let first = entered(first).await;
        let token = first.fencing_token().get();
        assert_eq!(moment.stored_token(), Some(token), "{}", moment.key);
        first.release().await.unwrap();
        entered(second).await.release().await.unwrap();
        moment.passed().await
    })
    .await;
}

#[tokio::test]
async fn a_lock_that_a_newcomer_hands_off_stays_held_wherever_the_clock_goes_back() {
    let server = server_with_own_clock();
    let (locks, other) = tokio::join!(patient_manager(&server), patient_manager(&server));
    at_each_moment(&server, async |moment| {
        let _expired = other
            .lock(lockruntime::raw(&moment.key))
            .acquire()
            .await
            .unwrap();
        let first = moment.queue(&locks, false).await;
        moment.after_the_lease();
        let newcomer = moment.start(&other, false);
        let first = entered(first).await;
        let token = first.fencing_token();
        assert_eq!(moment.stored_token(), Some(token.get()), "{}", moment.key);
        first.release().await.unwrap();
        let newcomer = entered(newcomer).await;
        assert!(newcomer.fencing_token() > token, "{}", moment.key);
        newcomer.release().await.unwrap();
        moment.passed().await
    })
    .await;
}

#[tokio::test]
async fn readers_hold_with_growing_tokens_wherever_the_clock_goes_back() {
    let server = server_with_own_clock();
    let locks = patient_manager(&server).await;
    at_each_moment(&server, async |moment| {
        let writer = locks
            .lock(lockruntime::raw(&moment.key))
            .acquire()
            .await
            .unwrap();
        let mut last = writer.fencing_token();
        let readers = [
            moment.queue(&locks, true).await,
            moment.queue(&locks, true).await,
        ];
        // only the script for shared locks names the key of the holders
        moment.plan(["", &format!("{}:h", wire::queue(&moment.key))]);
        writer.release().await.unwrap();
        for reader in join_all(readers.map(entered)).await {
            assert!(reader.fencing_token() > last, "{}", moment.key);
            last = reader.fencing_token();
            reader.extend(timing::long_lease()).await.unwrap();
            reader.release().await.unwrap();
        }
        moment.passed().await
    })
    .await;
}

/// The first waiter of a lock creates the keys of its queue.
async fn first_waiter_keeps_its_place(server: &RedisServer, locks: &LockManager) {
    at_each_moment(server, async |moment| {
        let holder = locks
            .lock(lockruntime::raw(&moment.key))
            .acquire()
            .await
            .unwrap();
        // only a request to wait has the name of this mode, and the limit after it
        moment.plan(["", " queue 10 "]);
        let waiter = moment.start(locks, false);
        let has_jumped = moment.passed().await;
        for suffix in ["", ":w", ":p"] {
            let key = wire::queue(&moment.key) + suffix;
            assert!(server.raw().has(&key), "{key}");
        }
        holder.release().await.unwrap();
        entered(waiter).await.release().await.unwrap();
        has_jumped
    })
    .await;
}

#[tokio::test]
async fn a_waiter_keeps_its_place_wherever_the_clock_goes_back() {
    let server = server_with_own_clock();
    first_waiter_keeps_its_place(&server, &patient_manager(&server).await).await;
}

#[tokio::test]
async fn a_waiter_keeps_its_place_on_a_master_of_a_quorum_wherever_its_clock_goes_back() {
    let plain = Settings::default;
    let masters = Masters::with([plain().own_clock(), plain(), plain()]);
    let locks = patient(manager_builder(&masters.url())).build().unwrap();
    masters.connect(&locks).await;
    first_waiter_keeps_its_place(&masters.servers[0], &locks).await;
}

#[tokio::test]
async fn a_result_is_stored_and_min_hold_is_kept_wherever_the_clock_goes_back() {
    let server = server_with_own_clock();
    let locks = patient_manager(&server).await;
    at_each_moment(&server, async |moment| {
        let lock = || {
            locks
                .lock(lockruntime::raw(&moment.key))
                .min_hold(timing::long_lease())
        };
        let pay = async || {
            moment.in_next_request();
            Ok::<_, ()>(1)
        };
        lock()
            .once(JUMP / 2)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(pay)
            .await
            .unwrap()
            .unwrap();
        let has_jumped = moment.passed().await;
        assert!(moment.stored_token().is_some(), "{}", moment.key);
        let again = lock()
            .once(JUMP / 2)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(async || Ok::<_, ()>(2))
            .await;
        assert_eq!(again.unwrap().unwrap().value, 1, "{}", moment.key);
        has_jumped
    })
    .await;
}

#[tokio::test]
async fn an_attempt_leaves_its_mark_wherever_the_clock_goes_back() {
    let server = server_with_own_clock();
    let locks = patient_manager(&server).await;
    at_each_moment(&server, async |moment| {
        let once = || {
            locks
                .lock(lockruntime::raw(&moment.key))
                .once(JUMP / 2)
                .on_interrupted(lockruntime::OnInterrupted::Run)
        };
        let (begin, begun) = tokio::sync::oneshot::channel();
        let stuck = async || {
            begin.send(()).unwrap();
            std::future::pending::<Result<bool, ()>>().await
        };
        moment.in_next_request();
        tokio::select! {
            ended = once().run(stuck) => panic!("{ended:?}"),
            begun = begun => begun.unwrap(),
        }
        let is_told = async || Ok::<_, ()>(lockruntime::current().unwrap().was_interrupted());
        let retry = once().run(is_told).await;
        assert!(retry.unwrap().unwrap().value, "{}", moment.key);
        moment.passed().await
    })
    .await;
}

/// A holder that has lost its lock, and doesn't know it yet, can be in one batch with the next holder. A manager can't be made to send them
/// in this order, so the test calls the script itself.
#[tokio::test]
async fn a_renewal_beside_that_of_a_former_holder_holds_wherever_the_clock_goes_back() {
    let script = include_str!("../../../lockruntime/src/backend/redis/scripts/renew_many.lua");
    let server = server_with_own_clock();
    let (locks, raw) = (patient_manager(&server).await, server.raw());
    at_each_moment(&server, async |moment| {
        let _holder = locks
            .lock(lockruntime::raw(&moment.key))
            .acquire()
            .await
            .unwrap();
        let key = wire::record(&moment.key);
        let own: String = raw.run(&["GETRANGE", &key, "10", "74"]);
        let (former, lease) = ("1".repeat(own.len()), (JUMP / 2).as_millis().to_string());
        moment.in_next_request();
        raw.run::<()>(&["EVAL", script, "2", &key, &key, &lease, &own, &former]);
        let has_jumped = moment.passed().await;
        assert!(moment.stored_token().is_some(), "{}", moment.key);
        has_jumped
    })
    .await;
}
