//! What a job does next, and how each step changes its status. These functions are pure.
//!
//! The numbers refer to the invariants in [the job's module](super).

use std::time::Duration;

use super::schedule::{Period, Schedule};
use super::status::{Progress, Run, RunState, Status, Track, to_millis};

/// By how much the instances' clocks may differ. A time that is further ahead is taken for the work
/// of a wrong clock, which must not stop the job.
pub(super) const CLOCK_TOLERANCE: Duration = Duration::from_mins(2);
/// How many schedules a status remembers. A deploy has two, and its rollback may add one.
const MOST_SCHEDULES: usize = 4;
/// The alert fires no earlier after a due time, which covers a scrape interval and a deploy.
pub(super) const SHORTEST_ALERT_DELAY: Duration = Duration::from_mins(10);
/// The alert waits no longer for a job that isn't running.
const LONGEST_ALERT_DELAY: Duration = Duration::from_hours(1);

/// The settings of a job that its rule depends on.
#[derive(Clone, Debug)]
pub(super) struct Rule {
    pub(super) schedule: Schedule,
    /// The schedule's text, which names its [`Track`].
    pub(super) name: String,
    pub(super) max_attempts: Option<u32>,
}

/// What an instance does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Nothing is to do before the next due time or request.
    Wait,
    WaitUntil(Duration),
    /// Find out whether the run in the status still has its lock.
    CheckRun,
    Start(Start),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Start {
    pub(super) period: Period,
    pub(super) attempt: u32,
    /// The run belongs to a request, so the period's key doesn't stop it.
    pub(super) is_requested: bool,
}

/// How a run has ended, as its own instance knows it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ending {
    pub(super) token: u64,
    pub(super) state: RunState,
    pub(super) time: Duration,
    pub(super) retry_at: Option<Duration>,
}

impl Rule {
    pub(super) fn new(schedule: Schedule, max_attempts: Option<u32>) -> Self {
        Self {
            name: schedule.to_string(),
            schedule,
            max_attempts,
        }
    }

    /// The whole rule.
    pub(super) fn decide(&self, status: &Status, now: Duration) -> Step {
        let Some(track) = status.track(&self.name) else {
            return Step::Wait;
        };
        let period = self.current_period(track, now);
        if let Some(time) = end_of_restoring(status, period, now) {
            return Step::WaitUntil(time);
        }
        if status.running().is_some() {
            return Step::CheckRun;
        }
        let start = |attempt, is_requested| {
            Step::Start(Start {
                period,
                attempt,
                is_requested,
            })
        };
        if status.has_request() {
            return start(1, true);
        }
        let Some(progress) = status.progress(period.number) else {
            let is_too_old = self.schedule.is_calendar() && to_millis(period.due) < track.next_due;
            if is_too_old {
                return Step::Wait;
            }
            return start(1, false);
        };
        let is_open = progress.is_requested || (!progress.is_finished && period.due <= now);
        if !is_open
            || self
                .max_attempts
                .is_some_and(|max| progress.attempts >= max)
        {
            return Step::Wait;
        }
        match progress.retry_at.map(Duration::from_millis) {
            Some(retry_at) if now < retry_at => Step::WaitUntil(retry_at),
            Some(_) | None => start(progress.attempts.saturating_add(1), progress.is_requested),
        }
    }

    /// The period at `now`, or a later one that a faster clock has begun (invariant 5).
    fn current_period(&self, track: &Track, now: Duration) -> Period {
        let period = self.schedule.period_at(now);
        let Some(progress) = &track.progress else {
            return period;
        };
        let begun = self.schedule.due_of(progress.period);
        if begun > period.due && begun <= period.next_due.max(now + CLOCK_TOLERANCE) {
            return self.schedule.period_at(begun);
        }
        period
    }

