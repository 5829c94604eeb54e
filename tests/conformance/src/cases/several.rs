//! Calls with several keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lockruntime::LockError;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Scene;
use crate::timing;

/// Keys of this scene: `boleto:<id>` and others, which its end also checks.
fn keys(scene: &Scene, names: [&str; 3]) -> [String; 3] {
    names.map(|name| format!("{}:{name}", scene.key))
}

async fn assert_free(scene: &Scene, key: &str) {
    assert_eq!(scene.snapshot(key).await.held, None, "{key}");
    scene.until_unused(key).await;
}

/// Each key has its own record and token. The held lock stands for all keys, and returns each in the order of the call.
pub async fn each_key_has_its_own_record_and_token(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    // not sorted, and one key twice
    let [c, a, b] = &keys(&scene, ["c", "a", "b"]);
    let given = [c, a, b, a].map(lockruntime::raw);
    let guard = manager
        .lock_all(&given)
        .lease(timing::LONG / 2)
        .acquire()
        .await
        .unwrap();
    let named: Vec<_> = guard
        .each()
        .map(|held_lock| held_lock.key().to_string())
        .collect();
    assert_eq!(named, [c, a, b].map(|key| &**key));
    assert_eq!(guard.key().as_str(), c);
    assert!(guard.is_held() && guard.remaining() <= timing::LONG / 2);
    let held_lock = guard.held_lock();
    for key in [a, b, c] {
        let held = scene.snapshot(key).await.held.unwrap();
        let part = held_lock.of(lockruntime::raw(key)).unwrap();
        assert_eq!(
            (held.owner, held.token),
            (part.owner_token(), part.fencing_token())
        );
        assert!(part.is_held());
        let busy = other
            .lock(lockruntime::raw(key))
            .try_acquire()
            .await
            .unwrap_err();
        assert!(busy.is_busy() && busy.key() == key, "{busy}");
    }
    assert!(held_lock.of("boleto").is_none());
    // as long as one of the keys is locked
    guard.extend(timing::LONG).await.unwrap();
    assert!(guard.remaining() > timing::LONG / 2);
    guard.release().await.unwrap();
    for key in [a, b, c] {
        assert_free(&scene, key).await;
    }
    let again = manager.lock_all(&given).try_acquire().await.unwrap();
    for (before, after) in held_lock.each().zip(again.each()) {
        assert!(after.fencing_token() > before.fencing_token());
    }
    drop(again);
    scene.end(0).await;
}

/// Somebody else holds the second key. The call is refused and holds no key when it returns, in spite of `min_hold`.
pub async fn a_refused_call_holds_no_key(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let [a, b, c] = &keys(&scene, ["a", "b", "c"]);
    let taken = other.lock(lockruntime::raw(b)).acquire().await.unwrap();
    let request = || {
        manager
            .lock_all([a, b, c].map(lockruntime::raw))
            .min_hold(timing::LONG)
    };
    let start = Instant::now();
    let error = request().try_acquire().await.unwrap_err();
    assert!(
        matches!(error, LockError::Busy { .. }) && error.key() == b,
        "{error:?}"
    );
    scene.assert_by(start.elapsed(), Duration::ZERO);
    for key in [a, c] {
        assert_free(&scene, key).await;
    }
    let ran = AtomicU64::new(0);
    let body = async || ran.fetch_add(1, Ordering::SeqCst);
    let error = request().wait(timing::millis(100)).run(body).await;
    let error = error.unwrap_err();
    assert!(matches!(error, LockError::WaitTimedOut { .. }), "{error:?}");
    assert_eq!(ran.load(Ordering::SeqCst), 0);
    for key in [a, c] {
        scene.until_unused(key).await;
    }
    taken.release().await.unwrap();
    let empty = manager.lock_all([""; 0]).acquire().await.unwrap_err();
    assert!(matches!(empty, LockError::InvalidKey { .. }), "{empty:?}");
    scene.end(0).await;
}

