//! Server, processes and network together: which steps are possible, and what each does.
//!
//! A request is normally sent and executed, and gets its reply, within one step. A fault makes the request or its reply slow. The step
//! that brings a slow message may never come, so a slow message may also be a lost one.

use crate::acquisition::{Acquisition, Call, Debt, Phase, Stopped};
use crate::heartbeats::Heartbeats;
use crate::rules::{Bound, Config, Faults};
use crate::server::{
    Acquire, Acquired, Handoff, HeartbeatReply, Number, Process, Released, Server, Ticket,
};

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reply {
    Acquired(Acquired),
    Heartbeat(HeartbeatReply),
    Renewed(bool),
    /// To a release or a withdrawal. `is_last`: no acquire request of the ticket can be executed after it.
    Released {
        released: Released,
        is_last: bool,
    },
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Message {
    /// The ticket, or the process of a heartbeat.
    pub(crate) of: u8,
    pub(crate) call: Call,
    /// Of a renewal.
    pub(crate) token: Number,
    pub(crate) presence: u8,
    pub(crate) age: u8,
    /// The process still waits for the reply.
    pub(crate) awaited: bool,
    pub(crate) reply: Option<Reply>,
}

/// What the network does with a request.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Network {
    Fast,
    SlowRequest,
    SlowReply,
    Repeats,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Step {
    /// The caller calls, and sends its first acquire request.
    Call(Ticket, Network),
    Send(Ticket, Call, Network),
    Heartbeat(Process, Network),
    /// A handoff message arrives.
    Handoff(Handoff),
    /// The caller is polled, and its function starts.
    Start(Ticket),
    /// The caller is polled too late to start.
    PolledLate(Ticket),
    /// The watchdog releases a lock that its caller didn't take.
    ReleaseUnclaimed(Ticket),
    /// The function returns.
    Return(Ticket),
    /// The caller is cancelled, or has waited long enough.
    Leave(Ticket),
    /// The server executes a slow request.
    Execute(Message),
    /// A slow reply arrives.
    Deliver(Message),
    /// The process stops waiting for a reply.
    GiveUp(Message),
    Pause(Process),
    Resume(Process),
    Block(Ticket),
    Unblock(Ticket),
    Crash(Process),
    LoseData,
    RaisePresence(Process),
    RemoveDead(Ticket),
    Tick,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq)]
pub(crate) struct World {
    pub(crate) server: Server,
    pub(crate) acquisitions: Vec<Acquisition>,
    pub(crate) heartbeats: Vec<Heartbeats>,
    pub(crate) slow: Vec<Message>,
    pub(crate) faults: Faults,
    pub(crate) seen: Seen,
}

/// For the checks only.
#[derive(Clone, Debug, Default, Hash, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) passed_a_waiter: bool,
    pub(crate) lost_its_place: bool,
    pub(crate) token_fell: bool,
    pub(crate) confirmed_by_another_token: bool,
    pub(crate) started_short: bool,
    pub(crate) newest: Number,
    /// Ticks of what the run measures.
    pub(crate) ticks: u8,
}

impl World {
    pub(crate) fn new(c: &Config) -> Self {
        Self {
            server: Server::new(c),
            acquisitions: vec![Acquisition::new(Phase::New); c.tickets.len()],
            heartbeats: vec![Heartbeats::new(c); usize::from(c.processes())],
            slow: Vec::new(),
            faults: c.faults,
            seen: Seen::default(),
        }
    }

    fn of(&self, ticket: Ticket) -> &Acquisition {
        &self.acquisitions[usize::from(ticket)]
    }

    fn of_mut(&mut self, ticket: Ticket) -> &mut Acquisition {
        &mut self.acquisitions[usize::from(ticket)]
    }

    fn any(&self, c: &Config, process: Process, is: impl Fn(&Acquisition) -> bool) -> bool {
        c.of(process).any(|ticket| is(&self.acquisitions[ticket]))
    }

