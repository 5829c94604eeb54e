//! The server's settings and state, and what stands in front of it.

use super::{Verdict, problem};
use crate::backend::postgres::failure::ONLY_PRIMARY;
use crate::backend::postgres::listener::Listener;
use crate::backend::postgres::pool::Pool;
use crate::backend::postgres::value::Row;
use crate::error::BackendError;
use crate::health::Finding;

/// From this many transactions on, the dead rows that an old snapshot keeps make a busy key several times slower.
const OLD_SNAPSHOT: u64 = 50_000;
/// How many statements look for a pooler that sends some of them to a replica.
const PROBES: usize = 8;

/// Needs neither the schema nor a right.
pub(super) const SETTINGS: &str = "
    SELECT current_setting('server_version') AS version, current_setting('fsync')::boolean AS fsync,
           current_setting('autovacuum')::boolean AS autovacuum,
           coalesce(current_setting('neon.timeline_id', true), '') <> ''
               OR current_setting('synchronous_standby_names') = 'walproposer' AS neon";

/// A transaction that writes, in any database, is part of all later snapshots. So it comes before the snapshots of the same age.
const OLDEST: &str = "
    SELECT coalesce(who, '') AS who, coalesce(age, 0)::bigint AS age FROM (SELECT) nothing LEFT JOIN (
        SELECT format('the server process %s', pid) AS who, age(backend_xid), true AS writes FROM pg_stat_activity UNION ALL
        SELECT format('the prepared transaction %L', gid), age(transaction), true FROM pg_prepared_xacts UNION ALL
        SELECT format('the server process %s', pid), age(backend_xmin), false FROM pg_stat_activity
        WHERE (datname = current_database() OR datname IS NULL) AND usesysid IS NOT NULL AND pid <> pg_backend_pid()
        ORDER BY age DESC NULLS LAST, writes DESC LIMIT 1) oldest ON true";

const CONNECTIONS: &str = "
    SELECT sum(numbackends)::bigint AS used, current_setting('max_connections')::bigint AS most FROM pg_stat_database";

/// A server gets `application_name` with the login. A pooler has logged in before, and passes the name on with `SET`.
const ROUTE: &str = "
    SELECT pg_is_in_recovery() AS replica,
           EXISTS (SELECT FROM pg_settings WHERE name = 'application_name' AND source = 'session') AS pooled";

pub(super) fn version(settings: &Row) -> Result<String, BackendError> {
    let version: &str = settings.get("version")?;
    let number = version.split(' ').next().unwrap_or(version);
    Ok(format!("PostgreSQL {number}"))
}

pub(super) fn durability(settings: &Row) -> Result<Verdict, BackendError> {
    Ok(if settings.get("fsync")? {
        Ok("fsync is on".to_owned())
    } else if settings.get("neon")? {
        Ok("Neon replicates each commit to other machines, so it doesn't need fsync".to_owned())
    } else {
        problem(
            "fsync is off, so after a power failure two calls can hold the same lock, and \
             results and marks can be lost; set fsync = on",
        )
    })
}

pub(super) fn vacuum(settings: &Row) -> Result<Verdict, BackendError> {
    Ok(if settings.get("autovacuum")? {
        Ok("autovacuum is on".to_owned())
    } else {
        problem("autovacuum is off, so the lock tables grow indefinitely; set autovacuum = on")
    })
}

pub(super) async fn messages(pool: &Pool, listener: &Listener) -> Result<Verdict, BackendError> {
    if !listener.is_wanted() {
        return Ok(Ok("turned off with listen=no".to_owned()));
    }
    // the same limit as in `lockruntime.wake`
    let is_full = "SELECT pg_notification_queue_usage() >= 0.9 AS is_full";
    if pool.row(is_full, Vec::new()).await?.get("is_full")? {
        return Ok(problem(
            "the NOTIFY queue is full, so waiters are delayed by up to one heartbeat (500 ms by \
             default); terminate the listening session that has a transaction open (the server \
             log names it)",
        ));
    }
    Ok((listener.finding().await).map_or_else(|| Ok("LISTEN works".to_owned()), Err))
}

pub(super) async fn oldest_snapshot(pool: &Pool) -> Result<Verdict, BackendError> {
    let oldest = pool.row(OLDEST, Vec::new()).await?;
    let (who, age) = (oldest.get::<&str>("who")?, oldest.number("age")?);
    Ok(if age < OLD_SNAPSHOT {
        Ok(format!("{age} transactions old"))
    } else {
        problem(format!(
            "{who} has a snapshot that is {age} transactions old, so dead rows can't be vacuumed \
             and contended keys slow down; end its transaction, and set \
             idle_in_transaction_session_timeout"
        ))
    })
}

pub(super) async fn connections(pool: &Pool) -> Result<Verdict, BackendError> {
    let row = pool.row(CONNECTIONS, Vec::new()).await?;
    let (used, most) = (row.number("used")?, row.number("most")?);
    Ok(if used * 10 < most * 9 {
        Ok(format!("{used} of {most}"))
    } else {
        problem(format!(
            "{used} of {most} connections are in use; raise max_connections, or use a connection \
             pooler"
        ))
    })
}

/// The server can't see which clients share a pool, so a pooler alone is no problem.
pub(super) async fn pooler(pool: &Pool) -> Result<Verdict, BackendError> {
    let mut is_pooled = false;
    for _ in 0..PROBES {
        let route = pool.row(ROUTE, Vec::new()).await?;
        if route.get("replica")? {
            let reason = format!("a statement was routed to a replica; {ONLY_PRIMARY}");
            return Ok(Err(Finding::lock_fails(reason)));
        }
        is_pooled |= route.get::<bool>("pooled")?;
    }
    let advice = "pooler detected: the manager needs its own pool, because locks are lost if your \
                  transactions use up all connections; in PgBouncer, give it its own role, or its \
                  own entry in [databases]";
    Ok(Ok(
        if is_pooled { advice } else { "none detected" }.to_owned()
    ))
}
