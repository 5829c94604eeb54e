//! The watchdog's thread. It runs timers, requests, heartbeats and batches of renewals, and shuts the manager down.
//!
//! The thread turns each timer, reply and message into a step of an [`Acquisition`]. Requests run concurrently, each with its own timeout,
//! so a slow key doesn't delay the others.

mod direct;
mod sending;
mod shutdown;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::{mpsc, oneshot};

use super::exit::Registration;
use super::shared::Shared;
use super::step::Stepper;
use super::table::TableState;
use crate::acquisition::{Acquisition, Input, Request};
use crate::backend::{
    Backend, BackendError, BoxFuture, CallerConnection, Handoff, HeartbeatReply, Notification,
    Notifier, RenewRequest,
};
use crate::os::clock::{self, Moment};
use crate::telemetry::{self, StuckCalls, StuckCounts};
use shutdown::{BackendEnd, Shutdown};

/// How many messages are received before timers are checked.
const MESSAGES: usize = 256;
/// How long the thread works before it lets its runtime read sockets and fire timers.
const LONGEST_TURN: Duration = Duration::from_millis(5);
/// How often to check for locks and waits that take longer than `warn_after`: after this fraction of it.
const STUCK_SHARE: u32 = 8;
const STUCK_CHECKS: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(30));

/// A call of the backend that isn't about a single lock.
pub(super) type BackendCall = Box<dyn FnOnce(&dyn Backend) -> BoxFuture<()> + Send>;

/// A message to the thread, from callers, the backend, and replies.
pub(super) enum Message {
    /// Send this request. The acquisition counts it as sent at `sent`.
    Send {
        acquisition: Arc<Acquisition>,
        request: Request,
        sent: Moment,
    },
    /// Wait for the reply to a request that a caller sent over its own connection. The caller was dropped.
    AwaitReply {
        acquisition: Arc<Acquisition>,
        connection: Arc<dyn CallerConnection>,
        sent: Moment,
        reply: BoxFuture<Input>,
    },
    Notification(Notification),
    /// The reply to a request, and when the request was sent.
    Reply(Arc<Acquisition>, Input, Moment),
    /// The end of an acquire request whose call gets a result that this manager still has to store.
    OwnResult {
        acquisition: Arc<Acquisition>,
        result: Arc<[u8]>,
        reply: Box<Input>,
    },
    HeartbeatReply {
        record: Arc<str>,
        sent: Moment,
        reply: Result<HeartbeatReply, BackendError>,
    },
    /// Something is due earlier than the thread's next check.
    CheckTimers,
    Call(BackendCall),
    BackendFinished,
    Shutdown {
        budget: Duration,
        done: oneshot::Sender<()>,
    },
}

pub(super) struct Thread {
    backend: Arc<dyn Backend>,
    shared: Arc<Shared>,
    inbox: mpsc::UnboundedReceiver<Message>,
    /// For messages to itself. Weak, so that it doesn't keep the thread alive.
    outbox: mpsc::WeakUnboundedSender<Message>,
    /// Whether there are handles left.
    open: bool,
    requests: FuturesUnordered<BoxFuture<Option<Message>>>,
    /// The renewals of this loop iteration, which are sent together at its end.
    renewals: Vec<(Arc<Acquisition>, Moment, RenewRequest)>,
    shutdown: Option<Shutdown>,
    backend_end: BackendEnd,
    next_stuck_check: Moment,
    stuck_calls: StuckCalls,
    registration: Option<Registration>,
}

impl Thread {
    pub(super) fn new(
        backend: Arc<dyn Backend>,
        shared: Arc<Shared>,
        inbox: mpsc::UnboundedReceiver<Message>,
        outbox: mpsc::WeakUnboundedSender<Message>,
    ) -> Self {
        Self {
            backend,
            shared,
            inbox,
            outbox,
            open: true,
            requests: FuturesUnordered::new(),
            renewals: Vec::new(),
            shutdown: None,
            backend_end: BackendEnd::NotYet,
            next_stuck_check: Moment::ZERO,
            stuck_calls: StuckCalls::default(),
            registration: None,
        }
    }

    /// Lets the exit of the process see this thread's calls.
    pub(super) fn register_for_exit(&mut self) {
        self.registration = Some(Registration::new(&self.shared));
    }