    // --- what is possible

    pub(crate) fn steps(&self, c: &Config, steps: &mut Vec<Step>) {
        let mut network = vec![Network::Fast];
        if self.faults.network > 0 {
            network.extend([Network::SlowRequest, Network::SlowReply]);
        }
        if self.faults.repeats > 0 {
            network.push(Network::Repeats);
        }
        // a claim ends a little before the lock does, so nothing else comes first
        let is_missed = |of: &Acquisition| {
            of.phase == Phase::Granted && of.claim == 0 && of.stopped == Stopped::Caller
        };
        let missed = (0..).zip(&self.acquisitions).find(|(_, of)| is_missed(of));
        if let Some((ticket, _)) = missed
            && c.rules.releases_unclaimed
        {
            return steps.push(Step::ReleaseUnclaimed(ticket));
        }
        // time doesn't go on while something is due
        let mut due = false;
        for (ticket, of) in (0..).zip(&self.acquisitions) {
            due |= self.steps_of_ticket(c, (ticket, of), &network, steps);
        }
        for process in 0..c.processes() {
            due |= self.steps_of_process(c, process, &network, steps);
        }
        for message in &self.slow {
            let received = message.awaited && self.receives(c, message);
            match message.reply {
                None => steps.push(Step::Execute(*message)),
                Some(_) if received => steps.push(Step::Deliver(*message)),
                Some(_) => {}
            }
            if received {
                steps.push(Step::GiveUp(*message));
                due |= message.age >= c.times.request;
            }
        }
        if self.faults.losses > 0 {
            steps.push(Step::LoseData);
        }
        if self.faults.removals > 0 {
            let queue = self.server.queue.iter();
            let dead = queue.filter(|waiter| !self.server.is_alive(c, waiter));
            steps.extend(dead.map(|waiter| Step::RemoveDead(waiter.ticket)));
        }
        if !due {
            steps.push(Step::Tick);
        }
    }

    /// Returns whether something is due now.
    fn steps_of_ticket(
        &self,
        c: &Config,
        (ticket, of): (Ticket, &Acquisition),
        network: &[Network],
        steps: &mut Vec<Step>,
    ) -> bool {
        if of.is_gone() {
            return false;
        }
        if of.phase == Phase::New {
            if self.may_call(c, ticket) {
                steps.extend(network.iter().map(|how| Step::Call(ticket, *how)));
            }
            return false;
        }
        if of.stopped == Stopped::Caller {
            steps.push(Step::Unblock(ticket));
        } else if self.faults.blocks > 0 && of.is_polled() && of.wants() {
            steps.push(Step::Block(ticket));
        }
        // the watchdog ends the wait of a caller that isn't polled
        let leaves = of.waits() && of.process_runs() || of.wants() && of.is_polled();
        if self.faults.leaves > 0 && leaves {
            steps.push(Step::Leave(ticket));
        }
        let mut due = false;
        if let Some(call) = of.due(c) {
            due = true;
            steps.extend(network.iter().map(|how| Step::Send(ticket, call, *how)));
        }
        match of.phase {
            Phase::Acquiring | Phase::Queued if of.process_runs() => {
                let messages = self.server.messages.iter();
                let mine = messages.filter(|handoff| handoff.ticket == ticket);
                steps.extend(mine.map(|handoff| Step::Handoff(*handoff)));
            }
            Phase::Granted => {
                if of.may_start(c) {
                    due = true;
                    steps.push(Step::Start(ticket));
                } else if of.is_polled() {
                    due = true;
                    steps.push(Step::PolledLate(ticket));
                }
                if of.claim == 0 && of.process_runs() && c.rules.releases_unclaimed {
                    due = true;
                    steps.push(Step::ReleaseUnclaimed(ticket));
                }
            }
            Phase::Held if of.is_polled() => {
                steps.push(Step::Return(ticket));
                due |= of.ran >= c.times.function;
            }
            _ => {}
        }
        due
    }

