//! Reads and changes a job's status.
//!
//! A change is a compare-and-swap of the whole status, so it needs no lock, and starts again if
//! somebody else was faster. The futures can be dropped at any point, because a write is atomic,
//! and an instance only remembers what the backend has confirmed.

use std::sync::Arc;
use std::time::Duration;

use super::rule::{self, Ending};
use super::status::{STATUS_PREFIX, Status};
use crate::backend::{Replaced, Replacement};
use crate::error::{BackendError, BackendErrorKind, LockError};
use crate::key::LockKey;
use crate::manager::LockManager;
use crate::manager::restore::Found;
use crate::options::Mode;
use crate::os::backoff::Backoff;
use crate::os::clock;
use crate::stored::FOREVER;
use crate::telemetry::{self, BackgroundEvent, NO_TEMPLATE};

/// The pauses while another instance holds the status's key, which it does to create the status.
const CREATION_PAUSES: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_secs(1));

/// A status with the bytes that the backend has.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    text: Arc<[u8]>,
    pub(super) status: Status,
}

/// The place of one job's status in the backend.
#[derive(Debug)]
pub(super) struct StatusKey {
    locks: LockManager,
    key: LockKey,
}

impl StatusKey {
    /// The key isn't shortened again, so that a list can tell the job's key from it.
    pub(super) fn of(locks: &LockManager, job: &LockKey) -> Self {
        let key = LockKey::from_listed(&format!("{STATUS_PREFIX}{}", job.as_str()));
        let key = key.expect("a key stays valid behind the prefix");
        Self {
            locks: locks.clone(),
            key: key.redact(locks.redaction(), NO_TEMPLATE),
        }
    }

    pub(super) async fn read(&self) -> Result<Option<Stored>, LockError> {
        let entry = self.locks.read_entry(&self.key).await?;
        let result = entry.and_then(|entry| entry.to_result());
        result.map(|result| self.parse(result.text)).transpose()
    }

    /// Stores `status` in the place of `old`. Returns `None` if the backend has something else, or
    /// if another instance is creating the status.
    pub(super) async fn swap(
        &self,
        old: Option<&Stored>,
        status: Status,
    ) -> Result<Option<Stored>, LockError> {
        let text = status.to_result();
        let is_stored = if let Some(old) = old {
            let replacement = Replacement {
                old: Arc::clone(&old.text),
                new: Arc::clone(&text),
            };
            let replaced = self.locks.replace_result(&self.key, replacement).await?;
            matches!(replaced, Replaced::Done)
        } else {
            // This future is large, and rarely needed.
            let found = Box::pin(self.locks.restore_result(&self.key, &text, FOREVER)).await?;
            matches!(found, Found::Nothing | Found::Mark(_))
        };
        Ok(is_stored.then_some(Stored { text, status }))
    }

    /// Returns whether there was a status.
    #[cfg(feature = "cli")]
    pub(super) async fn delete(self) -> Result<bool, LockError> {
        let forgotten = self.locks.forget_in_backend(&self.key, false).await?;
        Ok(forgotten == crate::manager::Forgotten::Deleted)
    }

    fn parse(&self, text: Arc<[u8]>) -> Result<Stored, LockError> {
        let Some(status) = Status::parse(&text) else {
            let error = BackendError::new(BackendErrorKind::Foreign, UNREADABLE);
            return Err(LockError::from_backend(
                self.key.clone(),
                Mode::Queue,
                error,
            ));
        };
        Ok(Stored { text, status })
    }
}

pub(super) const UNREADABLE: &str = "the job's status can't be read, so the job doesn't run; find \
    out what wrote it, and then delete it with `lockctl jobs forget KEY`";

/// Waits before another swap. The first retry is immediate, because most follow a competing write.
pub(super) async fn pause_after_conflict(conflicts: u32) {
    if conflicts > 0 {
        clock::sleep(CREATION_PAUSES.after(conflicts - 1)).await;
    }
}

/// One instance's view of a job's status.
#[derive(Debug)]
pub(super) struct StatusStore {
    key: StatusKey,
    /// The label under which failed requests are counted.
    template: &'static str,
    /// The latest status that the backend has confirmed, which is written back if it gets lost.
    seen: Option<Stored>,
    /// Whether `seen` is recent enough to decide on. A swap notices if it is outdated after all.
    is_fresh: bool,
    /// A write has failed or was dropped, so the backend may still execute it.
    is_in_doubt: bool,
    /// The end of this instance's run, until the backend has it.
    pub(super) ending: Option<Ending>,
}

impl StatusStore {
    pub(super) fn new(key: StatusKey, template: &'static str) -> Self {
        Self {
            key,
            template,
            seen: None,
            is_fresh: false,
            is_in_doubt: false,
            ending: None,
        }
    }

    pub(super) fn seen(&self) -> Option<&Status> {
        self.seen.as_ref().map(|seen| &seen.status)
    }

    /// Makes the next update start with a read.
    pub(super) fn expire(&mut self) {
        self.is_fresh = false;
    }

    /// Applies `change`, which gets the time, and stores the status if anything has changed. That
    /// includes a lost status, and the end of this instance's run.
    pub(super) async fn update<T>(
        &mut self,
        clock: fn() -> Duration,
        mut change: impl FnMut(&mut Status, Duration) -> T,
    ) -> Result<T, LockError> {
        let template = self.template;
        let count_failure = |error: &LockError| {
            if let Some(failure) = error.backend_failure() {
                telemetry::background(template, &BackgroundEvent::StatusFailed(failure.kind()));
            }
        };
        let mut conflicts = 0;
        loop {
            // If a request fails or this future is dropped, `seen` no longer counts as fresh.
            let stored = if std::mem::take(&mut self.is_fresh) {
                self.seen.clone()
            } else {
                self.key.read().await.inspect_err(count_failure)?
            };
            let now = clock();
            let stored_status = stored.as_ref().map(|stored| &stored.status);
            let merged = rule::merge(stored_status, self.seen(), now);
            let mut status = merged.clone();
            if let Some(ending) = self.ending {
                rule::end(&mut status, ending);
            }
            let value = change(&mut status, now);
            // A start that landed after its end was written would use an attempt for nothing. A
            // new version makes that late swap fail.
            let may_start_late = self.is_in_doubt && self.ending.is_some();
            if status != merged || may_start_late {
                status.version = status.version.saturating_add(1);
            }
            let confirmed = if stored_status == Some(&status) {
                stored
            } else {
                let was_in_doubt = std::mem::replace(&mut self.is_in_doubt, true);
                let swapped = self.key.swap(stored.as_ref(), status).await;
                let swapped = swapped.inspect_err(count_failure)?;
                self.is_in_doubt = was_in_doubt && swapped.is_none();
                swapped
            };
            if confirmed.is_some() {
                self.seen = confirmed;
                self.is_fresh = true;
                self.ending = None;
                return Ok(value);
            }
            pause_after_conflict(conflicts).await;
            conflicts += 1;
        }
    }
}
