//! One ticket as its process sees it: the caller and the watchdog together, with the steps of `lockruntime/src/acquisition`.
//!
//! Left out: `min_hold` and `max_hold`, and the moment from which on a release is no longer repeated since the lease must be over.

use crate::rules::{Config, Rules};
use crate::server::Number;

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    New,
    /// No place in the queue is known.
    Acquiring,
    Queued,
    /// The lock is there, and the caller has not been polled since.
    Granted,
    /// The function runs.
    Held,
    /// The lock is gone, and the caller has not been polled since.
    Lost,
    /// The lock is released, or the ticket is withdrawn.
    Leaving(Debt),
    Done,
    /// The process crashed.
    Dead,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Debt {
    Lock,
    Ticket,
}

/// What doesn't run.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stopped {
    Nothing,
    /// The caller's runtime; the watchdog does.
    Caller,
    Process,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Call {
    Acquire,
    Renew,
    Release,
    Withdraw,
    /// Belongs to a process, not to a ticket.
    Heartbeat,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq)]
pub(crate) struct Acquisition {
    pub(crate) phase: Phase,
    pub(crate) stopped: Stopped,
    /// Queued: the arrival number.
    pub(crate) number: Number,
    pub(crate) token: Number,
    /// Granted, held: ticks until the local deadline.
    pub(crate) left: u8,
    /// Granted: ticks until the lock is released unused.
    pub(crate) claim: u8,
    /// Ticks until the next request is due.
    pub(crate) timer: u8,
    /// How long the function has run.
    pub(crate) ran: u8,
    pub(crate) acquiring: bool,
    pub(crate) renewing: bool,
    pub(crate) leaving: bool,
    /// Send another acquire request as soon as the present one has its reply.
    pub(crate) acquire_again: bool,
    /// An acquire request had no reply: ticks until the server refuses it.
    pub(crate) in_doubt: Option<u8>,
    /// The server may know the ticket.
    pub(crate) stored: bool,
    /// The ticket went into the queue once more after it had the lock.
    pub(crate) requeued: bool,
    /// The lock was released unused.
    pub(crate) missed: bool,
    /// For the checks only: the ticket has waited, and a fault may cost it its place.
    pub(crate) has_waited: bool,
    pub(crate) excused: bool,
}

impl Acquisition {
    pub(crate) fn new(phase: Phase) -> Self {
        Self {
            phase,
            stopped: Stopped::Nothing,
            number: 0,
            token: 0,
            left: 0,
            claim: 0,
            timer: 0,
            ran: 0,
            acquiring: false,
            renewing: false,
            leaving: false,
            acquire_again: false,
            in_doubt: None,
            stored: false,
            requeued: false,
            missed: false,
            has_waited: false,
            excused: false,
        }
    }

    pub(crate) fn waits(&self) -> bool {
        matches!(self.phase, Phase::Acquiring | Phase::Queued)
    }

    /// The caller wants the lock, or has it.
    pub(crate) fn wants(&self) -> bool {
        self.waits() || matches!(self.phase, Phase::Granted | Phase::Held)
    }

    pub(crate) fn is_gone(&self) -> bool {
        matches!(self.phase, Phase::Done | Phase::Dead)
    }

    pub(crate) fn is_polled(&self) -> bool {
        self.stopped == Stopped::Nothing
    }

    pub(crate) fn process_runs(&self) -> bool {
        self.stopped != Stopped::Process
    }

    /// The request that has to be sent now.
    pub(crate) fn due(&self, c: &Config) -> Option<Call> {
        if !self.process_runs() {
            return None;
        }
        let now = self.timer == 0;
        match self.phase {
            Phase::Acquiring if !self.acquiring && (now || self.acquire_again) => {
                Some(Call::Acquire)
            }
            Phase::Queued if !self.acquiring && self.acquire_again => Some(Call::Acquire),
            Phase::Held if now && !self.renewing && self.ran < c.times.function => {
                Some(Call::Renew)
            }
            // only when no acquire request is under way: the server has to execute this one last
            Phase::Leaving(debt)
                if now && !self.leaving && !(self.acquiring && c.rules.releases_last) =>
            {
                Some(match debt {
                    Debt::Lock => Call::Release,
                    Debt::Ticket => Call::Withdraw,
                })
            }
            _ => None,
        }
    }

    pub(crate) fn may_start(&self, c: &Config) -> bool {
        self.phase == Phase::Granted && self.is_polled() && self.has_enough_left(c)
    }

    fn has_enough_left(&self, c: &Config) -> bool {
        let is_late = self.left + c.times.oldest_confirmation() < c.times.lease;
        self.left > c.times.start_margin && !(is_late && c.rules.repeats_late_confirmation)
    }

