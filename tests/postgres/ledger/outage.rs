//! A relay in front of PostgreSQL that has outages like a provider's proxy: it refuses each login with the code XX000, "internal error".

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

const REFUSAL: &[u8] = b"SFATAL\0CXX000\0Mcould not connect to the compute node\0\0";
/// The length of a request for encryption, which comes before the login.
const ASKS_FOR_ENCRYPTION: u32 = 8;

/// It runs on the current runtime until it is dropped.
pub(crate) struct Relay {
    pub(crate) port: u16,
    is_down: watch::Sender<bool>,
    refused: Arc<AtomicUsize>,
    _task: JoinSet<()>,
}

impl Relay {
    pub(crate) async fn before(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("a port is free");
        let port = listener.local_addr().expect("it is bound").port();
        let (is_down, state) = watch::channel(false);
        let refused = Arc::new(AtomicUsize::new(0));
        let (mut task, count) = (JoinSet::new(), Arc::clone(&refused));
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                match *state.borrow() {
                    true => connections.spawn(refuse(client, Arc::clone(&count))),
                    false => connections.spawn(relay(client, server, state.clone())),
                };
            }
        });
        Self {
            port,
            is_down,
            refused,
            _task: task,
        }
    }

    /// An outage also closes the open connections.
    pub(crate) fn set_down(&self, is_down: bool) {
        self.is_down.send_replace(is_down);
    }

    /// How many logins it has refused.
    pub(crate) fn refused(&self) -> usize {
        self.refused.load(Ordering::Relaxed)
    }
}

async fn relay(
    mut client: TcpStream,
    server: u16,
    mut is_down: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", server)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::select! {
        copied = tokio::io::copy_bidirectional(&mut client, &mut server) => copied.map(drop),
        _ = is_down.wait_for(|is_down| *is_down) => Ok(()),
    }
}

async fn refuse(mut client: TcpStream, count: Arc<AtomicUsize>) -> io::Result<()> {
    loop {
        let length = client.read_u32().await?;
        let mut message = (&mut client).take(length.saturating_sub(4).into());
        tokio::io::copy(&mut message, &mut tokio::io::sink()).await?;
        if length != ASKS_FOR_ENCRYPTION {
            break;
        }
        client.write_all(b"N").await?;
    }
    count.fetch_add(1, Ordering::Relaxed);
    let length = u32::try_from(REFUSAL.len() + 4).map_err(io::Error::other)?;
    let reply = [b"E", &length.to_be_bytes()[..], REFUSAL].concat();
    client.write_all(&reply).await
}
