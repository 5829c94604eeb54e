//! The rules of the proxy.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::Request;

/// How a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Close {
    /// Normally: the other side reads the end of the stream.
    Fin,
    /// With a reset: the other side reads an error.
    Reset,
}

/// What happens to bytes of one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// They are forwarded.
    Pass,
    /// They wait until the direction passes again.
    Hold,
    /// They are lost. The connection is reset when the direction passes again.
    Swallow,
}

/// The present rules; connections follow every change at once.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    /// Counts the changes.
    pub(crate) version: u64,
    pub(crate) listening: bool,
    pub(crate) to_server: Flow,
    pub(crate) to_client: Flow,
    pub(crate) delay: Duration,
    pub(crate) drop_messages: bool,
    /// New connections lead to this address instead of the server.
    pub(crate) instead: Option<Arc<str>>,
    /// Replacements in addresses that the server sends: old and new text.
    pub(crate) words: Arc<Vec<(Vec<u8>, Vec<u8>)>>,
    /// Replacements in all that the server sends.
    pub(crate) reply_words: Arc<Vec<(Vec<u8>, Vec<u8>)>>,
    /// Counts the cuts; a connection that was made before the last one ends.
    pub(crate) cuts: u64,
    pub(crate) close: Close,
    /// Counts how often all connections were dropped silently. Older connections no longer carry anything.
    pub(crate) forgotten: u64,
    /// The reply to a client that sends over such a connection. `None` means no reply.
    pub(crate) reminder: Option<Close>,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            version: 0,
            listening: true,
            to_server: Flow::Pass,
            to_client: Flow::Pass,
            delay: Duration::ZERO,
            drop_messages: false,
            instead: None,
            words: Arc::default(),
            reply_words: Arc::default(),
            cuts: 0,
            close: Close::Fin,
            forgotten: 0,
            reminder: None,
        }
    }
}

/// What a trap does to its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TrapTarget {
    Request,
    Reply,
    /// The server gets an unknown command instead.
    Name,
}

/// Waits for one request.
pub(crate) struct Armed {
    pub(crate) matches: Box<dyn FnMut(&Request) -> bool + Send>,
    pub(crate) takes: TrapTarget,
    pub(crate) then: Option<Close>,
    /// Whether the trap stays active after its first request.
    pub(crate) stays: bool,
    /// A connection that waits for the reply to the trap's request has a clone.
    pub(crate) sprung: watch::Sender<bool>,
}

impl Armed {
    /// Whether it can catch a request. If a connection ends before the reply, the trap is set again.
    pub(crate) fn is_set(&self) -> bool {
        self.stays || !*self.sprung.borrow() && self.sprung.sender_count() == 1
    }
}

/// A trap for one request, see [`Proxy::swallow_reply`](super::Proxy::swallow_reply).
#[derive(Debug)]
pub struct Trap(pub(crate) watch::Receiver<bool>);

impl Trap {
    /// Waits until the trap has caught its request.
    pub async fn sprung(&mut self) {
        self.0
            .wait_for(|sprung| *sprung)
            .await
            .expect("the proxy outlives its traps");
    }

    /// Whether the trap has caught its request.
    #[must_use]
    pub fn is_sprung(&self) -> bool {
        *self.0.borrow()
    }
}
