//! Prints results as they arrive, as text or as one JSON object.

use std::fmt::Write as _;
use std::io;

use serde_json::json;

use crate::cli::Screen;
use crate::cli::args::ResultsArguments;
use crate::cli::locks::write_gaps;
use crate::cli::render::{self, clean};
use crate::report::{ResultReport, label, word};

#[derive(Default)]
pub(super) struct Summary {
    pub(super) count: u64,
    pub(super) unnamed: u64,
    pub(super) gaps: Vec<String>,
    pub(super) warning: Option<String>,
}

pub(super) struct Printer<'a, 'screen> {
    arguments: &'a ResultsArguments,
    screen: &'a mut Screen<'screen>,
    /// What was added since the last flush. Writing each line would cost a system call.
    page: String,
    /// How many keys have foreign data, and the first of them.
    foreign: Option<(u64, String)>,
    pub(super) summary: Summary,
}

impl<'a, 'screen> Printer<'a, 'screen> {
    pub(super) fn start(
        arguments: &'a ResultsArguments,
        screen: &'a mut Screen<'screen>,
    ) -> io::Result<Self> {
        if screen.json {
            let list = if arguments.count {
                ""
            } else {
                r#""results":["#
            };
            write!(screen.out, "{{{list}")?;
        }
        Ok(Self {
            arguments,
            screen,
            page: String::new(),
            foreign: None,
            summary: Summary::default(),
        })
    }

    /// `result` is `None` if the key has foreign data.
    pub(super) fn add(&mut self, key: &str, result: Option<ResultReport>) {
        let Some(result) = result else {
            self.foreign.get_or_insert_with(|| (0, label(key))).0 += 1;
            return;
        };
        let is_first = self.summary.count == 0;
        self.summary.count += 1;
        if self.arguments.count {
            return;
        }
        let result = result.showing_value(self.arguments.values);
        if self.screen.json {
            self.page += if is_first { "\n" } else { ",\n" };
            self.page += &result.to_json();
            return;
        }
        if is_first {
            self.add_row(["KEY", "FUNCTION", "STARTED", "EXPIRES", "NOTE"]);
        }
        self.add_row([
            &word(&result.key),
            &clean(result.function().as_deref().unwrap_or("-")),
            result.started().as_deref().unwrap_or("-"),
            &result.describe_expiry(),
            describe(&result),
        ]);
        if let Some(value) = result.shown_value() {
            writeln!(self.page, "  {value}").expect("writing to a string never fails");
        }
    }

    /// The widths are fixed, because the longest key is only known at the end.
    fn add_row(&mut self, [key, function, started, expires, note]: [&str; 5]) {
        let row = format!("{key:30}  {function:16}  {started:20}  {expires:20}  {note}");
        self.page += row.trim_end();
        self.page.push('\n');
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.screen.out.write_all(self.page.as_bytes())?;
        self.page.clear();
        Ok(())
    }

    pub(super) fn finish(mut self, (app, environment): (&str, &str)) -> io::Result<Summary> {
        if let Some((count, first)) = &self.foreign {
            self.summary.gaps.push(format!(
                "keys with foreign data in place of a result: {count}, such as {first}; find out \
                 what wrote it, and then delete it manually"
            ));
        }
        let Summary {
            count,
            unnamed,
            gaps,
            warning,
        } = &self.summary;
        if let Some(warning) = warning {
            writeln!(self.screen.complaints, "lockctl: {}", clean(warning))?;
        }
        if self.screen.json {
            let list_end = if self.arguments.count { "" } else { "\n]," };
            let gaps = render::json(&json!(gaps));
            writeln!(
                self.screen.out,
                r#"{list_end}"count":{count},"unnamed":{unnamed},"gaps":{gaps}}}"#
            )?;
            return Ok(self.summary);
        }
        let bound = if gaps.is_empty() { "" } else { "at least " };
        let plural = if *count == 1 { "" } else { "s" };
        let mut line =
            format!("{bound}{count} result{plural} under app {app} and env {environment}");
        if *unnamed > 0 {
            line += &format!(", and {unnamed} without a name, of any app and env");
        }
        writeln!(self.screen.out, "{}", clean(&line))?;
        write_gaps(gaps, self.screen)?;
        if self.arguments.database.url().is_none() {
            writeln!(
                self.screen.complaints,
                "lockctl: for the results of `within` and `transaction`, add --database URL"
            )?;
        }
        Ok(self.summary)
    }
}

fn describe(result: &ResultReport) -> &'static str {
    if result.is_claim() {
        "a claim, whose outcome is unknown"
    } else if result.is_in_database && result.has_value() {
        "in the database"
    } else if result.is_in_database {
        "in the database, without a value"
    } else if result.has_unknown_request() && result.has_value() {
        "recorded"
    } else if result.has_unknown_request() {
        "recorded, without a value"
    } else if result.has_value() {
        ""
    } else {
        "without a value"
    }
}
