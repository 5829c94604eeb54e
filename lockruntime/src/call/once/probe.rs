//! Answers the calls of a replay test, so that they reach no backend and their functions never run.
//!
//! A probe belongs to a tokio runtime, and not to a task, because a sample can spawn its call. Each
//! test has its own runtime, so the other tests of the process don't meet it.
//!
//! A sample can leave a task behind that calls much later, and tokio doesn't say who has spawned a
//! task. So a probe is never removed: after its sample, it refuses the calls of every task but the
//! test's own.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::{self, Handle};
use tokio::task;

use super::json::COPIES;
use super::original::Original;
use super::{Format, StoredIn};
use crate::acquisition::CallSpec;
use crate::error::LockError;
use crate::key::LockKey;
use crate::os::mutex::lock;
use crate::stored::{CallKind, Mismatch, RecordedHeader, StoredResult, StoredValue};

static PROBES: Mutex<Vec<(runtime::Id, Arc<Mutex<State>>)>> = Mutex::new(Vec::new());
/// Without a replay test, calls only read this, because a fork could leave the mutex locked.
static IS_USED: AtomicBool = AtomicBool::new(false);

struct State {
    /// What each call finds under its key. `None` after the sample.
    result: Option<Arc<[u8]>>,
    /// The value from which `result` was made, until the sample has read it.
    original: Option<Arc<Original>>,
    lookups: Lookups,
    test: Caller,
    seen: Seen,
}

/// What a sample finds if it reads its call's result itself.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lookups {
    FindIt,
    FindNothing,
}

#[derive(PartialEq, Eq)]
enum Caller {
    Task(task::Id),
    /// The future of `block_on` is no task.
    Thread(ThreadId),
}

impl Caller {
    fn current() -> Self {
        task::try_id().map_or_else(|| Self::Thread(thread::current().id()), Self::Task)
    }
}

/// What a sample has done.
#[derive(Default)]
pub(crate) struct Seen {
    pub(crate) calls: Vec<SeenCall>,
    /// The texts of the last fingerprint and of its extras.
    pub(crate) fingerprint: (String, String),
    pub(crate) value: Option<ReadBack>,
    /// A first call wouldn't store the original value, because it reads back as another.
    pub(crate) changes_original: bool,
    /// The sample has read the result itself, after its call.
    pub(crate) has_looked_up: bool,
}

pub(crate) struct SeenCall {
    pub(crate) key: String,
    pub(crate) kind: CallKind,
    pub(crate) header: RecordedHeader,
    pub(crate) place: Place,
    pub(crate) is_transaction: bool,
    pub(crate) ttl: Duration,
    pub(crate) mismatch: Option<Mismatch>,
}

/// Where a call keeps its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Backend,
    Database,
    /// `transaction` with `copy_results`.
    Both,
}

/// What the function's type makes of the stored value.
pub(crate) enum ReadBack {
    /// The JSON that the type writes after it has read the value, from many readings.
    Copies(Vec<String>),
    /// It is read as a whole response, or as a type that `impl Trait` hides. Neither can be written.
    Opaque,
    Failed(String),
}

/// While this exists, it answers every call with `once` on its runtime.
pub(crate) struct Probe(Arc<Mutex<State>>);

impl Probe {
    pub(crate) fn install(
        runtime: &Handle,
        result: Arc<[u8]>,
        original: Option<Arc<Original>>,
        lookups: Lookups,
    ) -> Self {
        let state = Arc::new(Mutex::new(State {
            result: Some(result),
            original,
            lookups,
            test: Caller::current(),
            seen: Seen::default(),
        }));
        let mut probes = lock(&PROBES);
        probes.retain(|(id, _)| *id != runtime.id());
        probes.push((runtime.id(), Arc::clone(&state)));
        IS_USED.store(true, Ordering::SeqCst);
        Self(state)
    }

    /// Ends the sample.
    pub(crate) fn finish(self) -> Seen {
        std::mem::take(&mut lock(&self.0).seen)
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        lock(&self.0).result = None;
    }
}

