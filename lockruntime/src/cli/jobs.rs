//! `jobs`: lists the scheduled jobs, asks for a run, and forgets a job that was removed.

use std::io;
use std::time::SystemTime;

use super::args::JobsCommand;
use super::locks::write_gaps;
use super::render::{self, Cell, Tone, cell, table, toned};
use super::{NO_REPLY, NOT_HELD, Outcome, SUCCESS, Screen, Stop, USAGE_ERROR};
use crate::background::{JobState, JobStatus};
use crate::key::LockKey;
use crate::manager::LockManager;
use crate::os::clock;
use crate::report::jobs::{JobList, format_date, needs_attention, summarize};
use crate::report::{label, time};

/// `lockctl jobs`.
pub(super) async fn jobs(
    locks: &LockManager,
    command: Option<JobsCommand>,
    screen: &mut Screen<'_>,
) -> Outcome {
    if !locks.stores_results() {
        let why = "this backend stores no results, so it has no jobs";
        return Err(Stop::Failed(why.to_owned(), USAGE_ERROR));
    }
    match command {
        None => list(locks, screen).await,
        Some(JobsCommand::Run { key }) => run(locks, &parse_key(locks, &key)?, screen).await,
        Some(JobsCommand::Forget { key }) => forget(locks, &parse_key(locks, &key)?, screen).await,
    }
}

/// A listed key may be longer than our limit, because its service may have a higher one.
pub(super) fn parse_key(locks: &LockManager, text: &str) -> Result<LockKey, Stop> {
    match LockKey::from_listed(text) {
        Some(key) => Ok(key),
        None => Ok(locks.key_as_listed(text)?),
    }
}

async fn list(locks: &LockManager, screen: &mut Screen<'_>) -> Outcome {
    let list = JobList::read(locks).await?;
    if screen.json {
        writeln!(screen.out, "{}", render::json(&list.to_json()))?;
    } else {
        write_gaps(&list.gaps, screen)?;
        if list.jobs.is_empty() {
            writeln!(screen.out, "no jobs were found {}", name_system(locks))?;
        } else {
            write_table(&list, screen)?;
        }
    }
    Ok(if list.gaps.is_empty() {
        SUCCESS
    } else {
        NO_REPLY
    })
}

fn write_table(list: &JobList, screen: &mut Screen<'_>) -> io::Result<()> {
    let date = |time: Option<SystemTime>| cell(time.map_or_else(|| "-".to_owned(), format_date));
    let to_row = |(key, status): &(LockKey, JobStatus)| {
        vec![
            cell(label(key.as_str())),
            state_cell(status),
            cell(describe_attempt(status).unwrap_or_else(|| "-".to_owned())),
            date(status.started),
            cell(status.host.as_deref().unwrap_or("-")),
            date(status.last_success),
            date(Some(status.next_due)),
            cell(&status.schedule),
        ]
    };
    let rows: Vec<_> = list.jobs.iter().map(to_row).collect();
    let head = [
        "JOB",
        "STATE",
        "ATTEMPT",
        "STARTED",
        "HOST",
        "LAST SUCCESS",
        "NEXT DUE",
        "SCHEDULE",
    ];
    table(screen.out, screen.colored, &head, &rows)
}

async fn run(locks: &LockManager, key: &LockKey, screen: &mut Screen<'_>) -> Outcome {
    let Some(status) = locks.read_job_status(key).await? else {
        return Err(refuse_unknown(locks, key));
    };
    if !locks.request_run(key).await? {
        return Err(refuse_unknown(locks, key));
    }
    let when = if matches!(status.state, JobState::Running | JobState::Unresponsive) {
        "within a minute after the current run has ended"
    } else if status.is_overdue {
        "once one is up, but the job is overdue, so there may be none"
    } else {
        "within a minute"
    };
    let show = screen.advice.command("show", key.as_str(), "");
    writeln!(
        screen.notes(),
        "requested a run of {}; an instance starts it {when}\nTo check it: {show}",
        label(key.as_str())
    )?;
    if screen.json {
        let value = serde_json::json!({ "key": key.as_str(), "requested": true });
        writeln!(screen.out, "{}", render::json(&value))?;
    }
    Ok(SUCCESS)
}

async fn forget(locks: &LockManager, key: &LockKey, screen: &mut Screen<'_>) -> Outcome {
    if !locks.forget_job(key).await? {
        return Err(refuse_unknown(locks, key));
    }
    writeln!(
        screen.notes(),
        "forgot the status of {}; an instance that still has this job writes it back",
        label(key.as_str())
    )?;
    if screen.json {
        let value = serde_json::json!({ "key": key.as_str(), "forgotten": true });
        writeln!(screen.out, "{}", render::json(&value))?;
    }
    Ok(SUCCESS)
}

fn refuse_unknown(locks: &LockManager, key: &LockKey) -> Stop {
    let message = format!(
        "nothing was changed, because there is no job {} {}; `lockctl jobs` lists those that an \
         instance has started",
        label(key.as_str()),
        name_system(locks)
    );
    Stop::Failed(message, NOT_HELD)
}

/// With a wrong `--app` or `--env`, every job looks unknown.
fn name_system(locks: &LockManager) -> String {
    let (app, environment) = locks.system();
    format!("under app {app} and env {environment}")
}

/// Writes a job's status for `show`.
pub(super) fn write_status(
    key: &str,
    status: &JobStatus,
    screen: &mut Screen<'_>,
) -> io::Result<()> {
    let date = |time: Option<SystemTime>| time.map(|time| cell(describe_date(time)));
    let fields = [
        ("schedule", Some(cell(&status.schedule))),
        ("state", Some(state_cell(status))),
        ("due", date(status.due)),
        ("attempt", describe_attempt(status).map(cell)),
        ("host", status.host.as_deref().map(cell)),
        ("started", date(status.started)),
        ("ended", date(status.ended)),
        ("retry", date(status.retry_at)),
        (
            "last success",
            date(status.last_success).or_else(|| Some(cell("none"))),
        ),
        ("next due", date(Some(status.next_due))),
    ];
    let to_row = |(name, value)| Some(vec![cell(""), toned(name, Tone::Faint), value?]);
    let rows: Vec<_> = fields.into_iter().filter_map(to_row).collect();
    writeln!(screen.out, "\nThis key belongs to a scheduled job.")?;
    table(screen.out, screen.colored, &[], &rows)?;
    if status.is_overdue {
        writeln!(
            screen.out,
            "No instance has started it when it should have, so check that one is up. If you have \
             removed the job: {}",
            screen.advice.command("jobs forget", key, "")
        )?;
    } else if matches!(status.state, JobState::Failed | JobState::ReachedLimit) {
        writeln!(screen.out, "The error is in the log of that host.")?;
    }
    let run = screen.advice.command("jobs run", key, "");
    writeln!(screen.out, "To run it now: {run}")
}

fn state_cell(status: &JobStatus) -> Cell {
    let tone = if needs_attention(status) {
        Tone::Bad
    } else if status.state == JobState::Succeeded {
        Tone::Good
    } else {
        Tone::Plain
    };
    toned(summarize(status), tone)
}

fn describe_attempt(status: &JobStatus) -> Option<String> {
    let attempt = status.attempt?;
    Some(match status.max_attempts {
        Some(most) => format!("{attempt} of {most}"),
        None => attempt.to_string(),
    })
}

fn describe_date(date: SystemTime) -> String {
    match clock::wall_time().duration_since(date) {
        Ok(age) => format!("{} ({} ago)", format_date(date), time(age)),
        Err(ahead) => format!("{} (in {})", format_date(date), time(ahead.duration())),
    }
}
