//! How the built-in backends tell a slow server from a dead connection.
//!
//! 1. **A late reply causes no extra work.** An overloaded server still answers every request, so
//!    repeating one only makes its backlog longer. A request waits as long as its [`Patience`]
//!    allows, and keeps its place in the watchdog's window meanwhile.
//! 2. **Only a dead connection is replaced.** A connection is *silent* when it has had no reply for
//!    [`SILENCE_LIMIT`]. The backend then opens a spare connection with [`open_spare`], and only
//!    switches if the spare answers first. So a stall costs a connection, but no request.
//!    PostgreSQL asks the server about the statement instead: see `postgres/pool/silence.rs`.
//! 3. **A short silence is no outage.** Logs and metrics only report it after [`REPORT_AFTER`].

#![allow(
    dead_code,
    clippy::allow_attributes,
    reason = "only optional backends use all of it"
)]

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use crate::os::clock::{self, Moment};

/// A connection is silent after this time without any reply, unless the network is slow.
pub(crate) const SILENCE_LIMIT: Duration = Duration::from_millis(500);
/// The limit for a connection that is likely to be dead. Shorter pauses happen on a busy machine.
pub(crate) const SHORT_SILENCE_LIMIT: Duration = Duration::from_millis(200);
/// After this time without requests, a NAT gateway, load balancer or proxy may have dropped a
/// connection. So the next request has the short limit.
pub(crate) const IDLE: Duration = Duration::from_secs(1);
/// A backend or a release that has no reply for this long is reported.
pub(crate) const REPORT_AFTER: Duration = Duration::from_secs(5);

/// How long an attempt to open a spare gets before another one starts, on a fast network.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(1);
/// How many round trips it takes to connect with TLS and a password.
const ROUND_TRIPS_TO_CONNECT: u32 = 5;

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

/// A lower bound for a backend's timeouts. It is zero except in `lockctl`, which has to wait longer
/// instead of retrying, because a repeated `release` or `forget` would report that it found nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MinWait(pub(crate) Duration);

impl MinWait {
    /// Raises a timeout after which a request fails.
    pub(crate) fn raise(self, timeout: Duration) -> Duration {
        timeout.max(self.0)
    }

    /// Raises a timeout after which the backend tries another way, and leaves time for that.
    pub(crate) fn raise_halfway(self, timeout: Duration) -> Duration {
        timeout.max(self.0 / 2)
    }
}

/// Opens a spare connection with `connect`. The outcome is that of the first attempt, unless a
/// later one succeeds sooner.
///
/// The network may have lost an attempt, or a name may lead to a new master by now. So another one
/// starts each second. The first continues, because connecting may just be slow, while each further
/// one replaces the second.
pub(crate) async fn open_spare<T, E, F: Future<Output = Result<T, E>>>(
    connect: impl Fn() -> F,
    round_trip: Duration,
) -> Result<T, E> {
    let interval = ATTEMPT_INTERVAL.max(round_trip * ROUND_TRIPS_TO_CONNECT);
    let mut first = Box::pin(connect());
    let mut second: Option<Pin<Box<F>>> = None;
    loop {
        let either = poll_fn(|context| {
            match second.as_mut().map(|second| second.as_mut().poll(context)) {
                Some(Poll::Ready(Ok(spare))) => return Poll::Ready(Ok(spare)),
                Some(Poll::Ready(Err(_))) => second = None,
                Some(Poll::Pending) | None => {}
            }
            first.as_mut().poll(context)
        });
        if let Some(outcome) = clock::within(interval, either).await {
            return outcome;
        }
        second = Some(Box::pin(connect()));
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::pending;
    use std::rc::Rc;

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
        open_spare(connect, Duration::ZERO).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_attempt_continues_beside_later_ones() {
        assert_eq!(connected([ATTEMPT_INTERVAL * 2, Duration::MAX]).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn an_attempt_starts_each_second_and_at_most_two_are_open() {
        for (round_trip, attempts) in [(0, 11), (1, 3)] {
            let started = Cell::new(0);
            let open = Rc::new(());
            let connect = || async {
                started.set(started.get() + 1);
                let _open = Rc::clone(&open);
                assert!(Rc::strong_count(&open) - 1 <= 2);
                pending::<Result<(), ()>>().await
            };
            let spare = open_spare(connect, Duration::from_secs(round_trip));
            clock::within(Duration::from_millis(10_500), spare).await;
            assert_eq!(started.get(), attempts, "{round_trip}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_attempt_does_not_hold_up_the_next() {
        assert_eq!(connected([Duration::MAX, Duration::ZERO]).await, 1);
    }
}
