//! Simulates whole processes with the memory backend, under failures of the network and of processes. Each run has a seed.
//!
//! - Requests are slow, lost, executed twice, or get no reply. The watchdog or the caller sends them,
//!   and a caller's requests with `once` only take the cases that they take on Redis.
//! - Handoff messages are lost, late or repeated.
//! - Processes pause, crash and shut down.
//! - Callers cancel, extend and block. They have `max_hold` and `min_hold`, and hold the lock alone, as readers, or with permits. Some have
//!   `once`, and some are inner calls of a running function.
//!
//! In every millisecond, each function that may run owns the lock with its token. If several run at the same time, they share the lock. At
//! the end nothing is left. [`payments`] has the checks for `once`.

mod payments;

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::table::{Admission, Table, TableState};
use crate::acquisition::{AcquirePoll, Acquisition, CallSpec, Effects, Input, Request};
use crate::backend::memory::Store;
use crate::backend::{
    AcquireReply, AcquireRequest, AttemptEnd, BackendError, BackendErrorKind, Handoff,
    HeartbeatReply, HeartbeatRequest, Holder, Notification, Notifier, Patience, ReleaseRequest,
    Released, RenewRequest, WithdrawRequest, Withdrawn,
};
use crate::error::LockError;
use crate::key::LockKey;
use crate::options::{Mode, OnInterrupted, OnLost, Sharing};
use crate::os::clock::Moment;
use crate::stored::{OnceCall, OnceOptions};
use crate::timing::Timing;
use crate::token::{OwnerToken, ProcessId};
use payments::Payments;

const PROCESSES: usize = 3;
const CALLERS: usize = 6;
const END: u64 = 6_000;
const LEASE: u64 = 120;
const KEY: &str = "lib_lock:app:prod:k";

/// What happens to the reply.
#[derive(Clone, Copy, Debug, PartialEq)]
enum ReplyDelivery {
    Come,
    AreLost,
    /// Ignored: this is a second copy of a request, and only the reply to the first one counts.
    ToNobody,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Sender {
    Watchdog,
    Caller,
}

enum Happening {
    Execute {
        acquisition: Arc<Acquisition>,
        request: Request,
        sender: Sender,
        sent: Moment,
        replies: ReplyDelivery,
    },
    Step(Arc<Acquisition>, Input),
    DirectReply(Arc<Acquisition>, Input),
    Handoff(Handoff, Option<Moment>),
    Heartbeat {
        process: usize,
        sent: Moment,
        replies: ReplyDelivery,
    },
    HeartbeatReply(usize, Option<HeartbeatReply>, Moment),
}

struct Process {
    id: ProcessId,
    channel: Arc<str>,
    table: Table,
    paused_until: Moment,
    /// In a shutdown: when it stops the functions. A little later the process is replaced.
    stops_at: Option<Moment>,
}

#[derive(Default)]
struct Caller {
    process: usize,
    acquisition: Option<Arc<Acquisition>>,
    runs_until: Option<Moment>,
    cancels_at: Option<Moment>,
    idle_until: Moment,
    /// Until when its runtime is blocked, so that it isn't polled.
    blocked_until: Moment,
}

struct World {
    rng: StdRng,
    now: Moment,
    store: Store,
    messages: Arc<Mutex<Vec<Handoff>>>,
    timers: BinaryHeap<Reverse<(Moment, u64)>>,
    happenings: HashMap<u64, Happening>,
    next: u64,
    processes: Vec<Process>,
    callers: Vec<Caller>,
    kinds: &'static [Sharing],
    payments: Payments,
    newest: u64,
    grants: u64,
    /// The largest number of functions that ran at the same time.
    most_at_once: usize,
    faults: bool,
    /// Whether callers have connections of their own.
    direct: bool,
}

fn ms(time: u64) -> Duration {
    Duration::from_millis(time)
}

fn timing() -> Timing {
    Timing {
        heartbeat: ms(40),
        presence_timeout: ms(100),
        claim_timeout: ms(60),
        release_timeout: ms(50),
        round_trip: Duration::ZERO,
    }
}

/// The server's clock, which differs from ours.
fn server(moment: Moment) -> u64 {
    moment.as_nanos() / 1_000_000 + 5_000_000
}

impl World {
    fn new(seed: u64, kinds: &'static [Sharing]) -> Self {
        let messages = Arc::new(Mutex::new(Vec::new()));
        let mut store = Store::default();
        let processes = (0..PROCESSES).map(|process| {
            let channel: Arc<str> = process.to_string().into();
            let messages = Arc::clone(&messages);
            let notifier = Notifier::new(move |notification| {
                if let Notification::Handoff(handoff) = notification {
                    messages.lock().unwrap().push(handoff);
                }
            });
            store.listen(&channel, notifier);
            Process {
                id: ProcessId::random(),
                channel,
                table: Table::default(),
                paused_until: Moment::ZERO,
                stops_at: None,
            }
        });
        let processes = processes.collect();
        let now = Moment::ZERO + Duration::from_secs(1);
        let callers = (0..CALLERS).map(|caller| Caller {
            process: caller % PROCESSES,
            ..Caller::default()
        });
        Self {
            rng: StdRng::seed_from_u64(seed),
            now,
            store,
            messages,
            timers: BinaryHeap::new(),
            happenings: HashMap::new(),
            next: 0,
            processes,
            callers: callers.collect(),
            kinds,
            payments: Payments::default(),
            newest: 0,
            grants: 0,
            most_at_once: 0,
            faults: true,
            direct: seed.is_multiple_of(2),
        }
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.faults && self.rng.random_range(0..100) < percent
    }

