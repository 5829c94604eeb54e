//! Decides whether an attempt with `once` leaves a mark. It reads no state and sends nothing.
//!
//! The backend sets the mark together with the lock, so the question is whether the release removes
//! it. A function tells us what it may have done, with `start_effect`. The hard case is a handler
//! behind a layer with `Refuse`, which needn't tell:
//!
//! 1. The handler charges a card, without `start_effect`.
//! 2. It calls a function with `once` for a fee. That starts an effect, is declined, and takes its
//!    effect back.
//! 3. The handler answers 429, which the layer doesn't store.
//!
//! Neither the status nor the fee says anything about the charge, so a retry could pay again. Hence
//! each response that isn't stored leaves a mark, unless one of these shows that nothing was done:
//!
//! - It is our own error, from before any start.
//! - The layer's own call has started effects, so the handler does declare them, and none is left.
//! - No effect is left, and the service has asked for the retry with `store_if`, or the status is
//!   one with which extractors reject a request before its handler.

use crate::options::OnInterrupted;

/// How far an attempt has come.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Progress {
    NotStarted,
    /// The function is running, or was dropped, stopped or cut off from its transaction.
    Unfinished,
    Succeeded,
    Failed(Failure),
}

/// What is known when a function has returned an error, or a response that isn't stored.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failure {
    pub(crate) on_interrupted: OnInterrupted,
    pub(crate) own_effects: OwnEffects,
    /// An inner call was interrupted.
    pub(crate) has_interrupted_inner: bool,
    /// An inner call that a retry would run again has an effect whose outcome is unknown.
    pub(crate) has_unknown_inner: bool,
    /// `None` unless the function is a layer's call of a handler.
    pub(crate) handler: Option<Handler>,
}

/// The effects that belong to the attempt itself, and not to a function inside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OwnEffects {
    NeverStarted,
    AllTakenBack,
    Left,
}

/// What a layer knows of its handler, including the functions inside it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Handler {
    pub(crate) response: Unstored,
    /// An effect wasn't taken back, even if its function has succeeded.
    pub(crate) has_effect: bool,
    /// A call has failed after locked work had started, although its error doesn't say so.
    pub(crate) has_stopped_half_way: bool,
}

/// What a handler has returned instead of a response to store.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(
    not(any(test, feature = "actix", feature = "axum")),
    expect(dead_code, reason = "only the layer has handlers")
)]
pub(crate) enum Unstored {
    /// Our own error, which says that its step didn't start.
    NotStarted,
    /// A response that is stored by default, but not by the service's `store_if`.
    Declined,
    /// Any other response, with its status.
    Status(u16),
    /// Any other error of the inner service.
    Error,
}

/// Why an attempt leaves a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    Unfinished,
    /// The function has failed after an effect, or after a handler that may have had one.
    Effect,
    /// The function has failed, and an inner call may have left its work half done.
    InnerCall,
}

/// `None` if the attempt leaves no mark.
pub(crate) fn decide(progress: Progress) -> Option<Reason> {
    let failure = match progress {
        Progress::NotStarted | Progress::Succeeded => return None,
        Progress::Unfinished => return Some(Reason::Unfinished),
        Progress::Failed(failure) => failure,
    };
    let distrusts_handler = failure.on_interrupted == OnInterrupted::Refuse
        && (failure.handler).is_some_and(|handler| !did_nothing(handler, failure.own_effects));
    if failure.own_effects == OwnEffects::Left || distrusts_handler {
        Some(Reason::Effect)
    } else if failure.has_interrupted_inner || failure.has_unknown_inner {
        Some(Reason::InnerCall)
    } else {
        None
    }
}

fn did_nothing(handler: Handler, own_effects: OwnEffects) -> bool {
    let has_taken_all_back = own_effects == OwnEffects::AllTakenBack && !handler.has_effect;
    has_taken_all_back
        || match handler.response {
            Unstored::NotStarted => !handler.has_stopped_half_way,
            Unstored::Declined | Unstored::Status(405 | 406 | 411 | 413..=415 | 417 | 431) => {
                !handler.has_effect
            }
            Unstored::Status(_) | Unstored::Error => false,
        }
}

#[cfg(test)]
mod tests {
    use super::OwnEffects::{AllTakenBack, Left, NeverStarted};
    use super::Reason::{Effect, InnerCall};
    use super::Unstored::{Declined, Error, NotStarted, Status};
    use super::*;
    use crate::options::OnInterrupted::Run;

