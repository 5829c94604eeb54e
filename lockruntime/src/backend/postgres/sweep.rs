//! Deletes expired rows in the background (invariant 9). Before that, it warns of a missing migration.

use std::time::Duration;

use tokio::sync::Notify;

use super::health::schema;
use super::pool::Pool;
use super::value::Value;
use crate::backend::Notifier;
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

    pub(super) async fn run(&self, pool: &Pool, notifier: &Notifier) {
        self.started.notified().await;
        let sql = "SELECT lockruntime.sweep_locks($1) AS more";
        let mut knows_schema = false;
        loop {
            if !knows_schema {
                let checked = schema::check(pool).await;
                knows_schema = !(checked.as_ref()).is_err_and(|error| error.kind().is_transient());
                if let Ok(Err(finding)) = checked {
                    notifier.found(pool.connector().name(), &finding);
                }
            }
            // after an error, the next sweep tries again
            while let Ok(row) = pool.row(sql, vec![Value::number(BATCH)]).await
                && row.get("more").unwrap_or(false)
            {}
            clock::sleep(INTERVAL).await;
        }
    }
}
