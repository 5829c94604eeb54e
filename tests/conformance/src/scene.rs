//! Runs one case on one storage.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lockruntime::backend::{Capabilities, Held, ProcessId, Snapshot};
use lockruntime::testing::TestLocks;
use lockruntime::{
    Event, Forgotten, LockError, LockManager, LockManagerBuilder, Resolution, Resolved,
    ResultLookup,
};
use serde::de::IgnoredAny;
use tokio::runtime::Builder;
use tokio::task::LocalSet;
use tokio::time::Instant;

use crate::storage::{Connection, Storage};
use crate::timing::{self, HEARTBEAT, LONG, TICK, TIMEOUT};

/// The `app` of all managers of the suite.
pub const APP: &str = "tests";

/// How late something may happen in virtual time. Timers count in milliseconds, and each request takes one.
const ROUNDING: Duration = Duration::from_millis(20);

/// Without a `wait`, a call gives up if a busy machine is slow to connect, or doesn't reply for a lease.
const WAIT: Duration = Duration::from_secs(600);

/// The clock of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Time {
    /// The machine's clock.
    Real,
    /// The paused clock of a tokio runtime.
    Virtual,
}

/// One case.
pub type Case = fn(Scene) -> Pin<Box<dyn Future<Output = ()>>>;

/// Runs one case, and panics if it fails. [`suite!`](crate::suite) calls this for each case.
pub fn run(time: Time, storage: impl Future<Output = impl Storage>, case: Case) {
    let storage = async { Box::new(storage.await) as Box<dyn Storage> };
    run_boxed(time, Box::pin(storage), case);
}

fn run_boxed(
    time: Time,
    storage: Pin<Box<dyn Future<Output = Box<dyn Storage>> + '_>>,
    case: Case,
) {
    let runtime = match time {
        Time::Real => Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build(),
        Time::Virtual => Builder::new_current_thread()
            .start_paused(true)
            .enable_all()
            .build(),
    };
    LocalSet::new().block_on(&runtime.unwrap(), async {
        let case = case(Scene::new(time, storage.await));
        let ended = tokio::time::timeout(TIMEOUT * 8, case).await;
        ended.expect("the case hangs");
    });
}

/// What the managers of a case have reported.
#[derive(Default)]
struct Seen {
    keys: BTreeSet<String>,
    warnings: Vec<String>,
}

impl Seen {
    fn add(&mut self, event: &Event<'_>) {
        if let Event::Acquired { lock, .. } | Event::Waiting { lock, .. } = event {
            self.keys.insert(lock.key.to_string());
        } else if let Event::Lost { .. }
        | Event::Interrupted { dropped: true, .. }
        | Event::MarkFound { refused: true, .. } = event
        {
            self.warnings.push(format!("{event:?}"));
        }
    }
}

/// One case on one storage. The case has its own environment, so its keys are its own.
pub struct Scene {
    pub(crate) id: String,
    /// `boleto:<id>`.
    pub(crate) key: String,
    pub(crate) environment: String,
    time: Time,
    seen: Arc<Mutex<Seen>>,
    /// Takes the snapshots.
    observer: LockManager,
    pub(crate) storage: Box<dyn Storage>,
}

impl std::fmt::Debug for Scene {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Scene").field(&self.environment).finish()
    }
}

fn build(time: Time, builder: LockManagerBuilder) -> LockManager {
    match time {
        Time::Real => builder.build().unwrap(),
        Time::Virtual => TestLocks::with(|_| builder).unwrap().manager().clone(),
    }
}

/// Starts from the URL if there is one, as users do.
fn new_builder(storage: &dyn Storage) -> LockManagerBuilder {
    match storage.lock_url() {
        Some(url) => LockManager::builder().url(&url),
        None => LockManager::builder().backend(storage.backend()),
    }
}

fn configure(builder: LockManagerBuilder, environment: &str) -> LockManagerBuilder {
    (builder.app(APP).environment(environment))
        .durability(lockruntime::Durability::Off)
        .lease(LONG)
        .heartbeat(HEARTBEAT)
        .presence_timeout(LONG)
        .claim_timeout(LONG)
        .release_timeout(LONG)
}

