//! Arrival numbers and handoffs on a storage with `fifo`.

use lockruntime::Mode;
use lockruntime::backend::{Acquired, Released};

use super::Scene;
use crate::process::{BRIEF, changed};
use crate::timing::{self, LONG};

pub async fn arrival_numbers_and_tokens_come_from_one_counter(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    let mut holder = process.ticket();
    let mut numbers = vec![process.holds(&holder).await.get()];
    for _ in 0..5 {
        let next = other.ticket();
        let (number, _) = other.waits(&next).await;
        assert_eq!(other.waits(&next).await, (number, 0), "a repeated request");
        _ = other.withdraw(&next).await;
        numbers.extend([number, other.waits(&next).await.0]);
        _ = process.release(&holder).await;
        numbers.push(other.holds(&next).await.get());
        holder = next;
    }
    assert!(numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
    _ = other.release(&holder).await;
    scene.end(0).await;
}

pub async fn a_repeated_release_hands_off_once(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    let (holder, first, second) = (process.ticket(), other.ticket(), other.ticket());
    process.holds(&holder).await;
    other.waits(&first).await;
    let (number, _) = other.waits(&second).await;
    assert_eq!(process.release(&holder).await, Released::HandedOff);
    let token = scene.held().await.token;
    assert_eq!(process.release(&holder).await, Released::NotHeld);
    assert_eq!(other.heartbeat(&second).await.first, Some(number));
    // the message may have been lost, so the ticket asks again
    assert_eq!(other.holds(&first).await, token);
    assert_eq!(other.waits(&second).await, (number, 0));
    _ = other.withdraw(&second).await;
    _ = other.release(&first).await;
    scene.end(0).await;
}

pub async fn a_withdrawal_after_a_handoff_passes_the_lock_on(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    let (holder, leaves, next) = (process.ticket(), other.ticket(), process.ticket());
    process.holds(&holder).await;
    other.waits(&leaves).await;
    process.waits(&next).await;
    _ = process.release(&holder).await;
    assert_eq!(other.withdraw(&leaves).await, Released::HandedOff);
    assert_eq!(other.withdraw(&leaves).await, Released::NotHeld);
    assert_eq!(scene.held().await.owner, next.ticket);
    _ = process.release(&next).await;
    scene.end(0).await;
}

/// It is the shorter of presence and lease, and only the ticket's own requests extend it.
pub async fn the_first_lease_after_a_handoff_is_short(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    for (lease, presence) in [(LONG, LONG / 2), (LONG / 2, LONG)] {
        let holder = process.ticket();
        process.holds(&holder).await;
        let next = other
            .ticket_with(|request| (request.lease, request.presence_timeout) = (lease, presence));
        let behind = changed(&other.ticket(), |request| {
            request.presence_timeout = presence
        });
        let sent = tokio::time::Instant::now();
        other.waits(&next).await;
        other.waits(&behind).await;
        _ = process.release(&holder).await;
        let long = changed(&next, |request| {
            (request.lease, request.presence_timeout) = (LONG, LONG)
        });
        other.heartbeat(&long).await;
        let held = scene.held().await;
        assert_eq!(held.owner, next.ticket);
        assert!(held.left <= LONG / 2, "{held:?}");
        assert!(held.left + sent.elapsed() >= LONG / 2 - BRIEF, "{held:?}");
        other.renew(&long, held.token).await;
        assert!(scene.held().await.left > LONG / 2);
        _ = other.withdraw(&behind).await;
        _ = other.release(&next).await;
    }
    scene.end(0).await;
}

pub async fn a_handoff_in_the_reply_has_the_full_lease(scene: Scene) {
    let process = scene.process();
    let holder = process.ticket();
    process.holds(&holder).await;
    let next = process.ticket_with(|request| request.presence_timeout = LONG / 2);
    let (number, _) = process.waits(&next).await;
    let released = process.release(&holder).await;
    let held = scene.held().await;
    assert_eq!(held.owner, next.ticket);
    if let Released::HandedOffHere(handoff) = released {
        assert_eq!((handoff.ticket, handoff.number), (next.ticket, number));
        assert_eq!(handoff.token, held.token);
        assert!(held.left > LONG / 2, "{held:?}");
    } else {
        assert_eq!(released, Released::HandedOff);
    }
    _ = process.release(&next).await;
    scene.end(0).await;
}

/// Whoever sends the next request, the lock of a dead holder goes to the first ticket.
pub async fn an_expired_lock_goes_to_the_first_ticket(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    for by in ["a heartbeat", "a newcomer", "the second ticket"] {
        let (holder, first, second) = (process.ticket(), other.ticket(), process.ticket());
        process.holds(&holder).await;
        other.waits(&first).await;
        let (number, _) = process.waits(&second).await;
        _ = process
            .release_with(&holder, |release| release.keep = Some(BRIEF))
            .await;
        timing::pass(BRIEF).await;
        let is_over = |held: &lockruntime::backend::Held| held.owner != holder.ticket;
        scene
            .until("the lease ends", |snapshot| {
                snapshot.held.as_ref().is_none_or(is_over)
            })
            .await;
        match by {
            "a heartbeat" => assert_eq!(process.heartbeat(&second).await.first, Some(number)),
            "a newcomer" => {
                let newcomer = process.ticket_with(|request| request.mode = Mode::Reject);
                let refused = process.acquire(&newcomer).await;
                assert!(matches!(refused, Acquired::Busy { .. }), "{refused:?}");
            }
            _ => assert_eq!(process.waits(&second).await.0, number),
        }
        assert_eq!(scene.held().await.owner, first.ticket, "{by}");
        _ = process.withdraw(&second).await;
        _ = other.release(&first).await;
    }
    scene.end(0).await;
}

/// Only a storage without `handoff_messages` may send none.
pub async fn a_message_names_the_ticket_its_number_and_its_token(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    // messages may be lost until the backend listens
    timing::until("a message arrives", async || {
        let (holder, next) = (process.ticket(), other.ticket());
        process.holds(&holder).await;
        let (number, _) = other.waits(&next).await;
        _ = process.release(&holder).await;
        let token = other.holds(&next).await;
        timing::pass(BRIEF).await;
        _ = other.release(&next).await;
        assert_eq!(process.handoff(&next), None, "it came to another channel");
        let Some(handoff) = other.handoff(&next) else {
            return !scene.capabilities().handoff_messages;
        };
        assert_eq!(handoff.number, number);
        assert!(
            [0, token.get()].contains(&handoff.token.get()),
            "{handoff:?}"
        );
        true
    })
    .await;
    scene.end(0).await;
}