    const PLAIN_ERROR: Failure = Failure {
        on_interrupted: OnInterrupted::Refuse,
        own_effects: NeverStarted,
        has_interrupted_inner: false,
        has_unknown_inner: false,
        handler: None,
    };

    /// What has happened inside a handler.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Inside {
        Nothing,
        AnEffect,
        HalfWay,
    }

    fn behind_layer(response: Unstored, own_effects: OwnEffects, inside: Inside) -> Failure {
        let handler = Handler {
            response,
            has_effect: own_effects == Left || inside == Inside::AnEffect,
            has_stopped_half_way: inside == Inside::HalfWay,
        };
        Failure {
            own_effects,
            handler: Some(handler),
            ..PLAIN_ERROR
        }
    }

    #[test]
    fn without_a_failure_only_an_unfinished_attempt_leaves_a_mark() {
        assert_eq!(decide(Progress::NotStarted), None);
        assert_eq!(decide(Progress::Succeeded), None);
        assert_eq!(decide(Progress::Unfinished), Some(Reason::Unfinished));
    }

    #[test]
    fn an_error_leaves_a_mark_after_an_effect_or_an_unknown_inner_outcome() {
        for (own_effects, has_interrupted_inner, has_unknown_inner, expected) in [
            (NeverStarted, false, false, None),
            (AllTakenBack, false, false, None),
            (Left, false, false, Some(Effect)),
            (Left, true, true, Some(Effect)),
            (NeverStarted, true, false, Some(InnerCall)),
            (NeverStarted, false, true, Some(InnerCall)),
            (AllTakenBack, true, false, Some(InnerCall)),
        ] {
            for on_interrupted in [OnInterrupted::Refuse, Run] {
                let failure = Failure {
                    on_interrupted,
                    own_effects,
                    has_interrupted_inner,
                    has_unknown_inner,
                    handler: None,
                };
                assert_eq!(decide(Progress::Failed(failure)), expected, "{failure:?}");
            }
        }
    }

    #[test]
    fn with_refuse_an_unstored_response_leaves_a_mark_unless_nothing_was_done() {
        use Inside::{AnEffect, HalfWay, Nothing};

        for (response, own_effects, inside, leaves_mark) in [
            (Status(429), NeverStarted, Nothing, true),
            (Status(429), AllTakenBack, Nothing, false),
            (Status(429), AllTakenBack, AnEffect, true),
            (Status(429), Left, Nothing, true),
            (Error, NeverStarted, Nothing, true),
            (Error, AllTakenBack, Nothing, false),
            (NotStarted, NeverStarted, Nothing, false),
            // The inner function protects its own effect.
            (NotStarted, NeverStarted, AnEffect, false),
            (NotStarted, NeverStarted, HalfWay, true),
            (NotStarted, Left, Nothing, true),
            (Declined, NeverStarted, Nothing, false),
            (Declined, NeverStarted, AnEffect, true),
            (Declined, Left, Nothing, true),
            (Status(415), NeverStarted, Nothing, false),
            (Status(415), NeverStarted, AnEffect, true),
            (Status(415), Left, Nothing, true),
        ] {
            let mut failure = behind_layer(response, own_effects, inside);
            let reason = decide(Progress::Failed(failure));
            assert_eq!(reason, leaves_mark.then_some(Effect), "{failure:?}");

            failure.on_interrupted = Run;
            let reason = decide(Progress::Failed(failure));
            assert_eq!(reason.is_some(), own_effects == Left, "{failure:?}");
        }
    }

    #[test]
    fn only_the_statuses_of_a_wrong_form_are_harmless() {
        let is_harmless = |status: &u16| {
            let failure = behind_layer(Status(*status), NeverStarted, Inside::Nothing);
            decide(Progress::Failed(failure)).is_none()
        };
        let harmless: Vec<_> = (100..1_000).filter(is_harmless).collect();
        assert_eq!(harmless, [405, 406, 411, 413, 414, 415, 417, 431]);
    }

    #[test]
    fn a_harmless_response_does_not_excuse_an_interrupted_inner_call() {
        let failure = Failure {
            has_interrupted_inner: true,
            ..behind_layer(NotStarted, NeverStarted, Inside::Nothing)
        };
        assert_eq!(decide(Progress::Failed(failure)), Some(InnerCall));
    }
}
