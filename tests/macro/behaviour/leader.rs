//! A healthy leader and its followers never count as stuck.

use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{Event, LockError, distributed_lock};

#[distributed_lock(key = "by its type")]
async fn lead() -> Result<Infallible, LockError> {
    pending().await
}

#[distributed_lock(key = "by the never type")]
async fn lead_forever() -> Result<!, LockError> {
    pending().await
}

#[distributed_lock(key = "by its argument", endless = true)]
async fn lead_until_an_error() -> Result<(), LockError> {
    pending().await
}

#[distributed_lock(key = "stuck")]
async fn hang() -> Result<Result<(), Infallible>, LockError> {
    pending().await
}

#[tokio::test(start_paused = true)]
async fn only_a_function_that_should_end_counts_as_stuck() {
    let stuck = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&stuck);
    let locks = TestLocks::with(|builder| {
        builder
            .warn_after(Duration::from_secs(10))
            .on_event(move |event| {
                if let Event::StuckHold { lock, .. } | Event::StuckWait { lock, .. } = event {
                    seen.lock().unwrap().push(lock.key.to_string());
                }
            })
    });
    let locks = locks.unwrap();
    let manager = locks.manager();
    let process = || async {
        tokio::join!(
            lead(),
            lead_forever(),
            lead_until_an_error(),
            hang(),
            manager.lock("by hand").endless().run(pending::<()>())
        )
    };
    let both = manager.scope(async { tokio::join!(process(), process()) });
    assert!(
        tokio::time::timeout(Duration::from_secs(60), both)
            .await
            .is_err()
    );
    assert_eq!(*stuck.lock().unwrap(), ["stuck", "stuck"]);
}
