//! What `copy` and `record` share: they give a backend the results and marks that it lacks.
//!
//! Each key is handled alone, by a call that never replaces a result and never waits. So a run can
//! stop anywhere, and its repeat does the rest.
//!
//! A key that is locked on the target, or whose attempt still runs on the source, is *postponed*:
//! nothing is written for it, and the run tries it again after all other keys, until its `--wait`
//! ends. Only the last try reports it, and copies a running attempt as a mark.

mod identity;
mod json;
mod plan;
mod progress;
mod report;
mod rules;
mod tally;
mod text;

use std::cell::Cell;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};

use super::{Outcome, Screen, Stop, USAGE_ERROR};
use crate::backend::export::{Content, Entry, split_by_size};
use crate::error::{BackendError, BackendErrorKind, LockError};
use crate::key::LockKey;
use crate::manager::LockManager;
use crate::manager::restore::Found;
use crate::os::clock;
use crate::stored::LARGE_RESULT;
use identity::cause_of;
pub(super) use identity::{Identity, explain_failure};
pub(super) use plan::Plan;
use report::Report;
pub(super) use rules::Origin;
use rules::{Concern, Handled, Verdict};

/// How many keys are handled at the same time.
const CONCURRENT_KEYS: usize = 256;
/// A dry run counts an entry with less time left as expired, as the write after it would. Its copy
/// on the target may be gone already, because the two servers are read one after the other.
const LAST_MOMENTS: Duration = Duration::from_secs(1);

/// The pause before the postponed keys are tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A longer wait for postponed keys is announced.
const QUIET_WAIT: Duration = Duration::from_secs(1);

/// The error for a command that stops before its first write.
pub(super) fn refuse(why: impl std::fmt::Display) -> Stop {
    Stop::Failed(format!("nothing was changed: {why}"), USAGE_ERROR)
}

/// One run of `copy` or `record`.
pub(super) struct Restore<'a, 'screen> {
    target: &'a LockManager,
    identity: &'a Identity,
    origin: Origin,
    writes: bool,
    wait: Duration,
    /// `None` once the last try has begun.
    postponed: Option<Vec<Entry>>,
    report: Report<'a, 'screen>,
}

impl<'a, 'screen> Restore<'a, 'screen> {
    /// Prints the plan, so an output that is closed stops the run before its first write.
    pub(super) fn start(
        target: &'a LockManager,
        plan: Plan<'a>,
        screen: &'a mut Screen<'screen>,
    ) -> Result<Self, Stop> {
        // The report lists every key that fails.
        crate::telemetry::silence_stderr();
        Ok(Self {
            target,
            identity: plan.target,
            origin: plan.origin,
            writes: plan.writes,
            wait: plan.wait,
            postponed: Some(Vec::new()),
            report: Report::start(plan, screen)?,
        })
    }

    /// Handles entries with distinct keys. Returns `false` if the run must end.
    pub(super) async fn handle_all(&mut self, entries: impl IntoIterator<Item = Entry>) -> bool {
        let size_of = |entry: &Entry| text_of(entry).map_or(0, |text| text.len());
        let goes_on = Cell::new(true);
        for mut batch in split_by_size(entries, size_of) {
            if let Some(postponed) = &mut self.postponed {
                postponed.extend(batch.extract_if(.., |entry| entry.is_running));
            }
            // Calls that have started are always awaited, so that they leave no key locked.
            let mut verdicts = stream::iter(batch)
                .take_while(|_| ready(goes_on.get()))
                .map(|entry| handle(self.target, entry, self.origin, self.writes))
                .buffer_unordered(CONCURRENT_KEYS);
            while let Some((entry, verdict)) = verdicts.next().await {
                match &mut self.postponed {
                    Some(postponed) if verdict.handled == Handled::Locked => postponed.push(entry),
                    Some(_) | None => self.report.add(&entry, &verdict),
                }
                if self.report.has_lost_output() || verdict.is_backend_failure() {
                    goes_on.set(false);
                }
            }
            if !goes_on.get() {
                self.report.note_early_stop();
                return false;
            }
        }
        true
    }

    /// Tries the postponed keys until none is left. `source` is the server that the entries are from.
    pub(super) async fn handle_postponed(&mut self, source: Option<&LockManager>) {
        let start = clock::now();
        let mut is_announced = false;
        while !self.report.has_stopped_early()
            && let Some(mut entries) = self.postponed.take()
            && !entries.is_empty()
        {
            let waited = clock::now().since(start);
            if waited < self.wait {
                self.postponed = Some(Vec::new());
                if waited >= QUIET_WAIT && !std::mem::replace(&mut is_announced, true) {
                    self.report.announce_wait(entries.len(), self.wait);
                }
                clock::sleep(RETRY_PAUSE).await;
            }
            if let Some(source) = source {
                entries = self.read_running_again(source, entries).await;
            }
            self.handle_all(entries).await;
        }
    }

    /// Replaces the entry of each running attempt with what the source has by now.
    async fn read_running_again(
        &mut self,
        source: &LockManager,
        entries: Vec<Entry>,
    ) -> Vec<Entry> {
        let mut current = Vec::new();
        let mut has_failed = false;
        for entry in entries {
            let key = match LockKey::as_listed(&entry.key) {
                Some(key) if entry.is_running && !has_failed => key,
                Some(_) | None => {
                    current.push(entry);
                    continue;
                }
            };
            match source.read_entry(&key).await {
                Ok(Some(newer)) => current.push(Entry {
                    key: entry.key,
                    ..newer
                }),
                // The attempt has ended without an effect, and has taken its mark back.
                Ok(None) => self.report.add(&entry, &Verdict::new(Handled::Expired)),
                // The key still counts as running, so the run can't succeed without another read.
                Err(_) => {
                    has_failed = true;
                    current.push(entry);
                }
            }
        }
        current
    }

