//! The output and the exit code of `copy` and `record`.
//!
//! A key is printed as soon as it is known, also in JSON, because a write can erase the only sign
//! that it ran twice, and the command may be killed.

use std::io;
use std::time::Duration;

use serde_json::{Map, Value, json};

use super::Described;
use super::rules::{Concern, Handled, Origin, Verdict};
use crate::cli::render::{self, cell, clean};
use crate::cli::{NO_REPLY, NOT_HELD, Outcome, SUCCESS, Screen, Stop, advice};
use crate::clock::{self, Moment};
use crate::manager::restore::RESTORE_LEASE;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Each count, with its name in JSON and its label.
const COUNTS: [(Handled, &str, &str); 7] = [
    (Handled::Result, "results", "results"),
    (Handled::Mark, "marks", "marks"),
    (Handled::HadResult, "hadResult", "had a result already"),
    (Handled::HadMark, "hadMark", "had a mark already"),
    (Handled::Expired, "expired", "expired meanwhile"),
    (Handled::Locked, "locked", "locked"),
    (Handled::Failed, "failed", "failed"),
];

const EMPTY_SOURCE: &str = "the source has no result and no mark under these names. Check its \
    address, its database number, and its app and env. A scratch server ignores its dump if it \
    has `appendonly yes`, or another dir or dbfilename. Correct that, and repeat this command. \
    Only go on without a copy if you know that the source has lost its data, or that nothing was \
    stored there within one TTL; `lockctl record` can then store what is missing";

/// What is printed before the first key.
pub(in crate::cli) struct Header<'a> {
    pub(in crate::cli) origin: Origin,
    pub(in crate::cli) writes: bool,
    pub(in crate::cli) target: &'a Described,
    /// Lines about the entries, each with a label.
    pub(in crate::cli) lines: Vec<(&'static str, String)>,
    /// The same as the JSON field `source`.
    pub(in crate::cli) source: Value,
    pub(in crate::cli) warnings: Vec<String>,
}

pub(super) struct Report<'a, 'screen> {
    screen: &'a mut Screen<'screen>,
    writes: bool,
    /// In the order of [`COUNTS`].
    counts: [u64; COUNTS.len()],
    running: u64,
    ran_twice: u64,
    dropped_values: u64,
    has_listed: bool,
    has_stopped_early: bool,
    output_error: Option<io::Error>,
    next_progress: Moment,
    /// The width of the counter that is on the terminal now.
    progress_width: usize,
}

impl<'a, 'screen> Report<'a, 'screen> {
    pub(super) fn start(header: Header<'_>, screen: &'a mut Screen<'screen>) -> Result<Self, Stop> {
        let mut report = Self {
            screen,
            writes: header.writes,
            counts: Default::default(),
            running: 0,
            ran_twice: 0,
            dropped_values: 0,
            has_listed: false,
            has_stopped_early: false,
            output_error: None,
            next_progress: clock::now(),
            progress_width: 0,
        };
        report.write_header(header).map_err(explain_lost_output)?;
        Ok(report)
    }

    fn write_header(&mut self, mut header: Header<'_>) -> io::Result<()> {
        let screen = &mut *self.screen;
        header.warnings.extend(header.target.eviction_warnings());
        if screen.json {
            let head = render::json(&json!({
                "write": header.writes,
                "source": header.source,
                "target": header.target.to_json(),
                "warnings": header.warnings,
            }));
            let fields = head.strip_suffix('}').unwrap_or(&head);
            write!(screen.out, "{fields},\"keys\":[")?;
        } else {
            header.lines.push(("to", header.target.to_line()));
            let rows = header.lines.into_iter();
            let rows: Vec<_> = rows
                .map(|(label, text)| vec![cell(label), cell(text)])
                .collect();
            render::table(screen.out, false, &[], &rows)?;
            writeln!(screen.out)?;
        }
        screen.out.flush()?;
        for warning in &header.warnings {
            complain(screen, &format!("warning: {warning}"))?;
        }
        Ok(())
    }

    pub(super) fn add(&mut self, key: &str, verdict: &Verdict) {
        for ((handled, ..), count) in COUNTS.iter().zip(&mut self.counts) {
            *count += u64::from(*handled == verdict.handled);
        }
        for concern in &verdict.concerns {
            let (kind, reason) = describe(concern);
            self.running += u64::from(*concern == Concern::Running);
            self.dropped_values += u64::from(*concern == Concern::ValueDropped);
            self.ran_twice += u64::from(kind == RAN_TWICE);
            if let Err(error) = self.write_key(key, kind, reason) {
                self.output_error.get_or_insert(error);
            }
        }
        self.show_progress();
    }

