//! An apalis worker whose tasks take turns for each account.

use std::time::Duration;

use lockruntime::{LockError, LockManager, distributed_lock};
use tokio::time::sleep;

use crate::orders::{Message, apply};

pub type Failure = Box<dyn std::error::Error + Send + Sync>;

pub async fn connect_queue() -> Result<RedisStorage<Message>, Failure> {
    let url = std::env::var("QUEUE_URL").or(Err("set QUEUE_URL to the queue's redis:// URL"))?;
    let config = apalis_redis::Config::default()
        .queue("orders")
        // apalis sends no heartbeats while it has prefetched tasks.
        .batch_size(1)
        // Other workers take over a worker's tasks after 30 s, which is longer than its stop.
        .heartbeat_interval(Duration::from_secs(3))
        .missed_heartbeats(10);
    Ok(RedisStorage::new(apalis_redis::connect(url).await?).with_config(config))
}

// Begin consumers.md
use apalis::prelude::*;
use apalis_redis::RedisStorage;
use futures_util::FutureExt;
use lockruntime::web::shutdown_signal;

#[distributed_lock(key = "account:<message.account>", max_hold = "14s")]
async fn handle_in_turn(message: Message) -> Result<(), Failure> {
    handle(&message).await
}

async fn run_task(message: Message, locks: Data<LockManager>) -> Result<(), Failure> {
    loop {
        // Once it has started, a spawned call can finish even if the worker is dropped.
        match tokio::spawn(locks.scope(handle_in_turn(message.clone()))).await? {
            Err(error) if is_outage(&error) => eprintln!("task {} waits: {error}", message.id),
            outcome => return outcome,
        }
        sleep(Duration::from_secs(1)).await;
    }
}

pub async fn work(locks: &LockManager, queue: RedisStorage<Message>) -> Result<(), Failure> {
    let worker = WorkerBuilder::new(uuid::Uuid::new_v4().to_string())
        .backend(queue.poll_with_interval(Duration::from_secs(1)))
        .concurrency(4)
        .data(locks.clone())
        .build(run_task);
    let signal = shutdown_signal().map(std::io::Result::Ok);
    let limit = shutdown_signal().then(|()| sleep(Duration::from_secs(10)));
    tokio::select! {
        outcome = worker.run_until(signal) => Ok(outcome?),
        () = limit => Err("the worker didn't stop in time, so its tasks stay in the queue".into()),
    }
}

#[distributed_lock(
    key = "orders:<message.id>",
    once = "7d",
    wait = "3s",
    max_hold = "10s"
)]
async fn handle(message: &Message) -> Result<(), Failure> {
    let outcome = apply(message).await; // sends `message.id` to the provider as its idempotency key
    // As text, a lock error from inside `apply` can't pass for an outage, which is retried forever.
    outcome.map_err(|error| error.to_string().into())
}
// End consumers.md

fn is_outage(error: &Failure) -> bool {
    use LockError::{Backend, HoldCapReached, NotConfigured, Permission, Unsupported};
    match error.downcast_ref() {
        None | Some(HoldCapReached { .. }) => false,
        Some(NotConfigured { .. } | Unsupported { .. } | LockError::ShuttingDown { .. }) => true,
        Some(error @ (Backend { .. } | Permission { .. })) if !error.is_rolled_back() => true,
        Some(error) => error.is_retryable(),
    }
}
