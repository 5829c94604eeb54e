//! Reads the backend for all open pages, one scan at a time, and within the [`Budget`].
//!
//! A scan runs in a task of its own, which holds the mutex. So a page that is closed or reloaded
//! meanwhile can't leave a scan uncounted, or start a second one beside it. A page doesn't wait for
//! a slow scan: it gets the latest list with its age, and asks again.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use serde_json::{Value, json};
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::task::JoinHandle;

use super::budget::{Budget, Scan};
use super::seen::Seen;
use crate::backend::{InterruptedList, Inventory, Listed, LockState, RenewalState};
use crate::manager::LockManager;
use crate::os::clock::{self, Moment};
use crate::report::{self, explain};

/// Pages share a list that is younger than this, and wait this long for a newer one.
const FRESH: Duration = Duration::from_millis(500);
/// For how many shared locks the holders are read at the same time.
const CONCURRENT_READS: usize = 16;

#[derive(Clone, Debug)]
pub(super) struct Scanner {
    pub(super) locks: LockManager,
    pub(super) may_release: bool,
    state: Arc<Mutex<State>>,
    latest: watch::Sender<Latest>,
}

#[derive(Debug, Default)]
struct State {
    budget: Budget,
    seen: Seen,
    /// When the last scan for locks ended.
    locks_ended: Option<Moment>,
    /// How long the last scan took that found all locks.
    complete_took: Option<Duration>,
    interrupted: Option<(Moment, Result<Arc<Value>, String>)>,
}

/// What pages can read while a scan runs.
#[derive(Clone, Debug, Default)]
struct Latest {
    backend: Option<String>,
    /// The last list of locks, and when its scan started.
    list: Option<(Moment, Arc<Value>)>,
    /// Why the last scan has failed.
    error: Option<String>,
    pause_ends: Option<Moment>,
}

impl Scanner {
    pub(super) fn new(locks: LockManager, may_release: bool) -> Self {
        Self {
            locks,
            may_release,
            state: Arc::default(),
            latest: watch::Sender::default(),
        }
    }

    /// The latest list of locks with its age, after a new scan if one is due and quick.
    pub(super) async fn update(&self) -> Value {
        let mut latest = self.latest.subscribe();
        match Arc::clone(&self.state).try_lock_owned() {
            Ok(state) => {
                let now = clock::now();
                let is_fresh = state.locks_ended.is_some_and(|at| now.since(at) < FRESH);
                if !is_fresh && state.budget.wait(Scan::Locks, now).is_zero() {
                    clock::within(FRESH, self.spawn(Scan::Locks, state)).await;
                }
            }
            Err(_scanning) => {
                clock::within(FRESH, latest.changed()).await;
            }
        }
        let latest = latest.borrow().clone();
        let now = clock::now();
        let (app, environment) = self.locks.system();
        json!({
            "backend": latest.backend,
            "app": app,
            "env": environment,
            "mayRelease": self.may_release,
            "stuckMs": report::millis(self.locks.warn_after()),
            "error": latest.error,
            "pauseMs": latest.pause_ends.map(|end| report::millis(end.since(now))),
            "ageMs": latest.list.as_ref().map(|(at, _)| report::millis(now.since(*at))),
            "list": latest.list.as_ref().map(|(_, list)| &**list),
        })
    }