    fn write_key(&mut self, key: &str, (name, label): Kind, reason: &str) -> io::Result<()> {
        self.erase_progress();
        let out = &mut *self.screen.out;
        if self.screen.json {
            let entry = json!({ "key": key, "problem": name, "reason": reason });
            let comma = if self.has_listed { "," } else { "" };
            write!(out, "{comma}{}", render::json(&entry))?;
        } else {
            writeln!(out, "{}  {label}: {}", advice::word(key), clean(reason))?;
        }
        self.has_listed = true;
        out.flush()
    }

    fn show_progress(&mut self) {
        if !self.screen.shows_progress || clock::now() < self.next_progress {
            return;
        }
        self.next_progress = clock::now() + PROGRESS_INTERVAL;
        let counter = format!("keys so far: {}", self.counts.iter().sum::<u64>());
        self.progress_width = counter.len();
        // The counter is no part of the report, so its failure must not end the run.
        drop(write!(self.screen.complaints, "{counter}\r"));
    }

    fn erase_progress(&mut self) {
        let width = std::mem::take(&mut self.progress_width);
        if width > 0 {
            drop(write!(self.screen.complaints, "{:width$}\r", ""));
        }
    }

    fn count(&self, wanted: Handled) -> u64 {
        let mut counts = COUNTS.iter().zip(self.counts);
        let found = counts.find(|((handled, ..), _)| *handled == wanted);
        found.map_or(0, |(_, count)| count)
    }

    /// How many keys have failed, apart from those that have a result without its value.
    fn failures(&self) -> u64 {
        self.count(Handled::Failed) - self.dropped_values
    }

    pub(super) fn has_lost_output(&self) -> bool {
        self.output_error.is_some()
    }

    pub(super) fn note_early_stop(&mut self) {
        self.has_stopped_early = true;
    }

    pub(super) fn finish(mut self, gaps: &[String]) -> Outcome {
        self.erase_progress();
        if let Some(error) = self.output_error.take() {
            return Err(explain_lost_output(error));
        }
        let obstacles = self.list_obstacles(gaps);
        let written = if self.screen.json {
            self.write_json_end(gaps, obstacles.is_empty())
        } else {
            self.write_text_end(obstacles.is_empty())
        };
        let flushed = written.and_then(|()| self.screen.out.flush());
        flushed.map_err(explain_lost_output)?;
        for (_, obstacle) in &obstacles {
            complain(self.screen, obstacle).map_err(explain_lost_output)?;
        }
        Ok(obstacles.first().map_or(SUCCESS, |(code, _)| *code))
    }

    /// Why not every key was handled. The first one decides the exit code.
    fn list_obstacles(&self, gaps: &[String]) -> Vec<(u8, String)> {
        let mut obstacles = Vec::new();
        for gap in gaps {
            let text = format!("{gap}. Fix that, and repeat this command");
            obstacles.push((NO_REPLY, text));
        }
        if self.failures() > 0 {
            let rest = if self.has_stopped_early {
                ", and any remaining keys weren't tried"
            } else {
                ""
            };
            let text = format!(
                "{} failed{rest}. Fix the cause that the list names, and repeat this command",
                count_keys(self.failures())
            );
            obstacles.push((NO_REPLY, text));
        }
        if self.dropped_values > 0 {
            let text = format!(
                "the target has refused the large value of {}, so their retries don't run, but get \
                 the error \"Already done\". To store the values too, raise the size limit of the \
                 target or its proxy, keep your service stopped, run `lockctl forget` on each of \
                 these keys, and repeat this command",
                count_keys(self.dropped_values)
            );
            obstacles.push((NO_REPLY, text));
        }
        if self.count(Handled::Locked) > 0 {
            let text = format!(
                "{} couldn't be handled because of a lock on the target. Stop every instance that \
                 uses it, wait until their leases have ended ({} s for a lockctl that was \
                 interrupted), and repeat this command",
                count_keys(self.count(Handled::Locked)),
                RESTORE_LEASE.as_secs()
            );
            obstacles.push((NOT_HELD, text));
        }
        if self.running > 0 {
            let text = format!(
                "the source has a running attempt for {}, whose result may still come. Stop every \
                 instance that uses the source, wait until their leases have ended, and repeat \
                 this command",
                count_keys(self.running)
            );
            obstacles.push((NOT_HELD, text));
        }
        if obstacles.is_empty() && self.counts.iter().all(|count| *count == 0) {
            obstacles.push((NOT_HELD, EMPTY_SOURCE.to_owned()));
        }
        obstacles
    }

