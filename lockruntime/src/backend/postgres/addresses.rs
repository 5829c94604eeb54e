//! Finds an address of a host name that replies.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::os::clock;

/// How long an address is tried alone, as RFC 8305 recommends. The order counts, because `pg_hba.conf` may only know the first.
const HEAD_START: Duration = Duration::from_millis(250);

/// The first attempt that succeeds. An attempt begins when the one before has failed or has had its head start, and that one goes on.
pub(super) async fn first_of<T, F: Future<Output = io::Result<T>>>(
    addresses: impl IntoIterator<Item = SocketAddr>,
    attempt: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let mut addresses = addresses.into_iter().peekable();
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::ErrorKind::AddrNotAvailable.into();
    loop {
        attempts.extend(addresses.next().map(&attempt));
        let ended = match addresses.peek() {
            Some(_) => clock::within(HEAD_START, attempts.next()).await,
            None => Some(attempts.next().await),
        };
        match ended {
            Some(Some(Ok(found))) => return Ok(found),
            Some(Some(Err(error))) => failure = error,
            Some(None) => return Err(failure),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each address replies after its time in milliseconds, and fails unless it is good. Returns the place of the one that is used.
    async fn used(addresses: &[(u64, bool)]) -> Option<u16> {
        let all = (0..).zip(addresses);
        let all = all.map(|(port, _)| SocketAddr::from(([127, 0, 0, 1], port)));
        let attempt = |address: SocketAddr| async move {
            let (time, is_good) = addresses[usize::from(address.port())];
            clock::sleep(Duration::from_millis(time)).await;
            let refused = io::ErrorKind::ConnectionRefused.into();
            is_good.then_some(address.port()).ok_or(refused)
        };
        first_of(all, attempt).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_is_silent_does_not_hide_the_others() {
        let (silent, refuses) = ((120_000, true), (1, false));
        assert_eq!(used(&[silent, silent, (1, true)]).await, Some(2));
        assert_eq!(used(&[refuses, silent, (1, true)]).await, Some(2));
        assert_eq!(used(&[(900, true), refuses, silent]).await, Some(0));
        assert_eq!(used(&[(100, true), (1, true)]).await, Some(0));
        assert_eq!(used(&[refuses, refuses]).await, None);
        assert_eq!(used(&[]).await, None);
    }
}