#[inline]
fn current() -> Option<Arc<Mutex<State>>> {
    if !IS_USED.load(Ordering::SeqCst) {
        return None;
    }
    let id = Handle::try_current().ok()?.id();
    let probes = lock(&PROBES);
    let (_, shared) = probes.iter().find(|(runtime, _)| *runtime == id)?;
    let state = lock(shared);
    let is_test_itself = state.result.is_none() && state.test == Caller::current();
    (!is_test_itself).then(|| Arc::clone(shared))
}

pub(super) fn note_fingerprint(text: &str, extras: &str) {
    if let Some(state) = current() {
        lock(&state).seen.fingerprint = (text.to_owned(), extras.to_owned());
    }
}

/// In a replay test, returns the error with which a backend would report a stored result.
#[inline]
pub(crate) fn answer(spec: &CallSpec) -> Result<(), LockError> {
    let Some(call) = &spec.once else {
        return Ok(());
    };
    let Some(state) = current() else {
        return Ok(());
    };
    let mut state = lock(&state);
    let Some(result) = state.result.clone() else {
        return Err(spec.misused(
            "this call may have outlived the sample of a replay test on its runtime; await it in \
             that sample, or move it to a test of its own",
        ));
    };
    let place = match (call.options.stores_with_lock, spec.is_transaction) {
        (false, _) => Place::Database,
        (true, false) => Place::Backend,
        (true, true) => Place::Both,
    };
    state.seen.calls.push(SeenCall {
        key: spec.key.as_str().to_owned(),
        kind: call.options.kind,
        header: RecordedHeader::of(call),
        place,
        is_transaction: spec.is_transaction,
        ttl: call.options.keep,
        mismatch: call.value_of(Arc::clone(&result)).err(),
    });
    Err(spec.already_done(result))
}

/// Reads the value here, because the sample may turn the outcome into a type of its own.
pub(super) fn read_back<R>(format: Format<R>, value: &StoredValue) {
    let Some(state) = current() else {
        return;
    };
    let json = value.json().unwrap_or_default();
    let rewrite = |_| {
        let output = (format.read)(json).map_err(|error| error.to_string())?;
        match (format.write)(&output, StoredIn::Backend) {
            Some(Ok(json)) => Ok(String::from_utf8_lossy(&json).into_owned()),
            Some(Err(error)) => Err(error.to_string()),
            None => Err("a response with this status isn't stored".to_owned()),
        }
    };
    let read_back = match (format.read)(json) {
        Err(error) => ReadBack::Failed(error.to_string()),
        // Only the formats of whole responses have no limit.
        Ok(_) if format.largest == usize::MAX => ReadBack::Opaque,
        Ok(_) => match (0..COPIES).map(rewrite).collect() {
            Ok(copies) => ReadBack::Copies(copies),
            Err(cause) => ReadBack::Failed(cause),
        },
    };
    lock(&state).seen.value = Some(read_back);
}

/// Makes a first call's comparison, now that the function's type has read the `copy` from `json`.
#[inline]
pub(super) fn compare_with_original<T: Serialize + DeserializeOwned>(copy: &T, json: &[u8]) {
    let Some(state) = current() else {
        return;
    };
    let original = lock(&state).original.take();
    if original.is_some_and(|original| !original.comes_back_as(copy, json)) {
        lock(&state).seen.changes_original = true;
    }
}

/// In a replay test, what the key of the sample's call has. A repair reads it after that call was
/// refused.
pub(crate) fn answer_lookup(key: &LockKey) -> Option<Option<StoredResult>> {
    let state = current()?;
    let mut state = lock(&state);
    let call = state.seen.calls.iter().find(|it| it.key == key.as_str())?;
    let result = StoredResult::new(state.result.as_ref()?, call.ttl);
    state.seen.has_looked_up = true;
    Some((state.lookups == Lookups::FindIt).then_some(result))
}

/// Stops a sample whose work no stored result would have skipped.
///
/// # Panics
///
/// In a replay test.
#[track_caller]
pub(crate) fn forbid(cause: &str) {
    assert!(
        current().is_none(),
        "a replay test must not do the work, but {cause}"
    );
}
