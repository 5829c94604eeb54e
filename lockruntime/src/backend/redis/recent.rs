//! Locks that were released a moment ago, in case another server takes over.
//!
//! Redis replicates asynchronously. A master that is replaced may have confirmed a release without passing it on. Its successor then keeps the
//! lock for the rest of the lease, although nobody holds it. So the latest releases and withdrawals are repeated on each new connection. That
//! is safe: both only concern the ticket that they name, and a ticket is never used again. A release stores the result of `once` again,
//! and keeps the lock for the rest of its `min_hold`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use tokio::sync::Notify;

use super::RedisShared;
use crate::backend::{Notification, Notifier, ReleaseRequest, WithdrawRequest};
use crate::clock::{self, Moment};
use crate::mutex::lock;

/// How far back releases are repeated. A master that is replaced by hand confirms releases until a sentinel demotes it, and its successor
/// never gets them.
const WINDOW: Duration = Duration::from_secs(1);
/// How many are remembered, and how many are repeated at the same time.
const MOST: usize = 1_000;
const AT_ONCE: usize = 100;
/// For how long a result is stored again. Later, somebody may have deleted it on purpose.
const RESULT_WINDOW: Duration = Duration::from_secs(60);
/// How many bytes of results are remembered.
const RESULTS: usize = 16 * 1_024 * 1_024;

#[derive(Clone)]
pub(super) enum RecentRelease {
    Lock(ReleaseRequest),
    Ticket(WithdrawRequest),
}

impl RecentRelease {
    fn result_size(&self) -> usize {
        match self {
            Self::Lock(release) => release
                .result
                .as_ref()
                .map_or(0, |result| result.text.len()),
            Self::Ticket(_) => 0,
        }
    }
}

/// The latest of them, oldest first.
#[derive(Default)]
pub(super) struct Recent(Mutex<Releases>);

#[derive(Default)]
struct Releases {
    queue: VecDeque<(Moment, RecentRelease)>,
    /// The total size of the results in `queue`, so that a release doesn't have to sum them.
    result_bytes: usize,
}

impl Recent {
    pub(super) fn add(&self, request: RecentRelease) {
        let now = clock::now();
        let size = request.result_size();
        let recent = &mut *lock(&self.0);
        recent.result_bytes += size;
        while let Some((since, oldest)) = recent.queue.front()
            && (now.since(*since) > WINDOW
                || recent.queue.len() >= MOST
                || size > 0 && recent.result_bytes > RESULTS)
        {
            recent.result_bytes -= oldest.result_size();
            recent.queue.pop_front();
        }
        recent.queue.push_back((now, request));
    }

    /// All that one server confirmed in its last moments, however long ago those were.
    fn take(&self, now: Moment) -> Vec<RecentRelease> {
        let mut recent = std::mem::take(&mut *lock(&self.0)).queue;
        let last = recent.back().map_or(Moment::ZERO, |(at, _)| *at);
        recent.retain(|(at, _)| last.since(*at) <= WINDOW);
        let since = |(at, mut request)| {
            let RecentRelease::Lock(release) = &mut request else {
                return request;
            };
            let passed = now.since(at);
            let rest =
                |time: Duration| time.checked_sub(passed).filter(|rest| rest.as_millis() > 0);
            release.keep = release.keep.and_then(rest);
            if let Some(result) = &mut release.result {
                match rest(result.keep).filter(|_| passed <= RESULT_WINDOW) {
                    Some(keep) => result.keep = keep,
                    // without its result, the attempt keeps its mark
                    None => (release.result, release.attempt) = (None, None),
                }
            }
            request
        };
        recent.into_iter().map(since).collect()
    }
}

/// Notifies `again` of each new connection, before the manager uses it.
pub(super) fn before_reconnecting(notifier: Notifier, again: Arc<Notify>) -> Notifier {
    notifier.filter_map(move |notification| {
        if let Notification::Reconnected = notification {
            again.notify_one();
        }
        Some(notification)
    })
}

impl RedisShared {
    /// Repeats what the server before may not have passed on.
    pub(super) async fn repeat_recent(&self) {
        let each = self
            .recent
            .take(clock::now())
            .into_iter()
            .map(|request| async move {
                // what fails ends with its lease
                match request {
                    RecentRelease::Lock(release) => drop(self.release(&release).await),
                    RecentRelease::Ticket(withdraw) => drop(self.withdraw(&withdraw).await),
                }
            });
        stream::iter(each).buffer_unordered(AT_ONCE).collect().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Sharing;
    use crate::stored::StoredResult;
    use crate::token::{OwnerToken, ProcessId};

    fn release(result: Option<StoredResult>) -> RecentRelease {
        RecentRelease::Lock(ReleaseRequest {
            record: "r".into(),
            ticket: OwnerToken::new(ProcessId::random()),
            sharing: Sharing::Alone,
            keep: None,
            result,
            attempt: None,
            timeout: Duration::ZERO,
            patience: crate::backend::Patience::default(),
        })
    }

    #[test]
    fn the_latest_are_remembered() {
        let recent = Recent::default();
        for _ in 0..MOST + 5 {
            recent.add(release(None));
        }
        assert_eq!(recent.take(clock::now()).len(), MOST);
        assert!(recent.take(clock::now()).is_empty(), "once");
    }

    #[test]
    fn the_latest_results_fit_into_the_memory() {
        let recent = Recent::default();
        // once, because on a busy machine twenty of them take longer than the window
        let text: Arc<[u8]> = vec![b'1'; RESULTS / 16].into();
        for _ in 0..20 {
            let (text, keep) = (Arc::clone(&text), Duration::from_secs(60));
            recent.add(release(Some(StoredResult { text, keep })));
        }
        assert_eq!(recent.take(clock::now()).len(), 16);
    }

    #[test]
    fn a_result_that_is_forgotten_frees_its_room() {
        let recent = Recent::default();
        let small = || release(Some(StoredResult::new(b"paid", WINDOW)));
        recent.add(small());
        recent.take(clock::now());
        for _ in 0..MOST + 5 {
            recent.add(small());
        }
        let releases = lock(&recent.0);
        assert_eq!(releases.result_bytes, releases.queue.len() * b"paid".len());
    }

    #[test]
    fn results_are_kept_no_longer_than_before() {
        let second = Duration::from_secs(1);
        for (bytes, keep, passed, left) in [
            (1, 100, 40, Some(60)),
            (1, 100, 70, None),
            (1, 30, 40, None),
        ] {
            let (recent, text) = (Recent::default(), vec![b'1'; bytes].into());
            let keep = second * keep;
            recent.add(release(Some(StoredResult { text, keep })));
            let taken = recent.take(clock::now() + second * passed);
            let result = taken.into_iter().find_map(|request| match request {
                RecentRelease::Lock(release) => release.result,
                RecentRelease::Ticket(_) => None,
            });
            let rounded = result.map(|result| (result.keep + second / 2).as_secs());
            assert_eq!(rounded, left, "{bytes} {keep:?} {passed}");
        }
    }
}
