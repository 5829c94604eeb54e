//! A proxy that makes a round trip take about 1 ms. It sleeps in threads, because tokio's timers count in whole milliseconds.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

/// Each request waits for this time. Waking the threads takes the rest of the millisecond.
const DELAY: Duration = Duration::from_micros(800);

/// Starts a proxy on loopback in front of this port, and returns its own. It runs until the process ends.
pub(crate) fn before(server: u16) -> io::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || -> io::Result<()> {
        loop {
            let client = listener.accept()?.0;
            let server = TcpStream::connect(("127.0.0.1", server))?;
            relay(client.try_clone()?, server.try_clone()?, DELAY);
            relay(server, client, Duration::ZERO);
        }
    });
    Ok(port)
}

fn relay(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    thread::spawn(move || -> io::Result<()> {
        to.set_nodelay(true)?;
        let mut buffer = vec![0; 64 * 1_024];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            thread::sleep(delay);
            to.write_all(buffer.split_at(length).0)?;
        }
        to.shutdown(Shutdown::Write)
    });
}
