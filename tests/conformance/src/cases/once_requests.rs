//! Late and repeated requests with results.

use lockruntime::backend::{AcquireRequest, Acquired, Released, StoredResult};

use super::Scene;
use crate::process::{BRIEF, Process};
use crate::timing::LONG;

fn once(process: &Process) -> AcquireRequest {
    process.ticket_with(|request| request.once = true)
}

async fn store(process: &Process, ticket: &AcquireRequest, text: &[u8]) -> Released {
    let result = Some(StoredResult::new(text, LONG));
    process
        .release_with(ticket, |release| release.result = result)
        .await
}

pub(super) async fn assert_done(process: &Process, ticket: &AcquireRequest, text: &[u8]) {
    let result = text.into();
    assert_eq!(process.acquire(ticket).await, Acquired::Done { result });
}

pub(super) async fn forget(process: &Process, ticket: &AcquireRequest) {
    assert!(
        process
            .backend
            .result(&ticket.record, true)
            .await
            .unwrap()
            .is_some()
    );
}

pub async fn the_first_result_stays_as_it_was_stored(scene: Scene) {
    let (process, text) = (scene.process(), b"pay \n\"\0\xff'\\");
    let ticket = once(&process);
    process.holds(&ticket).await;
    assert_eq!(store(&process, &ticket, text).await, Released::Free);
    assert_eq!(store(&process, &ticket, text).await, Released::NotHeld);
    _ = store(&process, &once(&process), b"pay \nlate").await;
    // even a late copy of the request that has run the function
    assert_done(&process, &ticket, text).await;
    assert_done(&process, &once(&process), text).await;
    forget(&process, &ticket).await;
    scene.end(0).await;
}

pub async fn a_late_result_without_a_mark_needs_a_free_lock(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    let late = process.ticket_with(|request| (request.once, request.lease) = (true, BRIEF));
    process.holds(&late).await;
    scene.until_expired().await;
    let next = once(&other);
    let token = other.holds(&next).await;
    assert_eq!(store(&process, &late, b"pay \n1").await, Released::NotHeld);
    assert_eq!(scene.result().await, None);
    scene.assert_holder(&next, token).await;
    _ = other.release(&next).await;
    _ = store(&process, &late, b"pay \n1").await;
    assert_done(&other, &once(&other), b"pay \n1").await;
    forget(&process, &late).await;
    scene.end(0).await;
}

pub async fn a_result_removes_the_tickets_with_once_for_good(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    let (holder, waiter, plain) = (once(&process), once(&other), other.ticket());
    process.holds(&holder).await;
    other.waits(&waiter).await;
    other.waits(&plain).await;
    _ = store(&process, &holder, b"pay \n1").await;
    assert_done(&other, &waiter, b"pay \n1").await;
    other.holds(&plain).await;
    assert_eq!(other.heartbeat(&waiter).await.first, None);
    assert_eq!(other.release(&plain).await, Released::Free);
    forget(&process, &holder).await;
    scene.end(0).await;
}
