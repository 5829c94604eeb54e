//! A port that stays reserved while its server is down.

use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::os::fd::AsFd;
use std::sync::{Mutex, PoisonError};

use rand::RngExt;
use rustix::net::{Shutdown, shutdown};

/// Ports are reserved in blocks of this size, so that a suite needs few file descriptors for them.
const BLOCK: u16 = 20;

/// A free port of 127.0.0.1, reserved until this process exits, so that a server can restart on it.
///
/// No other test gets the port in that time, in this process or in another. A finished test's
/// manager may keep trying to store a result there, and the log names servers by address.
///
/// The reservation is a UDP socket on the first port of its block. Tests in other processes respect
/// it, whichever user runs them, and it leaves nothing behind if the process dies. The range is
/// below the ports that systems use for outgoing connections.
#[derive(Debug)]
pub struct Port {
    number: u16,
}

impl Port {
    /// Reserves a port.
    #[must_use]
    pub fn claim() -> Self {
        Self::claim_in(20_000..30_000, |_| true)
    }

    /// Reserves a port for a server of a cluster. The port 10,000 above is free too, and isn't used for outgoing connections, because
    /// servers of a cluster need it.
    #[must_use]
    pub fn claim_with_bus() -> Self {
        Self::claim_in(20_000..22_700, |number| is_free(number + 10_000))
    }

    fn claim_in(range: Range<u16>, suits: impl Fn(u16) -> bool) -> Self {
        /// Each block's reservation, and its unused ports.
        static BLOCKS: Mutex<Vec<(UdpSocket, Range<u16>)>> = Mutex::new(Vec::new());
        let mut blocks = BLOCKS.lock().unwrap_or_else(PoisonError::into_inner);
        for _ in 0..10_000 {
            let unused = blocks.iter_mut().map(|(_, unused)| unused);
            let mut unused = unused.filter(|it| range.contains(&it.start)).flatten();
            if let Some(number) = unused.find(|&number| is_free(number) && suits(number)) {
                return Self { number };
            }
            let first = rand::rng().random_range(range.clone()) / BLOCK * BLOCK;
            if let Ok(reservation) = UdpSocket::bind(("127.0.0.1", first)) {
                blocks.push((reservation, first..first + BLOCK));
            }
        }
        panic!("no free port in {range:?}")
    }

    /// A port that this process has claimed before.
    pub(super) fn claimed(number: u16) -> Self {
        Self { number }
    }

    /// Its number.
    #[must_use]
    pub fn number(&self) -> u16 {
        self.number
    }
}

fn is_free(port: u16) -> bool {
    let listener = TcpListener::bind(("127.0.0.1", port));
    listener.map(stop_listening).is_ok()
}

/// Closes a listener, so that its port can be used again at once.
///
/// If another thread is just starting a program, the new process has a copy of each socket for a moment. Dropping the listener isn't enough
/// then.
pub(crate) fn stop_listening(listener: impl AsFd) {
    // fails only if it doesn't listen any more
    shutdown(&listener, Shutdown::Both).ok();
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn claims_differ_even_after_their_end() {
        let ports: BTreeSet<_> = (0..500).map(|_| Port::claim().number()).collect();
        assert_eq!(ports.len(), 500);
    }

    #[test]
    fn another_process_cannot_reserve_the_port_of_a_finished_test() {
        for claim in [Port::claim, Port::claim_with_bus] {
            let first = claim().number() / BLOCK * BLOCK;
            let error = UdpSocket::bind(("127.0.0.1", first)).unwrap_err();
            assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse);
        }
    }
}
