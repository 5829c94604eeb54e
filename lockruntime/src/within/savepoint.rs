//! Sends a statement in a savepoint, for a call that can't return an error (invariant 9 of [`within`](super)).

use futures_util::future::join_all;

use super::{DriverError, LockStatement, Reply, TransactionClient, sql};
use crate::schema::sqlstate::{ABORTED, NO_TRANSACTION};

pub(super) enum Failure {
    /// The caller's commit will say the truth, or has the same outcome as without the call.
    Harmless(DriverError),
    /// The transaction is aborted, and only the library has seen why. The caller's commit would say `Ok`.
    Hidden(DriverError),
}

type Outcome = Result<Option<Vec<u8>>, Failure>;

pub(super) async fn fetch_reply<M>(
    tx: &mut dyn TransactionClient<M>,
    statement: LockStatement<'_>,
) -> Outcome {
    let [begin, undo, release] = [
        sql::SAVEPOINT,
        sql::ROLL_BACK_TO_SAVEPOINT,
        sql::RELEASE_SAVEPOINT,
    ]
    .map(|sql| LockStatement {
        sql,
        parameters: &[],
        ..statement
    });
    // A joined future must not get between these statements. Its write would be rolled back with ours, or would fail in a transaction
    // that then commits. So they are sent at once, and fit both outcomes. After a success, `undo` finds the second savepoint, which is
    // empty. After a failure, the two statements behind ours fail too, and `undo` finds the first savepoint.
    let all = [begin, statement, release, begin, undo, release];
    if let Some(all) = all.iter().map(|it| tx.pipelined(*it)).collect() {
        return at_once(all).await;
    }
    begin_savepoint(tx, begin).await?;
    let error = match tx.fetch_reply(statement).await {
        Ok(reply) => {
            return (tx.fetch_reply(release).await)
                .map(|_| reply)
                .map_err(unprotected);
        }
        Err(error) => error,
    };
    for command in [undo, release] {
        if let Err(second) = tx.fetch_reply(command).await {
            return Err(not_undone(error, second));
        }
    }
    Err(Failure::Harmless(error))
}

async fn at_once(all: Vec<Reply<'_, Option<Vec<u8>>>>) -> Outcome {
    let Ok([begun, reply, released, begun_again, undone, ended]) =
        <[_; 6]>::try_from(join_all(all).await)
    else {
        unreachable!("each of the six statements has a reply")
    };
    begun.map_err(unprotected)?;
    let reply = reply.and_then(|reply| released.and(begun_again).map(|_| reply));
    match (reply, undone.and(ended)) {
        (Ok(reply), Ok(_)) => Ok(reply),
        (Ok(_), Err(error)) => Err(unprotected(error)),
        (Err(error), Ok(_)) => Err(Failure::Harmless(error)),
        (Err(error), Err(second)) => Err(not_undone(error, second)),
    }
}

async fn begin_savepoint<M>(
    tx: &mut dyn TransactionClient<M>,
    begin: LockStatement<'_>,
) -> Outcome {
    match tx.fetch_reply(begin).await.map_err(unprotected) {
        // sqlx reports the error of a dropped query here. If that query had a savepoint of its own, the transaction is still usable.
        Err(Failure::Hidden(first)) => match tx.fetch_reply(begin).await {
            Err(second) if second.code() == ABORTED => Err(Failure::Hidden(first)),
            second => second.map_err(unprotected),
        },
        outcome => outcome,
    }
}

/// The statement has failed with `error`, and the return to the savepoint with `second`.
fn not_undone(error: DriverError, second: DriverError) -> Failure {
    match unprotected(second) {
        Failure::Harmless(_) => Failure::Harmless(error),
        Failure::Hidden(_) => Failure::Hidden(error),
    }
}

/// Judges the error of a statement that no savepoint protects.
fn unprotected(error: DriverError) -> Failure {
    let is_news = error.is_from_server() && ![ABORTED, NO_TRANSACTION].contains(&error.code());
    match is_news && !error.ends_connection() {
        true => Failure::Hidden(error),
        false => Failure::Harmless(error),
    }
}
