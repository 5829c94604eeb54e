//! Checks that today's code replays what earlier versions have stored.
//!
//! The test's file has one [`Form`] for each way in which a version has stored the sample's result.
//! For each form, the test makes the sample call while a probe answers with that result, and
//! then compares what the call has asked for, and what it has read, with the form.

mod file;
mod package;
mod places;
mod readable;
mod sample;
mod verdict;

use std::env;
use std::panic::Location;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::Serialize;

use crate::call::once::original::Original;
use crate::call::once::probe::ReadBack;
use crate::fingerprint::fingerprint;
use crate::stored::RecordedHeader;
use file::{Form, Recording};
use sample::Repair;

const HOW_TO_RECORD: &str =
    "run this test once with LOCK_RECORD=1, outside CI, and commit the file";

/// A test that fails if a change of your code would break the retries of stored results.
///
/// It makes a sample call of a function with `once`, and compares it with a file that you commit.
/// The function doesn't run on the test's runtime, but does on any other.
/// See [Replay tests](crate::testing#replay-tests).
///
/// ```no_run
/// use lockruntime::testing::Replay;
/// use lockruntime::{LockError, distributed_lock};
///
/// #[distributed_lock(key = "invoice:<id>", once = "forever", on_interrupted = "run", fingerprint = cents)]
/// async fn pay(id: u64, cents: u64) -> Result<String, LockError> {
///     lockruntime::start_effect();
///     unimplemented!("this would call the bank")
/// }
///
/// # async fn test() {
/// let replay = Replay::new("tests/replays/pay.txt").returning("receipt 1");
/// replay.check(async || pay(42, 990).await).await;
/// replay.refuses(async || pay(42, 991).await).await;
/// # }
/// ```
///
/// # Panics
///
/// If you drop it without having awaited [`check`](Self::check). If the sample has needed
/// [a repair](crate::testing#after-a-careless-deploy), also without [`refuses`](Self::refuses).
#[derive(Debug)]
#[must_use = "call `check`"]
pub struct Replay {
    path: PathBuf,
    /// The package's folder is unknown, so `path` counts from the current one.
    is_path_uncertain: bool,
    /// The value of [`returning`](Self::returning).
    value: Option<Arc<Original>>,
    /// JSON pointers to the parts of the value that may be `null` or empty.
    may_be_empty: Vec<String>,
    has_checked: AtomicBool,
    has_checked_refusal: AtomicBool,
    /// A repair has served the sample.
    has_repair: AtomicBool,
}

