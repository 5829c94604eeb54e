//! Lists the locks or the marks of one server with `SCAN`: many short commands instead of a long
//! one, so that no other client has to wait.
//!
//! Results of `once` can outnumber everything else by millions. So the lists use patterns that
//! leave them on the server, and no function keeps a name that it doesn't need.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use redis::{Cmd, RedisError, Value};

use crate::backend::redis::connect::Connection;
use crate::backend::redis::script::Script;
use crate::backend::redis::{SNAPSHOT_TIMEOUT, keys, label, no_reply, reply, server_error};
use crate::backend::{BackendError, BackendErrorKind, InterruptedKey, Listed, Listing, LockState};

/// How many keys one `SCAN` examines.
const BATCH: usize = 500;
/// How many locks are read at the same time.
const AT_ONCE: usize = 32;
/// How many waiting tickets of a lock are read.
const TICKETS: usize = 50;

/// The entries of a list, and why some may be missing.
pub(super) struct Found<T> {
    pub(super) entries: Vec<T>,
    pub(super) gaps: Vec<String>,
}

impl<T> Found<T> {
    pub(super) fn new() -> Self {
        Self {
            entries: Vec::new(),
            gaps: Vec::new(),
        }
    }

    /// Adds a gap for the locks that can't be read, because the cluster is moving them.
    fn note_migrating(&mut self, count: usize, connection: &Connection) {
        if count > 0 {
            self.gaps.push(format!(
                "{count} locks are migrating between Redis at {} and another server; list them \
                 again shortly",
                connection.address()
            ));
        }
    }
}

/// One pass over the keys of a server. It may return a name more than once.
pub(super) struct Scan<'a> {
    connection: &'a Connection,
    pattern: String,
    /// `None` after the last page.
    cursor: Option<String>,
}

impl<'a> Scan<'a> {
    pub(super) async fn start(
        connection: &'a Connection,
        pattern: String,
    ) -> Result<Self, BackendError> {
        if connection.has_strict_proxy().await == Some(true) {
            let message = format!(
                "the proxy at {} supports only commands with a key, so it can't list locks; use the address of the server behind it",
                connection.address()
            );
            return Err(BackendError::new(BackendErrorKind::Unsupported, message));
        }
        Ok(Self {
            connection,
            pattern,
            cursor: Some("0".to_owned()),
        })
    }

    pub(super) async fn next_page(&mut self) -> Result<Option<Vec<String>>, BackendError> {
        let Some(cursor) = self.cursor.take() else {
            return Ok(None);
        };
        let connection = self.connection;
        let mut scan = redis::cmd("SCAN");
        scan.arg(cursor).arg("MATCH").arg(&self.pattern);
        scan.arg("COUNT").arg(BATCH);
        let page = read_reply(connection, connection.send(&scan)).await?;
        let page = page.as_ref().and_then(page_of);
        let (next, found) = page.ok_or_else(|| connection.unreadable_reply())?;
        self.cursor = (next != "0").then(|| next.to_owned());
        let names = found.iter().filter_map(reply::text).map(str::to_owned);
        Ok(Some(names.collect()))
    }

    /// The records of `listing` that the names belong to, each once.
    async fn into_records(
        mut self,
        listing: &Listing,
        record_of: fn(&str) -> Option<&str>,
    ) -> Result<BTreeSet<String>, BackendError> {
        let mut records = BTreeSet::new();
        while let Some(names) = self.next_page().await? {
            let found = names.iter().filter_map(|name| record_of(name));
            let listed = found.filter(|record| listing.key_of(record).is_some());
            records.extend(listed.map(str::to_owned));
        }
        Ok(records)
    }
}

/// The next cursor, and the names that were found.
fn page_of(reply: &Value) -> Option<(&str, &[Value])> {
    let [next, found] = reply::sequence(reply)? else {
        return None;
    };
    Some((reply::text(next)?, reply::sequence(found)?))
}

/// The locks that are held or waited for.
pub(super) async fn locks(
    connection: &Connection,
    script: &Script,
    listing: &Listing,
) -> Result<Found<Listed>, BackendError> {
    let scan = Scan::start(connection, pattern_of_locks(listing)).await?;
    let records = scan.into_records(listing, keys::record_of).await?;
    let reads = records
        .into_iter()
        .map(|record| read(connection, script, listing, record));
    let seen: Vec<_> = stream::iter(reads).buffered(AT_ONCE).try_collect().await?;
    let mut found = Found::new();
    let migrating = seen.iter().filter(|lock| lock.is_none()).count();
    found.note_migrating(migrating, connection);
    found.entries.extend(seen.into_iter().flatten().flatten());
    Ok(found)
}

