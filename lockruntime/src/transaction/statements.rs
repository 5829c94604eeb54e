//! All SQL of a transaction.
//!
//! Keys and results are only sent as parameters, so they are neither parsed as SQL nor logged with it. All other statements consist of
//! hashes and numbers. They are sent as simple queries, which take one round trip, and pass every pooler. None of them needs migration 3.

use std::time::Duration;

use sha2::{Digest, Sha256};

use super::connection::alone;
use super::driver::{Connection, Driver, DriverError};
use crate::clock::millis_up;
use crate::error::BackendErrorKind;
use crate::guard::HeldLock;
use crate::identity;
use crate::stored::StoredResult;

/// The outer savepoint only exists in the library's transaction, and can be found there even after an error (invariant 8). Releasing the
/// inner one makes a transaction writable again that the function has made read-only.
const SAVEPOINTS: &str = "SAVEPOINT lockruntime; SAVEPOINT lockruntime_function";
/// Undoes the function's writes. It fails if the function has ended its transaction.
pub(super) const UNDO: &str = "ROLLBACK TO lockruntime";
pub(super) const PING: &str = "SELECT";
/// Makes the commit durable. A stronger setting, such as `remote_apply`, stays.
const DURABLE: &str = "CASE WHEN current_setting('synchronous_commit') IN ('off', 'local') THEN set_config('synchronous_commit', 'on', true) END";
/// For upkeep, which shouldn't wait for the disk or a replica.
const HASTY: &str = "SET LOCAL synchronous_commit = off";

/// Whether the server says that there is no transaction, or that it has no such savepoint.
pub(super) fn lacks_savepoint(error: &DriverError) -> bool {
    matches!(error.code(), "25P01" | "3B001")
}

/// The primary key of a lock's row.
#[derive(Clone, Copy)]
pub(super) struct RowId([u8; 32]);

impl RowId {
    /// `record` is the lock's full name.
    pub(super) fn of(record: &str) -> Self {
        Self(Sha256::digest(record).into())
    }

    fn sql(self) -> String {
        bytes(&self.0)
    }
}

/// A random advisory lock that one transaction holds. It names that transaction's server process, even behind a pooler that reuses it.
#[derive(Clone, Copy)]
pub(super) struct Tag(u64);

impl Tag {
    pub(super) fn new() -> Self {
        Self(identity::random() >> 1)
    }

    pub(super) fn take(self) -> String {
        format!("SELECT pg_advisory_xact_lock_shared({})", self.0)
    }

    /// Begins a transaction of one request. Nobody cancels it, so it limits its own waits.
    pub(super) fn begin_alone(self) -> String {
        let take = self.take();
        format!(
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '10s'; {take}"
        )
    }

    /// Looks for this transaction from another connection. With `cancels`, its statement is cancelled, unless that waits for a replica.
    pub(super) async fn look(
        self,
        connection: &mut dyn Connection,
        cancels: bool,
        backend: Option<Backend>,
    ) -> Result<Sight, DriverError> {
        let Backend { pid, seen_at } = backend.unwrap_or_default();
        let query = format!(
            "SELECT coalesce( \
                (SELECT CASE WHEN a.state LIKE 'idle%' THEN 'idle' \
                             WHEN CASE WHEN {cancels} AND a.wait_event IS DISTINCT FROM 'SyncRep' THEN pg_cancel_backend(a.pid) ELSE true END \
                                  AND a.wait_event_type IS DISTINCT FROM 'Client' THEN 'busy' ELSE 'idle' END \
                 FROM pg_locks l, pg_stat_get_activity(l.pid) a WHERE {} LIMIT 1), \
                (SELECT CASE WHEN wait_event_type = 'Lock' THEN 'ended, waits' ELSE 'ended' END \
                 FROM pg_stat_get_activity({pid}) WHERE backend_start <= to_timestamp({seen_at}))) AS reply",
            is_held(&self.0.to_string())
        );
        // The login may see and cancel its own statements. A role that it works as may not.
        Ok(
            match connection
                .fetch("SET LOCAL ROLE NONE", &query)
                .await?
                .as_deref()
            {
                Some("busy") => Sight::Busy,
                Some("idle") => Sight::Idle,
                Some(ended) => Sight::Ended {
                    waits: ended != "ended",
                },
                None => Sight::Gone,
            },
        )
    }
}

