//! Finds out what plain code would have got, for each commit of a caller that has lost entries.

use std::collections::VecDeque;

use lockruntime::transaction::Driver;
use tests_postgres::Any;

use super::Interpreter;
use crate::actions::Action;
use crate::clients::{Client, client};
use crate::database::{Rows, Scope};
use crate::program::SavepointEnd;
use crate::trace::TransactionEnd;

/// Each with its entry, and whether it has succeeded in the program.
type Actions = VecDeque<(usize, Action, bool)>;

impl Interpreter<'_> {
    pub(super) async fn repeat_losses_without_lock(&self, rows: &Rows) {
        let count = self.trace.borrow().transactions.len();
        for transaction in 0..count {
            let Some(mut actions) = self.actions_of_loss(transaction, rows) else {
                continue;
            };
            let scope = self.database.new_scope().await;
            let mut connection = Any::acquire(&self.pools.own).await.unwrap();
            let mut tx = Any::begin(&mut connection).await.unwrap();
            let is_silent = self.repeat(&mut actions, scope, client(&mut tx)).await;
            let has_committed = Any::commit(tx).await.is_ok();
            self.give_back(transaction, connection);
            let entries = self.database.rows(scope).await.entries;
            self.trace.borrow_mut().transactions[transaction].entries_without_lock =
                (is_silent && has_committed).then_some(entries);
        }
    }

    fn actions_of_loss(&self, transaction: usize, rows: &Rows) -> Option<Actions> {
        let trace = self.trace.borrow();
        let record = &trace.transactions[transaction];
        let has_lost = trace
            .promised_entries(transaction)
            .any(|entry| !rows.entries.contains(&entry));
        let has_ended = trace.endings(transaction).next().is_some();
        let may_be_excused =
            !record.is_the_librarys && record.end == TransactionEnd::Committed && !has_ended;
        let actions = trace
            .actions_in(transaction)
            .map(|(entry, it)| (entry, it.action, it.has_succeeded));
        (has_lost && may_be_excused).then(|| actions.collect())
    }

    /// Performs the actions up to the end of the savepoint that `tx` is in. Returns whether they show no error that the program hasn't seen.
    async fn repeat(&self, actions: &mut Actions, scope: Scope, tx: &mut dyn Client) -> bool {
        let mut is_silent = true;
        while let Some(&(entry, action, has_succeeded)) = actions.front()
            && !matches!(action, Action::EndSavepoint { .. })
        {
            actions.pop_front();
            if action == Action::BeginSavepoint {
                let Ok(mut savepoint) = tx.savepoint().await else {
                    return false;
                };
                is_silent &= Box::pin(self.repeat(actions, scope, savepoint.client())).await;
                let releases = matches!(
                    actions.pop_front(),
                    Some((_, Action::EndSavepoint { releases: true }, _))
                );
                is_silent &= savepoint.end(releases).await.is_ok();
                continue;
            }
            let barrier = self.database.barrier().await;
            let done = without_stale_error(action, has_succeeded)
                .perform(tx, scope, entry, Some(&barrier))
                .await;
            barrier.lift().await;
            is_silent &= done.is_ok() || !has_succeeded;
        }
        is_silent
    }
}

/// sqlx gives the error of a dropped savepoint to the next statement, although the transaction is unharmed. The library may keep such an
/// error to itself. A `COMMIT` or `ROLLBACK` that has got it was never sent, so it isn't sent here either.
fn without_stale_error(action: Action, has_succeeded: bool) -> Action {
    let dropped =
        |query_fails| Action::Savepoint(SavepointEnd::DroppedWhileRunning { query_fails });
    if matches!(action, Action::EndTransaction { .. }) && !has_succeeded {
        Action::Ping
    } else if action == dropped(true) {
        dropped(false)
    } else {
        action
    }
}
