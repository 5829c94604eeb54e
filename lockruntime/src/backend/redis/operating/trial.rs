//! Tries what a lock does, with the real requests on a key of its own: acquire, join the queue, heartbeat, renew, release, withdraw.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::backend::patience::MinWait;
use crate::backend::{
    AcquireRequest, Acquired, Backend, BackendError, BackendErrorKind, BoxFuture, HeartbeatRequest,
    Holder, MarkLabel, Patience, ReleaseRequest, Released, RenewRequest, Renewed, Replies,
    WithdrawRequest,
};
use crate::health::Finding;
use crate::options::{Mode, Sharing};
use crate::os::mutex::lock;
use crate::token::{OwnerToken, ProcessId};

/// The timeout of each request.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than all requests together. If the trial is dropped, its keys expire.
const LEASE: Duration = Duration::from_secs(10);

/// A name for the key of one trial.
pub(crate) fn name() -> String {
    format!("trial-{}", ProcessId::random())
}

/// The finding for a trial that failed. Without a reply nothing is known, so that stays an error.
pub(crate) fn finding(error: BackendError) -> Result<Finding, BackendError> {
    if matches!(
        error.kind(),
        BackendErrorKind::Timeout | BackendErrorKind::Unreachable
    ) {
        return Err(error);
    }
    let reason = error.to_string();
    Ok(Finding::LockFails { reason })
}

/// Runs the trial on a record that nobody else uses. Only the counter of its fencing tokens is left.
pub(crate) async fn run(
    backend: &dyn Backend,
    record: &str,
    min_wait: MinWait,
) -> Result<(), BackendError> {
    let timeout = min_wait.raise(TIMEOUT);
    let (record, process): (Arc<str>, _) = (record.into(), ProcessId::random());
    let request = |mode| AcquireRequest {
        large_result: None,
        record: Arc::clone(&record),
        ticket: OwnerToken::new(process),
        mode,
        sharing: Sharing::Alone,
        max_waiters: None,
        once: false,
        waited_as: None,
        mark: None,
        label: MarkLabel::default(),
        lease: LEASE,
        presence_timeout: LEASE,
        valid: timeout,
        channel: "".into(),
        holder: Holder::default(),
        patience: Patience::default(),
    };
    let (holder, waiter) = (request(Mode::Reject), request(Mode::Queue));
    let withdraw = |request: &AcquireRequest| {
        backend.withdraw(WithdrawRequest {
            record: Arc::clone(&record),
            ticket: request.ticket,
            sharing: Sharing::Alone,
            unmark: false,
            timeout,
            holder: Holder::default(),
            patience: Patience::default(),
        })
    };
    let used = hold_and_wait(backend, &holder, &waiter).await;
    if used.is_err() {
        drop(withdraw(&holder).await);
    }
    let withdrawn = withdraw(&waiter).await;
    used.and(withdrawn.map(drop))
}

async fn hold_and_wait(
    backend: &dyn Backend,
    holder: &AcquireRequest,
    waiter: &AcquireRequest,
) -> Result<(), BackendError> {
    let (record, ticket) = (|| Arc::clone(&holder.record), holder.ticket);
    let Acquired::Held { token, .. } = backend.acquire(holder.clone()).await.outcome? else {
        return Err(wrong(backend, "refused an uncontended test lock"));
    };
    let Acquired::Queued { .. } = backend.acquire(waiter.clone()).await.outcome? else {
        return Err(wrong(
            backend,
            "didn't queue a call for a test lock that was held",
        ));
    };
    let heartbeat = HeartbeatRequest {
        record: record(),
        process: waiter.ticket.process(),
        shares: false,
        presence_timeout: LEASE,
        timeout: holder.valid,
    };
    reply(|replies| backend.heartbeat(vec![heartbeat], replies)).await?;
    let renew = RenewRequest {
        record: record(),
        ticket,
        sharing: Sharing::Alone,
        token,
        lease: LEASE,
        timeout: holder.valid,
    };
    if reply(|replies| backend.renew(vec![renew], replies)).await? != Renewed::Renewed {
        return Err(wrong(backend, "lost a test lock before its first renewal"));
    }
    let release = ReleaseRequest {
        record: record(),
        ticket,
        sharing: Sharing::Alone,
        keep: None,
        result: None,
        attempt: None,
        label: MarkLabel::default(),
        queued_as: None,
        date: None,
        patience: Patience::default(),
        timeout: holder.valid,
    };
    if backend.release(release).await? == Released::NotHeld {
        return Err(wrong(backend, "lost a test lock before its release"));
    }
    Ok(())
}

/// The first reply to a batch of one request.
async fn reply<T: Send + 'static>(
    send: impl FnOnce(Replies<T>) -> BoxFuture<()>,
) -> Result<T, BackendError> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let sender = Mutex::new(Some(sender));
    let sending = send(Replies::new(move |_, reply| {
        if let Some(sender) = lock(&sender).take() {
            drop(sender.send(reply));
        }
    }));
    let reply = match futures_util::future::select(receiver, sending).await {
        futures_util::future::Either::Left((reply, _)) => reply.ok(),
        futures_util::future::Either::Right(((), mut receiver)) => receiver.try_recv().ok(),
    };
    reply.unwrap_or_else(|| {
        Err(BackendError::new(
            BackendErrorKind::Timeout,
            "timed out waiting for a reply",
        ))
    })
}

fn wrong(backend: &dyn Backend, what: &str) -> BackendError {
    let message = format!(
        "Redis at {} {what}; check its eviction policy, and that only one server is behind this address",
        backend.name()
    );
    BackendError::new(BackendErrorKind::Protocol, message)
}