    fn later(&mut self, delay: u64, happening: Happening) {
        self.next += 1;
        self.timers.push(Reverse((self.now + ms(delay), self.next)));
        self.happenings.insert(self.next, happening);
    }

    fn delay(&mut self) -> u64 {
        let most = if self.chance(10) { 60 } else { 2 };
        self.rng.random_range(0..=most)
    }

    fn process_of(&self, acquisition: &Acquisition) -> usize {
        let process = acquisition.ticket.process();
        let is_it = |candidate: &Process| candidate.id == process;
        // after a crash a process has a new id
        self.processes.iter().position(is_it).unwrap_or(PROCESSES)
    }

    fn awake(&self, process: usize) -> bool {
        self.now >= self.processes[process].paused_until
    }

    fn step(&mut self, acquisition: &Arc<Acquisition>, input: Input) {
        if self.process_of(acquisition) == PROCESSES {
            return;
        }
        let effects = acquisition.step(input, self.now, &timing());
        self.perform(acquisition, effects, Sender::Watchdog);
    }

    fn perform(&mut self, acquisition: &Arc<Acquisition>, effects: Effects, sender: Sender) {
        let (process, timing) = (self.process_of(acquisition), timing());
        let table = &self.processes[process].table;
        let changed = table.apply(acquisition, &effects, (self.now, &timing));
        if effects.done {
            table.remove(acquisition, &effects);
        }
        for (acquisition, input) in changed.others {
            self.step(&acquisition, input);
        }
        if let Some(request) = effects.request {
            let direct = matches!(request, Request::Acquire | Request::Release { keep: None });
            let sender = if direct { sender } else { Sender::Watchdog };
            self.send(acquisition, request, sender);
        }
    }

    fn send(&mut self, acquisition: &Arc<Acquisition>, request: Request, sender: Sender) {
        if let Request::WatchDirect { sent } = request {
            return self.no_reply_later(acquisition, sent, LEASE / 2);
        }
        let sent = self.now;
        let execute = |replies| Happening::Execute {
            acquisition: Arc::clone(acquisition),
            request,
            sender,
            sent,
            replies,
        };
        if self.chance(4) {
            // the request is lost
            return self.no_reply(acquisition, request, sender, sent);
        }
        let replies = if self.chance(8) {
            ReplyDelivery::AreLost
        } else {
            ReplyDelivery::Come
        };
        let delay = self.delay();
        self.later(delay, execute(replies));
        if self.chance(5) {
            let delay = self.rng.random_range(0..300);
            self.later(delay, execute(ReplyDelivery::ToNobody));
        }
    }

