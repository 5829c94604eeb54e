//! Requests that are executed twice, late or out of order, on every storage.

use std::time::{Duration, SystemTime};

use lockruntime::backend::{Acquired, HeartbeatRequest, Released, RenewRequest, Renewed};
use lockruntime::{FencingToken, Mode, Sharing};

use super::Scene;
use crate::process::{BRIEF, changed};
use crate::timing::{self, LONG};

pub async fn a_repeated_acquire_only_lengthens_its_lease(scene: Scene) {
    let process = scene.process();
    let ticket = process.ticket_with(|request| request.lease = LONG / 2);
    let mut token = process.holds(&ticket).await;
    for (lease, mode) in [
        (LONG, Mode::Queue),
        (BRIEF, Mode::Queue),
        (BRIEF, Mode::Reject),
    ] {
        let again = changed(&ticket, |request| {
            (request.lease, request.mode) = (lease, mode)
        });
        let before = std::mem::replace(&mut token, process.holds(&again).await);
        assert!(token == before || token > before && !scene.capabilities().fifo);
        assert!(scene.held().await.left > LONG / 2, "after {lease:?}");
    }
    scene.until_waiting(0).await;
    assert_eq!(process.release(&ticket).await, Released::Free);
    scene.end(0).await;
}

pub async fn a_repeated_acquire_keeps_its_place_even_in_a_full_queue(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    let holder = process.ticket();
    process.holds(&holder).await;
    let first = other.ticket_with(|request| request.max_waiters = Some(1));
    assert_eq!(other.waits(&first).await.1, 0);
    let second = other.ticket();
    other.waits(&second).await;
    assert_eq!(other.waits(&first).await.1, 0);
    scene.until_waiting(2).await;
    let waiting = scene.snapshot(&scene.key).await.waiting;
    let names: Vec<_> = waiting.into_iter().map(|ticket| ticket.name).collect();
    assert_eq!(names, [first.ticket_name(), second.ticket_name()]);
    _ = other.withdraw(&first).await;
    _ = other.withdraw(&second).await;
    _ = process.release(&holder).await;
    scene.end(0).await;
}

pub async fn a_refused_ticket_is_not_stored(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    let holder = process.ticket();
    let token = process.holds(&holder).await;
    let rejects = other.ticket_with(|request| request.mode = Mode::Reject);
    let finds_it_full = other.ticket_with(|request| request.max_waiters = Some(0));
    for (ticket, queue) in [(&rejects, None), (&finds_it_full, Some(0))].repeat(2) {
        let refused = other.acquire(ticket).await;
        let is_busy =
            matches!(refused, Acquired::Busy { left: Some(_), waiting } if waiting == queue);
        assert!(is_busy, "{refused:?}");
    }
    scene.assert_holder(&holder, token).await;
    assert_eq!(process.release(&holder).await, Released::Free);
    scene.end(0).await;
}

pub async fn a_repeated_release_leaves_the_next_holder_alone(scene: Scene) {
    let process = scene.process();
    let (first, next) = (process.ticket(), process.ticket());
    process.holds(&first).await;
    assert_eq!(process.release(&first).await, Released::Free);
    assert_eq!(process.release(&first).await, Released::NotHeld);
    let token = process.holds(&next).await;
    assert_eq!(process.release(&first).await, Released::NotHeld);
    assert_eq!(process.withdraw(&first).await, Released::NotHeld);
    scene.assert_holder(&next, token).await;
    _ = process.release(&next).await;
    scene.end(0).await;
}

pub async fn requests_after_the_lease_leave_the_next_holder_alone(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    let first = process.ticket_with(|request| request.lease = BRIEF);
    let old = process.holds(&first).await;
    timing::pass(BRIEF).await;
    scene.until_expired().await;
    let next = other.ticket();
    timing::until("the next ticket has the lock", async || {
        matches!(other.acquire(&next).await, Acquired::Held { .. })
    })
    .await;
    let token = other.holds(&next).await;
    assert!(token > old);
    assert_eq!(process.renew(&first, old).await, Renewed::Lost);
    let kept = process.release_with(&first, |release| release.keep = Some(BRIEF));
    assert_eq!(kept.await, Released::NotHeld);
    assert_eq!(process.release(&first).await, Released::NotHeld);
    assert_eq!(process.withdraw(&first).await, Released::NotHeld);
    scene.assert_holder(&next, token).await;
    assert!(scene.held().await.left > LONG / 2);
    _ = other.release(&next).await;
    scene.end(0).await;
}

pub async fn a_renewal_never_creates_a_lock(scene: Scene) {
    let process = scene.process();
    for end in ["release", "withdrawal", "expiry"] {
        let ticket = process.ticket();
        let lease = if end == "expiry" { BRIEF } else { LONG };
        let token = process
            .holds(&changed(&ticket, |request| request.lease = lease))
            .await;
        match end {
            "release" => assert_eq!(process.release(&ticket).await, Released::Free),
            "withdrawal" => assert_eq!(process.withdraw(&ticket).await, Released::Free),
            _ => scene.until_expired().await,
        }
        assert_eq!(process.renew(&ticket, token).await, Renewed::Lost, "{end}");
        assert_eq!(scene.snapshot(&scene.key).await.held, None, "{end}");
    }
    scene.end(0).await;
}

