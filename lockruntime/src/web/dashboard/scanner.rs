//! Reads the backend for all open pages, within a [`Budget`]. Locks and marks each have one scan at
//! a time, so a slow list of marks never holds back the locks.
//!
//! A scan runs in a task of its own, which holds its mutex. So a page that is closed or reloaded
//! meanwhile can't leave a scan uncounted, or start a second one beside it. A page doesn't wait for
//! a slow scan of the locks: it gets the latest list with its age, and asks again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::task::JoinHandle;

use super::budget::Budget;
use super::data_loss::DeclarationWatch;
use super::seen::Seen;
use crate::backend::declaration::DeclarationRequest;
use crate::manager::LockManager;
use crate::os::clock::{self, Moment};
use crate::report::{self, Advice, LockList, explain, word};

/// Pages share a list that is younger than this, and wait this long for a newer one.
const FRESH: Duration = Duration::from_millis(500);
/// The search for other systems is a second scan, so an idle page only repeats it this often.
const SEARCH_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(super) struct Scanner {
    pub(super) locks: LockManager,
    pub(super) may_release: bool,
    searches_elsewhere: bool,
    lock_scans: Arc<Mutex<LockScans>>,
    mark_scans: Arc<Mutex<MarkScans>>,
    latest: watch::Sender<Latest>,
}

#[derive(Debug, Default)]
struct LockScans {
    budget: Budget,
    seen: Seen,
    declaration: DeclarationWatch,
    last_ended: Option<Moment>,
    /// When other systems were last searched for locks, and which had some.
    elsewhere: Option<(Moment, Vec<String>)>,
}

#[derive(Debug, Default)]
struct MarkScans {
    budget: Budget,
    /// When the last scan started, and what it found.
    last: Option<(Moment, Result<Arc<Value>, String>)>,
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
    pub(super) fn new(locks: LockManager, may_release: bool, searches_elsewhere: bool) -> Self {
        Self {
            locks,
            may_release,
            searches_elsewhere,
            lock_scans: Arc::default(),
            mark_scans: Arc::default(),
            latest: watch::Sender::default(),
        }
    }

    /// The latest list of locks with its age, after a new scan if one is due and quick.
    pub(super) async fn update(&self) -> Value {
        let mut latest = self.latest.subscribe();
        match Arc::clone(&self.lock_scans).try_lock_owned() {
            Ok(scans) => {
                let now = clock::now();
                let is_fresh = scans.last_ended.is_some_and(|at| now.since(at) < FRESH);
                if !is_fresh && scans.budget.wait(now).is_zero() {
                    clock::within(FRESH, spawn(self.clone().scan_locks(scans))).await;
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
            "database": self.locks.database_name(),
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
        let scans = Arc::clone(&self.mark_scans).lock_owned().await;
        if let Some((started, list)) = &scans.last
            && *started > asked
        {
            return list.clone();
        }
        clock::sleep(scans.budget.wait(clock::now())).await;
        let scan = spawn(self.clone().scan_marks(scans)).await;
        scan.map_err(|error| format!("the scan has failed: {error}"))?
    }

    async fn scan_marks(self, mut scans: OwnedMutexGuard<MarkScans>) -> Result<Arc<Value>, String> {
        let started = clock::now();
        let read = self.locks.list_interrupted("*").await;
        let mut elsewhere = Vec::new();
        if let Ok(list) = &read
            && self.searches_elsewhere
            && list.keys.is_empty()
            && list.gaps.is_empty()
        {
            elsewhere = to_options(&self.locks.interrupted_elsewhere("*").await);
        }
        if read.as_ref().is_ok_and(|list| list.gaps.is_empty()) {
            scans.budget.charge(started, clock::now());
        }
        let advice = Advice::new(String::new(), self.locks.system());
        let list = match read {
            Ok(list) => {
                // This comes after the scan, so that a loss during the scan counts too.
                let is_undeclared = self.locks.find_declaration_note().await.is_some();
                let mut described = report::interrupted(&list, &advice);
                if let Some(fields) = described.as_object_mut() {
                    fields.insert("elsewhere".to_owned(), json!(elsewhere));
                    fields.insert("undeclared".to_owned(), json!(is_undeclared));
                }
                Ok(Arc::new(described))
            }
            Err(error) => Err(explain(&error)),
        };
        scans.last = Some((started, list.clone()));
        list
    }

    async fn scan_locks(self, mut scans: OwnedMutexGuard<LockScans>) {
        let backend = self.locks.backend_name().await.ok();
        self.latest.send_if_modified(|latest| {
            latest.backend = backend;
            false
        });
        let started = clock::now();
        let read = match self.locks.list("*").await {
            Ok(inventory) => Ok(LockList::complete(&self.locks, inventory).await),
            Err(error) => Err(error),
        };
        let elsewhere = match &read {
            Ok(list) => self.find_locks_elsewhere(list, &mut scans).await,
            Err(_) => Vec::new(),
        };
        // A failed request says nothing about the declaration, so the last answer stays.
        if read.is_ok()
            && let Ok(Some(state)) = self
                .locks
                .request_declaration(DeclarationRequest::Read)
                .await
        {
            let now = report::date(clock::now());
            scans.declaration.record(state.note, now);
        }
        let now = clock::now();
        scans.last_ended = Some(now);
        // An incomplete scan has waited for a server that is down, whose locks haven't ended.
        if let Ok(list) = &read
            && list.inventory.gaps.is_empty()
        {
            scans.budget.charge(started, now);
            scans.seen.note(list, now);
        }
        let described = read.map(|list| {
            let mut described = report::list(&list);
            if let Some(fields) = described.as_object_mut() {
                fields.insert("overdue".to_owned(), json!(scans.seen.list_gone(now)));
                let since = scans.seen.listed_since(now);
                fields.insert("watchedSince".to_owned(), json!(since));
                let unbroken_since = scans.seen.watched_since(now);
                fields.insert("unbrokenSince".to_owned(), json!(unbroken_since));
                fields.insert("elsewhere".to_owned(), json!(elsewhere));
                fields.insert("declaration".to_owned(), scans.declaration.to_json());
            }
            described
        });
        self.latest.send_modify(|latest| {
            latest.pause_ends = Some(now + scans.budget.wait(now));
            latest.error = described.as_ref().err().map(|error| explain(error));
            if let Ok(list) = described {
                latest.list = Some((started, Arc::new(list)));
            }
        });
    }

    /// The other systems that have locks, if this one certainly has none.
    async fn find_locks_elsewhere(&self, list: &LockList, scans: &mut LockScans) -> Vec<String> {
        let is_idle = list.inventory.locks.is_empty() && list.inventory.gaps.is_empty();
        if !self.searches_elsewhere || !is_idle {
            return Vec::new();
        }
        if let Some((at, systems)) = &scans.elsewhere
            && clock::now().since(*at) < SEARCH_INTERVAL
        {
            return systems.clone();
        }
        let systems = to_options(&self.locks.elsewhere("*").await);
        scans.elsewhere = Some((clock::now(), systems.clone()));
        systems
    }
}

/// The options of `lockctl` that select each of these systems.
fn to_options(systems: &BTreeSet<(String, String)>) -> Vec<String> {
    let options = systems
        .iter()
        .map(|(app, environment)| format!("--app {} --env {}", word(app), word(environment)));
    options.collect()
}

#[expect(
    clippy::disallowed_methods,
    reason = "the backend finishes a scan even if its page is closed, so it must be counted"
)]
pub(super) fn spawn<T: Send + 'static>(
    scan: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    tokio::spawn(scan)
}