    fn steps_of_process(
        &self,
        c: &Config,
        process: Process,
        network: &[Network],
        steps: &mut Vec<Step>,
    ) -> bool {
        let heartbeats = &self.heartbeats[usize::from(process)];
        let queued = |of: &Acquisition| of.phase == Phase::Queued && of.process_runs();
        let due = c.rules.sends_heartbeats && heartbeats.timer == 0 && self.any(c, process, queued);
        if due {
            steps.extend(network.iter().map(|how| Step::Heartbeat(process, *how)));
        }
        if self.any(c, process, |of| !of.process_runs()) {
            steps.push(Step::Resume(process));
        } else if self.faults.pauses > 0 && self.any(c, process, Acquisition::wants) {
            steps.push(Step::Pause(process));
        }
        let is_here = |of: &Acquisition| !of.is_gone() && of.phase != Phase::New;
        if self.faults.crashes > 0 && self.any(c, process, is_here) {
            steps.push(Step::Crash(process));
        }
        if self.faults.raises > 0 && heartbeats.presence < c.times.raised_presence {
            steps.push(Step::RaisePresence(process));
        }
        due
    }

    fn receives(&self, c: &Config, message: &Message) -> bool {
        if message.call == Call::Heartbeat {
            !self.any(c, message.of, |of| !of.process_runs())
        } else {
            self.of(message.of).process_runs()
        }
    }

    /// Tickets call in their order. Otherwise there would be more runs, and none of them new.
    fn may_call(&self, c: &Config, ticket: Ticket) -> bool {
        let is_here = |of: &&Acquisition| of.wants() || of.phase == Phase::Lost;
        self.of(ticket).is_polled()
            && (ticket == 0 || self.of(ticket - 1).phase != Phase::New)
            && self.acquisitions.iter().filter(is_here).count() < c.seats
    }

    // --- what each step does

    pub(crate) fn step(&mut self, c: &Config, step: Step) {
        if self.count_fault(&step) && matches!(c.bound, Bound::Wait(_) | Bound::Left(_)) {
            self.seen.ticks = 0;
        }
        let rules = &c.rules;
        match step {
            Step::Call(ticket, network) => {
                self.of_mut(ticket).acquire();
                self.send(c, ticket, Call::Acquire, network);
            }
            Step::Send(ticket, call, network) => self.send(c, ticket, call, network),
            Step::Heartbeat(process, network) => self.send(c, process, Call::Heartbeat, network),
            Step::Handoff(handoff) if rules.confirms_handoff => {
                self.of_mut(handoff.ticket).acquire_again = true;
            }
            Step::Handoff(handoff) => self.receive_handoff(c, handoff, 0),
            Step::Start(ticket) => self.start(c, ticket),
            Step::PolledLate(ticket) => self.of_mut(ticket).acquire(),
            Step::ReleaseUnclaimed(ticket) => {
                let process = usize::from(c.process(ticket));
                self.heartbeats[process].is_blocked = !self.of(ticket).is_polled();
                let of = self.of_mut(ticket);
                of.missed = true;
                of.leave(rules, Debt::Lock);
            }
            Step::Return(ticket) => self.of_mut(ticket).leave(rules, Debt::Lock),
            Step::Leave(ticket) => {
                let waits = self.of(ticket).waits();
                let debt = if waits { Debt::Ticket } else { Debt::Lock };
                self.of_mut(ticket).leave(rules, debt);
            }
            Step::Execute(message) => {
                self.take_slow(&message);
                let reply = self.execute(c, &message);
                if message.awaited {
                    let reply = Some(reply);
                    self.slow.push(Message { reply, ..message });
                }
            }
            Step::Deliver(message) => {
                self.take_slow(&message);
                if let Some(reply) = message.reply {
                    self.receive(c, &message, reply);
                }
            }
            Step::GiveUp(message) => {
                self.take_slow(&message);
                self.give_up(c, &message);
                if message.reply.is_none() {
                    let awaited = false;
                    self.slow.push(Message { awaited, ..message });
                }
            }
            Step::Pause(process) => {
                for ticket in c.of(process) {
                    let of = &mut self.acquisitions[ticket];
                    if !of.is_gone() {
                        (of.stopped, of.excused) = (Stopped::Process, true);
                    }
                }
            }
            Step::Block(ticket) => {
                for other in c.of(c.process(ticket)) {
                    let of = &mut self.acquisitions[other];
                    if other == usize::from(ticket) || c.one_runtime && !of.is_gone() {
                        (of.stopped, of.excused) = (Stopped::Caller, true);
                    }
                }
            }
            Step::Resume(process) => self.resume(c, process, Stopped::Process, None),
            Step::Unblock(ticket) => {
                let alone = (!c.one_runtime).then_some(ticket);
                self.resume(c, c.process(ticket), Stopped::Caller, alone);
            }
            Step::Crash(process) => {
                for ticket in c.of(process) {
                    if self.acquisitions[ticket].phase != Phase::Done {
                        self.acquisitions[ticket] = Acquisition::new(Phase::Dead);
                    }
                }
            }
            Step::LoseData => {
                self.server.lose_data(rules);
                self.acquisitions
                    .iter_mut()
                    .for_each(|of| of.excused = true);
            }
            Step::RaisePresence(process) => {
                self.heartbeats[usize::from(process)].presence = c.times.raised_presence;
            }
            Step::RemoveDead(ticket) => {
                let mut queue = self.server.queue.iter();
                if let Some(place) = queue.position(|waiter| waiter.ticket == ticket) {
                    self.server.remove_at(place);
                }
            }
            Step::Tick => self.tick(c),
        }
        for of in &mut self.acquisitions {
            if of.phase == Phase::Lost && of.is_polled() {
                of.leave(rules, Debt::Ticket);
            }
        }
        self.simplify(c);
    }

