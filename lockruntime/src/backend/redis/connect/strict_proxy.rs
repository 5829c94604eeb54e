//! Finds out whether a proxy closes the connection at a command that it doesn't know, as twemproxy does.
//!
//! Locks need only scripts. But `INFO` would close the connection that they use, so it is tried on another connection first.

use std::time::Duration;

use tokio::sync::OnceCell;

use super::endpoint::Endpoint;
use crate::os::clock;

/// How long the trial may take, with the time to connect.
const LIMIT: Duration = Duration::from_secs(5);

/// What is known about the proxy before one connection's server.
pub(crate) struct StrictProxy {
    /// `None` if there is no reason to expect such a proxy.
    suspected: Option<Box<Endpoint>>,
    found: OnceCell<bool>,
}

impl StrictProxy {
    pub(super) fn new(suspected: Option<&Endpoint>) -> Self {
        Self {
            found: OnceCell::new_with(suspected.is_none().then_some(false)),
            suspected: suspected.cloned().map(Box::new),
        }
    }

    /// Whether there is such a proxy, if that is known. Needs no timer.
    pub(crate) fn known(&self) -> Option<bool> {
        self.found.get().copied()
    }

    /// Whether there is such a proxy. `None` if the trial got no connection or no reply.
    pub(super) async fn find(&self) -> Option<bool> {
        let Some(endpoint) = &self.suspected else {
            return Some(false);
        };
        let found = clock::within(LIMIT, self.found.get_or_try_init(|| try_info(endpoint))).await;
        found?.ok().copied()
    }

    /// Like [`find`](Self::find), but repeats a trial that has found a proxy, because one broken
    /// connection looks the same.
    pub(super) async fn confirm(&self) -> Option<bool> {
        if !self.find().await? {
            return Some(false);
        }
        let trial = try_info(self.suspected.as_ref()?);
        clock::within(LIMIT, trial).await?.ok()
    }
}

/// Whether `INFO` closes a new connection. Fails if there is none.
async fn try_info(endpoint: &Endpoint) -> Result<bool, ()> {
    let (mut connection, _) = endpoint.connect().await.map_err(drop)?;
    let mut info = redis::cmd("INFO");
    // an error of the server is a reply too
    let reply = connection.send_packed_command(info.arg("server")).await;
    Ok(reply.is_err())
}
