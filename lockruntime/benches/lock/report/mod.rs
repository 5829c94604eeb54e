//! Reports the results of a run as a table and as JSON.

mod goal;
mod table;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde::Serialize;
use serde_json::json;

pub(crate) use goal::Goal;
use goal::Verdict;

/// One result.
#[derive(Serialize)]
struct Row {
    what: String,
    who: String,
    /// Empty if it couldn't be measured.
    value: Option<f64>,
    unit: String,
    detail: String,
    goal: Option<Goal>,
}

/// All results of a run.
#[derive(Default)]
pub(crate) struct Report {
    rows: Vec<Row>,
}

impl Report {
    /// Adds a result. Only this crate's results have goals.
    pub(crate) fn row(
        &mut self,
        what: &str,
        who: &str,
        value: f64,
        unit: &str,
        detail: String,
        goal: Option<Goal>,
    ) {
        let row = Row {
            what: what.to_owned(),
            who: who.to_owned(),
            value: value.is_finite().then_some(value),
            unit: unit.to_owned(),
            detail,
            goal,
        };
        // shows progress
        say(&table::line(&row));
        self.rows.push(row);
    }

    /// Writes the files and prints the table. With `gates_count`, fails if a result misses its gate.
    pub(crate) fn finish(self, quick: bool, gates_count: bool) -> ExitCode {
        let folder = folder();
        std::fs::create_dir_all(&folder).expect("the target folder is writable");
        let json = json!({ "quick": quick, "processors": processors(), "rows": self.rows });
        std::fs::write(folder.join("lock.json"), format!("{json:#}\n"))
            .expect("the target folder is writable");
        say(&table::whole(&self.rows));
        say(&format!("written: {}", folder.join("lock.json").display()));
        say("what the attribute costs the compiler: tests/tools/compile_cost/run");
        let missed = self
            .rows
            .iter()
            .filter(|row| row.verdict() == Some(Verdict::Missed));
        let missed: Vec<_> = missed.map(table::line).collect();
        for line in &missed {
            say(&format!("beyond its gate: {line}"));
        }
        if missed.is_empty() || !gates_count {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        }
    }
}

impl Row {
    fn value(&self) -> f64 {
        self.value.unwrap_or(f64::NAN)
    }

    fn verdict(&self) -> Option<Verdict> {
        self.goal.map(|goal| goal.verdict(self.value()))
    }
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/bench")
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(0, usize::from)
}

#[expect(clippy::print_stdout, reason = "the table is what this program is for")]
pub(crate) fn say(text: &str) {
    println!("{text}");
}
