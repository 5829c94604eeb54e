//! Leader election: one of three instances leads, and the others wait. Runs in virtual time.
//!
//! ```text
//! cargo run -p examples --example leader
//! ```
//!
//! Instance 1 leads first, and loses its network. Instance 2 takes over when the lease expires, and
//! is shut down for an update. Instance 3 follows at once, because instance 2 releases the lock.

use std::sync::mpsc::{self, Sender};
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{ConfigError, FencingToken, LeaderTerm, LockManager};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const SECOND: Duration = Duration::from_secs(1);

/// A write of the leader. It carries the token, so that a database can reject a former leader.
struct Write {
    instance: u32,
    token: FencingToken,
    time: Instant,
}

/// One term of the leader. If its lock is lost, this function is dropped at its current `await`,
/// and only the destructors of its locals run. So its tasks belong in a `JoinSet`, which aborts
/// them then, while a task from `tokio::spawn` would go on beside the next leader.
async fn lead(instance: u32, db: Sender<Write>, term: LeaderTerm) -> Result<(), Failure> {
    let mut tasks = JoinSet::new();
    tasks.spawn(read_feed(instance, db, term));
    // At a shutdown, this keeps the lock until each task has finished its write. A task that fails
    // ends the term.
    while let Some(outcome) = tasks.join_next().await {
        if let Err(error) = outcome.unwrap_or_else(|panic| Err(panic.into())) {
            tasks.shutdown().await;
            return Err(error);
        }
    }
    Ok(())
}

/// A task of the leader. Its locals are its state, so their destructors are the place for cleanup.
async fn read_feed(instance: u32, db: Sender<Write>, term: LeaderTerm) -> Result<(), Failure> {
    // This stands for a subscription. Put a timeout around each operation of a real one, because a
    // term that hangs leads forever.
    let mut feed = interval(SECOND);
    loop {
        let time = tokio::select! {
            biased;
            () = term.stop_requested() => return Ok(()),
            time = feed.tick() => time,
        };
        db.send(Write {
            instance,
            token: term.fencing_token(),
            time,
        })?;
    }
}

/// Runs one instance for this many seconds. In a real one, the signal is SIGTERM, and a `tracing`
/// subscriber shows each change of leader.
async fn run_instance(
    instance: u32,
    locks: &LockManager,
    seconds: u32,
    db: Sender<Write>,
) -> Result<(), ConfigError> {
    // The instances start one after the other, which orders their queue.
    sleep(SECOND * instance / 10).await;
    let leader = locks.leader("leader:feed");
    let worker = leader.run_term(move |term| lead(instance, db.clone(), term));
    let signal = sleep(SECOND * seconds);
    locks.serve(signal, SECOND * 20, |_stop| worker).await
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
#[expect(clippy::print_stdout, reason = "the program shows what happens")]
async fn main() -> Result<(), Failure> {
    let first = TestLocks::new();
    let second = first.another_process();
    let third = first.another_process();
    let start = Instant::now();
    let (db, writes) = mpsc::channel();
    let outage = async {
        sleep(SECOND * 5).await;
        first.cut();
        sleep(SECOND * 35).await;
        first.heal();
        Ok(())
    };
    tokio::try_join!(
        run_instance(1, first.manager(), 80, db.clone()),
        run_instance(2, second.manager(), 50, db.clone()),
        run_instance(3, third.manager(), 65, db),
        outage,
    )?;

    let writes: Vec<Write> = writes.try_iter().collect();
    let mut leaders = Vec::new();
    for term in writes.chunk_by(|one, next| one.token == next.token) {
        if let [first, .., last] = term {
            let from = (first.time - start).as_secs();
            let to = (last.time - start).as_secs();
            println!("instance {} wrote from {from} s to {to} s", first.instance);
            leaders.push(first.instance);
        }
    }
    if leaders != [1, 2, 3, 1] || !writes.is_sorted_by_key(|write| write.token) {
        return Err(format!("one must lead after the other, but: {leaders:?}").into());
    }
    Ok(())
}
