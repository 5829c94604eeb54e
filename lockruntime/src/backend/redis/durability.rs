//! Finds out from `INFO` whether the masters keep the results and marks of `once`.

use std::time::Duration;

use futures_util::future::join_all;
use redis::FromRedisValue;

use super::connect::{Connection, Topology};
use super::{info, server_error};
use crate::backend::{BackendError, BackendErrorKind};
use crate::health::Finding;

/// A call waits for the check, so a dead master of a cluster must not hold up the others' replies.
const CONNECT_LIMIT: Duration = Duration::from_millis(500);
const REPLY_LIMIT: Duration = Duration::from_secs(1);

/// See [`Backend::check_durability`](crate::backend::Backend::check_durability).
pub(super) async fn check(topology: &Topology) -> Result<(), BackendError> {
    let masters = topology.connections(CONNECT_LIMIT).await.ok();
    let masters = masters.ok_or_else(no_answer)?.into_iter();
    let replies = masters.map(|(address, connection)| async move {
        let text = read_info(&*connection.ok()?).await?;
        Some((address, text))
    });
    let replies = join_all(replies).await;
    for (address, text) in replies.iter().flatten() {
        if let Some(problem) = describe_problem(text) {
            let message = format!("Redis at {address} {problem}");
            return Err(BackendError::new(BackendErrorKind::Unsupported, message));
        }
    }
    if replies.is_empty() || replies.contains(&None) {
        return Err(no_answer());
    }
    Ok(())
}

/// A replica can be promoted, so an operator must learn that calls would fail on it.
pub(super) async fn check_replica(connection: &Connection) -> Option<String> {
    describe_problem(&read_info(connection).await?)
}

fn no_answer() -> BackendError {
    BackendError::new(BackendErrorKind::Timeout, "a master didn't reply to INFO")
}

/// The text is empty if the server doesn't tell, and `None` if there is no answer.
async fn read_info(connection: &Connection) -> Option<String> {
    if connection.has_strict_proxy().await? {
        // One broken connection also looks like such a proxy, so this must not pass for good.
        return None;
    }
    let command = redis::cmd("INFO");
    let reply = connection.within(REPLY_LIMIT, connection.send(&command));
    match reply.await? {
        Ok(text) => Some(String::from_redis_value(text).unwrap_or_default()),
        Err(error) if server_error::is_withheld(&error) => Some(String::new()),
        Err(_) => None,
    }
}

/// Says how the server with this reply to `INFO` can lose data, and what to do about it.
fn describe_problem(text: &str) -> Option<String> {
    let mut causes = Vec::new();
    let mut commands = Vec::new();
    if info::field(text, "aof_enabled") == Some("0") {
        causes.push("has no append-only file".to_owned());
        commands.push("CONFIG SET appendonly yes");
    }
    for finding in info::read(text).findings {
        if let Finding::Evicts { policy } = finding {
            causes.push(format!("evicts keys (maxmemory-policy {policy})"));
            commands.push("CONFIG SET maxmemory-policy noeviction");
        }
    }
    if causes.is_empty() {
        return None;
    }
    Some(format!(
        "{}, so it can lose results, and a retry would pay again. Calls with on_interrupted = \
         \"refuse\" fail on such a master before their function starts. Either run {} on each \
         master and replica, and only then change its configuration file, because a restart with \
         a new `appendonly yes` starts empty. Or move to PostgreSQL, and copy your results by the \
         steps in `lockruntime::guide::key_changes`, \"A new backend or `app`\". Or, if you accept \
         the risk or your provider is durable in another way, set check_durability(false) on the \
         manager's builder",
        causes.join(" and "),
        commands.join(" and ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_info_shows_is_a_problem() {
        for (text, is_problem) in [
            ("", false),
            ("aof_enabled:1", false),
            ("aof_enabled:0", true),
            ("maxmemory:0\r\nmaxmemory_policy:allkeys-lru", false),
            ("maxmemory:9\r\nmaxmemory_policy:noeviction", false),
            ("maxmemory:9\r\nmaxmemory_policy:volatile-ttl", true),
        ] {
            assert_eq!(describe_problem(text).is_some(), is_problem, "{text}");
        }
    }
}
