//! The worker of `tasks.rs` in a process of its own.

use std::time::Duration;

use frameworks::tasks::{Failure, connect_queue, work};
use lockruntime::LockManager;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    tracing_subscriber::fmt().init();
    let locks = LockManager::from_env()?;
    let queue = connect_queue().await?;

    // Begin consumers.md
    let outcome = work(&locks, queue).await;
    locks.shutdown(Duration::from_secs(15)).await;
    outcome
    // End consumers.md
}
