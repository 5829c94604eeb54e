//! Deletes expired rows in the background (invariant 9). Before that, it warns of environments that
//! only their schemas tell apart.

use std::time::Duration;

use tokio::sync::Notify;

use super::interrupted;
use super::pool::Pool;
use super::value::Value;
use crate::backend::Notifier;
use crate::error::BackendError;
use crate::health::Finding;
use crate::os::clock;
use crate::schema::KEEP_NAMES;

const INTERVAL: Duration = Duration::from_secs(60);
/// How many keys one statement deletes. Each takes an advisory lock.
const BATCH: u64 = 64;
/// How the channel of a manager begins whose names are `app` and `prod`, and so separate nothing.
const UNNAMED: &str = "lib_lock_wake:app:prod:";

pub(super) struct Sweeper {
    started: Notify,
    /// The schema that the URL names for another client.
    schema: Option<String>,
}

impl Sweeper {
    pub(super) fn new(schema: Option<String>) -> Self {
        let started = Notify::new();
        Self { started, schema }
    }

    /// This manager has acquired a lock. Until then it doesn't sweep, so a manager that only inspects never writes.
    pub(super) fn start(&self) {
        self.started.notify_one();
    }

    pub(super) async fn run(&self, pool: &Pool, channel: &str, notifier: &Notifier) {
        self.started.notified().await;
        if channel.starts_with(UNNAMED)
            && let Some(schema) = self.other_schema(pool).await
        {
            let finding = Finding::other(format!(
                "the schema {schema:?} doesn't isolate locks or `once` results: this manager \
                 shares them with every environment in this database that also uses \
                 app=app&env=prod. {KEEP_NAMES}"
            ));
            notifier.found(pool.connector().name(), &finding);
        }
        loop {
            // after an error, the next sweep tries again
            while let Ok(true) = sweep(pool).await {}
            clock::sleep(INTERVAL).await;
        }
    }

    /// The schema of the URL or of the session, if it may be that of one environment.
    async fn other_schema(&self, pool: &Pool) -> Option<String> {
        let sql = "SELECT current_schema()::text AS schema";
        let schema = match &self.schema {
            Some(schema) => schema.clone(),
            None => pool.row(sql, Vec::new()).await.ok()?.get("schema").ok()?,
        };
        Some(schema).filter(|it| !matches!(&**it, "" | "public" | "lockruntime"))
    }
}

/// Sweeps for up to one interval, because new marks must get their turn too (invariant 10).
/// Returns whether there is more to delete.
async fn sweep(pool: &Pool) -> Result<bool, BackendError> {
    if !interrupted::keep_names(pool, BATCH).await? {
        return Ok(false);
    }
    let sql = "SELECT lockruntime.sweep_locks($1) AS more";
    let until = clock::now() + INTERVAL;
    loop {
        let row = pool.row(sql, vec![Value::number(BATCH)]).await?;
        let has_more: bool = row.get("more")?;
        if !has_more || clock::now() >= until {
            return Ok(has_more);
        }
    }
}
