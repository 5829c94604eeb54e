//! The steps that need no outage, while two instances pay: "Moving or restoring the backend" in
//! `recovery.md`, and its way back from an unused server.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use lockruntime::{LockError, LockGuard, LockManager, distributed_lock};
use tests::server::{Raw, Settings};
use tests::topology::is_master;
use tests::{RedisServer, calls, timing};
use tokio::runtime::Builder;
use tokio::task::JoinSet;

use super::{Site, builder, fail_over, problems, promote};

#[derive(Default)]
struct Bank {
    is_inside: AtomicBool,
    paid: Mutex<HashSet<u64>>,
}

#[distributed_lock(key = "account:moving", manager = locks)]
async fn debit(locks: &LockManager, bank: &Bank) -> Result<(), LockError> {
    assert!(!bank.is_inside.swap(true, Ordering::SeqCst), "an overlap");
    timing::pass(timing::short_body()).await;
    bank.is_inside.store(false, Ordering::SeqCst);
    Ok(())
}

#[distributed_lock(key = "invoice:<id>", once = "1h", on_interrupted = "run", manager = locks, ignore(bank))]
async fn pay(locks: &LockManager, bank: &Bank, id: u64) -> Result<(), LockError> {
    assert!(bank.paid.lock().unwrap().insert(id), "a second run");
    timing::pass(timing::short_body()).await;
    Ok(())
}

/// Two instances that are asked to pay every invoice. One of them holds a lock throughout.
struct Traffic {
    url: String,
    managers: [LockManager; 2],
    leader: LockGuard,
    bank: Arc<Bank>,
    stops: Arc<AtomicBool>,
    rounds: [Arc<AtomicU64>; 2],
    tasks: JoinSet<()>,
}

impl Traffic {
    async fn start(url: String) -> Self {
        let managers = [(); 2].map(|()| builder(&url).direct(true).build().unwrap());
        let mut traffic = Self {
            url,
            leader: managers[0].lock("leader:moving").acquire().await.unwrap(),
            managers,
            bank: Arc::default(),
            stops: Arc::default(),
            rounds: Default::default(),
            tasks: JoinSet::new(),
        };
        for (locks, rounds) in traffic.managers.clone().into_iter().zip(&traffic.rounds) {
            let rounds = Arc::clone(rounds);
            let bank = Arc::clone(&traffic.bank);
            let stops = Arc::clone(&traffic.stops);
            traffic.tasks.spawn(async move {
                while !stops.load(Ordering::SeqCst) {
                    let id = rounds.fetch_add(1, Ordering::SeqCst);
                    debit(&locks, &bank).await.unwrap();
                    pay(&locks, &bank, id).await.unwrap();
                }
            });
        }
        traffic.keep_working().await;
        traffic
    }

    fn count_rounds(&self) -> u64 {
        let [first, second] = &self.rounds;
        (first.load(Ordering::SeqCst)).min(second.load(Ordering::SeqCst))
    }

    async fn keep_working(&self) {
        let before = self.count_rounds();
        let has_worked = || self.count_rounds() > before + 20;
        timing::until("both work", timing::timeout(), has_worked).await;
    }

