//! What happens beside the first request.
//!
//! The two sides take turns: one goes on until it is blocked or over, and the other waits for that. So a seed gives the same order again,
//! apart from joined calls, and from a waiter that wakes in the middle of a step.

use std::time::Duration;

use lockruntime::transaction::Driver;
use tests::timing;
use tests_postgres::Any;
use tokio::sync::watch;

use super::Interpreter;
use crate::actions::Action;
use crate::clients::client;
use crate::program::{Beside, Lock};
use crate::trace::{Actor, CallRecord, Run, TransactionEnd};

/// Of what happens beside the first request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Waits,
    Runs,
    Holds,
    Over,
}

impl Interpreter<'_> {
    pub(super) async fn run_beside(&self) {
        tokio::select! {
            biased;
            () = until(&self.beside, |state| *state == State::Runs) => {}
            () = until(&self.is_first_over, |is_over| *is_over) => return,
        }
        match &self.program.beside {
            Beside::Nothing => {}
            Beside::Latecomer { request, .. } | Beside::Holder(request) => {
                self.request(Actor::Beside, request, &self.pools.beside)
                    .await
            }
            Beside::RowHolder { commits } => {
                self.plain_transaction(&[Action::Update("wanted")], true, *commits)
                    .await
            }
            Beside::Skew { .. } => {
                self.plain_transaction(
                    &[Action::Read("left"), Action::Update("right")],
                    false,
                    true,
                )
                .await
            }
        }
        self.beside.send_replace(State::Over);
    }

    /// It writes no entry, so the judge doesn't mind if it loses a conflict.
    async fn plain_transaction(&self, actions: &[Action], holds: bool, commits: bool) {
        let site = self.add_transaction(Actor::Beside, false, false);
        let mut connection = Any::acquire(&self.pools.beside).await.unwrap();
        let mut tx = Any::begin(&mut connection).await.unwrap();
        for action in actions {
            drop(self.act(site, *action, client(&mut tx)).await);
        }
        if holds {
            self.hold().await;
        }
        drop(
            if commits {
                Any::commit(tx)
            } else {
                Any::roll_back(tx)
            }
            .await,
        );
        self.trace
            .borrow_mut()
            .end_transaction(site.transaction, TransactionEnd::Unknown);
    }

    /// At each point, the first request lets the other side go as far as it can.
    pub(super) async fn pass_point(&self, actor: Actor) {
        if actor != Actor::First {
            return;
        }
        let point = self.points.replace(self.points.get() + 1);
        if matches!(self.program.beside, Beside::Latecomer { at, .. } | Beside::Skew { at } if at == point)
        {
            self.beside.send_replace(State::Runs);
        }
        self.unless_blocked(until(&self.beside, |state| *state != State::Runs))
            .await;
    }

    pub(super) async fn hold(&self) {
        self.beside.send_replace(State::Holds);
        self.unless_blocked(until(&self.is_first_over, |is_over| *is_over))
            .await;
        self.beside.send_replace(State::Runs);
    }

    /// Waits for the other side, but not once that side waits for this one.
    async fn unless_blocked(&self, other_side: impl Future<Output = ()>) {
        let blocked = async {
            loop {
                timing::pass(Duration::from_millis(1)).await;
                if self.database.is_somebody_blocked(&self.polled_keys()).await {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            () = other_side => {}
            () = blocked => {}
        }
    }

    /// The keys of the calls with `transaction` whose functions are yet to begin.
    fn polled_keys(&self) -> Vec<String> {
        let trace = self.trace.borrow();
        let waits = |call: &&CallRecord| {
            call.form.lock == Lock::Transaction && call.run == Run::None && call.ended == usize::MAX
        };
        trace
            .calls
            .iter()
            .filter(waits)
            .map(|call| self.scope.key(call.key))
            .collect()
    }
}

pub(super) async fn until<T>(value: &watch::Sender<T>, condition: impl FnMut(&T) -> bool) {
    value.subscribe().wait_for(condition).await.unwrap();
}
