//! Turns what happens to a job into its logs and metrics.

use std::time::Duration;

use super::rule::{Rule, Start};
use super::schedule::Period;
use super::status::{Run, Status};
use crate::error::LockError;
use crate::telemetry::{self, BackgroundEvent};

/// How a run has ended, with its error's text. That text is only logged, and never stored.
pub(super) enum RunEnd {
    Succeeded,
    Failed(String),
    ReachedLimit(Option<String>),
    /// The run has returned for a shutdown.
    Stopped(Option<String>),
}

pub(super) struct Reporter<'a> {
    key: &'static str,
    rule: &'a Rule,
    /// The status of a new job, which stands in until the backend has answered.
    first_status: Status,
    /// The period of the previous poll, if that has failed. An outage is only logged once in each.
    outage_in: Option<u64>,
}

impl<'a> Reporter<'a> {
    pub(super) fn start(key: &'static str, rule: &'a Rule, now: Duration) -> Self {
        if rule.schedule.is_calendar() {
            let event = BackgroundEvent::CalendarStarted {
                schedule: &rule.name,
                next_due: &rule
                    .schedule
                    .format_time(rule.schedule.period_at(now).next_due),
            };
            telemetry::background(key, &event);
        }
        let mut first_status = Status::default();
        rule.register(&mut first_status, now, true);
        Self {
            key,
            rule,
            first_status,
            outage_in: None,
        }
    }

    /// Sets the gauges for the alert. They are set at each poll, because an exporter can start
    /// late, or drop idle metrics.
    pub(super) fn export(&self, status: Option<&Status>, period: Period) {
        let status = status.unwrap_or(&self.first_status);
        if !self.rule.schedule.is_calendar() {
            self.emit(&BackgroundEvent::JobScheduled(period.length()));
            let progress = status.progress(period.number);
            if progress.is_some_and(|progress| progress.is_finished) {
                self.emit(&BackgroundEvent::PeriodFinished(period.due));
            }
        } else if let Some(deadline) = self.rule.alert_deadline(status) {
            self.emit(&BackgroundEvent::JobDeadline(deadline));
        }
    }

    pub(super) fn report_run(&self, start: Start, end: &RunEnd, now: Duration) {
        let period = start.period.number;
        let attempt = start.attempt;
        let is_last = self.rule.max_attempts.is_some_and(|max| attempt >= max);
        let event = match end {
            RunEnd::Succeeded => {
                if !self.rule.schedule.is_calendar() {
                    // A run that outlasts its period is no longer current at the next export.
                    self.emit(&BackgroundEvent::PeriodFinished(start.period.due));
                }
                return;
            }
            RunEnd::Stopped(None) => {
                return self.emit(&BackgroundEvent::JobStopped {
                    period,
                    is_at_limit: false,
                    error: None,
                });
            }
            RunEnd::Failed(error) | RunEnd::Stopped(Some(error)) if is_last => {
                return self.give_up(period, attempt, error, now);
            }
            RunEnd::ReachedLimit(error) if is_last => {
                let error = error.as_deref();
                let error = error.unwrap_or("it has stopped at its `limit`");
                return self.give_up(period, attempt, error, now);
            }
            RunEnd::Failed(error) => BackgroundEvent::JobFailed {
                attempt,
                period,
                error,
            },
            RunEnd::ReachedLimit(error) | RunEnd::Stopped(error) => BackgroundEvent::JobStopped {
                period,
                is_at_limit: matches!(end, RunEnd::ReachedLimit(_)),
                error: error.as_deref(),
            },
        };
        self.emit(&event);
    }

    /// Logs a run whose own instance probably can't.
    pub(super) fn report_interruption(&self, run: &Run, now: Duration) {
        let host = run.host.as_deref().unwrap_or_default();
        let error = &format!("its process on {host} has died, or has lost its lock");
        let attempt = run.attempt.unwrap_or_default();
        if run.is_last_attempt() {
            return self.give_up(run.period, attempt, error, now);
        }
        self.emit(&BackgroundEvent::JobFailed {
            attempt,
            period: run.period,
            error,
        });
    }

    pub(super) fn report_shared_key(&self, period: Period) {
        let period = period.number;
        self.emit(&BackgroundEvent::KeyShared { period });
    }

    pub(super) fn report_outage(&mut self, error: &LockError, period: Period) {
        if self.outage_in.replace(period.number) != Some(period.number) {
            self.emit(&BackgroundEvent::NotLocked(error));
        }
    }

    pub(super) fn clear_outage(&mut self) {
        self.outage_in = None;
    }

    fn give_up(&self, period: u64, attempt: u32, error: &str, now: Duration) {
        let schedule = &self.rule.schedule;
        let current = schedule.period_at(now);
        // After a run that has outlasted its period, the next one is due already.
        let until = if current.number == period {
            current.next_due
        } else {
            now
        };
        self.emit(&BackgroundEvent::JobGaveUp {
            attempt,
            period,
            error,
            until: &schedule.format_time(until),
        });
    }

    fn emit(&self, event: &BackgroundEvent<'_>) {
        telemetry::background(self.key, event);
    }
}
