//! Checks the server, for `health` and for `lockctl doctor`.

mod activity;
mod eviction;
pub(super) mod hosts;
mod replicas;
mod schema;
mod server;
mod standbys;

use std::time::Duration;

use super::listener::Listener;
use super::login::protection;
use super::pool::Pool;
use super::requests;
use super::standbys::Standbys;
use super::value::Row;
use crate::backend::{AcquireRequest, Acquired, Check, CheckState, ServerInfo, WithdrawRequest};
use crate::error::{BackendError, BackendErrorKind};
use crate::health::{Finding, Health};
use crate::options::{Mode, Sharing};
use crate::token::{OwnerToken, ProcessId};

/// What to say if the thing that was checked is in order, or else the problem.
type Verdict = Result<String, Finding>;
/// A topic and its verdict.
type Outcome = (&'static str, Verdict);

fn problem(text: impl Into<String>) -> Verdict {
    Err(Finding::other(text))
}

/// A check for which the role lacks a right doesn't keep the others from running.
fn outcome(
    topic: &'static str,
    checked: Result<Verdict, BackendError>,
) -> Result<Outcome, BackendError> {
    match checked {
        Err(error) if error.kind() == BackendErrorKind::Permission => {
            // the advice after the server's own words is about the schema's tables
            let error = error.to_string();
            let reason = error.split("; ").next().unwrap_or_default();
            Ok((topic, Err(Finding::not_checked(topic, reason))))
        }
        checked => Ok((topic, checked?)),
    }
}

pub(super) async fn health(pool: &Pool, listener: &Listener) -> Result<Health, BackendError> {
    let mut health = Health::new();
    match pool.row(server::SETTINGS, Vec::new()).await {
        Ok(settings) => {
            health.server = Some(server::version(&settings)?);
            let outcomes = outcomes(pool, listener, &settings).await?;
            let findings = outcomes.into_iter().filter_map(|(_, it)| it.err());
            health.findings.extend(findings);
        }
        Err(error) => health.findings.push(lock_fails(error)?),
    }
    Ok(health)
}

pub(super) async fn checks(pool: &Pool, listener: &Listener, standbys: &Standbys) -> ServerInfo {
    let all = async {
        let settings = pool.row(server::SETTINGS, Vec::new()).await?;
        let mut all = vec![("version", Ok(server::version(&settings)?))];
        all.extend(outcomes(pool, listener, &settings).await?);
        // these aren't findings of `health`, because they only do harm on a bad day
        all.extend([
            outcome("schema", schema::check(pool).await)?,
            outcome("eviction", eviction::check(pool).await)?,
            outcome("activity", activity::check(pool).await)?,
        ]);
        all.extend(check_replication(pool, standbys).await?);
        all.extend([
            outcome("connections", server::connections(pool).await)?,
            outcome("pooler", server::pooler(pool).await)?,
        ]);
        all.extend(schema::sweep(pool).await?.map(|verdict| ("sweep", verdict)));
        Ok(all.into_iter().map(check).collect())
    };
    let failed =
        |error: BackendError| vec![Check::new("connection", CheckState::Bad, error.to_string())];
    let mut checks = all.await.unwrap_or_else(failed);
    // A wrong host is a likely cause of other failures, so this runs despite them.
    match hosts::check(pool).await {
        Ok(hosts) => checks.extend(hosts),
        Err(_) if checks.iter().any(|it| it.topic == "connection") => {}
        Err(error) => checks.push(check((
            "host",
            Err(Finding::not_checked("the hosts", error.to_string())),
        ))),
    }
    ServerInfo {
        checks,
        address: pool.connector().name().to_owned(),
    }
}

/// This follows the test lock, whose write an absent standby lacks.
async fn check_replication(pool: &Pool, standbys: &Standbys) -> Result<[Outcome; 2], BackendError> {
    let exempt = &standbys.never_promoted;
    let [replicas, standbys] = match standbys::await_standbys(pool, standbys).await {
        Ok((look, target)) => [
            replicas::check(&look, exempt),
            standbys::check(pool, &look, exempt, target).await,
        ],
        Err(error) if error.kind().is_transient() && error.kind() != BackendErrorKind::ReadOnly => {
            return Err(error);
        }
        Err(error) => [
            Err(Finding::not_checked("replicas", error.to_string())),
            if exempt.is_all() {
                Ok(format!(
                    "calls with \"refuse\" wait for no standby, with {exempt}"
                ))
            } else {
                problem(format!("calls with \"refuse\" fail: {error}"))
            },
        ],
    };
    Ok([("replicas", replicas), ("standbys", standbys)])
}

fn check((topic, verdict): Outcome) -> Check {
    let state = match &verdict {
        Ok(_) => CheckState::Good,
        Err(finding) if finding.is_fatal() => CheckState::Bad,
        Err(finding) if finding.is_warning() => CheckState::Warning,
        Err(_) => CheckState::Unknown,
    };
    let result = verdict.unwrap_or_else(|finding| finding.to_string());
    Check::new(topic, state, result)
}

async fn outcomes(
    pool: &Pool,
    listener: &Listener,
    settings: &Row,
) -> Result<Vec<Outcome>, BackendError> {
    let locks = match trial(pool).await {
        Ok(()) => Ok("a lock was acquired and released".to_owned()),
        Err(error) => Err(lock_fails(error)?),
    };
    let mut outcomes = vec![
        ("locks", locks),
        outcome("handoff messages", server::messages(pool, listener).await)?,
        ("durability", server::durability(settings)?),
        ("vacuum", server::vacuum(settings)?),
        outcome("oldest snapshot", server::oldest_snapshot(pool).await)?,
        ("encryption", protection(&pool.connector().servers)),
    ];
    let credentials = pool.connector().credentials_finding();
    outcomes.extend(credentials.map(|finding| ("credentials", Err(finding))));
    Ok(outcomes)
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
pub(super) async fn trial(pool: &Pool) -> Result<(), BackendError> {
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
            "failed to acquire an uncontended test lock",
        ));
    };
    let withdrawal = WithdrawRequest::of(&request);
    requests::withdraw(pool, &withdrawal).await.map(drop)
}
