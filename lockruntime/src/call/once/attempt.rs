//! One run of a function with `once`, from its first poll to its end.

use std::sync::Arc;

use crate::acquisition::Acquisition;
use crate::call::nesting;
use crate::call::run_to_end::{self, RunningOnce};
use crate::error::{LockError, LossReason};
use crate::os::clock;
#[cfg(feature = "transaction")]
use crate::stored::leaves_mark::OwnEffects;
use crate::stored::leaves_mark::Reason;
use crate::stored::{AttemptEnd, OnceCall, Refusal};
use crate::telemetry::{self, CutOff, Event};

tokio::task_local! {
    /// The call of the innermost function whose value goes to the lock's storage.
    static STORING: Arc<OnceCall>;
}

/// A function with `once` that has begun. Dropping this before [`succeed`](Self::succeed) or [`fail`](Self::fail) is an interruption.
pub(crate) struct Attempt {
    call: Arc<OnceCall>,
    /// `None` after the function's end, and without a lock (`when = false`).
    acquisition: Option<Arc<Acquisition>>,
    _running: Option<RunningOnce>,
}

impl Attempt {
    /// Must be called under the lock of `call`, right before the function is first polled.
    pub(crate) fn begin(call: Arc<OnceCall>) -> Result<Self, LockError> {
        let is_own = |acquisition: &Acquisition| {
            (acquisition.spec.once.as_ref()).is_some_and(|once| Arc::ptr_eq(once, &call))
        };
        let Some(held) = nesting::current().filter(|held| is_own(&held.first().acquisition)) else {
            return Ok(Self {
                call,
                acquisition: None,
                _running: None,
            });
        };
        let acquisition = Arc::clone(&held.first().acquisition);
        if call.found_mark() {
            let refusal = call.refusal();
            let refused = refusal.is_some();
            let lock = acquisition.subject();
            // A refusal and `IdempotencyKeys` have their own warnings.
            let warns = acquisition.spec.warns_of_marks() && !refused && !call.is_middleware();
            let warning = warns.then_some(CutOff::RunsAgain);
            acquisition.emit_with_warning(&Event::MarkFound { lock, refused }, warning);
            if let Some(refusal) = refusal {
                let (key, mode) = (lock.key.clone(), lock.mode);
                return Err(match refusal {
                    Refusal::Interrupted => LockError::Interrupted {
                        key,
                        mode,
                        nested: false,
                    },
                    Refusal::OtherRequest => LockError::OtherRequest {
                        key,
                        mode,
                        interrupted: true,
                    },
                });
            }
        }
        call.begin(clock::now());
        if call.options.starts_effect {
            super::start_effect();
        }
        let running = if call.is_middleware() {
            None
        } else {
            run_to_end::begin(|| held.watchdog())
        };
        Ok(Self {
            call,
            acquisition: Some(acquisition),
            _running: running,
        })
    }

    /// The function of this attempt, in which `Responded` can be used.
    pub(crate) fn around<F: Future>(
        &self,
        function: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        STORING.scope(Arc::clone(&self.call), function)
    }

    /// Whether the function, which has returned, has declared that it did nothing.
    pub(super) fn has_done_nothing(&self) -> bool {
        self.call.has_done_nothing()
    }

    /// The function has succeeded. `json` is its value, if that can be stored.
    pub(crate) fn succeed(mut self, json: Option<Vec<u8>>) {
        if self.call.has_taken_all_back() {
            self.warn_of_stored_refusal();
        }
        self.acquisition = None;
        self.call.succeed(json);
    }

    /// The function has succeeded after `did_not_happen`. Its value is still stored, because it may
    /// have paid in another way, which it didn't declare.
    #[cold]
    pub(crate) fn warn_of_stored_refusal(&self) {
        // The layer stores a handler's refusal by its own rules.
        if let Some(acquisition) = &self.acquisition
            && !self.call.is_middleware()
        {
            telemetry::advise(&format!(
                "the function of lock {} returned `Ok` after `did_not_happen`, so that value is \
                 stored, and every retry gets it instead of trying again. If it stands for a \
                 decline, or for a request that wasn't sent, return `Err` instead, and free this \
                 key with `lockctl forget KEY`",
                acquisition.spec.key.logged()
            ));
        }
    }