    /// The watchdog gives up on a caller's own connection, within `most` ms.
    fn no_reply_later(&mut self, acquisition: &Arc<Acquisition>, sent: Moment, most: u64) {
        let delay = self.rng.random_range(0..most);
        let input = Input::NoReply {
            sent,
            is_in_doubt: true,
        };
        self.later(delay, Happening::Step(Arc::clone(acquisition), input));
    }

    /// How long a request may take.
    fn limit(acquisition: &Acquisition, request: Request) -> Duration {
        match request {
            Request::Acquire => acquisition.acquire_timeout(&timing()),
            Request::WatchDirect { .. } => unreachable!(),
            Request::Renew { .. } | Request::Release { .. } | Request::Withdraw => {
                timing().request_timeout(ms(LEASE))
            }
        }
    }

    fn no_reply(
        &mut self,
        acquisition: &Arc<Acquisition>,
        request: Request,
        sender: Sender,
        sent: Moment,
    ) {
        if sender == Sender::Caller {
            // sometimes the caller never notices the missing reply
            if self.rng.random_range(0..2) == 0 {
                self.no_reply_later(acquisition, sent, LEASE / 10);
            }
            return;
        }
        let until = sent + Self::limit(acquisition, request);
        let error = BackendError::new(BackendErrorKind::Timeout, "no reply");
        let input = match request {
            Request::Acquire => Input::AcquireReply {
                reply: AcquireReply::new(Err(error), server(until)),
                step: sent,
                sent,
                backlog: Duration::ZERO,
                known: true,
            },
            Request::Renew { .. } => Input::RenewReply {
                reply: Err(error),
                sent,
            },
            Request::Release { .. } => Input::ReleaseReply(Err(error)),
            Request::WatchDirect { .. } => unreachable!(),
            Request::Withdraw => Input::WithdrawReply(Err(error)),
        };
        let wait = u64::try_from(until.since(self.now).as_millis()).unwrap() + 1;
        self.later(wait, Happening::Step(Arc::clone(acquisition), input));
    }

