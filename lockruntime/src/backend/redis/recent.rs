//! Remembers the releases that a master has just confirmed, in case another one takes over.
//!
//! Redis replicates asynchronously, and a restarted server can load slightly older data. It then
//! has holders that have finished and tickets that were served, and lacks results of `once`. So the
//! latest releases and withdrawals are repeated after each new connection, by `repeating.rs`.
//!
//! ```text
//!            its connection is replaced, or          confirmed, refused for good,
//!            its master leaves the cluster           or `RETRY_TIME` is over
//! latest ──────────────────────────────────► pending ───────────────────────────► forgotten
//! ```
//!
//! 1. A repetition is safe at any time, because it only concerns the ticket that it names, and a
//!    ticket is never used again. The scripts check it like any late release.
//! 2. A ticket that has waited also leaves the queue, or it would get the lock again. That follows
//!    only a reply of `NotHeld`, because a withdrawal would end a `min_hold`, and removes no mark.
//! 3. The times to keep a lock or a result count from the first release. With a result, they
//!    count from when it was sent, because a blocked runtime reads its reply much later.
//! 4. Each master of a cluster has its own window, and only a replaced one's is repeated. Otherwise
//!    results that were deleted on purpose would return on healthy masters.
//! 5. After a refusal, one request goes at a time until the master has accepted a write. The
//!    refused key goes to the back, so that it holds up no other. The pause before the next
//!    request is longer after a large result, but at most a second.
//! 6. The requests for one key keep their order, because a result isn't stored while an earlier
//!    holder still has the lock.
//! 7. All results together, including pending ones, take at most [`RESULTS`] bytes. A release that
//!    has lost its result is still repeated, and its attempt keeps its mark.
//! 8. Nothing waits for a repetition. The backend's `run` future sends them, and can be dropped at
//!    any point: what is left then ends with its lease.
//! 9. A forgotten result stays forgotten. `forget` leaves a tombstone, and a repetition has its
//!    result's date by the server's clock, so the script drops a result that is older than the
//!    tombstone. The date is never before the lock's grant, so the result of a second payment is
//!    younger, and is stored. The tombstone lasts for longer than [`RESULT_WINDOW`] and
//!    [`RETRY_TIME`] together. The watchdog's repetition of a store without a reply has the same
//!    date. A ticket that still has its mark always stores.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;

use super::connect::Liveness;
use crate::backend::{ReleaseRequest, WithdrawRequest};
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;

/// How far back releases are repeated, from the last one that a master has confirmed. A master that
/// is replaced by hand confirms releases until a sentinel demotes it.
const WINDOW: Duration = Duration::from_secs(1);
/// How many are remembered for each master.
const MOST: usize = 1_000;
/// For how long a repetition is tried. A new master may first load its data, or wait for a replica.
const RETRY_TIME: Duration = Duration::from_secs(60);
/// For how long a result is stored again (rule 9).
const RESULT_WINDOW: Duration = Duration::from_secs(60);
/// How many bytes of results are remembered.
const RESULTS: usize = 16 * 1_024 * 1_024;
/// How many bytes of results are sent at once, so that renewals don't wait long behind them.
const RESULTS_AT_ONCE: usize = 512 * 1_024;

#[derive(Clone)]
pub(super) enum RecentRelease {
    Lock(ReleaseRequest),
    Ticket(WithdrawRequest),
}

impl RecentRelease {
    pub(super) fn record(&self) -> &Arc<str> {
        match self {
            Self::Lock(release) => &release.record,
            Self::Ticket(withdraw) => &withdraw.record,
        }
    }

    pub(super) fn result_size(&self) -> usize {
        match self {
            Self::Lock(release) => release
                .result
                .as_ref()
                .map_or(0, |result| result.text.len()),
            Self::Ticket(_) => 0,
        }
    }

    /// Rule 7. Returns how many bytes that frees.
    fn drop_result(&mut self) -> usize {
        let size = self.result_size();
        if let Self::Lock(release) = self
            && release.result.take().is_some()
        {
            release.attempt = None;
        }
        size
    }

    /// The same request, for a repetition at `now` (rules 3 and 9).
    fn repeat(&self, confirmed: Moment, now: Moment) -> Self {
        let mut request = self.clone();
        let Self::Lock(release) = &mut request else {
            return request;
        };
        let passed = now.since(release.date.map_or(confirmed, |date| date.counts_from));
        if let Some(date) = &mut release.date {
            date.is_repeated = true;
        }
        let rest = |time: Duration| time.checked_sub(passed).filter(|rest| rest.as_millis() > 0);
        release.keep = release.keep.and_then(rest);
        if let Some(result) = &mut release.result {
            match rest(result.keep).filter(|_| passed <= RESULT_WINDOW) {
                Some(keep) => result.keep = keep,
                None => _ = request.drop_result(),
            }
        }
        request
    }
}

