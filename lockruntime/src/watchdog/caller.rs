//! The caller's side of an acquisition: it waits for the lock, and later for the release.
//!
//! If the caller's runtime has a connection of its own, the caller sends its first acquire request and its release itself. All other
//! requests go through the watchdog's thread, and so does each repetition. The thread also sends:
//!
//! - all requests of calls that share their lock;
//! - with `once`, all but the grant of a new key, a replay, and the store of a small result;
//! - the first acquire request, if too many requests have no reply yet (`window.rs`), or if an earlier call still releases the key;
//! - everything, while a request on a caller's connection is late (`thread/direct.rs`).
//!
//! The futures of [`Watchdog::acquire`] and [`Watchdog::release`] can be dropped at any point: [`WaitingCaller`] withdraws the ticket,
//! and [`DirectRequest`] makes the thread wait for its reply.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::{self, Either};

use super::Watchdog;
use super::step::Stepper;
use super::table::{Admission, TableState};
use super::thread::Message;
use super::window::DirectPermit;
use crate::acquisition::{
    AcquirePoll, Acquisition, CallSpec, Input, ReleaseOutcome, Reminder, Request, watchdog_ended,
};
use crate::backend::{AcquireReply, BackendError, CallerConnection, Patience, Pending, Repeat};
use crate::error::LockError;
use crate::options::Mode;
use crate::os::clock::{self, Moment};
use crate::telemetry::Event;
use crate::token::FencingToken;

impl Watchdog {
    /// Waits for a lock. Dropping the future releases the lock, or leaves the queue.
    ///
    /// `is_inner_now` is only asked during a shutdown. A joined call may have started its handler's
    /// work since `spec` was made, and refusing this call would leave that work half done.
    /// `on_long_wait` runs in the caller's task if the call may be in a deadlock.
    pub(crate) async fn acquire(
        &self,
        mut spec: Box<CallSpec>,
        is_inner_now: impl Fn(&Self) -> bool,
        on_long_wait: impl Fn(&Self, &Arc<Acquisition>, Reminder),
    ) -> Result<(Arc<Acquisition>, FencingToken), LockError> {
        let mut now = clock::now();
        let mut since = now;
        loop {
            if self.is_inherited() {
                return Err(spec.failed(BackendError::inherited()));
            }
            spec.inner |= self.is_shutting_down() && is_inner_now(self);
            let mut caller = self.start_acquisition(*spec, since, now)?;
            let polled;
            (polled, now) = poll_fn(|context| caller.poll(context, &on_long_wait)).await?;
            let (acquisition, waited) = (&caller.acquisition, now.since(since));
            let error = match polled {
                AcquirePoll::Held(token) => {
                    let lock = acquisition.subject();
                    acquisition.emit(&Event::Acquired {
                        lock,
                        token,
                        waited,
                    });
                    return Ok((Arc::clone(acquisition), token));
                }
                AcquirePoll::Refused(LockError::ShuttingDown { .. })
                    if !acquisition.spec.inner && is_inner_now(self) =>
                {
                    *spec = acquisition.spec.clone();
                    continue;
                }
                AcquirePoll::Refused(error) => error,
                // this runtime was blocked until the wait was over
                AcquirePoll::Missed if acquisition.spec.wait.is_some_and(|wait| waited >= wait) => {
                    acquisition.spec.wait_timed_out(waited, None)
                }
                // invariant 4 of `acquisition`: try again with a new ticket
                AcquirePoll::Missed => {
                    *spec = acquisition.spec.clone();
                    if spec.mode != Mode::Queue {
                        // a single attempt gets its full time again
                        since = now;
                    }
                    continue;
                }
            };
            return Err(refused(acquisition, error));
        }
    }

