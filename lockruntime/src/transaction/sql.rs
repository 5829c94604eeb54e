//! All SQL of this module, and the meaning of its replies. The functions that it calls are in the [schema](crate::schema).
//!
//! Keys and results are only sent as parameters, so they are neither parsed as SQL nor logged with it. All other statements consist of
//! hashes and numbers. They are sent as simple queries, which take one round trip, and pass every pooler.
//!
//! A value that differs between calls only stands in a query, where `pg_stat_statements` ignores it. In a `SET`, it would give each call an
//! entry of its own there, and push out those of the service.

use std::time::Duration;

use super::driver::{Connection, DriverError};
use super::outcome::TxOutcome;
use crate::error::BackendErrorKind;
use crate::guard::HeldLock;
use crate::os::identity;
use crate::schema::row::{RowId, interval};
pub(super) use crate::schema::sqlstate::{ABORTED, NO_TRANSACTION, OTHER_TRANSACTION};
use crate::schema::uncached::{self, uncached};
use crate::stored::StoredResult;

/// An empty request. It succeeds even in a transaction that has failed.
pub(super) const PING: &str = "";
pub(super) const ROLLBACK: &str = "ROLLBACK";
/// Makes the commit durable. A stronger setting, such as `remote_apply`, stays.
pub(super) const DURABLE: &str = "CASE WHEN current_setting('synchronous_commit') IN ('off', 'local') THEN set_config('synchronous_commit', 'on', true) END";
/// For work that no call depends on, and that shouldn't wait for the disk or a replica.
const NOT_DURABLE: &str = "SET LOCAL synchronous_commit = off";

/// The SQLSTATE with which a leaked savepoint is reported.
pub(super) const OPEN_SAVEPOINT: &str = "3B001";
/// The SQLSTATE with which a statement that can't return rows answers "no".
pub(super) const DIVISION_BY_ZERO: &str = "22012";
/// The SQLSTATE of an attempt to make a read-only transaction writable.
const CANNOT_MAKE_WRITABLE: &str = "25001";

// --- finding a transaction on the server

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
}

/// A transaction's id, its server process, and when it began, in microseconds. Unlike the tag, these still name it after its end.
#[derive(Clone, Copy)]
pub(super) struct TxId {
    number: u64,
    process: u64,
    began: u64,
}

impl TxId {
    const SQL: &str = "concat_ws(',', txid_current(), pg_backend_pid(), (date_part('epoch', now()) * 1000000)::bigint)";

    fn read(text: &str) -> Result<Self, DriverError> {
        match Vec::from_iter(text.split(',').map(str::parse))[..] {
            [Ok(number), Ok(process), Ok(began)] => Ok(Self {
                number,
                process,
                began,
            }),
            _ => Err(unexpected()),
        }
    }

    /// The condition that the connection is still in this transaction. A setting couldn't show that, because `RESET ALL` erases it.
    fn is_current(self) -> String {
        format!("txid_current_if_assigned() = {}", self.number)
    }
}

/// The condition for the row `l` of `pg_locks` that holds this advisory lock. A prepared transaction has no process, so it doesn't count.
fn holds(number: &str) -> String {
    format!("{} AND l.pid IS NOT NULL", holds_or_is_prepared(number))
}

fn holds_or_is_prepared(number: &str) -> String {
    format!(
        "l.locktype = 'advisory' AND l.granted AND l.objsubid = 1 AND (l.classid::bigint << 32 | l.objid::bigint) = {number} \
         AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())"
    )
}

// --- entering

/// The reply to [`Statements::enter`]. A number is the place of a key in its lock.
pub(super) enum Entry {
    /// The call has all gates, and has written its claim.
    Run(TxId),
    /// With `once`: this result is stored.
    Done(StoredResult),
    /// A greater token has committed.
    Fenced(usize),
    /// Another transaction has the gate.
    Blocked(usize),
}

/// What `lockruntime.enter` has seen of its session. Before migration 3, it tells nothing.
pub(super) struct SessionInfo {
    /// The setting `role`, which the function may change.
    role: String,
    /// The database's encoding can store any key.
    is_unicode: bool,
    /// Where the function's tables are.
    pub(super) schema: Option<String>,
    /// The same for all connections to one database.
    pub(super) server: String,
}

impl SessionInfo {
    fn read(text: &str) -> Option<Self> {
        let mut fields = text.split('\u{1f}').skip(1);
        Some(Self {
            is_unicode: matches!(fields.next()?, "UTF8" | "SQL_ASCII"),
            server: [fields.next()?, fields.next()?].join(" "),
            role: fields.next()?.to_owned(),
            schema: fields.next().map(str::to_owned),
        })
    }
}