/// A pending request, as it is sent now.
pub(super) struct Repetition {
    pub(super) id: u64,
    pub(super) request: RecentRelease,
    pub(super) gives_up: Moment,
}

struct Entry {
    id: u64,
    confirmed: Moment,
    /// `END` until the entry is pending.
    gives_up: Moment,
    request: RecentRelease,
}

/// Entries in the order in which they are repeated.
#[derive(Default)]
struct Entries {
    queue: VecDeque<Entry>,
    /// The total size of the results in `queue`, so that a release doesn't have to sum them.
    result_bytes: usize,
}

impl Entries {
    fn push(&mut self, entry: Entry) {
        self.result_bytes += entry.request.result_size();
        self.queue.push_back(entry);
    }

    fn remove(&mut self, is_over: impl Fn(&Entry) -> bool) {
        self.queue.retain(|entry| !is_over(entry));
        let sizes = self.queue.iter().map(|entry| entry.request.result_size());
        self.result_bytes = sizes.sum();
    }
}

struct Master {
    /// Its address in a cluster. Otherwise empty, because one server follows the other.
    name: Arc<str>,
    /// The connection that has confirmed `latest`.
    connection: Arc<Liveness>,
    latest: Entries,
    pending: Entries,
    /// Whether a future works on `pending`.
    is_repeating: bool,
}

impl Master {
    fn make_pending(&mut self, now: Moment) {
        for mut entry in std::mem::take(&mut self.latest).queue {
            entry.gives_up = now + RETRY_TIME;
            self.pending.push(entry);
        }
    }
}

#[derive(Default)]
struct Masters {
    all: Vec<Master>,
    next_id: u64,
}

impl Masters {
    fn find(&mut self, name: &str) -> Option<&mut Master> {
        self.all.iter_mut().find(|master| *master.name == *name)
    }

    fn result_bytes(&self) -> usize {
        let bytes = |master: &Master| master.latest.result_bytes + master.pending.result_bytes;
        self.all.iter().map(bytes).sum()
    }

    /// Rule 7. Results that are too old go first, and then those of the connected master that has
    /// the most, so that its traffic doesn't push out those of a master that has failed.
    fn drop_one_result(&mut self, now: Moment) -> Option<()> {
        let all = self.all.iter_mut().flat_map(|master| {
            let is_connected = !master.connection.is_closed();
            [
                (is_connected, &mut master.latest),
                (false, &mut master.pending),
            ]
        });
        let with_results = all.filter(|(_, entries)| entries.result_bytes > 0);
        let (_, entries) = with_results.max_by_key(|(is_connected, entries)| {
            let newest = entries.queue.back();
            let is_old = newest.is_some_and(|entry| now.since(entry.confirmed) > RESULT_WINDOW);
            (is_old, *is_connected, entries.result_bytes)
        })?;
        let mut requests = entries.queue.iter_mut().map(|entry| &mut entry.request);
        let oldest = requests.find(|request| request.result_size() > 0)?;
        entries.result_bytes -= oldest.drop_result();
        Some(())
    }
}

/// The latest and the pending requests of all masters. See the [module](self).
#[derive(Default)]
pub(super) struct Recent {
    masters: Mutex<Masters>,
    /// Notified when [`start`](Self::start) may find something new.
    pub(super) changed: Notify,
}

