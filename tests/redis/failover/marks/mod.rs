//! A call that refuses only starts once the replicas have its mark.

mod doctor;
mod followers;
mod partitions;
mod promotions;
mod restarts;

use std::assert_matches;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::{join, join_all};
use lockruntime::{LockError, LockManager, LockManagerBuilder, OnInterrupted, start_effect};
use tests::fault::{Close, Fault, Link, Proxy};
use tests::server::{Raw, Settings, manager_builder};
use tests::{RedisServer, calls, logs, timing, wire};

const DAY: Duration = Duration::from_hours(24);
/// The `wait` of a call that is expected to give up.
const BRIEFLY: Duration = Duration::from_millis(1_500);

fn checked(url: &str) -> LockManagerBuilder {
    calls::patient(manager_builder(url)).durability(lockruntime::Durability::Checked)
}

fn marks(key: &str) -> String {
    wire::queue(key) + ":m"
}

#[derive(Default)]
struct Bank(AtomicU32);

impl Bank {
    fn charges(&self) -> u32 {
        self.0.load(SeqCst)
    }

    async fn pay(&self, locks: &LockManager, key: &str) -> Result<(), LockError> {
        self.pay_within(locks, key, timing::long_wait()).await
    }

    async fn pay_within(
        &self,
        locks: &LockManager,
        key: &str,
        wait: Duration,
    ) -> Result<(), LockError> {
        let once = locks.lock(lockruntime::raw(key)).wait(wait).once(DAY);
        let call = once
            .on_interrupted(OnInterrupted::RefuseAfter(
                lockruntime::EffectStart::AtStartEffect,
            ))
            .run(async || {
                start_effect();
                Ok::<_, ()>(self.0.fetch_add(1, SeqCst))
            });
        call.await.map(drop)
    }

    /// Asserts that a payment fails before its function, and leaves nothing on its master.
    /// Returns its error's text.
    async fn assert_unconfirmed(&self, locks: &LockManager, master: &Raw, key: &str) -> String {
        let before = self.charges();
        let error = self.pay_within(locks, key, BRIEFLY).await.unwrap_err();
        assert_matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::NotReplicated);
        assert!(error.is_safe_to_retry() && format!("{error:#}").contains("replica"));
        assert_eq!(self.charges(), before);
        timing::until("nothing is left", timing::timeout(), || {
            !master.has(&marks(key)) && !master.has(&wire::record(key))
        })
        .await;
        format!("{error:#}")
    }
}

