//! Runs a job once, so that a test needn't wait for its period.

use std::fmt::Debug;
use std::time::Duration;

use lockruntime::{JobRun, LockManager};
use tests::timing;
use tokio::sync::mpsc;

/// Calls `job` with the `JobRun` of a schedule that stays open until `job` has finished.
pub(super) async fn run_once<E: Debug>(job: impl AsyncFnOnce(JobRun) -> Result<(), E>) {
    let (sender, mut runs) = mpsc::unbounded_channel();
    let scheduler = LockManager::memory();
    let schedule = scheduler
        .every("job:test", Duration::from_secs(3600))
        .until_success();
    let schedule = tokio::spawn(schedule.run(move |run| {
        let sender = sender.clone();
        async move {
            sender.send(run)?;
            sender.closed().await;
            Ok::<(), mpsc::error::SendError<JobRun>>(())
        }
    }));
    let run = timing::soon("the run starts", runs.recv()).await.unwrap();
    job(run).await.unwrap();
    schedule.abort();
}