/// The server process of a transaction. After a restart, its id may be that of a process that is younger than `seen_at`.
#[derive(Clone, Copy, Default)]
pub(super) struct Backend {
    pid: i32,
    /// In seconds since 1970.
    seen_at: f64,
}

/// What another connection sees of a transaction.
#[derive(Clone, Copy)]
pub(super) enum Sight {
    /// It is open, and the server works on a statement.
    Busy,
    /// It is open, and the server waits for the client.
    Idle,
    /// It is over, and its server process lives on. `waits`: that process waits for a lock.
    Ended { waits: bool },
    /// It is over, or hasn't begun.
    Gone,
}

/// The condition for the row `l` of `pg_locks` that holds this advisory lock.
fn is_held(number: &str) -> String {
    format!(
        "l.locktype = 'advisory' AND l.granted AND l.objsubid = 1 AND (l.classid::bigint << 32 | l.objid::bigint) = {number} \
         AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())"
    )
}

/// The reply to `enter`. A number is the place of a key in its lock.
pub(super) enum Entry {
    Run,
    Done(StoredResult),
    Fenced(usize),
    Blocked(usize),
}

/// What `enter` has seen of its session.
pub(super) struct Session {
    /// The setting `role`, which the function may change.
    role: String,
    /// The database has all characters.
    is_unicode: bool,
    /// Where the function's tables are.
    pub(super) schema: Option<String>,
    /// The same for all connections to one database.
    pub(super) server: String,
    pub(super) backend: Backend,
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
    ids: String,
    tokens: String,
    attempt: String,
}

impl Statements {
    pub(super) fn new(lock: &HeldLock) -> Self {
        let records = lock.keys().map(|key| &key.acquisition.spec.record);
        let ids: Vec<_> = records.map(|record| RowId::of(record).sql()).collect();
        let tokens = lock.keys().map(|key| key.token.as_i64().to_string());
        Self {
            ids: format!("ARRAY[{}]", ids.join(", ")),
            tokens: format!("'{{{}}}'", Vec::from_iter(tokens).join(",")),
            attempt: format!("{:016x}{:016x}", identity::random(), identity::random()),
        }
    }

    /// `waited`: with `once`, the time since the call began.
    pub(super) async fn enter(
        &self,
        connection: &mut dyn Connection,
        tag: Tag,
        waited: Option<Duration>,
    ) -> Result<(Entry, Session), DriverError> {
        let Self {
            ids,
            tokens,
            attempt,
        } = self;
        let waited = waited.map_or("NULL".to_owned(), interval);
        let query = format!(
            "SELECT json_build_array(outcome, place - 1, encode(stored, 'hex'), kept_ms, current_setting('role'), getdatabaseencoding(), \
                    current_schema(), current_database(), \
                    date_part('epoch', pg_postmaster_start_time()), pg_backend_pid(), date_part('epoch', now()))::text AS reply \
             FROM lockruntime.enter({ids}, {tokens}, '{attempt}', {waited})"
        );
        let before = format!("{}; {SAVEPOINTS}", tag.take());
        let reply = connection.fetch(&before, &query).await?.unwrap_or_default();
        type Row<'a> = (
            &'a str,
            usize,
            Option<&'a str>,
            Option<u64>,
            String,
            &'a str,
            Option<String>,
            String,
            f64,
            i32,
            f64,
        );
        let row: Row<'_> = serde_json::from_str(&reply).ok().ok_or_else(unexpected)?;
        let (outcome, place, stored, kept, role, encoding, schema, database, started, pid, seen_at) =
            row;
        let entry = match (outcome, stored.zip(kept)) {
            ("run", _) => Entry::Run,
            ("done", Some((stored, kept))) => Entry::Done(decoded(stored, kept)?),
            ("fenced", _) => Entry::Fenced(place),
            ("blocked", _) => Entry::Blocked(place),
            _ => return Err(unexpected()),
        };
        let session = Session {
            role,
            is_unicode: matches!(encoding, "UTF8" | "SQL_ASCII"),
            schema,
            backend: Backend { pid, seen_at },
            server: format!("{database} {started}"),
        };
        Ok((entry, session))
    }

    /// The rows for this commit.
    pub(super) fn record(
        &self,
        lock: &HeldLock,
        session: &Session,
        result: Option<StoredResult>,
    ) -> Record {
        let Self {
            ids,
            tokens,
            attempt,
        } = self;
        // The column is only for people, and a key has no control characters.
        let names =
            lock.keys().map(
                |key| match (&key.acquisition.spec.record, session.is_unicode) {
                    (record, true) => record.to_string(),
                    (record, false) => record.escape_default().to_string(),
                },
            );
        let role = match &*session.role {
            "none" => "'none'".to_owned(),
            role => format!("convert_from({}, 'UTF8')", bytes(role.as_bytes())),
        };
        let keep = (result.as_ref()).map_or("NULL".to_owned(), |result| interval(result.keep));
        Record {
            // The function may have reset all settings, or changed to a role without rights here.
            prepare: format!(
                "SELECT set_config('lockruntime.attempt', '{attempt}'::uuid::text, true), \
                        set_config('lockruntime.role', current_setting('role'), true), \
                        set_config('role', {role}, true), {DURABLE}"
            ),
            // Deferred triggers run as the function's role.
            finish: format!(
                "SELECT lockruntime.finish({ids}, string_to_array(convert_from($1, 'UTF8'), chr(10)), {tokens}, '{attempt}', \
                        nullif($2, ''), {keep}) IS NULL, set_config('role', current_setting('lockruntime.role'), true)"
            ),
            names: Vec::from_iter(names).join("\n"),
            result,
        }
    }

    pub(super) async fn settle<D: Driver>(&self, pool: &D::Pool) -> Result<Verdict, DriverError> {
        let Self {
            ids,
            tokens,
            attempt,
        } = self;
        let query = format!("SELECT lockruntime.settle({ids}, {tokens}, '{attempt}') AS reply");
        match alone::<D>(pool, "", &query).await?.as_deref() {
            Some("committed") => Ok(Verdict::Committed),
            Some("rolled back") => Ok(Verdict::RolledBack),
            Some("unknown") => Ok(Verdict::Unknown),
            Some("blocked") => Ok(Verdict::Blocked),
            _ => Err(unexpected()),
        }
    }
}