    /// The interrupted keys, from a scan that starts after this call.
    pub(super) async fn interrupted(&self) -> Result<Arc<Value>, String> {
        let asked = clock::now();
        let mut has_scanned = false;
        loop {
            let state = Arc::clone(&self.state).lock_owned().await;
            if let Some((started, list)) = &state.interrupted
                && (has_scanned || *started > asked)
            {
                return list.clone();
            }
            let wait = state.budget.wait(Scan::Interrupted, clock::now());
            if wait.is_zero() {
                let scan = self.spawn(Scan::Interrupted, state);
                scan.await
                    .map_err(|error| format!("the scan has failed: {error}"))?;
                has_scanned = true;
            } else {
                // Another page may scan meanwhile.
                drop(state);
                clock::sleep(wait).await;
            }
        }
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the backend finishes a scan even if its page is closed, so it must be counted"
    )]
    fn spawn(&self, scan: Scan, mut state: OwnedMutexGuard<State>) -> JoinHandle<()> {
        let scanner = self.clone();
        tokio::spawn(async move {
            match scan {
                Scan::Locks => scanner.scan_locks(&mut state).await,
                Scan::Interrupted => scanner.scan_interrupted(&mut state).await,
            }
        })
    }

    async fn scan_interrupted(&self, state: &mut State) {
        let started = clock::now();
        let list = match self.locks.list_interrupted("*").await {
            Ok(list) => Ok(Arc::new(describe_marks(&list, self.locks.system()))),
            Err(error) => Err(explain(&error)),
        };
        let took = clock::now().since(started);
        state.budget.charge(Scan::Interrupted, started, took);
        state.interrupted = Some((started, list));
    }

    async fn scan_locks(&self, state: &mut State) {
        let backend = self.locks.backend_name().await.ok();
        self.latest.send_if_modified(|latest| {
            latest.backend = backend;
            false
        });
        let read = self.read_locks(state).await;
        let now = clock::now();
        state.locks_ended = Some(now);
        self.latest.send_modify(|latest| {
            latest.pause_ends = Some(now + state.budget.wait(Scan::Locks, now));
            latest.error = read.as_ref().err().cloned();
            if let Ok((started, list)) = read {
                latest.list = Some((started, Arc::new(list)));
            }
        });
    }

    async fn read_locks(&self, state: &mut State) -> Result<(Moment, Value), String> {
        // During an outage we only ask for one key, so that its timeouts don't count as slow scans.
        let has_failed = self.latest.borrow().error.is_some();
        if has_failed
            && let Err(error) = self.locks.listed_snapshot("dashboard").await
            && let Some(failure) = error.backend_failure()
        {
            return Err(explain(failure));
        }
        let started = clock::now();
        let found = match self.locks.list("*").await {
            Ok(inventory) => Ok((self.describe_locks(&inventory).await, inventory)),
            Err(error) => Err(explain(&error)),
        };
        let mut took = clock::now().since(started);
        if let Ok((_, inventory)) = &found {
            if inventory.gaps.is_empty() {
                state.complete_took = Some(took);
                // A lock that is missing from an incomplete list hasn't ended.
                state.seen.note(&inventory.locks);
            } else {
                // The rest of the time was spent waiting for a server that is down.
                took = took.min(state.complete_took.unwrap_or(took));
            }
        }
        state.budget.charge(Scan::Locks, started, took);
        let (locks, Inventory { gaps, .. }) = found?;
        let list = json!({ "locks": locks, "gaps": gaps, "overdue": state.seen.overdue });
        Ok((started, list))
    }

    async fn describe_locks(&self, inventory: &Inventory) -> Vec<Value> {
        let reads: Vec<_> = inventory
            .locks
            .iter()
            .map(|lock| self.describe_lock(lock))
            .collect();
        stream::iter(reads)
            .buffered(CONCURRENT_READS)
            .collect()
            .await
    }

    /// A list only has one entry for a shared lock, which hides a holder that has stopped renewing.
    async fn describe_lock(&self, lock: &Listed) -> Value {
        let mut described = report::listed(lock);
        if let LockState::Held(held) = &lock.state
            && !held.sharing.is_alone()
            && let Ok(snapshot) = self.locks.listed_snapshot(&lock.key).await
            && let Some(fields) = described.as_object_mut()
        {
            let holders = snapshot.held.iter().chain(&snapshot.other_holders);
            let overdue = holders
                .clone()
                .filter(|held| matches!(held.renewal_state(), RenewalState::Overdue { .. }));
            let shared = json!({ "holders": holders.count(), "overdue": overdue.count() });
            fields.insert("shared".to_owned(), shared);
        }
        described
    }
}

/// Adds what the page's commands need: the names, and each key as a shell reads it.
fn describe_marks(list: &InterruptedList, (app, environment): (&str, &str)) -> Value {
    let mut described = report::interrupted(list);
    let words = list.keys.iter().map(|entry| report::word(&entry.key));
    if let Some(fields) = described.as_object_mut() {
        fields.insert("words".to_owned(), words.collect());
        fields.insert("app".to_owned(), app.into());
        fields.insert("env".to_owned(), environment.into());
    }
    described
}