/// The statements of one fenced transaction, with the arguments that they share.
pub(super) struct Statements<'a> {
    lock: &'a HeldLock,
    /// The ids of the keys' rows, and the keys' tokens, as the text of two arrays.
    ids: String,
    tokens: String,
    /// A random UUID. The rows get it, so that [`settle`](Self::settle) can recognize this transaction's commit.
    uuid: String,
}

impl<'a> Statements<'a> {
    pub(super) fn new(lock: &'a HeldLock) -> Self {
        let records = lock.keys().map(|key| &key.acquisition.spec.record);
        let ids = records.map(|record| format!(r"\\x{}", const_hex::encode(RowId::of(record))));
        let tokens = lock.keys().map(|key| key.token.as_i64().to_string());
        let (high, low) = (identity::random(), identity::random());
        Self {
            lock,
            ids: format!("{{{}}}", Vec::from_iter(ids).join(",")),
            tokens: format!("{{{}}}", Vec::from_iter(tokens).join(",")),
            // as the server prints a UUID
            uuid: format!(
                "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
                high >> 32,
                high >> 16 & 0xffff,
                high & 0xffff,
                low >> 48,
                low << 16 >> 16
            ),
        }
    }

    /// In an E-string, a backslash doesn't depend on `standard_conforming_strings`.
    fn quoted_ids(&self) -> String {
        format!("E'{}'", self.ids.replace('\\', r"\\"))
    }

    /// Takes the gates, reads the rows, and writes the claim. With `once`, the two times say how long the call has waited so far, and how
    /// long its result is kept.
    ///
    /// For one key with the token 17 and `once = "24h"`, the query is this, with the row's id and the UUID left out:
    ///
    /// ```text
    /// SELECT concat(outcome, ' ', place, ' ', kept_ms, ' ', encode(stored, 'hex'), ' ',
    ///               CASE outcome WHEN 'run' THEN concat(
    ///                   lockruntime.finish('{ID}', '{""}', '{17}', 'UUID', the claim, '86400.000 seconds'), the TxId) END,
    ///               ' ', current_setting('lockruntime.session', true)) AS reply
    /// FROM lockruntime.enter('{ID}', '{17}', 'UUID', '0.002 seconds')
    /// ```
    ///
    /// `lockruntime.enter` decides the outcome. Only after `run` does `lockruntime.finish` write the claim, and it adds no text. The reply
    /// is one text, so that a driver needs to read only one type. Its six fields have a space between them, and a NULL is an empty field.
    /// Only the last field can contain a space.
    ///
    /// ```text
    /// outcome  place  kept_ms   stored     TxId                        session
    /// run      1                           7310,4242,1767225600000000  …        the function may run
    /// done     1      86399000  706179…                                …        a result is stored
    /// blocked  1                                                       …        another transaction has the gate
    /// ```
    pub(super) async fn enter(
        &self,
        connection: &mut dyn Connection,
        tag: Tag,
        once: Option<(Duration, Duration)>,
    ) -> Result<(Entry, Option<SessionInfo>), DriverError> {
        let (ids, Self { tokens, uuid, .. }) = (self.quoted_ids(), self);
        let (waited, claim) = match once {
            None => ("NULL".to_owned(), "NULL, NULL".to_owned()),
            Some((waited, keep)) => (
                format!("'{}'", interval(waited)),
                format!(
                    "concat('claim-', txid_current(), '-{uuid}', chr(10))::bytea, '{}'",
                    interval(keep)
                ),
            ),
        };
        // `lockruntime.finish` writes the rows, here with the claim as their result. This request has no parameters, so the rows get the
        // names of their keys later.
        let no_names = Vec::from_iter(self.lock.keys().map(|_| "\"\"")).join(",");
        let query = format!(
            "SELECT concat(outcome, ' ', place, ' ', kept_ms, ' ', encode(stored, 'hex'), ' ', \
                 CASE outcome WHEN 'run' THEN concat(lockruntime.finish({ids}, '{{{no_names}}}', '{tokens}', '{uuid}', {claim}), {}) END, \
                 ' ', current_setting('lockruntime.session', true)) AS reply \
             FROM lockruntime.enter({ids}, '{tokens}', '{uuid}', {waited})",
            TxId::SQL
        );
        let reply = connection.fetch(&tag.take(), &query).await?;
        let reply = reply.unwrap_or_default();
        let [outcome, place, kept, stored, id, session] = Vec::from_iter(reply.splitn(6, ' '))[..]
        else {
            return Err(unexpected());
        };
        let place = place.parse::<usize>().unwrap_or_default().saturating_sub(1);
        let entry = match outcome {
            "run" => Entry::Run(TxId::read(id)?),
            "done" => Entry::Done(stored_result(stored, kept)?),
            "fenced" => Entry::Fenced(place),
            "blocked" => Entry::Blocked(place),
            _ => return Err(unexpected()),
        };
        Ok((entry, SessionInfo::read(session)))
    }

