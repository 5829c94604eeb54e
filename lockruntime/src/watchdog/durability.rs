//! Remembers whether the backend keeps its data, which calls that refuse rely on.
//!
//! 1. A pass is final, so later calls cost nothing, and a failover causes no refusals.
//! 2. Any other outcome expires, so a corrected server works without a restart.
//! 3. One check runs at a time, on the watchdog's thread. Callers only wait for it, so each of them
//!    can be dropped or give up.
//! 4. A check without an answer refuses nothing.

use std::time::Duration;

use tokio::sync::watch;

use super::Watchdog;
use super::thread::Message;
use crate::backend::{BackendError, BackendErrorKind};
use crate::os::clock::{self, Moment};

const REPEAT_AFTER_PROBLEM: Duration = Duration::from_secs(1);
/// This is longer, because calls wait for each check, and one without an answer is slow.
const REPEAT_AFTER_SILENCE: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct Durability(watch::Sender<State>);

struct State {
    /// When a call may start the next check. `None` after a pass, and while a check runs.
    due: Option<Moment>,
    is_checking: bool,
    problem: Option<BackendError>,
}

impl Durability {
    pub(super) fn new(is_checked: bool) -> Self {
        Self(watch::Sender::new(State {
            due: is_checked.then_some(Moment::ZERO),
            is_checking: false,
            problem: None,
        }))
    }
}

impl State {
    /// The state after a check, whose reply is `None` if it has timed out.
    fn after(reply: Option<Result<(), BackendError>>) -> Self {
        let (pause, problem) = match reply {
            Some(Ok(())) => (None, None),
            Some(Err(error)) if error.kind() == BackendErrorKind::Unsupported => {
                (Some(REPEAT_AFTER_PROBLEM), Some(error))
            }
            Some(Err(_)) | None => (Some(REPEAT_AFTER_SILENCE), None),
        };
        Self {
            due: pause.map(|pause| clock::now() + pause),
            is_checking: false,
            problem,
        }
    }
}

impl Watchdog {
    /// Whether the backend has passed, or needs no check.
    pub(crate) fn is_durable(&self) -> bool {
        let state = self.0.durability.0.borrow();
        state.due.is_none() && !state.is_checking
    }

    /// Starts a check if one is due. Returns whether one is running.
    pub(crate) fn start_durability_check(&self) -> bool {
        let sender = &self.0.durability.0;
        let now = clock::now();
        let mut is_checking = false;
        let is_due = sender.send_if_modified(|state| {
            let is_due = state.due.take_if(|due| *due <= now).is_some();
            state.is_checking |= is_due;
            is_checking = state.is_checking;
            is_due
        });
        if is_due {
            let sender = sender.clone();
            let limit = self.timing().first_reply_timeout().saturating_mul(2);
            // If the thread has ended, the callers' locks are lost, which ends their waits.
            self.post(Message::Call(Box::new(move |backend| {
                let check = backend.check_durability();
                Box::pin(async move {
                    sender.send_replace(State::after(clock::within(limit, check).await));
                })
            })));
        }
        is_checking
    }

    /// Completes when no check is running.
    pub(crate) async fn await_durability_check(&self) {
        let mut receiver = self.0.durability.0.subscribe();
        drop(receiver.wait_for(|state| !state.is_checking).await);
    }

    /// Why the backend can lose data, if the latest check has found that.
    pub(crate) fn durability_problem(&self) -> Option<BackendError> {
        let state = self.0.durability.0.borrow();
        state.problem.as_ref().map(BackendError::again)
    }
}