    pub(super) async fn run(mut self) {
        telemetry::observe_here(Arc::clone(&self.shared.settings.observer));
        let outbox = self.outbox.clone();
        let notifier = Notifier::new(move |notification| {
            if let Some(outbox) = outbox.upgrade() {
                // fails if the thread has ended; then nobody waits
                drop(outbox.send(Message::Notification(notification)));
            }
        });
        let shared = Arc::downgrade(&self.shared);
        let notifier = notifier.with_waiters(move |ticket| {
            let acquisition = shared.upgrade().and_then(|shared| shared.table.get(ticket));
            acquisition.is_some_and(|acquisition| acquisition.waits())
        });
        let observer = Arc::clone(&self.shared.settings.observer);
        let notifier = notifier.on_event(move |event| observer.emit_backend_event(event));
        let channel = &self.shared.settings.channel;
        let mut backend = Some(self.backend.run(channel, notifier));
        let mut messages = Vec::with_capacity(MESSAGES);
        let mut turn_ends = clock::now() + LONGEST_TURN;
        while self.open || !self.shared.table.is_empty() || self.backend_end != BackendEnd::Finished
        {
            self.wait(&mut backend, &mut messages).await;
            messages.drain(..).for_each(|message| self.receive(message));
            self.run_timers();
            self.check_stuck();
            self.send_renewals();
            self.finish_backend();
            self.advance_shutdown();
            // While thousands of requests fail at once, `wait` never returns to the runtime. The
            // backend could then neither reconnect nor renew a lease.
            if clock::now() >= turn_ends {
                tokio::task::yield_now().await;
                turn_ends = clock::now() + LONGEST_TURN;
            }
        }
    }

    /// Waits for messages, finished requests, or the next timer. Takes some of both kinds, so that neither can starve the other.
    async fn wait(&mut self, backend: &mut Option<BoxFuture<()>>, messages: &mut Vec<Message>) {
        let due = self.next_check();
        let mut sleep = pin!(async {
            if due == Moment::END {
                std::future::pending().await
            } else {
                clock::sleep_towards(due).await
            }
        });
        poll_fn(|context: &mut Context<'_>| {
            if let Some(work) = backend
                && work.as_mut().poll(context).is_ready()
            {
                *backend = None;
            }
            if self.open && self.inbox.poll_recv_many(context, messages, MESSAGES) == Poll::Ready(0)
            {
                self.open = false;
                return Poll::Ready(());
            }
            while messages.len() < 2 * MESSAGES
                && let Poll::Ready(Some(finished)) = self.requests.poll_next_unpin(context)
            {
                messages.extend(finished);
            }
            if messages.is_empty() {
                sleep.as_mut().poll(context)
            } else {
                Poll::Ready(())
            }
        })
        .await
    }

    fn next_check(&self) -> Moment {
        let shutdown = self.shutdown.iter().flat_map(|shutdown| {
            let budgets = shutdown.waiting.iter().map(|(until, _)| *until);
            budgets.chain([shutdown.functions_until])
        });
        let stuck = (self.shared.settings.observer.warn_after)
            .filter(|_| self.needs_stuck_check())
            .map(|_| self.next_stuck_check);
        let next = shutdown.chain(stuck).min().unwrap_or(Moment::END);
        next.min(self.shared.table.next_check())
    }

    fn receive(&mut self, message: Message) {
        match message {
            Message::Send {
                acquisition,
                request,
                sent,
            } => self.send(&acquisition, request, sent),
            Message::AwaitReply {
                acquisition,
                connection,
                sent,
                reply,
            } => self.await_direct(acquisition, connection, sent, reply),
            Message::Notification(Notification::Handoff(handoff)) => self.handoff(handoff),
            Message::Notification(Notification::TryNow(ticket)) => {
                if let Some(acquisition) = self.shared.table.get(ticket) {
                    self.step(&acquisition, Input::NotQueued);
                }
            }
            Message::Notification(Notification::Reconnected) => {
                self.shared.table.hurry_heartbeats(clock::now());
                self.step_all(|| Input::Reconnected);
            }
            Message::Notification(Notification::RoundTrip(time)) => {
                // the address is right, even if connecting takes longer than the first call's timeout
                self.shared
                    .known
                    .fetch_or(!time.is_zero(), Ordering::Relaxed);
                self.shared.set_round_trip(time);
            }
            Message::Reply(acquisition, input, sent) => self.reply(&acquisition, input, sent),
            Message::OwnResult {
                acquisition,
                result,
                reply,
            } => {
                // first, so that the call doesn't begin with a lock that the reply gives it
                self.step(&acquisition, Input::OwnResult { result });
                self.step(&acquisition, *reply);
            }
            Message::BackendFinished => self.backend_end = BackendEnd::Finished,
            Message::HeartbeatReply {
                record,
                sent,
                reply,
            } => self.heartbeat_reply(&record, sent, reply.ok()),
            Message::CheckTimers => {}
            Message::Call(call) => {
                let called = call(&*self.backend);
                self.requests.push(Box::pin(async move {
                    called.await;
                    None
                }));
            }
            Message::Shutdown { budget, done } => self.begin_shutdown(budget, done),
        }
    }

    fn reply(&mut self, acquisition: &Arc<Acquisition>, input: Input, sent: Moment) {
        if let Input::RenewReply { reply: Ok(_), .. } = input {
            self.shared.known.store(true, Ordering::Relaxed);
        }
        // first, because another caller waits for it
        if let Some((next, input)) = self.shared.next_holder(acquisition, &input, sent) {
            self.step(&next, input);
        }
        self.step(acquisition, input);
    }

    fn step_all(&mut self, input: impl Fn() -> Input) {
        for acquisition in self.shared.table.all() {
            self.step(&acquisition, input());
        }
    }

    fn handoff(&mut self, handoff: Handoff) {
        if let Some(acquisition) = self.shared.table.get(handoff.ticket) {
            self.step(&acquisition, Input::HandoffMessage(handoff));
        }
    }

    fn run_timers(&mut self) {
        let now = clock::now();
        let due = self.shared.table.due(now);
        for (at, acquisition) in due.timers {
            self.step(&acquisition, Input::Timer { due: at });
        }
        self.send_heartbeats(due.heartbeats, now);
    }

    fn heartbeat_reply(&mut self, record: &Arc<str>, sent: Moment, reply: Option<HeartbeatReply>) {
        let now = clock::now();
        let timing = self.shared.general_timing();
        let passed = (self.shared.table).heartbeat_reply(record, reply, sent, (now, &timing));
        for acquisition in passed {
            self.step(&acquisition, Input::NotQueued);
        }
    }

    /// After the last stuck call has ended, one more check returns its gauge to 0.
    fn needs_stuck_check(&self) -> bool {
        !self.shared.table.is_empty() || !self.stuck_calls.is_empty()
    }

    fn check_stuck(&mut self) {
        let now = clock::now();
        let Some(warn_after) = self.shared.settings.observer.warn_after else {
            return;
        };
        if now < self.next_stuck_check || !self.needs_stuck_check() {
            return;
        }
        let (shortest, longest) = STUCK_CHECKS;
        self.next_stuck_check = now + (warn_after / STUCK_SHARE).clamp(shortest, longest);
        let mut counts = StuckCounts::new();
        for acquisition in self.shared.table.all() {
            if let Some(what) = acquisition.find_stuck(now, warn_after) {
                *counts.entry((acquisition.spec.template, what)).or_default() += 1;
                self.step(&acquisition, Input::StuckCheck { warn_after });
            }
        }
        self.stuck_calls.replace(counts);
    }
}