    /// The ticket has the lock for a lease from the moment on at which a request was sent, `age` ticks ago.
    pub(crate) fn grant(&mut self, c: &Config, token: Number, age: u8, claim: u8) {
        self.left = c.times.lease.saturating_sub(age);
        if !self.has_enough_left(c) {
            // another request brings a whole lease
            return self.acquire();
        }
        self.phase = Phase::Granted;
        self.token = token;
        self.timer = (c.times.lease / 3).saturating_sub(age);
        self.claim = claim.min(self.left);
        self.acquire_again = false;
        self.number = 0;
    }

    /// The ticket has no place any more, as far as is known.
    pub(crate) fn acquire(&mut self) {
        self.phase = Phase::Acquiring;
        self.timer = 0;
        self.left = 0;
        self.claim = 0;
        self.token = 0;
        self.number = 0;
    }

    pub(crate) fn start(&mut self) {
        self.phase = Phase::Held;
        self.ran = 0;
        self.claim = 0;
    }

    /// An acquire request that was sent `age` ticks ago brought the lock.
    pub(crate) fn acquired(&mut self, c: &Config, token: Number, age: u8, claim: u8) {
        let left = c.times.lease.saturating_sub(age);
        match self.phase {
            Phase::Acquiring | Phase::Queued => self.grant(c, token, age, claim),
            Phase::Granted if token >= self.token => (self.token, self.left) = (token, left),
            Phase::Held if token == self.token => self.left = self.left.max(left),
            // the server had lost the first lock, and gave another
            Phase::Held if token > self.token && c.rules.newer_token_ends_held_lock => self.lose(),
            _ => {}
        }
    }

    /// The ticket is in the queue although it doesn't wait any more.
    pub(crate) fn requeued(&mut self, number: Number) {
        // a reply from before the lock has a smaller number
        self.requeued |= number > self.token;
        if let Phase::Leaving(debt) = &mut self.phase {
            *debt = Debt::Ticket;
        }
    }

    /// An acquire request that was sent `age` ticks ago has no reply.
    pub(crate) fn no_reply(&mut self, c: &Config, age: u8, rejects: bool) {
        self.acquiring = false;
        self.stored = true;
        let ends = (c.times.validity() + 1).saturating_sub(age);
        self.in_doubt = self.in_doubt.max(Some(ends));
        if self.phase == Phase::Acquiring {
            self.timer = c.times.interval.saturating_sub(age);
        }
        if self.waits() && rejects {
            self.leave(&c.rules, Debt::Ticket);
        }
    }

    pub(crate) fn renewed(&mut self, c: &Config, age: u8) {
        self.renewing = false;
        if self.phase == Phase::Held {
            self.left = self.left.max(c.times.lease.saturating_sub(age));
            self.timer = (c.times.lease / 3).saturating_sub(age);
        }
    }

    pub(crate) fn lose(&mut self) {
        self.left = 0;
        self.phase = Phase::Lost;
        self.renewing = false;
    }

    pub(crate) fn leave(&mut self, rules: &Rules, debt: Debt) {
        let requeued = self.requeued && rules.withdraws_requeued;
        let debt = if requeued { Debt::Ticket } else { debt };
        if debt == Debt::Ticket && !self.stored && !self.acquiring {
            return self.end(rules);
        }
        *self = Self {
            stopped: self.stopped,
            acquiring: self.acquiring,
            in_doubt: self.in_doubt,
            stored: true,
            missed: self.missed,
            ..Self::new(Phase::Leaving(debt))
        };
    }

    /// A release or a withdrawal had its reply. `is_last`: the server executed it when it refused all requests in doubt.
    pub(crate) fn released(&mut self, c: &Config, is_last: bool) {
        let rules = &c.rules;
        self.leaving = false;
        if !matches!(self.phase, Phase::Leaving(_)) {
            return;
        }
        if is_last || !rules.withdraws_in_doubt {
            self.in_doubt = None;
        }
        match self.in_doubt {
            None => self.end(rules),
            Some(ends) => {
                self.phase = Phase::Leaving(Debt::Ticket);
                self.timer = if rules.withdraws_each_interval {
                    ends.min(c.times.interval)
                } else {
                    ends
                };
            }
        }
    }

    pub(crate) fn end(&mut self, rules: &Rules) {
        let again = self.missed && !rules.new_ticket_after_that;
        *self = Self {
            stopped: if again {
                self.stopped
            } else {
                Stopped::Nothing
            },
            ..Self::new(if again { Phase::New } else { Phase::Done })
        };
    }

    pub(crate) fn tick(&mut self, c: &Config) {
        self.timer = self.timer.saturating_sub(1);
        self.in_doubt = self.in_doubt.map(|ends| ends.saturating_sub(1));
        self.left = self.left.saturating_sub(1);
        self.claim = self.claim.saturating_sub(1);
        if self.phase == Phase::Held {
            self.ran = (self.ran + u8::from(self.is_polled())).min(c.times.function);
            if self.left == 0 && c.rules.stops_at_deadline {
                self.lose();
            }
        }
    }
}
