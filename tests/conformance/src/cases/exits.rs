//! However a function ends, its lock is released at once. The leases are longer than the tests, so no lock just expires.

use std::future::pending;
use std::sync::Arc;

use lockruntime::{LockError, distributed_lock};
use tokio::sync::Notify;

use super::Scene;
use crate::timing;

#[derive(Debug)]
pub(super) enum PayError {
    Lock(LockError),
    Declined,
}

impl From<LockError> for PayError {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

#[derive(Clone, Copy)]
pub(super) enum Exit {
    Value,
    QuestionMark,
    Return,
    Panic,
    Never,
}

#[distributed_lock(key = "boleto:<id>", lease = "60s", mode = "queue")]
pub(super) async fn pay(id: &str, exit: Exit, inside: Arc<Notify>) -> Result<u64, PayError> {
    inside.notify_one();
    let token = lockruntime::current()
        .expect("the body holds a lock")
        .fencing_token()
        .get();
    match exit {
        Exit::Value => {}
        Exit::QuestionMark => declined()?,
        Exit::Return => return Ok(token),
        Exit::Panic => panic!("this panic belongs to the test of {id}"),
        Exit::Never => pending().await,
    }
    Ok(token)
}

fn declined() -> Result<(), PayError> {
    Err(PayError::Declined)
}

async fn leaves(
    scene: &Scene,
    exit: Exit,
) -> Result<Result<u64, PayError>, tokio::task::JoinError> {
    let (id, manager) = (scene.id.clone(), scene.manager());
    let scope = manager.clone();
    let result =
        tokio::spawn(async move { scope.scope(pay(&id, exit, Arc::default())).await }).await;
    // a normal return waits for the release; after a panic it happens in the background
    if result.is_ok() {
        scene
            .manager()
            .lock(lockruntime::raw(&scene.key))
            .try_acquire()
            .await
            .unwrap()
            .release()
            .await
            .unwrap();
    }
    scene.assert_free(&scene.manager()).await;
    result
}

pub async fn a_value_releases_the_lock(scene: Scene) {
    assert!(leaves(&scene, Exit::Value).await.unwrap().unwrap() > 0);
    scene.end(0).await;
}

pub async fn an_error_releases_the_lock(scene: Scene) {
    let error = leaves(&scene, Exit::QuestionMark)
        .await
        .unwrap()
        .unwrap_err();
    assert!(matches!(error, PayError::Declined), "{error:?}");
    scene.end(0).await;
}

pub async fn an_early_return_releases_the_lock(scene: Scene) {
    assert!(leaves(&scene, Exit::Return).await.unwrap().unwrap() > 0);
    scene.end(0).await;
}

pub async fn a_panic_releases_the_lock(scene: Scene) {
    let panic = leaves(&scene, Exit::Panic).await.unwrap_err().into_panic();
    assert_eq!(
        panic.downcast_ref::<String>().unwrap(),
        &format!("this panic belongs to the test of {}", scene.id)
    );
    scene.end(0).await;
}

/// The task is aborted while its function runs.
pub async fn an_aborted_task_releases_the_lock(scene: Scene) {
    let (manager, inside) = (scene.manager(), Arc::new(Notify::new()));
    let task = tokio::spawn({
        let (id, inside) = (scene.id.clone(), Arc::clone(&inside));
        async move { manager.scope(pay(&id, Exit::Never, inside)).await }
    });
    timing::soon("the body begins", inside.notified()).await;
    task.abort();
    assert!(task.await.unwrap_err().is_cancelled());
    scene.assert_free(&scene.manager()).await;
    scene.end(0).await;
}

/// The call loses a race in `select!`.
pub async fn a_call_that_loses_a_select_releases_the_lock(scene: Scene) {
    let (manager, inside) = (scene.manager(), Arc::new(Notify::new()));
    tokio::select! {
        _ = manager.scope(pay(&scene.id, Exit::Never, Arc::clone(&inside))) => unreachable!("the body never ends"),
        () = timing::soon("the body begins", inside.notified()) => {}
    }
    scene.assert_free(&scene.manager()).await;
    scene.end(0).await;
}

/// A guard can be dropped outside any runtime.
pub async fn a_guard_that_is_dropped_outside_of_a_runtime_releases_the_lock(scene: Scene) {
    let guard = scene
        .manager()
        .lock(lockruntime::raw(&scene.key))
        .lease(timing::LONG)
        .acquire()
        .await
        .unwrap();
    std::thread::spawn(move || drop(guard)).join().unwrap();
    scene.assert_free(&scene.manager()).await;
    scene.end(0).await;
}

/// A manager that shuts down stops functions, refuses calls, and leaves nothing behind.
pub async fn a_shutdown_stops_functions_and_releases_their_locks(scene: Scene) {
    let (manager, inside) = (scene.manager(), Arc::new(Notify::new()));
    let task = tokio::spawn({
        let (id, inside, manager) = (scene.id.clone(), Arc::clone(&inside), manager.clone());
        async move { manager.scope(pay(&id, Exit::Never, inside)).await }
    });
    timing::soon("the body begins", inside.notified()).await;
    let waiting = tokio::spawn({
        let (key, manager) = (scene.key.clone(), manager.clone());
        async move { manager.lock(lockruntime::raw(&key)).acquire().await }
    });
    scene.until_waiting(1).await;
    timing::soon("the shutdown ends", manager.shutdown(timing::lease() / 2)).await;
    let PayError::Lock(error) = task.await.unwrap().unwrap_err() else {
        panic!("the body was not stopped")
    };
    assert!(error.is_lost(), "{error}");
    assert!(matches!(
        waiting.await.unwrap().unwrap_err(),
        LockError::ShuttingDown { .. }
    ));
    let refused = manager
        .lock(lockruntime::raw(&scene.key))
        .try_acquire()
        .await
        .unwrap_err();
    assert!(
        matches!(refused, LockError::ShuttingDown { .. }),
        "{refused}"
    );
    scene.assert_free(&scene.manager()).await;
    scene.end(1).await;
}
