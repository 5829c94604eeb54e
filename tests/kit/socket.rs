//! Blocking sockets that aren't disturbed when other tests start and stop their servers.

use std::io::{self, ErrorKind, Read};
use std::net::{Shutdown, TcpStream};

/// Resumes a read that a signal has interrupted.
///
/// Linux never restarts a read from a socket that has a timeout, and a suite gets a `SIGCHLD`
/// whenever one of its servers exits. `read_exact` and `read_until` resume by themselves, so only
/// a plain `read` needs this.
#[derive(Debug)]
pub struct Resuming<R>(pub R);

impl<R: Read> Read for Resuming<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.0.read(buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                outcome => return outcome,
            }
        }
    }
}

/// Ends its connection when it is dropped.
///
/// If another thread is just starting a program, the new process has a copy of each socket for a
/// moment. That keeps a dropped `TcpStream` open, so its server would still count it as a client.
#[derive(Debug)]
pub(crate) struct Closing(pub(crate) TcpStream);

impl Drop for Closing {
    fn drop(&mut self) {
        // fails only if the connection has already ended
        self.0.shutdown(Shutdown::Both).ok();
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::timing;

    #[test]
    fn a_dropped_connection_ends_although_its_socket_has_a_copy() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Closing(TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        let (server, _) = listener.accept().unwrap();
        server.set_read_timeout(Some(timing::timeout())).unwrap();
        let _copy = client.0.try_clone().unwrap();
        drop(client);
        assert_eq!(Resuming(server).read(&mut [0]).unwrap(), 0);
    }
}
