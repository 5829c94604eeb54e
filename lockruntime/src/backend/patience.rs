//! How the built-in backends tell a slow server from a dead connection.
//!
//! 1. **A late reply causes no extra work.** An overloaded server still answers every request, so
//!    repeating one only makes its backlog longer. A request waits as long as its [`Patience`]
//!    allows, and keeps its place in the watchdog's window meanwhile.
//! 2. **Only a dead connection is replaced.** A silent connection is *doubted* after
//!    [`LONGEST_SILENCE`], or sooner if a request has something at [`Stake`]. The backend then opens
//!    one spare connection at a time, and only switches if the spare answers first. It only
//!    tries a second one beside it if the first hangs: see [`open_spare`].

#![allow(
    dead_code,
    clippy::allow_attributes,
    reason = "only optional backends use all of it"
)]

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use super::notifier::Notifier;
use crate::clock::{self, Moment};
use crate::token::OwnerToken;

/// After this time without any reply, a connection is doubted even if nothing is at stake.
pub(crate) const LONGEST_SILENCE: Duration = Duration::from_secs(5);
/// No connection is doubted sooner, because shorter pauses happen on a busy machine.
pub(crate) const SHORTEST_SILENCE: Duration = Duration::from_millis(200);
/// After this time without requests, a NAT gateway, load balancer or proxy may have dropped a
/// connection. So the next request doubts it soon.
pub(crate) const IDLE: Duration = Duration::from_secs(1);

/// An attempt to connect gets at least this long before another one starts.
const SHORTEST_ATTEMPT: Duration = Duration::from_secs(1);
/// How often a spare that is being opened is looked at.
pub(crate) const SPARE_INTERVAL: Duration = Duration::from_millis(20);

/// How long a request goes on after its timeout. By default it doesn't, which is what custom
/// backends get: they may wrap a built-in one, and rely on the request's public timeout.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Patience {
    /// Until when the reply is awaited.
    pub(crate) reply_by: Moment,
    /// Until when the server may execute an acquire request.
    pub(crate) valid_until: Option<Moment>,
}

impl Patience {
    /// For how long from now the server may execute an acquire request with this timeout.
    pub(crate) fn validity(&self, timeout: Duration) -> Duration {
        self.valid_until
            .map_or(timeout, |until| until.since(clock::now()))
    }
}

/// What is lost if a request waits on a dead connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stake {
    Nothing,
    /// Something that ends after this time, such as a place in a queue.
    Within(Duration),
    /// Whatever this ticket's call needs, which changes while the request waits.
    Call(OwnerToken),
    /// This ticket's lease.
    Lease(OwnerToken),
}

impl Stake {
    /// After how much silence to doubt the connection. Half of the time is left to replace it.
    pub(crate) fn doubt_after(self, notifier: &Notifier) -> Duration {
        let left = match self {
            Self::Nothing => Duration::MAX,
            Self::Within(left) => left,
            Self::Call(ticket) | Self::Lease(ticket) => notifier.time_left(ticket),
        };
        (left / 2).clamp(SHORTEST_SILENCE, LONGEST_SILENCE)
    }
}

/// Opens a spare connection with `connect`, which must have a timeout.
///
/// The network may have lost an attempt, or a name may lead to a new master by now. So a second one
/// starts after [`LONGEST_SILENCE`], or sooner if `lease_limit` returns what a lease allows. The first
/// continues, because connecting may just be slow, while each further one replaces the second.
pub(crate) async fn open_spare<T, E, F: Future<Output = Result<T, E>>>(
    connect: impl Fn() -> F,
    mut lease_limit: impl FnMut() -> Option<Duration>,
) -> Result<T, E> {
    let mut first = Box::pin(connect());
    let mut second: Option<Pin<Box<F>>> = None;
    let mut begun = clock::now();
    let mut limit = LONGEST_SILENCE;
    loop {
        let either = poll_fn(|context| {
            match second.as_mut().map(|second| second.as_mut().poll(context)) {
                Some(Poll::Ready(Ok(spare))) => return Poll::Ready(Ok(spare)),
                Some(Poll::Ready(Err(_))) => second = None,
                Some(Poll::Pending) | None => {}
            }
            first.as_mut().poll(context)
        });
        if let Some(outcome) = clock::within(SPARE_INTERVAL, either).await {
            return outcome;
        }
        limit = limit.min(lease_limit().unwrap_or(limit));
        if clock::now().since(begun) >= limit.max(SHORTEST_ATTEMPT) {
            second = Some(Box::pin(connect()));
            begun = clock::now();
            limit = LONGEST_SILENCE;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Returns the number of the attempt that has connected. Each takes its time from `times`.
    async fn connected(times: [Duration; 2]) -> usize {
        let attempts = Cell::new(0);
        let connect = || {
            let number = attempts.replace(attempts.get() + 1);
            async move {
                clock::sleep(times.get(number).copied().unwrap_or(Duration::MAX)).await;
                Ok::<_, ()>(number)
            }
        };
        open_spare(connect, || Some(Duration::ZERO)).await.unwrap()
    }

    #[tokio::test]
    async fn a_slow_attempt_continues_while_a_lease_asks_for_others() {
        assert_eq!(connected([SHORTEST_ATTEMPT * 2, Duration::MAX]).await, 0);
    }

    #[tokio::test]
    async fn a_lost_attempt_does_not_hold_up_the_next() {
        assert_eq!(connected([Duration::MAX, Duration::ZERO]).await, 1);
    }
}