    /// Subtracts a fault from those that may still happen. True for everything that may delay somebody.
    fn count_fault(&mut self, step: &Step) -> bool {
        let faults = &mut self.faults;
        match step {
            Step::Call(_, network) | Step::Send(_, _, network) | Step::Heartbeat(_, network) => {
                match network {
                    Network::Fast => return false,
                    Network::Repeats => faults.repeats -= 1,
                    Network::SlowRequest | Network::SlowReply => faults.network -= 1,
                }
            }
            Step::Pause(_) => faults.pauses -= 1,
            Step::Block(_) => faults.blocks -= 1,
            Step::Crash(_) => faults.crashes -= 1,
            Step::Leave(_) => faults.leaves -= 1,
            Step::LoseData => faults.losses -= 1,
            Step::RaisePresence(_) => faults.raises -= 1,
            Step::RemoveDead(_) => faults.removals -= 1,
            Step::Execute(_)
            | Step::Deliver(_)
            | Step::GiveUp(_)
            | Step::Resume(_)
            | Step::Unblock(_) => {}
            _ => return false,
        }
        true
    }

    fn take_slow(&mut self, message: &Message) {
        let place = self.slow.iter().position(|slow| slow == message).unwrap();
        self.slow.remove(place);
    }

    fn resume(&mut self, c: &Config, process: Process, from: Stopped, alone: Option<Ticket>) {
        self.heartbeats[usize::from(process)].is_blocked = false;
        for ticket in c.of(process) {
            let of = &mut self.acquisitions[ticket];
            if of.stopped == from && alone.is_none_or(|alone| usize::from(alone) == ticket) {
                of.stopped = Stopped::Nothing;
            }
        }
    }

