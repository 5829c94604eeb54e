//! Runs name lookups and file reads on short-lived threads.
//!
//! tokio's `spawn_blocking` panics at the limit on threads, which would end the watchdog, or the
//! whole process with `panic = "abort"`.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::thread;

use tokio::sync::{Semaphore, oneshot};

/// Runs blocking work on a new thread. `purpose` is for the error if that can't be started.
pub(crate) async fn run_on_thread<T: Send + 'static>(
    purpose: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    /// Work that hangs outlives its connection attempt, so the retries would pile up threads.
    static THREADS: Semaphore = Semaphore::const_new(512);

    let explain =
        |cause: String| io::Error::other(format!("can't start a thread to {purpose}: {cause}"));
    let permit = THREADS
        .try_acquire()
        .map_err(|_full| explain("too many name lookups or file reads hang".to_owned()))?;
    let (sender, output) = oneshot::channel();
    thread::Builder::new()
        .name("lockruntime-io".to_owned())
        .spawn(move || {
            drop(sender.send(work()));
            drop(permit);
        })
        .map_err(|error| explain(format!("{error}; check the limit on processes and threads")))?;
    output.await.map_err(io::Error::other)
}

/// Like tokio's `lookup_host`, but returns an error if no thread can be started.
pub(crate) async fn lookup_host(
    host: &str,
    port: u16,
) -> io::Result<impl Iterator<Item = SocketAddr> + use<>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)].into_iter());
    }
    let address = (host.to_owned(), port);
    run_on_thread("look up the host", move || address.to_socket_addrs()).await?
}