    /// The rows of this transaction, with this result.
    pub(super) fn rows(
        &self,
        session: Option<&SessionInfo>,
        result: Option<StoredResult>,
    ) -> CommitRows {
        let is_unicode = session.is_none_or(|session| session.is_unicode);
        // the column is only for people
        let names = self.lock.keys().map(|key| match is_unicode {
            true => key.acquisition.spec.record.to_string(),
            false => key.acquisition.spec.record.escape_default().to_string(),
        });
        let keep = interval(result.as_ref().map_or(Duration::ZERO, |it| it.keep));
        let arguments = [&self.ids, &self.tokens, &self.uuid, &keep].map(String::clone);
        // The function may have changed to a role without rights on the schema. So the role of the beginning is set again, and
        // `lockruntime.finish` changes back to the function's role, under which deferred triggers must run.
        let role = session.map_or(String::new(), |session| {
            format!(
                ", set_config('lockruntime.role', current_setting('role'), true), set_config('role', convert_from({}, 'UTF8'), true)",
                bytes(session.role.as_bytes())
            )
        });
        CommitRows {
            uuid: self.uuid.clone(),
            role,
            arguments: arguments.into_iter().chain(names).collect(),
            result,
        }
    }

    /// Asks whether this transaction has committed.
    pub(super) fn settle(&self) -> Request {
        let (ids, Self { tokens, uuid, .. }) = (self.quoted_ids(), self);
        Request::new(format!(
            "SELECT lockruntime.settle({ids}, '{tokens}', '{uuid}') AS reply"
        ))
    }
}

/// The beginning of a transaction without a key.
pub(super) async fn identify(
    connection: &mut dyn Connection,
    tag: Tag,
) -> Result<TxId, DriverError> {
    let query = format!("SELECT {} AS reply", TxId::SQL);
    let reply = connection.fetch(&tag.take(), &query).await?;
    TxId::read(&reply.unwrap_or_default())
}

// --- committing

/// What a commit writes into the rows of its keys: the tokens, the transaction's UUID, the keys' names, and the result.
pub(super) struct CommitRows {
    uuid: String,
    /// The end of a `SELECT` that sets the role.
    role: String,
    /// The array `$1` of [`FINISH`](Self::FINISH).
    arguments: Vec<String>,
    result: Option<StoredResult>,
}

impl CommitRows {
    /// Its text never changes, so a driver can prepare it. The first cast is for drivers that let the server infer types.
    ///
    /// It fails unless the setting `lockruntime.attempt` has the transaction's UUID.
    const FINISH: &str = "SELECT lockruntime.finish(($1::text[])[1]::bytea[], $1[5:], $1[2]::bigint[], $1[3]::uuid, $2, $1[4]::interval)";

    /// Like [`FINISH`](Self::FINISH), unless the row has a valid result that isn't this transaction's first claim. A call with `within` may
    /// be storing one. A read wouldn't wait for its commit, so this writes the row to get the newest version.
    const FINISH_UNLESS_DONE: &str = "\
WITH newest AS (
    INSERT INTO lockruntime.commits AS c (id, key, token, expires) SELECT unnest(($1::text[])[1]::bytea[]), '', 0, '-infinity'
    ON CONFLICT (id) DO UPDATE SET token = c.token RETURNING result, result_until)
