//! A network that replaces words in requests, to simulate a newer version.

use std::thread::JoinHandle;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::panics::Panics;
use super::resp::first_message;
use crate::server::Port;

/// Forwards everything between clients and one server, but replaces words in requests with others of the same length.
#[derive(Debug)]
pub struct Rewriter {
    port: Port,
    panics: Panics,
    stop: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Rewriter {
    /// Starts in front of `server` (`127.0.0.1:port`). Each pair has the old and the new word.
    ///
    /// # Panics
    /// If two words of a pair have different lengths.
    #[must_use]
    pub fn before(server: &str, words: &[(&str, &str)]) -> Self {
        let words: Vec<(Vec<u8>, Vec<u8>)> = words
            .iter()
            .map(|(from, to)| {
                assert_eq!(from.len(), to.len(), "{from} and {to} differ in length");
                (from.as_bytes().to_vec(), to.as_bytes().to_vec())
            })
            .collect();
        let port = Port::claim();
        let listener = std::net::TcpListener::bind(("127.0.0.1", port.number()))
            .expect("the port is claimed and free");
        listener
            .set_nonblocking(true)
            .expect("a listener can be set up");
        let (stop, stopped) = oneshot::channel();
        let server = server.to_owned();
        let panics = Panics::default();
        let caught = panics.clone();
        let thread = std::thread::Builder::new()
            .name("rewriter".to_owned())
            .spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()
                    .expect("a runtime can be made");
                runtime.block_on(async {
                    tokio::select! {
                        () = serve(listener, &server, &words, &caught) => {}
                        _ = stopped => {}
                    }
                });
            })
            .expect("a thread can be started");
        Self {
            port,
            panics,
            stop: Some((stop, thread)),
        }
    }

    /// `127.0.0.1:port`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port.number())
    }
}

impl Drop for Rewriter {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.stop.take() {
            let _ = stop.send(());
            if let Err(panic) = thread.join() {
                self.panics.keep(panic);
            }
        }
        self.panics.resume();
    }
}

async fn serve(
    listener: std::net::TcpListener,
    server: &str,
    words: &[(Vec<u8>, Vec<u8>)],
    panics: &Panics,
) {
    let listener = TcpListener::from_std(listener).expect("the runtime has I/O");
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        if let Ok(server) = TcpStream::connect(server).await {
            connections.spawn(panics.clone().catch(carry(client, server, words.to_vec())));
        }
    }
}

/// Ends when either side does.
async fn carry(client: TcpStream, server: TcpStream, words: Vec<(Vec<u8>, Vec<u8>)>) {
    for stream in [&client, &server] {
        stream.set_nodelay(true).expect("a socket can be set up");
    }
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = server.into_split();
    let requests = async {
        let mut bytes = Vec::new();
        while from_client.read_buf(&mut bytes).await.is_ok_and(|n| n > 0) {
            while let Ok(Some(length)) = first_message(&bytes) {
                let mut message: Vec<u8> = bytes.drain(..length).collect();
                replace(&mut message, &words);
                if to_server.write_all(&message).await.is_err() {
                    return;
                }
            }
        }
    };
    tokio::select! {
        () = requests => {}
        _ = tokio::io::copy(&mut from_server, &mut to_client) => {}
    }
}

pub(super) fn replace(message: &mut [u8], words: &[(Vec<u8>, Vec<u8>)]) {
    for (from, to) in words {
        let mut start = 0;
        while let Some(at) = message
            .get(start..)
            .and_then(|rest| rest.windows(from.len()).position(|part| part == from))
        {
            let end = start + at + from.len();
            if let Some(place) = message.get_mut(start + at..end) {
                place.copy_from_slice(to);
            }
            start = end;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::*;
    use crate::RedisServer;

    /// The search for an empty word panics.
    #[test]
    #[should_panic(expected = "window size")]
    fn a_panic_on_the_thread_of_a_rewriter_fails_its_test() {
        let server = RedisServer::start();
        let rewriter = Rewriter::before(&server.address(), &[("", "")]);
        let mut client = std::net::TcpStream::connect(rewriter.address()).unwrap();
        client.write_all(b"PING\r\n").unwrap();
        drop(client.read_exact(&mut [0]));
    }
}
