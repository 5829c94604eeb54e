//! The requests for confirmations, on their way from calls to a supervisor's task.

use std::sync::{Arc, Mutex};

use tokio::sync::{mpsc, oneshot};

use crate::backend::BackendError;
use crate::token::OwnerToken;

/// What the replicas must have.
#[derive(Clone)]
pub(super) struct Written {
    pub(super) record: Arc<str>,
    /// The ticket whose mark it is. Without one, it is all that the server has, and `record` must
    /// be one that no lock uses.
    pub(super) ticket: Option<OwnerToken>,
}

pub(super) enum Unconfirmed {
    /// This server doesn't have the mark.
    NoMark,
    /// The master has changed, or may have.
    OtherMaster,
    Failed(BackendError),
}

pub(super) struct Request {
    pub(super) written: Written,
    pub(super) outcome: oneshot::Sender<Result<(), Unconfirmed>>,
}

impl Request {
    pub(super) fn is_payment(&self) -> bool {
        self.written.ticket.is_some()
    }

    pub(super) fn answer(self, outcome: Result<(), Unconfirmed>) {
        // This fails if the caller is gone.
        drop(self.outcome.send(outcome));
    }
}

/// The way to the supervisor's task.
pub(crate) struct Confirmations {
    pub(super) requests: mpsc::UnboundedSender<Request>,
    /// The task takes this, so that requests fail when a server has left its cluster.
    pub(super) receiver: Mutex<Option<mpsc::UnboundedReceiver<Request>>>,
}

impl Confirmations {
    pub(crate) fn new() -> Self {
        let (requests, receiver) = mpsc::unbounded_channel();
        Self {
            requests,
            receiver: Mutex::new(Some(receiver)),
        }
    }
}