    /// Adds an acquisition to the table, and sends its first request.
    fn start_acquisition(
        &self,
        spec: CallSpec,
        since: Moment,
        now: Moment,
    ) -> Result<WaitingCaller<'_>, LockError> {
        let shared = &self.0.shared;
        let mut acquisition = shared.acquisition(spec, since);
        let direct = (shared.table.may_acquire_directly(&acquisition))
            .then(|| shared.connection(&acquisition.spec))
            .flatten()
            .and_then(|connection| Some((connection, shared.acquiring.try_bypass()?)));
        let timing = shared.timing(&acquisition);
        let timer = direct.is_some().then(|| {
            let timeout = acquisition.direct_timeout(&timing);
            acquisition.expect_reply(now, timeout)
        });
        let acquisition = Arc::new(acquisition);
        let (admission, wakes_thread) = shared.table.enter(&acquisition, timer);
        if wakes_thread {
            self.wake_thread();
        }
        let mut request = None;
        match admission {
            Admission::Starts => {
                let validity = || {
                    let patience = shared.patience(&acquisition, now, (now, &timing));
                    match patience.valid_until {
                        Some(until) => until.since(now),
                        None => acquisition.acquire_timeout(&timing),
                    }
                };
                let last = direct
                    .as_ref()
                    .map(|(connection, _)| connection.last_execution(validity()));
                let is_direct = self
                    .stepper()
                    .step_with(&acquisition, (now, &timing), |step| {
                        step.take(Input::Started { last });
                        last.is_some() && step.claim_request(Request::Acquire)
                    });
                if is_direct && let Some(((connection, permit), last)) = direct.zip(last) {
                    let acquire =
                        shared.acquire_request(&acquisition, Patience::default(), &timing);
                    request = Some(DirectRequest {
                        watchdog: self,
                        acquisition: Arc::clone(&acquisition),
                        reply: Some(Arc::clone(&connection).acquire(acquire, last)),
                        connection,
                        sent: now,
                        to_input: acquire_reply,
                        permit: Some(permit),
                    });
                }
            }
            Admission::Waits => self.step(&acquisition, Input::Gated),
            Admission::HeldBack => self.step(&acquisition, Input::HeldBack),
            Admission::Refused(TableState::Ended) => {
                return Err(refused(
                    &acquisition,
                    acquisition.spec.failed(watchdog_ended()),
                ));
            }
            Admission::Refused(_) => {
                return Err(refused(&acquisition, acquisition.spec.shutting_down()));
            }
        }
        if acquisition.spec.inner && !shared.table.is_open() {
            // the shutdown began before this call was in the table
            self.step(&acquisition, Input::ShuttingDown);
        }
        Ok(WaitingCaller {
            watchdog: self,
            acquisition,
            request,
            waits: true,
        })
    }

    /// Releases a lock, and waits until that is confirmed or timed out. This also works if the release has already begun in the background.
    /// If the future is dropped, the thread continues.
    pub(crate) async fn release(&self, acquisition: &Arc<Acquisition>) -> ReleaseOutcome {
        let outcome = || acquisition.changed(|| acquisition.outcome());
        if self.is_inherited() {
            return outcome().await;
        }
        let shared = &self.0.shared;
        let connection = (acquisition.may_release_directly())
            .then(|| shared.connection(&acquisition.spec))
            .flatten();
        let (now, timing) = (clock::now(), shared.timing(acquisition));
        let (awaited, direct) = (true, connection.is_some());
        let is_direct = self
            .stepper()
            .step_with(acquisition, (now, &timing), |step| {
                step.take(Input::Left { awaited, direct });
                direct && step.claim_request(Request::DIRECT_RELEASE)
            });
        if is_direct
            && let Some(connection) = connection
            && let Some(release) = acquisition.release_request(None, now, (now, &timing))
        {
            let mut request = DirectRequest {
                watchdog: self,
                acquisition: Arc::clone(acquisition),
                reply: Some(Arc::clone(&connection).release(release)),
                connection,
                sent: now,
                to_input: |reply, _sent| Input::ReleaseReply(reply),
                permit: None,
            };
            let reply = poll_fn(|context| request.poll(context));
            let reply = match future::select(reply, pin!(outcome())).await {
                Either::Left((reply, _)) => reply,
                // this runtime's connection gave no reply, so the thread has used its own
                Either::Right((outcome, _)) => return outcome,
            };
            // only now, because the step wakes all tasks that wait for a change, and this one is running
            self.step(acquisition, reply);
        }
        outcome().await
    }

    /// Waits like [`release`](Self::release) for each call that has already left this lock.
    pub(crate) async fn await_releases(&self, record: &str) {
        let mut calls = self.0.shared.table.all();
        calls.retain(|call| *call.spec.record == *record && call.is_leaving());
        future::join_all(calls.iter().map(|call| self.release(call))).await;
    }
}

/// Emits the event for a call that doesn't get its lock.
fn refused(acquisition: &Acquisition, error: LockError) -> LockError {
    acquisition.emit(&Event::refused(acquisition.subject(), &error));
    if let Some(cause) = error.backend_failure() {
        acquisition.report_backend_failure(cause);
    }
    error
}

fn no_reply(repeat: Repeat, sent: Moment) -> Input {
    match repeat {
        Repeat::Untouched | Repeat::LargeResult(_) => Input::Untouched { sent },
        Repeat::Answered | Repeat::InDoubt => Input::NoReply {
            sent,
            is_in_doubt: repeat == Repeat::InDoubt,
        },
    }
}

fn acquire_reply(reply: AcquireReply, sent: Moment) -> Input {
    Input::AcquireReply {
        reply,
        step: sent,
        sent,
        backlog: Duration::ZERO,
        // a caller's connection is only opened after the storage has replied
        known: true,
    }
}

