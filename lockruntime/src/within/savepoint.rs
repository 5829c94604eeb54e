//! Sends a statement in a savepoint, for a call that can't return an error (invariant 9 of [`within`](super)).

use futures_util::future::join3;

use super::{DriverError, LockStatement, TransactionClient, sql};
use crate::schema::sqlstate::{ABORTED, NO_TRANSACTION};

pub(super) enum Failure {
    /// The caller's commit will say the truth, or has the same outcome as without the call.
    Harmless(DriverError),
    /// The transaction is aborted, and only the library has seen why. The caller's commit would say `Ok`.
    Hidden(DriverError),
}

/// The outcome of the statement in the savepoint. After an error, the savepoint is still open.
type Inside = Result<Option<Vec<u8>>, DriverError>;

pub(super) async fn fetch_reply<M>(
    tx: &mut dyn TransactionClient<M>,
    statement: LockStatement<'_>,
) -> Result<Option<Vec<u8>>, Failure> {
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
    let error = match send_all(tx, [begin, statement, release]).await? {
        Ok(reply) => return Ok(reply),
        Err(error) => error,
    };
    for command in [undo, release] {
        match tx.fetch_reply(command).await.map_err(unprotected) {
            Ok(_) => {}
            Err(Failure::Harmless(_)) => break,
            Err(Failure::Hidden(_)) => return Err(Failure::Hidden(error)),
        }
    }
    Err(Failure::Harmless(error))
}

async fn send_all<M>(
    tx: &mut dyn TransactionClient<M>,
    all @ [begin, statement, release]: [LockStatement<'_>; 3],
) -> Result<Inside, Failure> {
    // A statement of a joined future must not get into the savepoint, or its write would be rolled back with ours.
    if let [Some(begun), Some(reply), Some(released)] = all.map(|it| tx.pipelined(it)) {
        let (begun, reply, released) = join3(begun, reply, released).await;
        begun.map_err(unprotected)?;
        return Ok(reply.and_then(|reply| released.map(|_| reply)));
    }
    match tx.fetch_reply(begin).await.map_err(unprotected) {
        Ok(_) => {}
        // sqlx reports the error of a dropped query here. If that query had a savepoint of its own, the transaction is still usable.
        Err(Failure::Hidden(first)) => match tx.fetch_reply(begin).await {
            Ok(_) => {}
            Err(second) if second.code() == ABORTED => return Err(Failure::Hidden(first)),
            Err(second) => return Err(unprotected(second)),
        },
        Err(harmless) => return Err(harmless),
    }
    let reply = tx.fetch_reply(statement).await;
    if reply.is_ok() {
        tx.fetch_reply(release).await.map_err(unprotected)?;
    }
    Ok(reply)
}

/// Judges the error of a statement that no savepoint protects.
fn unprotected(error: DriverError) -> Failure {
    let is_news = error.is_from_server() && ![ABORTED, NO_TRANSACTION].contains(&error.code());
    match is_news && !error.ends_connection() {
        true => Failure::Hidden(error),
        false => Failure::Harmless(error),
    }
}
