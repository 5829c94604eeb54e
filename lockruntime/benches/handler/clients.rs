//! HTTP clients that each send their next request as soon as they have a response.

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::Failure;
use crate::service::{RECEIPT, Variant};

pub(crate) const MOST_CLIENTS: i64 = 32;
/// More than a window can use, so that none finds the keys of an earlier one.
const IDS_PER_WINDOW: i64 = 100_000_000;

const ONE_CLIENT: Load = Load {
    clients: 1,
    is_hot: false,
    is_distant: false,
};

pub(crate) const LOADS: [Load; 5] = [
    ONE_CLIENT,
    Load {
        is_hot: true,
        ..ONE_CLIENT
    },
    Load {
        clients: MOST_CLIENTS,
        ..ONE_CLIENT
    },
    Load {
        clients: MOST_CLIENTS,
        is_hot: true,
        is_distant: false,
    },
    // The proxy delays a connection's requests one after another, so with more clients it would
    // also queue those that share a connection.
    Load {
        is_distant: true,
        ..ONE_CLIENT
    },
];

#[derive(Clone, Copy)]
pub(crate) struct Load {
    clients: i64,
    /// Whether all requests have the same key. Otherwise each has a new one.
    pub(crate) is_hot: bool,
    /// Whether a round trip from an instance to a server takes 1 ms.
    pub(crate) is_distant: bool,
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = if self.is_hot { "hot key" } else { "own keys" };
        write!(f, "{}, {keys}", self.clients)?;
        if self.is_distant {
            write!(f, ", round trip of 1 ms")?;
        }
        Ok(())
    }
}

/// What the clients saw of one variant in one round.
pub(crate) struct Window {
    pub(crate) per_second: f64,
    /// The milliseconds of each request, including those that ended after the window.
    pub(crate) times: Vec<f64>,
}

#[derive(Default)]
pub(crate) struct Clients {
    first_id: i64,
}

impl Clients {
    pub(crate) async fn send(
        &mut self,
        instances: [SocketAddr; 2],
        variant: Variant,
        load: Load,
        length: Duration,
    ) -> Result<Window, Failure> {
        self.first_id += IDS_PER_WINDOW;
        let mut sockets = Vec::new();
        for (_, address) in (0..load.clients).zip(instances.iter().cycle()) {
            sockets.push(TcpStream::connect(address).await?);
        }
        let end = Instant::now() + length;
        let first_id = self.first_id;
        let mut clients = JoinSet::new();
        for (client, socket) in (0..).zip(sockets) {
            let ids = (0..).map(move |request: i64| {
                if load.is_hot {
                    first_id
                } else {
                    first_id + request * MOST_CLIENTS + client
                }
            });
            clients.spawn(run_client(socket, variant, ids, end));
        }
        let mut times = Vec::new();
        let mut in_time = 0;
        for client_times in clients.join_all().await {
            let client_times = client_times?;
            // Each client's last request has ended after the window.
            in_time += u32::try_from(client_times.len() - 1)?;
            times.extend(client_times);
        }
        let per_second = f64::from(in_time) / length.as_secs_f64();
        Ok(Window { per_second, times })
    }
}

async fn run_client(
    mut socket: TcpStream,
    variant: Variant,
    ids: impl Iterator<Item = i64>,
    end: Instant,
) -> Result<Vec<f64>, Failure> {
    const OK: &[u8] = b"HTTP/1.1 200";

    let mut times = Vec::new();
    let mut response = Vec::with_capacity(1_024);
    for id in ids {
        let request = format!("POST /{variant:?}/{id} HTTP/1.1\r\nhost: bench\r\n\r\n");
        let sent = Instant::now();
        socket.write_all(request.as_bytes()).await?;
        response.clear();
        while !response.ends_with(RECEIPT.as_bytes()) {
            let is_closed = socket.read_buf(&mut response).await? == 0;
            if is_closed || response.get(..OK.len()).is_some_and(|start| start != OK) {
                let response = String::from_utf8_lossy(&response);
                return Err(format!("a request to {variant:?} failed: {response}").into());
            }
        }
        times.push(sent.elapsed().as_secs_f64() * 1e3);
        if Instant::now() >= end {
            break;
        }
    }
    Ok(times)
}