impl Recent {
    /// Remembers a request that the master `name` has confirmed on `connection`.
    pub(super) fn add(&self, name: &str, connection: &Arc<Liveness>, request: RecentRelease) {
        let now = clock::now();
        let has_result = request.result_size() > 0;
        let masters = &mut *lock(&self.masters);
        masters.next_id += 1;
        let mut entry = Entry {
            id: masters.next_id,
            confirmed: now,
            gives_up: Moment::END,
            request,
        };
        let master = match masters.find(name) {
            Some(master) => master,
            None => {
                masters.all.push(Master {
                    name: name.into(),
                    connection: Arc::clone(connection),
                    latest: Entries::default(),
                    pending: Entries::default(),
                    is_repeating: false,
                });
                let Some(master) = masters.all.last_mut() else {
                    return;
                };
                master
            }
        };
        if connection.was_replaced() {
            // This reply was late, so the others of its connection may have been repeated already.
            if Arc::ptr_eq(&master.connection, connection) {
                master.make_pending(now);
            }
            entry.gives_up = now + RETRY_TIME;
            master.pending.push(entry);
            self.changed.notify_one();
        } else {
            if !Arc::ptr_eq(&master.connection, connection) {
                master.make_pending(now);
                master.connection = Arc::clone(connection);
                self.changed.notify_one();
            }
            let latest = &mut master.latest;
            while let Some(oldest) = latest.queue.front()
                && (now.since(oldest.confirmed) > WINDOW || latest.queue.len() >= MOST)
            {
                latest.result_bytes -= oldest.request.result_size();
                latest.queue.pop_front();
            }
            latest.push(entry);
        }
        while has_result
            && masters.result_bytes() > RESULTS
            && masters.drop_one_result(now).is_some()
        {}
    }

    /// Drops the results of a lock, because this manager deletes its result on purpose.
    pub(super) fn forget_results(&self, record: &str) {
        for master in &mut lock(&self.masters).all {
            for entries in [&mut master.latest, &mut master.pending] {
                for entry in &mut entries.queue {
                    if **entry.request.record() == *record {
                        entries.result_bytes -= entry.request.drop_result();
                    }
                }
            }
        }
    }

    /// Gives the results of a lock the text that this manager has put in their place. A master that
    /// has lost both writes must get a result, but not a value that was erased.
    pub(super) fn replace_results(&self, record: &str, text: &Arc<[u8]>) {
        for master in &mut lock(&self.masters).all {
            for entries in [&mut master.latest, &mut master.pending] {
                for entry in &mut entries.queue {
                    if let RecentRelease::Lock(release) = &mut entry.request
                        && *release.record == *record
                        && let Some(result) = &mut release.result
                    {
                        entries.result_bytes -= result.text.len();
                        entries.result_bytes += text.len();
                        result.text = Arc::clone(text);
                    }
                }
            }
        }
    }

    /// Makes the latest requests of replaced masters pending (rule 4). Returns the masters for
    /// which the caller must now call [`next`](Self::next) until that returns nothing.
    pub(super) fn start(&self, has_left: impl Fn(&str) -> bool) -> Vec<Arc<str>> {
        let now = clock::now();
        let mut started = Vec::new();
        lock(&self.masters).all.retain_mut(|master| {
            if master.connection.was_replaced() || has_left(&master.name) {
                master.make_pending(now);
            }
            if !master.is_repeating && !master.pending.queue.is_empty() {
                master.is_repeating = true;
                started.push(Arc::clone(&master.name));
            }
            master.is_repeating || !master.latest.queue.is_empty()
        });
        started
    }

    /// The first pending requests of a master, at most `most`. They stay pending.
    pub(super) fn next(&self, name: &str, most: usize, now: Moment) -> Vec<Repetition> {
        let mut masters = lock(&self.masters);
        let Some(master) = masters.find(name) else {
            return Vec::new();
        };
        master.pending.remove(|entry| entry.gives_up <= now);
        master.is_repeating = !master.pending.queue.is_empty();
        let mut bytes = 0;
        let mut next = Vec::new();
        for entry in master.pending.queue.iter().take(most) {
            bytes += entry.request.result_size();
            if bytes > RESULTS_AT_ONCE && !next.is_empty() {
                break;
            }
            next.push(Repetition {
                id: entry.id,
                request: entry.request.repeat(entry.confirmed, now),
                gives_up: entry.gives_up,
            });
        }
        next
    }