impl Replay {
    /// Creates a test with this file. A relative path counts from your package's folder, wherever
    /// the test runs. Give each sample its own file.
    #[track_caller]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        let package = package::find_folder(Path::new(Location::caller().file()));
        Self {
            is_path_uncertain: package.is_none() && path.is_relative(),
            path: package.unwrap_or_default().join(path),
            value: None,
            may_be_empty: Vec::new(),
            has_checked: AtomicBool::new(false),
            has_checked_refusal: AtomicBool::new(false),
            has_repair: AtomicBool::new(false),
        }
    }

    /// Sets the value that the test records as the sample's result.
    ///
    /// That is [what the function stores](crate::distributed_lock#handlers): the `T` of its
    /// `Result<T, E>` or `Json<T>`, or `(201, value)` with a status. Fill every field. Pass the
    /// function's own type, and no reference, so that the test can see an enum's variant.
    ///
    /// # Panics
    ///
    /// If JSON can't represent `value`.
    #[track_caller]
    pub fn returning(mut self, value: impl Serialize) -> Self {
        let original =
            Original::of(&value).expect("`once` must be able to store the value as JSON");
        // JSON has one `null` for a `None`, and for a `()` that has nothing to fill.
        if original.json.starts_with(' ') || fingerprint(&value) == fingerprint(&()) {
            self.may_be_empty.push(String::new());
        }
        self.value = Some(Arc::new(original));
        self
    }

    /// Lets the test record a value that has `None`, or an empty list or map, at this JSON pointer,
    /// such as `"/refund"`. The test then can't notice if the type inside it changes.
    pub fn allow_empty(mut self, pointer: &str) -> Self {
        self.may_be_empty.push(pointer.to_owned());
        self
    }

    /// Checks that the sample call gets each recorded result, unchanged.
    ///
    /// `call` runs several times, and must make exactly one call with `once` each time. With the
    /// environment variable `LOCK_RECORD=1`, this then appends today's form of the result if that
    /// is new. Nothing else writes the file.
    ///
    /// # Panics
    ///
    /// With the cause and its fix, if a retry wouldn't get a recorded result, or if nothing is
    /// recorded. If the environment variable `CI` is set, also if today's form isn't recorded.
    pub async fn check<R>(&self, call: impl AsyncFnMut() -> R) {
        self.has_checked.store(true, Ordering::Relaxed);
        let verdict = self.check_forms(call).await;
        self.conclude(verdict);
    }

    /// Checks that a call with the sample's key but other data, such as another amount, currency or
    /// user, gets [`OtherRequest`](crate::LockError::OtherRequest).
    ///
    /// [`check`](Self::check) alone passes if the fingerprint leaves such data out, while this alone
    /// would pass if every retry were refused. So call both on the same `Replay`.
    ///
    /// # Panics
    ///
    /// If the call gets a recorded result that has a fingerprint, also through a repair, or if none
    /// has one.
    pub async fn refuses<R>(&self, call: impl AsyncFnMut() -> R) {
        self.has_checked_refusal.store(true, Ordering::Relaxed);
        let verdict = self.check_refusal(call).await;
        self.conclude(verdict);
    }

    fn conclude(&self, verdict: Result<(), String>) {
        if let Err(cause) = verdict {
            panic!("replay test {}: {cause}", self.path.display());
        }
    }

    async fn check_forms<R>(&self, mut call: impl AsyncFnMut() -> R) -> Result<(), String> {
        let recording = Recording::read(&self.path)?;
        for (line, old) in &recording.forms {
            let mut now = sample::run(&mut call, &old.header, &old.value, None).await?;
            verdict::check_retry(old, &now)
                .map_err(|cause| format!("for the result in line {line}, {cause}"))?;
            if now.repair == Some(Repair::Served) {
                self.has_repair.store(true, Ordering::Relaxed);
            }
            now.resume_panic();
        }

        let is_ci =
            env::var_os("CI").is_some_and(|it| !it.is_empty() && it != "false" && it != "0");
        let records = !is_ci && env::var_os("LOCK_RECORD").is_some_and(|it| it == "1");
        let newest = recording.forms.last().map(|(_, form)| &form.value);
        if newest.is_none() && self.is_path_uncertain {
            return Err(
                "the file isn't in the current folder, and the package's folder is unknown; run \
                 the test with cargo, or set CARGO_MANIFEST_DIR"
                    .to_owned(),
            );
        }
        if newest.is_none() && !records {
            return Err(format!("nothing is recorded; {HOW_TO_RECORD}"));
        }
        let Some(value) = self.value.as_ref().map(|it| &it.json).or(newest) else {
            return Err(
                "the function never runs, so give the test its result with `returning`".to_owned(),
            );
        };
        let any_header = RecordedHeader::default();
        let now = sample::run(&mut call, &any_header, value, self.value.clone()).await?;
        let is_opaque = matches!(now.value, Some(ReadBack::Opaque));
        let today = verdict::make_form(now, value)?;
        // A form without a TTL passes, but recording adds one with it.
        let is_enough = |old: &Form| old.covers(&today) && (old.ttl.is_some() || !records);
        if recording.forms.iter().any(|(_, old)| is_enough(old)) {
            return Ok(());
        }
        if is_ci {
            return Err(format!(
                "the recorded results replay, but today's code stores a new form, which nothing \
                 protects yet; {HOW_TO_RECORD}"
            ));
        }
        if !records {
            return Ok(());
        }
        if !is_opaque {
            self.check_filled(&today.value)?;
        }
        recording.append(&self.path, &today)
    }

    fn check_filled(&self, json: &str) -> Result<(), String> {
        let mut empty = places::list_empty(json).into_iter();
        match empty.find(|pointer| !self.may_be_empty.contains(pointer)) {
            Some(pointer) => Err(format!(
                "the value {json} has nothing at {pointer:?}, so the test couldn't notice if the \
                 type there changes. Fill it in `returning`, or if it is always empty in such a \
                 result, add `.allow_empty({pointer:?})`"
            )),
            None => Ok(()),
        }
    }

    async fn check_refusal<R>(&self, mut call: impl AsyncFnMut() -> R) -> Result<(), String> {
        let mut forms = Recording::read(&self.path)?.forms;
        if forms.is_empty() {
            return Err(format!(
                "nothing is recorded; call `check` first, {HOW_TO_RECORD}"
            ));
        }
        // A result from before the first fingerprint can't refuse anything.
        forms.retain(|(_, form)| !form.header.fingerprint.is_empty());
        if forms.is_empty() {
            return Err(format!(
                "no recorded result has a fingerprint, so every request with this key gets it. \
                 Give the function a `fingerprint`, {HOW_TO_RECORD}"
            ));
        }
        for (line, old) in &forms {
            let mut now = sample::run(&mut call, &old.header, &old.value, None).await?;
            verdict::check_refusal(*line, old, &mut now)?;
            now.resume_panic();
        }
        Ok(())
    }
}

impl Drop for Replay {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        let missing = match (
            *self.has_checked.get_mut(),
            *self.has_checked_refusal.get_mut(),
        ) {
            (false, false) => "nothing was checked; call `check`, and await it",
            (false, true) => {
                "`refuses` alone also passes if every retry is refused; call `check` on the same \
                 `Replay`, and await it"
            }
            (true, false) if *self.has_repair.get_mut() => {
                "a repair serves the sample, but nothing shows that it refuses other requests; \
                 call `refuses` on the same `Replay` for another user, amount and currency"
            }
            (true, _) => return,
        };
        self.conclude(Err(missing.to_owned()));
    }
}