SELECT lockruntime.finish($1[1]::bytea[], $1[5:], $1[2]::bigint[], $1[3]::uuid, $2, $1[4]::interval)
WHERE NOT EXISTS (SELECT FROM newest WHERE result_until > clock_timestamp() AND position(($1[3] || chr(10))::bytea IN result) = 0)";

    /// Writes the rows in the transaction `id`, and fails in any other. Returns `false` if the function has made it read-only for good.
    pub(super) async fn write(
        &self,
        connection: &mut dyn Connection,
        id: TxId,
    ) -> Result<bool, DriverError> {
        // A write in a read-only transaction would abort it, with all of the function's work. So a savepoint first tries something that
        // fails in the same case. It writes nothing, and so takes no transaction id.
        let before = format!(
            "SAVEPOINT lockruntime; SELECT set_config('transaction_read_only', 'off', true), {}; RELEASE lockruntime",
            self.settings(&id.is_current())
        );
        // Before version 16, PostgreSQL ends the read-only mode if the setting is set to NULL. Deferred triggers can then write too.
        const END_READ_ONLY: &str = "ROLLBACK TO lockruntime; RELEASE lockruntime; \
            SELECT set_config('transaction_read_only', NULL, true) WHERE current_setting('server_version_num')::integer < 160000";
        // the second round shows whether that has worked
        for _ in 0..2 {
            match self.finish(connection, &before).await {
                Err(error) if error.code() == CANNOT_MAKE_WRITABLE => {
                    connection.run(END_READ_ONLY).await?
                }
                written => return written.map(|()| true),
            }
        }
        check_before_commit(connection, id).await.map(|()| false)
    }

    /// Commits only the rows, on a connection that has no transaction.
    pub(super) async fn commit_alone(
        &self,
        connection: &mut dyn Connection,
    ) -> Result<(), DriverError> {
        self.commit_by(connection, Self::FINISH).await
    }

    /// Like [`commit_alone`](Self::commit_alone), for a claim. It never replaces the valid result of another call.
    pub(super) async fn commit_claim(
        &self,
        connection: &mut dyn Connection,
    ) -> Result<(), DriverError> {
        self.commit_by(connection, Self::FINISH_UNLESS_DONE).await
    }

    async fn commit_by(
        &self,
        connection: &mut dyn Connection,
        statement: &str,
    ) -> Result<(), DriverError> {
        let before = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL lock_timeout = '2s'; \
             SET LOCAL idle_in_transaction_session_timeout = '5s'; SELECT {}",
            self.settings("true")
        );
        let result = self.result.as_ref().map(|result| &*result.text);
        (connection.execute(&before, statement, &self.arguments, result)).await?;
        connection.run("COMMIT").await
    }

    /// The columns of a `SELECT` that lets [`FINISH`](Self::FINISH) succeed if the condition is true.
    fn settings(&self, condition: &str) -> String {
        let Self { uuid, role, .. } = self;
        format!(
            "set_config('lockruntime.attempt', CASE WHEN {condition} THEN '{uuid}' ELSE '' END, true){role}"
        )
    }

    async fn finish(
        &self,
        connection: &mut dyn Connection,
        before: &str,
    ) -> Result<(), DriverError> {
        let result = self.result.as_ref().map(|result| &*result.text);
        (connection.execute(before, Self::FINISH, &self.arguments, result)).await
    }
}

/// Fails unless `COMMIT` would commit the transaction `id`, and makes that commit durable.
pub(super) async fn check_before_commit(
    connection: &mut dyn Connection,
    id: TxId,
) -> Result<(), DriverError> {
    let is_current = id.is_current();
    let before = format!("SAVEPOINT lockruntime; SELECT {DURABLE}");
    let query = format!("SELECT CASE WHEN {is_current} THEN 'open' ELSE 'ended' END AS reply");
    let reply = connection.fetch(&before, &query).await?;
    match reply.as_deref() {
        Some("open") => Ok(()),
        Some("ended") => Err(DriverError::of_server(
            OTHER_TRANSACTION,
            "the transaction has already ended; a function must not run COMMIT or ROLLBACK, so \
             check which of its writes were committed",
        )),
        _ => Err(unexpected()),
    }
}

/// Fails if the function's transaction is still open after the driver has ended it.
pub(super) async fn check_no_transaction(
    connection: &mut dyn Connection,
) -> Result<(), DriverError> {
    // A simple query tells its answer by an error. A driver may need a transaction of its own to return a row.
    const CHECK: &str = "SELECT 1 / (txid_current_if_assigned() IS NULL)::integer";
    let is_open = match connection.has_open_transaction() {
        Some(is_open) => is_open,
        None => match connection.run(CHECK).await {
            Ok(()) => false,
            Err(error) if error.code() == DIVISION_BY_ZERO => true,
            Err(error) => return Err(error),
        },
    };
    match is_open {
        true => Err(DriverError::of_server(
            OPEN_SAVEPOINT,
            "the transaction is still open",
        )),
        false => Ok(()),
    }
}

