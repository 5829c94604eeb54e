//! Decides whether a function starts, or a guard is returned.
//!
//! One key, a list and a nested call get their locks in different ways. Then all of them go through
//! [`admit`], which has the order, and leaves out the steps that a call doesn't need:
//!
//! ```text
//! locks ──► make its mark safe, or look for earlier ones ──► refresh a list's leases
//!       ──► check for a caller's effect ──► check for a shutdown ──► note the work
//! ```
//!
//! 1. The check for a shutdown follows every wait. A shutdown takes a call that holds its lock for
//!    a running function, so nothing else would keep it from starting too late to finish.
//! 2. No `.await` separates that check from the note, so a handler is either refused, or counts as
//!    started and gets its later locks.
//! 3. Until then the attempt hasn't begun, so its release removes its mark. The futures can thus be
//!    dropped at any point.
//! 4. The check for a caller's effect follows every wait too, because the caller may start an
//!    effect in another branch of a `join!` meanwhile.

mod list_leases;
mod on_mark;
mod safe_mark;

use std::pin::pin;
use std::slice;
use std::time::Duration;

use futures_util::future::select;
pub(super) use list_leases::ListLeases;
#[cfg(feature = "transaction")]
pub(crate) use safe_mark::require_safe_mark;

use super::{nesting, run_to_end};
use crate::acquisition::{CallSpec, FindCommit};
use crate::error::LockError;
use crate::guard::{HeldLock, KeyHold, LockGuard};
use crate::options::{Mode, OnMark};
use crate::os::clock::{self, Moment};
use crate::watchdog::Watchdog;

/// How a call has got its locks.
pub(super) enum Granted<'a> {
    /// It has acquired its one key. Only such a call can have `once`.
    Own(Option<FindCommit>),
    /// A caller holds its one key, whose acquisition only knows that caller's spec.
    Nested {
        lock: &'a HeldLock,
        spec: &'a CallSpec,
        /// When it began to wait for its turn. Only `on_mark` needs that.
        since: Option<Moment>,
    },
    /// It has a list of keys, of which its callers may hold some or all.
    List {
        lock: &'a HeldLock,
        /// The spec of a key that a caller holds, if there is one.
        nested_spec: Option<&'a CallSpec>,
        leases: &'a mut ListLeases,
    },
}

/// Acquires one lock, whatever the call chain holds, and starts the work under it.
pub(crate) async fn lock_and_admit(
    watchdog: &Watchdog,
    mut spec: Box<CallSpec>,
) -> Result<LockGuard, LockError> {
    let find_commit = spec.find_commit.take();
    let mut guard = Some(lock_key(watchdog, spec).await?);
    admit(watchdog, &mut guard, Granted::Own(find_commit)).await?;
    Ok(guard.expect("an admitted call keeps its guard"))
}

/// Starts the work of a call that has all its locks. `guard` has the keys that the call has
/// acquired itself. If it may not start, they are released, and `guard` is `None`.
pub(super) async fn admit(
    watchdog: &Watchdog,
    guard: &mut Option<LockGuard>,
    mut granted: Granted<'_>,
) -> Result<(), LockError> {
    // The waits are boxed, so that a call without them stays small.
    let steps = async {
        if let Granted::Own(find_commit) = &mut granted
            && let Some(own) = guard.take_if(|own| safe_mark::must_wait(watchdog, own))
        {
            let safe = safe_mark::make_safe(watchdog, own, find_commit.take());
            *guard = Some(Box::pin(safe).await?);
        }
        let (lock, spec) = granted.find_lock_and_spec(guard.as_ref());
        if spec.on_mark.is_some() {
            Box::pin(look_for_marks(watchdog, guard.as_ref(), &mut granted)).await?;
        }
        if let Granted::List { leases, .. } = &granted
            && let Some(guard) = guard.as_ref()
        {
            Box::pin(leases.refresh(watchdog, guard)).await?;
        }
        if spec.on_mark == Some(OnMark::Refuse) {
            on_mark::check_callers(lock, spec)?; // Invariant 4.
        }
        start(watchdog, guard.as_ref())
    };
    let Err(error) = steps.await else {
        return Ok(());
    };
    // The release is awaited if the backend answers. Otherwise a `resolve` that follows a refusal
    // could find the key busy, and a program that exits at the error would leave its mark.
    if let Some(guard) = guard.take()
        && error.backend_failure().is_none()
        && !matches!(error, LockError::Lost { .. })
    {
        drop(Box::pin(guard.release()).await);
    }
    Err(error)
}

