//! The requests beside a transaction. Each is one transaction on a connection of the pool (invariant 7).

use std::time::Duration;

use super::connection::Borrowed;
use super::driver::{Driver, DriverError};
use super::statements::{RowId, Statements, decoded, is_held, unexpected};
use crate::stored::StoredResult;

/// Makes the commit durable. A stronger setting, such as `remote_apply`, stays.
const DURABLE: &str = "CASE WHEN current_setting('synchronous_commit') IN ('off', 'local') THEN set_config('synchronous_commit', 'on', true) END";
/// For upkeep, which shouldn't wait for the disk or a replica.
const HASTY: &str = "SET LOCAL synchronous_commit = off";

/// The reply to `settle`.
pub(super) enum Verdict {
    Committed,
    RolledBack,
    Unknown,
    Blocked,
}

pub(super) async fn settle<D: Driver>(
    pool: &D::Pool,
    statements: &Statements,
) -> Result<Verdict, DriverError> {
    let query = format!(
        "SELECT lockruntime.settle({}) AS reply",
        statements.arguments()
    );
    match alone::<D>(pool, "", &query).await?.as_deref() {
        Some("committed") => Ok(Verdict::Committed),
        Some("rolled back") => Ok(Verdict::RolledBack),
        Some("unknown") => Ok(Verdict::Unknown),
        Some("blocked") => Ok(Verdict::Blocked),
        _ => Err(unexpected()),
    }
}

/// For how long the transaction that has this gate has been blocking others. The first call that asks notes the time in a row of its own.
pub(super) async fn blocked_for<D: Driver>(
    pool: &D::Pool,
    id: RowId,
) -> Result<Duration, DriverError> {
    let id = id.sql();
    let query = format!(
        "INSERT INTO lockruntime.commits (id, key, token, expires) \
         SELECT sha256({id} || convert_to(l.pid || ' ' || l.virtualtransaction, 'UTF8')), 'an open transaction has blocked a key', 0, \
                now() + interval '1 hour' \
         FROM pg_locks l WHERE {} AND l.pid IS NOT NULL LIMIT 1 ON CONFLICT (id) DO UPDATE SET token = 0 \
         RETURNING (extract(epoch FROM now() + interval '1 hour' - expires) * 1000)::bigint::text AS reply",
        is_held(&format!("lockruntime.gate({id})"))
    );
    let millis = number(alone::<D>(pool, HASTY, &query).await?);
    Ok(Duration::from_millis(millis.unwrap_or_default()))
}

/// Ends the connection that has the gate, and returns the id of its server process.
pub(super) async fn evict<D: Driver>(
    pool: &D::Pool,
    id: RowId,
    only_idle: bool,
) -> Result<Option<i32>, DriverError> {
    let query = format!(
        "SELECT lockruntime.evict({}, {only_idle})::text AS reply",
        id.sql()
    );
    Ok(number(alone::<D>(pool, "", &query).await?))
}

pub(super) async fn sweep<D: Driver>(
    pool: &D::Pool,
    most: i32,
) -> Result<Option<i32>, DriverError> {
    let query = format!("SELECT lockruntime.sweep_commits({most})::text AS reply");
    Ok(number(alone::<D>(pool, HASTY, &query).await?))
}

/// The role whose rights count.
pub(super) async fn role<D: Driver>(pool: &D::Pool) -> Result<Option<String>, DriverError> {
    alone::<D>(pool, "", "SELECT current_user::text AS reply").await
}

/// The stored result. With `forget` it is deleted. The row stays, because it still fences old holders.
pub(super) async fn result<D: Driver>(
    pool: &D::Pool,
    id: RowId,
    forget: bool,
) -> Result<Option<StoredResult>, DriverError> {
    let found = format!(
        "SELECT id, CASE WHEN result_until > now() \
                THEN encode(result, 'hex') || ' ' || (extract(epoch FROM result_until - now()) * 1000)::bigint END AS reply \
         FROM lockruntime.commits WHERE id = {} AND result_until IS NOT NULL",
        id.sql()
    );
    let query = match forget {
        true => format!(
            "UPDATE lockruntime.commits c SET result = NULL, result_until = NULL FROM ({found} FOR UPDATE) found WHERE c.id = found.id \
             RETURNING reply"
        ),
        false => format!("SELECT reply FROM ({found}) found"),
    };
    let Some(reply) = alone::<D>(pool, &format!("SELECT {DURABLE}"), &query).await? else {
        return Ok(None);
    };
    let (text, kept) = reply.split_once(' ').ok_or_else(unexpected)?;
    decoded(text, kept).map(Some)
}

/// Runs a query in a transaction of its own, which begins and ends within one request (invariant 7). `before` precedes it there.
async fn alone<D: Driver>(
    pool: &D::Pool,
    before: &str,
    query: &str,
) -> Result<Option<String>, DriverError> {
    let mut borrowed = Borrowed::<D>::from(pool).await?;
    let (connection, left) = borrowed.parts();
    left.commits();
    // nobody cancels it, so it limits its own waits
    let before = format!(
        "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '10s'; {}; {before}",
        left.tag.take()
    );
    let reply = connection.fetch(&before, query).await?;
    borrowed.give_back_if(true);
    Ok(reply)
}

fn number<T: std::str::FromStr>(reply: Option<String>) -> Option<T> {
    reply?.parse().ok()
}