impl Scene {
    fn new(time: Time, storage: Box<dyn Storage>) -> Self {
        let longest = storage.backend().capabilities().longest_lease;
        assert!(longest >= LONG, "the suite needs leases of {LONG:?}");
        let environment = format!("case-{}", ProcessId::random());
        let observer = configure(new_builder(&*storage), &environment);
        Self {
            id: "42".to_owned(),
            key: "boleto:42".to_owned(),
            observer: build(time, observer.wait(WAIT)),
            environment,
            time,
            seen: Arc::default(),
            storage,
        }
    }

    /// What the backend can do.
    #[must_use]
    pub fn capabilities(&self) -> Capabilities {
        self.observer.capabilities()
    }

    /// A builder that only has its URL or backend.
    pub(crate) fn builder(&self) -> LockManagerBuilder {
        new_builder(&*self.storage)
    }

    /// Like [`builder`](Self::builder), with a connection that can be cut.
    pub(crate) fn fragile_builder(&self) -> (LockManagerBuilder, Box<dyn Connection>) {
        if let Some((url, connection)) = self.storage.fragile_lock_url() {
            return (LockManager::builder().url(&url), connection);
        }
        let (backend, connection) = self.storage.fragile();
        (LockManager::builder().backend(backend), connection)
    }

    /// A new manager, like in another process. None of its times runs out during a case.
    pub(crate) fn manager(&self) -> LockManager {
        let manager = self.manager_with(self.builder(), |builder| builder);
        self.storage.prepare(&manager);
        manager
    }

    pub(crate) fn manager_with(
        &self,
        builder: LockManagerBuilder,
        settings: fn(LockManagerBuilder) -> LockManagerBuilder,
    ) -> LockManager {
        build(self.time, settings(self.configure(builder).wait(WAIT)))
    }

    /// A manager that has no `wait`, as by default. It is connected.
    pub(crate) async fn manager_without_wait(&self, builder: LockManagerBuilder) -> LockManager {
        let manager = build(self.time, self.configure(builder));
        let first = manager
            .lock(lockruntime::raw(&self.key))
            .wait(WAIT)
            .run(async || {});
        timing::soon("it connects", first).await.unwrap();
        manager
    }

    fn configure(&self, builder: LockManagerBuilder) -> LockManagerBuilder {
        let seen = Arc::clone(&self.seen);
        configure(builder, &self.environment).on_event(move |event| seen.lock().unwrap().add(event))
    }

    /// A manager whose connection can be cut. Its leases, its presence and its wait for a release last [`timing::lease`].
    pub(crate) fn fragile(&self) -> (LockManager, Box<dyn Connection>) {
        let (builder, connection) = self.fragile_builder();
        let manager = self.manager_with(builder, |builder| {
            let short = timing::lease();
            let builder = builder.wait(LONG).lease(short);
            builder.presence_timeout(short).release_timeout(short)
        });
        self.storage.prepare(&manager);
        (manager, connection)
    }

    pub(crate) fn is_virtual(&self) -> bool {
        self.time == Time::Virtual
    }

    /// Checks that something didn't happen before `due`. In virtual time it also didn't happen later.
    #[track_caller]
    pub(crate) fn assert_at(&self, took: Duration, due: Duration) {
        assert!(took >= due, "after {took:?}, but due after {due:?}");
        self.assert_by(took, due);
    }

    /// The same for the end of a lease as its holder sees it. That is earlier by a margin of 1 % and 2 ms.
    #[track_caller]
    pub(crate) fn assert_at_end_of(&self, took: Duration, lease: Duration) {
        self.assert_at(took, lease - lease / 100 - Duration::from_millis(2));
    }

    /// Checks in virtual time that something happened by `due`. In real time, that would depend on the machine.
    #[track_caller]
    pub(crate) fn assert_by(&self, took: Duration, due: Duration) {
        let is_late = self.is_virtual() && took > due + ROUNDING;
        assert!(!is_late, "after {took:?}, but due after {due:?}");
    }

    /// An operator's request has a short timeout, which says nothing about the lock. So this asks until there is a reply.
    pub(crate) async fn ask<T>(
        &self,
        ask: impl AsyncFn(&LockManager) -> Result<T, LockError>,
    ) -> T {
        let start = Instant::now();
        loop {
            match ask(&self.observer).await {
                Ok(reply) => return reply,
                Err(error) => assert!(
                    error.is_safe_to_retry() && start.elapsed() < TIMEOUT,
                    "{error}"
                ),
            }
            timing::pass(TICK).await;
        }
    }

