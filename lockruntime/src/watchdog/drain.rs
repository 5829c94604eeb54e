//! The stage before a shutdown: the signal has arrived, but calls still get their locks.
//! `manager/serve.rs` has the whole order.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use tokio::sync::{Notify, watch};

/// What `serve` shares with the calls and the middleware of its manager.
#[derive(Default)]
pub(crate) struct Drain {
    /// How many calls of `serve` run, or have reached their shutdown.
    servers: AtomicUsize,
    stops_server_last: AtomicBool,
    has_started: AtomicBool,
    started: Notify,
    /// Each [`InFlight`] is a receiver of this channel.
    in_flight: watch::Sender<()>,
}

/// A request or a server that the drain waits for, until this is dropped.
pub(crate) type InFlight = watch::Receiver<()>;

impl Drain {
    pub(crate) fn add_server(&self) {
        self.servers.fetch_add(1, SeqCst);
    }

    pub(crate) fn remove_server(&self) {
        self.servers.fetch_sub(1, SeqCst);
    }

    pub(crate) fn has_server(&self) -> bool {
        self.servers.load(SeqCst) > 0
    }

    /// Notes that stopping the server would drop the handlers whose clients have disconnected.
    pub(crate) fn stop_server_last(&self) {
        self.stops_server_last.store(true, SeqCst);
    }

    pub(crate) fn stops_server_last(&self) -> bool {
        self.stops_server_last.load(SeqCst)
    }

    /// Returns `None` once the drain has started, so that steady traffic can't prolong it.
    pub(crate) fn track(&self) -> Option<InFlight> {
        // Subscribing first means that a drain that starts in between still waits.
        let in_flight = self.in_flight.subscribe();
        (!self.has_started()).then_some(in_flight)
    }

    pub(crate) fn start(&self) {
        self.has_started.store(true, SeqCst);
        self.started.notify_waiters();
    }

    pub(crate) fn has_started(&self) -> bool {
        self.has_started.load(SeqCst)
    }

    pub(crate) async fn wait_for_start(&self) {
        let started = self.started.notified();
        if !self.has_started() {
            started.await;
        }
    }

    pub(crate) async fn wait_until_empty(&self) {
        self.in_flight.closed().await;
    }
}
