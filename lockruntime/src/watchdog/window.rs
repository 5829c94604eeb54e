//! How many requests may wait for their replies at the same time.
//!
//! With thousands of callers, renewals and releases would wait behind all of their requests at a busy server. So each late reply makes the
//! window one request smaller than what is under way, and the backlog waits in this process instead.
//! Replies in time make it larger again.
//!
//! `backlog.rs` decides which waiting request gets the next permit. A caller with a connection of
//! its own bypasses the window, but only while the window has room. Otherwise new calls would
//! overtake the waiting ones for as long as the server is busy.
//!
//! Large results also need room, in bytes. A full window of them would fill a slow network for seconds, and renewals would wait behind them.
//!
//! A request can be dropped at any point, because dropping a permit returns it to the window.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use super::permits::Permits;
use crate::backend::{BackendError, BackendErrorKind, BoxFuture};
use crate::os::clock::{self, Moment};
use crate::timing::{SLOW_ROUND_TRIP, transfer_time};

const SMALLEST: usize = 32;
/// The largest window on a fast network. It keeps the server busy. More requests would only delay the releases behind them, so that more
/// locks would be held, and more calls would have to queue, which costs the server three times as much as a free lock.
const LARGEST: usize = 128;
/// The same on a slow network, where most requests are on their way.
const LARGEST_IF_SLOW: usize = 500;
/// The window grows by one request after this many replies in time.
const GROWS_AFTER: usize = 8;
/// The number of windows for one kind of request.
const PARTS: usize = 16;
/// How many requests may bypass the window at the same time. They don't count in it, because a blocked runtime would keep their permits.
/// There can be more than in the window, because they go to the server in groups.
const DIRECT: usize = 512;
/// How many bytes of large results may be on their way at once. A larger one goes alone.
const ROOM: u32 = 512 * 1_024;

/// A window for each part of the storage, so that a part that doesn't reply can't hold up the others.
pub(super) struct Windows {
    parts: [Window; PARTS],
    /// The number of [`DirectPermit`]s.
    direct: AtomicUsize,
}

impl Windows {
    pub(super) fn new() -> Self {
        Self {
            parts: std::array::from_fn(|_| Window::new()),
            direct: AtomicUsize::new(0),
        }
    }

    pub(super) fn of(&self, part: usize) -> &Window {
        let [first, ..] = &self.parts;
        self.parts.get(part % PARTS).unwrap_or(first)
    }

    /// Adapts the windows to the network. They grow at once, and shrink with the next replies. One that
    /// late replies have shrunk grows slowly, because a backlog at the server looks like a slow network.
    pub(super) fn set_round_trip(&self, time: Duration) {
        let largest = if time < SLOW_ROUND_TRIP {
            LARGEST
        } else {
            LARGEST_IF_SLOW
        };
        for window in &self.parts {
            let before = window.largest.swap(largest, Ordering::Relaxed);
            let size = window.size.load(Ordering::Relaxed);
            if size < before {
                continue;
            }
            let more = largest.saturating_sub(size);
            window.size.fetch_add(more, Ordering::Relaxed);
            window.permits.add(more);
        }
    }

    /// Whether a caller may send its request itself. Only storages with a single part have connections for that.
    pub(super) fn try_bypass(&self) -> Option<DirectPermit<'_>> {
        let others = self.direct.fetch_add(1, Ordering::Relaxed);
        let permit = DirectPermit(&self.direct);
        (others < DIRECT && self.of(0).permits.has_free()).then_some(permit)
    }
}

/// A permit for one request that bypasses the window.
pub(super) struct DirectPermit<'a>(&'a AtomicUsize);

impl Drop for DirectPermit<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

pub(super) struct Window {
    permits: Permits,
    room: Semaphore,
    size: AtomicUsize,
    largest: AtomicUsize,
    /// Counts the replies in time while the window is smaller than `largest`.
    in_time: AtomicUsize,
    /// When the latest reply in time came, by the boot-time clock in nanoseconds.
    last_in_time: AtomicU64,
    /// The same for the latest request that was served, however late.
    last_served: AtomicU64,
    /// The number of requests that were served, minus those that failed.
    served: AtomicI64,
}

/// A permit for one request. Drop it when the reply is there, or no longer awaited.
pub(super) struct WindowPermit<'a> {
    window: &'a Window,
    /// From then on a reply is late.
    late: Moment,
}

