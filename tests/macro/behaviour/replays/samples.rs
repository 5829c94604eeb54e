//! A replay test never passes without a check, and never runs its sample's function.

use std::collections::HashSet;
use std::path::Path;
use std::time::Duration;

use lockruntime::testing::Replay;
use lockruntime::{LockError, LockManager, OnInterrupted, distributed_lock};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{IN_CI, LOCALLY, RECORDING, assert_fails, call_bank, file, read_file, replay};

#[distributed_lock(key = "invoice:<id>", once = "1h", on_interrupted = "run", when = id > 0, manager = locks)]
async fn charge<T: Serialize + DeserializeOwned>(
    locks: LockManager,
    id: u64,
) -> Result<T, LockError> {
    call_bank()
}

pub(super) async fn sample<T: Serialize + DeserializeOwned>() -> Result<T, LockError> {
    charge(LockManager::memory(), 1).await
}

async fn assert_nothing_is_recorded() {
    assert_fails(
        replay(1).check(sample::<u8>),
        &["nothing is recorded", "LOCK_RECORD=1"],
    )
    .await;
    assert!(!Path::new(&file()).exists());
}

staged! { fn only_the_variable_records_and_never_in_ci():
    LOCALLY => { assert_nothing_is_recorded().await }
    &[("LOCK_RECORD", "0")] => { assert_nothing_is_recorded().await }
    &[("LOCK_RECORD", "1"), ("CI", "true")] => { assert_nothing_is_recorded().await }
    RECORDING => {
        assert_fails(Replay::new(file()).check(sample::<u8>), &["`returning`"]).await;
        assert_fails(replay("text").check(sample::<u8>), &["isn't what the function stores"]).await;
        replay(1).check(sample::<u8>).await;
    }
    IN_CI => {
        Replay::new(file()).check(sample::<u8>).await;
        std::fs::write(file(), "# Emptied.\n").unwrap();
        assert_fails(replay(1).check(sample::<u8>), &["nothing is recorded"]).await;
    }
}

