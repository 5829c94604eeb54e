//! Lists the locks of one server with `SCAN`: many short commands instead of a long one, so that no other client has to wait.

use std::collections::BTreeSet;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use redis::{Cmd, RedisError, Value};

use super::connect::Connection;
use super::script::Script;
use super::{SNAPSHOT_TIMEOUT, keys, no_reply, reply, server_error};
use crate::backend::{BackendError, BackendErrorKind, Inventory, Listed, Listing};

/// How many keys one `SCAN` examines.
const BATCH: usize = 500;
/// How many locks are read at the same time.
const AT_ONCE: usize = 32;
/// How many waiting tickets of a lock are read.
const TICKETS: usize = 50;

/// All keys of these locks, of every kind, each once.
pub(super) async fn names(
    connection: &Connection,
    listing: &Listing,
) -> Result<BTreeSet<String>, BackendError> {
    if connection.has_strict_proxy().await == Some(true) {
        let message = format!(
            "the proxy at {} supports only commands with a key, so it can't list locks; use the address of the server behind it",
            connection.address()
        );
        return Err(BackendError::new(BackendErrorKind::Unsupported, message));
    }
    let pattern = format!("*{}{}*", listing.prefix, escaped(&listing.pattern));
    let mut names = BTreeSet::new();
    let mut cursor = "0".to_owned();
    loop {
        let mut scan = redis::cmd("SCAN");
        scan.arg(&cursor).arg("MATCH").arg(&pattern);
        scan.arg("COUNT").arg(BATCH);
        let page = read_reply(connection, connection.send(&scan)).await?;
        let page = page.as_ref().and_then(page_of);
        let (next, found) = page.ok_or_else(|| connection.unreadable_reply())?;
        names.extend(found.iter().filter_map(reply::text).map(str::to_owned));
        next.clone_into(&mut cursor);
        if cursor == "0" {
            return Ok(names);
        }
    }
}

/// The next cursor, and the names that were found.
fn page_of(reply: &Value) -> Option<(&str, &[Value])> {
    let [next, found] = reply::sequence(reply)? else {
        return None;
    };
    Some((reply::text(next)?, reply::sequence(found)?))
}

/// The locks that are held or waited for. Those that the cluster is moving can't be read, and are a gap.
pub(super) async fn list(
    connection: &Connection,
    script: &Script,
    listing: &Listing,
) -> Result<Inventory, BackendError> {
    let names = names(connection, listing).await?;
    let records: BTreeSet<String> = names
        .iter()
        .filter_map(|name| keys::record_of(name))
        .filter(|record| listing.key_of(record).is_some())
        .map(str::to_owned)
        .collect();
    let reads = records
        .into_iter()
        .map(|record| read(connection, script, listing, record));
    let seen: Vec<_> = stream::iter(reads).buffered(AT_ONCE).try_collect().await?;
    let elsewhere = seen.iter().filter(|lock| lock.is_none()).count();
    let locks = seen.into_iter().flatten().flatten().collect();
    let mut gaps = Vec::new();
    if elsewhere > 0 {
        gaps.push(format!(
            "{elsewhere} locks are migrating between Redis at {} and another server; list them \
             again shortly",
            connection.address()
        ));
    }
    Ok(Inventory { locks, gaps })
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
    let Some(value) = read_reply(connection, value).await? else {
        return Ok(None);
    };
    let key = listing.key_of(&record).unwrap_or(&record);
    let listed = reply::listed(key, &value);
    // foreign data can cause this, so the connection stays
    listed.map(Some).ok_or_else(|| {
        let message = format!(
            "Redis at {} has a value that isn't a lock at {record}",
            connection.address()
        );
        BackendError::new(crate::backend::BackendErrorKind::Foreign, message)
    })
}

/// The keys of these locks that never expire. Locks never write such keys.
pub(super) async fn endless(
    connection: &Connection,
    listing: &Listing,
) -> Result<Vec<String>, BackendError> {
    let names = names(connection, listing).await?;
    let checks = names.into_iter().map(|name| is_endless(connection, name));
    let endless: Vec<_> = stream::iter(checks).buffered(AT_ONCE).try_collect().await?;
    Ok(endless.into_iter().flatten().collect())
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
        None => Err(no_reply(connection, SNAPSHOT_TIMEOUT)),
    }
}

/// Escapes the characters that have a meaning for `SCAN` but not in our patterns.
fn escaped(pattern: &str) -> String {
    let mut escaped = String::new();
    for c in pattern.chars() {
        if matches!(c, '[' | ']' | '\\' | '^') {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}
