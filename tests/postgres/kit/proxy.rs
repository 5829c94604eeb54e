//! A proxy in front of PostgreSQL that breaks connections around `COMMIT`.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The simple query `COMMIT`, as a client sends it.
const COMMIT: &[u8] = b"Q\0\0\0\x0bCOMMIT\0";
/// The end of a reply after which there is no transaction.
const IDLE: &[u8] = b"Z\0\0\0\x05I";

/// What happens to a `COMMIT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The server doesn't get it. Both sides see that the connection has ended.
    RequestLost,
    /// The server commits. Instead of the reply, the client sees that the connection has ended.
    ReplyLost,
    /// The server doesn't get it, and keeps its transaction open. The client sees that the connection has ended.
    HalfOpen,
    /// The server commits, and the client never hears anything again.
    Silence,
    /// The server commits, and the client gets the reply.
    None,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    /// How many times a fault has struck.
    struck: usize,
    /// The client doesn't learn the outcome yet.
    holds: bool,
}

type Choice = dyn Fn() -> Option<Fault> + Send + Sync;

/// The proxy. It runs on the current runtime until it is dropped.
#[derive(Debug)]
pub struct CommitProxy {
    port: u16,
    state: watch::Sender<State>,
    _task: JoinSet<()>,
}

impl CommitProxy {
    /// Listens on loopback. `choose` is called for each `COMMIT`.
    ///
    /// # Panics
    /// If there is no free port.
    pub async fn before(
        server: u16,
        choose: impl Fn() -> Option<Fault> + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("a port is free");
        let port = listener.local_addr().expect("it is bound").port();
        let state = watch::Sender::new(State::default());
        let (shared, choose) = (state.clone(), Arc::new(choose) as Arc<Choice>);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(relay(client, server, Arc::clone(&choose), shared.clone()));
            }
        });
        Self {
            port,
            state,
            _task: task,
        }
    }

    /// Its port on 127.0.0.1.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// While this is on, a client whose `COMMIT` met a fault gets neither the reply nor the end of its connection.
    pub fn hold(&self, holds: bool) {
        self.state.send_modify(|state| state.holds = holds);
    }

    /// How many times a fault has struck.
    #[must_use]
    pub fn faults(&self) -> usize {
        self.state.borrow().struck
    }

    /// Completes when a fault has struck. If the server got the `COMMIT`, it has replied by then.
    pub async fn struck(&self) {
        let mut state = self.state.subscribe();
        drop(state.wait_for(|state| state.struck > 0).await);
    }
}

async fn relay(
    mut client: TcpStream,
    server: u16,
    choose: Arc<Choice>,
    state: watch::Sender<State>,
) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", server)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    // PgBouncer refuses a first message that arrives in parts
    let [mut request, mut reply] = [(); 2].map(|()| Vec::with_capacity(16 * 1_024));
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
        // diesel-async closes a statement right before its `COMMIT`
        let Some(fault) = request.ends_with(COMMIT).then(|| choose()).flatten() else {
            server.write_all(&request).await?;
            client.write_all(&reply).await?;
            continue;
        };
        if matches!(fault, Fault::ReplyLost | Fault::Silence | Fault::None) {
            server.write_all(&request).await?;
            while !reply.ends_with(IDLE) && server.read_buf(&mut reply).await? > 0 {}
        } else if fault == Fault::RequestLost {
            server.shutdown().await?;
        }
        state.send_modify(|state| state.struck += 1);
        drop(state.subscribe().wait_for(|state| !state.holds).await);
        let nowhere = &mut tokio::io::sink();
        match fault {
            Fault::None => client.write_all(&reply).await?,
            Fault::RequestLost | Fault::ReplyLost => return Ok(()),
            Fault::Silence => return tokio::io::copy(&mut client, nowhere).await.map(drop),
            Fault::HalfOpen => {
                drop(client);
                return tokio::io::copy(&mut server, nowhere).await.map(drop);
            }
        }
    }
}
