//! An apalis worker whose tasks take turns for each account, alone or beside a web server.
//!
//! Copy this file as your `main.rs`, and replace `Message` and `apply`. It needs:
//!
//! ```text
//! cargo add lockruntime --git URL --features axum    # URL is the address of its repository
//! cargo add apalis@1 apalis-redis@1 axum@0.8 futures-util redis@1 serde_json tracing-subscriber
//! cargo add serde tokio uuid --features serde/derive,tokio/full,uuid/v4
//!
//! export LOCK_URL='redis://127.0.0.1:6379?app=shop&env=dev' QUEUE_URL=redis://127.0.0.1:6379
//! export ADDRESS=127.0.0.1:3000                      # only for the web server
//! ```
//!
//! At SIGTERM, the worker has 10 s to stop, and then the locks have 15 s, or 20 s beside the
//! server. So let your supervisor wait 40 s. The comments describe apalis-redis 1.7.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use apalis::prelude::*;
use apalis_redis::{Client, Config, ConnectionLike, ConnectionManager, RedisStorage};
use futures_util::FutureExt;
use lockruntime::web::{RunToEnd, shutdown_signal};
use lockruntime::{LockError, LockManager, distributed_lock};
use redis::{Arg::Simple, Cmd, Pipeline, RedisFuture};
use serde_json::Value;
use tokio::time::{sleep, timeout};

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    tracing_subscriber::fmt().init();
    let locks = LockManager::from_env()?;
    let url = std::env::var("QUEUE_URL").or(Err("set QUEUE_URL to the queue's redis:// URL"))?;
    let redis = Client::open(url)?;
    match std::env::var("ADDRESS") {
        Ok(address) => work_beside_server(&locks, &redis, &address).await,
        Err(_) => work_alone(&locks, &redis).await,
    }
}

/// Ends the process if the worker fails, so that your supervisor restarts it.
async fn work_alone(locks: &LockManager, redis: &Client) -> Result<(), Failure> {
    // The worker stops before the locks, or it would keep taking tasks that can't get their lock.
    let outcome = work(locks, redis, shutdown_signal().shared()).await;
    locks.shutdown(Duration::from_secs(15)).await;
    outcome
}

async fn work_beside_server(
    locks: &LockManager,
    redis: &Client,
    address: &str,
) -> Result<(), Failure> {
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("listening on {}", listener.local_addr()?);
    let app = axum::Router::new()
        .route("/health", axum::routing::get(async || "ok"))
        .layer(RunToEnd::new(locks.clone()));
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    // The worker stops before the locks, so its last end is the signal for them and the server.
    let mut outcome = Ok(());
    let signal = async { outcome = keep_working(locks, redis).await };
    locks.serve(signal, Duration::from_secs(20), server).await?;
    outcome
}

/// Only returns after the signal. apalis ends a worker at any error of its queue, such as a slow
/// reply or a task that isn't JSON, and that must not stop the web server.
async fn keep_working(locks: &LockManager, redis: &Client) -> Result<(), Failure> {
    // All workers share one future, because a new one would miss a signal that came before it.
    let signal = shutdown_signal().shared();
    loop {
        let worker = AssertUnwindSafe(work(locks, redis, signal.clone())).catch_unwind();
        let outcome = worker.await.unwrap_or_else(|_| Err("it panicked".into()));
        if signal.clone().now_or_never().is_some() {
            return outcome;
        }
        // The server stays healthy while no task runs, so alert on this line.
        eprintln!("the worker restarts after {outcome:?}");
        let pause = Duration::from_secs(1);
        if timeout(pause, signal.clone()).await.is_ok() {
            return Ok(());
        }
    }
}

/// Runs one worker until it fails, or has stopped after the signal.
///
/// After a crash, a failure or the limit below, the queue redelivers the worker's tasks, even some
/// that have finished.
async fn work(
    locks: &LockManager,
    redis: &Client,
    signal: impl Future<Output = ()> + Clone + Send + 'static,
) -> Result<(), Failure> {
    let queue = tokio::select! {
        biased;
        () = signal.clone() => return Ok(()),
        queue = connect_queue(redis) => queue?,
    };
    // Each worker needs a new name, because apalis only redelivers the tasks of a silent name.
    let worker = WorkerBuilder::new(uuid::Uuid::new_v4().to_string())
        .backend(queue.poll_with_interval(Duration::from_secs(1)))
        // With `batch_size(1)`, apalis can hang in its stop if more than three tasks are running.
        // So add workers instead of raising this number.
        .concurrency(3)
        .data(locks.clone())
        .build(run_task);
    // A task that waits for the end of an outage would otherwise hold up the stop.
    let limit = signal.clone().then(|()| sleep(Duration::from_secs(10)));
    tokio::select! {
        outcome = worker.run_until(signal.map(std::io::Result::Ok)) => Ok(outcome?),
        () = limit => Err("the worker didn't stop in time, so its tasks stay in the queue".into()),
    }
}

