//! The consumer's loop from `examples/recipes/consumer_loop.md`, which is the same for every broker.

// Begin consumer_loop.md
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use lockruntime::{LockError, LockManager};
use tokio::time::{sleep, timeout};

use crate::streams::{Message, Queue};
use crate::{Failure, handle};

pub(crate) async fn consume(locks: LockManager) -> Result<(), Failure> {
    while !locks.is_shutting_down() {
        if let Err(error) = read_queue(&locks).await {
            eprintln!("the broker failed: {error:#}");
            sleep(Duration::from_secs(1)).await;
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
                return timeout(Duration::from_secs(3), message.acknowledge()).await?;
            };
            eprintln!("message {} failed: {error:#}", message.id);
            if !is_outage(&error) {
                return timeout(Duration::from_secs(3), message.reject()).await?;
            }
            sleep(Duration::from_secs(1)).await;
        }
        Ok(()) // the broker redelivers it
    };
    let extensions = async {
        loop {
            sleep(Duration::from_secs(2)).await;
            message.extend().await.ok(); // a failure only causes a duplicate
        }
    };
    tokio::select! { outcome = attempts => outcome, never = extensions => never }
}
// End consumer_loop.md

fn is_outage(error: &Failure) -> bool {
    use LockError::{Backend, Lost, NotConfigured, ShuttingDown, Unsupported};
    match error.downcast_ref() {
        None => false,
        Some(Lost { .. } | NotConfigured { .. } | ShuttingDown { .. } | Unsupported { .. }) => true,
        Some(error @ Backend { .. }) if !error.is_rolled_back() => true,
        Some(error) => error.is_busy() || error.is_safe_to_retry(),
    }
}
