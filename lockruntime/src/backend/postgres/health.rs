//! Checks the server, for `health` and for `lockctl doctor`.

use std::time::Duration;

use super::listener::Listener;
use super::pool::Pool;
use super::requests;
use super::value::Row;
use crate::backend::{AcquireRequest, Acquired, Check, CheckState, ServerInfo, WithdrawRequest};
use crate::error::{BackendError, BackendErrorKind};
use crate::health::{Finding, Health};
use crate::options::{Mode, Sharing};
use crate::token::{OwnerToken, ProcessId};

/// From this many transactions on, the dead rows that an old snapshot keeps make a busy key several times slower.
const OLD_SNAPSHOT: u64 = 50_000;

/// Needs neither the schema nor a right.
const STATUS: &str = "
    SELECT current_setting('server_version') AS version, current_setting('fsync')::boolean AS fsync,
           current_setting('autovacuum')::boolean AS autovacuum,
           current_setting('synchronous_standby_names') <> '' AS synchronous,
           (SELECT count(*) FROM pg_stat_replication) AS replicas,
           (SELECT sum(numbackends)::bigint FROM pg_stat_database) AS connections,
           current_setting('max_connections')::bigint AS most, oldest.*
    FROM (SELECT) nothing LEFT JOIN (
        SELECT pid::bigint, greatest(age(backend_xmin), age(backend_xid))::bigint AS age FROM pg_stat_activity
        WHERE datname = current_database() OR datname IS NULL ORDER BY age DESC NULLS LAST LIMIT 1) oldest ON true";

/// One thing that was checked.
struct Outcome {
    topic: &'static str,
    /// What to say if it is in order, or else the problem.
    result: Result<String, Finding>,
}

fn outcome(topic: &'static str, good: impl Into<String>, problem: Option<Finding>) -> Outcome {
    let result = problem.map_or_else(|| Ok(good.into()), Err);
    Outcome { topic, result }
}

pub(super) async fn health(pool: &Pool, listener: &Listener) -> Result<Health, BackendError> {
    let mut health = Health::new();
    match pool.row(STATUS, Vec::new()).await {
        Ok(status) => {
            health.server = Some(version(&status)?);
            let outcomes = outcomes(pool, listener, &status).await?;
            health
                .findings
                .extend(outcomes.into_iter().filter_map(|one| one.result.err()));
        }
        Err(error) => health.findings.push(lock_fails(error)?),
    }
    Ok(health)
}

pub(super) async fn checks(pool: &Pool, listener: &Listener) -> ServerInfo {
    let check = Check::new;
    let all = async {
        let status = pool.row(STATUS, Vec::new()).await?;
        let mut checks = vec![check("version", CheckState::Good, version(&status)?)];
        for Outcome { topic, result } in outcomes(pool, listener, &status).await? {
            let state = match &result {
                Ok(_) => CheckState::Good,
                Err(finding) if finding.is_fatal() => CheckState::Bad,
                Err(finding) if finding.is_warning() => CheckState::Warning,
                Err(_) => CheckState::Unknown,
            };
            checks.push(check(
                topic,
                state,
                result.unwrap_or_else(|finding| finding.to_string()),
            ));
        }
        let (state, result) = replicas(&status)?;
        checks.push(check("replicas", state, result.to_owned()));
        let (state, result) = connections(&status)?;
        checks.push(check("connections", state, result));
        Ok(checks)
    };
    let failed =
        |error: BackendError| vec![check("connection", CheckState::Bad, error.to_string())];
    ServerInfo {
        checks: all.await.unwrap_or_else(failed),
        address: pool.connector().name().to_owned(),
    }
}

fn version(status: &Row) -> Result<String, BackendError> {
    let version: &str = status.get("version")?;
    Ok(format!(
        "PostgreSQL {}",
        version.split(' ').next().unwrap_or(version)
    ))
}