pub async fn a_renewal_needs_the_ticket_and_its_token(scene: Scene) {
    let process = scene.process();
    let holder = process.ticket_with(|request| request.lease = LONG / 2);
    let token = process.holds(&holder).await;
    let longer = changed(&holder, |request| request.lease = LONG);
    let older = FencingToken::new(token.get() - 1);
    assert_eq!(process.renew(&longer, older).await, Renewed::Lost);
    assert_eq!(process.renew(&process.ticket(), token).await, Renewed::Lost);
    assert!(scene.held().await.left <= LONG / 2);
    assert_eq!(process.renew(&longer, token).await, Renewed::Renewed);
    assert!(scene.held().await.left > LONG / 2);
    _ = process.release(&holder).await;
    scene.end(0).await;
}

pub async fn a_late_renewal_never_shortens_a_lease(scene: Scene) {
    let process = scene.process();
    let holder = process.ticket();
    let token = process.holds(&holder).await;
    let shorter = changed(&holder, |request| request.lease = BRIEF);
    assert_eq!(process.renew(&shorter, token).await, Renewed::Renewed);
    assert!(scene.held().await.left > LONG / 2);
    _ = process.release(&holder).await;
    scene.end(0).await;
}

pub async fn a_lease_never_ends_early(scene: Scene) {
    let process = scene.process();
    // this also connects
    _ = process.withdraw(&process.ticket()).await;
    let (first, lease) = (process.ticket_with(|request| request.lease = BRIEF), BRIEF);
    let sent = tokio::time::Instant::now();
    process.holds(&first).await;
    let next = process.ticket_with(|request| request.mode = Mode::Reject);
    timing::until("the next ticket has the lock", async || {
        matches!(process.acquire(&next).await, Acquired::Held { .. })
    })
    .await;
    scene.assert_at_end_of(sent.elapsed(), lease);
    _ = process.release(&next).await;
    scene.end(0).await;
}

pub async fn an_acquire_after_its_release_gets_a_greater_token(scene: Scene) {
    let process = scene.process();
    let ticket = process.ticket();
    let old = process.holds(&ticket).await;
    _ = process.release(&ticket).await;
    assert!(process.holds(&ticket).await > old);
    assert_eq!(process.renew(&ticket, old).await, Renewed::Lost);
    assert_eq!(process.withdraw(&ticket).await, Released::Free);
    scene.end(0).await;
}

pub async fn a_withdrawal_removes_only_its_ticket_however_often_it_comes(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    let holder = process.ticket();
    let token = process.holds(&holder).await;
    let (leaves, stays) = (other.ticket(), other.ticket());
    other.waits(&stays).await;
    // it overtakes its acquire request
    assert_eq!(other.withdraw(&leaves).await, Released::NotHeld);
    other.waits(&leaves).await;
    for _ in 0..2 {
        assert_eq!(other.withdraw(&leaves).await, Released::NotHeld);
        scene.until_waiting(1).await;
    }
    let waiting = scene.snapshot(&scene.key).await.waiting;
    assert_eq!(waiting[0].name, stays.ticket_name());
    scene.assert_holder(&holder, token).await;
    _ = other.withdraw(&stays).await;
    _ = process.release(&holder).await;
    scene.end(0).await;
}

pub async fn a_heartbeat_after_a_withdrawal_brings_nothing_back(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    let (holder, waiter) = (process.ticket(), other.ticket());
    process.holds(&holder).await;
    other.waits(&waiter).await;
    _ = other.withdraw(&waiter).await;
    assert_eq!(other.heartbeat(&waiter).await.first, None);
    assert_eq!(process.release(&holder).await, Released::Free);
    assert_eq!(other.heartbeat(&waiter).await.first, None);
    scene.end(0).await;
}

pub async fn a_heartbeat_only_lengthens_a_presence(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    let holder = process.ticket();
    process.holds(&holder).await;
    let waiter = other.ticket_with(|request| request.presence_timeout = LONG / 2);
    other.waits(&waiter).await;
    for presence in [LONG, BRIEF] {
        other
            .heartbeat(&changed(&waiter, |request| {
                request.presence_timeout = presence
            }))
            .await;
        let lives = |left: Option<Duration>| left > Some(LONG / 2);
        scene
            .until("the longer presence counts", |snapshot| {
                (snapshot.waiting.first()).is_some_and(|ticket| lives(ticket.alive_for))
            })
            .await;
    }
    _ = other.withdraw(&waiter).await;
    _ = process.release(&holder).await;
    scene.end(0).await;
}