    /// Stops, and retries all invoices on a new instance, which must pay none of them again.
    async fn finish(mut self) {
        self.keep_working().await;
        self.stops.store(true, Ordering::SeqCst);
        let tasks = std::mem::take(&mut self.tasks);
        timing::soon("they stop", tasks.join_all()).await;
        let later = builder(&self.url).build().unwrap();
        for id in 0..self.count_rounds() {
            pay(&later, &self.bank, id).await.unwrap();
        }
        self.leader.release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_runbooks_move_has_no_overlap_and_no_second_run() {
    let site = Site::new();
    let mut old = site.start(2);
    let traffic = Traffic::start(site.url("redis")).await;
    let _new = site.start_replica(3);
    traffic.keep_working().await;
    fail_over(&old).await;
    timing::pass(timing::lease()).await;
    site.name.point(&[3]);
    traffic.keep_working().await;
    old.kill();
    traffic.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_runbooks_move_works_with_the_default_user_off_and_survives_a_restart() {
    let site = Site::new();
    let users = Settings::default()
        .append_only()
        .undeclared()
        // Without these permissions, Redis 7.0 drops the scripts' writes when it loads its file.
        .line("user default off ~* &* +@all")
        .line("user admin on >word ~* &* +@all")
        .line("masteruser admin")
        .line("masterauth word");
    let log_in =
        |server: &RedisServer| Raw::connect(&format!("redis://admin:word@{}", server.address()));
    let mut old = site.start_with(2, users.clone());
    let traffic = Traffic::start(site.url("redis").replace("//", "//admin:word@")).await;
    let follows = users
        .line("replica-announce-ip 127.0.0.3")
        .line(&format!("replicaof 127.0.0.2 {}", site.port));
    let mut new = site.start_with(3, follows);
    let old_admin = log_in(&old);
    let new_admin = log_in(&new);
    timing::until("the replica is online", timing::timeout(), || {
        let info: String = old_admin.run(&["INFO", "replication"]);
        info.contains("state=online")
    })
    .await;
    old_admin.run::<()>(&["FAILOVER", "TO", "127.0.0.3", &site.port.to_string()]);
    let is_promoted = || is_master(&new_admin);
    timing::until("it is the master", timing::timeout(), is_promoted).await;
    site.name.point(&[3]);
    new_admin.run::<()>(&["CONFIG", "REWRITE"]);
    traffic.keep_working().await;
    old.kill();
    traffic.keep_working().await;
    new.kill();
    new.restart_from_its_file();
    assert!(is_master(&log_in(&new)));
    traffic.finish().await;
}

/// The first check of "If nobody has used `NEW`, correct the name".
fn is_unused(server: &RedisServer) -> bool {
    let raw = server.raw();
    raw.calls("info") > 0 && raw.calls("evalsha") == 0
}

/// A runtime that locks often connects by name, tries a script, and only then drops that
/// connection. An instance does that after each pause of a second between its calls.
async fn probe_from_another_runtime(locks: LockManager, other: Raw) {
    let probe = move || {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(timing::until_async("it has tried a script", async || {
            locks.lock("boleto:probing").run(async || {}).await.unwrap();
            other.calls("eval") > 0
        }));
    };
    tokio::task::spawn_blocking(probe).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_runbook_undoes_an_unused_promotion_without_an_outage() {
    let site = Site::new();
    let mut old = site.start(2);
    let traffic = Traffic::start(site.url("redis")).await;
    let new = site.start_replica(3);
    traffic.keep_working().await;
    promote(&new);
    site.name.point(&[3]);
    site.until_warned().await;
    probe_from_another_runtime(traffic.managers[0].clone(), new.raw()).await;
    assert!(is_unused(&new));

    site.name.point(&[2]);
    traffic.keep_working().await;
    assert!(is_unused(&new));
    site.replicate(&new, 2);
    traffic.keep_working().await;

    fail_over(&old).await;
    site.name.point(&[3]);
    traffic.keep_working().await;
    old.kill();
    for locks in &traffic.managers {
        assert_eq!(problems(locks).await, [""; 0]);
    }
    traffic.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_runbooks_check_finds_an_instance_that_has_paid_and_exited() {
    let site = Site::new();
    let _old = site.start(2);
    let new = site.start_replica(3);
    promote(&new);
    site.name.point(&[3]);
    let locks = site.manager();
    pay(&locks, &Bank::default(), 1).await.unwrap();
    locks.shutdown(timing::timeout()).await;
    assert!(new.raw().calls("evalsha") > 0);
}

/// A master without its replica refuses the release, so the key stays locked after its instance
/// has stopped.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_payment_on_a_master_that_refuses_writes_is_listed_once_its_key_is_free() {
    let site = Site::new();
    let server = site.start(2);
    let locks = site.manager();
    let operator = site.manager();
    calls::connect(&operator).await;
    let list_marks = async || operator.list_interrupted("*").await.unwrap().keys;
    let request = locks.lock("invoice:7").lease(timing::lease() * 5);
    let payment = request
        .once(timing::timeout() * 10)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(async || {
            let raw = server.raw();
            raw.run::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
            assert!(list_marks().await.is_empty());
            Ok::<_, ()>(())
        });
    // It may have lost its lock by now, which leaves the same mark.
    drop(payment.await);
    let is_free = async || operator.list("*").await.unwrap().locks.is_empty();
    timing::until_async("no payment is locked", is_free).await;
    let marks = list_marks().await;
    assert!(
        matches!(&*marks, [mark] if mark.key == "invoice:7"),
        "{marks:?}"
    );
}
