//! The guide's consumer on Redis Streams, which needs Redis 6.2. It runs until SIGTERM or Ctrl-C.
//!
//! ```text
//! export BROKER_URL=redis://127.0.0.1:6379 LOCK_URL='redis://127.0.0.1:6379?app=examples&env=dev'
//! cargo run -p examples --features consumer --example consumer
//! redis-cli XADD orders '*' id 1 body 20      # shipped once, however often you send it
//! redis-cli XADD orders '*' id 2 body oops    # parked in `orders:dead` after five deliveries
//! redis-cli XADD orders '*' id 3 body label   # also takes the printer's lock
//! touch carrier.down                          # shipping fails until you remove this file
//! ```
//!
//! `recipe.rs` is the loop for any broker. Replace `streams.rs` if you have another one.

mod recipe;
mod streams;

use std::time::Duration;

use lockruntime::{LockManager, distributed_lock};

use crate::streams::Message;

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[distributed_lock(
    key = "orders:<message.id>",
    once = "7d",
    on_interrupted = "run",
    fingerprint = message.body,
    wait = "3s",
    max_hold = "10s"
)]
async fn handle(message: &Message) -> Result<(), Failure> {
    lockruntime::start_effect(); // From here on, the carrier may have acted.
    let outcome = ship(message).await;
    // As text, a lock error from inside `ship` can't pass for an outage, which is retried forever.
    outcome.map_err(|error| format!("{error:#}").into())
}

/// Stands for a call to a carrier, which takes the body's number of milliseconds. Send a real one
/// the message's id as its idempotency key, because a crash can repeat the call.
#[expect(clippy::print_stdout, reason = "the program shows what happens")]
async fn ship(message: &Message) -> Result<(), Failure> {
    if std::fs::exists("carrier.down")? {
        return Err("the carrier is down".into());
    }
    if message.body == b"label" {
        println!("ordering a label for {}", message.id);
        return print_label().await;
    }
    let millis = std::str::from_utf8(&message.body)?.parse()?;
    println!("shipping {}", message.id);
    tokio::time::sleep(Duration::from_millis(millis)).await;
    println!("shipped {}", message.id);
    Ok(())
}

/// Stands for a later step with a lock of its own.
#[distributed_lock(key = "printer", wait = "1s", max_hold = "5s")]
async fn print_label() -> Result<(), Failure> {
    tokio::time::sleep(Duration::from_millis(20)).await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    tracing_subscriber::fmt().init();
    // A wrong address should end the process, instead of being retried forever.
    streams::client()?;
    let locks = LockManager::from_env()?;
    let signal = lockruntime::web::shutdown_signal(); // SIGTERM or Ctrl-C
    // This must be below your supervisor's limit, which is 10 s by default in Docker.
    let budget = Duration::from_secs(20);
    let worker = recipe::consume(locks.clone());
    locks.serve(signal, budget, |_stop| worker).await
}