    /// The function has returned an error. Reports the mark, if that leaves one.
    pub(crate) fn fail(mut self) {
        let reason = self.call.fail();
        let Some(acquisition) = self.acquisition.take() else {
            return;
        };
        match reason {
            Some(Reason::Effect) if !acquisition.is_inherited() => {
                acquisition.emit(&Event::Interrupted {
                    lock: acquisition.subject(),
                    dropped: false,
                    failed_after_effect: true,
                });
            }
            Some(Reason::InnerCall) if needs_mark_warning(&acquisition) => {
                acquisition.log_cut_off(CutOff::LeftMark, &acquisition.spec);
            }
            Some(_) | None => {}
        }
    }

    /// The function has succeeded, and its call knows that already.
    #[cfg(feature = "transaction")]
    pub(crate) fn end(mut self) {
        self.acquisition = None;
    }

    /// The function wasn't dropped by its caller, but its work may be half done.
    /// `has_warning`: the log already says that its transaction has failed.
    #[cfg(feature = "transaction")]
    pub(crate) fn interrupt(mut self, has_warning: bool) {
        let has_effects = self.call.effects.close() == OwnEffects::Left;
        self.report(false, has_effects, has_warning);
    }

    fn report(&mut self, may_be_dropped: bool, failed_after_effect: bool, has_warning: bool) {
        if let Some(acquisition) = self.acquisition.take_if(|own| !own.is_inherited())
            && self.call.end() == AttemptEnd::Interrupted
        {
            nesting::interrupted();
            let dropped = may_be_dropped && acquisition.is_held(clock::now());
            let lock = acquisition.subject();
            let event = Event::Interrupted {
                lock,
                dropped,
                failed_after_effect,
            };
            let has_warning = has_warning || dropped || failed_after_effect;
            let warns = !has_warning && needs_mark_warning(&acquisition);
            acquisition.emit_with_warning(&event, warns.then_some(CutOff::LeftMark));
        }
    }
}

/// A lock that was lost or has reached its limit has its own warning.
fn needs_mark_warning(acquisition: &Acquisition) -> bool {
    let ended = acquisition.ended(clock::now());
    acquisition.spec.warns_of_marks() && matches!(ended, None | Some(LossReason::Released))
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.call.effects.close();
        self.report(!std::thread::panicking(), false, false);
    }
}

/// A handler has responded, so its work is done, and its body is being read. If that is stopped, dropping this stores a success.
#[cfg(any(feature = "actix", feature = "axum"))]
pub(crate) struct Responded {
    call: Option<Arc<OnceCall>>,
    json: Option<Vec<u8>>,
    has_error_status: bool,
}

#[cfg(any(feature = "actix", feature = "axum"))]
impl Responded {
    /// `json` is the value of that success.
    pub(crate) fn new(json: Option<Vec<u8>>) -> Self {
        // a function without a lock, or with `transaction`, would see the call of a function around it
        let locked = nesting::current().and_then(|lock| lock.first().acquisition.spec.once.clone());
        let call = locked.filter(|call| STORING.try_with(|own| Arc::ptr_eq(own, call)) == Ok(true));
        Self {
            call,
            json,
            has_error_status: false,
        }
    }

    /// A response with a status of 400 or more is no success if its function has done nothing.
    pub(crate) fn with_error_status(mut self, has_error_status: bool) -> Self {
        self.has_error_status = has_error_status;
        self
    }

    /// The body was read, so the function returns its value itself.
    pub(crate) fn end(mut self) {
        self.call = None;
    }
}

#[cfg(any(feature = "actix", feature = "axum"))]
impl Drop for Responded {
    fn drop(&mut self) {
        let Some(call) = &self.call else {
            return;
        };
        if self.has_error_status && call.has_done_nothing() {
            call.fail();
        } else {
            call.succeed(self.json.take());
        }
    }
}
