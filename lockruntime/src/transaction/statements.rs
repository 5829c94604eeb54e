//! The SQL of a transaction, and of the look at it from another connection.
//!
//! Keys and results are only sent as parameters, so they are neither parsed as SQL nor logged with it. All other statements consist of
//! hashes and numbers. They are sent as simple queries, which take one round trip, and pass every pooler.
//! The server parses and plans them each time, so the two that every payment sends leave all they can to the functions of the schema.

use std::time::Duration;

use sha2::{Digest, Sha256};

use super::driver::{Connection, DriverError};
use crate::clock::{self, Moment, millis_up};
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

    pub(super) fn sql(self) -> String {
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

    /// Looks for this transaction from another connection. With `cancels`, its statement is cancelled, unless that waits for a replica.
    pub(super) async fn look(
        self,
        connection: &mut dyn Connection,
        cancels: bool,
        backend: Option<Backend>,
    ) -> Result<Sight, DriverError> {
        let (pid, age) = backend.map_or((0, Duration::ZERO), |it| {
            (it.pid, clock::now().since(it.seen))
        });
        let query = format!(
            "SELECT coalesce( \
                (SELECT CASE WHEN a.state LIKE 'idle%' THEN 'idle' \
                             WHEN CASE WHEN {cancels} AND a.wait_event IS DISTINCT FROM 'SyncRep' THEN pg_cancel_backend(a.pid) ELSE true END \
                                  AND a.wait_event_type IS DISTINCT FROM 'Client' THEN 'busy' ELSE 'idle' END \
                 FROM pg_locks l, pg_stat_get_activity(l.pid) a WHERE {} LIMIT 1), \
                (SELECT CASE WHEN wait_event_type = 'Lock' THEN 'ended, waits' ELSE 'ended' END \
                 FROM pg_stat_get_activity({pid}) WHERE backend_start <= now() - interval {})) AS reply",
            is_held(&self.0.to_string()),
            interval(age)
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

/// The server process of a transaction. After a restart, its id may be that of a process that has begun after `seen`.
#[derive(Clone, Copy)]
pub(super) struct Backend {
    pid: i32,
    seen: Moment,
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
pub(super) fn is_held(number: &str) -> String {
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

/// What `enter` has seen of its session. Before migration 3, it tells nothing.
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

impl Session {
    fn read(text: &str) -> Option<Self> {
        let mut fields = text.split('\u{1f}');
        let (pid, seen) = (fields.next()?.parse().ok()?, clock::now());
        Some(Self {
            backend: Backend { pid, seen },
            is_unicode: matches!(fields.next()?, "UTF8" | "SQL_ASCII"),
            server: [fields.next()?, fields.next()?].join(" "),
            role: fields.next()?.to_owned(),
            schema: fields.next().map(str::to_owned),
        })
    }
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
        // in an E-string, a backslash doesn't depend on `standard_conforming_strings`
        let ids = records.map(|record| format!(r"\\\\x{}", const_hex::encode(RowId::of(record).0)));
        let tokens = lock.keys().map(|key| key.token.as_i64().to_string());
        let (high, low) = (identity::random(), identity::random());
        Self {
            ids: format!("E'{{{}}}'", Vec::from_iter(ids).join(",")),
            tokens: format!("'{{{}}}'", Vec::from_iter(tokens).join(",")),
            // as the server prints a UUID
            attempt: format!(
                "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
                high >> 32,
                high >> 16 & 0xffff,
                high & 0xffff,
                low >> 48,
                low << 16 >> 16
            ),
        }
    }

    /// `waited`: with `once`, the time since the call began.
    pub(super) async fn enter(
        &self,
        connection: &mut dyn Connection,
        tag: Tag,
        waited: Option<Duration>,
    ) -> Result<(Entry, Option<Session>), DriverError> {
        let Self {
            ids,
            tokens,
            attempt,
        } = self;
        let waited = waited.map_or("NULL".to_owned(), interval);
        let query = format!(
            "SELECT concat(outcome, ' ', place, ' ', kept_ms, ' ', encode(stored, 'hex'), ' ', current_setting('lockruntime.session', true)) \
             AS reply FROM lockruntime.enter({ids}, {tokens}, '{attempt}', {waited})"
        );
        let before = format!("{}; {SAVEPOINTS}", tag.take());
        let reply = connection.fetch(&before, &query).await?.unwrap_or_default();
        let [outcome, place, kept, stored, session] = Vec::from_iter(reply.splitn(5, ' '))[..]
        else {
            return Err(unexpected());
        };
        let place = place.parse::<usize>().unwrap_or_default().saturating_sub(1);
        let entry = match outcome {
            "run" => Entry::Run,
            "done" => Entry::Done(decoded(stored, kept)?),
            "fenced" => Entry::Fenced(place),
            "blocked" => Entry::Blocked(place),
            _ => return Err(unexpected()),
        };
        Ok((entry, Session::read(session)))
    }

    /// The rows for this commit.
    pub(super) fn record(
        &self,
        lock: &HeldLock,
        session: Option<&Session>,
        result: Option<StoredResult>,
    ) -> Record {
        let Self {
            ids,
            tokens,
            attempt,
        } = self;
        let is_unicode = session.is_none_or(|session| session.is_unicode);
        // the column is only for people
        let names = lock.keys().map(|key| match is_unicode {
            true => key.acquisition.spec.record.to_string(),
            false => key.acquisition.spec.record.escape_default().to_string(),
        });
        // The function may have changed to a role without rights here. `finish` changes back to that one.
        let note = "SELECT set_config('lockruntime.role', current_setting('role'), true)";
        let role = match session.map(|session| &*session.role) {
            None => String::new(),
            Some("none") => format!("{note}; SET LOCAL ROLE NONE"),
            Some(role) => format!(
                "{note}; SELECT set_config('role', convert_from({}, 'UTF8'), true)",
                bytes(role.as_bytes())
            ),
        };
        let keep = (result.as_ref()).map_or("NULL".to_owned(), |result| interval(result.keep));
        Record {
            // the function may have reset all settings
            prepare: format!("SET LOCAL lockruntime.attempt = '{attempt}'; {role}"),
            finish: format!(
                "SELECT lockruntime.finish({ids}, $1, {tokens}, '{attempt}', $2, {keep})"
            ),
            names: names.collect(),
            result,
        }
    }

    /// The arguments of `settle`.
    pub(super) fn arguments(&self) -> String {
        format!("{}, {}, '{}'", self.ids, self.tokens, self.attempt)
    }
}

/// The statements that write a commit's tokens and its result.
pub(super) struct Record {
    prepare: String,
    finish: String,
    names: Vec<String>,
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
        let result = self.result.as_ref().map(|result| &*result.text);
        (connection.execute(&before, &self.finish, &self.names, result)).await
    }
}

/// A result in hexadecimal digits, which is kept for this many milliseconds.
pub(super) fn decoded(text: &str, millis: &str) -> Result<StoredResult, DriverError> {
    let text = const_hex::decode(text).ok().ok_or_else(unexpected)?;
    Ok(StoredResult::new(
        &text,
        Duration::from_millis(millis.parse().unwrap_or_default()),
    ))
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
