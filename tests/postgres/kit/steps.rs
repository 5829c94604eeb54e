//! Proxies in front of a call's servers, which count its requests together, and break one of them.

use std::io;
use std::sync::Mutex;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Break {
    /// The server doesn't get it, and the connection ends.
    RequestLost,
    /// The server replies, and the connection ends instead.
    ReplyLost,
    /// It waits for [`Steps::go_on`] before the server gets it.
    RequestHeld,
    /// Its reply waits for [`Steps::go_on`].
    ReplyHeld,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    /// The requests since the plan was made.
    requests: usize,
    /// The number of the request that breaks, from 1.
    plan: Option<(usize, Break)>,
    has_struck: bool,
    holds: bool,
}

/// The proxies. They run on the current runtime until this is dropped.
#[derive(Debug, Default)]
pub struct Steps {
    state: watch::Sender<State>,
    tasks: Mutex<JoinSet<io::Result<()>>>,
}

impl Steps {
    /// Starts a proxy on loopback in front of this port, and returns its own.
    ///
    /// # Panics
    /// If there is no free port.
    pub async fn before(&self, server: u16) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0")
            .await
            .expect("a port is free");
        let port = listener.local_addr().expect("it is bound").port();
        let state = self.state.clone();
        self.tasks
            .lock()
            .expect("nothing panics")
            .spawn(async move {
                let mut connections = JoinSet::new();
                loop {
                    let (client, _) = listener.accept().await?;
                    while connections.try_join_next().is_some() {}
                    connections.spawn(relay(client, server, state.clone()));
                }
            });
        port
    }

    /// Counts from zero, and breaks the request with this number.
    pub fn plan(&self, plan: Option<(usize, Break)>) {
        self.state.send_replace(State {
            plan,
            holds: true,
            ..State::default()
        });
    }

    /// How many requests were sent since the plan was made. What a client sends at once counts as one.
    #[must_use]
    pub fn requests(&self) -> usize {
        self.state.borrow().requests
    }

    /// Completes when the planned request has broken.
    pub async fn struck(&self) {
        drop(
            self.state
                .subscribe()
                .wait_for(|state| state.has_struck)
                .await,
        );
    }

    /// Ends the plan, and lets go of what is held. Returns whether the plan has reached its request.
    pub fn go_on(&self) -> bool {
        let State { requests, plan, .. } = self.state.send_replace(State::default());
        plan.is_some_and(|(number, _)| requests >= number)
    }
}

async fn relay(mut client: TcpStream, server: u16, state: watch::Sender<State>) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", server)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let [mut request, mut reply] = [(); 2].map(|()| Vec::with_capacity(64 * 1_024));
    loop {
        request.clear();
        reply.clear();
        let read = tokio::select! {
            read = client.read_buf(&mut request) => read?,
            read = server.read_buf(&mut reply) => read?,
        };
        if read == 0 {
            return Ok(());
        }
        let mut fault = None;
        if !request.is_empty() {
            state.send_modify(|state| {
                state.requests += 1;
                fault = (state.plan.filter(|(number, _)| *number == state.requests))
                    .map(|(_, fault)| fault);
            });
        }
        if let Some(fault) = fault {
            if matches!(fault, Break::ReplyLost | Break::ReplyHeld) {
                server.write_all(&request).await?;
                request.clear();
                server.read_buf(&mut reply).await?;
            }
            state.send_modify(|state| state.has_struck = state.holds);
            if matches!(fault, Break::RequestLost | Break::ReplyLost) {
                return Ok(());
            }
            drop(state.subscribe().wait_for(|state| !state.holds).await);
        }
        server.write_all(&request).await?;
        client.write_all(&reply).await?;
    }
}