    pub(crate) async fn snapshot(&self, key: &str) -> Snapshot {
        self.ask(async |locks| locks.snapshot(lockruntime::raw(key)).await)
            .await
    }

    /// The time until the key's result expires.
    pub(crate) async fn result(&self) -> Option<Duration> {
        let ResultLookup::Found(found) = self.look_up().await else {
            return None;
        };
        Some(found.remaining)
    }

    /// The time until the key's last mark expires, unless it has a result.
    pub(crate) async fn mark(&self) -> Option<Duration> {
        let ResultLookup::Interrupted { remaining, .. } = self.look_up().await else {
            return None;
        };
        Some(remaining)
    }

    /// Checks that `forget_result` leaves the key's mark, and then resolves that mark as not done.
    pub(crate) async fn clear_mark(&self, manager: &LockManager) {
        let key = lockruntime::raw(&self.key);
        let forgotten = manager.forget_result(&key).await.unwrap();
        assert_eq!(forgotten, Forgotten::OnlyMarked);
        self.until("it is free", |lock| lock.held.is_none()).await;
        let not_done = async || Ok::<_, ()>(Resolution::<()>::NotDone);
        let resolved = manager.resolve(&key, not_done).await.unwrap();
        assert_eq!(resolved, Ok(Resolved::NotDone));
    }

    async fn look_up(&self) -> ResultLookup<IgnoredAny> {
        self.ask(async |locks| locks.result(lockruntime::raw(&self.key)).await)
            .await
    }

    /// The holder of the key. Panics if there is none.
    pub(crate) async fn held(&self) -> Held {
        let held = self.snapshot(&self.key).await.held;
        held.expect("somebody holds the lock")
    }

    /// Waits until the snapshot of `key` meets the condition.
    pub(crate) async fn until_of(
        &self,
        key: &str,
        what: &str,
        condition: impl Fn(&Snapshot) -> bool,
    ) {
        let start = Instant::now();
        loop {
            let snapshot = self.snapshot(key).await;
            if condition(&snapshot) {
                return;
            }
            assert!(
                start.elapsed() < TIMEOUT,
                "not within {TIMEOUT:?}: {what}: {snapshot:?}"
            );
            timing::pass(TICK).await;
        }
    }

    pub(crate) async fn until(&self, what: &str, condition: impl Fn(&Snapshot) -> bool) {
        self.until_of(&self.key, what, condition).await;
    }

    pub(crate) async fn until_waiting(&self, count: usize) {
        let what = format!("{count} wait");
        self.until(&what, |snapshot| snapshot.waiting.len() == count)
            .await;
    }

    /// Waits until nobody holds `key` or waits for it.
    pub(crate) async fn until_unused(&self, key: &str) {
        let is_unused = |snapshot: &Snapshot| *snapshot == Snapshot::default();
        self.until_of(key, "nothing is left", is_unused).await;
    }

    /// Checks that `manager` gets the lock before a long lease would end, so the last holder has released it.
    pub(crate) async fn assert_free(&self, manager: &LockManager) {
        let start = Instant::now();
        loop {
            match manager
                .lock(lockruntime::raw(&self.key))
                .try_acquire()
                .await
            {
                Ok(guard) => {
                    self.assert_by(start.elapsed(), Duration::ZERO);
                    return guard.release().await.unwrap();
                }
                Err(LockError::Busy { .. }) if start.elapsed() < TIMEOUT => {
                    timing::pass(TICK).await
                }
                Err(error) => panic!("not free after {:?}: {error}", start.elapsed()),
            }
        }
    }

    /// Checks that nothing is left in the storage. `warnings`: how many locks were lost, attempts dropped, and calls refused for a mark.
    pub(crate) async fn end(&self, warnings: usize) {
        let mut keys = self.seen.lock().unwrap().keys.clone();
        keys.insert(self.key.clone());
        for key in &keys {
            self.until_unused(key).await;
        }
        let start = Instant::now();
        loop {
            let left = self.storage.leftovers(&self.environment);
            let seen = self.seen.lock().unwrap().warnings.clone();
            if left.is_empty() && seen.len() >= warnings || start.elapsed() > TIMEOUT {
                assert!(left.is_empty(), "left in the storage: {left:#?}");
                return assert_eq!(seen.len(), warnings, "warnings: {seen:#?}");
            }
            timing::pass(TICK).await;
        }
    }
}
