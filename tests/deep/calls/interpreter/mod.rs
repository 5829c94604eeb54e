//! Runs a program through the public API, and records what happens. It judges nothing.

mod attribute;
mod call;
mod request;
mod service;
mod steps;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use lockruntime::testing::TestLocks;
use lockruntime::{HeldLock, LockManager};
use tests::lookups::Lookups;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::history::{History, Place};
use crate::program::{MANAGERS, ONCE_KEYS, PLAIN_KEYS, Step};
use crate::recorder::{note, record};

/// No sleep, fault, lease or delayed request lasts this long.
const QUIET: Duration = Duration::from_secs(15);

/// The result of a step.
type Done = Result<(), ()>;
type Work = BoxFuture<'static, Done>;

/// What the tasks of a program share.
struct World {
    processes: [TestLocks; MANAGERS],
    /// The locks of the running bodies, by the index of their call.
    held: Mutex<BTreeMap<usize, HeldLock>>,
    /// Each task has a receiver, so the channel closes when all have finished.
    give_up: watch::Sender<()>,
    has_progressed: AtomicBool,
}

pub(crate) fn run(program: &Step) -> History {
    record(async {
        let observer = TestLocks::new();
        let world = Arc::new(World {
            processes: std::array::from_fn(|_| observer.another_process()),
            held: Mutex::default(),
            give_up: watch::Sender::new(()),
            has_progressed: AtomicBool::new(false),
        });
        world.spawn(world.run_steps(vec![program.clone()], Place::default()));
        while timeout(QUIET, world.give_up.closed()).await.is_err() {
            if !world.has_progressed.swap(false, Relaxed) {
                note(|history, now| history.gave_up = history.gave_up.min(now));
                world.give_up.send_replace(());
            }
        }
        sleep(QUIET).await;
        inspect_keys(observer.manager()).await;
    })
}

impl World {
    fn manager(&self, place: Place) -> &LockManager {
        self.processes[place.manager].manager()
    }

    fn spawn(&self, work: Work) -> JoinHandle<Done> {
        tokio::spawn(self.supervise(work))
    }

    /// Makes the run wait for `work`, and drop it if the program hangs.
    fn supervise(&self, work: Work) -> Work {
        let mut give_up = self.give_up.subscribe();
        Box::pin(async move {
            tokio::select! {
                biased;
                _ = give_up.changed() => Err(()),
                done = work => done,
            }
        })
    }
}

async fn inspect_keys(locks: &LockManager) {
    for key in PLAIN_KEYS.into_iter().chain(ONCE_KEYS) {
        if !note(|history, _| {
            history
                .calls
                .iter()
                .any(|call| call.lock.keys.contains(&key))
        }) {
            continue;
        }
        let name = name_key(key);
        let snapshot = locks.snapshot(name).await.unwrap();
        let mark = locks.mark_ttl(name).await.unwrap();
        let result = locks.result_ttl(name).await.unwrap();
        // A ticket without `alive_for` is dead, so the next release skips it.
        let has_waiter = snapshot
            .waiting
            .iter()
            .any(|ticket| ticket.alive_for.is_some());
        let is_busy = snapshot.held.is_some() || has_waiter;
        note(|history, now| {
            history.end.at = now;
            history.end.marked.extend(mark.map(|_| key));
            history.end.stored.extend(result.map(|_| key));
            history.end.busy.extend(is_busy.then_some(key));
        });
    }
}

fn name_key(key: char) -> &'static str {
    let names = ["k:a", "k:b", "k:p", "k:x", "k:y", "k:z"];
    names.into_iter().find(|name| name.ends_with(key)).unwrap()
}

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}
