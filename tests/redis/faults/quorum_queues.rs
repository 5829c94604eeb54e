//! The queues of a quorum. Late and lost requests make the masters disagree about them; most of these tests edit the masters' keys instead.

use std::time::Duration;

use lockruntime::{LockError, LockGuard, LockManager};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tests::calls::patient;
use tests::fault::Proxy;
use tests::masters::Masters;
use tests::server::{Raw, Settings, manager_builder};
use tests::{RedisServer, timing, wire};
use tokio::task::{JoinHandle, JoinSet};

const KEY: &str = "boleto:queues";
const MASTERS: usize = 5;
/// In arrival numbers, which count microseconds.
const MINUTE: i64 = 60_000_000;

/// A held lock, and waiters of two managers that are in the queues of all masters.
struct Queues {
    masters: Masters,
    raws: Vec<Raw>,
    holder: LockManager,
    guard: LockGuard,
    waiters: JoinSet<()>,
    /// The name, number and entry of each ticket, in the order of arrival.
    tickets: Vec<(String, i64, String)>,
}

fn entries() -> String {
    wire::queue(KEY) + ":w"
}

/// A master refuses a request that comes late, and forgets a process whose heartbeats do. With this manager, both take very long.
fn manager(url: &str) -> LockManager {
    let builder = patient(manager_builder(url)).heartbeat(timing::heartbeat());
    builder.build().unwrap()
}

impl Queues {
    async fn with_waiters(count: usize) -> Self {
        let masters = Masters::start(MASTERS);
        let raws: Vec<_> = masters.servers.iter().map(RedisServer::raw).collect();
        let holder = manager(&masters.url());
        let managers = [(); 2].map(|()| manager(&masters.proxied_url()));
        // connect first, so that each request reaches all masters
        for locks in managers.iter().chain([&holder]) {
            masters.connect(locks).await;
        }
        let guard = holder.lock(KEY).acquire().await.unwrap();
        let is_held = || raws.iter().all(|raw| raw.has(&wire::record(KEY)));
        timing::until("all have the lock", timing::timeout(), is_held).await;
        let (queue, mut waiters) = (wire::queue(KEY), JoinSet::new());
        for waiting in 1..=count {
            let locks = managers[waiting % 2].clone();
            waiters.spawn(async move {
                // the limit admits all of them, whatever happens to the queues later
                let lock = locks.lock(KEY).max_waiters(count.try_into().unwrap());
                lock.run(async || {}).await.unwrap();
            });
            let has_it = |raw: &Raw| raw.run::<usize>(&["ZCARD", &queue]) == waiting;
            let waits = || raws.iter().all(has_it);
            timing::until("it waits on all masters", timing::timeout(), waits).await;
        }
        let names: Vec<(String, i64)> = raws[0].run(&["ZRANGE", &queue, "0", "-1", "WITHSCORES"]);
        let tickets = names.into_iter().map(|(name, number)| {
            let entry = raws[0].run(&["HGET", &entries(), &name]);
            (name, number, entry)
        });
        Self {
            tickets: tickets.collect(),
            masters,
            raws,
            holder,
            guard,
            waiters,
        }
    }

    fn lose_messages(&self) {
        self.masters.proxies.iter().for_each(Proxy::drop_messages);
    }

    /// Makes the masters from `first` on reply after the others.
    fn slow_down_from(&self, first: usize) {
        for proxy in &self.masters.proxies[first..] {
            proxy.delay(timing::millis(5));
        }
    }

    /// The manager's estimate of the masters' clocks has changed between two requests of a ticket.
    fn renumber(&self, master: usize, ticket: usize, micros: i64) {
        let (name, number, _) = &self.tickets[ticket];
        let number = (number + micros).to_string();
        self.raws[master].run::<u64>(&["ZADD", &wire::queue(KEY), "XX", &number, name]);
    }