impl Window {
    fn new() -> Self {
        Self {
            permits: Permits::new(LARGEST),
            room: Semaphore::new(ROOM as usize),
            size: AtomicUsize::new(LARGEST),
            largest: AtomicUsize::new(LARGEST),
            in_time: AtomicUsize::new(0),
            last_in_time: AtomicU64::new(0),
            last_served: AtomicU64::new(0),
            served: AtomicI64::new(0),
        }
    }

    /// Records whether a request was served or has failed.
    pub(super) fn count(&self, is_served: bool) {
        (self.served).fetch_add(if is_served { 1 } else { -1 }, Ordering::Relaxed);
        if is_served {
            let now = clock::now().as_nanos();
            self.last_served.store(now, Ordering::Relaxed);
        }
    }

    pub(super) fn last_served(&self) -> Moment {
        Moment::from_nanos(self.last_served.load(Ordering::Relaxed))
    }

    /// Returns a function that tells whether most requests were served since this call. One isn't enough, because a window of a cluster can
    /// span a silent master and a healthy one.
    pub(super) fn keeps_serving(&self) -> impl Fn() -> bool {
        let before = self.served.load(Ordering::Relaxed);
        move || self.served.load(Ordering::Relaxed) > before
    }

    /// A permit for a request that is sent now, or `None` if all are taken. After `limit` the reply is late.
    fn try_enter(&self, now: Moment, limit: Duration) -> Option<WindowPermit<'_>> {
        (self.permits.take(1) == 1).then(|| self.permit(now + limit))
    }

    /// Waits for a permit for this lock's `record`. Fails if no request got a reply for as long as the lease.
    pub(super) async fn enter(
        &self,
        record: &Arc<str>,
        limit: Duration,
        lease: Duration,
    ) -> Result<WindowPermit<'_>, BackendError> {
        if let Some(permit) = self.try_enter(clock::now(), limit) {
            return Ok(permit);
        }
        let mut permit = pin!(self.permits.acquire(record));
        loop {
            if clock::within(lease, &mut permit).await.is_some() {
                return Ok(self.permit(clock::now() + limit));
            }
            let last = Moment::from_nanos(self.last_in_time.load(Ordering::Relaxed));
            if clock::now().since(last.max(self.last_served())) >= lease {
                let message =
                    "the backend hasn't replied to earlier requests, so this one wasn't sent";
                return Err(BackendError::new(BackendErrorKind::Timeout, message));
            }
        }
    }

    /// Sends a request when there is a permit, see [`enter`](Self::enter). Returns when it was sent, or `due` if it wasn't, and the reply.
    /// Returns `None` if `call` has nothing to send any more.
    pub(super) async fn send<T>(
        &self,
        record: &Arc<str>,
        due: Moment,
        (limit, lease): (Duration, Duration),
        call: impl FnOnce() -> Option<BoxFuture<Result<T, BackendError>>>,
    ) -> Option<(Moment, Result<T, BackendError>)> {
        match self.enter(record, limit, lease).await {
            Ok(_permit) => {
                let sent = clock::now();
                let reply = call()?.await;
                self.count(reply.is_ok());
                Some((sent, reply))
            }
            Err(error) => Some((due, Err(error))),
        }
    }

    /// Waits for room for a large result of this `size`. Also returns how long its transfer may take, with the results before it.
    pub(super) async fn room_for(&self, size: usize) -> (Option<SemaphorePermit<'_>>, Duration) {
        let size = u32::try_from(size).unwrap_or(u32::MAX);
        // the semaphore is never closed
        let room = self.room.acquire_many(size.min(ROOM)).await.ok();
        (room, transfer_time(size.max(ROOM).into()))
    }

    fn permit(&self, late: Moment) -> WindowPermit<'_> {
        WindowPermit { window: self, late }
    }

    fn resize(&self, size: impl Fn(usize) -> Option<usize>) -> bool {
        let resized = (self.size).try_update(Ordering::Relaxed, Ordering::Relaxed, size);
        resized.is_ok()
    }
}