    /// Forgets the requests that are `done`, and moves all requests for the `refused` keys to the
    /// back (rules 5 and 6).
    pub(super) fn settle(&self, name: &str, done: &[u64], refused: &[Arc<str>]) {
        if let Some(master) = lock(&self.masters).find(name) {
            master.pending.remove(|entry| done.contains(&entry.id));
            let queue = master.pending.queue.make_contiguous();
            queue.sort_by_cached_key(|entry| refused.contains(entry.request.record()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::{AcquireRequest, AttemptEnd, StoreDate};
    use crate::stored::StoredResult;
    use crate::token::{OwnerToken, ProcessId};

    const SECOND: Duration = Duration::from_secs(1);

    fn plain(record: &str) -> ReleaseRequest {
        let ticket = OwnerToken::new(ProcessId::random());
        ReleaseRequest::of(&AcquireRequest::new(record, ticket, ""))
    }

    fn release(record: &str) -> RecentRelease {
        RecentRelease::Lock(plain(record))
    }

    fn success(record: &str, text: &Arc<[u8]>, keep: Duration) -> RecentRelease {
        let text = Arc::clone(text);
        RecentRelease::Lock(ReleaseRequest {
            result: Some(StoredResult { text, keep }),
            attempt: Some(AttemptEnd::Succeeded),
            ..plain(record)
        })
    }

    /// Adds results of which 16 fill the memory. They share their text, because on a busy machine
    /// allocating each would take longer than the window.
    fn add_large(recent: &Recent, name: &str, connection: &Arc<Liveness>, count: usize) {
        let text: Arc<[u8]> = vec![b'1'; RESULTS / 16].into();
        for _ in 0..count {
            recent.add(name, connection, success("r", &text, SECOND * 100));
        }
    }

    /// Confirms all that is pending for a master at `now`, and returns it.
    fn repeat(recent: &Recent, name: &str, now: Moment) -> Vec<ReleaseRequest> {
        let mut all = Vec::new();
        while let Some(Repetition { id, request, .. }) = recent.next(name, 1, now).pop() {
            recent.settle(name, &[id], &[]);
            if let RecentRelease::Lock(release) = request {
                all.push(release);
            }
        }
        all
    }

    fn records(recent: &Recent, name: &str) -> Vec<String> {
        let all = repeat(recent, name, clock::now());
        all.iter().map(|it| it.record.to_string()).collect()
    }

    fn count_results(recent: &Recent, name: &str) -> usize {
        let all = repeat(recent, name, clock::now());
        all.iter().filter(|it| it.result.is_some()).count()
    }

    #[test]
    fn the_latest_are_repeated_once() {
        let recent = Recent::default();
        let connection = Arc::default();
        let request = release("r");
        for _ in 0..MOST + 5 {
            recent.add("", &connection, request.clone());
        }
        assert!(recent.start(|_| false).is_empty(), "it is still connected");
        connection.replaced();
        assert_eq!(recent.start(|_| false).len(), 1);
        assert!(recent.start(|_| false).is_empty(), "one future is enough");
        assert_eq!(records(&recent, "").len(), MOST);
        assert!(recent.start(|_| false).is_empty());
        assert!(lock(&recent.masters).all.is_empty());
    }

    #[test]
    fn each_master_has_its_own_window() {
        let recent = Recent::default();
        recent.add("failed", &Arc::default(), release("kept"));
        let healthy = Arc::default();
        for _ in 0..MOST + 5 {
            recent.add("healthy", &healthy, release("other"));
        }
        assert_eq!(
            recent.start(|name| name == "failed"),
            [Arc::<str>::from("failed")]
        );
        assert_eq!(records(&recent, "failed"), ["kept"]);
        assert!(records(&recent, "healthy").is_empty());
    }

    #[test]
    fn further_connections_add_to_what_is_pending() {
        let recent = Recent::default();
        let [first, second]: [Arc<Liveness>; 2] = Default::default();
        recent.add("", &first, release("first"));
        first.replaced();
        recent.add("", &second, release("second"));
        recent.add("", &first, release("late"));
        assert_eq!(recent.start(|_| false).len(), 1);
        assert_eq!(recent.next("", MOST, clock::now()).len(), 2);
        second.replaced();
        assert!(recent.start(|_| false).is_empty());
        assert_eq!(records(&recent, ""), ["first", "late", "second"]);
    }

    #[test]
    fn a_refused_key_goes_to_the_back_and_keeps_its_order() {
        let recent = Recent::default();
        let connection = Arc::default();
        for record in ["a", "b", "a", "c"] {
            recent.add("", &connection, release(record));
        }
        recent.start(|_| true);
        recent.settle("", &[], &["a".into()]);
        let next = recent.next("", MOST, clock::now());
        let ids: Vec<_> = next.iter().map(|it| it.id).collect();
        assert_eq!(ids, [2, 4, 1, 3]);
    }

    #[test]
    fn a_repetition_is_given_up_in_the_end() {
        let recent = Recent::default();
        recent.add("", &Arc::default(), release("r"));
        recent.start(|_| true);
        assert_eq!(recent.next("", 1, clock::now() + RETRY_TIME / 2).len(), 1);
        assert!(recent.next("", 1, clock::now() + RETRY_TIME).is_empty());
    }

    #[test]
    fn all_masters_share_the_memory_for_results_evenly() {
        let recent = Recent::default();
        add_large(&recent, "a", &Arc::default(), 20);
        add_large(&recent, "b", &Arc::default(), 20);
        recent.start(|_| true);
        assert_eq!(recent.next("a", MOST, clock::now()).len(), 12);
        let repeated = repeat(&recent, "a", clock::now());
        assert_eq!(repeated.len(), 20, "a release outlasts its result");
        let whole = repeated.iter().filter(|it| it.attempt.is_some());
        assert_eq!(whole.count(), 8);
        assert_eq!(count_results(&recent, "b"), 8);
    }

    #[test]
    fn other_results_do_not_push_out_those_of_a_failed_master() {
        for is_pending in [false, true] {
            let recent = Recent::default();
            let failed = Arc::default();
            add_large(&recent, "failed", &failed, 12);
            failed.close();
            recent.start(|_| is_pending);
            add_large(&recent, "healthy", &Arc::default(), 20);
            recent.start(|_| true);
            assert_eq!(count_results(&recent, "failed"), 12);
            assert_eq!(count_results(&recent, "healthy"), 4);
        }
    }

    #[test]
    fn a_master_that_is_down_for_good_frees_its_room() {
        let recent = Recent::default();
        let failed = Arc::default();
        add_large(&recent, "failed", &failed, 1);
        failed.close();
        add_large(&recent, "healthy", &Arc::default(), 2);
        let mut masters = lock(&recent.masters);
        let later = clock::now() + RESULT_WINDOW * 2;
        for entry in &mut masters.find("healthy").unwrap().latest.queue {
            entry.confirmed = later;
        }
        masters.drop_one_result(later);
        assert_eq!(masters.find("failed").unwrap().latest.result_bytes, 0);
    }

    #[test]
    fn a_result_that_leaves_frees_its_room() {
        let recent = Recent::default();
        let connection = Arc::default();
        let text = b"paid".as_slice().into();
        recent.add("", &connection, success("r", &text, WINDOW));
        recent.start(|_| true);
        repeat(&recent, "", clock::now());
        for _ in 0..MOST + 5 {
            recent.add("", &connection, success("r", &text, WINDOW));
        }
        recent.add("", &connection, success("other", &text, WINDOW));
        recent.forget_results("r");
        assert_eq!(lock(&recent.masters).result_bytes(), text.len());
    }

    #[test]
    fn locks_and_results_are_kept_no_longer_than_before() {
        let text = b"1".as_slice().into();
        for (keep, passed, lock_left, result_left) in [
            (100, 40, Some(60), Some(60)),
            (100, 70, Some(30), None),
            (30, 40, None, None),
        ] {
            let mut request = success("r", &text, SECOND * keep);
            if let RecentRelease::Lock(release) = &mut request {
                release.keep = Some(SECOND * keep);
            }
            let now = Moment::ZERO + SECOND * passed;
            let RecentRelease::Lock(release) = request.repeat(Moment::ZERO, now) else {
                unreachable!()
            };
            assert_eq!(release.keep.map(|keep| keep.as_secs()), lock_left);
            assert_eq!(release.attempt.is_some(), result_left.is_some());
            assert_eq!(release.result.map(|it| it.keep.as_secs()), result_left);
        }
    }

    /// Otherwise a runtime that was blocked for minutes would repeat it after its tombstone.
    #[test]
    fn a_result_ages_from_its_request_however_late_its_reply_is_read() {
        let mut request = success("r", &b"1".as_slice().into(), SECOND * 1_000);
        if let RecentRelease::Lock(release) = &mut request {
            release.date = Some(StoreDate {
                micros: 7,
                counts_from: Moment::ZERO,
                is_repeated: false,
            });
        }
        for (passed, size) in [(60, 1), (61, 0)] {
            let now = Moment::ZERO + SECOND * passed;
            assert_eq!(request.repeat(now, now).result_size(), size);
        }
    }

    #[test]
    fn each_attempt_counts_from_the_first_release() {
        let recent = Recent::default();
        let text = b"1".as_slice().into();
        recent.add("", &Arc::default(), success("r", &text, SECOND * 100));
        recent.start(|_| true);
        recent.next("", 1, clock::now());
        recent.settle("", &[], &["r".into()]);
        let release = repeat(&recent, "", clock::now() + SECOND * 30).remove(0);
        assert!(release.result.unwrap().keep <= SECOND * 70);
    }
}