    /// Ends the report. `gaps` says why entries may have been missing.
    pub(super) async fn finish(self, mut gaps: Vec<String>) -> Outcome {
        // No mark protects these results, so a failover that loses one makes its retry pay again.
        // This comes first, because only an unchanged master's confirmation counts.
        let unconfirmed = self.find_unconfirmed().await;
        let change = self.identity.find_change(self.target, "the target").await;
        gaps.extend(change.or(unconfirmed));
        self.report.finish(&gaps)
    }

    /// Waits for the target's replicas, also for what an earlier run has written.
    async fn find_unconfirmed(&self) -> Option<String> {
        if !self.writes || self.report.has_stopped_early() {
            return None;
        }
        let error = self.target.confirm_writes().await.err()?;
        Some(format!(
            "the target's master has what was written, but its replicas may not, so a failover \
             could lose it: {}",
            explain_failure(&error)
        ))
    }
}

fn text_of(entry: &Entry) -> Option<&Arc<[u8]>> {
    match &entry.content {
        Content::Stored(text) => Some(text),
        Content::Mark | Content::WithoutTtl(_) | Content::Foreign => None,
    }
}

async fn handle(
    target: &LockManager,
    entry: Entry,
    origin: Origin,
    writes: bool,
) -> (Entry, Verdict) {
    let mut verdict = match (LockKey::as_listed(&entry.key), &entry.content) {
        (None, _) | (_, Content::Foreign) => Verdict::failed(Concern::ForeignOnSource),
        (_, Content::WithoutTtl(_)) => Verdict::failed(Concern::WithoutTtl),
        (Some(key), Content::Stored(_) | Content::Mark) => {
            let handled = try_handle(target, &key, &entry, origin, writes).await;
            handled.unwrap_or_else(|error| Verdict::failed(explain(&error)))
        }
    };
    if entry.is_running {
        verdict.concerns.push(Concern::Running);
    }
    (entry, verdict)
}

async fn try_handle(
    target: &LockManager,
    key: &LockKey,
    entry: &Entry,
    origin: Origin,
    writes: bool,
) -> Result<Verdict, LockError> {
    let text = text_of(entry);
    // The call that writes a result also finds what the key has. But one that writes a mark would
    // add it to the marks that are there, so it needs a look first.
    let mut planned = None;
    let mut ends = entry.ends;
    if !writes || text.is_none() {
        let found = if origin == Origin::Server && text.is_some() {
            target.fetch_stored(key).await?
        } else {
            target.find_stored(key).await?
        };
        if let Found::Mark(Some(mark)) = &found {
            // Otherwise a copied fingerprint would end before the mark that lacks it.
            ends = ends.max(mark.ends);
        }
        let verdict = rules::judge(entry, found, origin);
        let is_missing = matches!(verdict.handled, Handled::Result | Handled::Mark);
        if !writes && is_missing && origin == Origin::Server && entry.remaining() < LAST_MOMENTS {
            return Ok(Verdict::new(Handled::Expired));
        }
        if !writes || verdict.handled != Handled::Mark {
            return Ok(verdict);
        }
        planned = Some(verdict);
    }
    let ttl = ends.since(clock::now());
    if ttl.as_millis() == 0 {
        return Ok(Verdict::new(Handled::Expired));
    }
    let found = match text {
        Some(text) => target.restore_result(key, text, ttl).await?,
        None => target.restore_mark(key, ttl, entry.label.clone()).await?,
    };
    let mut verdict = match (planned, found) {
        (Some(planned), Found::Nothing | Found::Mark(_)) => planned,
        (_, found) => rules::judge(entry, found, origin),
    };
    if let Some(text) = text
        && text.len() > LARGE_RESULT
        && verdict.handled == Handled::Result
        && let Some(concern) = read_back(target, key, text, entry).await
    {
        verdict.fail(concern);
    }
    Ok(verdict)
}

/// Checks that the target has the whole of a large result.
async fn read_back(
    target: &LockManager,
    key: &LockKey,
    text: &Arc<[u8]>,
    entry: &Entry,
) -> Option<Concern> {
    match target.fetch_stored(key).await {
        Ok(Found::Result(Some(stored))) if stored == *text => None,
        Ok(Found::Result(Some(stored))) if rules::lacks_value(&stored) => {
            Some(Concern::ValueDropped)
        }
        Ok(Found::Nothing) if entry.remaining().is_zero() => None,
        Ok(Found::Nothing | Found::Mark(_) | Found::Result(_) | Found::Locked) => {
            let why = "the result was written, but couldn't be read back";
            Some(Concern::BackendFailed(why.to_owned()))
        }
        Err(error) => Some(explain(&error)),
    }
}

fn explain(error: &LockError) -> Concern {
    match error.backend_failure().map(BackendError::kind) {
        Some(BackendErrorKind::Foreign) => Concern::ForeignOnTarget,
        _ => Concern::BackendFailed(cause_of(error)),
    }
}