impl Stepper for Thread {
    fn shared(&self) -> &Shared {
        &self.shared
    }

    /// It looks at the table before it sleeps again.
    fn wake_thread(&self) {}

    fn send(&mut self, acquisition: &Arc<Acquisition>, request: Request, sent: Moment) {
        // After a panic, the backend could panic again, which would abort the process.
        if !std::thread::panicking() {
            self.send_request(acquisition, request, sent);
        }
    }
}

impl Drop for Thread {
    /// After a panic, ends all calls, because they would wait for this thread forever. After a normal end there are none.
    fn drop(&mut self) {
        self.shared.table.close(TableState::Ended);
        self.inbox.close();
        self.step_all(|| Input::WatchdogEnded);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::backend::memory::MemoryBackend;
    use crate::timing::Timing;
    use crate::token::ProcessId;
    use crate::watchdog::{Settings, Watchdog};

    #[tokio::test]
    async fn a_sleep_that_is_dropped_leaves_nothing_in_the_thread() {
        let settings = Settings {
            process: ProcessId::random(),
            channel: "channel".into(),
            timing: Timing::default(),
            observer: Arc::default(),
            direct: false,
            waits_at_exit: true,
            durability_check: crate::watchdog::DurabilityCheck::Off,
            is_patient: false,
            longest_lease: Duration::MAX,
        };
        let (watchdog, mut thread) = Watchdog::new(Arc::new(MemoryBackend::new()), settings);
        assert_eq!(watchdog.sleep(Duration::from_hours(1)).now_or_never(), None);
        let message = thread.inbox.try_recv().unwrap();
        thread.receive(message);
        drop(thread.requests.next().now_or_never());
        assert!(thread.requests.is_empty());
    }
}