    /// Makes the status know this schedule. `is_new` says that this instance has just started.
    pub(super) fn register(&self, status: &mut Status, now: Duration, is_new: bool) {
        // A deploy that brings an earlier schedule back is a change too (invariant 4).
        let is_changed = match status.schedules.first() {
            Some(current) if is_new => current.schedule != self.name,
            Some(_) | None => status.track(&self.name).is_none(),
        };
        if is_changed {
            self.make_current(status);
        }
        let Some(track) = status.track(&self.name) else {
            return;
        };
        let period = self.current_period(track, now);
        let next_due = to_millis(period.next_due);
        // A clock that was far ahead would otherwise stop the job until its time.
        let is_too_late = track.next_due > next_due;
        let shared = status.progress(period.number).cloned();
        if let Some(track) = self.own_track(status)
            && (is_changed || is_too_late)
        {
            track.next_due = next_due;
            track.unfinished_since = next_due;
        }
        if let Some(progress) = shared {
            self.set_progress(status, period, progress);
        }
    }

    /// Counts an attempt before it starts (invariant 2).
    pub(super) fn begin(
        &self,
        status: &mut Status,
        start: Start,
        token: u64,
        host: &str,
        now: Duration,
    ) {
        let mut progress = find_progress(status, start.period);
        progress.attempts = start.attempt;
        progress.retry_at = None;
        progress.is_requested = start.is_requested;
        self.set_progress(status, start.period, progress);
        self.replace_abandoned_schedule(status, now);
        status.served = status.served.max(status.requested);
        // Tokens grow even if the backend loses its data, so no status from before this run can be
        // written back over it.
        status.version = status.version.max(token);
        status.run = Some(Run {
            period: start.period.number,
            due: to_millis(start.period.due),
            attempt: Some(start.attempt),
            max_attempts: self.max_attempts,
            is_requested: start.is_requested,
            token: Some(token),
            host: Some(host.to_owned()),
            started: Some(to_millis(now)),
            ..Run::default()
        });
    }

    /// Records a period whose key has a result, although the status doesn't have its run.
    /// `is_success` says that the result is this job's own.
    pub(super) fn skip(
        &self,
        status: &mut Status,
        period: Period,
        is_success: bool,
        now: Duration,
    ) {
        let mut progress = find_progress(status, period);
        finish(&mut progress);
        self.set_progress(status, period, progress);
        self.replace_abandoned_schedule(status, now);
        if is_success {
            let due = to_millis(period.due);
            status.last_success = status.last_success.max(Some(due));
            status.run = Some(Run {
                period: period.number,
                due,
                state: RunState::Succeeded,
                ..Run::default()
            });
        }
    }

    /// The time at which the alert fires for a calendar, unless a run succeeds before.
    pub(super) fn alert_deadline(&self, status: &Status) -> Option<Duration> {
        let due = Duration::from_millis(status.track(&self.name)?.unfinished_since);
        let period = self.schedule.period_at(due);
        let longest = period.length() / 4 * 3;
        let delay = match &status.run {
            Some(run) if run.period < period.number => longest.min(LONGEST_ALERT_DELAY),
            Some(run) if run.state == RunState::Running => longest,
            Some(run) if run.state != RunState::Stopped && run.is_last_attempt() => Duration::ZERO,
            Some(_) | None => longest.min(LONGEST_ALERT_DELAY),
        };
        Some(due + delay.max(SHORTEST_ALERT_DELAY))
    }

    fn own_track<'a>(&self, status: &'a mut Status) -> Option<&'a mut Track> {
        let mut tracks = status.schedules.iter_mut();
        tracks.find(|track| track.schedule == self.name)
    }

    fn make_current(&self, status: &mut Status) {
        let track = status.track(&self.name).cloned().unwrap_or_else(|| Track {
            schedule: self.name.clone(),
            ..Track::default()
        });
        status.schedules.retain(|other| other.schedule != self.name);
        status.schedules.insert(0, track);
        status.schedules.truncate(MOST_SCHEDULES);
    }

    /// After a canary with another schedule was removed, no instance has to restart. Its schedule
    /// then stays the current one until it has missed a due time.
    fn replace_abandoned_schedule(&self, status: &mut Status, now: Duration) {
        let is_overdue = |it: &Track| Duration::from_millis(it.next_due) + CLOCK_TOLERANCE < now;
        if status.schedules.first().is_some_and(is_overdue) {
            self.make_current(status);
        }
    }

    fn set_progress(&self, status: &mut Status, period: Period, progress: Progress) {
        if let Some(track) = self.own_track(status) {
            track.next_due = to_millis(period.next_due);
            track.progress = Some(progress.clone());
        }
        change_progress(status, period.number, |it| it.clone_from(&progress));
    }
}