/// Reads one lock. The outer `None` means that the cluster is moving it, the inner one that it is gone.
async fn read(
    connection: &Connection,
    script: &Script,
    listing: &Listing,
    record: String,
) -> Result<Option<Option<Listed>>, BackendError> {
    let write = |command: &mut Cmd| {
        keys::write(&record, keys::ALONE, command);
        command.arg(TICKETS);
    };
    let value = script.call(connection, false, keys::ALONE, write);
    let key = listing.key_of(&record).unwrap_or(&record);
    let value = match read_reply(connection, value).await {
        Ok(Some(value)) => value,
        Ok(None) => return Ok(None),
        // Foreign data in place of one queue must not hide all other locks.
        Err(error) if error.kind() == BackendErrorKind::Foreign => {
            let what = format!("calls can't get this lock: {error}");
            let state = LockState::Broken { what, left: None };
            return Ok(Some(Some(Listed::new(key, state))));
        }
        Err(error) => return Err(error),
    };
    let listed = reply::listed(key, &value);
    // foreign data can cause this, so the connection stays
    let foreign = || server_error::foreign(connection.address(), &record);
    listed.map(Some).ok_or_else(foreign)
}

/// The keys that have a mark, but no result and no running attempt.
pub(super) async fn interrupted(
    connection: &Connection,
    script: &Script,
    listing: &Listing,
) -> Result<Found<InterruptedKey>, BackendError> {
    let start = escaped(&listing.literal_start());
    let scan = Scan::start(connection, format!("lib_mutex_queue:{{{start}*}}:m")).await?;
    let records = scan.into_records(listing, keys::record_of_marks).await?;
    let reads = records
        .into_iter()
        .map(|record| read_marks(connection, script, record));
    let mut replies = stream::iter(reads).buffered(AT_ONCE);
    let mut found = Found::new();
    let mut migrating = 0;
    while let Some((record, reply)) = replies.try_next().await? {
        let key = listing.key_of(&record).unwrap_or(&record);
        match reply {
            None => migrating += 1,
            Some(Value::Int(0)) => {}
            Some(Value::Int(-1)) => found.gaps.push(format!(
                "Redis at {} has foreign data in place of the marks of {record}; find out what \
                 wrote it, and then delete it manually",
                connection.address()
            )),
            Some(listed) => {
                let Some([left, start]) = reply::sequence(&listed) else {
                    return Err(connection.unreadable_reply());
                };
                let left = reply::number(left).ok_or_else(|| connection.unreadable_reply())?;
                let mut entry = InterruptedKey::new(key, Duration::from_millis(left));
                entry.started = label::read_start(start);
                found.entries.push(entry);
            }
        }
    }
    found.note_migrating(migrating, connection);
    Ok(found)
}

/// Returns the record with the reply of `interrupted.lua`, which is `None` if the key is migrating.
async fn read_marks(
    connection: &Connection,
    script: &Script,
    record: String,
) -> Result<(String, Option<Value>), BackendError> {
    let write = |command: &mut Cmd| keys::write_with(&record, keys::ALONE, true, command);
    let call = script.call(connection, false, keys::ALONE + keys::ONCE, write);
    let reply = read_reply(connection, call).await?;
    Ok((record, reply))
}

/// Counts the keys of every kind that never expire, and returns one of them too. Locks never write
/// such keys.
pub(super) async fn endless(
    connection: &Connection,
    listing: &Listing,
) -> Result<Option<(usize, String)>, BackendError> {
    let pattern = format!("*{}*", escaped(&listing.literal_start()));
    let mut scan = Scan::start(connection, pattern).await?;
    let mut count = 0;
    let mut first = None;
    while let Some(names) = scan.next_page().await? {
        let checks = names.into_iter().map(|name| is_endless(connection, name));
        let page: Vec<_> = stream::iter(checks).buffered(AT_ONCE).try_collect().await?;
        count += page.iter().flatten().count();
        first = page.into_iter().flatten().chain(first).min();
    }
    Ok(first.map(|first| (count, first)))
}

/// The name, if the key never expires.
async fn is_endless(connection: &Connection, name: String) -> Result<Option<String>, BackendError> {
    let mut command = redis::cmd("PTTL");
    command.arg(&name);
    let left = read_reply(connection, connection.send(&command)).await?;
    Ok((left == Some(Value::Int(-1))).then_some(name))
}

/// Waits for a reply. `None` means that the cluster is moving the key.
async fn read_reply(
    connection: &Connection,
    call: impl Future<Output = Result<Value, RedisError>>,
) -> Result<Option<Value>, BackendError> {
    match connection.within(SNAPSHOT_TIMEOUT, call).await {
        Some(Ok(value)) => Ok(Some(value)),
        Some(Err(error)) if server_error::is_elsewhere(&error) => Ok(None),
        Some(Err(error)) => Err(server_error::failed(connection.address(), error)),
        None => Err(no_reply(
            connection,
            connection.min_wait.raise(SNAPSHOT_TIMEOUT),
        )),
    }
}

/// A pattern for records and queues. All other names end with `}:` and a letter, and no record
/// contains a brace, so the third character from the end tells them apart.
fn pattern_of_locks(listing: &Listing) -> String {
    let mut start = listing.literal_start();
    // A record may end right after `start`, so these characters can be its last three.
    for _ in 0..3 {
        start.pop();
    }
    format!("*{}*[^}}]??", escaped(&start))
}

/// Escapes the characters that have a meaning for `SCAN`.
pub(super) fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    for c in text.chars() {
        if matches!(c, '[' | ']' | '\\' | '^') {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}
