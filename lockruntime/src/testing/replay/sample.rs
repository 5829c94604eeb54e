//! Makes a test's sample call, while a probe answers it with a given result.

use std::any::{Any, type_name};
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;

use futures_util::FutureExt;
use tokio::runtime::Handle;

use super::{places, readable};
use crate::call::once::original::{Original, hash_variant};
use crate::call::once::probe::{Lookups, Probe, ReadBack, SeenCall};
use crate::manager::LockManager;
use crate::stored::{CallKind, RecordedHeader};

/// The sample's only call with `once`.
pub(super) struct Outcome {
    pub(super) call: SeenCall,
    /// Its fingerprint and its extras, for people.
    pub(super) request: String,
    pub(super) extras: String,
    /// `None` if the call has refused the result.
    pub(super) value: Option<ReadBack>,
    /// A first call wouldn't store the value of `returning`.
    pub(super) changes_original: bool,
    /// Set if the call has refused the result, and the sample has then read that result itself.
    pub(super) repair: Option<Repair>,
    panic: Option<Box<dyn Any + Send>>,
}

/// What a repair has done with a request, by its sample's output.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Repair {
    Served,
    Refused,
    /// The sample has panicked, or has returned no `Result` that depends on the stored one.
    Unknown,
}

impl Repair {
    /// A sample can return any type, so only that type's name shows a `Result`.
    fn of<R>(output: &R) -> Self {
        let ok = Ok::<(), ()>(());
        let name = |full: &'static str| full.split('<').next();
        if name(type_name::<R>()) != name(type_name::<Result<(), ()>>()) {
            Self::Unknown
        } else if hash_variant(output) == hash_variant(&ok) {
            Self::Served
        } else {
            Self::Refused
        }
    }
}

impl Outcome {
    /// Call this after the verdict, which says more than a sample that has unwrapped an error.
    pub(super) fn resume_panic(&mut self) {
        if let Some(panic) = self.panic.take() {
            resume_unwind(panic);
        }
    }

    /// The JSON of what the call has made of the `stored` value, at least once.
    pub(super) fn read_copies(&self, stored: &str) -> Result<Vec<String>, String> {
        match &self.value {
            Some(ReadBack::Copies(copies)) => Ok(copies.clone()),
            // A response is replayed byte for byte.
            Some(ReadBack::Opaque) if places::is_response(stored) => Ok(vec![stored.to_owned()]),
            Some(ReadBack::Opaque) => Err(
                "`impl Trait` hides its type from the test, so name that type in the signature"
                    .to_owned(),
            ),
            Some(ReadBack::Failed(cause)) => Err(cause.clone()),
            None => Err("the sample has dropped its call before that read the value".to_owned()),
        }
    }
}

pub(super) async fn run<R>(
    call: &mut impl AsyncFnMut() -> R,
    header: &RecordedHeader,
    json: &str,
    original: Option<Arc<Original>>,
) -> Result<Outcome, String> {
    let mut outcome = run_once(call, header, json, original, Lookups::FindIt).await?;
    // The `Ok` may be that of a timeout, a task or a handler, around the call's refusal. Such a
    // sample also returns it if there is nothing to serve.
    if outcome.repair == Some(Repair::Served) {
        let control = run_once(call, header, json, None, Lookups::FindNothing).await?;
        if control.repair == Some(Repair::Served) {
            outcome.repair = Some(Repair::Unknown);
        }
    }
    Ok(outcome)
}

async fn run_once<R>(
    call: &mut impl AsyncFnMut() -> R,
    header: &RecordedHeader,
    json: &str,
    original: Option<Arc<Original>>,
    lookups: Lookups,
) -> Result<Outcome, String> {
    let Ok(runtime) = Handle::try_current() else {
        return Err("it needs a tokio runtime, such as that of `#[tokio::test]`".to_owned());
    };
    let probe = Probe::install(&runtime, header.to_result(json), original, lookups);
    // The sample's plain locks need a manager too.
    let locks = LockManager::memory();
    let sample = locks.scope(async { Repair::of(&call().await) });
    let (output, panic) = match AssertUnwindSafe(sample).catch_unwind().await {
        Ok(output) => (output, None),
        Err(panic) => (Repair::Unknown, Some(panic)),
    };
    // This lets a task start that the sample has spawned, but not awaited.
    tokio::task::yield_now().await;
    let mut seen = probe.finish();

    let Some(first) = seen.calls.pop() else {
        if let Some(panic) = panic {
            resume_unwind(panic);
        }
        return Err(
            "the sample made no call with `once`. It must reach that call with a valid key, \
                    and await it on the test's runtime"
                .to_owned(),
        );
    };
    if first.kind != CallKind::Function {
        return Err(
            "it can't cover `IdempotencyKeys`, jobs or `resolve`; call your function with \
                    `once` directly"
                .to_owned(),
        );
    }
    if !seen.calls.is_empty() {
        return Err("the sample made several calls with `once`; give each its own test".to_owned());
    }
    let (text, extras) = seen.fingerprint;
    let is_refused = first.mismatch.is_some() || matches!(seen.value, Some(ReadBack::Failed(_)));
    Ok(Outcome {
        call: first,
        request: readable::show_fingerprint(&text),
        extras: readable::show_extras(&extras),
        value: seen.value,
        changes_original: seen.changes_original,
        repair: (is_refused && seen.has_looked_up).then_some(output),
        panic,
    })
}
