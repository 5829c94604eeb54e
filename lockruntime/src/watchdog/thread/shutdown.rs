//! Ends the work of the thread.
//!
//! A shutdown has three stages. It ends early when no acquisition and no [`Work`](crate::watchdog::Work) is left.
//!
//! 1. At once, the table refuses new calls, and waiting calls leave their queues. Calls that running functions make are exempt.
//! 2. Shortly before the budget is over, running functions are stopped, and release their locks. All calls are refused.
//! 3. When the budget is over, `shutdown` returns. The thread still sends the releases that are left.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use tokio::sync::oneshot;

use super::{Message, Thread};
use crate::acquisition::Input;
use crate::os::clock::{self, Moment};
use crate::watchdog::table::TableState;

/// How long the end waits for the backend's background work, and for stopped work to react.
const FINISH: Duration = Duration::from_secs(1);

/// Whether the backend has finished its background work at the end.
#[derive(PartialEq)]
pub(super) enum BackendEnd {
    NotYet,
    Finishing,
    Finished,
}

/// A running shutdown.
pub(super) struct Shutdown {
    pub(super) functions_until: Moment,
    /// The callers that wait for it, each until the end of its own budget.
    pub(super) waiting: Vec<(Moment, oneshot::Sender<()>)>,
}

impl Thread {
    pub(super) fn begin_shutdown(&mut self, budget: Duration, done: oneshot::Sender<()>) {
        let now = clock::now();
        self.shared.table.close(TableState::ShuttingDown);
        // the time that is left to release the locks after the functions were stopped
        let reserve = (budget / 5).min(Duration::from_secs(1));
        let shutdown = self.shutdown.get_or_insert(Shutdown {
            functions_until: Moment::END,
            waiting: Vec::new(),
        });
        // with several shutdowns, functions are stopped after the shortest budget, and each caller waits for its own
        let functions_until = now + (budget - reserve);
        shutdown.functions_until = shutdown.functions_until.min(functions_until);
        shutdown.waiting.push((now + budget, done));
        self.step_all(|| Input::ShuttingDown);
    }

    pub(super) fn advance_shutdown(&mut self) {
        let now = clock::now();
        let Some(shutdown) = &mut self.shutdown else {
            return;
        };
        let nothing_left = self.shared.table.is_idle() && self.backend_end == BackendEnd::Finished;
        let over = |until: &Moment| nothing_left || now >= *until;
        for (_, done) in shutdown.waiting.extract_if(.., |(until, _)| over(until)) {
            // fails if the caller is gone
            let _ = done.send(());
        }
        if now >= shutdown.functions_until {
            shutdown.functions_until = Moment::END;
            self.shared.table.close(TableState::Stopped);
            self.step_all(|| Input::FunctionsStop);
            self.shared.stopped.send_replace(true);
            self.finish_backend();
        }
    }

    /// Lets the backend finish its background work when there are no more requests.
    pub(super) fn finish_backend(&mut self) {
        let ends = !self.open || self.shutdown.is_some();
        if ends && self.shared.table.is_idle() && self.backend_end == BackendEnd::NotYet {
            self.shared.table.close(TableState::Stopped);
            self.backend_end = BackendEnd::Finishing;
            let finish = self.backend.finish();
            let shared = Arc::clone(&self.shared);
            self.requests.push(Box::pin(async move {
                // Stopped work may pass to another manager, see `Work::after_stop`.
                let finish = join(finish, shared.stopped.closed());
                // if this takes longer, leases end what is left
                let _ended = clock::within(FINISH, finish).await;
                Some(Message::BackendFinished)
            }));
        }
    }
}
