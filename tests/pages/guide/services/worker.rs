//! The worker, job, leaders and consumer of the guides, at the speed that a test has chosen. The
//! library's default lease isn't scaled, so each sets its own.

use lockruntime::JobRun;

use crate::background::{
    Db, Feed, Message, Queue, apply, period, poll_feed, read_offset, run_recipe, write_period,
};
use crate::is_outage::is_outage;
use crate::steps::{seconds, work_limit};

// Begin background.md
use std::time::Duration;

use lockruntime::{LeaderTerm, LockError, LockManager, distributed_lock};
use tokio::time::{sleep, timeout};

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
pub(crate) async fn main() -> Result<(), Failure> {
    tracing_subscriber::fmt().init(); // or failures are silent
    let locks = LockManager::from_env()?; // reads LOCK_URL
    let signal = lockruntime::web::shutdown_signal(); // SIGTERM or Ctrl-C
    // On the page: let worker = locks.leader("leader:feed").run_term(lead);
    // On the page: // your own function
    let worker = run_recipe(locks.clone()).map(Ok::<(), LockError>);
    let budget = seconds(20); // your supervisor must wait longer
    Ok(locks.serve(signal, budget, |_stop| worker).await?)
}
// End background.md

fn lease() -> Duration {
    seconds(10)
}

pub(crate) async fn schedule(locks: LockManager) {
    // Begin jobs.md
    let worker = locks
        // On the page: .every("job:report", Duration::from_mins(15))
        .every("job:report", period())
        // Not on the page:
        .limit(work_limit(15))
        // Not on the page:
        .offset(read_offset())
        // Not on the page:
        .lease(lease())
        .until_success()
        .run(write_report);
    // End jobs.md
    worker.await.unwrap();
}

async fn write_report(run: JobRun) -> Result<(), Failure> {
    write_period(run.period()).await
}

pub(crate) async fn lead_in_steps(locks: LockManager) {
    let leader = locks
        .leader("leader:feed")
        .lease(lease())
        .timeout(work_limit(14));
    let worker = leader.run(|lock| poll_feed(lock.fencing_token()));
    worker.await.unwrap();
}

pub(crate) async fn lead_in_terms(locks: LockManager, db: Db) {
    // Begin background.md
    let worker = locks
        .leader("leader:feed")
        // Not on the page:
        .lease(lease())
        .run_term(move |term| read_feed(db.clone(), term));
    // End background.md
    worker.await.unwrap();
}

// Begin background.md
async fn read_feed(db: Db, term: LeaderTerm) -> Result<(), Failure> {
    // On the page: let limit = Duration::from_secs(10);
    let limit = work_limit(10);
    let mut feed = timeout(limit, Feed::subscribe()).await??; // dropped before the lock is released
    loop {
        let event = tokio::select! {
            biased;
            () = term.stop_requested() => return Ok(()),
            event = timeout(limit, feed.next()) => event??, // an idle feed must send heartbeats
        };
        timeout(limit, db.store(event, term.fencing_token())).await??;
    }
}
// End background.md

// Begin background.md
#[distributed_lock(
    key = "orders:<message.id>",
    once = "7d",
    on_interrupted = "run",
    fingerprint = message.body,
    // On the page: wait = "3s", max_hold = "10s"
    wait = seconds(3), max_hold = work_limit(10), lease = lease()
)]
async fn handle(message: &Message) -> Result<(), Failure> {
    lockruntime::start_effect(); // From here on, the provider may have acted.
    let outcome = apply(message).await; // sends `message.id` to the provider as its idempotency key
    // As text, a lock error from inside `apply` can't pass for an outage, which is retried forever.
    outcome.map_err(|error| format!("{error:#}").into())
}
// End background.md

// Begin consumer_loop.md
use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;

pub(crate) async fn consume(locks: LockManager) -> Result<(), Failure> {
    while !locks.is_shutting_down() {
        if let Err(error) = read_queue(&locks).await {
            eprintln!("the broker failed: {error:#}");
            sleep(seconds(1)).await;
        }
    }
    Ok(())
}

async fn read_queue(locks: &LockManager) -> Result<(), Failure> {
    let mut queue = Queue::connect().await?;
    loop {
        let message = tokio::select! {
            biased;
            () = locks.shutdown_requested() => return Ok(()),
            message = queue.receive() => message?,
        };
        // A shutdown waits for the commit and the acknowledgement too.
        locks.run_to_end(settle(locks.clone(), message)).await?;
    }
}

async fn settle(locks: LockManager, message: Message) -> Result<(), Failure> {
    let attempts = async {
        while !locks.is_shutting_down() {
            let outcome = AssertUnwindSafe(handle(&message)).catch_unwind().await;
            let Err(error) = outcome.unwrap_or_else(|_| Err("it panicked".into())) else {
                return timeout(seconds(3), message.acknowledge()).await?;
            };
            eprintln!("message {} failed: {error:#}", message.id);
            if !is_outage(&error) {
                return timeout(seconds(3), message.reject()).await?;
            }
            sleep(seconds(1)).await;
        }
        Ok(()) // the broker redelivers it
    };
    let extensions = async {
        loop {
            sleep(seconds(2)).await;
            message.extend().await.ok(); // a failure only causes a duplicate
        }
    };
    tokio::select! { outcome = attempts => outcome, never = extensions => never }
}
// End consumer_loop.md
