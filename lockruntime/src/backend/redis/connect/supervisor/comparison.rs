//! Asks the open connection's server and another one what `verdict.rs` needs to know.

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{Cmd, FromRedisValue, RedisError, Value};

use super::verdict::{self, Identity, Verdict};
use crate::backend::redis::connect::connection::Connection;
use crate::backend::redis::connect::endpoint::{Endpoint, LONGEST_ATTEMPT};
use crate::os::clock::{self, millis_up};

/// The TTL of the key that shows whether two addresses have the same data.
const KEY_LIFE: Duration = Duration::from_secs(30);

/// Why a comparison has failed, for the log.
type Cause = String;

/// Asks the open connection's server who it is.
pub(super) async fn identify(connection: &Connection) -> Result<Identity, Cause> {
    if connection.has_strict_proxy().await != Some(false) {
        return Err("a proxy may close this instance's connection at INFO".to_owned());
    }
    let reply = connection.send(&redis::cmd("INFO")).await;
    read_identity("this instance's server", reply)
}

/// Compares the server of `other` with that of `connection`. `key` must be unused.
pub(super) async fn compare(
    connection: &Connection,
    own: &Identity,
    other: &Endpoint,
    key: &str,
) -> Result<Verdict, Cause> {
    let comparing = async {
        let other = other.connect_quietly().await;
        let other = other.map_err(|failure| failure.into_error("that address").to_string())?;
        let identity = read_identity("that server", send(&other, &redis::cmd("INFO")).await)?;
        if let Some(verdict @ (Verdict::Harmless | Verdict::Successor)) =
            verdict::judge(own, &identity, None)
        {
            return Ok(verdict);
        }
        let shares_data = shares_data(connection, &other, key).await;
        let verdict = verdict::judge(own, &identity, shares_data.as_ref().ok().copied());
        verdict.ok_or_else(|| shares_data.err().unwrap_or_default())
    };
    let outcome = clock::within(LONGEST_ATTEMPT, Box::pin(comparing)).await;
    outcome.unwrap_or_else(|| Err(format!("no reply within {LONGEST_ATTEMPT:?}")))
}

fn read_identity(server: &str, reply: Result<Value, RedisError>) -> Result<Identity, Cause> {
    let reply = reply.map_err(|error| format!("INFO failed on {server}: {error}"))?;
    let text = String::from_redis_value(reply).unwrap_or_default();
    Identity::read(&text).ok_or_else(|| format!("{server} hides its run_id"))
}

/// Whether `other` sees a key that `connection` writes.
async fn shares_data(
    connection: &Connection,
    other: &MultiplexedConnection,
    key: &str,
) -> Result<bool, Cause> {
    let mut set = redis::cmd("SET");
    set.arg(key).arg("").arg("PX").arg(millis_up(KEY_LIFE));
    let written = connection.send(&set).await;
    written.map_err(|error| format!("SET failed on this instance's server: {error}"))?;
    let exists = send(other, redis::cmd("EXISTS").arg(key)).await;
    // If this fails, the key expires.
    drop(connection.send(redis::cmd("DEL").arg(key)).await);
    let exists = exists.and_then(|reply| Ok(bool::from_redis_value(reply)?));
    exists.map_err(|error| format!("EXISTS failed on that server: {error}"))
}

async fn send(connection: &MultiplexedConnection, command: &Cmd) -> Result<Value, RedisError> {
    let reply = connection.clone().send_packed_command(command).await;
    reply.and_then(Value::extract_error)
}
