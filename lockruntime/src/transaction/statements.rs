//! The calls of the schema's functions.
//!
//! Keys and results are only sent as parameters, so they are neither parsed as SQL nor logged with it. All other statements consist of
//! hashes and numbers. They are sent as simple queries, which take one round trip, and pass every pooler.

use std::time::Duration;

use sha2::{Digest, Sha256};
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, PgConnection, PgPool, Row};

use super::connection::Borrowed;
use crate::clock::millis_up;
use crate::guard::HeldLock;
use crate::identity;
use crate::stored::StoredResult;

/// The primary key of a lock's row.
#[derive(Clone, Copy)]
pub(super) struct RowId([u8; 32]);

impl RowId {
    /// `record` is the lock's full name.
    pub(super) fn of(record: &str) -> Self {
        Self(Sha256::digest(record).into())
    }

    fn sql(self) -> String {
        format!("decode('{}', 'hex')", const_hex::encode(self.0))
    }
}

/// The reply to `enter`. A number is the place of a key in its lock.
pub(super) enum Entry {
    Run,
    Done(StoredResult),
    Fenced(usize),
    Blocked(usize),
}

/// The reply to `settle`.
pub(super) enum Verdict {
    Committed,
    RolledBack,
    Unknown,
    Blocked,
}

/// The statements of one transaction.
pub(super) struct Statements {
    ids: Vec<RowId>,
    tokens: Vec<i64>,
    attempt: String,
}

impl Statements {
    pub(super) fn new(lock: &HeldLock) -> Self {
        let records = lock.keys().map(|key| &key.acquisition.spec.record);
        Self {
            ids: records.map(|record| RowId::of(record)).collect(),
            tokens: lock.keys().map(|key| key.token.as_i64()).collect(),
            attempt: format!("{:016x}{:016x}", identity::random(), identity::random()),
        }
    }

    /// The arguments with which `enter` and `settle` begin.
    fn arguments(&self) -> String {
        let ids: Vec<_> = self.ids.iter().map(|id| id.sql()).collect();
        let (ids, tokens, attempt) = (ids.join(", "), &self.tokens, &self.attempt);
        format!("ARRAY[{ids}], ARRAY{tokens:?}::bigint[], '{attempt}'")
    }

    /// `waited`: with `once`, the time since the call began.
    pub(super) async fn enter(
        &self,
        connection: &mut PgConnection,
        waited: Option<Duration>,
    ) -> sqlx::Result<Entry> {
        let waited = waited.map_or("NULL".to_owned(), |time| format!("'{}'", interval(time)));
        let sql = format!(
            "SELECT outcome, place, encode(stored, 'hex'), kept_ms FROM lockruntime.enter({}, {waited})",
            self.arguments()
        );
        let reply = sqlx::raw_sql(AssertSqlSafe(sql));
        let reply = reply.fetch_one(connection).await?;
        let place = usize::try_from(reply.try_get::<i32, _>(1)? - 1).unwrap_or_default();
        match reply.try_get(0)? {
            "run" => Ok(Entry::Run),
            "done" => Ok(Entry::Done(result_in(&reply, 2)?)),
            "fenced" => Ok(Entry::Fenced(place)),
            "blocked" => Ok(Entry::Blocked(place)),
            other => Err(unexpected(other)),
        }
    }

    pub(super) async fn finish(
        &self,
        connection: &mut PgConnection,
        lock: &HeldLock,
        result: Option<&StoredResult>,
    ) -> sqlx::Result<()> {
        let ids: Vec<_> = self.ids.iter().map(|id| &id.0[..]).collect();
        let keys = lock.keys().map(|key| &*key.acquisition.spec.record);
        let keys: Vec<_> = keys.collect();
        sqlx::query("SELECT lockruntime.finish($1, $2, $3, $4::uuid, $5, $6::interval)")
            .bind(ids)
            .bind(keys)
            .bind(&self.tokens)
            .bind(&self.attempt)
            .bind(result.map(|result| &*result.text))
            .bind(result.map(|result| interval(result.keep)))
            // behind a pooler, the next transaction may get a server that lacks a named statement, or has another one of this name
            .persistent(false)
            .execute(connection)
            .await?;
        Ok(())
    }

