//! A port that stays reserved while its server is down.

use std::collections::BTreeSet;
use std::net::{TcpListener, UdpSocket};
use std::os::fd::AsFd;
use std::sync::{Mutex, PoisonError};

use rand::RngExt;
use rustix::net::{Shutdown, shutdown};

/// A free port of 127.0.0.1, reserved until drop, so that a server can restart on it.
///
/// The reservation is a UDP socket with the same number. Tests in other processes respect it,
/// whichever user runs them, and it leaves nothing behind if the process dies. The range is below
/// the ports that systems use for outgoing connections. A process gets each port only once: clients
/// of a finished test's server may still try to reach it, and the log names servers by address.
#[derive(Debug)]
pub struct Port {
    number: u16,
    _claim: UdpSocket,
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

    fn claim_in(range: std::ops::Range<u16>, suits: impl Fn(u16) -> bool) -> Self {
        static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
        for _ in 0..10_000 {
            let number = rand::rng().random_range(range.clone());
            let Ok(claim) = UdpSocket::bind(("127.0.0.1", number)) else {
                continue;
            };
            let free = || is_free(number) && suits(number);
            let first = || {
                let mut given = GIVEN.lock().unwrap_or_else(PoisonError::into_inner);
                given.insert(number)
            };
            if free() && first() {
                return Self {
                    number,
                    _claim: claim,
                };
            }
        }
        panic!("no free port in {range:?}")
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
    use super::*;

    #[test]
    fn claims_differ_even_after_their_end() {
        let ports: BTreeSet<_> = (0..500).map(|_| Port::claim().number()).collect();
        assert_eq!(ports.len(), 500);
    }
}
