//! Stores a result or a mark that is known from elsewhere, for `lockctl copy` and `record`.
//!
//! 1. **Each write is an ordinary call with `once`, in reject mode.** So it never waits, and a key
//!    that has a result never gives it the lock.
//! 2. **A call that stores a result has a mark that expires at once**, as in [`super::resolve`]. So
//!    a crash leaves the key as it was.
//! 3. **A late result stays.** Only an attempt with a mark can store its result while we hold the
//!    lock, so a call that finds a mark looks for a result before it releases.
//! 4. **A mark is the call's own**, which it keeps by ending as interrupted. Other marks stay, so
//!    the key is marked until the last one ends.
//!
//! The futures can be dropped at any point, because that releases the lock.

use std::sync::Arc;
use std::time::Duration;

use super::resolve::OWN_MARK_TTL;
use super::{LockManager, NamedKey};
use crate::acquisition::ReleaseOutcome;
use crate::backend::export::{Entry, Export, Exported};
use crate::backend::{Listing, Replaced};
use crate::call::{nesting, run};
use crate::clock::{self, Moment};
use crate::error::{BackendError, LockError};
use crate::guard::KeyHold;
use crate::key::LockKey;
use crate::options::{AcquireOptions, Mode};
use crate::stored::{LARGE_RESULT, OnceCall, OnceOptions, StoredResult};
use crate::telemetry::NO_TEMPLATE;

/// For how long a command that is killed keeps its keys locked. It outlasts the stall that
/// `lockctl` waits for.
pub(crate) const RESTORE_LEASE: Duration = Duration::from_secs(10);

/// What a key had before it was written.
#[derive(Debug)]
pub(crate) enum Found {
    Nothing,
    /// A mark, with its end if that was read.
    Mark(Option<Moment>),
    /// A result, with its bytes if those were read.
    Result(Option<Arc<[u8]>>),
    Locked,
}

impl LockManager {
    /// Reads what a key has. A result can be large, so this only fetches it if you `compare` it.
    pub(crate) async fn find_stored(
        &self,
        key: &LockKey,
        compare: bool,
    ) -> Result<Found, LockError> {
        let has_result =
            async || Ok::<_, LockError>(self.result(key.clone(), false).await?.is_some());
        if !compare && has_result().await? {
            return Ok(Found::Result(None));
        }
        Ok(match self.replace_result(key, None).await? {
            Replaced::Kept(text) => Found::Result(Some(text)),
            Replaced::Held if has_result().await? => Found::Result(None),
            Replaced::Held => Found::Locked,
            Replaced::Missing | Replaced::Done => match self.mark(key.clone()).await? {
                Some(ttl) => Found::Mark(Some(clock::now() + ttl)),
                None => Found::Nothing,
            },
        })
    }

    /// Stores a result, or a mark if there is no `text`, unless the key has a result or is locked.
    ///
    /// A backend that keeps refusing a large result gets it without its value, so read that back.
    pub(crate) async fn restore(
        &self,
        key: &LockKey,
        text: Option<&Arc<[u8]>>,
        ttl: Duration,
    ) -> Result<Found, LockError> {
        let started = clock::now();
        // Invariant 1.
        let options = AcquireOptions {
            mode: Mode::Reject,
            lease: Some(RESTORE_LEASE),
            ..AcquireOptions::default()
        };
        let named = NamedKey {
            key: key.clone(),
            template: NO_TEMPLATE,
        };
        // Invariants 2 and 4.
        let mark_ttl = if text.is_some() { OWN_MARK_TTL } else { ttl };
        let call = Arc::new(OnceCall::new(OnceOptions {
            takes_effects: false,
            ..OnceOptions::new(mark_ttl)
        }));
        let specs = self.spec_of_one(named, options, "restore".into())?;
        let specs = self.with_once(specs, Arc::clone(&call))?;

        // This is set once the release has something to store.
        let mut written_under = None;
        let function = Box::pin(async {
            let mut found = Found::Nothing;
            if call.found_mark() {
                // Invariant 3.
                if self.result(key.clone(), false).await?.is_some() {
                    return Ok(None);
                }
                found = Found::Mark(None);
            }
            match text.cloned() {
                Some(text) => {
                    call.succeed_elsewhere(Some(StoredResult { text, keep: ttl }), started)
                }
                None => call.begin(started),
            }
            written_under = nesting::current();
            Ok(Some(found))
        });
        let outcome = run::run_under(self.watchdog().clone(), specs, function, false).await;

        // Other calls ignore a failed release, but here the release is all that the caller wants.
        if let Some(lock) = written_under {
            await_release(lock.first(), text.map_or(0, |text| text.len())).await?;
        }
        match outcome.flatten() {
            Ok(Some(found)) => Ok(found),
            Err(LockError::Busy { .. }) => Ok(Found::Locked),
            Err(LockError::AlreadyDone { value, .. }) => Ok(Found::Result(Some(value.into_text()))),
            Ok(None) | Err(LockError::NoResult { .. }) => {
                Ok(match self.replace_result(key, None).await? {
                    Replaced::Kept(text) => Found::Result(Some(text)),
                    Replaced::Held | Replaced::Missing | Replaced::Done => Found::Locked,
                })
            }
            Err(error) => Err(error),
        }
    }

    /// Sends all results and marks to `pages`. Without those, it only describes the servers.
    pub(crate) async fn export_results(
        &self,
        pages: Option<tokio::sync::mpsc::Sender<Vec<Entry>>>,
    ) -> Result<Exported, BackendError> {
        let listing = Listing::new(self.prefix(), "*");
        let export = pages.map(|pages| Export { listing, pages });
        self.watchdog()
            .call(move |backend| backend.export_results(export))
            .await
    }
}

/// Fails unless the backend has confirmed the release of a result with `size` bytes.
async fn await_release(hold: &KeyHold, size: usize) -> Result<(), LockError> {
    let acquisition = &hold.acquisition;
    let outcome = acquisition.outcome().unwrap_or(ReleaseOutcome::Unconfirmed);
    // Each refusal of a large value closes the connection, until the watchdog leaves the value
    // out. That would fail the next keys, and the caller couldn't tell what was stored.
    if outcome == ReleaseOutcome::Unconfirmed && size > LARGE_RESULT {
        let has_left = acquisition.changed(|| (!acquisition.is_leaving()).then_some(()));
        if clock::within(RESTORE_LEASE, has_left).await.is_some() {
            return Ok(());
        }
    }
    hold.released(outcome, None)
}
