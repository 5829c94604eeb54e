//! Holders in other processes, which die or pause.

use std::time::Instant;

use tests::process::{Api, Body, Holder, Setup};
use tests::register::Register;
use tests::{check, timing};

use super::{Scene, Storage};

/// A backend that other processes can reach.
pub(crate) trait Reachable: Storage {
    /// Its URL.
    fn url(&self) -> String;
}

/// Starts a process that holds the key with a short lease.
fn holding<S: Reachable>(scene: &Scene<S>, register: &Register, body: Body) -> Holder {
    let setup = Setup::at(scene.storage.url(), register).lease(timing::short_lease());
    let mut holder = Holder::start(env!("CARGO_BIN_EXE_holder"), &setup);
    holder.call("holder", &scene.id, Api::Queue, body);
    holder.entered("holder");
    holder
}

/// After `kill -9` of the holder, the next waiter gets the lock when the lease ends.
pub(crate) async fn holder_killed<S: Reachable>(scene: Scene<S>) {
    let (manager, register) = (scene.storage.manager(), Register::start());
    let mut holder = holding(&scene, &register, Body::UntilFinish);
    let next = tokio::spawn({
        let (manager, key) = (manager.clone(), scene.key.clone());
        async move { manager.lock(&key).acquire().await }
    });
    scene.until_waiting(&manager, 1).await;
    assert!(!next.is_finished());
    holder.process().kill();
    let killed = Instant::now();
    let next = timing::soon("the lease ends", next).await.unwrap().unwrap();
    let bound = timing::short_lease() + timing::heartbeat() + timing::moment();
    assert!(killed.elapsed() < bound, "{:?}", killed.elapsed());
    next.release().await.unwrap();
    scene.end(0).await;
}

/// A process dies with ten waiters. They delay the caller behind them by one presence timeout, not by one each.
pub(crate) async fn d09_waiters_killed<S: Reachable>(scene: Scene<S>) {
    let (manager, register) = (scene.storage.manager(), Register::start());
    let setup = Setup::at(scene.storage.url(), &register).lease(timing::long_lease());
    let shared = [Api::Permits(2), Api::Read].into_iter();
    let shared = shared.filter(|_| manager.capabilities().shares);
    for api in shared.chain([Api::Queue]) {
        let first = manager.lock(&scene.key).acquire().await.unwrap();
        let mut dead = Holder::start(env!("CARGO_BIN_EXE_holder"), &setup);
        for call in 0..10 {
            dead.call(&call.to_string(), &scene.id, api, Body::UntilFinish);
        }
        scene.until_waiting(&manager, 10).await;
        let next = tokio::spawn({
            let (manager, key) = (manager.clone(), scene.key.clone());
            async move { manager.lock(&key).acquire().await }
        });
        scene.until_waiting(&manager, 11).await;
        dead.process().kill();
        first.release().await.unwrap();
        let released = Instant::now();
        let next = timing::soon("it enters", next).await.unwrap().unwrap();
        let bound = timing::presence() + timing::heartbeat() + timing::moment();
        assert!(
            released.elapsed() < bound,
            "{api:?}: {:?}",
            released.elapsed()
        );
        next.release().await.unwrap();
    }
    scene.end(0).await;
}

/// A holder is paused for longer than its lease, and another caller gets the lock. When the old holder continues, its function runs no
/// further statement, and the new holder keeps the lock.
pub(crate) async fn holder_paused<S: Reachable>(scene: Scene<S>) {
    let (manager, register) = (scene.storage.manager(), Register::start());
    let lease = timing::short_lease();
    // its await ends during the pause
    let mut holder = holding(&scene, &register, Body::Quiet(lease * 2));
    holder.waits("holder");
    holder.process().stop();
    let stopped = Instant::now();
    let next = timing::soon("the lease ends", manager.lock(&scene.key).acquire());
    let next = next.await.unwrap();
    timing::pass((lease * 5 / 2).saturating_sub(stopped.elapsed())).await;
    holder.process().resume();
    let error = holder.returned("holder");
    assert!(error.starts_with("Lost: "), "{error}");
    assert!(!holder.went_on("holder"), "it overlapped the next holder");
    // before it ends, its manager releases everything
    holder.quit();
    let held = manager.snapshot(&scene.key).await.unwrap().held.unwrap();
    assert_eq!(held.token, next.fencing_token());
    assert!(next.is_held());
    next.release().await.unwrap();
    check::assert_exclusive(&register.events());
    scene.end(0).await;
}
