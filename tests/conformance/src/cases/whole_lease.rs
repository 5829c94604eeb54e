//! A function starts with its whole lease, however it got its lock.
//!
//! Each case stalls the backend for half a lease at the function's first statement, so that no
//! renewal can come to its help. The lease is three times the presence, which is all that a handoff
//! reserves. The cases for shared locks and for `once` are in their own modules.

use std::time::Duration;

use lockruntime::backend::Acquired;
use lockruntime::testing::FaultyBackend;
use lockruntime::{FencingToken, LockError, LockManager};

use super::Scene;
use crate::process::{BRIEF, Process};
use crate::storage::Connection;
use crate::timing;

/// How a call gets its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    Uncontended,
    FromItsOwnManager,
    FromAnotherManager,
    /// The handoff message is lost, and a heartbeat finds the lock.
    WithoutAMessage,
    AfterAnExpiredHolder,
}

const WAYS: [Way; 5] = [
    Way::Uncontended,
    Way::FromItsOwnManager,
    Way::FromAnotherManager,
    Way::WithoutAMessage,
    Way::AfterAnExpiredHolder,
];

fn lease() -> Duration {
    timing::lease() * 3
}

/// What a case's function does.
pub(super) struct Stall<'a> {
    scene: &'a Scene,
    connection: &'a dyn Connection,
    length: Duration,
    /// The token of the holder before the call.
    previous: FencingToken,
    pub(super) way: Way,
}

impl Stall<'_> {
    pub(super) fn key(&self) -> &str {
        &self.scene.key
    }

    /// Stalls the connection, and checks at the end that the backend still has the call's lock.
    pub(super) async fn outlast(&self) {
        self.connection.stall();
        timing::pass(self.length).await;
        // A renewal never creates a lock, so the key can't come back now.
        self.connection.heal();
        let held = self.scene.snapshot(self.key()).await.held;
        let is_ours = held.is_some_and(|held| held.token > self.previous);
        assert!(is_ours, "{:?}: the key is free", self.way);
    }
}

/// The lease that the backend grants, which may be less than requested, and that grant's token.
async fn probe_lease(other: &Process) -> (Duration, FencingToken) {
    let ticket = other.ticket_with(|request| request.lease = lease());
    let acquired = other.acquire(&ticket).await;
    let Acquired::Held { token, lease } = acquired else {
        panic!("the key should be free: {acquired:?}")
    };
    _ = other.release(&ticket).await;
    (lease, token)
}

fn fragile_manager(scene: &Scene, way: Way) -> (LockManager, Box<dyn Connection>) {
    let (builder, connection) = if way == Way::WithoutAMessage {
        let (backend, connection) = scene.storage.fragile();
        let deaf = FaultyBackend::new(backend);
        deaf.lose_handoffs();
        (LockManager::builder().backend(deaf), connection)
    } else {
        scene.fragile_builder()
    };
    let manager = scene.manager_with(builder, |builder| {
        builder.lease(lease()).presence_timeout(timing::lease())
    });
    (manager, connection)
}

/// Makes `call` once for each way of getting a lock. It must succeed.
pub(super) async fn check_each_way(
    mut scene: Scene,
    call: impl AsyncFn(&LockManager, &Stall<'_>) -> Result<(), LockError>,
) {
    // A manager may still clean up after its call, so its connection stays until the end.
    let mut managers = Vec::new();
    for way in WAYS {
        // A repeated release could store an earlier call's result again, so no key is used twice.
        scene.key = format!("boleto:{way:?}");
        let other = scene.process();
        let (manager, connection) = fragile_manager(&scene, way);
        let (granted, mut previous) = probe_lease(&other).await;
        scene.until_unused(&scene.key).await;
        let ticket = other.ticket();
        let mut guard = None;
        if way == Way::FromItsOwnManager {
            let own = manager
                .lock(lockruntime::raw(&scene.key))
                .acquire()
                .await
                .unwrap();
            previous = own.fencing_token();
            guard = Some(own);
        } else if way != Way::Uncontended {
            previous = other.holds(&ticket).await;
        }
        let hand_over = async {
            if way == Way::Uncontended {
                return;
            }
            scene.until_waiting(1).await;
            if let Some(guard) = guard {
                guard.release().await.unwrap();
            } else {
                let keep = (way == Way::AfterAnExpiredHolder).then_some(BRIEF);
                _ = other
                    .release_with(&ticket, |release| release.keep = keep)
                    .await;
            }
        };
        let stall = Stall {
            scene: &scene,
            connection: &*connection,
            length: granted / 2,
            previous,
            way,
        };
        let both = async { tokio::join!(call(&manager, &stall), hand_over) };
        let (result, ()) = timing::soon("the call returns", both).await;
        assert!(result.is_ok(), "{way:?}: {result:?}");
        scene.until_unused(&scene.key).await;
        managers.push((manager, connection));
    }
    scene.end(0).await;
}

pub async fn a_function_outlasts_a_stall_of_half_its_lease(scene: Scene) {
    check_each_way(scene, async |manager, stall| {
        manager
            .lock(lockruntime::raw(stall.key()))
            .run(|| stall.outlast())
            .await
    })
    .await;
}

pub async fn a_guard_outlasts_a_stall_of_half_its_lease(scene: Scene) {
    check_each_way(scene, async |manager, stall| {
        let guard = manager
            .lock(lockruntime::raw(stall.key()))
            .acquire()
            .await?;
        stall.outlast().await;
        assert!(guard.is_held(), "{:?}", stall.way);
        guard.release().await
    })
    .await;
}

pub async fn several_keys_outlast_a_stall_of_half_their_lease(scene: Scene) {
    check_each_way(scene, async |manager, stall| {
        let keys = [stall.key(), "invoice:1"];
        manager
            .lock_all(keys.iter().map(lockruntime::raw))
            .run(|| stall.outlast())
            .await
    })
    .await;
}

pub async fn without_a_watchdog_a_function_outlasts_a_stall_of_half_its_lease(scene: Scene) {
    check_each_way(scene, async |manager, stall| {
        let request = manager.lock(lockruntime::raw(stall.key())).watchdog(false);
        request.run(|| stall.outlast()).await
    })
    .await;
}
