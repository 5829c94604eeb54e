//! Finds out on another connection what became of a `COMMIT` without a reply.
//!
//! The keys' rows tell. If one has the transaction's UUID, the transaction has committed. If none has it and the gate is free, the transaction
//! has rolled back. If later holders have overwritten all rows, nobody can tell any more.

use super::driver::Driver;
use super::gate::GateWait;
use super::limits::reply_limit;
use super::outcome::{Progress, TxOutcome};
use super::sql::Statements;
use super::{Database, request};
use crate::guard::HeldLock;
use crate::os::clock;
use crate::stored::StoredResult;

/// Records the outcome, if it can be found. If it is overwritten, and the call has `once`, this returns the result that is stored by now:
/// the function has succeeded, in this call or in a later one.
pub(super) async fn settle<D: Driver>(
    lock: &HeldLock,
    database: &Database<D>,
    statements: &Statements<'_>,
    progress: &Progress,
    has_once: bool,
) -> Option<StoredResult> {
    let (spec, limit) = (&lock.first().acquisition.spec, reply_limit(lock));
    let mut gate = GateWait::new(lock, database);
    let asks = async {
        loop {
            let reply = request::send::<D, String>(&database.pool, statements.settle()).await;
            match reply.ok().flatten().as_deref() {
                Some("committed") => return TxOutcome::Committed,
                Some("rolled back") => return TxOutcome::RolledBack,
                Some("unknown") => return TxOutcome::InDoubt,
                Some("blocked") => gate.wait_to_settle().await,
                // the server may be restarting
                _ => gate.pause().await,
            }
        }
    };
    let outcome = clock::within(limit, asks).await?;
    progress.set(outcome);
    if outcome != TxOutcome::InDoubt || !has_once {
        return None;
    }
    let stored = database.stored_result(&spec.record, false);
    clock::within(limit, stored).await?.ok()?
}
