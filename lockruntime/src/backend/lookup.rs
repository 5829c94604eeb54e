//! Resolves the host name of a server.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use crate::blocking::run_on_thread;

/// Like tokio's `lookup_host`, but returns an error if no thread can be started.
pub(super) async fn lookup_host(
    host: &str,
    port: u16,
) -> io::Result<impl Iterator<Item = SocketAddr> + use<>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)].into_iter());
    }
    let address = (host.to_owned(), port);
    run_on_thread("look up the host", move || address.to_socket_addrs()).await?
}
