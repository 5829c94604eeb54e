//! Late and repeated requests with marks.

use lockruntime::backend::{AcquireRequest, AttemptEnd};

use super::Scene;
use crate::process::{BRIEF, Process, changed};
use crate::timing::LONG;

fn attempt(process: &Process) -> AcquireRequest {
    process.ticket_with(|request| (request.once, request.mark) = (true, Some(LONG)))
}

/// Takes the lock, and returns whether another ticket has a mark.
async fn is_told(process: &Process, ticket: &AcquireRequest) -> bool {
    process.holds(ticket).await;
    process.acquire_with_mark(ticket).await.1
}

async fn end(process: &Process, ticket: &AcquireRequest, how: AttemptEnd) {
    process
        .release_with(ticket, |release| release.attempt = Some(how))
        .await;
}

pub async fn a_repeated_acquire_sets_one_mark_which_a_withdrawal_removes(scene: Scene) {
    let process = scene.process();
    for _ in 0..2 {
        let ticket = attempt(&process);
        assert!(!is_told(&process, &ticket).await);
        process.withdraw(&ticket).await;
        assert_eq!(scene.mark().await, None);
    }
    scene.end(0).await;
}

pub async fn a_late_end_leaves_the_mark_of_the_next_attempt(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    let late = attempt(&process);
    process
        .holds(&changed(&late, |request| request.lease = BRIEF))
        .await;
    scene.until_expired().await;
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
        "the failure removed its own mark"
    );
    for _ in 0..2 {
        end(&other, &next, AttemptEnd::Interrupted).await;
    }
    // the lock is free, but this ticket has no mark any more
    end(&process, &late, AttemptEnd::Succeeded).await;
    process.withdraw(&late).await;
    let last = attempt(&process);
    assert!(is_told(&process, &last).await);
    end(&process, &last, AttemptEnd::Succeeded).await;
    assert_eq!(scene.mark().await, None);
    scene.end(0).await;
}
