//! How many requests may wait for their replies at the same time.
//!
//! With thousands of callers, a busy server would reply to all of their requests too late, and each request would be sent again. So each late
//! reply makes the window smaller by one request, until the server keeps up. Replies in time make it larger again.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::backend::{BackendError, BackendErrorKind, BoxFuture};
use crate::clock::{self, Moment};

const SMALLEST: usize = 32;
const LARGEST: usize = 500;
/// The window grows by one request after this many replies in time.
const GROWS_AFTER: usize = 8;
/// The number of windows for one kind of request.
const PARTS: usize = 16;

/// A window for each part of the storage, so that a part that doesn't reply can't hold up the others.
pub(super) struct Windows([Arc<Window>; PARTS]);

impl Windows {
    pub(super) fn new() -> Self {
        Self(std::array::from_fn(|_| Window::new()))
    }

    pub(super) fn of(&self, part: usize) -> Arc<Window> {
        let [first, ..] = &self.0;
        Arc::clone(self.0.get(part % PARTS).unwrap_or(first))
    }
}

pub(super) struct Window {
    places: Semaphore,
    size: AtomicUsize,
    /// Counts the replies in time while the window is smaller than [`LARGEST`].
    in_time: AtomicUsize,
    /// When the latest reply in time came, by the boot-time clock in nanoseconds.
    last_in_time: AtomicU64,
}

/// A place for one request. Drop it when the reply is there, or no longer awaited.
pub(super) struct Permit {
    window: Arc<Window>,
    /// From then on a reply is late.
    late: Moment,
}

impl Window {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            places: Semaphore::new(LARGEST),
            size: AtomicUsize::new(LARGEST),
            in_time: AtomicUsize::new(0),
            last_in_time: AtomicU64::new(0),
        })
    }

    /// A place for a request that is sent now, or `None` if all are taken. After `limit` the reply is late.
    pub(super) fn try_enter(self: &Arc<Self>, now: Moment, limit: Duration) -> Option<Permit> {
        self.places.try_acquire().ok()?.forget();
        Some(self.place(now + limit))
    }

    /// Waits for a place, in the order of the calls. Fails if no request got a reply in time for as long as the lease.
    pub(super) async fn enter(
        self: &Arc<Self>,
        limit: Duration,
        lease: Duration,
    ) -> Result<Permit, BackendError> {
        let mut permit = pin!(self.places.acquire());
        loop {
            if let Some(Ok(permit)) = clock::within(lease, &mut permit).await {
                permit.forget();
                return Ok(self.place(clock::now() + limit));
            }
            let last = Moment::from_nanos(self.last_in_time.load(Ordering::Relaxed));
            if clock::now().since(last) >= lease {
                let message = "earlier requests get no reply";
                return Err(BackendError::new(BackendErrorKind::Timeout, message));
            }
        }
    }

    /// Sends a request when there is a place, see [`enter`](Self::enter). Returns when it was sent, or `due` if it wasn't, and the reply.
    pub(super) async fn send<T>(
        self: &Arc<Self>,
        due: Moment,
        (limit, lease): (Duration, Duration),
        call: impl FnOnce() -> BoxFuture<Result<T, BackendError>>,
    ) -> (Moment, Result<T, BackendError>) {
        match self.enter(limit, lease).await {
            Ok(_place) => (clock::now(), call().await),
            Err(error) => (due, Err(error)),
        }
    }

    fn place(self: &Arc<Self>, late: Moment) -> Permit {
        let window = Arc::clone(self);
        Permit { window, late }
    }

    fn resize(&self, size: impl Fn(usize) -> Option<usize>) -> bool {
        let resized = (self.size).fetch_update(Ordering::Relaxed, Ordering::Relaxed, size);
        resized.is_ok()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let (window, now) = (&*self.window, clock::now());
        if now >= self.late {
            if !window.resize(|size| (size > SMALLEST).then(|| size - 1)) {
                window.places.add_permits(1);
            }
            return;
        }
        window.last_in_time.store(now.as_nanos(), Ordering::Relaxed);
        let grows = window.size.load(Ordering::Relaxed) < LARGEST
            && window.in_time.fetch_add(1, Ordering::Relaxed) % GROWS_AFTER == 0
            && window.resize(|size| (size < LARGEST).then(|| size + 1));
        window.places.add_permits(if grows { 2 } else { 1 });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(10);

    /// Takes all places, and returns them late or in time. Returns how many there were.
    fn round(window: &Arc<Window>, late: bool) -> usize {
        let now = clock::now();
        let limit = if late { Duration::ZERO } else { LIMIT };
        let places: Vec<_> = std::iter::from_fn(|| window.try_enter(now, limit)).collect();
        places.len()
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
    fn a_part_without_places_leaves_the_others_theirs() {
        let windows = Windows::new();
        let silent = windows.of(0);
        let now = clock::now();
        let _places: Vec<_> = std::iter::from_fn(|| silent.try_enter(now, LIMIT)).collect();
        assert!(windows.of(0).try_enter(now, LIMIT).is_none());
        assert!(windows.of(1).try_enter(now, LIMIT).is_some());
    }

    /// With a silent server, callers get an error even if there is never a place for their request.
    #[tokio::test(start_paused = true)]
    async fn nobody_waits_for_a_place_for_longer_than_a_lease_without_replies() {
        let window = Window::new();
        let now = clock::now();
        let places: Vec<_> = std::iter::from_fn(|| window.try_enter(now, LIMIT)).collect();
        let error = window.enter(LIMIT, LIMIT).await.err().unwrap();
        assert_eq!(error.kind(), BackendErrorKind::Timeout);
        drop(places);
        assert!(window.enter(LIMIT, LIMIT).await.is_ok());
    }
}
