//! Reads the jobs for all open pages.
//!
//! That read passes over every stored result, so it has a mutex and a budget of its own, and never
//! holds back the locks. As in the scanner, its task holds the mutex, so a reload can't start a
//! second one.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::budget::Budget;
use super::scanner::spawn;
use crate::error::BackendErrorKind;
use crate::manager::LockManager;
use crate::os::clock::{self, Moment};
use crate::report::jobs::JobList;
use crate::report::{self, Advice, explain};

/// Pages share a read for at least this long.
const FRESH: Duration = Duration::from_secs(5);
/// Beside millions of results, one read can take many seconds.
const MAX_PAUSE: Duration = Duration::from_mins(5);

#[derive(Clone, Debug)]
pub(super) struct JobReader {
    locks: LockManager,
    reads: Arc<Mutex<Reads>>,
}

#[derive(Debug)]
struct Reads {
    budget: Budget,
    last_ended: Option<Moment>,
    /// The last list, and when its read started.
    list: Option<(Moment, Value)>,
    /// Why the last read has failed.
    error: Option<String>,
}

impl Reads {
    fn to_json(&self) -> Value {
        let now = clock::now();
        json!({
            "error": self.error,
            "ageMs": self.list.as_ref().map(|(at, _)| report::millis(now.since(*at))),
            "list": self.list.as_ref().map(|(_, list)| list),
        })
    }
}

impl JobReader {
    pub(super) fn new(locks: LockManager) -> Self {
        let reads = Reads {
            budget: Budget::new(MAX_PAUSE),
            last_ended: None,
            list: None,
            error: None,
        };
        Self {
            locks,
            reads: Arc::new(Mutex::new(reads)),
        }
    }

    /// The latest list with its age, after a new read if one is due.
    pub(super) async fn update(&self) -> Result<Value, String> {
        let reads = Arc::clone(&self.reads).lock_owned().await;
        let now = clock::now();
        let is_fresh = reads.last_ended.is_some_and(|at| now.since(at) < FRESH);
        if is_fresh || !reads.budget.wait(now).is_zero() {
            return Ok(reads.to_json());
        }
        let read = spawn(self.clone().read(reads)).await;
        read.map_err(|error| format!("the scan has failed: {error}"))
    }

    async fn read(self, mut reads: OwnedMutexGuard<Reads>) -> Value {
        let started = clock::now();
        let read = JobList::read(&self.locks).await;
        let now = clock::now();
        reads.last_ended = Some(now);
        reads.error = None;
        match read {
            Ok(list) => {
                if list.gaps.is_empty() {
                    reads.budget.charge(started, now);
                }
                reads.list = Some((started, self.describe(&list)));
            }
            // A custom backend may have no way to list its results, which is no fault to show.
            Err(error) if error.kind() == BackendErrorKind::Unsupported => {}
            Err(error) => reads.error = Some(explain(&error)),
        }
        reads.to_json()
    }

    /// The list of `lockctl jobs --json`, with the command that runs each job.
    fn describe(&self, list: &JobList) -> Value {
        let advice = Advice::new(String::new(), self.locks.system());
        let keys = list.jobs.iter().map(|(key, _)| key.as_str());
        let commands: Vec<_> = keys
            .map(|key| advice.command("jobs run", key, ""))
            .collect();
        let mut described = list.to_json();
        if let Some(fields) = described.as_object_mut() {
            fields.insert("runCommands".to_owned(), json!(commands));
        }
        described
    }
}