    pub(super) async fn settle(&self, pool: &PgPool) -> sqlx::Result<Verdict> {
        let sql = format!("SELECT lockruntime.settle({})", self.arguments());
        match one(pool, &sql).await?.try_get(0)? {
            "committed" => Ok(Verdict::Committed),
            "rolled back" => Ok(Verdict::RolledBack),
            "unknown" => Ok(Verdict::Unknown),
            "blocked" => Ok(Verdict::Blocked),
            other => Err(unexpected(other)),
        }
    }
}

/// After a statement has failed, this only succeeds outside a transaction.
pub(super) async fn probe(connection: &mut PgConnection) -> sqlx::Result<()> {
    sqlx::raw_sql("SELECT 1").execute(connection).await?;
    Ok(())
}

/// Ends the connection that has the gate, and returns the id of its server process.
pub(super) async fn evict(pool: &PgPool, id: RowId, only_idle: bool) -> sqlx::Result<Option<i32>> {
    let sql = format!("SELECT lockruntime.evict({}, {only_idle})", id.sql());
    one(pool, &sql).await?.try_get(0)
}

pub(super) async fn sweep(pool: &PgPool, most: i32) -> sqlx::Result<i32> {
    let sql = format!("SELECT lockruntime.sweep_commits({most})");
    one(pool, &sql).await?.try_get(0)
}

/// The stored result. With `forget` it is deleted. The row stays, because it still fences old holders.
pub(super) async fn result(
    pool: &PgPool,
    id: RowId,
    forget: bool,
) -> sqlx::Result<Option<StoredResult>> {
    let found = format!(
        "SELECT encode(result, 'hex'), (extract(epoch FROM result_until - now()) * 1000)::bigint \
         FROM lockruntime.commits WHERE id = {} AND result_until > now()",
        id.sql()
    );
    let sql = match forget {
        true => format!(
            "{found} FOR UPDATE; UPDATE lockruntime.commits SET result = NULL, result_until = NULL \
             WHERE id = {} AND result_until IS NOT NULL",
            id.sql()
        ),
        false => found,
    };
    let row = alone(pool, &sql).await?;
    row.map(|row| result_in(&row, 0)).transpose()
}

async fn one(pool: &PgPool, sql: &str) -> sqlx::Result<PgRow> {
    alone(pool, sql).await?.ok_or(sqlx::Error::RowNotFound)
}

/// Runs `sql` in a transaction of its own, which begins and ends within one request (invariant 7). Returns the first row.
async fn alone(pool: &PgPool, sql: &str) -> sqlx::Result<Option<PgRow>> {
    let sql = format!("SET TRANSACTION ISOLATION LEVEL READ COMMITTED; {sql}");
    let mut connection = Borrowed::from(pool).await?;
    let rows = sqlx::raw_sql(AssertSqlSafe(sql));
    let rows = rows.fetch_all(connection.get()).await?;
    connection.give_back_if(true);
    Ok(rows.into_iter().next())
}

/// Reads two columns: a result in hexadecimal digits, and for how many milliseconds it is kept.
fn result_in(row: &PgRow, column: usize) -> sqlx::Result<StoredResult> {
    let text = const_hex::decode(row.try_get::<&str, _>(column)?);
    let text = text.map_err(|error| sqlx::Error::Decode(error.to_string().into()))?;
    let keep = u64::try_from(row.try_get::<i64, _>(column + 1)?).unwrap_or_default();
    Ok(StoredResult {
        text: text.into(),
        keep: Duration::from_millis(keep),
    })
}

fn interval(time: Duration) -> String {
    // PostgreSQL before 15 refuses more than 2^31 of one unit
    let millis = millis_up(time);
    format!("{}.{:03} seconds", millis / 1_000, millis % 1_000)
}

fn unexpected(reply: &str) -> sqlx::Error {
    sqlx::Error::Protocol(format!("a function of lockruntime replied {reply:?}"))
}