impl Drop for WindowPermit<'_> {
    fn drop(&mut self) {
        let (window, now) = (self.window, clock::now());
        let size = window.size.load(Ordering::Relaxed);
        let largest = window.largest.load(Ordering::Relaxed);
        if now < self.late {
            window.last_in_time.store(now.as_nanos(), Ordering::Relaxed);
        }
        if now >= self.late {
            // Unused permits would let the backlog at the server grow for many more replies.
            let unused = window.permits.take(size.saturating_sub(SMALLEST));
            window.size.fetch_sub(unused, Ordering::Relaxed);
        }
        if now >= self.late || size > largest {
            if !window.resize(|size| (size > SMALLEST).then(|| size - 1)) {
                window.permits.add(1);
            }
            return;
        }
        let grows = size < largest
            && window.in_time.fetch_add(1, Ordering::Relaxed) % GROWS_AFTER == 0
            && window.resize(|size| (size < largest).then(|| size + 1));
        window.permits.add(if grows { 2 } else { 1 });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(10);

    /// Takes all permits, and returns them late or in time. Returns how many there were.
    fn round(window: &Window, late: bool) -> usize {
        let now = clock::now();
        let limit = if late { Duration::ZERO } else { LIMIT };
        let permits: Vec<_> = std::iter::from_fn(|| window.try_enter(now, limit)).collect();
        permits.len()
    }

    #[test]
    fn it_shrinks_with_late_replies_and_grows_back() {
        let window = Window::new();
        assert_eq!(round(&window, false), LARGEST);
        assert_eq!(round(&window, true), LARGEST);
        assert_eq!(round(&window, true), SMALLEST);
        let mut sizes = (0..100).map(|_| round(&window, false));
        assert!(sizes.any(|size| size == LARGEST));
        assert_eq!(round(&window, false), LARGEST);
    }

    #[test]
    fn one_late_reply_takes_the_unused_permits() {
        let window = Window::new();
        drop(window.try_enter(clock::now(), Duration::ZERO));
        assert_eq!(round(&window, true), SMALLEST);
    }

    #[test]
    fn it_keeps_serving_only_if_most_requests_are_served() {
        let window = Window::new();
        for (replies, serves) in [
            (&[true, false, true][..], true),
            (&[false, false, true], false),
            (&[], false),
        ] {
            let keeps_serving = window.keeps_serving();
            replies.iter().for_each(|served| window.count(*served));
            assert_eq!(keeps_serving(), serves, "{replies:?}");
        }
    }

    #[test]
    fn a_part_without_permits_leaves_the_others_theirs() {
        let windows = Windows::new();
        let silent = windows.of(0);
        let now = clock::now();
        let _permits: Vec<_> = std::iter::from_fn(|| silent.try_enter(now, LIMIT)).collect();
        assert!(windows.of(0).try_enter(now, LIMIT).is_none());
        assert!(windows.of(1).try_enter(now, LIMIT).is_some());
    }

    #[test]
    fn it_is_larger_while_the_network_is_slow() {
        let windows = Windows::new();
        windows.set_round_trip(SLOW_ROUND_TRIP);
        windows.set_round_trip(Duration::ZERO);
        windows.set_round_trip(SLOW_ROUND_TRIP * 2);
        assert_eq!(round(windows.of(0), false), LARGEST_IF_SLOW);
        windows.set_round_trip(Duration::ZERO);
        round(windows.of(0), false);
        assert_eq!(round(windows.of(0), false), LARGEST);
    }

    #[test]
    fn nobody_bypasses_a_full_window() {
        let (windows, now) = (Windows::new(), clock::now());
        let direct: Vec<_> = std::iter::from_fn(|| windows.try_bypass()).collect();
        assert_eq!(direct.len(), DIRECT);
        drop(direct);
        let all: Vec<_> = std::iter::from_fn(|| windows.of(0).try_enter(now, LIMIT)).collect();
        assert!(windows.try_bypass().is_none());
        drop(all);
        assert!(windows.try_bypass().is_some());
    }

    /// With a silent server, callers get an error even if there is never a permit for their request.
    #[tokio::test(start_paused = true)]
    async fn nobody_waits_for_a_permit_for_longer_than_a_lease_without_replies() {
        let window = Window::new();
        let now = clock::now();
        let permits: Vec<_> = std::iter::from_fn(|| window.try_enter(now, LIMIT)).collect();
        let error = window.enter(&"a".into(), LIMIT, LIMIT).await.err().unwrap();
        assert_eq!(error.kind(), BackendErrorKind::Timeout);
        drop(permits);
        assert!(window.enter(&"a".into(), LIMIT, LIMIT).await.is_ok());
    }
}
