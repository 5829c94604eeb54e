//! A proxy that makes a Redis as slow as a shared server with little time left for us.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::work::count;

/// Redis reads this much from one connection, and executes it before it turns to the next one.
const TURN: usize = 16 * 1_024;

/// The proxy. It stops when it is dropped.
pub(super) struct Throttle {
    pub(super) address: String,
    server: Arc<Server>,
    _listening: JoinSet<()>,
}

/// The server that all connections share.
struct Server {
    address: String,
    time_per_request: Duration,
    busy_until: Mutex<Instant>,
    requests: AtomicUsize,
    connections: AtomicUsize,
}

impl Throttle {
    pub(super) async fn start(server: String, requests_a_second: u32) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("loopback has a free port");
        let address = listener.local_addr().expect("it listens").to_string();
        let server = Arc::new(Server {
            address: server,
            time_per_request: Duration::from_secs(1) / requests_a_second,
            busy_until: Mutex::new(Instant::now()),
            requests: AtomicUsize::new(0),
            connections: AtomicUsize::new(0),
        });
        let mut listening = JoinSet::new();
        listening.spawn(accept(listener, Arc::clone(&server)));
        Self {
            address,
            server,
            _listening: listening,
        }
    }

    /// The requests so far. A command counts once for each lock that it names, and at least once,
    /// so that requests get no cheaper by sharing a script call.
    pub(super) fn requests(&self) -> usize {
        self.server.requests.load(Ordering::Relaxed)
    }

    pub(super) fn connections(&self) -> usize {
        self.server.connections.load(Ordering::Relaxed)
    }
}

async fn accept(listener: TcpListener, server: Arc<Server>) {
    let mut connections = JoinSet::new();
    loop {
        let (client, _) = listener.accept().await.expect("a free file descriptor");
        server.connections.fetch_add(1, Ordering::Relaxed);
        connections.spawn(carry(client, Arc::clone(&server)));
    }
}

async fn carry(mut client: TcpStream, server: Arc<Server>) -> std::io::Result<()> {
    let mut upstream = TcpStream::connect(&server.address).await?;
    client.set_nodelay(true)?;
    upstream.set_nodelay(true)?;
    let (from_client, mut to_client) = client.split();
    let (mut from_server, to_server) = upstream.split();
    tokio::select! {
        ended = server.forward(from_client, to_server) => ended,
        ended = tokio::io::copy(&mut from_server, &mut to_client) => ended.map(drop),
    }
}

impl Server {
    async fn forward(&self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> std::io::Result<()> {
        let mut turn = Vec::with_capacity(TURN);
        let mut unparsed = Vec::new();
        while from.read_buf(&mut turn).await? > 0 {
            unparsed.extend_from_slice(&turn);
            let mut rest = unparsed.as_slice();
            let mut requests = 0;
            while let Some(locks) = take_command(&mut rest) {
                requests += locks.max(1);
            }
            unparsed.drain(..unparsed.len() - rest.len());
            tokio::time::sleep_until(self.schedule(requests)).await;
            to.write_all(&turn).await?;
            turn.clear();
        }
        Ok(())
    }

    /// Puts requests behind those of all other connections, and returns when they are executed.
    fn schedule(&self, requests: usize) -> Instant {
        self.requests.fetch_add(requests, Ordering::Relaxed);
        let mut busy_until = self.busy_until.lock().expect("no thread panics here");
        let start = Instant::now().max(*busy_until);
        *busy_until = start + self.time_per_request.mul_f64(count(requests));
        *busy_until
    }
}

/// Removes the first command from `bytes` if it is complete, and returns how many locks it names.
fn take_command(bytes: &mut &[u8]) -> Option<usize> {
    let mut rest = *bytes;
    let mut locks = 0;
    for _ in 0..take_length(&mut rest)? {
        let length = take_length(&mut rest)?;
        let argument = rest.split_off(..length + "\r\n".len())?;
        locks += usize::from(argument.starts_with(b"lib_lock:"));
    }
    *bytes = rest;
    Some(locks)
}

/// Removes a line such as `*3` or `$16`, and returns its number.
fn take_length(bytes: &mut &[u8]) -> Option<usize> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    let line = str::from_utf8(bytes.split_off(..=end)?).ok()?;
    line.trim_start_matches(['*', '$']).trim_end().parse().ok()
}