    fn send(&mut self, c: &Config, of: u8, call: Call, network: Network) {
        let process = if call == Call::Heartbeat {
            of
        } else {
            c.process(of)
        };
        let heartbeats = &mut self.heartbeats[usize::from(process)];
        let presence = heartbeats.presence;
        let mut token = 0;
        let excused = network != Network::Fast && c.faults.network > c.tolerates;
        if call == Call::Heartbeat {
            heartbeats.timer = c.times.interval;
            for ticket in c.of(of) {
                self.acquisitions[ticket].excused |= excused;
            }
        } else {
            let of = self.of_mut(of);
            of.excused |= excused;
            match call {
                Call::Acquire => (of.acquiring, of.acquire_again) = (true, false),
                Call::Renew => (of.renewing, token) = (true, of.token),
                Call::Release | Call::Withdraw | Call::Heartbeat => of.leaving = true,
            }
        }
        let message = Message {
            of,
            call,
            token,
            presence,
            age: 0,
            awaited: true,
            reply: None,
        };
        match network {
            Network::Fast => {
                let reply = self.execute(c, &message);
                self.receive(c, &message, reply);
            }
            Network::SlowRequest => self.slow.push(message),
            Network::SlowReply => {
                let reply = Some(self.execute(c, &message));
                self.slow.push(Message { reply, ..message });
            }
            Network::Repeats => {
                let reply = self.execute(c, &message);
                self.receive(c, &message, reply);
                let awaited = false;
                self.slow.push(Message { awaited, ..message });
            }
        }
    }

    /// Runs one script, and checks what it did.
    fn execute(&mut self, c: &Config, message: &Message) -> Reply {
        let of = message.of;
        let before = self.server.queue.clone();
        let had = self.server.owner.map(|owner| (owner.ticket, owner.token));
        let server = &mut self.server;
        let reply = match message.call {
            Call::Acquire => Reply::Acquired(server.acquire(
                c,
                Acquire {
                    ticket: of,
                    age: message.age,
                    queues: c.rejects != Some(of),
                    max_waiters: None,
                    presence: message.presence,
                },
            )),
            Call::Heartbeat => Reply::Heartbeat(server.heartbeat(c, of, message.presence)),
            Call::Renew => {
                let lease = c.times.lease;
                Reply::Renewed(server.renew(&c.rules, of, message.token, lease))
            }
            Call::Release => Reply::Released {
                released: server.release(c, of),
                is_last: false,
            },
            Call::Withdraw => Reply::Released {
                released: server.withdraw(c, of),
                is_last: matches!(self.acquisitions[usize::from(of)].in_doubt, None | Some(0)),
            },
        };
        if let Some(owner) = self.server.owner {
            if had != Some((owner.ticket, owner.token)) {
                let mut ahead = before.iter().take_while(|w| w.ticket != owner.ticket);
                self.seen.passed_a_waiter |= ahead.any(|w| self.waits_unhurt(w.ticket));
                self.seen.token_fell |= owner.token <= self.seen.newest;
                self.seen.newest = owner.token;
            }
            self.seen.confirmed_by_another_token |=
                reply == Reply::Renewed(true) && (owner.ticket, owner.token) != (of, message.token);
        }
        match reply {
            Reply::Acquired(Acquired::Held { .. })
            | Reply::Released {
                released: Released::HandedOffHere(_),
                ..
            } => {
                // if this process dies now, it dies as a holder
                if let (Bound::Idle(_), Some(owner)) = (c.bound, &mut self.server.owner) {
                    owner.is_used = true;
                }
            }
            Reply::Acquired(Acquired::Queued { .. }) if !before.iter().any(|w| w.ticket == of) => {
                self.seen.lost_its_place |= self.waits_unhurt(of) && self.of(of).has_waited;
                self.of_mut(of).has_waited |= self.of(of).wants();
            }
            _ => {}
        }
        reply
    }

    fn waits_unhurt(&self, ticket: Ticket) -> bool {
        let of = self.of(ticket);
        of.waits() && of.process_runs() && !of.excused
    }