pub async fn a_dead_ticket_holds_nobody_up(scene: Scene) {
    let (process, dies) = (scene.process(), scene.process());
    let holder = process.ticket();
    process.holds(&holder).await;
    dies.waits(&dies.ticket_with(|request| request.presence_timeout = BRIEF))
        .await;
    let next = process.ticket();
    process.waits(&next).await;
    timing::pass(BRIEF).await;
    _ = process.release(&holder).await;
    timing::until("the living ticket has the lock", async || {
        matches!(process.acquire(&next).await, Acquired::Held { .. })
    })
    .await;
    _ = process.release(&next).await;
    scene.end(0).await;
}

pub async fn a_release_with_keep_sets_the_lease_and_hands_nothing_off(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    let (holder, waiter) = (process.ticket(), other.ticket());
    let token = process.holds(&holder).await;
    other.waits(&waiter).await;
    for _ in 0..2 {
        let kept = process.release_with(&holder, |release| release.keep = Some(LONG / 2));
        assert_eq!(kept.await, Released::Kept);
        scene.assert_holder(&holder, token).await;
        assert!(scene.held().await.left <= LONG / 2);
        other.waits(&waiter).await;
    }
    _ = other.withdraw(&waiter).await;
    assert_eq!(process.release(&holder).await, Released::Free);
    scene.end(0).await;
}

pub async fn an_operators_release_needs_only_the_ticket(scene: Scene) {
    let (process, operator) = (scene.process(), scene.process());
    let holder = process.ticket();
    process.holds(&holder).await;
    let released = operator.release_with(&holder, |release| release.sharing = Sharing::Read);
    assert_eq!(released.await, Released::Free);
    scene.end(0).await;
}

pub async fn each_request_of_a_batch_gets_its_own_reply(scene: Scene) {
    let (process, other) = (scene.process(), scene.process());
    let (mut tickets, mut renewals, mut heartbeats) = (Vec::new(), Vec::new(), Vec::new());
    let is_used = [true, false, false, true, true, false];
    for (index, is_used) in is_used.into_iter().enumerate() {
        let [holder, waiter] = [&process, &other].map(|process| {
            process.ticket_with(|request| {
                request.record = format!("{}:{index}", request.record).into()
            })
        });
        renewals.push(RenewRequest::of(&holder, process.holds(&holder).await));
        heartbeats.push(HeartbeatRequest::of(&waiter));
        if is_used {
            other.waits(&waiter).await;
            tickets.push((holder, waiter));
        } else {
            _ = process.release(&holder).await;
        }
    }
    let renewed = process.renew_all(renewals).await;
    let renewed = renewed.iter().map(|reply| *reply == Renewed::Renewed);
    assert_eq!(renewed.collect::<Vec<_>>(), is_used);
    let queues = other.heartbeat_all(heartbeats).await;
    let queues = queues.iter().map(|reply| reply.first.is_some());
    assert_eq!(queues.collect::<Vec<_>>(), is_used);
    for (holder, waiter) in &tickets {
        _ = other.withdraw(waiter).await;
        _ = process.release(holder).await;
    }
    scene.end(0).await;
}

pub async fn a_token_is_the_time_in_microseconds(scene: Scene) {
    let process = scene.process();
    let holder = process.ticket();
    let token = Duration::from_micros(process.holds(&holder).await.get());
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    // the storage may have another clock
    let day = Duration::from_secs(24 * 60 * 60);
    assert!(token.abs_diff(now) < day, "{token:?} at {now:?}");
    _ = process.release(&holder).await;
    scene.end(0).await;
}

/// The request is held back on its way, and delivered when it is no longer valid.
pub async fn an_acquire_after_its_validity_changes_nothing(scene: Scene) {
    let (backend, connection) = scene.storage.fragile();
    let process = scene.process_on(backend);
    for is_held in [false, true] {
        // the connection is up, and the storage has seen such a request
        let holder = process.ticket();
        process.holds(&holder).await;
        if !is_held {
            _ = process.release(&holder).await;
        }
        connection.stall();
        let late = process.ticket_with(|request| request.valid = BRIEF);
        let reply = timing::soon("it times out", process.backend.acquire(late)).await;
        assert!(reply.outcome.unwrap_err().kind().is_transient());
        timing::pass(BRIEF * 2).await;
        connection.heal();
        // another ticket's request follows it, and shows the storage's clock
        process.withdraw_after(&process.ticket(), reply.last).await;
        process.withdraw_after(&holder, 0).await;
        scene.until_unused(&scene.key).await;
    }
    scene.end(0).await;
}

/// Some of these requests are executed, and time out before their reply.
pub async fn withdrawals_undo_an_acquire_that_is_in_doubt(scene: Scene) {
    let process = scene.process();
    let first = process.ticket();
    process.holds(&first).await;
    _ = process.release(&first).await;
    for micros in [1, 100, 300, 1_000, 3_000] {
        let ticket = process.ticket();
        let hasty = changed(&ticket, |request| {
            request.valid = Duration::from_micros(micros)
        });
        let reply = process.backend.acquire(hasty).await;
        // 0 promises that the request left nothing
        if reply.outcome.is_ok() || reply.last > 0 {
            process.withdraw_after(&ticket, reply.last).await;
        }
        scene.until_unused(&scene.key).await;
    }
    scene.end(0).await;
}
