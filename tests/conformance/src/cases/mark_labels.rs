//! What a mark remembers of its request, and how long `"forever"` lasts.

use std::future::ready;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::join;
use lockruntime::backend::{AcquireRequest, AttemptEnd};
use lockruntime::{LockError, LockManager, OnInterrupted, Resolution, Resolved, start_effect};

use super::Scene;
use super::mark_requests::{attempt, end};
use crate::process::{BRIEF, Process, changed};
use crate::timing;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const CENTURY: Duration = Duration::from_secs(36_525 * 24 * 60 * 60);

impl Scene {
    /// Pays with `"run"`. The receipt is the amount, and `None` stands for a bank's timeout.
    async fn pay_amount(
        &self,
        manager: &LockManager,
        (amount, ttl): (u32, Duration),
        is_answered: bool,
    ) -> Result<Option<u32>, LockError> {
        let fingerprint = amount.to_string();
        let once = manager
            .lock(lockruntime::raw(&self.key))
            .once(ttl)
            .fingerprint(&fingerprint);
        let charge = async || {
            start_effect();
            if is_answered { Ok(amount) } else { Err(()) }
        };
        let done = once.on_interrupted(OnInterrupted::Run).run(charge).await?;
        Ok(done.ok().map(|done| done.value))
    }

    async fn refuses_amount(&self, manager: &LockManager, amount: u32, is_unknown: bool) {
        let refused = self.pay_amount(manager, (amount, DAY), true).await;
        let Err(error @ LockError::OtherRequest { interrupted, .. }) = &refused else {
            panic!("{refused:?}")
        };
        assert_eq!(*interrupted, is_unknown);
        assert_eq!(error.to_string().contains("is unknown"), is_unknown);
    }
}

pub(super) fn second(number: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_800_000_000 + number)
}

pub(super) fn labelled(process: &Process, header: Option<&str>, start: u64) -> AcquireRequest {
    changed(&attempt(process), |request| {
        request.label.header = header.map(|header| header.as_bytes().into());
        request.label.started = Some(second(start));
    })
}

/// Takes the lock, and returns the header that the ticket is told.
async fn find_header(process: &Process, ticket: &AcquireRequest) -> Option<String> {
    process.holds(ticket).await;
    let reply = process.acquire_whole(ticket).await;
    Some(String::from_utf8(reply.header?.to_vec()).unwrap())
}

pub async fn another_fingerprint_does_not_run_at_a_mark_and_leaves_it_as_it_was(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let first = scene.pay_amount(&manager, (100, DAY / 4), false).await;
    assert_eq!(first.unwrap(), None);
    scene.refuses_amount(&other, 5_000, true).await;
    assert!(scene.mark().await.is_some_and(|left| left < DAY / 3));

    let retry = scene.pay_amount(&other, (100, DAY), true).await;
    assert_eq!(retry.unwrap(), Some(100));
    scene.refuses_amount(&other, 5_000, false).await;
    assert_eq!(
        manager
            .forget_result(lockruntime::raw(&scene.key))
            .await
            .unwrap(),
        lockruntime::Forgotten::Deleted
    );
    scene.end(1).await;
}

pub async fn a_resolved_value_only_goes_to_the_request_of_its_mark(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let first = scene.pay_amount(&manager, (100, DAY), false).await;
    assert_eq!(first.unwrap(), None);
    let resolved = other.resolve(lockruntime::raw(&scene.key), || {
        ready(Ok::<_, ()>(Resolution::Done(7)))
    });
    assert_eq!(resolved.await.unwrap(), Ok(Resolved::Done));
    scene.refuses_amount(&manager, 5_000, false).await;
    let retry = scene.pay_amount(&manager, (100, DAY), true).await;
    assert_eq!(retry.unwrap(), Some(7));
    assert_eq!(
        manager
            .forget_result(lockruntime::raw(&scene.key))
            .await
            .unwrap(),
        lockruntime::Forgotten::Deleted
    );
    scene.end(0).await;
}

pub async fn a_mark_that_expires_while_its_function_runs_still_refuses_a_waiter(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let once = manager
        .lock(lockruntime::raw(&scene.key))
        .once(BRIEF)
        .fingerprint("100");
    let first = once.on_interrupted(OnInterrupted::Run).run(async || {
        start_effect();
        scene.until_waiting(1).await;
        timing::pass(BRIEF * 2).await;
        Err::<u32, _>(())
    });
    let waiter = async {
        scene.until("it runs", |lock| lock.held.is_some()).await;
        scene.refuses_amount(&other, 5_000, true).await;
    };
    assert_eq!(join(first, waiter).await.0.unwrap(), Err(()));
    scene.clear_mark(&manager).await;
    scene.end(1).await;
}

pub async fn a_later_mark_inherits_the_header_or_its_absence(scene: Scene) {
    let process = scene.process();
    for header in [Some("first"), None] {
        let first = changed(&labelled(&process, header, 1), |it| it.lease = BRIEF);
        process.holds(&first).await;
        scene.until_expired().await;
        let later = changed(&labelled(&process, Some("later"), 2), |it| it.lease = BRIEF);
        process.holds(&later).await;
        scene.until_expired().await;

        end(&process, &first, AttemptEnd::Failed).await;
        let last = labelled(&process, Some("last"), 3);
        assert_eq!(find_header(&process, &last).await.as_deref(), header);
        end(&process, &last, AttemptEnd::Succeeded).await;
    }
    scene.end(0).await;
}

pub async fn a_header_ends_with_the_last_mark(scene: Scene) {
    let process = scene.process();
    for (header, how) in [("1", AttemptEnd::Failed), ("2", AttemptEnd::Succeeded)] {
        let ticket = labelled(&process, Some(header), 1);
        assert_eq!(find_header(&process, &ticket).await, None);
        end(&process, &ticket, how).await;
    }
    let interrupted = labelled(&process, Some("3"), 1);
    process.holds(&interrupted).await;
    end(&process, &interrupted, AttemptEnd::Interrupted).await;
    let last = labelled(&process, Some("4"), 2);
    assert_eq!(find_header(&process, &last).await.as_deref(), Some("3"));
    end(&process, &last, AttemptEnd::Succeeded).await;
    scene.end(0).await;
}

pub async fn forever_keeps_a_mark_and_its_resolved_result_for_a_century(scene: Scene) {
    let manager = scene.manager();
    let is_century = |left: Option<Duration>| left > Some(CENTURY - DAY) && left <= Some(CENTURY);
    let first = scene
        .pay_amount(&manager, (100, Duration::MAX), false)
        .await;
    assert_eq!(first.unwrap(), None);
    assert!(is_century(scene.mark().await));
    let resolved = manager.resolve(lockruntime::raw(&scene.key), || {
        ready(Ok::<_, ()>(Resolution::Done(7)))
    });
    assert_eq!(resolved.await.unwrap(), Ok(Resolved::Done));
    assert!(is_century(scene.result().await));
    assert_eq!(
        manager
            .forget_result(lockruntime::raw(&scene.key))
            .await
            .unwrap(),
        lockruntime::Forgotten::Deleted
    );

    let paid = scene.pay_amount(&manager, (100, Duration::MAX), true).await;
    assert_eq!(paid.unwrap(), Some(100));
    assert!(is_century(scene.result().await));
    let decades = scene.pay_amount(&manager, (100, DAY * 7_300), true).await;
    assert!(decades.unwrap_err().to_string().contains("Duration::MAX"));
    assert_eq!(
        manager
            .forget_result(lockruntime::raw(&scene.key))
            .await
            .unwrap(),
        lockruntime::Forgotten::Deleted
    );
    scene.end(0).await;
}
