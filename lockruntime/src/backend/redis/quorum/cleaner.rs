//! Releases what tickets may have left on one node. There is at most one task for each node.
//!
//! New leftovers are released at once, even if older ones are still pending, because other tickets wait for them.
//!
//! The task only ends early if the watchdog's thread ends. Then the remaining locks and tickets expire.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::Notify;

use super::background::Background;
use crate::backend::redis::{Node, Removal, RemoveLock};
use crate::os::backoff::Backoff;
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;

/// Pauses between attempts to reach a node that doesn't reply.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LAST_PAUSE: Duration = Duration::from_secs(1);
/// The first pause between two releases for a request that the node may still execute.
const FIRST_REPETITION: Duration = Duration::from_millis(250);
/// The shortest timeout of a release. Nobody waits for it, and a busy node may be slow.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The largest number of concurrent requests.
const AT_ONCE: usize = 64;
/// The largest number of leftovers that are kept. Leases end the others.
const MOST: usize = 10_000;

/// What a ticket may have on a node.
pub(super) struct Leftover {
    pub(super) removal: Removal,
    /// Until when the node may still execute the acquire request. A release before that is repeated.
    pub(super) valid_until: Moment,
    /// The timeout of the ticket's own requests, which follows the round trip.
    pub(super) timeout: Duration,
    /// The lease, which ends the lock if nothing else does.
    pub(super) lease: Duration,
}

struct Job {
    leftover: Leftover,
    since: Moment,
    /// When to send the next release.
    due: Moment,
}

impl Job {
    /// When the leftover has ended by itself.
    fn expires(&self) -> Moment {
        self.since.max(self.leftover.valid_until) + self.leftover.lease
    }
}

#[derive(Default)]
struct Work {
    jobs: VecDeque<Job>,
    is_running: bool,
}

/// The next step of the task.
enum CleanerStep {
    Release(Vec<Job>),
    Wait(Duration),
    /// Nothing is left, and the task ends.
    End,
}

/// The cleaner of one node.
pub(super) struct Cleaner {
    node: Node,
    work: Mutex<Work>,
    /// Notified when there is a new leftover.
    news: Notify,
}

impl Cleaner {
    pub(super) fn new(node: Node) -> Self {
        Self {
            node,
            work: Mutex::default(),
            news: Notify::new(),
        }
    }

    /// Releases this in the background.
    pub(super) fn add(self: &Arc<Self>, leftover: Leftover, background: &Background) {
        let now = clock::now();
        let mut work = lock(&self.work);
        if work.jobs.len() >= MOST {
            // While nothing is sent to the node, new tickets leave nothing there. The older jobs
            // are those of requests that it did get.
            if !self.node.takes_requests() {
                return;
            }
            work.jobs.pop_front();
        }
        work.jobs.push_back(Job {
            leftover,
            since: now,
            due: now,
        });
        if std::mem::replace(&mut work.is_running, true) {
            self.news.notify_one();
        } else {
            let cleaner = Arc::clone(self);
            background.add(async move { cleaner.run().await });
        }
    }

    fn next(&self) -> CleanerStep {
        let mut work = lock(&self.work);
        let now = clock::now();
        (work.jobs).retain(|job| job.expires() > now);
        let Some(first) = work.jobs.iter().map(|job| job.due).min() else {
            work.is_running = false;
            return CleanerStep::End;
        };
        if first > now {
            return CleanerStep::Wait(first.since(now));
        }
        let (mut due, later): (VecDeque<_>, _) =
            work.jobs.drain(..).partition(|job| job.due <= now);
        work.jobs = due.split_off(due.len().min(AT_ONCE));
        work.jobs.extend(later);
        CleanerStep::Release(due.into())
    }

    async fn run(&self) {
        let mut pauses = Backoff::new(FIRST_PAUSE, LAST_PAUSE);
        loop {
            let mut jobs = match self.next() {
                CleanerStep::Release(jobs) => jobs,
                CleanerStep::Wait(time) => {
                    clock::within(time, self.news.notified()).await;
                    continue;
                }
                CleanerStep::End => return,
            };
            // a node that didn't reply gets one request at a time
            let replied = match jobs.pop() {
                Some(job) => self.release(job).await,
                None => Ok(None),
            };
            match replied {
                Ok(again) => {
                    pauses.reset();
                    let rest = join_all(jobs.into_iter().map(|job| self.release(job))).await;
                    let rest = rest.into_iter().filter_map(|job| job.unwrap_or_else(Some));
                    lock(&self.work).jobs.extend(again.into_iter().chain(rest));
                }
                Err(job) => {
                    // the failed one first, because the last one is tried next
                    lock(&self.work).jobs.extend([job].into_iter().chain(jobs));
                    clock::sleep(FIRST_PAUSE).await;
                    // a new leftover may mean that the node can be reached again
                    clock::within(pauses.advance() - FIRST_PAUSE, self.news.notified()).await;
                }
            }
        }
    }

    /// Sends one release. Returns the job if another release is needed, and as an error if the node didn't reply.
    #[expect(clippy::result_large_err, reason = "`Ok` holds the same job")]
    async fn release(&self, mut job: Job) -> Result<Option<Job>, Job> {
        let sent = clock::now();
        let Leftover {
            removal,
            valid_until,
            timeout,
            ..
        } = &job.leftover;
        let limits = (TIMEOUT.max(*timeout), Moment::ZERO);
        let Ok(was_there) = self.node.release(removal, None, limits).await else {
            return Err(job);
        };
        // A node never grants a token twice.
        if sent >= *valid_until || was_there && matches!(removal.lock, RemoveLock::WithToken(_)) {
            return Ok(None);
        }
        // the pauses double
        let next = sent + sent.since(job.since).max(FIRST_REPETITION);
        job.due = next.min(*valid_until);
        Ok(Some(job))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::redis::{RedisBackend, RemovePlace};
    use crate::token::{OwnerToken, ProcessId};

    #[tokio::test]
    async fn a_full_cleaner_keeps_its_older_jobs_while_its_node_gets_no_requests() {
        // Nothing runs this backend, so it never connects.
        let client = redis::Client::open("redis://127.0.0.1:1").unwrap();
        let backend = RedisBackend::from_client(&client, None, false).unwrap();
        let cleaner = Arc::new(Cleaner::new(backend.into_node()));
        let background = Background::default();
        let process = ProcessId::random();
        let tickets: Vec<_> = (0..=MOST).map(|_| OwnerToken::new(process)).collect();
        for &ticket in &tickets {
            let leftover = Leftover {
                removal: Removal {
                    record: "record".into(),
                    ticket,
                    lock: RemoveLock::Always,
                    place: RemovePlace::No,
                },
                valid_until: Moment::ZERO,
                timeout: TIMEOUT,
                lease: TIMEOUT,
            };
            cleaner.add(leftover, &background);
        }
        let work = lock(&cleaner.work);
        let kept = work.jobs.iter().map(|job| &job.leftover.removal.ticket);
        assert!(kept.eq(&tickets[..MOST]));
    }
}
