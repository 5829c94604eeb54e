//! Reports connections that stay silent, and can't be replaced (rule 3 of `backend/patience.rs`).

use std::mem::DropGuard;
use std::time::Duration;

use super::Pool;
use crate::backend::Notifier;
use crate::backend::patience::REPORT_AFTER;
use crate::error::{BackendError, BackendErrorKind};
use crate::os::clock::{self, Moment};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why a silent connection wasn't replaced.
pub(super) struct Trouble {
    error: BackendError,
    found: Moment,
    /// How long it took to find that out.
    took: Duration,
}

impl Pool {
    /// Records the error of a probe or a spare that was started at `started`.
    pub(super) fn note_trouble(&self, error: BackendError, started: Moment) {
        let found = clock::now();
        let took = found.since(started);
        let trouble = Trouble { error, found, took };
        self.state
            .send_modify(|state| state.trouble = Some(trouble));
    }

    /// Runs while the statement of `sent` has no reply.
    pub(super) async fn report_if_stuck(&self, sent: Moment, notifier: &Notifier) -> ! {
        let mut stuck = None;
        loop {
            clock::sleep(POLL_INTERVAL).await;
            let Some(error) = self.lasting_trouble(sent) else {
                continue;
            };
            stuck.get_or_insert_with(|| {
                self.state.send_modify(|state| state.stuck += 1);
                DropGuard::new(&self.state, |state| state.send_modify(|it| it.stuck -= 1))
            });
            if error.kind() == BackendErrorKind::Unreachable || self.why_all_are_stuck().is_some() {
                self.report_silence(sent, &error, notifier);
            }
        }
    }

    /// A spare that has timed out counts that much later, because a stall looks the same.
    fn lasting_trouble(&self, sent: Moment) -> Option<BackendError> {
        let state = self.state.borrow();
        let trouble = state.trouble.as_ref().filter(|it| it.found > sent)?;
        (clock::now() >= sent + REPORT_AFTER + trouble.took).then(|| trouble.error.again())
    }

    /// The reason, if all connections are stuck but the one for renewals and heartbeats.
    pub(super) fn why_all_are_stuck(&self) -> Option<BackendError> {
        let state = self.state.borrow();
        let are_all_stuck = state.stuck > 0 && state.stuck + 1 >= state.open;
        let trouble = state.trouble.as_ref().filter(|_| are_all_stuck)?;
        Some(trouble.error.again())
    }

    /// Reports an outage once, although connections are open.
    fn report_silence(&self, since: Moment, error: &BackendError, notifier: &Notifier) {
        if self.state.borrow().silent_since.is_none() {
            self.state
                .send_modify(|state| state.silent_since = Some(since));
            notifier.unreachable(self.connector.name(), error);
        }
    }

    /// A late reply has arrived, so the server is no longer silent.
    pub(super) fn answered(&self, notifier: &Notifier) {
        let mut since = None;
        self.state.send_if_modified(|state| {
            since = state.silent_since.take();
            false
        });
        if let Some(since) = since {
            notifier.reachable(self.connector.name(), Some(clock::now().since(since)));
        }
    }
}