    /// Executes a request. A reply that comes too late is ignored, except for renewals.
    fn execute(
        &mut self,
        acquisition: &Arc<Acquisition>,
        request: Request,
        sender: Sender,
        sent: Moment,
        replies: ReplyDelivery,
    ) {
        let now = self.now;
        let process = acquisition.ticket.process();
        let channel = (self.processes.iter()).find(|candidate| candidate.id == process);
        let channel = channel.map_or("".into(), |process| Arc::clone(&process.channel));
        let (record, ticket, sharing): (Arc<str>, _, _) =
            (KEY.into(), acquisition.ticket, acquisition.spec.sharing);
        let limit = Self::limit(acquisition, request);
        let mut next = None;
        let input = match request {
            Request::WatchDirect { .. } => unreachable!(),
            Request::Acquire if now > sent + limit => None,
            _ if sender == Sender::Caller && self.leaves_untouched(acquisition, request) => {
                Some(Input::Untouched { sent })
            }
            Request::Acquire => {
                let acquire = AcquireRequest {
                    large_result: None,
                    patience: Patience::default(),
                    record,
                    ticket,
                    mode: acquisition.spec.request_mode(),
                    sharing,
                    once: acquisition.spec.once.is_some(),
                    waited_as: (acquisition.spec.once.as_ref()).and_then(|once| once.waited_as()),
                    mark: acquisition.mark(),
                    label: acquisition.label(),
                    max_waiters: acquisition.spec.max_waiters,
                    lease: ms(LEASE),
                    presence_timeout: timing().presence(),
                    valid: limit,
                    channel,
                    holder: Holder::default(),
                };
                Some(Input::AcquireReply {
                    reply: self.store.acquire(&acquire, now),
                    step: sent,
                    sent,
                    backlog: Duration::ZERO,
                    known: true,
                })
            }
            Request::Renew { token, lease } => {
                let renew = RenewRequest {
                    record,
                    ticket,
                    sharing,
                    token,
                    lease,
                    timeout: limit,
                };
                Some(Input::RenewReply {
                    reply: Ok(self.store.renew(&renew, now)),
                    sent,
                })
            }
            Request::Release { keep } => {
                let release = ReleaseRequest {
                    patience: Patience::default(),
                    record,
                    ticket,
                    sharing,
                    keep,
                    result: acquisition.result_to_store(now),
                    attempt: acquisition.attempt_end(),
                    label: acquisition.label(),
                    queued_as: None,
                    date: None,
                    timeout: limit,
                };
                let released = self.store.release(&release, now);
                if release.result.is_some() && self.store.has_result(KEY, now) {
                    self.payments.stored();
                }
                next = Some(released);
                Some(Input::ReleaseReply(Ok(released)))
            }
            Request::Withdraw => {
                let withdraw = WithdrawRequest {
                    patience: Patience::default(),
                    record,
                    ticket,
                    sharing,
                    unmark: acquisition.attempt_end() == Some(AttemptEnd::Failed),
                    timeout: limit,
                    holder: Holder::default(),
                };
                let released = self.store.withdraw(&withdraw, now);
                next = Some(released);
                let withdrawn = Withdrawn::new(released, server(now));
                Some(Input::WithdrawReply(Ok(withdrawn)))
            }
        };
        self.deliver_messages();
        let back = self.delay();
        let in_time = now + ms(back) <= sent + limit || sender == Sender::Caller;
        let acquisition = Arc::clone(acquisition);
        match (input, replies) {
            (_, ReplyDelivery::ToNobody) => {}
            (Some(input), ReplyDelivery::Come) if in_time => {
                if let Some(Released::HandedOffHere(handoff)) = next {
                    self.later(back, Happening::Handoff(handoff, Some(sent)));
                }
                let reply = match sender {
                    Sender::Watchdog => Happening::Step(acquisition, input),
                    Sender::Caller => Happening::DirectReply(acquisition, input),
                };
                self.later(back, reply);
            }
            (Some(input @ Input::RenewReply { .. }), ReplyDelivery::Come) => {
                self.no_reply(&acquisition, request, sender, sent);
                self.later(back, Happening::Step(acquisition, input));
            }
            _ => self.no_reply(&acquisition, request, sender, sent),
        }
    }

    /// Rules 1 and 2 of `backend/redis/direct/once.rs`.
    fn leaves_untouched(&self, acquisition: &Acquisition, request: Request) -> bool {
        if acquisition.spec.once.is_none() {
            return false;
        }
        if request == Request::Acquire {
            return !self.store.has_result(KEY, self.now) && !self.store.is_new(KEY, self.now);
        }
        let owners = self.store.owners(KEY, self.now);
        !owners.iter().any(|(owner, _)| *owner == acquisition.ticket)
    }

    fn deliver_messages(&mut self) {
        let messages = std::mem::take(&mut *self.messages.lock().unwrap());
        for message in messages {
            if !self.chance(25) {
                let delay = self.delay();
                self.later(delay, Happening::Handoff(message, None));
            }
            if self.chance(10) {
                let delay = self.rng.random_range(0..400);
                self.later(delay, Happening::Handoff(message, None));
            }
        }
    }