    fn write_json_end(&mut self, gaps: &[String], is_complete: bool) -> io::Result<()> {
        let mut counts = Map::new();
        for ((_, name, _), count) in COUNTS.iter().zip(self.counts) {
            counts.insert((*name).to_owned(), count.into());
        }
        let end = json!({ "counts": counts, "gaps": gaps, "complete": is_complete });
        let end = render::json(&end);
        writeln!(
            self.screen.out,
            "],{}",
            end.strip_prefix('{').unwrap_or(&end)
        )
    }

    fn write_text_end(&mut self, is_complete: bool) -> io::Result<()> {
        let verb = if self.writes { "written" } else { "to write" };
        let mut rows = Vec::new();
        for ((handled, _, label), count) in COUNTS.iter().zip(self.counts) {
            if matches!(handled, Handled::Result | Handled::Mark) {
                rows.push(vec![
                    cell(format!("{label} {verb}")),
                    cell(count.to_string()),
                ]);
            } else if count > 0 {
                rows.push(vec![cell(*label), cell(count.to_string())]);
            }
        }
        let marks = self.count(Handled::Mark) + self.count(Handled::HadMark);
        let to_write = self.count(Handled::Result) + self.count(Handled::Mark);
        let Screen { out, advice, .. } = self.screen;
        if self.has_listed {
            writeln!(out)?;
        }
        render::table(*out, false, &[], &rows)?;
        writeln!(out)?;
        if self.ran_twice > 0 {
            writeln!(
                out,
                "{} may have run twice, which only your bank can confirm: a mark from a replica or \
                 a backup is listed too, and equal values aren't. Save this list, because a repeat \
                 may not show it again",
                count_keys(self.ran_twice)
            )?;
        }
        if marks > 0 && self.writes {
            writeln!(
                out,
                "a mark only stops a retry that has on_interrupted = \"refuse\", so resolve the \
                 marks before you start your service: {}",
                advice.command("ls", "*", " --interrupted")
            )?;
        }
        if !is_complete {
            writeln!(out, "incomplete: see the error, and repeat this command")
        } else if self.writes {
            writeln!(out, "done: every key was handled")
        } else if to_write == 0 {
            writeln!(out, "nothing to write")
        } else {
            writeln!(out, "{to_write} to write: repeat this command with --write")
        }
    }
}

/// The name of a problem in JSON, and its label.
type Kind = (&'static str, &'static str);

const RAN_TWICE: Kind = ("mayHaveRunTwice", "may have run twice");
const FAILED: Kind = ("failed", "failed");

fn describe(concern: &Concern) -> (Kind, &str) {
    match concern {
        Concern::ResultsDiffer => (
            RAN_TWICE,
            "the results differ, and the target keeps its own",
        ),
        Concern::TargetLacksValue => (
            RAN_TWICE,
            "the target keeps its own result, which has no value. For the source's, keep your \
             service stopped, run `lockctl forget` on this key, and repeat this command",
        ),
        Concern::MarkOnTarget => (
            RAN_TWICE,
            "the source has a result, which replaces a mark on the target",
        ),
        Concern::MarkOnSource => (RAN_TWICE, "the source has a mark, and the target a result"),
        Concern::MarksDiffer => (RAN_TWICE, "the marks end at different times"),
        Concern::HadMark => (
            ("hadMark", "had a mark"),
            "an attempt was interrupted, and the result replaces its mark",
        ),
        Concern::Running => (
            ("running", "still running"),
            "an attempt holds its lock on the source",
        ),
        Concern::Locked => (("locked", "locked"), "somebody holds it on the target"),
        Concern::ForeignOnSource => (
            FAILED,
            "the source has foreign data or a result without a TTL there; find out what wrote it, \
             and then delete it manually",
        ),
        Concern::ForeignOnTarget => (
            FAILED,
            "the target has foreign data there; find out what wrote it, and then delete it manually",
        ),
        Concern::ValueDropped => (
            ("valueDropped", "lost its value"),
            "the target has refused it, and only stores that the function succeeded",
        ),
        Concern::BackendFailed(error) => (FAILED, error),
    }
}

/// Writes the line in one piece, or `tee` could print the report into its middle.
fn complain(screen: &mut Screen<'_>, message: &str) -> io::Result<()> {
    let line = format!("lockctl: {}\n", clean(message));
    screen.complaints.write_all(line.as_bytes())
}

fn count_keys(count: u64) -> String {
    format!("{count} key{}", if count == 1 { "" } else { "s" })
}

/// Other commands count a closed pipe as a success, but these two may not have done their work.
fn explain_lost_output(error: io::Error) -> Stop {
    let message = format!(
        "failed to write the report ({error}), so some keys may not have been handled or listed. \
         Repeat this command, with an output that stays open"
    );
    Stop::Failed(message, NO_REPLY)
}
