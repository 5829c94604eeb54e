//! Prints the course of a run of `copy` and `record`.
//!
//! A key is printed as soon as it is known, also in JSON, because a write can erase the only sign
//! that it ran twice, and the command may be killed.

use std::io;
use std::time::Duration;

use super::progress::Progress;
use super::rules::{Concern, Verdict};
use super::tally::{Tally, count_keys};
use super::{Plan, json, text};
use crate::backend::export::Entry;
use crate::cli::render::clean;
use crate::cli::{NO_REPLY, Outcome, SUCCESS, Screen, Stop};

pub(super) struct Report<'a, 'screen> {
    screen: &'a mut Screen<'screen>,
    writes: bool,
    tally: Tally,
    progress: Progress,
    has_listed: bool,
    output_error: Option<io::Error>,
}

impl<'a, 'screen> Report<'a, 'screen> {
    pub(super) fn start(mut plan: Plan<'_>, screen: &'a mut Screen<'screen>) -> Result<Self, Stop> {
        plan.warnings.extend(plan.target.eviction_warnings());
        write_plan(&plan, screen).map_err(explain_lost_output)?;
        Ok(Self {
            screen,
            writes: plan.writes,
            tally: Tally::default(),
            progress: Progress::default(),
            has_listed: false,
            output_error: None,
        })
    }

    pub(super) fn add(&mut self, entry: &Entry, verdict: &Verdict) {
        self.tally.add(verdict);
        for concern in &verdict.concerns {
            if let Err(error) = self.write_key(entry, concern) {
                self.output_error.get_or_insert(error);
            }
        }
        self.progress.show(self.tally.total(), self.screen);
    }

    fn write_key(&mut self, entry: &Entry, concern: &Concern) -> io::Result<()> {
        self.progress.erase(self.screen);
        if self.screen.json {
            json::write_key(entry, concern, !self.has_listed, self.screen.out)?;
        } else {
            text::write_key(entry, concern, self.screen.out)?;
        }
        self.has_listed = true;
        self.screen.out.flush()
    }

    pub(super) fn announce_wait(&mut self, keys: usize, limit: Duration) {
        self.progress.erase(self.screen);
        let message = format!(
            "waiting up to {} for the locks on {}",
            crate::report::time(limit),
            count_keys(keys as u64)
        );
        if let Err(error) = complain(self.screen, &message) {
            self.output_error.get_or_insert(error);
        }
    }

    pub(super) fn has_lost_output(&self) -> bool {
        self.output_error.is_some()
    }

    pub(super) fn note_early_stop(&mut self) {
        self.tally.has_stopped_early = true;
    }

    pub(super) fn has_stopped_early(&self) -> bool {
        self.tally.has_stopped_early
    }

    pub(super) fn finish(mut self, gaps: &[String]) -> Outcome {
        self.progress.erase(self.screen);
        if let Some(error) = self.output_error.take() {
            return Err(explain_lost_output(error));
        }
        let obstacles = self.tally.list_obstacles(gaps);
        let code = obstacles.first().map_or(SUCCESS, |(code, _)| *code);
        self.write_end(gaps, code).map_err(explain_lost_output)?;
        for (_, obstacle) in &obstacles {
            complain(self.screen, obstacle).map_err(explain_lost_output)?;
        }
        Ok(code)
    }

    fn write_end(&mut self, gaps: &[String], code: u8) -> io::Result<()> {
        if self.screen.json {
            json::write_end(&self.tally, gaps, code == SUCCESS, self.screen.out)?;
        } else {
            if self.has_listed {
                writeln!(self.screen.out)?;
            }
            text::write_counts(&self.tally, self.writes, self.screen)?;
            text::write_last_line(&self.tally, self.writes, code, self.screen.out)?;
        }
        self.screen.out.flush()
    }
}

fn write_plan(plan: &Plan<'_>, screen: &mut Screen<'_>) -> io::Result<()> {
    if screen.json {
        json::write_plan(plan, screen.out)?;
    } else {
        text::write_plan(plan, screen.out)?;
    }
    screen.out.flush()?;
    for warning in &plan.warnings {
        complain(screen, &format!("warning: {warning}"))?;
    }
    Ok(())
}

/// Writes the line in one piece, or `tee` could print the report into its middle.
fn complain(screen: &mut Screen<'_>, message: &str) -> io::Result<()> {
    let line = format!("lockctl: {}\n", clean(message));
    screen.complaints.write_all(line.as_bytes())
}

/// Other commands count a closed pipe as a success, but these two may not have done their work.
fn explain_lost_output(error: io::Error) -> Stop {
    let message = format!(
        "failed to write the report ({error}), so some keys may not have been handled or listed. \
         Repeat this command, with an output that stays open"
    );
    Stop::Failed(message, NO_REPLY)
}