    fn happen(&mut self, happening: Happening) {
        let now = self.now;
        let receiver = match &happening {
            Happening::Execute { .. } | Happening::Heartbeat { .. } => None,
            Happening::Step(acquisition, _) | Happening::DirectReply(acquisition, _) => {
                Some(self.process_of(acquisition))
            }
            Happening::Handoff(handoff, _) => {
                let process = handoff.ticket.process();
                self.processes
                    .iter()
                    .position(|candidate| candidate.id == process)
            }
            Happening::HeartbeatReply(process, ..) => Some(*process),
        };
        if let Some(process) = receiver.filter(|process| *process < PROCESSES)
            && !self.awake(process)
        {
            let until = self.processes[process].paused_until;
            let wait = u64::try_from(until.since(now).as_millis()).unwrap() + 1;
            return self.later(wait, happening);
        }
        match happening {
            Happening::Execute {
                acquisition,
                request,
                sender,
                sent,
                replies,
            } => self.execute(&acquisition, request, sender, sent, replies),
            Happening::Step(acquisition, input) => self.step(&acquisition, input),
            Happening::DirectReply(acquisition, input) => {
                let process = self.processes.get(self.process_of(&acquisition));
                let table = process.map(|process| &process.table);
                let first = table.and_then(|it| it.before_direct_reply(&acquisition, &input));
                for input in first.into_iter().chain([input]) {
                    self.step(&acquisition, input);
                }
            }
            Happening::Handoff(handoff, released) => {
                let table = receiver.map(|process| &self.processes[process].table);
                if let Some(acquisition) = table.and_then(|table| table.get(handoff.ticket)) {
                    let input = match released {
                        Some(sent) => Input::Handoff { handoff, sent },
                        None => Input::HandoffMessage(handoff),
                    };
                    self.step(&acquisition, input);
                }
            }
            Happening::Heartbeat {
                process,
                sent,
                replies,
            } => {
                let heartbeat = HeartbeatRequest {
                    record: KEY.into(),
                    process: self.processes[process].id,
                    shares: false,
                    presence_timeout: timing().presence(),
                    timeout: ms(40),
                };
                let reply = self.store.heartbeat(&heartbeat, now);
                self.deliver_messages();
                let reply = (replies == ReplyDelivery::Come).then_some(reply);
                let delay = self.delay();
                self.later(delay, Happening::HeartbeatReply(process, reply, sent));
            }
            Happening::HeartbeatReply(process, reply, sent) => {
                let table = &self.processes[process].table;
                let passed = table.heartbeat_reply(&KEY.into(), reply, sent, (now, &timing()));
                for acquisition in passed {
                    self.step(&acquisition, Input::NotQueued);
                }
            }
        }
    }

    fn run_timers(&mut self) {
        for process in 0..PROCESSES {
            if !self.awake(process) {
                continue;
            }
            let due = self.processes[process].table.due(self.now);
            for (at, acquisition) in due.timers {
                self.step(&acquisition, Input::Timer { due: at });
            }
            for _ in due.heartbeats {
                let replies = if self.chance(12) {
                    ReplyDelivery::AreLost
                } else {
                    ReplyDelivery::Come
                };
                let (delay, sent) = (self.delay(), self.now);
                self.later(
                    delay,
                    Happening::Heartbeat {
                        process,
                        sent,
                        replies,
                    },
                );
            }
        }
    }

