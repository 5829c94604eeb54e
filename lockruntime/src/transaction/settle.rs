//! Finds out on another connection what became of a `COMMIT` without a reply.

use super::Database;
use super::connection::reply_limit;
use super::driver::Driver;
use super::gate::GateWait;
use super::requests::{self, Verdict};
use super::statements::{RowId, Statements};
use crate::clock;
use crate::guard::HeldLock;
use crate::stored::StoredResult;

pub(super) enum Settled {
    Committed,
    RolledBack,
    /// With `once`: it isn't known, but the function has succeeded in this or a later call.
    Found(StoredResult),
    Unknown,
}

pub(super) async fn settle<D: Driver>(
    lock: &HeldLock,
    database: &Database<D>,
    statements: &Statements,
    once: bool,
) -> Settled {
    let (pool, limit) = (&database.pool, reply_limit(lock));
    let mut gate = GateWait::new(lock, database);
    let asks = async {
        loop {
            match requests::settle::<D>(pool, statements).await {
                Ok(Verdict::Committed) => return Some(Settled::Committed),
                Ok(Verdict::RolledBack) => return Some(Settled::RolledBack),
                // later commits have overwritten the answer
                Ok(Verdict::Unknown) => return None,
                Ok(Verdict::Blocked) => gate.wait_to_settle().await,
                // the server may be restarting
                Err(_) => gate.pause().await,
            }
        }
    };
    match clock::within(limit, asks).await {
        Some(Some(settled)) => settled,
        Some(None) if once => {
            let stored = requests::result::<D>(
                pool,
                RowId::of(&lock.first().acquisition.spec.record),
                false,
            );
            let stored = clock::within(limit, stored).await.and_then(Result::ok);
            stored.flatten().map_or(Settled::Unknown, Settled::Found)
        }
        Some(None) | None => Settled::Unknown,
    }
}
