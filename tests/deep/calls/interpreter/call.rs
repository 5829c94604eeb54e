//! Records one call: when it and its body start and end, and how.

use std::sync::Arc;
use std::thread::panicking;

use futures_util::future::BoxFuture;
use lockruntime::{HeldLock, LockError};

use super::{Done, OnDrop, Work, World, attribute, request};
use crate::history::{At, Body, Call, Error, Outcome, Place};
use crate::program::{Form, Lock, Step};
use crate::recorder::note;

/// A function's value is the index of its call, so a replay shows where it came from.
pub(super) type Function = BoxFuture<'static, Result<usize, Failure>>;
/// A skipped call returns `None`.
pub(super) type Returned = Result<Option<usize>, Failure>;

pub(super) enum Failure {
    Own,
    Lock(LockError),
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

impl World {
    pub(super) async fn call(
        self: &Arc<Self>,
        step: usize,
        lock: Lock,
        steps: Vec<Step>,
        place: Place,
    ) -> Done {
        let index = note(|history, called| {
            let index = history.calls.len();
            history.calls.push(Call {
                index,
                step,
                lock: lock.clone(),
                place,
                called,
                ..Call::default()
            });
            index
        });
        let mut inside = Place {
            under: Some(index),
            ..place
        };
        if lock.form != Form::Guard {
            inside.caller = Some(index);
            inside.part_of = Some(index);
        }
        let work = self.run_steps(steps, inside);
        let world = Arc::clone(self);
        let body = move |held| -> Function { Box::pin(world.run_body(index, held, work)) };
        let locks = self.manager(place);
        let mut call: BoxFuture<'_, Returned> = match lock.form {
            Form::Guard => Box::pin(request::hold_guard(locks, index, &lock, body)),
            Form::Run => Box::pin(request::run(locks, index, &lock, make_function(body))),
            Form::Attribute => attribute::call(locks, &lock, make_function(body)),
        };
        // This is dropped before `call`, so that the body can tell a drop from a stop.
        let _note_return = OnDrop(|| {
            note_call(index, |call, now| {
                call.returned = now;
                let running = self.held.lock().unwrap();
                call.is_dropped_late = running.get(&index).is_some_and(|lock| !lock.is_held());
                if call.outcome == Outcome::Pending {
                    call.outcome = if panicking() {
                        Outcome::Panicked
                    } else {
                        Outcome::Dropped
                    };
                }
            });
        });
        let returned = call.as_mut().await;
        let outcome = match &returned {
            Ok(None) => Outcome::Skipped,
            Ok(Some(value)) if *value == index => Outcome::Ok,
            Ok(Some(value)) => Outcome::Replayed(*value),
            Err(Failure::Own) => Outcome::Err,
            Err(Failure::Lock(error)) => Outcome::Failed(classify(error)),
        };
        note_call(index, |call, _| {
            call.outcome = outcome;
            call.is_error_inner =
                matches!(&returned, Err(Failure::Lock(error)) if error.is_inner());
        });
        returned.map(drop).map_err(drop)
    }

    async fn run_body(
        self: Arc<Self>,
        index: usize,
        held: HeldLock,
        work: Work,
    ) -> Result<usize, Failure> {
        self.note_start(index, held);
        let _note_end = OnDrop(|| self.note_end(index));
        let done = work.await;
        note_call(index, |call, _| {
            call.body = done.map_or(Body::Err, |()| Body::Ok)
        });
        done.map(|()| index).map_err(|()| Failure::Own)
    }

    fn note_start(&self, index: usize, held: HeldLock) {
        let mut running = self.held.lock().unwrap();
        note_call(index, |call, now| {
            call.started = now;
            call.body = Body::Running;
            call.found_mark = call.lock.once.is_some() && held.was_interrupted();
            for one in held.each() {
                let key = one.key().to_string().pop().unwrap();
                call.tokens.push((key, one.fencing_token().get()));
            }
            let holders = running.iter().filter(|(_, lock)| lock.is_held());
            call.holders_at_start = holders.map(|(index, _)| *index).collect();
        });
        running.insert(index, held);
    }

    fn note_end(&self, index: usize) {
        let held = self.held.lock().unwrap().remove(&index).unwrap();
        note_call(index, |call, now| {
            call.ended = now;
            call.is_held_at_end = held.is_held();
            if call.body == Body::Running {
                call.body = if panicking() {
                    Body::Panicked
                } else if call.outcome == Outcome::Pending {
                    Body::Stopped
                } else {
                    Body::Dropped
                };
            }
        });
    }
}

fn make_function(body: impl FnOnce(HeldLock) -> Function + Send + 'static) -> Function {
    Box::pin(async { body(lockruntime::current().unwrap()).await })
}

fn note_call(index: usize, write: impl FnOnce(&mut Call, At)) {
    note(|history, now| write(&mut history.calls[index], now));
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "no program has a cause for the other errors"
)]
fn classify(error: &LockError) -> Error {
    match error {
        LockError::Busy { .. } => Error::Busy,
        LockError::WaitTimedOut { .. } => Error::WaitTimedOut,
        LockError::Backend { .. } => Error::Backend,
        LockError::ShuttingDown { .. } => Error::ShuttingDown,
        LockError::Interrupted { .. } => Error::Interrupted,
        LockError::HoldCapReached { .. } => Error::HoldCapReached,
        LockError::Lost { reason, .. } => Error::Lost(*reason),
        LockError::SelfDeadlock { .. }
        | LockError::Misuse { .. }
        | LockError::PermitsDiffer { .. } => Error::CannotNest,
        other => panic!("a call returned {other:?}"),
    }
}
