//! The loop of the guide to background work, which the examples `skip_job` and `leader` share.

use std::time::Duration;

use lockruntime::LockManager;

pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Survives errors and panics, and ends at a shutdown without cancelling the work in progress.
pub(crate) async fn repeat<F>(locks: LockManager, pause: Duration, work: impl Fn(LockManager) -> F)
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let attempts = async {
        while !locks.is_shutting_down() {
            // The task catches a panic, and runs on when this loop ends. `scope` gives it the manager.
            match tokio::spawn(locks.scope(work(locks.clone()))).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => eprintln!("background work failed: {error}"),
                Err(panic) => eprintln!("background work failed: {panic}"),
            }
            tokio::time::sleep(pause).await;
        }
    };
    tokio::select! {
        () = attempts => {}
        () = locks.shutdown_requested() => {}
    }
}