    /// The ticket's request was lost, or the ticket got the lock on this master without a majority.
    fn remove(&self, master: usize, ticket: usize) {
        let (name, ..) = &self.tickets[ticket];
        self.raws[master].run::<u64>(&["ZREM", &wire::queue(KEY), name]);
        self.raws[master].run::<u64>(&["HDEL", &entries(), name]);
    }

    /// The withdrawal of an earlier call of this ticket's manager was lost.
    fn add_ended_call(&self, master: usize, ticket: usize, call: i64) {
        let (name, number, entry) = &self.tickets[ticket];
        let name = format!("{}{call:016x}", &name[..name.len() - 16]);
        let number = (number - 1 - call).to_string();
        self.raws[master].run::<u64>(&["HSET", &entries(), &name, entry]);
        self.raws[master].run::<u64>(&["ZADD", &wire::queue(KEY), &number, &name]);
    }

    /// Another process can reach this master but no majority, and is first here.
    fn add_cut_off_waiter(&self, master: usize) {
        let (raw, (.., entry)) = (&self.raws[master], &self.tickets[0]);
        let (queue, name) = (wire::queue(KEY), "e".repeat(32));
        raw.run::<u64>(&["ZADD", &format!("{queue}:p"), "9999999999999", &name[..16]]);
        raw.run::<u64>(&["HSET", &entries(), &name, entry]);
        raw.run::<u64>(&["ZADD", &queue, "1", &name]);
    }

    /// The release of an earlier holder was lost.
    fn leave_lock(&self, master: usize) {
        let record: String = self.raws[master].run(&["GET", &wire::record(KEY)]);
        let record = record.replace(&self.guard.owner_token().to_string(), &"e".repeat(32));
        self.raws[master].run::<()>(&["SET", &wire::record(KEY), &record, "EX", "600"]);
    }

