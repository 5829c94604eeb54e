//! The limits on the keys of a call and on nesting. What is below them works, and what is above is refused before anything is locked.

use lockruntime::{LockError, LockManager, distributed_lock};

#[tokio::test]
async fn a_call_locks_ten_thousand_keys_and_no_more() {
    let locks = LockManager::memory();
    let keys: Vec<_> = (0..10_000).map(|number| format!("item:{number}")).collect();
    let all = || locks.lock_all(keys.iter().map(lockruntime::raw));
    let tokens = || async {
        lockruntime::current()
            .unwrap()
            .each()
            .map(|lock| lock.fencing_token())
            .collect::<Vec<_>>()
    };
    let (outer, nested) = all()
        .run(async || (tokens().await, all().run(&tokens).await))
        .await
        .unwrap();
    assert_eq!((outer.len(), &nested.unwrap()), (10_000, &outer));

    let one_more = keys
        .iter()
        .map(String::as_str)
        .chain(["item:last"])
        .map(lockruntime::raw);
    let too_many = locks.lock_all(one_more).run(async || {}).await;
    assert!(
        matches!(too_many, Err(LockError::InvalidKey { .. })),
        "10,001 keys: {too_many:?}"
    );

    let endless = locks
        .lock_all(std::iter::repeat("item:0"))
        .acquire()
        .await
        .unwrap_err();
    assert!(
        matches!(endless, LockError::InvalidKey { .. })
            && endless.to_string().contains("10000 keys"),
        "{endless}"
    );
    assert!(locks.list("*").await.unwrap().locks.is_empty());
}

#[distributed_lock(key = "level:<key>")]
async fn descend(key: u32, step: u32, levels: u32) -> Result<(), LockError> {
    match levels {
        1 => Ok(()),
        _ => Box::pin(descend(key + step, step, levels - 1)).await,
    }
}

/// On a thread of a test, which has a stack of 2 MiB like the workers of tokio.
#[tokio::test]
async fn calls_nest_256_deep_and_no_more() {
    let locks = LockManager::memory();
    for step in [0, 1] {
        locks.scope(descend(0, step, 256)).await.unwrap();
        let too_deep = locks.scope(descend(0, step, 257)).await;
        assert!(
            matches!(too_deep, Err(LockError::Misuse { .. })),
            "257 levels: {too_deep:?}"
        );
        let error = locks.scope(descend(0, step, u32::MAX)).await.unwrap_err();
        assert!(error.to_string().contains("256 deep"), "{error}");
        assert!(locks.list("*").await.unwrap().locks.is_empty());
    }
}
