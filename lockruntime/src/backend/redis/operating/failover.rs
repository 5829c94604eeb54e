//! The checks of `doctor` for a master with replicas: whether a payment could start, and whether a
//! running function would survive a failover.

use std::time::Duration;

#[cfg(feature = "cluster")]
use redis::{FromRedisValue, Pipeline};

#[cfg(any(feature = "cluster", feature = "sentinel"))]
use crate::backend::CheckState::Good;
use crate::backend::CheckState::Warning;
use crate::backend::ServerInfo;
use crate::backend::redis::RedisShared;
#[cfg(feature = "cluster")]
use crate::backend::redis::connect::SideConnection;
use crate::backend::redis::connect::{Connection, Source};

/// This covers one whole wait for the replicas, after which a slow one is left behind.
const CONFIRMATION_LIMIT: Duration = Duration::from_secs(3);
/// How long a failover may take after the failure has been detected.
#[cfg(any(feature = "cluster", feature = "sentinel"))]
const ELECTION: Duration = Duration::from_secs(5);

impl RedisShared {
    /// Adds a warning if a write isn't confirmed as a payment's mark would have to be.
    pub(super) async fn check_confirmation(&self, info: &mut ServerInfo, address: &str) {
        // Without a file or without `WAIT`, another check has already said that no payment starts.
        let has_topic = |topic| info.checks.iter().any(|check| check.topic == topic);
        if !has_topic("fsync") || has_topic("wait") {
            return;
        }
        if let Err(error) = self.confirm_writes_at(address, CONFIRMATION_LIMIT).await {
            let result = format!("calls with \"refuse\" can't start: {error}");
            info.add("payments", Warning, result);
        }
    }

    /// Adds the settings that decide how long a failover takes.
    #[cfg_attr(
        not(all(feature = "cluster", feature = "sentinel")),
        allow(
            unused_variables,
            clippy::allow_attributes,
            reason = "only some topologies have them"
        )
    )]
    pub(super) async fn check_failover(&self, info: &mut ServerInfo, connection: &Connection) {
        let Ok(master) = self.topology.master_at(connection.address()) else {
            return;
        };
        match &master.source {
            #[cfg(feature = "cluster")]
            Source::Server(_) if master.is_in_cluster() => {
                add_timeout(info, NODE_TIMEOUT, read_node_timeout(connection).await);
            }
            Source::Server(_) => {}
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) => {
                add_timeout(
                    info,
                    "down-after-milliseconds",
                    sentinels.replicas.down_after(),
                );
                // This is no warning, because it loses nothing.
                if sentinels.replicas.count_candidates() == 1 {
                    let advice = "only one replica can be promoted. Keep two, because with one, calls \
                                  with \"refuse\" pause while it is in trouble, and after a failover";
                    info.add("failover", Good, advice);
                }
            }
        }
    }
}

#[cfg(feature = "cluster")]
const NODE_TIMEOUT: &str = "cluster-node-timeout";

#[cfg(feature = "cluster")]
async fn read_node_timeout(connection: &Connection) -> Option<Duration> {
    let mut command = Pipeline::new();
    command.cmd("CONFIG").arg("GET").arg(NODE_TIMEOUT);
    let mut side = SideConnection::beside(connection);
    let replies = side.send(&command, Duration::ZERO).await.ok()??;
    let settings = std::collections::HashMap::<String, u64>::from_redis_value_ref(replies.first()?);
    Some(Duration::from_millis(*settings.ok()?.get(NODE_TIMEOUT)?))
}

/// A lease is renewed after a third of it, so the rest is all that an outage can count on.
#[cfg(any(feature = "cluster", feature = "sentinel"))]
fn add_timeout(info: &mut ServerInfo, setting: &str, timeout: Option<Duration>) {
    let lease = crate::options::Defaults::default().lease;
    // This is only a note, because many providers hide the setting, and it loses no result.
    let Some(timeout) = timeout else {
        let note = format!(
            "{setting} couldn't be read, so check yourself that the default lease of {lease:?} \
             outlasts a failover; we recommend 5000"
        );
        return super::server_info::add_note(info, "failover", note);
    };
    let found = format!("{setting} is {}", timeout.as_millis());
    if timeout.saturating_add(ELECTION) > lease * 2 / 3 {
        let result = format!(
            "{found}, so the failover after a crash can outlast the default lease of {lease:?}, \
             which cancels running functions; set it to 5000"
        );
        info.add("failover", Warning, result);
    } else {
        let result = format!("{found}, which the default lease of {lease:?} outlasts");
        info.add("failover", Good, result);
    }
}
