//! Sends a call's statements so that the lock never hides an aborted transaction (invariant 9 of
//! [`within`](super)).

use std::future::poll_fn;

use super::errors::explain_error;
use super::savepoint::{self, Failure};
use super::{DriverError, ErrorRoute, LockStatement, TransactionClient, WithinCall};
use crate::error::LockError;
use crate::schema::sqlstate::Task;

impl WithinCall {
    pub(super) fn uses_savepoint(&self) -> bool {
        self.error_route != ErrorRoute::Returned
    }

    pub(super) async fn send<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        if !self.uses_savepoint() {
            return self.send_bare(tx, sql, parameters).await;
        }
        let mut reply = Box::pin(savepoint::fetch_reply(tx, self.statement(sql, parameters)));
        match poll_fn(|context| self.span.run(|| reply.as_mut().poll(context))).await {
            Ok(reply) => Ok(reply),
            Err(Failure::Hidden(error)) if self.error_route == ErrorRoute::Logged => {
                let source = explain_error("a statement failed", Task::Use, error).rolled_back();
                panic_for_lost_writes(&self.report(self.first().failed(source)))
            }
            Err(Failure::Harmless(error) | Failure::Hidden(error)) => Err(error),
        }
    }

    /// Like [`send`](Self::send), but never in a savepoint.
    pub(super) async fn send_bare<M>(
        &self,
        tx: &mut dyn TransactionClient<M>,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        let mut reply = tx.fetch_reply(self.statement(sql, parameters));
        poll_fn(|context| self.span.run(|| reply.as_mut().poll(context))).await
    }

    fn statement<'a>(&self, sql: &'static str, parameters: &'a [&'a [u8]]) -> LockStatement<'a> {
        LockStatement {
            sql,
            parameters,
            may_cache: self.may_cache != Some(false),
            #[cfg(feature = "deadpool-postgres-0_15")]
            is_cache_requested: self.may_cache == Some(true),
        }
    }

    /// For an error after which the caller's commit would say `Ok` for lost rows.
    pub(super) fn return_or_panic(&self, error: LockError) -> LockError {
        if self.error_route == ErrorRoute::Logged {
            panic_for_lost_writes(&error);
        }
        error
    }
}

fn panic_for_lost_writes(error: &LockError) -> ! {
    panic!(
        "{error:#}. The function's return type can't report this error, and the caller's commit \
         would return `Ok` although the writes are lost. Make the function return a `Result`, or \
         call `Claim::try_remove`"
    )
}