/// One `wait` is for all keys together.
pub async fn one_wait_is_for_all_keys(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let [a, b, _] = &keys(&scene, ["a", "b", "c"]);
    let (first, second) = (
        other.lock(lockruntime::raw(a)).acquire().await.unwrap(),
        other.lock(lockruntime::raw(b)).acquire().await.unwrap(),
    );
    let wait = timing::millis(600);
    let start = Instant::now();
    let call = tokio::spawn({
        let (manager, keys) = (manager.clone(), [b.clone(), a.clone()]);
        async move {
            let call = manager.lock_all(keys.iter().map(lockruntime::raw));
            call.wait(wait).acquire().await.map(drop).unwrap_err()
        }
    });
    timing::pass(wait * 2 / 3).await;
    first.release().await.unwrap();
    let error = timing::soon("the wait ends", call).await.unwrap();
    let took = start.elapsed();
    scene.assert_at(took, wait);
    let LockError::WaitTimedOut { waited, .. } = error else {
        panic!("{error:?}")
    };
    assert!(waited >= wait, "{waited:?} is that of one key");
    // on a busy machine the wait may be over before the first key is free
    assert!(error.key() == b || !scene.is_virtual(), "{error}");
    scene.until_unused(a).await;
    second.release().await.unwrap();
    scene.end(0).await;
}

/// Callers of two managers that name their keys in opposite orders all succeed, one at a time for each key.
pub async fn opposite_orders_do_not_deadlock(scene: Scene) {
    let [a, b, c] = keys(&scene, ["a", "b", "c"]);
    let orders = [
        [a.clone(), b.clone()],
        [b.clone(), a],
        [c.clone(), b.clone()],
        [b, c],
    ];
    let inside: Arc<[AtomicU64; 3]> = Arc::default();
    let mut tasks = JoinSet::new();
    let managers = [scene.manager(), scene.manager()];
    for task in 0..8 {
        let (manager, keys) = (managers[task % 2].clone(), orders[task / 2].clone());
        let inside = Arc::clone(&inside);
        tasks.spawn(async move {
            for _ in 0..5 {
                let body = async || {
                    let held_lock = lockruntime::current().unwrap();
                    let places: Vec<_> = held_lock
                        .each()
                        .map(|held_lock| {
                            "abc".find(
                                &held_lock.key().as_str()[held_lock.key().as_str().len() - 1..],
                            )
                        })
                        .collect();
                    for index in places.iter().flatten() {
                        let before = inside[*index].fetch_add(1, Ordering::SeqCst);
                        assert_eq!(before, 0, "another body runs under {index}");
                    }
                    assert_eq!(places.len(), 2);
                    timing::pass(timing::millis(1)).await;
                    for index in places.iter().flatten() {
                        inside[*index].fetch_sub(1, Ordering::SeqCst);
                    }
                };
                let call = manager.lock_all(keys.iter().map(lockruntime::raw));
                call.wait(timing::TIMEOUT).run(body).await.unwrap();
            }
        });
    }
    tasks.join_all().await;
    scene.end(0).await;
}

/// A call that is dropped while it waits for its second key releases the first one.
pub async fn a_call_that_is_dropped_half_way_releases_its_keys(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let [a, b, _] = &keys(&scene, ["a", "b", "c"]);
    let taken = other.lock(lockruntime::raw(b)).acquire().await.unwrap();
    let call = tokio::spawn({
        let (manager, keys) = (manager.clone(), [a.clone(), b.clone()]);
        async move {
            let call = manager
                .lock_all(keys.iter().map(lockruntime::raw))
                .lease(timing::LONG);
            call.acquire().await.map(drop)
        }
    });
    scene
        .until_of(b, "it waits for the second", |snapshot| {
            !snapshot.waiting.is_empty()
        })
        .await;
    assert!(
        other
            .lock(lockruntime::raw(a))
            .try_acquire()
            .await
            .unwrap_err()
            .is_busy()
    );
    call.abort();
    let first = timing::soon(
        "the first is released",
        other.lock(lockruntime::raw(a)).acquire(),
    );
    first.await.unwrap().release().await.unwrap();
    scene
        .until_of(b, "it waits no longer", |snapshot| {
            snapshot.waiting.is_empty()
        })
        .await;
    taken.release().await.unwrap();
    scene.end(0).await;
}