    fn receive(&mut self, c: &Config, message: &Message, reply: Reply) {
        let (ticket, age) = (message.of, message.age);
        match reply {
            Reply::Heartbeat(reply) => self.receive_heartbeat(c, message, reply),
            Reply::Acquired(acquired) => self.receive_acquired(c, message, acquired),
            Reply::Renewed(true) => self.of_mut(ticket).renewed(c, age),
            Reply::Renewed(false) => {
                let of = self.of_mut(ticket);
                of.renewing = false;
                if of.phase == Phase::Held {
                    of.lose();
                }
            }
            Reply::Released { released, is_last } => {
                if let Released::HandedOffHere(handoff) = released {
                    self.receive_handoff(c, handoff, age);
                }
                self.of_mut(ticket).released(c, is_last);
            }
        }
    }

    fn receive_acquired(&mut self, c: &Config, message: &Message, acquired: Acquired) {
        let ticket = message.of;
        let age = if c.rules.lease_from_send {
            message.age
        } else {
            0
        };
        let process = c.process(ticket);
        let claim = self.claim(c, ticket);
        let is_first = !c.of(process).any(|other| {
            other != usize::from(ticket) && self.acquisitions[other].phase == Phase::Queued
        });
        let of = &mut self.acquisitions[usize::from(ticket)];
        of.acquiring = false;
        match acquired {
            // sent again with the right time; here clocks are right, so it only comes after a pause
            Acquired::Stale => {}
            Acquired::Held { token } => {
                of.stored = true;
                let old = of.token;
                of.acquired(c, token, age, claim);
                let holds = of.phase == Phase::Held;
                self.seen.confirmed_by_another_token |= holds && token > old;
            }
            Acquired::Queued { number, rank, left } => {
                of.stored = true;
                if !of.waits() {
                    return of.requeued(number);
                }
                (of.phase, of.number) = (Phase::Queued, number);
                let heartbeats = &mut self.heartbeats[usize::from(process)];
                if is_first {
                    heartbeats.start(c, age);
                }
                // a free lock that nobody gets: there are more dead tickets
                heartbeats.plan(c, age, (rank == 0, left == 0), left);
            }
            Acquired::Busy { .. } => {
                of.stored = of.in_doubt.is_some();
                if of.waits() {
                    of.leave(&c.rules, Debt::Ticket);
                }
            }
        }
    }

    /// What a heartbeat says about each ticket of its process.
    fn receive_heartbeat(&mut self, c: &Config, message: &Message, reply: HeartbeatReply) {
        let Message {
            of: process, age, ..
        } = *message;
        if !self.any(c, process, |of| of.phase == Phase::Queued) {
            return;
        }
        let first = reply.first.unwrap_or(Number::MAX);
        let ours = self.any(c, process, |of| {
            of.phase == Phase::Queued && of.number == first
        });
        let heartbeats = &mut self.heartbeats[usize::from(process)];
        heartbeats.confirm(age);
        heartbeats.plan(c, age, (ours, reply.more), reply.left);
        if c.rules.smaller_number_retries {
            self.passed(c, process, first);
        }
    }

    /// Tickets with smaller numbers don't wait any more, as far as is known.
    fn passed(&mut self, c: &Config, process: Process, first: Number) {
        for ticket in c.of(process) {
            let of = &mut self.acquisitions[ticket];
            if of.phase == Phase::Queued && of.number < first {
                of.acquire();
            }
        }
    }

    /// A release of this process was sent `age` ticks ago, and gave the lock for its whole lease.
    fn receive_handoff(&mut self, c: &Config, handoff: Handoff, age: u8) {
        let ticket = handoff.ticket;
        let claim = self.claim(c, ticket);
        let of = &mut self.acquisitions[usize::from(ticket)];
        if !of.waits() || !of.process_runs() {
            return;
        }
        if of.phase != Phase::Queued || of.number != handoff.number {
            of.acquire_again = true;
            return;
        }
        of.grant(c, handoff.token, age, claim);
    }