/// Ends a run, unless the status has another one, or already has this ending (invariant 3).
pub(super) fn end(status: &mut Status, ending: Ending) {
    let is_open = |run: &&mut Run| run.token == Some(ending.token) && run.ended.is_none();
    let Some(run) = status.run.as_mut().filter(is_open) else {
        return;
    };
    run.state = ending.state;
    run.ended = Some(to_millis(ending.time));
    let period = run.period;
    if ending.state == RunState::Succeeded {
        status.last_success = run.ended;
        return change_progress(status, period, finish);
    }
    change_progress(status, period, |progress| {
        progress.retry_at = ending.retry_at.map(to_millis);
        if ending.state == RunState::Stopped {
            progress.attempts = progress.attempts.saturating_sub(1);
        }
    });
}

/// Ends a run that no longer has its lock. `is_success` says that it has stored its period's key.
/// Returns whether it was still running.
pub(super) fn settle(status: &mut Status, token: Option<u64>, is_success: bool) -> bool {
    let is_open = |run: &&mut Run| run.token == token && run.state == RunState::Running;
    let Some(run) = status.run.as_mut().filter(is_open) else {
        return false;
    };
    run.state = RunState::Interrupted;
    if is_success {
        run.state = RunState::Succeeded;
        status.last_success = run.started;
        let period = run.period;
        change_progress(status, period, finish);
    }
    true
}

/// Asks for a run. This leaves the version alone, so a request to a restored snapshot doesn't keep
/// a newer status from being written back.
pub(super) fn request(status: &mut Status, now: Duration) {
    let latest = status.requested.max(status.served).unwrap_or(0);
    status.requested = Some(to_millis(now).max(latest.saturating_add(1)));
}

/// Combines what the backend has with what this instance has seen before (invariant 6).
pub(super) fn merge(stored: Option<&Status>, seen: Option<&Status>, now: Duration) -> Status {
    let mut status = stored.cloned().unwrap_or_default();
    if let Some(seen) = seen
        && is_newer(seen, &status)
    {
        status = seen.clone();
        status.restored = Some(to_millis(now));
    }
    for other in stored.into_iter().chain(seen) {
        status.requested = status.requested.max(other.requested);
        status.served = status.served.max(other.served);
        status.last_success = status.last_success.or(other.last_success);
    }
    status
}

fn is_newer(one: &Status, other: &Status) -> bool {
    match (&one.run, &other.run) {
        // A run whose end was lost looks dead, and marking it as such raises the version too.
        (Some(run), Some(same)) if run.token == same.token && run.ended != same.ended => {
            run.ended > same.ended
        }
        _ => one.version > other.version,
    }
}

/// After a loss, the instance that has seen the latest run may not be the first to notice. So that
/// period waits until each instance has had its turn to write the status back.
fn end_of_restoring(status: &Status, period: Period, now: Duration) -> Option<Duration> {
    let restored = Duration::from_millis(status.restored?);
    let end = restored + period.polling_round();
    let may_have_run = period.due <= restored && restored <= now + CLOCK_TOLERANCE;
    (may_have_run && now < end).then_some(end)
}

fn find_progress(status: &Status, period: Period) -> Progress {
    let progress = status.progress(period.number).cloned();
    progress.unwrap_or_else(|| Progress {
        period: period.number,
        ..Progress::default()
    })
}

/// Changes a period's progress under each schedule that has it.
fn change_progress(status: &mut Status, period: u64, change: impl Fn(&mut Progress)) {
    for track in &mut status.schedules {
        if let Some(progress) = track.progress.as_mut().filter(|it| it.period == period) {
            change(progress);
            if progress.is_finished {
                track.unfinished_since = track.next_due;
            }
        }
    }
}

fn finish(progress: &mut Progress) {
    progress.is_finished = true;
    progress.is_requested = false;
    progress.retry_at = None;
}
