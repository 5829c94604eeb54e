//! The code around the calls.

use futures_util::FutureExt;
use futures_util::future::join_all;
use lockruntime::LockError;
use lockruntime::transaction::{Connection, Driver};
use tests_postgres::{Any, Pool, Pooled};

use super::{Callee, Interpreter, Site};
use crate::actions::Action;
use crate::clients::{Client, client};
use crate::program::{Call, Caller, Request};
use crate::trace::{ActionRecord, Actor, Failure, Run, TransactionEnd};

impl Interpreter<'_> {
    pub(super) async fn request(&self, actor: Actor, request: &Request, pool: &Pool) {
        if let Some(caller) = request.caller {
            return self.request_within(actor, request, caller, pool).await;
        }
        let calls = request
            .calls
            .iter()
            .map(|call| self.own_transaction(actor, request, call, pool));
        if request.is_joined {
            join_all(calls).await;
        } else {
            for call in calls {
                call.await;
            }
        }
    }

    async fn own_transaction(&self, actor: Actor, request: &Request, call: &Call, pool: &Pool) {
        let site = self.new_transaction(actor, request);
        let (number, _) = self.call(site, call, Callee::Pool(pool)).await;
        let mut trace = self.trace.borrow_mut();
        let record = &trace.calls[number];
        let end = match &record.outcome {
            Ok(_) if call.form.is_mute() => TransactionEnd::Unknown,
            Ok(_) => TransactionEnd::Committed,
            Err(Failure::Dropped) if record.run == Run::Ok => TransactionEnd::Unknown,
            Err(Failure::Lock(LockError::CommitUnknown { .. })) => TransactionEnd::Unknown,
            Err(_) => TransactionEnd::RolledBack,
        };
        trace.end_transaction(site.transaction, end);
    }

    async fn request_within(&self, actor: Actor, request: &Request, caller: Caller, pool: &Pool) {
        let site = self.new_transaction(actor, request);
        let mut connection = Any::acquire(pool).await.unwrap();
        let mut tx = Any::begin(&mut connection).await.unwrap();
        let wants_commit = self
            .caller(site, request, caller, client(&mut tx))
            .await
            .is_ok();
        self.pass_point(actor).await;
        let has_committed = match wants_commit {
            true => Any::commit(tx).await.is_ok(),
            // sqlx may answer with the error of a dropped query, and then rolls back when the connection returns to its pool
            false => Any::roll_back(tx).map(|_| false).await,
        };
        self.give_back(site.transaction, connection);
        let end = match has_committed {
            true => TransactionEnd::Committed,
            false => TransactionEnd::RolledBack,
        };
        self.trace
            .borrow_mut()
            .end_transaction(site.transaction, end);
    }

    /// An error makes the caller roll back.
    async fn caller(
        &self,
        site: Site,
        request: &Request,
        caller: Caller,
        tx: &mut dyn Client,
    ) -> Result<(), Failure> {
        let goes_on = |called| match called {
            Err(Failure::Own) if caller.commits_after_err => Ok(()),
            called => called,
        };
        if caller.writes_before {
            self.act(site, Action::Write, tx).await?;
        }
        if request.is_joined {
            let shared = tx.as_shared().expect("only tokio-postgres joins calls");
            let calls = request
                .calls
                .iter()
                .map(|call| async move { self.call_in(site, call, &mut { shared }).await });
            join_all(calls).await.into_iter().try_for_each(goes_on)?;
        } else {
            for call in &request.calls {
                goes_on(self.call_in(site, call, tx).await)?;
            }
        }
        if caller.writes_after {
            self.act(site, Action::Write, tx).await?;
        }
        Ok(())
    }

    /// Closes a connection whose client has lost count of its transactions, which happens without a lock too.
    pub(super) fn give_back(&self, transaction: usize, mut connection: Pooled) {
        let begins = |(_, it): (_, &ActionRecord)| it.begins_transaction;
        if connection.has_open_transaction() == Some(true)
            || self.trace.borrow().actions_in(transaction).any(begins)
        {
            Any::close(connection);
        }
    }

    fn new_transaction(&self, actor: Actor, request: &Request) -> Site {
        self.add_transaction(actor, request.caller.is_none(), request.is_joined)
    }

    pub(super) fn add_transaction(
        &self,
        actor: Actor,
        is_the_librarys: bool,
        is_joined: bool,
    ) -> Site {
        let mut trace = self.trace.borrow_mut();
        Site {
            actor,
            transaction: trace.add_transaction(actor, is_the_librarys, is_joined),
            call: None,
        }
    }
}