/// A caller that waits for its lock. Dropping it withdraws the ticket in the background.
struct WaitingCaller<'a> {
    watchdog: &'a Watchdog,
    acquisition: Arc<Acquisition>,
    /// The first request, if the caller has sent it itself. Must be dropped after [`Input::Left`].
    request: Option<DirectRequest<'a, AcquireReply>>,
    waits: bool,
}

impl WaitingCaller<'_> {
    /// Returns how the wait has ended, and when.
    fn poll(
        &mut self,
        context: &mut Context<'_>,
        on_long_wait: impl Fn(&Watchdog, &Arc<Acquisition>, Reminder),
    ) -> Poll<Result<(AcquirePoll, Moment), LockError>> {
        let (shared, acquisition) = (&self.watchdog.0.shared, &self.acquisition);
        if self.watchdog.is_inherited() {
            return Poll::Ready(Err(acquisition.spec.failed(BackendError::inherited())));
        }
        shared.table.runs(acquisition.runtime);
        let mut reply = None;
        if let Some(request) = &mut self.request
            && let Poll::Ready(input) = request.poll(context)
        {
            if acquisition.spec.once.is_some()
                && let Some(own_result) = shared.table.before_direct_reply(acquisition, &input)
            {
                self.watchdog.step(acquisition, own_result);
            }
            (reply, self.request) = (Some(input), None);
        }
        let (now, timing) = (clock::now(), shared.timing(acquisition));
        let polled = self
            .watchdog
            .stepper()
            .step_with(acquisition, (now, &timing), |step| {
                // In the same step, so that the reply doesn't wake the task that is being polled.
                if let Some(reply) = reply {
                    step.take(reply);
                }
                step.poll_acquire(context.waker())
            });
        self.waits = polled.is_pending();
        if self.waits
            && let Some(reminder) = acquisition.take_long_wait()
        {
            on_long_wait(self.watchdog, acquisition, reminder);
        }
        polled.map(|polled| Ok((polled, now)))
    }
}

impl Drop for WaitingCaller<'_> {
    fn drop(&mut self) {
        if self.waits {
            self.watchdog.leave(&self.acquisition);
        }
    }
}

/// A request that the caller sends over a connection of its own runtime. Dropping it leaves the reply to the thread.
struct DirectRequest<'a, T: 'static> {
    watchdog: &'a Watchdog,
    acquisition: Arc<Acquisition>,
    connection: Arc<dyn CallerConnection>,
    sent: Moment,
    /// `None` after the reply.
    reply: Option<Pending<T>>,
    to_input: fn(T, Moment) -> Input,
    /// `None` for a release, which needs none.
    permit: Option<DirectPermit<'a>>,
}

impl<T> DirectRequest<'_, T> {
    /// Waits for the reply. If another ticket of this process got the lock, wakes its caller.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Input> {
        let reply = match &mut self.reply {
            Some(Pending::Later(later)) => ready!(later.as_mut().poll(context)),
            Some(Pending::Now(_)) | None => Err(Repeat::InDoubt),
        };
        if let Err(Repeat::LargeResult(size)) = reply {
            self.acquisition.large_result.get_or_init(|| size);
        }
        let sent = self.sent;
        let input = match (self.reply.take(), reply) {
            (Some(Pending::Now(reply)), _) | (_, Ok(reply)) => (self.to_input)(reply, sent),
            (_, Err(repeat)) => no_reply(repeat, sent),
        };
        let shared = &self.watchdog.0.shared;
        if let Some((next, input)) = shared.next_holder(&self.acquisition, &input, sent) {
            self.watchdog.step(&next, input);
        }
        Poll::Ready(input)
    }
}

impl<T> Drop for DirectRequest<'_, T> {
    fn drop(&mut self) {
        let Some(Pending::Later(reply)) = self.reply.take() else {
            return;
        };
        let (connection, sent, to_input) = (Arc::clone(&self.connection), self.sent, self.to_input);
        if self.watchdog.is_inherited() {
            // leak them in a forked process, because the connection belongs to the other process
            return std::mem::forget((reply, connection));
        }
        if self.permit.is_none() {
            // nobody waits for this release any more, so the next calls for its key have to
            self.watchdog.leave(&self.acquisition);
            if self.acquisition.spec.once.is_some() {
                // The store may still wait for this runtime, which may never run again.
                let input = no_reply(Repeat::InDoubt, sent);
                self.watchdog.step(&self.acquisition, input);
            }
        }
        let reply = Box::pin(async move {
            match reply.await {
                Ok(reply) => to_input(reply, sent),
                Err(repeat) => no_reply(repeat, sent),
            }
        });
        // fails if the thread has ended; then there is nothing to release
        self.watchdog.post(Message::AwaitReply {
            acquisition: Arc::clone(&self.acquisition),
            connection,
            sent,
            reply,
        });
    }
}
