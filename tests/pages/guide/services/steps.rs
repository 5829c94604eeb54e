//! Work that the suite `deploys` can watch and steer, through files in the working directory.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use lockruntime::{LockError, LockManager};
use tests::timing;

use crate::ledger::Failure;

/// This many of a page's seconds, at the speed that the test has chosen, if any.
pub(crate) fn seconds(count: u32) -> Duration {
    if std::env::var_os("SECOND_MS").is_some() {
        read_millis("SECOND_MS") * count
    } else {
        Duration::from_secs(count.into())
    }
}

/// A page's limit on a piece of work. A test's pause counts against it, and lasts as long as other
/// processes take, so it is only shortened for a test that waits for it.
pub(crate) fn work_limit(count: u32) -> Duration {
    if Path::new("short_limits").exists() {
        seconds(count)
    } else {
        Duration::from_secs(count.into())
    }
}

pub(crate) fn read_millis(variable: &str) -> Duration {
    Duration::from_millis(std::env::var(variable).unwrap().parse().unwrap())
}

/// Appends a line to the journal that all instances share.
pub(crate) fn record(event: &str) {
    let line = format!("{} {event}\n", std::process::id());
    let journal = File::options().append(true).open("journal");
    journal.unwrap().write_all(line.as_bytes()).unwrap();
}

pub(crate) async fn wait_while_set(flag: &str) {
    while Path::new(flag).exists() {
        timing::pass(timing::tick()).await;
    }
}

/// Records the start and the end of a step. In between, it suffers the faults that the test has
/// set. Two steps on one resource must never overlap.
pub(crate) async fn perform(step: &str, resource: &str, length: Duration) -> Result<(), Failure> {
    let resource = File::create(format!("resource-{resource}"))?;
    if resource.try_lock().is_err() {
        record(&format!("overlap {step}"));
    }
    record(&format!("start {step}"));
    wait_while_set("pause").await;
    assert!(fs::remove_file("panic").is_err(), "the step panics");
    if fs::remove_file("hang").is_ok() {
        std::future::pending::<()>().await;
    }
    if Path::new("fail").exists() {
        return Err("the step fails".into());
    }
    timing::pass(length).await;
    record(&format!("end {step}"));
    Ok(())
}

/// Records the signal, and then the moment at which the locks shut down.
pub(crate) async fn record_shutdown(locks: LockManager) {
    locks.shutdown_requested().await;
    record("signal");
    while !matches!(
        locks.lock("probe").run(async || {}).await,
        Err(LockError::ShuttingDown { .. })
    ) {
        timing::pass(timing::tick()).await;
    }
    record("shutdown");
}
