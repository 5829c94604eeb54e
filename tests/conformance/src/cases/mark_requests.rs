//! Late and repeated requests with marks.

use lockruntime::backend::{AcquireRequest, AttemptEnd, Released, StoredResult};

use super::Scene;
use super::once_requests::{assert_done, forget};
use crate::process::{BRIEF, Process, changed};
use crate::timing::LONG;

pub(super) fn attempt(process: &Process) -> AcquireRequest {
    process.ticket_with(|request| (request.once, request.mark) = (true, Some(LONG)))
}

/// Takes the lock, and returns whether another ticket has a mark.
async fn is_told(process: &Process, ticket: &AcquireRequest) -> bool {
    process.holds(ticket).await;
    process.acquire_with_mark(ticket).await.1
}

pub(super) async fn end(process: &Process, ticket: &AcquireRequest, how: AttemptEnd) {
    _ = process
        .release_with(ticket, |release| release.attempt = Some(how))
        .await;
}

pub(super) async fn succeed(process: &Process, ticket: &AcquireRequest, text: &[u8]) -> Released {
    let released = process.release_with(ticket, |release| {
        release.attempt = Some(AttemptEnd::Succeeded);
        release.result = Some(StoredResult::new(text, LONG));
    });
    released.await
}

/// An attempt whose lease is over.
pub(super) async fn expired(scene: &Scene, process: &Process) -> AcquireRequest {
    let late = changed(&attempt(process), |request| request.lease = BRIEF);
    process.holds(&late).await;
    scene.until_expired().await;
    late
}

pub async fn a_repeated_acquire_sets_one_mark_which_a_withdrawal_removes(scene: Scene) {
    let process = scene.process();
    for _ in 0..2 {
        let ticket = attempt(&process);
        assert!(!is_told(&process, &ticket).await);
        _ = process.withdraw(&ticket).await;
        scene.assert_no_mark().await;
    }
    scene.end(0).await;
}

pub async fn a_late_end_leaves_the_mark_of_the_next_attempt(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    let late = expired(&scene, &process).await;
    let next = attempt(&other);
    assert!(is_told(&other, &next).await);
    for how in [
        AttemptEnd::Succeeded,
        AttemptEnd::Failed,
        AttemptEnd::Failed,
    ] {
        end(&process, &late, how).await;
    }
    assert!(
        !is_told(&other, &next).await,
        "the late ticket removed its own mark"
    );
    for _ in 0..2 {
        end(&other, &next, AttemptEnd::Interrupted).await;
    }
    // the lock is free, but this ticket has no mark any more
    end(&process, &late, AttemptEnd::Succeeded).await;
    _ = process.withdraw(&late).await;
    let last = attempt(&process);
    assert!(is_told(&process, &last).await);
    end(&process, &last, AttemptEnd::Succeeded).await;
    scene.assert_no_mark().await;
    scene.end(0).await;
}

pub async fn a_late_result_is_stored_while_another_ticket_holds_the_lock(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    // a call without `once`, and a retry that returns an error
    for holder in [other.ticket(), attempt(&other)] {
        let (late, waiter) = (expired(&scene, &process).await, attempt(&other));
        let token = other.holds(&holder).await;
        other.waits(&waiter).await;
        let released = succeed(&process, &late, b"pay \n1").await;
        assert_eq!(released, Released::NotHeld);
        scene.assert_holder(&holder, token).await;
        assert_eq!(other.heartbeat(&waiter).await.first, None);
        assert_done(&other, &waiter, b"pay \n1").await;
        end(&other, &holder, AttemptEnd::Failed).await;
        assert_done(&other, &attempt(&other), b"pay \n1").await;
        scene.assert_no_mark().await;
        forget(&process, &late).await;
    }
    scene.end(0).await;
}

pub async fn a_late_result_gives_way_to_a_later_one(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    for arrives_first in [true, false] {
        let (late, next) = (expired(&scene, &process).await, attempt(&other));
        other.holds(&next).await;
        if arrives_first {
            _ = succeed(&process, &late, b"pay \n1").await;
        }
        _ = succeed(&other, &next, b"pay \n2").await;
        _ = succeed(&process, &late, b"pay \n1").await;
        assert_done(&other, &attempt(&other), b"pay \n2").await;
        forget(&process, &late).await;
    }
    scene.end(0).await;
}

pub async fn a_late_result_stays_out_of_a_held_key_that_was_forgotten(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    for was_stored in [false, true] {
        let (late, holder) = (expired(&scene, &process).await, other.ticket());
        other.holds(&holder).await;
        if was_stored {
            _ = succeed(&process, &late, b"pay \n1").await;
        }
        let forgotten = other.backend.result(&late.record, true).await;
        assert_eq!(forgotten.unwrap().is_some(), was_stored);
        _ = succeed(&process, &late, b"pay \n1").await;
        assert_eq!(scene.result().await, None);
        _ = other.release(&holder).await;
    }
    scene.end(0).await;
}