/// Producers can push to this queue through a `RedisStorage<Message>`.
async fn connect_queue(redis: &Client) -> Result<RedisStorage<Value, StaysListed>, Failure> {
    let config = Config::default()
        .queue("orders")
        // A worker sends no heartbeats while it has prefetched tasks, so during an outage of the
        // locks it would count as dead.
        .batch_size(1)
        // An idle worker can stop polling until its next heartbeat, which is 30 s by default.
        .heartbeat_interval(Duration::from_secs(3))
        // A silent worker's tasks are redelivered after 30 s, instead of the default five minutes.
        // Keep that time above the 10 s of a stop, during which a worker sends no heartbeats.
        .missed_heartbeats(10);
    let connection = StaysListed(redis.get_connection_manager().await?);
    Ok(RedisStorage::new(connection).with_config(config))
}

/// At a clean stop, apalis drops a fetch that is under way, and removes the worker from its list
/// with `ZREM`. Nobody would then redeliver the fetched task. So this connection lists the worker
/// as silent instead, and another worker removes it after requeuing its tasks.
#[derive(Clone)]
struct StaysListed(ConnectionManager);

impl ConnectionLike for StaysListed {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, redis::Value> {
        match command.args_iter().collect::<Vec<_>>()[..] {
            [Simple(b"ZREM"), Simple(list), Simple(worker)] if list.ends_with(b":workers") => {
                let silent = Cmd::zadd(list, worker, 0);
                async move { self.0.req_packed_command(&silent).await }.boxed()
            }
            _ => self.0.req_packed_command(command),
        }
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        commands: &'a Pipeline,
        offset: usize,
        count: usize,
    ) -> RedisFuture<'a, Vec<redis::Value>> {
        self.0.req_packed_commands(commands, offset, count)
    }

    fn get_db(&self) -> i64 {
        self.0.get_db()
    }
}

/// Each error that this returns uses up one of the task's attempts, of which apalis-redis has 25.
async fn run_task(task: Value, locks: Data<LockManager>) -> Result<(), Failure> {
    let id = task["id"].clone();
    let outcome = retry_through_outages(task, &locks).await;
    // apalis stores the error with the task, but doesn't log it.
    outcome.inspect_err(|error| eprintln!("task {id} failed: {error:#}"))
}

async fn retry_through_outages(task: Value, locks: &LockManager) -> Result<(), Failure> {
    // If apalis decoded the task, one of another version would end every worker that fetches it.
    let message: Message = serde_json::from_value(task)?;
    loop {
        // A spawned call can finish even if the worker is dropped.
        match tokio::spawn(locks.scope(handle_in_turn(message.clone()))).await? {
            Err(error) if is_outage(&error) => eprintln!("task {} waits: {error:#}", message.id),
            outcome => return outcome,
        }
        sleep(Duration::from_secs(1)).await;
    }
}

// Use `max_hold` instead of apalis's timeout, which also counts the wait for the lock, and doesn't
// stop the spawned call. If ids repeat across tenants, put the tenant into this key and the next.
#[distributed_lock(key = "account:<message.account>", max_hold = "14s")]
async fn handle_in_turn(message: Message) -> Result<(), Failure> {
    handle(&message).await
}

// `once` keeps a redelivery from repeating a task that has finished. A task that has lost its lock
// midway runs again, so `apply` must be idempotent.
#[distributed_lock(
    key = "orders:<message.id>",
    once = "7d",
    on_interrupted = "run",
    fingerprint = message.body,
    wait = "3s",
    max_hold = "10s"
)]
async fn handle(message: &Message) -> Result<(), Failure> {
    lockruntime::start_effect(); // From here on, the provider may have acted.
    let outcome = apply(message).await; // sends `message.id` to the provider as its idempotency key
    // As text, a lock error from inside `apply` can't pass for an outage, which is retried forever.
    outcome.map_err(|error| format!("{error:#}").into())
}

/// Unlike `is_safe_to_retry`, this includes a lost lock, because the provider has an idempotency key.
fn is_outage(error: &Failure) -> bool {
    use LockError::{Backend, Lost, NotConfigured, ShuttingDown, Unsupported};
    match error.downcast_ref() {
        None => false,
        Some(Lost { .. } | NotConfigured { .. } | ShuttingDown { .. } | Unsupported { .. }) => true,
        Some(error @ Backend { .. }) if !error.is_rolled_back() => true,
        Some(error) => error.is_busy() || error.is_safe_to_retry(),
    }
}

#[derive(Clone, serde::Deserialize)]
struct Message {
    id: u32,
    account: u32,
    body: String,
}

/// Stands for a call to your provider, which takes the body's number of milliseconds. The body
/// "book" takes a further lock, "panic" panics, and any other text fails.
async fn apply(message: &Message) -> Result<(), Failure> {
    let Message { id, account, body } = message;
    let process = std::process::id();
    println!("applying {id} of account {account} in process {process}");
    match body.as_str() {
        "book" => book().await?,
        "panic" => panic!("the task asked for it"),
        millis => sleep(Duration::from_millis(millis.parse()?)).await,
    }
    println!("applied {id} of account {account} in process {process}");
    Ok(())
}

#[distributed_lock(key = "ledger", wait = "1s", max_hold = "5s")]
async fn book() -> Result<(), Failure> {
    Ok(())
}