/// The statements that write a commit's tokens and its result.
pub(super) struct Record {
    prepare: String,
    finish: String,
    names: String,
    result: Option<StoredResult>,
}

impl Record {
    /// Writes the rows in the function's transaction. This fails if the function has ended it.
    pub(super) async fn finish(&self, connection: &mut dyn Connection) -> Result<(), DriverError> {
        self.write(connection, "RELEASE lockruntime_function").await
    }

    /// Rolls back whatever is open, and commits only the rows.
    pub(super) async fn commit_alone(
        &self,
        connection: &mut dyn Connection,
    ) -> Result<(), DriverError> {
        let begin = "ROLLBACK; BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE";
        self.write(connection, begin).await?;
        connection.run("COMMIT").await
    }

    async fn write(&self, connection: &mut dyn Connection, first: &str) -> Result<(), DriverError> {
        let before = format!("{first}; {}", self.prepare);
        let result = self.result.as_ref().map_or(&[][..], |result| &result.text);
        (connection.execute(&before, &self.finish, [self.names.as_bytes(), result])).await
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

/// The number of the database's latest migration.
pub(super) async fn latest_migration<D: Driver>(
    pool: &D::Pool,
) -> Result<Option<u16>, DriverError> {
    let query = "SELECT max(number)::text AS reply FROM lockruntime.migrations";
    Ok(number(alone::<D>(pool, "", query).await?))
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
    decoded(text, kept.parse().unwrap_or_default()).map(Some)
}

/// A result in hexadecimal digits, which is kept for this many milliseconds.
fn decoded(text: &str, millis: u64) -> Result<StoredResult, DriverError> {
    let text = const_hex::decode(text).ok().ok_or_else(unexpected)?;
    Ok(StoredResult::new(&text, Duration::from_millis(millis)))
}

fn number<T: std::str::FromStr>(reply: Option<String>) -> Option<T> {
    reply?.parse().ok()
}

/// Without a backslash, whose meaning depends on `standard_conforming_strings`.
fn bytes(bytes: &[u8]) -> String {
    format!("decode('{}', 'hex')", const_hex::encode(bytes))
}

fn interval(time: Duration) -> String {
    // PostgreSQL before 15 refuses more than 2^31 of one unit
    let millis = millis_up(time);
    format!("'{}.{:03} seconds'", millis / 1_000, millis % 1_000)
}

pub(super) fn unexpected() -> DriverError {
    let message = "a function of the schema `lockruntime` has an unexpected reply";
    DriverError::of_client(BackendErrorKind::Protocol, message)
}
