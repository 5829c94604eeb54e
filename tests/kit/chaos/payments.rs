//! The record of the payments with `once`: one file for each process, to which each event is appended with one `write`.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::now;

/// What all keys of payments begin with.
pub const KEYS: &str = "payment:";

/// What happened to a boleto. A run of its function is known by its fencing token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// The function begins.
    Begin {
        /// Its fencing token.
        token: u64,
        /// When its call began.
        called: u64,
        /// Whether it was told of an interrupted attempt.
        told: bool,
        /// Whether its call has `on_interrupted = "refuse"`.
        refuses: bool,
    },
    /// The function returns an error of its own, and has paid nothing. Every other run counts as a payment.
    Declined {
        /// Its fencing token.
        token: u64,
    },
    /// The function returns `Ok`.
    Succeeded {
        /// Its fencing token.
        token: u64,
        /// Its worker.
        worker: usize,
        /// Its lease in nanoseconds.
        lease: u64,
    },
    /// A call has returned the stored value of the run with this token.
    Replayed {
        /// That run's fencing token.
        token: u64,
    },
    /// A call was refused because of a mark.
    Refused,
    /// The manager that makes the payments shuts down.
    Shutdown,
}

/// One line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// When.
    pub at: u64,
    /// Which boleto.
    pub boleto: u64,
    /// What happened.
    pub step: Step,
    /// The number of its process's file, which is set when that is read.
    #[serde(skip)]
    pub process: usize,
}

/// The file of one process.
#[derive(Debug)]
pub struct Book(File);

impl Book {
    /// Opens the file of this process in the run's folder.
    #[must_use]
    pub fn open(folder: &Path, process: &str) -> Self {
        let path = folder.join(format!("payments-{process}.txt"));
        let file = OpenOptions::new().create(true).append(true).open(&path);
        Self(file.unwrap_or_else(|error| panic!("{}: {error}", path.display())))
    }

    /// Writes one line, now.
    pub fn note(&self, boleto: u64, step: Step) {
        let entry = Entry {
            at: now(),
            boleto,
            step,
            process: 0,
        };
        let line = serde_json::json!(entry).to_string() + "\n";
        (&self.0)
            .write_all(line.as_bytes())
            .expect("the disk is not full");
    }
}

/// Adds the entries of a file to those of their boletos.
pub(super) fn read(
    text: &str,
    process: usize,
    boletos: &mut BTreeMap<u64, Vec<Entry>>,
) -> Result<(), String> {
    // the last line may be incomplete if the process was killed
    for line in text
        .split_inclusive('\n')
        .filter(|line| line.ends_with('\n'))
    {
        let entry: Entry = serde_json::from_str(line)
            .map_err(|error| format!("not a line of payments: {line}: {error}"))?;
        boletos
            .entry(entry.boleto)
            .or_default()
            .push(Entry { process, ..entry });
    }
    Ok(())
}