// --- after a function that hasn't committed

/// Asks whether the connection is still in the transaction `id`. `None` if the reply belongs to another request.
pub(super) async fn ask_open_transaction(
    connection: &mut dyn Connection,
    id: TxId,
) -> Result<Option<TxOutcome>, DriverError> {
    // The savepoint fails outside of a transaction, where a pooler could send the query to any server.
    match ask(connection, "SAVEPOINT lockruntime", &id.is_current()).await {
        Err(error) if error.code() == NO_TRANSACTION => Ok(Some(TxOutcome::EndedByFunction)),
        answer => answer,
    }
}

/// Rolls back whatever is open, and asks whether the transaction `id` was aborted. It wasn't if the function has committed it. The
/// connection is in a new transaction afterwards, for the driver to end.
///
/// A function that has rolled `id` back, and then failed in a transaction of its own, looks like one that has failed in `id`.
pub(super) async fn ask_after_rollback(
    connection: &mut dyn Connection,
    id: TxId,
) -> Result<Option<TxOutcome>, DriverError> {
    let is_aborted = format!("txid_status({}) = 'aborted'", id.number);
    ask(connection, "ROLLBACK; BEGIN", &is_aborted).await
}

async fn ask(
    connection: &mut dyn Connection,
    before: &str,
    is_undone: &str,
) -> Result<Option<TxOutcome>, DriverError> {
    let query = format!("SELECT CASE WHEN {is_undone} THEN 'undone' ELSE 'ended' END AS reply");
    Ok(match connection.fetch(before, &query).await?.as_deref() {
        Some("undone") => Some(TxOutcome::RolledBack),
        Some("ended") => Some(TxOutcome::EndedByFunction),
        _ => None,
    })
}

/// What another connection sees of a transaction.
#[derive(Clone, Copy)]
pub(super) enum Activity {
    /// The transaction is open, and the server works on a statement.
    Busy,
    /// The transaction is open, and the server waits for the client.
    Idle,
    /// The transaction is over, and its server process lives on: idle, or in a later transaction. `waits`: that process waits for a lock.
    MovedOn { waits: bool },
    /// The transaction has failed, its process has ended, or it hasn't begun.
    Gone,
}

/// Looks for a transaction from another connection. With `cancels`, its statement is cancelled, unless that waits for a replica.
pub(super) async fn look(
    connection: &mut dyn Connection,
    tag: Tag,
    id: Option<TxId>,
    cancels: bool,
) -> Result<Activity, DriverError> {
    let by_tag = format!(
        "SELECT CASE WHEN a.state LIKE 'idle%' THEN 'idle' \
                     WHEN CASE WHEN {cancels} AND a.wait_event IS DISTINCT FROM 'SyncRep' THEN pg_cancel_backend(a.pid) ELSE true END \
                          AND a.wait_event_type IS DISTINCT FROM 'Client' THEN 'busy' ELSE 'idle' END \
         FROM pg_locks l, pg_stat_get_activity(l.pid) a WHERE {} LIMIT 1",
        holds(&tag.0.to_string())
    );
    // After a restart, another process may have the same number, and another transaction the same id. That process has begun later.
    let by_id = id.map_or("SELECT NULL::text".to_owned(), |TxId { number, process, began }| {
        format!(
            "SELECT CASE WHEN wait_event_type = 'Lock' THEN 'moved on, waits' ELSE 'moved on' END FROM pg_stat_get_activity({process}) \
             WHERE CASE WHEN date_part('epoch', backend_start) * 1000000 <= {began} \
                        THEN (date_part('epoch', xact_start) * 1000000)::bigint > {began} OR state = 'idle' \
                             OR txid_status({number}) = 'committed' END"
        )
    });
    let query = format!("SELECT coalesce(({by_tag}), ({by_id})) AS reply");
    // The login may see and cancel its own statements. A role that it works as may not.
    let reply = connection.fetch("SET LOCAL ROLE NONE", &query).await?;
    Ok(match reply.as_deref() {
        Some("busy") => Activity::Busy,
        Some("idle") => Activity::Idle,
        Some(moved_on) => Activity::MovedOn {
            waits: moved_on != "moved on",
        },
        None => Activity::Gone,
    })
}

// --- requests beside a transaction

/// A query that runs in a transaction of its own, which begins and ends within one request (invariant 7).
pub(super) struct Request {
    before: String,
    query: String,
}

impl Request {
    pub(super) fn new(query: String) -> Self {
        uncached::check(&query);
        let before = String::new();
        Self { before, query }
    }