impl<'a> Granted<'a> {
    /// Returns all keys of the call, and a spec with its own options.
    fn find_lock_and_spec<'b>(&self, guard: Option<&'b LockGuard>) -> (&'b HeldLock, &'b CallSpec)
    where
        'a: 'b,
    {
        let own = || guard.expect("a key that no caller holds has a guard");
        match *self {
            Self::Own(_) => (own().lock(), own().spec()),
            Self::Nested { lock, spec, .. } => (lock, spec),
            Self::List {
                lock, nested_spec, ..
            } => (lock, nested_spec.unwrap_or_else(|| own().spec())),
        }
    }
}

/// Fails unless the marks of earlier attempts let a call with `on_mark` start.
async fn look_for_marks(
    watchdog: &Watchdog,
    guard: Option<&LockGuard>,
    granted: &mut Granted<'_>,
) -> Result<(), LockError> {
    let (lock, spec) = granted.find_lock_and_spec(guard);
    let (since, wait) = match granted {
        Granted::Own(_) => (lock.first().acquisition.since, spec.wait),
        Granted::Nested { since, .. } => (since.unwrap_or_else(clock::now), spec.wait),
        Granted::List { leases, .. } => (leases.began, leases.wait),
    };
    let end_of_wait = find_end_of_wait(spec, since, wait);
    let mut until = end_of_wait.max(on_mark::find_earliest_deadline(watchdog, lock));
    if let Granted::List { leases, .. } = granted {
        let lookups = pin!(on_mark::check_marks(watchdog, lock, spec, until));
        let own = guard.map(slice::from_ref).unwrap_or_default();
        let renewals = pin!(leases.renew(watchdog, own));
        return select(lookups, renewals).await.factor_first().0;
    }
    if !spec.watchdog {
        // Nothing renews this lease, so half of it must be left for the function.
        until = until.min(clock::now() + lock.remaining() / 2);
    }
    on_mark::check_marks(watchdog, lock, spec, until).await
}

/// Until when a call that began at `since` repeats a step. Without a `wait`, that is a lease, as in
/// any outage.
fn find_end_of_wait(spec: &CallSpec, since: Moment, wait: Option<Duration>) -> Moment {
    match (spec.mode, wait) {
        (Mode::Queue, Some(wait)) => since + wait,
        (Mode::Queue, None) => clock::now() + spec.lease,
        (Mode::Reject | Mode::Skip, _) => Moment::ZERO,
    }
}

/// Dropping the future releases the lock, or leaves the queue.
pub(crate) async fn lock_key(
    watchdog: &Watchdog,
    spec: Box<CallSpec>,
) -> Result<LockGuard, LockError> {
    let (acquisition, token) = watchdog
        .acquire(
            spec,
            run_to_end::gets_later_locks,
            nesting::warn_of_deadlock,
        )
        .await?;
    let key = KeyHold::new(acquisition, token);
    Ok(LockGuard::new(key, watchdog.clone()))
}

/// The last two steps (invariants 1 and 2).
fn start(watchdog: &Watchdog, guard: Option<&LockGuard>) -> Result<(), LockError> {
    let Some(guard) = guard else {
        run_to_end::note_lock(watchdog);
        return Ok(());
    };
    let spec = guard.spec();
    if spec.inner {
        run_to_end::note_lock(watchdog);
    } else if is_closed(watchdog) || !run_to_end::try_start(watchdog) {
        return Err(spec.shutting_down());
    }
    guard.start_work();
    Ok(())
}

/// Whether the call's own manager is shutting down, and doesn't owe this handler its later locks.
fn is_closed(watchdog: &Watchdog) -> bool {
    watchdog.is_shutting_down() && !run_to_end::gets_later_locks(watchdog)
}