    /// The application: acquires locks, polls its calls, runs functions, ends and cancels them.
    fn callers_act(&mut self, starts: bool) {
        for caller in 0..CALLERS {
            let now = self.now;
            let Caller {
                process,
                idle_until,
                blocked_until,
                runs_until,
                cancels_at,
                ..
            } = self.callers[caller];
            if !self.awake(process) || now < blocked_until {
                continue;
            }
            let Some(acquisition) = self.callers[caller].acquisition.clone() else {
                if starts && now >= idle_until {
                    self.start(caller);
                }
                continue;
            };
            if let Some(until) = runs_until {
                if acquisition.stops(now).is_some() || now >= until {
                    self.leave(caller, &acquisition);
                } else if self.rng.random_range(0..200) == 0 {
                    let length = ms(self.rng.random_range(LEASE / 2..4 * LEASE));
                    self.step(&acquisition, Input::Extended(length));
                }
            } else if cancels_at.is_some_and(|at| now >= at) {
                self.leave(caller, &acquisition);
            } else {
                if self.chance(1) {
                    let time = ms(self.rng.random_range(0..2 * LEASE));
                    self.callers[caller].blocked_until = now + time;
                }
                let (turn, effects) = acquisition
                    .step_with((now, &timing()), |step| step.poll_acquire(Waker::noop()));
                self.perform(&acquisition, effects, Sender::Watchdog);
                match turn {
                    Poll::Pending => {}
                    Poll::Ready(AcquirePoll::Held(token)) => {
                        // functions that share the lock may start in another order than their tokens
                        let in_order =
                            token.get() > self.newest || !acquisition.spec.sharing.is_alone();
                        assert!(in_order, "a token went back");
                        self.newest = self.newest.max(token.get());
                        self.grants += 1;
                        let length = ms(self.rng.random_range(0..3 * LEASE / 2));
                        self.callers[caller].runs_until = Some(now + length);
                        self.step(&acquisition, Input::WorkStarts);
                        let is_stored = self.store.has_result(KEY, now);
                        if !self.payments.begins(&acquisition, is_stored, now) {
                            self.leave(caller, &acquisition);
                        }
                    }
                    Poll::Ready(AcquirePoll::Refused(LockError::ShuttingDown { .. })) => {
                        let has_its_time =
                            self.processes[process].stops_at.is_some_and(|at| now < at);
                        assert!(
                            !(acquisition.spec.inner && has_its_time),
                            "an inner call was refused"
                        );
                        self.rest(caller);
                    }
                    Poll::Ready(AcquirePoll::Refused(_) | AcquirePoll::Missed) => self.rest(caller),
                }
            }
        }
    }

    fn leave(&mut self, caller: usize, acquisition: &Arc<Acquisition>) {
        if let Some(once) = &acquisition.spec.once
            && once.has_begun()
            && acquisition.is_held(self.now)
        {
            match self.rng.random_range(0..3) {
                0 => once.succeed(Some(Vec::new())),
                1 => {
                    once.fail();
                    self.payments.declined(acquisition.ticket);
                }
                // it is dropped
                _ => {}
            }
        }
        let direct = self.direct && acquisition.may_release_directly();
        let awaited = direct || self.rng.random_range(0..2) == 0;
        let input = Input::Left { awaited, direct };
        let effects = acquisition.step(input, self.now, &timing());
        let sender = if direct {
            Sender::Caller
        } else {
            Sender::Watchdog
        };
        self.perform(acquisition, effects, sender);
        self.rest(caller);
    }

