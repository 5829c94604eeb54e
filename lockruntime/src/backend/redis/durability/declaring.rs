//! Sends the requests about a server's [declaration](super::declaration), for calls and for tools.

use std::time::Duration;

use redis::{Cmd, Value};

use super::declaration::Declaration;
use crate::backend::BackendError;
use crate::backend::declaration::{DeclarationRequest, DeclarationState};
use crate::backend::redis::connect::Connection;
use crate::backend::redis::{CONNECT_LIMIT, RedisShared, no_reply, server_error};
use crate::os::clock;

/// As long as a payment waits for the lookup of its mark, which travels with this read.
const REPLY_LIMIT: Duration = Duration::from_secs(2);

impl RedisShared {
    /// Fails unless the server is declared. This always asks, and needs no check of durability.
    pub(crate) async fn require_declaration(&self) -> Result<(), BackendError> {
        let Some(server) = self.topology.single() else {
            return Ok(());
        };
        // The supervisor only knows its declaration once it runs, which a connection proves.
        let connection = server.connection(CONNECT_LIMIT).await?;
        server.durability.require_declaration(&connection).await
    }

    /// Says why calls that refuse would fail, if this process has made one. The other checks of
    /// `health` report a server that doesn't answer.
    pub(crate) async fn find_missing_declaration(&self) -> Option<String> {
        if !self
            .topology
            .single()?
            .durability
            .declaration
            .get()?
            .is_needed()
        {
            return None;
        }
        let error = self.require_declaration().await.err()?;
        (!error.kind().is_transient()).then(|| error.to_string())
    }

    /// Returns `None` on a cluster and on a quorum's master, which have no declaration.
    pub(crate) async fn request_declaration(
        &self,
        request: DeclarationRequest,
    ) -> Result<Option<DeclarationState>, BackendError> {
        let Some(server) = self.topology.single() else {
            return Ok(None);
        };
        let connection = server.connection(CONNECT_LIMIT).await?;
        let Some(declaration) = server.durability.declaration.get() else {
            return Ok(None);
        };
        // This read fails on foreign data, so no change overwrites that.
        let state = read(declaration, &connection).await?;
        let change = match request {
            DeclarationRequest::Read => return Ok(Some(state)),
            DeclarationRequest::Declare => declaration.build_write(),
            // An undeclared server may have the value `lost`, which also stops processes of 0.5.0.
            DeclarationRequest::Retire if !state.is_declared() => return Ok(Some(state)),
            DeclarationRequest::Retire => declaration.build_delete(),
        };
        send(&connection, &change).await?;
        Ok(Some(state))
    }
}

impl super::Monitor {
    /// Fails unless the server of this connection is declared, or needs no declaration.
    pub(super) async fn require_declaration(
        &self,
        connection: &Connection,
    ) -> Result<(), BackendError> {
        match self.declaration.get() {
            Some(declaration) => declaration.require(read(declaration, connection).await),
            None => Ok(()),
        }
    }
}

async fn read(
    declaration: &Declaration,
    connection: &Connection,
) -> Result<DeclarationState, BackendError> {
    let asked_at = clock::now();
    let reply = send(connection, &declaration.build_read()).await;
    declaration.record(connection, asked_at, reply)
}

async fn send(connection: &Connection, command: &Cmd) -> Result<Value, BackendError> {
    let reply = connection.within(REPLY_LIMIT, connection.send(command));
    match reply.await {
        Some(reply) => reply.map_err(|error| server_error::failed(connection.address(), error)),
        None => {
            let waited = connection.min_wait.raise(REPLY_LIMIT);
            Err(no_reply(connection, waited))
        }
    }
}