async fn outcomes(
    pool: &Pool,
    listener: &Listener,
    status: &Row,
) -> Result<Vec<Outcome>, BackendError> {
    let unless = |good: bool, problem: &str| (!good).then(|| Finding::other(problem));
    let fails = trial(pool).await.err().map(lock_fails).transpose()?;
    let messages = if listener.is_wanted() {
        "LISTEN works"
    } else {
        "turned off with listen=no"
    };
    let (age, pid) = (
        status.optional("age")?.unwrap_or(0),
        status.optional("pid")?.unwrap_or(0),
    );
    let old = format!(
        "the server process {pid} has a snapshot that is {age} transactions old, so dead rows stay and busy keys slow down; end its \
         transaction, and set idle_in_transaction_session_timeout"
    );
    let unsafe_disk =
        "fsync is off, so after a power failure two calls can hold one lock; set fsync = on";
    let no_vacuum =
        "autovacuum is off, so the tables of the locks grow without end; set autovacuum = on";
    let mut outcomes = vec![
        outcome("locks", "a lock was acquired and released", fails),
        outcome("handoff messages", messages, listener.finding().await),
        outcome(
            "durability",
            "fsync is on",
            unless(status.get("fsync")?, unsafe_disk),
        ),
        outcome(
            "vacuum",
            "autovacuum is on",
            unless(status.get("autovacuum")?, no_vacuum),
        ),
        outcome(
            "oldest snapshot",
            format!("{age} transactions old"),
            unless(age < OLD_SNAPSHOT, &old),
        ),
    ];
    let credentials = pool.connector().credentials_finding();
    outcomes.extend(credentials.map(|finding| outcome("credentials", "", Some(finding))));
    Ok(outcomes)
}

/// Not a finding of `health`, because a replica that is never promoted does no harm.
fn replicas(status: &Row) -> Result<(CheckState, &'static str), BackendError> {
    Ok(
        match (status.get("synchronous")?, status.number("replicas")?) {
            (true, _) => (CheckState::Good, "commits wait for a synchronous replica"),
            (false, 0) => (CheckState::Good, "none"),
            (false, _) => (
                CheckState::Warning,
                "commits wait for no replica, so after a failover two calls can hold one lock; set synchronous_standby_names, and \
             synchronous_commit = on",
            ),
        },
    )
}

fn connections(status: &Row) -> Result<(CheckState, String), BackendError> {
    let (used, most) = (status.number("connections")?, status.number("most")?);
    Ok(if used * 10 < most * 9 {
        (CheckState::Good, format!("{used} of {most}"))
    } else {
        let advice = "raise max_connections, or put a pooler in front";
        (CheckState::Warning, format!("{used} of {most}; {advice}"))
    })
}

/// The finding for a request that was refused. Without a reply nothing is known, so that stays an error.
fn lock_fails(error: BackendError) -> Result<Finding, BackendError> {
    if matches!(
        error.kind(),
        BackendErrorKind::Timeout | BackendErrorKind::Unreachable
    ) {
        return Err(error);
    }
    let reason = error.to_string();
    Ok(Finding::LockFails { reason })
}

/// Acquires and releases a lock. All checks share one key, as readers, so that frequent checks add no rows.
async fn trial(pool: &Pool) -> Result<(), BackendError> {
    let time = Duration::from_secs(3);
    let request = AcquireRequest {
        mode: Mode::Reject,
        sharing: Sharing::Read,
        lease: time * 3,
        valid: time,
        ..AcquireRequest::new(
            "lockruntime:health",
            OwnerToken::new(ProcessId::random()),
            "",
        )
    };
    // rights can be revoked after a connection has checked them
    pool.row("SELECT lockruntime.check_rights()", Vec::new())
        .await?;
    let Acquired::Held { .. } = requests::acquire(pool, &request).await.outcome? else {
        return Err(pool.error(
            BackendErrorKind::Protocol,
            "a lock that was free was refused",
        ));
    };
    let withdrawal = WithdrawRequest::of(&request);
    requests::withdraw(pool, &withdrawal).await.map(drop)
}