    fn start(&mut self, caller: usize) {
        let queues = self.rng.random_range(0..5) > 0;
        let wait =
            (queues && self.rng.random_range(0..5) == 0).then(|| ms(self.rng.random_range(0..200)));
        let sharing = self.kinds[self.rng.random_range(0..self.kinds.len())];
        let once = sharing.is_alone() && self.rng.random_range(0..3) == 0;
        let options = OnceOptions {
            on_interrupted: Some(
                [OnInterrupted::Run, OnInterrupted::Refuse][self.rng.random_range(0..2)],
            ),
            ..OnceOptions::new(ms([LEASE / 2, 5 * LEASE][self.rng.random_range(0..2)]))
        };
        let spec = CallSpec {
            key: LockKey::from_text("k", 512).unwrap(),
            template: "k",
            record: KEY.into(),
            holder: Holder::default(),
            mode: if queues { Mode::Queue } else { Mode::Reject },
            sharing,
            lease: ms(LEASE),
            watchdog: self.rng.random_range(0..5) > 0,
            stoppable: self.rng.random_range(0..2) == 0,
            reentrant: None,
            inner: self.rng.random_range(0..3) == 0,
            marks: once,
            has_own_log: false,
            on_mark: None,
            is_transaction: false,
            find_commit: None,
            stuck_after: None,
            on_lost: OnLost::Cancel,
            wait,
            max_waiters: (self.rng.random_range(0..5) == 0).then_some(2),
            max_hold: self.sometimes(LEASE),
            min_hold: self.sometimes(LEASE).unwrap_or_default(),
            once: once.then(|| Arc::new(OnceCall::new(options))),
        };
        let (now, process) = (self.now, self.callers[caller].process);
        let id = self.processes[process].id;
        let mut acquisition =
            Acquisition::new(spec, OwnerToken::new(id), now, None, Arc::default());
        let direct = self.processes[process]
            .table
            .may_acquire_directly(&acquisition);
        let direct = self.direct && direct && self.rng.random_range(0..2) == 0;
        let timer =
            direct.then(|| acquisition.expect_reply(now, acquisition.acquire_timeout(&timing())));
        let acquisition = Arc::new(acquisition);
        let cancels = self.rng.random_range(0..4) == 0;
        let cancels_at = cancels.then(|| now + ms(self.rng.random_range(0..150)));
        let slot = &mut self.callers[caller];
        (slot.acquisition, slot.cancels_at) = (Some(Arc::clone(&acquisition)), cancels_at);
        let (entered, _) = self.processes[process].table.enter(&acquisition, timer);
        match entered {
            Admission::Starts => {}
            Admission::Waits | Admission::HeldBack => return,
            Admission::Refused(state) => {
                assert!(!acquisition.spec.inner || state == TableState::Stopped);
                return self.rest(caller);
            }
        }
        let last = direct.then(|| server(now + acquisition.acquire_timeout(&timing())));
        let effects = acquisition.step(Input::Started { last }, now, &timing());
        let sender = if direct {
            Sender::Caller
        } else {
            Sender::Watchdog
        };
        self.perform(&acquisition, effects, sender);
    }

    /// A random time up to `most`, for one call in five.
    fn sometimes(&mut self, most: u64) -> Option<Duration> {
        (self.rng.random_range(0..5) == 0).then(|| ms(self.rng.random_range(1..most)))
    }

    fn rest(&mut self, caller: usize) {
        let idle = ms(self.rng.random_range(0..40));
        let caller = &mut self.callers[caller];
        *caller = Caller {
            process: caller.process,
            idle_until: self.now + idle,
            ..Caller::default()
        };
    }

    fn disturb(&mut self) {
        let process = self.rng.random_range(0..PROCESSES);
        if self.rng.random_range(0..1000) < 3 {
            let pause = ms(self.rng.random_range(0..3 * LEASE));
            self.processes[process].paused_until = self.now + pause;
        }
        if self.rng.random_range(0..1000) < 1 {
            self.replace(process);
        }
        if self.rng.random_range(0..1000) < 1 && self.processes[process].stops_at.is_none() {
            self.processes[process].stops_at = Some(self.now + ms(self.rng.random_range(1..LEASE)));
            self.close(process, TableState::ShuttingDown, || Input::ShuttingDown);
        }
    }

    /// The process ends at once, and starts again. Its old requests still arrive.
    fn replace(&mut self, process: usize) {
        self.processes[process].table = Table::default();
        self.processes[process].id = ProcessId::random();
        self.processes[process].stops_at = None;
        for caller in 0..CALLERS {
            if self.callers[caller].process == process {
                self.rest(caller);
            }
        }
    }

    fn close(&mut self, process: usize, state: TableState, input: fn() -> Input) {
        self.processes[process].table.close(state);
        for acquisition in self.processes[process].table.all() {
            self.step(&acquisition, input());
        }
    }

    fn advance_shutdowns(&mut self) {
        for process in 0..PROCESSES {
            match self.processes[process].stops_at {
                Some(at) if self.now == at => {
                    self.close(process, TableState::Stopped, || Input::FunctionsStop)
                }
                Some(at) if self.now == at + ms(LEASE / 4) => self.replace(process),
                _ => {}
            }
        }
    }

