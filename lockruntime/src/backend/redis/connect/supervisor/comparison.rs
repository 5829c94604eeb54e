//! Finds out how the server at another address relates to that of the open connection.

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{Cmd, FromRedisValue, Value};

use crate::backend::redis::connect::connection::Connection;
use crate::backend::redis::connect::endpoint::{Endpoint, LONGEST_ATTEMPT};
use crate::backend::redis::info;
use crate::clock::{self, millis_up};

/// The TTL of the key that shows whether two addresses have the same data.
const KEY_LIFE: Duration = Duration::from_secs(30);

/// What a server reports about itself.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    run_id: String,
    pub(super) is_master: bool,
    /// `master_replid`, which a replica shares with its master.
    history: Option<String>,
    /// `master_replid2`, the history that it had before its promotion or restart.
    former_history: Option<String>,
}

/// What the server at another address is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// It grants no lock that the own server doesn't see: it is the same server or service, or a
    /// replica.
    Harmless,
    /// A replica of the own server that has become a master.
    Promoted,
    /// A master with other data.
    OtherMaster,
}

impl Identity {
    /// `None` if the server hides its id, or the user may not call `INFO`.
    pub(super) async fn of(connection: &Connection) -> Option<Self> {
        if connection.has_strict_proxy().await? {
            return None;
        }
        let reply = connection.send(&redis::cmd("INFO")).await.ok()?;
        Self::read(&String::from_redis_value(reply).ok()?)
    }

    fn read(text: &str) -> Option<Self> {
        Some(Self {
            run_id: read_id(text, "run_id")?,
            is_master: info::field(text, "role") == Some("master"),
            history: read_id(text, "master_replid"),
            former_history: read_id(text, "master_replid2"),
        })
    }

    pub(super) fn is_same_process(&self, other: &Self) -> bool {
        self.run_id == other.run_id
    }

    /// Whether this server has been another one's replica since it reported `earlier`.
    pub(super) fn was_promoted_since(&self, earlier: &Self) -> bool {
        ![&None, &earlier.history, &earlier.former_history].contains(&&self.former_history)
    }

    /// What the server with this reply to `INFO` is, as far as its ids tell.
    fn relation_to(&self, text: &str) -> Relation {
        let other = Self::read(text).filter(|it| it.is_master && it.run_id != self.run_id);
        let Some(other) = other else {
            return Relation::Harmless;
        };
        // After `FAILOVER`, the own server follows the new master, and has taken its history.
        let has_handed_over = !self.is_master && other.history == self.history;
        if self.history.is_some() && (other.former_history == self.history || has_handed_over) {
            Relation::Promoted
        } else if self.is_master {
            Relation::OtherMaster
        } else {
            // The own server refuses the next write, and the manager then reconnects by name.
            Relation::Harmless
        }
    }
}

/// A server shows zeros for an id that it doesn't have.
fn read_id(text: &str, name: &str) -> Option<String> {
    let id = info::field(text, name).filter(|id| id.bytes().any(|digit| digit != b'0'));
    id.map(str::to_owned)
}

/// Compares the server of `other` with that of `connection`. `key` must be unused. `None` if that
/// isn't possible at the moment.
pub(super) async fn compare(
    connection: &Connection,
    own: &Identity,
    other: &Endpoint,
    key: &str,
) -> Option<Relation> {
    let comparing = async {
        let other = other.connect_quietly().await.ok()?;
        let text = send(&other, &redis::cmd("INFO")).await?;
        let relation = own.relation_to(&String::from_redis_value(text).ok()?);
        if relation == Relation::Harmless {
            return Some(relation);
        }
        // Each address of a sharded service may report the ids of another shard.
        match shares_data(connection, &other, key).await {
            Some(true) => Some(Relation::Harmless),
            Some(false) => Some(relation),
            // An old master may refuse writes, because it has lost its replica.
            None => (relation == Relation::Promoted).then_some(relation),
        }
    };
    clock::within(LONGEST_ATTEMPT, Box::pin(comparing)).await?
}

/// Whether `other` sees a key that `connection` writes.
async fn shares_data(
    connection: &Connection,
    other: &MultiplexedConnection,
    key: &str,
) -> Option<bool> {
    let mut set = redis::cmd("SET");
    set.arg(key).arg("").arg("PX").arg(millis_up(KEY_LIFE));
    connection.send(&set).await.ok()?;
    let exists = send(other, redis::cmd("EXISTS").arg(key)).await;
    // If this fails, the key expires.
    drop(connection.send(redis::cmd("DEL").arg(key)).await);
    bool::from_redis_value(exists?).ok()
}

async fn send(connection: &MultiplexedConnection, command: &Cmd) -> Option<Value> {
    let reply = connection.clone().send_packed_command(command).await;
    reply.and_then(Value::extract_error).ok()
}

#[cfg(test)]
mod tests {
    use super::Relation::{Harmless, OtherMaster, Promoted};
    use super::*;

    fn info([run_id, role, history, former]: [&str; 4]) -> String {
        format!(
            "run_id:{run_id}\r\nrole:{role}\r\nmaster_replid:{history}\r\nmaster_replid2:{former}\r\n"
        )
    }

    #[test]
    fn only_a_promoted_replica_of_the_own_server_is_its_successor() {
        let master = ["a", "master", "1", "00"];
        let demoted = ["a", "slave", "2", "1"];
        for (own, other, expected) in [
            (master, master, Harmless),
            (master, ["b", "slave", "1", "00"], Harmless),
            (master, ["b", "master", "2", "1"], Promoted),
            (master, ["b", "master", "2", "00"], OtherMaster),
            (master, ["b", "master", "2", "3"], OtherMaster),
            // The server that the own one has replaced.
            (["b", "master", "2", "1"], master, OtherMaster),
            (demoted, ["b", "master", "2", "1"], Promoted),
            (demoted, ["c", "master", "3", "00"], Harmless),
            // Ids that are hidden prove nothing.
            (master, ["", "master", "2", "1"], Harmless),
            (master, ["00", "master", "2", "00"], Harmless),
            (
                ["a", "master", "00", "00"],
                ["b", "master", "00", "00"],
                OtherMaster,
            ),
        ] {
            let relation = Identity::read(&info(own))
                .unwrap()
                .relation_to(&info(other));
            assert_eq!(relation, expected, "{own:?} and {other:?}");
        }
    }
}
