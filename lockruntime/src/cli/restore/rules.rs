//! Decides what happens to a key, given what the target has.

use std::sync::Arc;

use crate::backend::export::{Content, Entry};
use crate::background::STATUS_PREFIX;
use crate::cli::resolve::EXPIRY_TOLERANCE;
use crate::manager::restore::Found;
use crate::stored::{StoredValue, are_same_request, are_same_result};

/// Where the entries come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Origin {
    /// Attempts have stored them, so one that differs from the target's is a sign of a second run.
    Server,
    /// An operator has listed them, so they say nothing about a key that has an entry of its own.
    File,
}

/// What was done with a key, or would be. Each key has one of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handled {
    Result,
    Mark,
    HadResult,
    HadMark,
    Expired,
    Locked,
    Failed,
}

/// Why a key needs a person.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Concern {
    ResultsDiffer,
    TargetLacksValue,
    MarkOnTarget,
    MarkOnSource,
    MarksDiffer,
    RequestsDiffer,
    HadMark,
    Running,
    Locked,
    WithoutTtl,
    ForeignOnSource,
    ForeignOnTarget,
    ValueDropped,
    BackendFailed(String),
}

/// The name of a problem in JSON, and its label.
pub(super) type Problem = (&'static str, &'static str);

pub(super) const RAN_TWICE: Problem = ("mayHaveRunTwice", "may have run twice");
const FAILED: Problem = ("failed", "failed");

impl Concern {
    pub(super) fn describe(&self) -> (Problem, &str) {
        match self {
            Self::ResultsDiffer => (
                RAN_TWICE,
                "the results differ, and the target keeps its own",
            ),
            Self::TargetLacksValue => (
                RAN_TWICE,
                "the target keeps its own result, which has no value. For the source's, keep your \
             service stopped, run `lockctl forget` on this key, and repeat this command",
            ),
            Self::MarkOnTarget => (
                RAN_TWICE,
                "the source has a result, which replaces a mark on the target",
            ),
            Self::MarkOnSource => (RAN_TWICE, "the source has a mark, and the target a result"),
            Self::MarksDiffer => (RAN_TWICE, "the marks end at different times"),
            Self::RequestsDiffer => (
                RAN_TWICE,
                "the marks belong to different requests, and the target keeps its own fingerprint",
            ),
            Self::HadMark => (
                ("hadMark", "had a mark"),
                "an attempt was interrupted, and the result replaces its mark",
            ),
            Self::Running => (
                ("running", "still running"),
                "an attempt holds its lock on the source",
            ),
            Self::Locked => (("locked", "locked"), "somebody holds it on the target"),
            Self::ForeignOnSource => (
                FAILED,
                "the source has foreign data there; find out what wrote it, and then delete it manually",
            ),
            Self::WithoutTtl => (
                FAILED,
                "its result on the source has no TTL. Don't delete it, or its retry runs again. Give it \
             the TTL of `once`, with EXPIRE 'lib_mutex_queue:{lib_lock:APP:ENV:KEY}:d' SECONDS",
            ),
            Self::ForeignOnTarget => (
                FAILED,
                "the target has foreign data there; find out what wrote it, and then delete it manually",
            ),
            Self::ValueDropped => (
                ("valueDropped", "lost its value"),
                "the target has refused it, and only stores that the function succeeded",
            ),
            Self::BackendFailed(error) => (FAILED, error),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) handled: Handled,
    pub(super) concerns: Vec<Concern>,
}

impl Verdict {
    pub(super) fn new(handled: Handled) -> Self {
        let concerns = Vec::new();
        Self { handled, concerns }
    }

    pub(super) fn failed(concern: Concern) -> Self {
        Self::new(Handled::Failed).with(concern)
    }

    /// Keeps the other concerns, because a repeat can't find them again.
    pub(super) fn fail(&mut self, concern: Concern) {
        self.handled = Handled::Failed;
        self.concerns.push(concern);
    }

    /// Whether the next keys would probably fail too. One with foreign data must not hold them up.
    pub(super) fn is_backend_failure(&self) -> bool {
        let mut concerns = self.concerns.iter();
        concerns.any(|concern| matches!(concern, Concern::BackendFailed(_)))
    }

    fn with(mut self, concern: Concern) -> Self {
        self.concerns.push(concern);
        self
    }
}

pub(super) fn judge(entry: &Entry, found: Found, origin: Origin) -> Verdict {
    let is_copy = origin == Origin::Server;
    match (&entry.content, found) {
        (Content::Foreign, _) => Verdict::failed(Concern::ForeignOnSource),
        (Content::WithoutTtl(_), _) => Verdict::failed(Concern::WithoutTtl),
        // A job's status changes with each run, so a difference is no sign of a second one.
        (_, Found::Result(_)) if entry.key.starts_with(STATUS_PREFIX) => {
            Verdict::new(Handled::HadResult)
        }
        (_, Found::Locked) => Verdict::new(Handled::Locked).with(Concern::Locked),

        (Content::Stored(_), Found::Nothing) => Verdict::new(Handled::Result),
        (Content::Stored(_), Found::Mark(_)) if is_copy => {
            Verdict::new(Handled::Result).with(Concern::MarkOnTarget)
        }
        (Content::Stored(_), Found::Mark(_)) => {
            Verdict::new(Handled::Result).with(Concern::HadMark)
        }
        (Content::Stored(ours), Found::Result(Some(theirs)))
            if is_copy && !are_same_result(ours, &theirs) =>
        {
            let concern = if lacks_value(&theirs) && !lacks_value(ours) {
                Concern::TargetLacksValue
            } else {
                Concern::ResultsDiffer
            };
            Verdict::new(Handled::HadResult).with(concern)
        }
        (Content::Mark, Found::Result(_)) if is_copy => {
            Verdict::new(Handled::HadResult).with(Concern::MarkOnSource)
        }
        (_, Found::Result(_)) => Verdict::new(Handled::HadResult),

        (Content::Mark, Found::Nothing) => Verdict::new(Handled::Mark),
        (Content::Mark, Found::Mark(Some(theirs))) if is_copy => compare_marks(entry, &theirs),
        (Content::Mark, Found::Mark(_)) => Verdict::new(Handled::HadMark),
    }
}

fn compare_marks(source: &Entry, target: &Entry) -> Verdict {
    let ends_later = source.ends > target.ends + EXPIRY_TOLERANCE;
    let ends_earlier = target.ends > source.ends + EXPIRY_TOLERANCE;
    let (adds_header, is_other_request) = match (&source.label.header, &target.label.header) {
        (Some(ours), Some(theirs)) => (false, !are_same_request(ours, theirs)),
        (ours, _) => (ours.is_some(), false),
    };
    let verdict = Verdict::new(if ends_later || adds_header {
        Handled::Mark
    } else {
        Handled::HadMark
    });
    if is_other_request {
        verdict.with(Concern::RequestsDiffer)
    } else if ends_later || ends_earlier {
        verdict.with(Concern::MarksDiffer)
    } else {
        verdict
    }
}

/// Whether a result only says that its function has succeeded.
pub(super) fn lacks_value(text: &Arc<[u8]>) -> bool {
    StoredValue::parse(Arc::clone(text)).is_some_and(|value| value.json().is_none())
}
