//! Deletes expired rows in the background (invariant 9).

use std::time::Duration;

use tokio::sync::Notify;

use super::pool::Pool;
use super::value::Value;
use crate::clock;

const INTERVAL: Duration = Duration::from_secs(60);
/// How many keys one statement deletes. Each takes an advisory lock.
const BATCH: u64 = 64;

#[derive(Default)]
pub(super) struct Sweeper {
    started: Notify,
}

impl Sweeper {
    /// This manager has acquired a lock. Until then it doesn't sweep, so a manager that only inspects never writes.
    pub(super) fn start(&self) {
        self.started.notify_one();
    }

    pub(super) async fn run(&self, pool: &Pool) {
        self.started.notified().await;
        let sql = "SELECT lockruntime.sweep_locks($1) AS more";
        loop {
            // after an error, the next sweep tries again
            while let Ok(row) = pool.row(sql, vec![Value::number(BATCH)]).await
                && row.get("more").unwrap_or(false)
            {}
            clock::sleep(INTERVAL).await;
        }
    }
}
