//! A second connection to the server of a [`Connection`], for commands that must stay away from the
//! locks: `WAIT` blocks its connection, and a proxy may close one at `CONFIG`.

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{Pipeline, RedisError, Value};

use super::connection::Connection;
use super::endpoint::{Endpoint, LONGEST_ATTEMPT};
use crate::backend::redis::server_error;
use crate::backend::{BackendError, BackendErrorKind};
use crate::os::clock;

/// How long the server may take for commands that don't block.
const REPLY_LIMIT: Duration = Duration::from_secs(2);

/// It connects at its first use. A send that fails or is dropped closes it, because a command may
/// still block it.
pub(crate) struct SideConnection {
    endpoint: Endpoint,
    round_trip: Duration,
    open: Option<MultiplexedConnection>,
}

enum Failed {
    /// The connection has ended, or its login has.
    Closed(RedisError),
    Other(BackendError),
}

impl SideConnection {
    pub(crate) fn to(endpoint: &Endpoint, round_trip: Duration) -> Self {
        Self {
            endpoint: endpoint.clone(),
            round_trip,
            open: None,
        }
    }

    /// `connection` must be one of a supervisor.
    pub(crate) fn beside(connection: &Connection) -> Self {
        let endpoint = connection.endpoint.as_ref();
        let endpoint = endpoint.expect("a supervisor's connection has its endpoint");
        Self::to(endpoint, connection.round_trip())
    }

    pub(crate) fn close(&mut self) {
        self.open = None;
    }

    /// Sends commands that may run twice, and that block for at most `blocks_for`. Returns one reply
    /// for each, or `None` if they close a connection that has just worked.
    pub(crate) async fn send(
        &mut self,
        commands: &Pipeline,
        blocks_for: Duration,
    ) -> Result<Option<Vec<Value>>, BackendError> {
        match self.try_send(commands, blocks_for).await {
            Ok(replies) => return Ok(Some(replies)),
            Err(Failed::Other(error)) => return Err(error),
            // The server may have closed an idle connection, or a token may have expired.
            Err(Failed::Closed(_)) => {}
        }
        // A proxy also closes connections while its server is down, which says nothing about these
        // commands.
        let mut probe = Pipeline::new();
        probe.cmd("TIME");
        match self.try_send(&probe, Duration::ZERO).await {
            Ok(replies) => {
                // A server at its `maxclients` replies once to whatever comes, and then closes.
                if let Some(error) = replies.first().and_then(server_error::in_reply)
                    && !server_error::is_withheld(&error)
                {
                    return Err(server_error::failed(&self.endpoint.address, error));
                }
            }
            Err(Failed::Other(error)) => return Err(error),
            Err(Failed::Closed(error)) => {
                return Err(server_error::failed(&self.endpoint.address, error));
            }
        }
        match self.try_send(commands, blocks_for).await {
            Ok(replies) => Ok(Some(replies)),
            Err(Failed::Other(error)) => Err(error),
            Err(Failed::Closed(_)) => Ok(None),
        }
    }

    async fn try_send(
        &mut self,
        commands: &Pipeline,
        blocks_for: Duration,
    ) -> Result<Vec<Value>, Failed> {
        let mut connection = match self.open.take() {
            Some(connection) => connection,
            // This future is large, and rare.
            None => Box::pin(self.connect()).await.map_err(Failed::Other)?,
        };
        let limit = self.endpoint.min_wait.raise(REPLY_LIMIT);
        let limit = limit + blocks_for + self.round_trip * 2;
        let sent = connection.send_packed_commands(commands, 0, commands.len());
        let Some(replies) = clock::within(limit, sent).await else {
            let message = format!(
                "Redis at {} didn't reply within {} ms",
                self.endpoint.address,
                limit.as_millis()
            );
            let error = BackendError::new(BackendErrorKind::Timeout, message);
            return Err(Failed::Other(error));
        };
        let replies = replies.map_err(Failed::Closed)?;
        if let Some(error) = replies.first().and_then(server_error::in_reply)
            && server_error::is_logged_out(&error)
        {
            return Err(Failed::Closed(error));
        }
        self.open = Some(connection);
        Ok(replies)
    }

    async fn connect(&self) -> Result<MultiplexedConnection, BackendError> {
        let connected = clock::within(LONGEST_ATTEMPT, self.endpoint.connect()).await;
        match connected.unwrap_or_else(|| Err(self.endpoint.no_reply())) {
            Ok((connection, _)) => Ok(connection),
            Err(failure) => Err(failure.into_error(&self.endpoint.address)),
        }
    }

    pub(crate) fn address(&self) -> &str {
        &self.endpoint.address
    }

    pub(crate) fn is_of_default_user(&self) -> bool {
        self.endpoint.is_of_default_user()
    }

    /// Whether the user has stated the settings of `fsync` for servers that hide them.
    pub(crate) fn is_fsync_stated(&self) -> bool {
        self.endpoint.is_fsync_stated
    }
}
