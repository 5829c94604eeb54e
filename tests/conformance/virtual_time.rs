//! The suite in memory and in virtual time, as users test their own code (B105).

use std::sync::Mutex;

use lockruntime::LockManager;
use lockruntime::testing::TestLocks;
use tests::{logs, tidy, timing};

use crate::suite::{Connection, Storage, conformance};

/// The simulated processes.
struct Virtual(Mutex<TestLocks>);

impl Virtual {
    fn process(&self) -> TestLocks {
        let first = self.0.lock().unwrap();
        let process = first.another_process_with(|builder| {
            builder
                .lease(timing::lease())
                .heartbeat(timing::heartbeat())
                .presence_timeout(timing::presence())
                .claim_timeout(timing::presence())
        });
        process.unwrap()
    }
}

impl Storage for Virtual {
    fn start() -> Self {
        logs::listen();
        Self(Mutex::new(TestLocks::new()))
    }

    fn manager(&self) -> LockManager {
        self.process().manager().clone()
    }

    fn fragile(&self) -> (LockManager, Box<dyn Connection>) {
        let process = self.process();
        (process.manager().clone(), Box::new(process))
    }

    async fn end(&self, id: &str, warnings: usize) {
        let (manager, key) = (self.manager(), format!("boleto:{id}"));
        // virtual time passes at once, so wait for a lease and check that nothing is left
        timing::pass(timing::lease() + timing::millis(1_000)).await;
        let snapshot = manager.snapshot(&key).await.unwrap();
        assert!(
            snapshot.held.is_none() && snapshot.waiting.is_empty(),
            "left behind: {snapshot:?}"
        );
        tidy::end_of_process(&[&key], warnings);
    }
}

impl Connection for TestLocks {
    fn cut(&self) {
        TestLocks::cut(self);
    }

    fn heal(&self) {
        TestLocks::heal(self);
    }
}

conformance!(Virtual, paused);
