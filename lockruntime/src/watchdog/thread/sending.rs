//! Sends the requests of acquisitions, and batches of renewals and heartbeats. Each reply returns to the thread as a message.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{Message, Thread};
use crate::acquisition::{Acquisition, Input, Request};
use crate::backend::{
    AcquireReply, Acquired, Backend, BackendError, BackendErrorKind, BoxFuture, HeartbeatRequest,
    RenewRequest, Replies,
};
use crate::os::clock::{self, Moment};
use crate::stored::LARGE_RESULT;

/// The largest batch of renewals or heartbeats, so that no batch keeps the server busy for long.
const BATCH: usize = 500;

impl Thread {
    pub(super) fn send_request(
        &mut self,
        acquisition: &Arc<Acquisition>,
        request: Request,
        sent: Moment,
    ) {
        let (backend, shared) = (Arc::clone(&self.backend), Arc::clone(&self.shared));
        let acquisition = Arc::clone(acquisition);
        let (part, lease) = (
            backend.part(&acquisition.spec.record),
            acquisition.spec.lease,
        );
        let done: BoxFuture<Option<Message>> = match request {
            Request::Renew { token, lease } => {
                let timing = shared.timing(&acquisition);
                let timeout = timing.renewal_timeout(acquisition.spec.lease);
                let renew = RenewRequest {
                    record: Arc::clone(&acquisition.spec.record),
                    ticket: acquisition.ticket,
                    sharing: acquisition.spec.sharing,
                    token,
                    lease,
                    timeout,
                };
                self.renewals.push((acquisition, sent, renew));
                return;
            }
            Request::WatchDirect { sent } => self.watch_direct(acquisition, sent),
            Request::Acquire => Box::pin(async move {
                let valid = acquisition.acquire_timeout(&shared.timing(&acquisition));
                let windows = if acquisition.may_have_lock() {
                    &shared.claiming
                } else {
                    &shared.acquiring
                };
                let window = windows.of(part);
                let keeps_serving = window.keeps_serving();
                let permit = window.enter(&acquisition.spec.record, valid, lease).await;
                let begun = if permit.is_ok() { clock::now() } else { sent };
                let backlog = if keeps_serving() {
                    begun.since(sent)
                } else {
                    Duration::ZERO
                };
                // Invariant 12 of `acquisition`. A ticket in the queue still asks, because it fetches a stored result for all that wait.
                let own_result = shared.table.own_result(&acquisition);
                let asks = own_result.is_none() || acquisition.is_queued();
                let outcome = match permit {
                    Ok(_permit) if asks && acquisition.waits() => {
                        let timing = shared.timing(&acquisition);
                        let served = window.last_served();
                        let patience = shared.patience(&acquisition, served, (begun, &timing));
                        let request = shared.acquire_request(&acquisition, patience, &timing);
                        let reply = backend.acquire(request).await;
                        window.count(reply.outcome.is_ok());
                        Ok(reply)
                    }
                    Ok(_) => Err(BackendError::new(
                        BackendErrorKind::Timeout,
                        "the call ended before its request was sent",
                    )),
                    Err(error) => Err(error),
                };
                let reply = outcome.unwrap_or_else(|error| AcquireReply::new(Err(error), 0));
                let known = shared.known.load(Ordering::Relaxed);
                if reply.outcome.is_ok() {
                    shared.known.store(true, Ordering::Relaxed);
                    shared.has_connected.store(true, Ordering::Relaxed);
                }
                let own_result = match reply.outcome {
                    Ok(Acquired::Done { .. }) => None,
                    // the function may have ended while this request was under way
                    Ok(Acquired::Held { .. }) => {
                        own_result.or_else(|| shared.table.own_result(&acquisition))
                    }
                    Ok(_) | Err(_) => own_result,
                };
                let input = Input::AcquireReply {
                    reply,
                    step: sent,
                    sent: begun,
                    backlog,
                    known,
                };
                Some(match own_result {
                    Some(result) => Message::OwnResult {
                        acquisition,
                        result,
                        reply: Box::new(input),
                    },
                    None => Message::Reply(acquisition, input, sent),
                })
            }),
            Request::Release { keep } => Box::pin(async move {
                let timing = shared.timing(&acquisition);
                let window = shared.releasing.of(part);
                let result = acquisition.result_to_store(sent);
                let (_room, transfer) = match result.map(|result| result.text.len()) {
                    Some(size) if size > LARGE_RESULT => window.room_for(size).await,
                    Some(_) | None => (None, Duration::ZERO),
                };
                let call = || {
                    let times = (clock::now(), &timing);
                    let mut request = acquisition.release_request(keep, sent, times)?;
                    request.timeout += transfer;
                    request.patience = shared.patience_to_leave(&acquisition);
                    Some(backend.release(request))
                };
                let limits = (timing.request_timeout(lease) + transfer, lease);
                let (begun, reply) = window
                    .send(&acquisition.spec.record, sent, limits, call)
                    .await?;
                Some(Message::Reply(
                    acquisition,
                    Input::ReleaseReply(reply),
                    begun,
                ))
            }),
            Request::Withdraw => Box::pin(async move {
                let timing = shared.timing(&acquisition);
                let window = shared.releasing.of(part);
                let call =
                    || Some(backend.withdraw(shared.withdraw_request(&acquisition, &timing)));
                let limits = (timing.request_timeout(lease), lease);
                let (begun, reply) = window
                    .send(&acquisition.spec.record, sent, limits, call)
                    .await?;
                Some(Message::Reply(
                    acquisition,
                    Input::WithdrawReply(reply),
                    begun,
                ))
            }),
        };
        self.requests.push(done);
    }