    fn after(self, before: &str) -> Self {
        let before = before.to_owned();
        Self { before, ..self }
    }

    pub(super) async fn send(
        &self,
        connection: &mut dyn Connection,
        tag: Tag,
    ) -> Result<Option<String>, DriverError> {
        // nobody cancels the request, so it limits its own waits
        let before = format!(
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '10s'; {}; {}",
            tag.take(),
            self.before
        );
        connection.fetch(&before, &self.query).await
    }
}

/// For how many milliseconds the transaction that has this gate has been blocking others. The first call that asks notes the time in a row
/// of its own.
pub(super) fn blocked_for(id: RowId) -> Request {
    let id = bytes(id.as_ref());
    Request::new(format!(
        "INSERT INTO lockruntime.commits (id, key, token, expires) \
         SELECT sha256({id} || convert_to(l.pid || ' ' || l.virtualtransaction, 'UTF8')), 'an open transaction has blocked a key', 0, \
                now() + interval '1 hour' \
         FROM pg_locks l WHERE {} LIMIT 1 ON CONFLICT (id) DO UPDATE SET token = 0 \
         RETURNING (extract(epoch FROM now() + interval '1 hour' - expires) * 1000)::bigint::text AS reply",
        holds(&format!("lockruntime.gate({id})"))
    ))
    .after(NOT_DURABLE)
}

/// Whether a transaction that can still commit has this gate. The reply is `true` or `false`.
pub(super) fn is_gate_held(id: RowId) -> Request {
    let holds = holds_or_is_prepared(&format!("lockruntime.gate({})", bytes(id.as_ref())));
    Request::new(format!(
        "SELECT EXISTS (SELECT FROM pg_locks l WHERE {holds} AND {})::text AS reply",
        uncached!()
    ))
}

/// Ends the connection that has the gate. The reply is the id of its server process.
pub(super) fn evict(id: RowId, only_idle: bool) -> Request {
    let id = bytes(id.as_ref());
    Request::new(format!(
        "SELECT lockruntime.evict({id}, {only_idle})::text AS reply"
    ))
}

/// Deletes at most this many expired rows. The reply is their number.
pub(super) fn sweep(most: u32) -> Request {
    let query = format!("SELECT lockruntime.sweep_commits({most})::text AS reply");
    Request::new(query).after(NOT_DURABLE)
}

/// The role whose rights count.
pub(super) fn role() -> Request {
    Request::new("SELECT current_user::text AS reply".to_owned())
}

/// The stored result, for [`read_result`]. With `forget` it is deleted. The row still fences old holders, so it stays
/// for as long as that of a call without `once`.
pub(super) fn result(id: RowId, forget: bool) -> Request {
    let found = format!(
        "SELECT id, CASE WHEN result_until > now() \
                THEN encode(result, 'hex') || ' ' || (extract(epoch FROM result_until - now()) * 1000)::bigint END AS reply \
         FROM lockruntime.commits WHERE id = {} AND result_until IS NOT NULL",
        bytes(id.as_ref())
    );
    let query = match forget {
        true => format!(
            "UPDATE lockruntime.commits c SET result = NULL, result_until = NULL, expires = least(expires, now() + interval '25 hours') \
             FROM ({found} FOR UPDATE) found WHERE c.id = found.id RETURNING reply"
        ),
        false => format!("SELECT reply FROM ({found}) found"),
    };
    Request::new(query).after(&format!("SELECT {DURABLE}"))
}

/// The reply to [`result`].
pub(super) fn read_result(reply: &str) -> Result<StoredResult, DriverError> {
    let (text, kept) = reply.split_once(' ').ok_or_else(unexpected)?;
    stored_result(text, kept)
}

// --- values

/// A result in hexadecimal digits, which is kept for this many milliseconds.
fn stored_result(text: &str, millis: &str) -> Result<StoredResult, DriverError> {
    let text = const_hex::decode(text).ok().ok_or_else(unexpected)?;
    let keep = Duration::from_millis(millis.parse().unwrap_or_default());
    Ok(StoredResult::new(&text, keep))
}

/// Without a backslash, whose meaning depends on `standard_conforming_strings`.
fn bytes(bytes: &[u8]) -> String {
    format!("decode('{}', 'hex')", const_hex::encode(bytes))
}

pub(super) fn unexpected() -> DriverError {
    let message = "a function in the schema `lockruntime` returned an unexpected value";
    DriverError::of_client(BackendErrorKind::Protocol, message)
}
