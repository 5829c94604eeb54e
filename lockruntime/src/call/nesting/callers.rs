//! What a call has to know about the functions around it, and what it tells them when it fails.

use std::iter::successors;
use std::sync::{Arc, Weak};

use super::{ChainEntry, entries, innermost};
use crate::call::run_to_end;
use crate::error::LockError;
use crate::key::LockKey;
use crate::options::Mode;
use crate::stored::OnceCall;
use crate::token::OwnerToken;

tokio::task_local! {
    /// The function that has made this future, see [`as_part`]. Calls of the future aren't nested in it.
    static PART_OF: Maker;
    /// The calls with `within` whose functions are being polled, from the outermost one. They hold no lock of a storage, so they have no
    /// [`ChainEntry`].
    static WITHIN: Arc<[OwnerToken]>;
}

/// Where a future was made.
struct Maker {
    function: Weak<ChainEntry>,
    /// If `function` runs in such a future itself: the function that has made that one, and so on.
    earlier: Box<[Weak<ChainEntry>]>,
    /// The [`marked_calls`] at that place. `function` doesn't lead to them once it has ended.
    marked: Box<[Weak<OnceCall>]>,
}

/// The calls with `within` around this one, and last this one.
#[cfg(feature = "transaction")]
pub(crate) fn within_chain(call: OwnerToken) -> Arc<[OwnerToken]> {
    let nested = WITHIN.try_with(|outer| outer.iter().copied().chain([call]).collect());
    nested.unwrap_or_else(|_| Arc::from([call]))
}

/// Runs one poll of a function with `within`.
#[cfg(feature = "transaction")]
pub(crate) fn run_within<T>(chain: &Arc<[OwnerToken]>, poll: impl FnOnce() -> T) -> T {
    WITHIN.sync_scope(Arc::clone(chain), poll)
}

/// How deep locked calls can be nested. Each level takes a part of the stack, and this many fit into the 2 MiB of a thread.
const DEEPEST: u16 = 256;

/// The innermost function of this call chain, or else the running function that has made this future.
fn caller() -> Option<Arc<ChainEntry>> {
    innermost().or_else(|| {
        PART_OF
            .try_with(|maker| maker.function.upgrade())
            .ok()
            .flatten()
    })
}

/// That function, and those around it.
pub(super) fn callers() -> impl Iterator<Item = Arc<ChainEntry>> {
    successors(caller(), |entry| entry.outer.clone())
}

/// The function that has made this future, the one that has made that function's, and so on. The
/// list ends before the first that has finished, because its task is then part of nobody's work.
fn running_makers() -> Vec<Arc<ChainEntry>> {
    let upgrade = |maker: &Maker| {
        let all = std::iter::once(&maker.function).chain(&maker.earlier);
        all.map_while(Weak::upgrade).collect()
    };
    PART_OF.try_with(upgrade).unwrap_or_default()
}

/// Makes a future a part of the running function's work, even if it is spawned. It stays one until that function ends.
pub(crate) fn as_part<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let running = innermost().into_iter().chain(running_makers());
    let mut functions = running.map(|function| Arc::downgrade(&function));
    let maker = Maker {
        function: functions.next().unwrap_or_default(),
        earlier: functions.collect(),
        marked: marked_calls().map(|call| Arc::downgrade(&call)).collect(),
    };
    PART_OF.scope(maker, future)
}

/// The calls around the running code that have a mark, from the innermost one. Some of their
/// functions may have finished.
pub(crate) fn marked_calls() -> impl Iterator<Item = Arc<OnceCall>> {
    // A nested function shares the acquisition of an outer one, which comes later in this list.
    let holders = entries().filter(|entry| !entry.key.is_nested());
    let awaiting = holders.filter_map(|entry| {
        let spec = &entry.key.acquisition.spec;
        spec.once
            .clone()
            .filter(|call| spec.marks && call.options.kind.takes_effects())
    });
    let makers = PART_OF
        .try_with(|maker| maker.marked.to_vec())
        .unwrap_or_default();
    awaiting.chain(makers.into_iter().filter_map(|call| call.upgrade()))
}

/// The [`marked_calls`] that are a middleware's call of a handler.
pub(crate) fn marked_layers() -> impl Iterator<Item = Arc<OnceCall>> {
    marked_calls().filter(|call| call.is_middleware())
}

/// Whether a call that is made now is part of work that has begun. An error if it would be nested too deep.
pub(crate) fn is_inner(key: &LockKey, mode: Mode) -> Result<bool, LockError> {
    match innermost() {
        None => Ok(run_to_end::has_begun()
            || PART_OF
                .try_with(|maker| maker.function.strong_count())
                .is_ok_and(|count| count > 0)),
        Some(outer) if outer.depth + 1 < DEEPEST => Ok(true),
        Some(_) => Err(LockError::Misuse {
            key: key.clone(),
            mode,
            reason: format!(
                "locked calls can be nested at most {DEEPEST} deep; use a loop, or lock all keys \
                 in one call"
            ),
        }),
    }
}

/// A call of this call chain ends with this error. Notes in the error whether outer functions have begun, and tells those with `once` if the
/// call was interrupted.
pub(crate) fn failed(mut error: LockError) -> LockError {
    let is_middleware = |entry: Arc<ChainEntry>| entry.key.acquisition.spec.is_middleware();
    let has_begun =
        run_to_end::has_begun() || WITHIN.try_with(|_| ()).is_ok() || !callers().all(is_middleware);
    // the error of a rollback says itself that the function has run
    if has_begun && !error.is_rolled_back() {
        error.set_inner();
        if error.is_mistake() {
            for layer in marked_layers() {
                layer.effects.handler.note_half_way();
            }
        }
    }
    note_error(&error);
    error
}

/// Tells the callers if this error is an interruption. A call that waits before it returns the
/// error must do so first, because it may be dropped meanwhile.
pub(crate) fn note_error(error: &LockError) {
    if let LockError::Lost { .. }
    | LockError::HoldCapReached { .. }
    | LockError::CommitUnknown { .. }
    | LockError::ShuttingDown { .. } = error
    {
        interrupted();
    }
}

/// Work of this call chain was interrupted. The functions with `once` around it, and around its
/// [`running_makers`], leave a mark even if they return an error.
pub(crate) fn interrupted() {
    let chains = innermost().into_iter().chain(running_makers());
    for entry in chains.flat_map(|first| successors(Some(first), |entry| entry.outer.clone())) {
        if let Some(once) = &entry.key.acquisition.spec.once {
            once.interrupt_inside();
        }
    }
}
