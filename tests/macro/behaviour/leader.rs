//! A healthy leader and its followers never count as stuck.

use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use lockruntime::testing::TestLocks;
use lockruntime::{Event, LockError, distributed_lock};
use tokio::task::JoinHandle;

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

/// Runs a holder and a waiter of each call for a minute, and returns the keys that were reported.
async fn list_stuck<F: Future>(calls: impl Fn() -> F) -> Vec<String> {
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
    let both = manager.scope(async { tokio::join!(calls(), calls()) });
    assert!(
        tokio::time::timeout(Duration::from_secs(60), both)
            .await
            .is_err()
    );
    stuck.lock().unwrap().clone()
}

fn give_up(error: LockError) -> ! {
    panic!("{error}")
}

#[tokio::test(start_paused = true)]
async fn only_a_function_that_should_end_counts_as_stuck() {
    let calls = || async {
        let manager = lockruntime::LockManager::current().unwrap();
        tokio::join!(
            lead(),
            lead_forever(),
            lead_until_an_error(),
            hang(),
            manager.lock("by hand").endless().run(pending::<()>)
        )
    };
    assert_eq!(list_stuck(calls).await, ["stuck", "stuck"]);
}

#[tokio::test(start_paused = true)]
async fn never_is_endless_from_a_macro_under_async_trait_and_as_infallible() {
    macro_rules! leader {
        ($name:ident, $key:literal, $ret:ty) => {
            #[distributed_lock(key = $key, or_else = |error| give_up(error))]
            async fn $name() -> $ret {
                pending().await
            }
        };
    }
    leader!(from_a_macro, "from a macro", !);
    leader!(in_a_result, "in a result", Result<!, ()>);

    #[distributed_lock(key = "bare", or_else = give_up)]
    async fn bare() -> Infallible {
        pending().await
    }

    #[async_trait]
    trait Job {
        async fn run(&self) -> !;
    }
    #[async_trait]
    impl Job for u8 {
        #[distributed_lock(key = "boxed", or_else = give_up)]
        async fn run(&self) -> ! {
            pending().await
        }
    }

    let calls = || async {
        tokio::select! {
            never = from_a_macro() => never,
            never = bare() => never,
            never = 1.run() => never,
            _ = in_a_result() => {}
            _ = hang() => {}
        }
    };
    assert_eq!(list_stuck(calls).await, ["stuck", "stuck"]);
}

#[tokio::test(start_paused = true)]
async fn a_function_that_only_starts_an_endless_task_counts_as_stuck() {
    type Answer<T> = Result<T, LockError>;

    #[distributed_lock(key = "starts")]
    async fn start() -> Result<JoinHandle<!>, LockError> {
        pending().await
    }
    #[distributed_lock(key = "leads")]
    async fn lead_under_an_alias() -> Answer<!> {
        pending().await
    }

    let calls = || async { tokio::join!(start(), lead_under_an_alias()) };
    assert_eq!(list_stuck(calls).await, ["starts", "starts"]);
}