staged! { fn a_value_with_an_empty_part_is_only_recorded_on_request():
    RECORDING => {
        let value = || replay(json!({ "note": null, "items": [] }));
        assert_fails(value().check(sample::<Value>), &[r#".allow_empty("/items")"#]).await;
        let test = value().allow_empty("/items");
        assert_fails(test.check(sample::<Value>), &[r#""/note""#]).await;
        assert_fails(replay(None::<u8>).check(sample::<Option<u8>>), &["has nothing at"]).await;
        test.allow_empty("/note").check(sample::<Value>).await;
    }
}

staged! { fn the_spaces_before_a_null_survive_an_editor():
    RECORDING => { replay(Some(())).check(sample::<Option<()>>).await }
    IN_CI => {
        assert!(read_file().ends_with("value: Some null\n"));
        let sample = async || assert_eq!(sample::<Option<()>>().await.unwrap(), Some(()));
        replay(Some(())).check(sample).await;
    }
}

staged! { fn the_order_of_a_set_is_no_change():
    RECORDING => { replay(Vec::from_iter(0..20)).check(sample::<HashSet<u8>>).await }
    IN_CI => { replay(Vec::from_iter(0..20)).check(sample::<HashSet<u8>>).await }
}

staged! { fn a_spawned_call_is_answered_too():
    RECORDING => { replay(1).check(async || tokio::spawn(sample::<u8>()).await).await }
    IN_CI => {
        let on_other_threads = || {
            let runtime = tokio::runtime::Runtime::new().unwrap();
            let handle = runtime.handle();
            let blocking = async || {
                let own = handle.clone();
                handle.spawn_blocking(move || own.block_on(sample::<u8>())).await
            };
            runtime.block_on(replay(1).check(blocking));
            runtime.block_on(replay(1).check(async || tokio::spawn(sample::<u8>()).await));
        };
        std::thread::spawn(on_other_threads).join().unwrap();
    }
}

staged! { fn a_call_that_comes_after_its_sample_does_not_run():
    RECORDING => {
        let mut task = None;
        let (start, started) = tokio::sync::watch::channel(());
        let test = replay(1);
        let detached = test.check(async || {
            let mut started = started.clone();
            task = Some(tokio::spawn(async move {
                started.changed().await.unwrap();
                sample::<u8>().await
            }));
        });
        assert_fails(detached, &["made no call with `once`"]).await;
        start.send(()).unwrap();
        let error = task.unwrap().await.unwrap().unwrap_err();
        assert!(error.to_string().contains("outlived the sample"), "{error}");
    }
}

staged! { fn a_retry_that_a_passing_sample_leaves_behind_does_not_run():
    RECORDING => {
        let mut tasks = Vec::new();
        let (start, started) = tokio::sync::watch::channel(());
        let with_retries = async || {
            let retry = |mut started: tokio::sync::watch::Receiver<()>| async move {
                started.changed().await.unwrap();
                sample::<u8>().await
            };
            tasks.push(tokio::spawn(retry(started.clone())));
            let (runtime, blocking) = (tokio::runtime::Handle::current(), retry(started.clone()));
            tasks.push(tokio::task::spawn_blocking(move || runtime.block_on(blocking)));
            sample::<u8>().await
        };
        replay(1).check(with_retries).await;
        start.send(()).unwrap();
        for task in tasks {
            let error = task.await.unwrap().unwrap_err();
            assert!(error.to_string().contains("outlived the sample"), "{error}");
        }
    }
}

staged! { fn a_sample_must_make_exactly_one_call_that_can_be_replayed():
    RECORDING => {
        let test = replay(1);
        let twice = test.check(async || (sample::<u8>().await, sample::<u8>().await));
        assert_fails(twice, &["several calls"]).await;
        let unlocked = test.check(async || charge::<u8>(LockManager::memory(), 0).await);
        assert_fails(unlocked, &["`when` is false"]).await;
        let without_once = test.check(async || {
            lockruntime::start_effect();
            call_bank::<u8>()
        });
        assert_fails(without_once, &["`start_effect`"]).await;
        assert_fails(async { drop(replay(1)) }, &["nothing was checked"]).await;
        assert!(!Path::new(&file()).exists());
    }
}

#[distributed_lock(key = "customer")]
async fn charge_with_builder(cents: &str) -> Result<u8, LockError> {
    let locks = LockManager::memory();
    let once = locks
        .lock("invoice 1 ")
        .once(Duration::MAX)
        .fingerprint(cents);
    let done = once
        .on_interrupted(OnInterrupted::Run)
        .run(async || call_bank());
    Ok(done.await??.value)
}

staged! { fn the_builder_is_covered_also_inside_a_plain_lock():
    RECORDING => { replay(1).check(async || charge_with_builder("100").await).await }
    IN_CI => {
        let test = replay(1);
        test.check(async || assert_eq!(charge_with_builder("100").await.unwrap(), 1)).await;
        test.refuses(async || charge_with_builder("999").await).await;
        let changed = test.check(async || charge_with_builder("1.00").await);
        assert_fails(changed, &[r#"from "100" to "1.00""#]).await;
    }
}

staged! { fn a_test_on_another_runtime_is_not_disturbed():
    RECORDING => {
        #[distributed_lock(key = "invoice:1", once = "1h", on_interrupted = "run")]
        async fn ordinary() -> Result<u8, LockError> {
            Ok(2)
        }
        let other_test = || {
            let runtime = tokio::runtime::Runtime::new().unwrap();
            runtime.block_on(LockManager::memory().scope(ordinary())).unwrap()
        };
        let beside = async || {
            assert_eq!(std::thread::spawn(other_test).join().unwrap(), 2);
            sample::<u8>().await
        };
        replay(1).check(beside).await;
        assert_eq!(LockManager::memory().scope(ordinary()).await.unwrap(), 2);
    }
}
