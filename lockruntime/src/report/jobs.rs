//! Describes scheduled jobs, for `lockctl jobs` and the dashboard.

use std::time::SystemTime;

use serde_json::{Value, json};

use super::label;
use crate::background::{JobState, JobStatus};
use crate::error::BackendError;
use crate::key::LockKey;
use crate::manager::LockManager;
use crate::os::clock;

/// The jobs of one `app` and `env`.
#[derive(Debug)]
pub(crate) struct JobList {
    /// Those that need attention come first, and each group is sorted by key.
    pub(crate) jobs: Vec<(LockKey, JobStatus)>,
    /// Why jobs may be missing, with one sentence for each reason.
    pub(crate) gaps: Vec<String>,
    read_at: SystemTime,
}

impl JobList {
    /// This scans all results, so it takes longer on a large server. A quorum and `none://` have
    /// no jobs.
    pub(crate) async fn read(locks: &LockManager) -> Result<Self, BackendError> {
        let read_at = clock::wall_time();
        let (mut jobs, gaps) = if locks.has_backend() && locks.capabilities().once {
            locks.list_jobs().await?
        } else {
            Default::default()
        };
        jobs.sort_by_key(|(_, status)| (!needs_attention(status), !status.has_given_up));
        Ok(Self {
            jobs,
            gaps,
            read_at,
        })
    }

    pub(crate) fn to_json(&self) -> Value {
        let jobs = self.jobs.iter();
        let jobs: Vec<_> = jobs.map(|(key, it)| job(key.as_str(), it)).collect();
        json!({
            "jobs": jobs,
            "complete": self.gaps.is_empty(),
            "gaps": self.gaps,
            "readAt": format_date(self.read_at),
        })
    }
}

/// Whether the latest run has failed, or nobody runs the job.
pub(crate) fn needs_attention(status: &JobStatus) -> bool {
    match status.state {
        JobState::Waiting | JobState::Running | JobState::Succeeded | JobState::Stopped => {
            status.is_overdue
        }
        JobState::Unresponsive
        | JobState::Failed
        | JobState::ReachedLimit
        | JobState::Interrupted => true,
    }
}

/// The state in JSON, and for people.
fn name_state(state: JobState) -> (&'static str, &'static str) {
    match state {
        JobState::Waiting => ("waiting", "not run yet"),
        JobState::Running => ("running", "running"),
        JobState::Unresponsive => ("unresponsive", "not renewed"),
        JobState::Succeeded => ("succeeded", "succeeded"),
        JobState::Failed => ("failed", "failed"),
        JobState::ReachedLimit => ("reachedLimit", "reached its limit"),
        JobState::Stopped => ("stopped", "stopped for a shutdown"),
        JobState::Interrupted => ("interrupted", "interrupted"),
    }
}

/// The state with what follows from it, such as `failed, gave up`.
pub(crate) fn summarize(status: &JobStatus) -> String {
    let mut parts = vec![name_state(status.state).1];
    parts.extend(status.has_given_up.then_some("gave up"));
    let is_taken_over = status.state == JobState::Interrupted && !status.has_given_up;
    parts.extend((status.retry_at.is_some() || is_taken_over).then_some("will retry"));
    parts.extend(status.is_overdue.then_some("overdue"));
    parts.extend(status.is_requested.then_some("run requested"));
    parts.join(", ")
}

pub(crate) fn format_date(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(time).to_string()
}

pub(crate) fn job(key: &str, status: &JobStatus) -> Value {
    json!({
        "key": key,
        "label": label(key),
        "schedule": status.schedule,
        "state": name_state(status.state).0,
        "summary": summarize(status),
        "needsAttention": needs_attention(status),
        "gaveUp": status.has_given_up,
        "overdue": status.is_overdue,
        "requested": status.is_requested,
        "attempt": status.attempt,
        "maxAttempts": status.max_attempts,
        "host": status.host,
        "dueAt": status.due.map(format_date),
        "startedAt": status.started.map(format_date),
        "endedAt": status.ended.map(format_date),
        "lastSuccessAt": status.last_success.map(format_date),
        "retryAt": status.retry_at.map(format_date),
        "nextDueAt": format_date(status.next_due),
    })
}
