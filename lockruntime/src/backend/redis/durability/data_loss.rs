//! Shows operators that the [marker](super::marker) says `lost`, and records their decision.
//!
//! This asks the server, and not what the process remembers, so it also works in `lockctl`. A call
//! with `on_mark = "refuse"` asks here too, because it runs no check of durability.

use redis::Cmd;

use super::marker::{CLEARED, LOST, Marker};
use super::verdict::REFUSALS;
use crate::backend::redis::{
    CONNECT_LIMIT, RedisShared, SNAPSHOT_TIMEOUT, no_reply, reply, server_error,
};
use crate::backend::{BackendError, BackendErrorKind};
use crate::os::clock::millis_up;
use crate::stored::FOREVER;

impl RedisShared {
    /// Whether the marker says `lost`. This only reads, and needs no check of durability.
    async fn has_lost_data(&self) -> Result<bool, BackendError> {
        self.ask_marker(|marker| Cmd::get(&marker.key)).await
    }

    /// Fails if the marker says `lost`, or if it would after this process's next look.
    pub(crate) async fn check_data_loss(&self) -> Result<(), BackendError> {
        let is_lost = self.ask_marker(Marker::build_question).await?;
        match self.marker() {
            Some(marker) if is_lost => {
                let problem = format!(
                    "{}. Until then, calls with on_mark = \"refuse\" fail, because the marks are gone",
                    marker.describe_loss(self.topology.name())
                );
                Err(BackendError::new(BackendErrorKind::Unsupported, problem))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Describes how the marker stops calls that refuse, for `health` and `doctor`. Their other
    /// checks report a server that doesn't answer.
    pub(crate) async fn find_data_loss(&self) -> Option<String> {
        let outcome = self.has_lost_data().await;
        let marker = self.marker()?;
        match outcome {
            Ok(true) => {
                let loss = marker.describe_loss(self.topology.name());
                Some(format!("{loss}. {REFUSALS}"))
            }
            Err(error) if !error.kind().is_transient() => Some(marker.describe_refusal(&error)),
            Ok(false) | Err(_) => None,
        }
    }

    /// Writes `cleared`, and returns whether the marker said `lost`. It also writes over an id, or
    /// on an empty server, because a process that remembers another id may connect later.
    pub(crate) async fn clear_data_loss(&self) -> Result<bool, BackendError> {
        self.ask_marker(|marker| {
            let mut command = Cmd::set(&marker.key, CLEARED);
            command.arg("PX").arg(millis_up(FOREVER)).arg("GET");
            command
        })
        .await
    }

    /// Sends a command that replies with the marker's value, and returns whether that is `lost`.
    async fn ask_marker(&self, build: impl FnOnce(&Marker) -> Cmd) -> Result<bool, BackendError> {
        let Some(server) = self.topology.single() else {
            return Ok(false);
        };
        // The supervisor only knows its marker once it runs, which a connection proves.
        let connection = server.connection(CONNECT_LIMIT).await?;
        let Some(marker) = self.marker() else {
            return Ok(false);
        };
        let command = build(marker);
        let sent = connection.within(SNAPSHOT_TIMEOUT, connection.send(&command));
        let value = match sent.await {
            Some(Ok(value)) => value,
            Some(Err(error)) => return Err(server_error::failed(connection.address(), error)),
            None => {
                let waited = connection.min_wait.raise(SNAPSHOT_TIMEOUT);
                return Err(no_reply(&connection, waited));
            }
        };
        Ok(reply::text(&value) == Some(LOST))
    }

    fn marker(&self) -> Option<&Marker> {
        self.topology.single()?.durability.marker.get()
    }
}
