//! Makes a call with `LockManager::lock`, for a function or a guard.

use std::sync::LazyLock;

use lockruntime::{HeldLock, LockManager, LockRequest, OnInterrupted, OnLost};

use super::call::{Function, Returned};
use super::{ms, name_key};
use crate::program::{Lock, Mode, PERMITS};

/// Each call has its own name and template, so that its lines can be told apart, and the log's
/// limit of one line a minute hides none.
static NAMES: LazyLock<Vec<String>> =
    LazyLock::new(|| (0..1_000).map(|index| index.to_string()).collect());

pub(super) async fn run(
    locks: &LockManager,
    index: usize,
    lock: &Lock,
    function: Function,
) -> Returned {
    let request = build_request(locks, index, lock);
    if let Some(ttl) = lock.once {
        let mut request = request.once(ms(ttl)).on_interrupted(OnInterrupted::Run);
        if lock.refuses {
            request = request.on_interrupted(OnInterrupted::RefuseAfter(
                lockruntime::EffectStart::AtStartEffect,
            ));
        }
        let done = if lock.mode == Mode::Reject {
            request.try_run(|| function).await??
        } else {
            request.run(|| function).await??
        };
        assert_eq!(done.replayed, done.value != index);
        Ok(Some(done.value))
    } else if lock.mode == Mode::Skip {
        request.run_or_skip(|| function).await?.transpose()
    } else {
        request.run(|| function).await?.map(Some)
    }
}

pub(super) async fn hold_guard(
    locks: &LockManager,
    index: usize,
    lock: &Lock,
    body: impl FnOnce(HeldLock) -> Function,
) -> Returned {
    let request = build_request(locks, index, lock);
    let guard = match lock.mode {
        Mode::Queue => Some(request.acquire().await?),
        Mode::Reject => Some(request.try_acquire().await?),
        Mode::Skip => request.acquire_or_skip().await?,
    };
    let Some(guard) = guard else {
        return Ok(None);
    };
    let value = body(guard.held_lock()).await;
    if !lock.in_background {
        drop(guard.release().await);
    }
    value.map(Some)
}

fn build_request<'a>(locks: &'a LockManager, index: usize, lock: &Lock) -> LockRequest<'a> {
    let build_key = |key: &_| lockruntime::raw(name_key(*key)).template(&NAMES[index]);
    let request = match &lock.keys[..] {
        [key] => locks.lock(build_key(key)),
        keys => locks.lock_all(keys.iter().map(build_key)),
    };
    let mut request = request
        .name_of(&NAMES[index])
        .lease(ms(lock.lease))
        .watchdog(!lock.is_unrenewed);
    if let Some(time) = lock.wait {
        request = request.wait(ms(time));
    }
    if let Some(time) = lock.max_hold {
        request = request.max_hold(ms(time));
    }
    if let Some(time) = lock.min_hold {
        request = request.min_hold(ms(time));
    }
    if lock.has_permits() {
        request = request.permits(PERMITS);
    } else if lock.is_shared {
        request = request.read();
    }
    if lock.in_background {
        request = request.release_in_background();
    }
    if lock.continues {
        request = request.on_lost(OnLost::Continue);
    }
    request
}
