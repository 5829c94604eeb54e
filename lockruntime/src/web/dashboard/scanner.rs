//! Reads the backend for all open pages, one scan at a time, and within the [`Budget`].
//!
//! A scan runs in a task of its own, which holds the mutex. So a page that is closed or reloaded
//! meanwhile can't leave a scan uncounted, or start a second one beside it.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::budget::{Budget, Scan};
use super::seen::Seen;
use crate::clock::{self, Moment};
use crate::error::BackendError;
use crate::manager::LockManager;
use crate::report;

/// Pages share an update that is younger than this.
const FRESH: Duration = Duration::from_millis(500);

#[derive(Clone, Debug)]
pub(super) struct Scanner {
    pub(super) locks: LockManager,
    pub(super) may_release: bool,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    budget: Budget,
    seen: Seen,
    locks: Option<Reading>,
    interrupted: Option<Reading>,
}

/// What one scan has found.
#[derive(Debug)]
struct Reading {
    started: Moment,
    ended: Moment,
    json: Arc<Value>,
}

impl Scanner {
    pub(super) fn new(locks: LockManager, may_release: bool) -> Self {
        Self {
            locks,
            may_release,
            state: Arc::default(),
        }
    }

    /// The update for a page that shows `shown`.
    pub(super) async fn next_update(&self, shown: Option<&Arc<Value>>) -> Arc<Value> {
        loop {
            let state = Arc::clone(&self.state).lock_owned().await;
            let now = clock::now();
            let wait = state.budget.wait(Scan::Locks, now);
            if let Some(latest) = &state.locks
                && !shown.is_some_and(|shown| Arc::ptr_eq(shown, &latest.json))
                && (now.since(latest.ended) < FRESH || !wait.is_zero())
            {
                return Arc::clone(&latest.json);
            }
            if let Some(update) = self.scan_or_wait(Scan::Locks, state, wait).await {
                return update;
            }
        }
    }

    /// The interrupted keys, from a scan that starts after this call.
    pub(super) async fn interrupted(&self) -> Arc<Value> {
        let asked = clock::now();
        loop {
            let state = Arc::clone(&self.state).lock_owned().await;
            if let Some(latest) = state.interrupted.as_ref().filter(|it| it.started > asked) {
                return Arc::clone(&latest.json);
            }
            let wait = state.budget.wait(Scan::Interrupted, clock::now());
            if let Some(list) = self.scan_or_wait(Scan::Interrupted, state, wait).await {
                return list;
            }
        }
    }

    /// Scans if `wait` is zero. Otherwise it only waits, because another page may scan meanwhile.
    async fn scan_or_wait(
        &self,
        scan: Scan,
        mut state: OwnedMutexGuard<State>,
        wait: Duration,
    ) -> Option<Arc<Value>> {
        if !wait.is_zero() {
            drop(state);
            clock::sleep(wait).await;
            return None;
        }
        let scanner = self.clone();
        #[expect(
            clippy::disallowed_methods,
            reason = "the backend finishes a scan even if its page is closed, so it must be counted"
        )]
        let task = tokio::spawn(async move { scanner.scan(scan, &mut state).await });
        let failed = |error| Arc::new(json!({ "error": format!("the scan has failed: {error}") }));
        Some(task.await.unwrap_or_else(failed))
    }

    async fn scan(&self, scan: Scan, state: &mut State) -> Arc<Value> {
        let started = clock::now();
        let found = match scan {
            Scan::Locks => self.read_locks(&mut state.seen).await,
            Scan::Interrupted => {
                let list = self.locks.list_interrupted("*").await;
                list.map(|list| report::interrupted(&list))
            }
        };
        let ended = clock::now();
        state.budget.charge(scan, started, ended);
        let mut json = found.unwrap_or_else(|error| json!({ "error": error.to_string() }));
        let (app, environment) = self.locks.system();
        let about = json!({
            "backend": self.locks.backend_name().await.ok(),
            "app": app,
            "env": environment,
            "pauseMs": report::millis(state.budget.wait(Scan::Locks, ended)),
        });
        extend(&mut json, about);
        let json = Arc::new(json);
        let latest = match scan {
            Scan::Locks => &mut state.locks,
            Scan::Interrupted => &mut state.interrupted,
        };
        *latest = Some(Reading {
            started,
            ended,
            json: Arc::clone(&json),
        });
        json
    }

    async fn read_locks(&self, seen: &mut Seen) -> Result<Value, BackendError> {
        let listed = self.locks.list("*").await?;
        // a lock that is missing from an incomplete list hasn't ended
        if listed.gaps.is_empty() {
            seen.note(&listed.locks);
        }
        let mut update = report::list(&listed);
        let more = json!({
            "ended": seen.ended,
            "lost": seen.lost,
            "stuckMs": report::millis(self.locks.warn_after()),
            "mayRelease": self.may_release,
        });
        extend(&mut update, more);
        Ok(update)
    }
}

fn extend(object: &mut Value, more: Value) {
    if let (Value::Object(object), Value::Object(more)) = (object, more) {
        object.extend(more);
    }
}
