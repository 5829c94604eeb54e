//! The calls that the last release and today's crates spell differently.

#[cfg(not(feature = "unreleased"))]
mod version {
    pub(crate) type Choice = lockruntime::OnInterrupted;
    pub(crate) const REFUSE: Choice = Choice::Refuse;

    pub(crate) fn raw(text: &str) -> &str {
        text
    }

    pub(crate) fn work<F>(future: F) -> F {
        future
    }

    pub(crate) fn is_deleted(was_stored: bool) -> bool {
        was_stored
    }
}

#[cfg(feature = "unreleased")]
mod version {
    pub(crate) use lockruntime::raw;
    use lockruntime::{EffectStart, Forgotten, OnInterrupted};

    pub(crate) type Choice = OnInterrupted<EffectStart>;
    pub(crate) const REFUSE: Choice = Choice::RefuseAfter(EffectStart::AtStartEffect);

    pub(crate) fn work<F>(future: F) -> impl FnOnce() -> F {
        || future
    }

    pub(crate) fn is_deleted(outcome: Forgotten) -> bool {
        outcome == Forgotten::Deleted
    }
}

pub(crate) use version::{Choice, REFUSE, is_deleted, raw, work};
