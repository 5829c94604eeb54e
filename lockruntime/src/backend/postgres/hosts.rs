//! Asks each host of the URL which server it leads to, over a short connection of its own.

use std::time::Duration;

use futures_util::Stream;
use futures_util::stream::FuturesUnordered;

use super::connect::Connector;
use super::grants::{ServerId, server_id};
use super::lineage::{Lineage, Relation};
use super::login::Server;
use crate::error::{BackendError, BackendErrorKind};
use crate::os::clock;

/// One statement, because a pooler can send each one to another server.
pub(super) const IDENTITY: &str = concat!(
    "SELECT ",
    server_id!(),
    " AS server, pg_is_in_recovery() AS is_replica,
      current_setting('transaction_read_only')::boolean AS read_only"
);

/// What a host has said about its server.
#[derive(Clone, Copy)]
pub(super) struct Identity {
    pub(super) server: ServerId,
    pub(super) is_standby: bool,
    pub(super) is_read_only: bool,
    pub(super) lineage: Option<Lineage>,
}

impl Identity {
    /// `None` unless both servers have told their lineage.
    pub(super) fn compare_with(&self, own: Option<Lineage>) -> Option<Relation> {
        Some(self.lineage?.compare_with(own?))
    }
}

/// A host that doesn't answer in time gives an error of the kind `Timeout`.
pub(super) type Reply = Result<Identity, BackendError>;

/// Asks all hosts at once, and yields each address with its reply as soon as that is known.
pub(super) fn ask_all(
    connector: &Connector,
    limit: Duration,
) -> impl Stream<Item = (String, Reply)> {
    let replies = FuturesUnordered::new();
    for host in &connector.servers {
        replies.push(async move { (host.address(), ask(connector, host, limit).await) });
    }
    replies
}

async fn ask(connector: &Connector, host: &Server, limit: Duration) -> Reply {
    let end = clock::now() + limit;
    let Some(connection) = clock::within(limit, connector.log_in_aside(host)).await else {
        let message = format!("no reply within {} ms", limit.as_millis());
        return Err(host.error(BackendErrorKind::Timeout, &message));
    };
    let mut connection = connection?;
    let time_left = || end.since(clock::now());
    let row = connection.row(IDENTITY, &[], time_left()).await?;
    // A primary that goes silent now has still shown that it is one.
    let lineage = connection.ask_lineage(time_left()).await;
    Ok(Identity {
        server: row.get("server")?,
        is_standby: row.get("is_replica")?,
        is_read_only: row.get("read_only")?,
        lineage: lineage.unwrap_or(None),
    })
}
