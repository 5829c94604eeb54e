//! Deletes expired rows in the background (invariant 9), including those of `within`, which can't
//! delete its own. Before that, it warns of environments that only their schemas tell apart.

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
/// How many rows of `within` one statement deletes. A call for one of their keys waits for it.
const COMMITS_BATCH: u64 = 1_000;
/// The backend doesn't need the table of `within`, so the role may lack it. This asks first, because
/// the server would log each refusal.
const MAY_SWEEP_COMMITS: &str = "
    SELECT coalesce(bool_and(has_table_privilege(to_regclass('lockruntime.commits'), action))
                    AND has_function_privilege(to_regprocedure('lockruntime.sweep_commits(integer)'), 'EXECUTE'), false) AS may
    FROM unnest(ARRAY['SELECT', 'UPDATE', 'DELETE']) action";
/// Neither a lock on that table nor a synchronous standby may keep a connection of the pool.
const SWEEP_COMMITS: &str = "
    SELECT CASE WHEN set_config('lock_timeout', '50ms', true) <> '' AND lockruntime.commit_as(false) <> ''
                THEN lockruntime.sweep_commits($1::integer)::bigint END AS swept";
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
            let has_more_locks = sweep(pool).await.unwrap_or(false);
            let has_more_commits = sweep_commits(pool).await.unwrap_or(false);
            if !has_more_locks && !has_more_commits {
                clock::sleep(INTERVAL).await;
            }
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

/// Like [`sweep`], for the rows of `within` and `transaction`.
async fn sweep_commits(pool: &Pool) -> Result<bool, BackendError> {
    let rights = pool.row(MAY_SWEEP_COMMITS, Vec::new()).await?;
    if !rights.get::<bool>("may")? {
        return Ok(false);
    }
    let until = clock::now() + INTERVAL;
    loop {
        let most = vec![Value::number(COMMITS_BATCH)];
        let has_more = pool.row(SWEEP_COMMITS, most).await?.number("swept")? == COMMITS_BATCH;
        if !has_more || clock::now() >= until {
            return Ok(has_more);
        }
    }
}
