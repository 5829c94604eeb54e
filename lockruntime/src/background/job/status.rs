//! The stored format of a job's status, which `PROTOCOL.md` describes.
//!
//! Times are Unix times in milliseconds. Each object keeps the fields that it doesn't know, so a
//! later release can add some while this one runs beside it.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::stored::{StoredValue, write_job_status};

/// Starts the key of each status. No text gives such a key, because an `@` is never escaped, and a
/// `%` always is.
pub(crate) const STATUS_PREFIX: &str = "%40job:";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Status {
    /// Grows with each change that an instance makes, which shows a restored snapshot.
    pub(super) version: u64,
    /// The current schedule comes first. During a deploy, the others may still have instances.
    pub(super) schedules: Vec<Track>,
    /// The latest run, under any schedule.
    pub(super) run: Option<Run>,
    pub(super) last_success: Option<u64>,
    /// The number of the latest request for a run. It is pending while `served` is lower.
    pub(super) requested: Option<u64>,
    pub(super) served: Option<u64>,
    /// When an instance last wrote back a status that the backend had lost.
    pub(super) restored: Option<u64>,
    #[serde(flatten)]
    pub(super) unknown: Map<String, Value>,
}

/// How far the job has come under one schedule.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Track {
    pub(super) schedule: String,
    /// The first due time that hasn't begun. A calendar never makes up an earlier one.
    pub(super) next_due: u64,
    /// The first due time since the last success, for the alert.
    pub(super) unfinished_since: u64,
    /// The latest period that has begun.
    pub(super) progress: Option<Progress>,
    #[serde(flatten)]
    pub(super) unknown: Map<String, Value>,
}

/// The attempts for one period. Schedules that share a period's number also share these.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Progress {
    pub(super) period: u64,
    pub(super) attempts: u32,
    pub(super) retry_at: Option<u64>,
    pub(super) is_finished: bool,
    /// The attempts belong to a request, and go on even if the period is finished.
    pub(super) is_requested: bool,
    #[serde(flatten)]
    pub(super) unknown: Map<String, Value>,
}

/// One attempt. Only the first three fields are known for a period that the job has found finished.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Run {
    pub(super) period: u64,
    pub(super) due: u64,
    pub(super) state: RunState,
    pub(super) attempt: Option<u32>,
    pub(super) max_attempts: Option<u32>,
    pub(super) is_requested: bool,
    /// The fencing token of the job's lock.
    pub(super) token: Option<u64>,
    pub(super) host: Option<String>,
    pub(super) started: Option<u64>,
    /// Only the run's own instance sets this.
    pub(super) ended: Option<u64>,
    #[serde(flatten)]
    pub(super) unknown: Map<String, Value>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum RunState {
    #[default]
    Running,
    Succeeded,
    Failed,
    ReachedLimit,
    /// It has stopped for a shutdown, and has given its attempt back.
    Stopped,
    /// Its lock has ended without a word from its instance.
    Interrupted,
}

impl Status {
    /// Reads a stored result. `None` if it isn't a status.
    pub(super) fn parse(text: &Arc<[u8]>) -> Option<Self> {
        let status: Self =
            serde_json::from_slice(StoredValue::parse(text.clone())?.json()?).ok()?;
        (!status.schedules.is_empty()).then_some(status)
    }

    pub(super) fn to_result(&self) -> Arc<[u8]> {
        write_job_status(&serde_json::to_vec(self).expect("a status has only JSON's types"))
    }

    pub(super) fn track(&self, schedule: &str) -> Option<&Track> {
        self.schedules.iter().find(|it| it.schedule == schedule)
    }

    /// The attempts for the period with this number, under any schedule.
    pub(super) fn progress(&self, period: u64) -> Option<&Progress> {
        let mut all = self.schedules.iter().flat_map(|track| &track.progress);
        all.find(|progress| progress.period == period)
    }

    pub(super) fn running(&self) -> Option<&Run> {
        self.run.as_ref().filter(|it| it.state == RunState::Running)
    }

    pub(super) fn has_request(&self) -> bool {
        self.requested > self.served
    }
}

impl Run {
    pub(super) fn is_last_attempt(&self) -> bool {
        self.max_attempts.is_some() && self.attempt >= self.max_attempts
    }
}

pub(super) fn to_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Foreign data can hold a time that RFC 3339 can't express, and formatting that would panic.
pub(super) fn to_date(millis: u64) -> SystemTime {
    const END_OF_YEAR_9999: u64 = 253_402_300_799_000;
    SystemTime::UNIX_EPOCH + Duration::from_millis(millis.min(END_OF_YEAR_9999))
}