/// A nested call uses the keys that its call chain holds, and locks the others. At its end it only releases those others.
pub async fn a_nested_call_locks_and_releases_only_the_missing_keys(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let [a, b, c] = &keys(&scene, ["a", "b", "c"]);
    let outer = async || {
        let held_lock = lockruntime::current().unwrap();
        let [of_b, of_c] =
            [b, c].map(|key| held_lock.of(lockruntime::raw(key)).unwrap().fencing_token());
        let all = [c, b, a].map(lockruntime::raw);
        let inner = async || {
            let held_lock = lockruntime::current().unwrap();
            let tokens: Vec<_> = held_lock
                .each()
                .map(|held_lock| held_lock.fencing_token())
                .collect();
            assert_eq!(tokens[..2], [of_c, of_b]);
            assert!(
                other
                    .lock(lockruntime::raw(a))
                    .try_acquire()
                    .await
                    .unwrap_err()
                    .is_busy()
            );
            // nested calls of one of the keys, and of all
            manager
                .lock(lockruntime::raw(b))
                .run(async || {})
                .await
                .unwrap();
            manager.lock_all(&all).run(async || {}).await.unwrap();
            held_lock.release().await.unwrap();
            // its own key is released, the outer call's are not
            assert!(
                held_lock.of(lockruntime::raw(b)).unwrap().is_held()
                    && !held_lock.of(lockruntime::raw(a)).unwrap().is_held()
            );
        };
        manager.lock_all(&all).run(inner).await.unwrap();
        assert!(held_lock.is_held());
        assert_free(&scene, a).await;
        for key in [b, c] {
            assert!(
                other
                    .lock(lockruntime::raw(key))
                    .try_acquire()
                    .await
                    .unwrap_err()
                    .is_busy()
            );
        }
        // a guard can't be nested under a lock: the call returns an error, and holds nothing
        let guard = manager.lock_all(&all).acquire().await.unwrap_err();
        let strict = manager
            .lock_all(&all)
            .reentrant(false)
            .run(async || {})
            .await;
        for error in [guard, strict.unwrap_err()] {
            assert!(matches!(error, LockError::SelfDeadlock { .. }), "{error:?}");
        }
        let refused = manager.lock_all(&all).try_acquire().await.unwrap_err();
        assert!(refused.is_busy(), "{refused:?}");
        timing::soon(
            "the first of them is released",
            other.lock(lockruntime::raw(a)).acquire(),
        )
        .await
        .unwrap()
    };
    let keys = [b, c].map(lockruntime::raw);
    let guard = manager.lock_all(keys).run(outer).await.unwrap();
    guard.release().await.unwrap();
    for key in [a, b, c] {
        assert_free(&scene, key).await;
    }
    scene.end(0).await;
}

/// Concurrent nested calls take turns for each key.
pub async fn nested_calls_take_turns_for_each_key(scene: Scene) {
    let manager = scene.manager();
    let [a, b, _] = &keys(&scene, ["a", "b", "c"]);
    let inside = AtomicU64::new(0);
    let nested = |keys: Vec<&'static str>| {
        let (manager, inside, scene) = (&manager, &inside, &scene);
        async move {
            let keys: Vec<_> = keys
                .iter()
                .map(|name| format!("{}:{name}", scene.key))
                .collect();
            for _ in 0..5 {
                let body = async || {
                    assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "two bodies");
                    timing::pass(timing::millis(1)).await;
                    inside.fetch_sub(1, Ordering::SeqCst);
                };
                let call = manager.lock_all(keys.iter().map(lockruntime::raw));
                call.run(body).await.unwrap();
            }
        }
    };
    let body = async || {
        tokio::join!(
            nested(vec!["a", "b"]),
            nested(vec!["b", "a"]),
            nested(vec!["b"])
        )
    };
    let call = manager.lock_all([a, b].map(lockruntime::raw));
    timing::soon("all are through", call.run(body))
        .await
        .unwrap();
    scene.end(0).await;
}

/// The call waits for its second key for longer than a lease. Its function still has a whole lease, and no more.
pub async fn without_a_watchdog_the_lease_begins_with_the_last_key(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let [a, b, _] = &keys(&scene, ["a", "b", "c"]);
    let lease = timing::lease();
    let taken = other.lock(lockruntime::raw(b)).acquire().await.unwrap();
    let request = manager
        .lock_all([a, b].map(lockruntime::raw))
        .watchdog(false)
        .lease(lease)
        .wait(timing::TIMEOUT);
    let call = request.run(std::future::pending::<()>);
    let free = async {
        timing::pass(lease * 5 / 4).await;
        let freed = Instant::now();
        taken.release().await.unwrap();
        freed
    };
    let (ended, freed) = tokio::join!(call, free);
    // from here on it has one lease, which isn't renewed
    assert!(
        matches!(ended, Err(LockError::HoldCapReached { .. })),
        "{ended:?}"
    );
    let took = freed.elapsed();
    assert!(took > lease * 3 / 4, "{took:?}");
    scene.assert_by(took, lease * 3 / 2);
    scene.end(0).await;
}
