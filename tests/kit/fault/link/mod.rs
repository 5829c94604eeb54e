//! A network with one fault that ends by itself.

mod connection;
mod fault;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};
use tokio::task::{JoinHandle, JoinSet};

use super::panics::Panics;
use crate::server::Port;
pub use fault::Fault;
use fault::Outage;

/// The network between one process and its server.
///
/// A [`Proxy`](super::Proxy) has switches that apply to all its connections alike. A link gives
/// each connection its own fate, models TCP's retransmissions, and still delivers what a client
/// sent before it disconnected. It runs on the caller's runtime and parses nothing, so hundreds can
/// run at once. Dropping it closes its connections.
#[derive(Debug)]
pub struct Link {
    port: Port,
    state: Arc<State>,
    task: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct State {
    outage: OnceLock<Outage>,
    kills_next_sender: AtomicBool,
    reset: Notify,
    has_exited: watch::Sender<bool>,
    opened: AtomicUsize,
    panics: Panics,
}

impl Link {
    /// A link to this port of 127.0.0.1.
    pub async fn to(server: u16) -> Self {
        let port = Port::claim();
        let listener = TcpListener::bind(("127.0.0.1", port.number())).await;
        let listener = listener.expect("the port is ours");
        let state = Arc::<State>::default();
        let work = serve(listener, server, Arc::clone(&state));
        let task = tokio::spawn(state.panics.clone().catch(work));
        Self { port, state, task }
    }

    /// Its port on 127.0.0.1.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// Starts the fault.
    ///
    /// # Panics
    /// If the link has had one already.
    pub fn start(&self, fault: Fault) {
        let start = Instant::now();
        let first = self.state.outage.set(Outage { fault, start });
        first.expect("a link has only one fault");
        if fault == Fault::Reset {
            self.state.reset.notify_waiters();
        } else if matches!(fault, Fault::OneDead | Fault::Full(_)) {
            self.state.kills_next_sender.store(true, Relaxed);
        }
    }

    /// Acts as if the client's process had exited: it sends nothing more, but what it has sent
    /// still arrives.
    pub fn exit(&self) {
        self.state.has_exited.send_replace(true);
    }

    /// How many connections the client has opened.
    #[must_use]
    pub fn opened_connections(&self) -> usize {
        self.state.opened.load(Relaxed)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
        self.state.panics.resume();
    }
}

impl State {
    async fn wait_for_exit(&self) {
        let mut has_exited = self.has_exited.subscribe();
        drop(has_exited.wait_for(|has_exited| *has_exited).await);
    }
}

async fn serve(listener: TcpListener, server: u16, state: Arc<State>) {
    let mut connections = JoinSet::new();
    loop {
        let client = tokio::select! {
            biased;
            () = state.wait_for_exit() => break,
            accepted = listener.accept() => accepted.expect("there are enough file descriptors").0,
        };
        state.opened.fetch_add(1, Relaxed);
        let state = Arc::clone(&state);
        connections.spawn(state.panics.clone().catch(async move {
            tokio::select! {
                () = state.reset.notified() => {}
                () = connection::carry(client, server, &state) => {}
            }
        }));
    }
    drop(listener);
    connections.join_all().await;
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;
    use crate::RedisServer;

    /// A negative length makes the connection's task panic.
    #[tokio::test]
    #[should_panic(expected = "Duration")]
    async fn a_panic_in_a_task_of_a_link_fails_its_test() {
        let server = RedisServer::start();
        let link = Link::to(server.port()).await;
        link.start(Fault::Full(-1.0));
        let address = ("127.0.0.1", link.port());
        let mut client = TcpStream::connect(address).await.unwrap();
        drop(client.write_all(b"PING\r\n").await);
        drop(client.read_u8().await);
    }
}