async fn await_mark(master: &Raw, key: &str) {
    timing::until("it has its mark", timing::timeout(), || {
        master.has(&marks(key))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_replica_has_each_mark_before_its_function_starts_and_calls_share_their_waits() {
    const CALLS: u64 = 50;
    let settings = Settings::default().append_only();
    let master = RedisServer::with(settings.line("repl-diskless-sync-delay 0"));
    let link = Link::to(master.port()).await;
    let replica = RedisServer::start_replica_of(link.port());
    master.await_replicas(1);
    link.start(Fault::Slow(0.3, 600.0));
    let locks = checked(&master.url()).build().unwrap();
    let raw = replica.raw();
    let waits_before = master.raw().calls("wait");
    let payments = (0..CALLS).map(async |number| {
        let key = format!("lagging:{number}");
        let once = locks.lock(lockruntime::raw(&key)).once(DAY);
        let call = once.on_interrupted(OnInterrupted::RefuseAfter(
            lockruntime::EffectStart::AtStartEffect,
        ));
        let done = call.run(async || Ok::<_, ()>(raw.has(&marks(&key)))).await;
        done.unwrap().unwrap().value
    });
    assert!(join_all(payments).await.iter().all(|has_mark| *has_mark));
    assert!(master.raw().calls("wait") - waits_before < CALLS / 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_way_to_a_grant_starts_without_a_replica_or_leaves_a_mark() {
    let (master, mut replica) = RedisServer::start_replicated();
    let raw = master.raw();
    let locks = checked(&master.url()).build().unwrap();
    let other = checked(&master.url()).build().unwrap();
    let bank = Bank::default();
    // This also opens the direct connection.
    for number in 0..10 {
        bank.pay(&locks, &format!("early:{number}")).await.unwrap();
    }
    replica.pause();
    bank.assert_unconfirmed(&locks, &raw, "new").await;
    for (key, holder) in [("handoff-here", &locks), ("handoff", &other)] {
        let guard = holder.lock(lockruntime::raw(key)).acquire().await.unwrap();
        let hand_off = async {
            timing::until("it waits", timing::timeout(), || raw.has(&wire::queue(key))).await;
            guard.release().await.unwrap();
            await_mark(&raw, key).await;
        };
        tokio::select! {
            paid = bank.pay(&locks, key) => panic!("{paid:?}"),
            () = async { hand_off.await; timing::pass(timing::millis(200)).await } => {}
        }
        timing::until("the dropped call has no mark", timing::timeout(), || {
            !raw.has(&marks(key))
        })
        .await;
    }
    assert_eq!(bank.charges(), 10);
    timing::until("the log explains the pause", timing::timeout(), || {
        let warnings = logs::warnings_about(&[&master.address()]);
        warnings.iter().any(|line| line.contains("are paused"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_new_payment_that_refuses_waits_for_a_replica() {
    let (master, mut replica) = RedisServer::start_replicated();
    let locks = checked(&master.url()).build().unwrap();
    let bank = Bank::default();
    bank.pay(&locks, "paid").await.unwrap();
    replica.pause();
    let raw = master.raw();
    let waits_before = raw.calls("wait");
    bank.pay(&locks, "paid").await.unwrap();
    let guard = locks.lock("plain").acquire().await.unwrap();
    guard.extend(timing::long_lease()).await.unwrap();
    let once = locks.lock("repeatable").once(DAY);
    let call = once.on_interrupted(OnInterrupted::Run);
    call.run(async || Ok::<_, ()>(1)).await.unwrap().unwrap();
    let unchecked = checked(&master.url()).durability(lockruntime::Durability::Off);
    bank.pay(&unchecked.build().unwrap(), "new").await.unwrap();
    assert_eq!(bank.charges(), 2);
    // The one trial of the permission may come late.
    assert!(raw.calls("wait") - waits_before <= 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queued_call_outlasts_its_first_ticket_and_pays_when_the_replica_returns() {
    let (master, mut replica) = RedisServer::start_replicated();
    let raw = master.raw();
    let locks = checked(&master.url()).build().unwrap();
    let bank = Bank::default();
    replica.pause();
    let pause = async {
        let tickets = || raw.run::<Vec<String>>(&["ZRANGE", &marks("paused"), "0", "-1"]);
        await_mark(&raw, "paused").await;
        let first = tickets();
        timing::until("it has a new ticket", timing::timeout(), || {
            let now = tickets();
            !now.is_empty() && now != first
        })
        .await;
        assert_eq!(bank.charges(), 0);
        replica.resume();
    };
    join(bank.pay(&locks, "paused"), pause).await.0.unwrap();
    assert_eq!(bank.charges(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_without_a_wait_gives_up_after_a_lease_and_a_shutdown_ends_a_pause() {
    let (master, mut replica) = RedisServer::start_replicated();
    let raw = master.raw();
    let locks = master
        .manager_builder()
        .durability(lockruntime::Durability::Checked);
    let locks = locks.build().unwrap();
    let impatient = manager_builder(&master.url()).durability(lockruntime::Durability::Checked);
    let impatient = impatient.build().unwrap();
    calls::connect(&impatient).await;
    replica.pause();
    let once = impatient.lock("unlimited").once(DAY);
    let call = once.on_interrupted(OnInterrupted::RefuseAfter(
        lockruntime::EffectStart::AtStartEffect,
    ));
    let unlimited = call.run(async || Ok::<_, ()>(1));
    let bank = Bank::default();
    let stop = async {
        await_mark(&raw, "stopped").await;
        locks.shutdown(timing::long_wait()).await;
    };
    let stopped = join(bank.pay(&locks, "stopped"), stop);
    let (unlimited, (stopped, ())) = timing::soon("both end", join(unlimited, stopped)).await;
    assert!(unlimited.unwrap_err().is_safe_to_retry());
    assert_matches!(stopped, Err(LockError::ShuttingDown { .. }));
    assert!(!raw.has(&marks("stopped")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mark_that_the_master_lacks_is_not_confirmed_with_the_others() {
    let (master, mut replica) = RedisServer::start_replicated();
    let raw = master.raw();
    let locks = checked(&master.url()).build().unwrap();
    let bank = Bank::default();
    bank.pay(&locks, "early").await.unwrap();
    replica.pause();
    let is_blocked = || {
        raw.run::<String>(&["INFO", "clients"])
            .contains("blocked_clients:1")
    };
    // The first call's batch holds the two others back, so that they share the next one.
    let after = async |earlier: &str, key: &str| {
        await_mark(&raw, earlier).await;
        timing::until("a batch waits", timing::timeout(), is_blocked).await;
        let once = locks.lock(lockruntime::raw(key)).once(DAY);
        let call = once.on_interrupted(OnInterrupted::RefuseAfter(
            lockruntime::EffectStart::AtStartEffect,
        ));
        let done = call.run(async || Ok::<_, ()>(raw.has(&marks(key)))).await;
        done.unwrap().unwrap().value
    };
    let lose = async {
        await_mark(&raw, "last").await;
        raw.run::<()>(&["DEL", &marks("lost")]);
        replica.resume();
    };
    let first = bank.pay(&locks, "first");
    let (first, lost, last, ()) =
        tokio::join!(first, after("first", "lost"), after("lost", "last"), lose);
    first.unwrap();
    assert!(lost && last);
}

/// The proxy holds the first ticket's release back, as an outage does that outlasts its lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queued_call_is_not_refused_by_the_mark_of_its_earlier_ticket() {
    let (master, mut replica) = RedisServer::start_replicated();
    let raw = master.raw();
    let proxy = Proxy::before(&master.address());
    let locks = checked(&master.url_at(&proxy.address())).lease(timing::lease());
    let locks = locks.direct(false).build().unwrap();
    let bank = Bank::default();
    bank.pay(&locks, "early").await.unwrap();
    replica.pause();
    let outage = async {
        await_mark(&raw, "own").await;
        let [ticket]: [String; 1] = raw.run(&["ZRANGE", &marks("own"), "0", "-1"]);
        drop(proxy.refuse_requests(move |request| request.is_script() && request.has(&ticket)));
        let is_free = || !raw.has(&wire::record("own"));
        timing::until("its lease has ended", timing::timeout(), is_free).await;
        // A new ticket would now find the mark, and end the call.
        timing::pass(timing::millis(2_000)).await;
        proxy.heal();
        replica.resume();
    };
    join(bank.pay(&locks, "own"), outage).await.0.unwrap();
    assert_eq!(bank.charges(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_returns_after_a_reconnection_counts_at_once() {
    let (master, replica) = RedisServer::start_replicated();
    let raw = master.raw();
    let proxy = Proxy::before(&master.address());
    let locks = checked(&master.url_at(&proxy.address())).build().unwrap();
    let bank = Bank::default();
    bank.pay(&locks, "early").await.unwrap();
    drop(replica);
    let is_alone = || raw.run::<String>(&["INFO"]).contains("connected_slaves:0");
    timing::until("the master is alone", timing::timeout(), is_alone).await;
    proxy.cut(Close::Reset);
    bank.pay(&locks, "alone").await.unwrap();

    let mut replica = RedisServer::start_replica_of(master.port());
    master.await_replicas(1);
    replica.pause();
    bank.assert_unconfirmed(&locks, &raw, "new").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shutdown_names_the_keys_whose_marks_it_could_not_remove() {
    let (master, mut replica) = RedisServer::start_replicated();
    let raw = master.raw();
    let locks = checked(&master.url()).build().unwrap();
    let bank = Bank::default();
    bank.pay(&locks, "shutdown:paid").await.unwrap();
    replica.pause();
    let refuse_writes = async {
        let is_blocked = || {
            raw.run::<String>(&["INFO", "clients"])
                .contains("blocked_clients:1")
        };
        timing::until("it waits for the replica", timing::timeout(), is_blocked).await;
        raw.run::<()>(&["CONFIG", "SET", "min-replicas-to-write", "2"]);
    };
    tokio::select! {
        paid = bank.pay(&locks, "shutdown:unpaid") => panic!("{paid:?}"),
        () = refuse_writes => {}
    }
    locks.shutdown(timing::millis(300)).await;
    assert!(raw.has(&marks("shutdown:unpaid")));
    let mut warnings = logs::warnings_about(&["may keep a mark"]);
    warnings.retain(|line| line.contains("shutdown:"));
    assert_matches!(&warnings[..], [one] if one.contains("effect: shutdown:unpaid."));
}