    /// Checks that each function that may run owns the lock with its token, and that functions only run at the same time if they share it.
    fn check(&mut self) {
        let running: Vec<_> = self
            .callers
            .iter()
            .filter(|caller| caller.runs_until.is_some())
            .filter_map(|caller| caller.acquisition.as_ref())
            .filter(|acquisition| acquisition.is_held(self.now))
            .collect();
        let owners: Vec<OwnerToken> = self
            .store
            .owners(KEY, self.now)
            .into_iter()
            .map(|(ticket, _)| ticket)
            .collect();
        for acquisition in &running {
            assert!(
                owners.contains(&acquisition.ticket),
                "a function runs without the lock"
            );
            let sharing = acquisition.spec.sharing;
            assert!(running.len() <= sharing.most(), "too many functions");
            let mut most_at_once = running
                .iter()
                .filter(|other| other.ticket != acquisition.ticket);
            assert!(most_at_once.all(|other| sharing.shares_with(other.spec.sharing)));
        }
        self.most_at_once = self.most_at_once.max(running.len());
    }

    fn run(&mut self) {
        let start = self.now;
        // first the faults end, then new calls; then everything must end by itself
        while self.now < start + ms(END) {
            self.now = self.now + ms(1);
            self.faults = self.now < start + ms(END * 2 / 3);
            let starts = self.now < start + ms(END * 5 / 6);
            if self.faults {
                self.disturb();
            }
            self.advance_shutdowns();
            while let Some(&Reverse((at, id))) = self.timers.peek()
                && at <= self.now
            {
                self.timers.pop();
                let happening = self.happenings.remove(&id).unwrap();
                self.happen(happening);
                self.check();
            }
            self.run_timers();
            self.check();
            self.callers_act(starts);
            self.check();
        }
        for process in &self.processes {
            let left = process.table.all();
            assert!(left.is_empty(), "left: {:?}", left.first());
        }
        let left = self.store.owners(KEY, self.now);
        assert_eq!(left, [], "the lock was left behind");
        let grants = self.grants;
        assert!(grants > 20, "only {grants} grants: nothing was proved");
    }
}

/// Runs many simulations. Returns the largest number of functions that ran at the same time.
fn runs(kinds: &'static [Sharing], seeds: u64) -> usize {
    let (mut most, mut repeated) = (0, 0);
    for seed in 0..seeds {
        let outcome = std::panic::catch_unwind(|| {
            let mut world = World::new(seed, kinds);
            world.run();
            (world.most_at_once, world.payments.repeated)
        });
        match outcome {
            Ok((most_at_once, runs)) => {
                (most, repeated) = (most.max(most_at_once), repeated + runs)
            }
            Err(panic) => {
                eprintln!("seed {seed}");
                std::panic::resume_unwind(panic);
            }
        }
    }
    let has_once = kinds == [Sharing::Alone];
    assert!(
        repeated > 5 || !has_once,
        "only {repeated} repeated runs: nothing was proved"
    );
    most
}

#[test]
fn callers_exclude_each_other_whatever_fails() {
    assert_eq!(runs(&[Sharing::Alone], 80), 1);
}

#[test]
fn readers_share_and_writers_exclude_whatever_fails() {
    let most = runs(&[Sharing::Read, Sharing::Read, Sharing::Write], 30);
    assert!(most > 3, "{most} at the same time");
}

#[test]
fn no_more_functions_than_permits_whatever_fails() {
    assert_eq!(runs(&[Sharing::Permits(3)], 30), 3);
}

/// Exclusive callers, and callers with another number of permits, never run at the same time as others.
#[test]
fn those_who_share_otherwise_exclude_each_other_whatever_fails() {
    let kinds = &[Sharing::Permits(2), Sharing::Permits(3), Sharing::Alone];
    assert_eq!(runs(kinds, 30), 3);
}