    /// Releases the lock, waits until all waiters had it, and stops the masters.
    async fn serve(self, what: &str) {
        // the result doesn't matter, because the test may have replaced the holder's record on some masters
        drop(self.guard.release().await);
        timing::soon(what, self.waiters.join_all()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_has_another_number_on_the_masters() {
    let queues = Queues::with_waiters(1).await;
    queues.lose_messages();
    (0..MASTERS).for_each(|master| queues.renumber(master, 0, -200_000));
    queues.serve("all waiters get the lock").await;
}

/// Each heartbeat shows a first number that is greater than the waiter's own. The waiter would send another request after each of them.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_corrects_a_greater_number_on_the_masters() {
    let queues = Queues::with_waiters(1).await;
    (0..MASTERS).for_each(|master| queues.renumber(master, 0, MINUTE));
    let (name, number, _) = &queues.tickets[0];
    let is_corrected =
        |raw: &&Raw| raw.run::<i64>(&["ZSCORE", &wire::queue(KEY), name]) < number + MINUTE;
    let on_a_majority = || queues.raws.iter().filter(is_corrected).count() > MASTERS / 2;
    timing::until("it is corrected", timing::timeout(), on_a_majority).await;
    queues.serve("all waiters get the lock").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_is_not_refused_by_a_master_with_a_full_queue() {
    let queues = Queues::with_waiters(1).await;
    queues.slow_down_from(1);
    queues.add_cut_off_waiter(0);
    queues.remove(0, 0);
    // this makes the waiter send another request
    (1..MASTERS).for_each(|master| queues.renumber(master, 0, MINUTE));
    let is_back = || queues.raws[0].run::<u64>(&["ZCARD", &wire::queue(KEY)]) == 2;
    timing::until("it waits on all masters", timing::timeout(), is_back).await;
    queues.serve("all waiters get the lock").await;
}

/// A call that only waits if there is one waiter at most. The first `full` masters have two.
async fn second_waiter(queues: &Queues, full: usize) -> JoinHandle<Result<(), LockError>> {
    let locks = manager(&queues.masters.proxied_url());
    queues.masters.connect(&locks).await;
    (0..full).for_each(|master| queues.add_cut_off_waiter(master));
    tokio::spawn(async move { locks.lock(KEY).max_waiters(2).run(async || {}).await })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_call_is_not_refused_by_a_minority_with_full_queues() {
    let mut queues = Queues::with_waiters(1).await;
    queues.slow_down_from(2);
    let call = second_waiter(&queues, 2).await;
    let waits = |raw: &Raw| raw.run::<u64>(&["ZCARD", &wire::queue(KEY)]) == 2;
    let is_decided = || call.is_finished() || queues.raws.iter().all(waits);
    timing::until("it waits", timing::timeout(), is_decided).await;
    (queues.waiters).spawn(async { call.await.unwrap().unwrap() });
    queues.serve("both waiters get the lock").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_call_is_refused_by_a_majority_with_full_queues() {
    let queues = Queues::with_waiters(1).await;
    let call = second_waiter(&queues, 3).await;
    let error = timing::soon("it ends", call).await.unwrap().unwrap_err();
    assert!(matches!(error, LockError::Busy { .. }), "{error}");
    let has_left = |raw: &Raw| raw.run::<u64>(&["ZCARD", &wire::queue(KEY)]) == 1;
    let has_left = || queues.raws[3..].iter().all(has_left);
    timing::until("it leaves the other queues", timing::timeout(), has_left).await;
}

/// No master has all tickets that wait, and one has a ticket that keeps nobody out.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_shows_the_tickets_that_a_majority_has() {
    let queues = Queues::with_waiters(3).await;
    for (master, ticket) in [(0, 1), (1, 1), (2, 2), (3, 2), (4, 0)] {
        queues.remove(master, ticket);
    }
    queues.add_cut_off_waiter(4);
    let names: Vec<_> = queues.tickets.iter().map(|(name, ..)| name).collect();
    timing::until_async("it shows all three in their order", async || {
        let seen = queues.holder.snapshot(KEY).await;
        seen.is_ok_and(|seen| (seen.waiting.iter().map(|ticket| &ticket.name)).eq(names.clone()))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fastest_master_has_an_old_lock() {
    let queues = Queues::with_waiters(1).await;
    queues.lose_messages();
    queues.slow_down_from(1);
    queues.leave_lock(0);
    queues.serve("all waiters get the lock").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_waiter_is_first_on_a_majority() {
    let queues = Queues::with_waiters(2).await;
    queues.slow_down_from(1);
    queues.leave_lock(0);
    (3..MASTERS).for_each(|master| queues.remove(master, 0));
    queues.serve("all waiters get the lock").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_is_first_on_no_master() {
    let queues = Queues::with_waiters(1).await;
    queues.slow_down_from(1);
    queues.add_cut_off_waiter(0);
    (1..MASTERS).for_each(|master| queues.remove(master, 0));
    queues.serve("all waiters get the lock").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_earliest_waiter_is_cut_off_and_the_others_split_the_rest() {
    let queues = Queues::with_waiters(2).await;
    queues.slow_down_from(2);
    (0..2).for_each(|master| queues.add_cut_off_waiter(master));
    queues.remove(4, 0);
    queues.serve("all waiters get the lock").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_that_is_still_queued_leaves_the_queue_and_keeps_its_lock() {
    let mut queues = Queues::with_waiters(1).await;
    let locks = queues.holder.clone();
    (queues.waiters).spawn(async move { locks.lock(KEY).run(async || {}).await.unwrap() });
    let (queue, owner) = (wire::queue(KEY), queues.guard.owner_token().to_string());
    let name = format!("host:1:1:{owner}");
    for raw in &queues.raws {
        let two_wait = || raw.run::<u64>(&["ZCARD", &queue]) == 2;
        timing::until("its manager has a waiter", timing::timeout(), two_wait).await;
        raw.run::<u64>(&["HSET", &entries(), &name, &queues.tickets[0].2]);
        raw.run::<u64>(&["ZADD", &queue, "1", &name]);
        timing::until("the holder has left the queue", timing::timeout(), two_wait).await;
        let record: Option<String> = raw.run(&["GET", &wire::record(KEY)]);
        assert!(record.is_some_and(|record| record.contains(&owner)));
    }
    queues.serve("all waiters get the lock").await;
}

/// The heartbeats for a waiter keep all tickets of its manager alive.
#[tokio::test(flavor = "multi_thread")]
async fn ended_calls_are_first_on_all_masters() {
    let queues = Queues::with_waiters(1).await;
    for master in 0..MASTERS {
        (0..5).for_each(|call| queues.add_ended_call(master, 0, call));
    }
    queues.serve("all waiters get the lock").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_waiters_get_the_lock_whatever_the_queues_are() {
    const WAITERS: usize = 4;
    for seed in 0..timing::times(3, 12) as u64 {
        let mut random = StdRng::seed_from_u64(seed);
        let queues = Queues::with_waiters(WAITERS).await;
        if random.random() {
            queues.lose_messages();
        }
        queues.slow_down_from(random.random_range(1..=MASTERS));
        (0..random.random_range(0..=2)).for_each(|master| queues.leave_lock(master));
        for master in 0..MASTERS {
            for ticket in 0..WAITERS {
                match random.random_range(0..4) {
                    0 => queues.remove(master, ticket),
                    1 => queues.renumber(master, ticket, random.random_range(-200_000..200_000)),
                    2 => queues.add_ended_call(master, ticket, random.random_range(0..3)),
                    _ => {}
                }
            }
        }
        let what = format!("all waiters get the lock with seed {seed}");
        queues.serve(&what).await;
    }
}

/// Each manager starts a call `gap` after the one before waits. They must get the lock in that order after `guard` is released.
async fn assert_in_order(guard: LockGuard, managers: [LockManager; 2], gap: Duration) {
    let mut waiters = Vec::new();
    for locks in managers.clone() {
        let token = async || lockruntime::current().unwrap().fencing_token();
        waiters.push(tokio::spawn(
            async move { locks.lock(KEY).run(token).await },
        ));
        let waits =
            async || managers[0].snapshot(KEY).await.unwrap().waiting.len() == waiters.len();
        timing::until_async("it waits", waits).await;
        timing::pass(gap).await;
    }
    guard.release().await.unwrap();
    let mut tokens = Vec::new();
    for waiter in waiters {
        tokens.push(timing::soon("it runs", waiter).await.unwrap().unwrap());
    }
    assert!(tokens.is_sorted(), "{tokens:?}");
}

/// A late reply makes the masters' clocks look slow. The manager's next call must not count as earlier because of that.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_reply_does_not_move_a_call_to_the_front() {
    let masters = Masters::start(MASTERS);
    let (other, late) = (masters.manager(), masters.fragile_manager());
    let lock = other.lock(KEY).lease(timing::long_lease());
    let guard = lock.acquire().await.unwrap();
    masters.connect(&late).await;
    for proxy in masters.proxies.iter() {
        proxy.delay(Duration::from_millis(100));
    }
    assert!(late.lock(KEY).try_acquire().await.is_err());
    masters.proxies.iter().for_each(Proxy::heal);
    assert_in_order(guard, [other, late], Duration::ZERO).await;
}

/// A manager follows the masters' clocks when they are set back. Otherwise the calls of newer managers would overtake its calls.
#[tokio::test(flavor = "multi_thread")]
async fn calls_keep_their_order_after_the_masters_clocks_are_set_back() {
    let masters = Masters::with((0..MASTERS).map(|_| Settings::default().own_clock()));
    let old = masters.manager();
    for ahead in [Duration::from_secs(10), Duration::ZERO] {
        for server in &masters.servers {
            server.set_clock_ahead(ahead);
        }
        // the first call reads the clocks, and the second one uses them
        for _ in 0..2 {
            old.lock(KEY).run(async || {}).await.unwrap();
        }
    }
    let lock = old.lock(KEY).lease(timing::long_lease());
    let guard = lock.acquire().await.unwrap();
    // a manager doesn't correct its estimate by less than 50 ms
    assert_in_order(guard, [old, masters.manager()], timing::moment()).await;
}