    /// Sends the renewals of this loop iteration. Their replies arrive as messages.
    pub(super) fn send_renewals(&mut self) {
        let mut due = std::mem::take(&mut self.renewals);
        while !due.is_empty() {
            let rest = due.split_off(due.len().min(BATCH));
            let (subjects, batch): (Vec<_>, Vec<_>) = due
                .into_iter()
                .map(|(acquisition, sent, renew)| ((acquisition, sent), renew))
                .unzip();
            self.send_batch(
                subjects,
                |backend, replies| backend.renew(batch, replies),
                |&(ref acquisition, sent), reply| {
                    Message::Reply(
                        Arc::clone(acquisition),
                        Input::RenewReply { reply, sent },
                        sent,
                    )
                },
            );
            due = rest;
        }
    }

    pub(super) fn send_heartbeats(
        &mut self,
        mut due: Vec<(Arc<str>, bool, Duration)>,
        now: Moment,
    ) {
        let timing = self.shared.general_timing();
        let process = self.shared.settings.process;
        let presence_timeout = self.shared.presence(&timing);
        while !due.is_empty() {
            let rest = due.split_off(due.len().min(BATCH));
            let records: Vec<_> = due.iter().map(|(record, ..)| Arc::clone(record)).collect();
            let batch = due
                .into_iter()
                .map(|(record, shares, interval)| HeartbeatRequest {
                    record,
                    process,
                    shares,
                    presence_timeout,
                    timeout: interval.max(timing.round_trip * 2),
                })
                .collect();
            self.send_batch(
                records,
                |backend, replies| backend.heartbeat(batch, replies),
                move |record, reply| Message::HeartbeatReply {
                    record: Arc::clone(record),
                    sent: now,
                    reply,
                },
            );
            due = rest;
        }
    }

    /// Sends a batch of requests. Each reply becomes a message, and so does each missing one.
    fn send_batch<K: Send + Sync + 'static, T: Send + 'static>(
        &mut self,
        subjects: Vec<K>,
        send: impl FnOnce(&dyn Backend, Replies<T>) -> BoxFuture<()>,
        message: impl Fn(&K, Result<T, BackendError>) -> Message + Send + Sync + 'static,
    ) {
        // without handles, only the locks of results that are on their way are renewed, and those renewals need no reply
        let outbox = self.outbox.upgrade();
        let pending = |subject| (subject, AtomicBool::new(true));
        let subjects: Arc<[_]> = subjects.into_iter().map(pending).collect();
        let all = Arc::clone(&subjects);
        let report = Arc::new(move |index: usize, reply| {
            if let Some((subject, pending)) = subjects.get(index) {
                pending.store(false, Ordering::Relaxed);
                if let Some(outbox) = &outbox {
                    drop(outbox.send(message(subject, reply)));
                }
            }
        });
        let reported = Arc::clone(&report);
        let replies = Replies::new(move |index, reply| reported(index, reply));
        let sent = send(&*self.backend, replies);
        self.requests.push(Box::pin(async move {
            sent.await;
            for (index, (_, pending)) in all.iter().enumerate() {
                if pending.load(Ordering::Relaxed) {
                    let message = "timed out waiting for a reply from the backend";
                    report(
                        index,
                        Err(BackendError::new(BackendErrorKind::Timeout, message)),
                    );
                }
            }
            None
        }));
    }
}
