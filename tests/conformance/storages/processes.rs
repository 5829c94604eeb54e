//! Holders and waiters in other processes, which die or pause.

use std::time::{Duration, Instant};

use lockconformance::Storage;
use lockruntime::backend::{ProcessId, Snapshot};
use lockruntime::{LockGuard, LockManager};
use tests::process::{Api, Body, Holder, Setup};
use tests::register::Register;
use tests::server::manager_builder;
use tests::wire::ENVIRONMENT;
use tests::{check, timing};
use tokio::task::JoinHandle;

/// Longer than the wait for anything that must happen.
const LONG: Duration = Duration::from_secs(60);
const KEY: &str = "boleto:42";

/// Generates the tests. `$start` is a storage, and its URL with the test kit's `app` and `env`.
macro_rules! across_processes {
    ($start:expr) => {
        $crate::processes::across_processes! { $start =>
            the_lock_of_a_killed_holder_ends_with_its_lease
            killed_waiters_lose_their_places
            a_paused_holder_runs_no_further_statement
        }
    };
    ($start:expr => $($case:ident)*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $case() {
            let (storage, url) = $start;
            let scene = $crate::processes::Scene::new(&url);
            scene.$case().await;
            scene.end(&storage).await;
        }
    )*};
}
pub(crate) use across_processes;

pub(crate) struct Scene {
    environment: String,
    url: String,
    manager: LockManager,
    register: Register,
}

impl Scene {
    pub(crate) fn new(url: &str) -> Self {
        let environment = format!("case-{}", ProcessId::random());
        let url = url.replace(&format!("env={ENVIRONMENT}"), &format!("env={environment}"));
        let builder = manager_builder(&url).lease(LONG).claim_timeout(LONG);
        Self {
            manager: builder.release_timeout(LONG).wait(LONG).build().unwrap(),
            register: Register::start(),
            environment,
            url,
        }
    }

    pub(crate) async fn end(self, storage: &dyn Storage) {
        let is_tidy = || storage.leftovers(&self.environment).is_empty();
        timing::until("nothing is left", timing::timeout(), is_tidy).await;
    }

    fn process(&self, lease: Duration) -> Holder {
        let setup = Setup::at(self.url.clone(), &self.register).lease(lease);
        Holder::start(env!("CARGO_BIN_EXE_holder"), &setup)
    }

    fn holder(&self, body: Body) -> Holder {
        let mut holder = self.process(timing::lease());
        holder.call("holder", "42", Api::Queue, body);
        holder.entered("holder");
        holder
    }

    async fn until(&self, what: &str, condition: impl Fn(&Snapshot) -> bool) {
        let is_met = || async {
            self.manager
                .snapshot(KEY)
                .await
                .is_ok_and(|seen| condition(&seen))
        };
        timing::until_async(what, is_met).await;
    }

    /// Starts a call, and waits until it is this far back in the queue.
    async fn waiter(&self, place: usize) -> JoinHandle<LockGuard> {
        let manager = self.manager.clone();
        let waiter = tokio::spawn(async move { manager.lock(KEY).acquire().await.unwrap() });
        self.until("it waits", |seen| seen.waiting.len() == place)
            .await;
        waiter
    }

    pub(crate) async fn the_lock_of_a_killed_holder_ends_with_its_lease(&self) {
        let mut holder = self.holder(Body::UntilFinish);
        let next = self.waiter(1).await;
        assert!(!next.is_finished());
        holder.process().kill();
        let next = timing::soon("the lease ends", next).await.unwrap();
        next.release().await.unwrap();
    }

    pub(crate) async fn killed_waiters_lose_their_places(&self) {
        const WAITERS: usize = 10;
        let shared = [Api::Permits(2), Api::Read].into_iter();
        let shared = shared.filter(|_| self.manager.capabilities().shares);
        for api in shared.chain([Api::Queue]) {
            let first = self.manager.lock(KEY).acquire().await.unwrap();
            let mut dead = self.process(LONG);
            // A ticket repeats its request if PostgreSQL's listener has started meanwhile. If the
            // server executed that after the release, the dead process would get a whole lease.
            dead.connect();
            for call in 0..WAITERS {
                dead.call(&call.to_string(), "42", api, Body::UntilFinish);
            }
            self.until("all wait", |seen| seen.waiting.len() == WAITERS)
                .await;
            let next = self.waiter(WAITERS + 1).await;
            dead.process().kill();
            first.release().await.unwrap();
            let next = timing::soon("it enters", next).await.unwrap();
            next.release().await.unwrap();
        }
    }

    /// The pause is longer than the lease, and another caller gets the lock and keeps it.
    pub(crate) async fn a_paused_holder_runs_no_further_statement(&self) {
        let quiet = timing::lease() * 3 / 2;
        let mut holder = self.holder(Body::Quiet(quiet));
        holder.waits("holder");
        holder.process().stop();
        let stopped = Instant::now();
        let next = timing::soon("the lease ends", self.manager.lock(KEY).acquire());
        let next = next.await.unwrap();
        // its await ends during the pause
        timing::pass(quiet.saturating_sub(stopped.elapsed())).await;
        holder.process().resume();
        let error = holder.returned("holder");
        assert!(error.starts_with("Lost: "), "{error}");
        assert!(!holder.went_on("holder"), "it overlapped the next holder");
        // before it ends, its manager releases everything
        holder.quit();
        let token = Some(next.fencing_token());
        self.until("the next holder keeps the lock", |seen| {
            seen.held.as_ref().map(|held| held.token) == token
        })
        .await;
        next.release().await.unwrap();
        check::assert_exclusive(&self.register.events());
    }
}