    /// How long a lock waits for this caller.
    fn claim(&self, c: &Config, ticket: Ticket) -> u8 {
        let is_blocked = self.heartbeats[usize::from(c.process(ticket))].is_blocked;
        if is_blocked && !self.of(ticket).is_polled() && c.rules.suspects_runtime {
            0
        } else {
            c.times.claim
        }
    }

    /// A request has no reply in its time.
    fn give_up(&mut self, c: &Config, message: &Message) {
        let of = message.of;
        match message.call {
            Call::Heartbeat => {
                // by now the server has dropped all tickets of this process
                if self.heartbeats[usize::from(of)].confirmed >= c.times.presence {
                    self.passed(c, of, Number::MAX);
                }
            }
            Call::Acquire => {
                let rejects = c.rejects == Some(of);
                self.of_mut(of).no_reply(c, message.age, rejects);
            }
            Call::Renew => {
                let of = self.of_mut(of);
                of.renewing = false;
                of.timer = if of.phase == Phase::Held { 0 } else { of.timer };
            }
            Call::Release | Call::Withdraw => self.of_mut(of).leaving = false,
        }
    }

    fn start(&mut self, c: &Config, ticket: Ticket) {
        let of = self.of_mut(ticket);
        of.start();
        let token = of.token;
        if let Some(owner) = &mut self.server.owner
            && owner.token == token
        {
            owner.is_used = true;
            self.seen.started_short |= owner.left + c.times.oldest_confirmation() < c.times.lease;
        }
        if let Bound::Idle(_) | Bound::Unclaimed(_) = c.bound {
            self.seen.ticks = 0;
        }
    }

    fn tick(&mut self, c: &Config) {
        let waits = |of: &Acquisition| of.is_polled() && (of.waits() || of.phase == Phase::Granted);
        let waits = self.acquisitions.iter().any(waits);
        let blocked = |of: &Acquisition| of.stopped == Stopped::Caller && of.wants();
        let blocked = self.acquisitions.iter().any(blocked);
        let owner = self.server.owner;
        let mut counts = match c.bound {
            Bound::None | Bound::Left(_) => false,
            Bound::Wait(_) => waits && !blocked,
            Bound::Idle(_) | Bound::Unclaimed(_) => waits && owner.is_none_or(|o| !o.is_used),
            Bound::Orphaned(_) => owner.is_some_and(|owner| {
                let of = self.of(owner.ticket);
                let is_over = matches!(of.phase, Phase::Leaving(Debt::Ticket) | Phase::Done);
                is_over && of.process_runs()
            }),
        };
        self.server.tick();
        let times = &c.times;
        let top = times.lease.max(times.raised_presence) + 1;
        self.acquisitions.iter_mut().for_each(|of| of.tick(c));
        self.heartbeats.iter_mut().for_each(|of| of.tick(top));
        for message in &mut self.slow {
            message.age = (message.age + 1).min(top);
        }
        if let Bound::Left(_) = c.bound {
            let left = self.server.owner.is_some() || !self.server.queue.is_empty();
            counts = self.acquisitions.iter().all(Acquisition::is_gone) && left;
        }
        self.seen.ticks = if counts { self.seen.ticks + 1 } else { 0 };
    }

    // --- equal situations become equal states

    /// Forgets what can't matter any more.
    fn simplify(&mut self, c: &Config) {
        for process in 0..c.processes() {
            let place = usize::from(process);
            if !self.any(c, process, |of| of.phase == Phase::Queued) {
                let Heartbeats {
                    presence,
                    is_blocked,
                    ..
                } = self.heartbeats[place];
                self.heartbeats[place] = Heartbeats {
                    presence,
                    is_blocked,
                    ..Heartbeats::default()
                };
            }
            if !self.any(c, process, |of| !of.is_polled()) {
                self.heartbeats[place].is_blocked = false;
            }
            let queue = &self.server.queue;
            let waits = queue.iter().any(|w| c.process(w.ticket) == process);
            if !waits && !self.any(c, process, |of| !of.is_gone()) {
                self.server.present[place] = 0;
            }
        }
        let acquisitions = &self.acquisitions;
        let of = |ticket: Ticket| &acquisitions[usize::from(ticket)];
        let server = &mut self.server;
        server.messages.retain(|handoff| of(handoff.ticket).wants());
        server.messages.sort_unstable();
        server.messages.dedup();
        let rules = &c.rules;
        let compares = rules.release_compares_owner
            && rules.renewal_compares_owner
            && rules.renewal_compares_token
            && rules.renewal_never_creates;
        let acquires = self.slow.iter().filter(|m| m.call == Call::Acquire);
        let acquires: Vec<Ticket> = acquires.map(|message| message.of).collect();
        let is_known = |ticket: Ticket| {
            server.owner.is_some_and(|owner| owner.ticket == ticket)
                || server.queue.iter().any(|waiter| waiter.ticket == ticket)
                || acquires.contains(&ticket)
                || of(ticket).wants()
                || of(ticket).phase == Phase::New
        };
        self.slow.retain_mut(|message| {
            if message.call == Call::Heartbeat {
                let is_gone = |ticket: usize| acquisitions[ticket].is_gone();
                let all_gone = c.of(message.of).all(is_gone);
                message.awaited &= !all_gone;
                if !message.awaited {
                    // it may be executed at any time
                    message.age = 0;
                }
                let mut queue = server.queue.iter();
                let matters = !all_gone || queue.any(|w| c.process(w.ticket) == message.of);
                return message.awaited || message.reply.is_none() && matters;
            }
            let is_gone = of(message.of).is_gone();
            message.awaited &= !is_gone || message.reply.is_some();
            match (message.reply, message.call) {
                (Some(_), _) => !is_gone,
                (None, Call::Acquire) => {
                    message.awaited
                        || !rules.late_acquire_refused
                        || message.age <= c.times.validity()
                }
                (None, _) => message.awaited || !compares || is_known(message.of),
            }
        });
        if rules.numbers_follow_clock && rules.numbers_are_unique {
            self.renumber();
        }
        self.slow.sort_unstable();
        // a second copy that nobody waits for changes nothing
        self.slow.dedup_by(|a, b| a == b && !a.awaited);
    }

    /// Only the order of numbers matters, so they are counted from 1 again.
    fn renumber(&mut self) {
        let mut known: Vec<Number> = vec![0];
        self.each_number(&mut |number| known.push(*number));
        known.sort_unstable();
        known.dedup();
        self.each_number(&mut |number| {
            // the greatest of all stands for "none waits"
            if *number < Number::MAX {
                let place = known.partition_point(|known| known < number);
                *number = Number::try_from(place).unwrap();
            }
        });
    }

    fn each_number(&mut self, visit: &mut impl FnMut(&mut Number)) {
        let handoff = |handoff: &mut Handoff, visit: &mut dyn FnMut(&mut Number)| {
            visit(&mut handoff.number);
            visit(&mut handoff.token);
        };
        let server = &mut self.server;
        visit(&mut server.last);
        visit(&mut self.seen.newest);
        server.owner.iter_mut().for_each(|o| visit(&mut o.token));
        server.queue.iter_mut().for_each(|w| visit(&mut w.number));
        let messages = server.messages.iter_mut();
        messages.for_each(|message| handoff(message, visit));
        for of in &mut self.acquisitions {
            visit(&mut of.token);
            visit(&mut of.number);
        }
        for message in &mut self.slow {
            visit(&mut message.token);
            match &mut message.reply {
                Some(Reply::Acquired(Acquired::Held { token })) => visit(token),
                Some(Reply::Acquired(Acquired::Queued { number, .. })) => visit(number),
                Some(Reply::Heartbeat(reply)) => reply.first.iter_mut().for_each(&mut *visit),
                Some(Reply::Released {
                    released: Released::HandedOffHere(next),
                    ..
                }) => handoff(next, visit),
                _ => {}
            }
        }
    }
}
