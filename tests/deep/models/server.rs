//! The server: one function for each script in `lockruntime/src/backend/redis/scripts`, with the same steps in the same order.
//!
//! Time is relative. A tick lowers what is left of each expiry, and 0 means that it is over. The tests in `scripts` compare these functions
//! with the real scripts on a real server.

use crate::rules::{Config, FOREVER, Rules};

/// One attempt of one caller to acquire the lock.
pub(crate) type Ticket = u8;
pub(crate) type Process = u8;
/// Arrival numbers and fencing tokens come from one counter.
pub(crate) type Number = u16;

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Waiter {
    pub(crate) number: Number,
    pub(crate) ticket: Ticket,
    /// The server still has what is needed to give it the lock.
    pub(crate) is_whole: bool,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Owner {
    pub(crate) ticket: Ticket,
    pub(crate) token: Number,
    pub(crate) left: u8,
    /// For the checks only: a function runs under the lock, or its owner has requested it.
    pub(crate) is_used: bool,
}

/// The lock went to this ticket, which waited under this number.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Handoff {
    pub(crate) ticket: Ticket,
    pub(crate) number: Number,
    pub(crate) token: Number,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Acquired {
    Stale,
    Held {
        token: Number,
    },
    Queued {
        number: Number,
        rank: u8,
        left: u8,
    },
    /// `waiting`: so many wait that no more may.
    Busy {
        left: u8,
        waiting: Option<u8>,
    },
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HeartbeatReply {
    /// The number of the first ticket in the queue.
    pub(crate) first: Option<Number>,
    pub(crate) left: u8,
    /// So many dead tickets were removed that there may be more.
    pub(crate) more: bool,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Released {
    Free,
    /// To a ticket of another process.
    HandedOff,
    /// To a ticket of the releasing process, for its whole lease.
    HandedOffHere(Handoff),
    /// The lock stays taken until its minimum time is over.
    Kept,
    Absent,
    Other,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Acquire {
    pub(crate) ticket: Ticket,
    /// Ticks since it was sent.
    pub(crate) age: u8,
    pub(crate) queues: bool,
    pub(crate) max_waiters: Option<usize>,
    pub(crate) presence: u8,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq)]
pub(crate) struct Server {
    /// Key L.
    pub(crate) owner: Option<Owner>,
    /// Keys Q and W, and what their expiry has left.
    pub(crate) queue: Vec<Waiter>,
    pub(crate) queue_left: u8,
    /// Key P: what the presence of each process has left.
    pub(crate) present: Vec<u8>,
    /// Key N.
    pub(crate) last: Number,
    /// All handoff messages. None is removed when it arrives, so each may be late, repeated or lost.
    pub(crate) messages: Vec<Handoff>,
    /// For the checks only.
    pub(crate) gave_to_dead: bool,
}

impl Server {
    pub(crate) fn new(c: &Config) -> Self {
        Self {
            owner: None,
            queue: Vec::new(),
            queue_left: 0,
            present: vec![0; usize::from(c.processes())],
            last: 0,
            messages: Vec::new(),
            gave_to_dead: false,
        }
    }

    pub(crate) fn tick(&mut self) {
        if let Some(owner) = &mut self.owner {
            owner.left -= 1;
            if owner.left == 0 {
                self.owner = None;
            }
        }
        for left in &mut self.present {
            *left = left.saturating_sub(1);
        }
        if self.queue_left != FOREVER {
            self.queue_left = self.queue_left.saturating_sub(1);
        }
        if self.queue_left == 0 {
            self.queue.clear();
        }
    }

    /// All data is lost. Numbers go on, since they are never smaller than the clock.
    pub(crate) fn lose_data(&mut self, rules: &Rules) {
        self.owner = None;
        self.queue.clear();
        self.queue_left = 0;
        self.present.fill(0);
        if !rules.numbers_follow_clock {
            self.last = 0;
        }
    }

    pub(crate) fn is_alive(&self, c: &Config, waiter: &Waiter) -> bool {
        waiter.is_whole && self.present[usize::from(c.process(waiter.ticket))] > 0
    }

    pub(crate) fn acquire(&mut self, c: &Config, request: Acquire) -> Acquired {
        let me = request.ticket;
        if c.rules.late_acquire_refused && request.age > c.times.validity() {
            return Acquired::Stale;
        }
        if self.owner.is_none() && self.queue.is_empty() {
            let token = self.put(me, c.times.lease);
            return Acquired::Held { token };
        }
        if let Some(owner) = &mut self.owner
            && owner.ticket == me
        {
            owner.left = owner.left.max(c.times.lease);
            return Acquired::Held { token: owner.token };
        }
        let waits = |queue: &[Waiter]| queue.iter().any(|waiter| waiter.ticket == me);
        if request.queues && c.rules.acquire_renews_presence {
            let is_waiting = waits(&self.queue);
            self.stay(c, c.process(me), request.presence, is_waiting);
        }
        if self.owner.is_none() && !self.drop_dead(c) {
            match self.queue.first() {
                Some(first) if first.ticket != me && c.rules.first_ticket_first => {
                    self.give(c, None);
                }
                _ => {
                    if request.queues {
                        self.remove(me);
                        self.forget_presences();
                    }
                    let token = self.put(me, c.times.lease);
                    return Acquired::Held { token };
                }
            }
        }
        let left = self.owner.map_or(0, |owner| owner.left);
        if !request.queues {
            let waiting = None;
            return Acquired::Busy { left, waiting };
        }
        if !waits(&self.queue)
            && request
                .max_waiters
                .is_some_and(|most| self.is_full(c, most))
        {
            let waiting = Some(count(self.queue.len()));
            return Acquired::Busy { left, waiting };
        }
        if let Some(waiter) = self.queue.iter_mut().find(|waiter| waiter.ticket == me) {
            waiter.is_whole = true;
        } else {
            let number = if c.rules.numbers_are_unique {
                self.number()
            } else {
                self.queue.last().map_or(0, |waiter| waiter.number) + 1
            };
            self.queue.push(Waiter {
                number,
                ticket: me,
                is_whole: true,
            });
        }
        self.keep_queue(c, request.presence);
        let rank = self.queue.iter().take_while(|w| w.ticket != me).count();
        Acquired::Queued {
            number: self.queue[rank].number,
            rank: count(rank),
            left,
        }
    }

    pub(crate) fn heartbeat(
        &mut self,
        c: &Config,
        process: Process,
        presence: u8,
    ) -> HeartbeatReply {
        if self.queue.is_empty() {
            return HeartbeatReply {
                first: None,
                left: self.owner.map_or(0, |owner| owner.left),
                more: false,
            };
        }
        if c.rules.heartbeat_renews_presence {
            self.stay(c, process, presence, true);
        }
        let more = self.drop_dead(c);
        if self.owner.is_none() && !more && c.rules.heartbeat_hands_off {
            self.give(c, None);
        }
        self.forget_presences();
        let first = self.queue.first().map(|waiter| waiter.number);
        HeartbeatReply {
            first,
            left: self.owner.map_or(0, |owner| owner.left),
            more,
        }
    }

    /// Whether the lease was renewed; otherwise the lock is lost.
    pub(crate) fn renew(&mut self, rules: &Rules, me: Ticket, token: Number, lease: u8) -> bool {
        match &mut self.owner {
            Some(owner)
                if (owner.ticket == me || !rules.renewal_compares_owner)
                    && (owner.token == token || !rules.renewal_compares_token) =>
            {
                owner.left = owner.left.max(lease);
                true
            }
            None if !rules.renewal_never_creates => {
                self.owner = Some(Owner {
                    ticket: me,
                    token,
                    left: lease,
                    is_used: true,
                });
                true
            }
            _ => false,
        }
    }

    pub(crate) fn release(&mut self, c: &Config, me: Ticket) -> Released {
        let released = self.hand_off(c, me);
        if released == Released::Absent && !self.queue.is_empty() {
            if !self.drop_dead(c) && !self.queue.is_empty() {
                self.give(c, None);
            }
            self.forget_presences();
        }
        released
    }

    fn hand_off(&mut self, c: &Config, me: Ticket) -> Released {
        match self.owner {
            None if c.rules.release_compares_owner => return Released::Absent,
            Some(owner) if owner.ticket != me && c.rules.release_compares_owner => {
                return Released::Other;
            }
            _ => {}
        }
        self.owner = None;
        if self.queue.is_empty() {
            return Released::Free;
        }
        let more = self.drop_dead(c);
        let released = if more || self.queue.is_empty() {
            Released::Free
        } else {
            self.give(c, Some(c.process(me)))
        };
        self.forget_presences();
        released
    }

    /// A release that sets a time until which the lock stays taken.
    pub(crate) fn keep(&mut self, me: Ticket, keep: u8) -> Released {
        match &mut self.owner {
            None => Released::Absent,
            Some(owner) if owner.ticket != me => Released::Other,
            Some(owner) => {
                owner.left = keep;
                Released::Kept
            }
        }
    }

    pub(crate) fn withdraw(&mut self, c: &Config, me: Ticket) -> Released {
        self.remove(me);
        self.forget_presences();
        if c.rules.withdrawal_hands_off {
            self.hand_off(c, me)
        } else {
            Released::Absent
        }
    }

    /// Removes one dead ticket, wherever it stands.
    pub(crate) fn remove_at(&mut self, place: usize) {
        self.queue.remove(place);
        self.check_empty();
    }

    /// The process counts as alive from now on.
    fn stay(&mut self, c: &Config, process: Process, presence: u8, waits: bool) {
        let left = &mut self.present[usize::from(process)];
        *left = presence.max(*left);
        if waits {
            self.keep_queue(c, presence);
        }
    }

    /// At least twice as long as any process counts as alive.
    fn keep_queue(&mut self, c: &Config, presence: u8) {
        self.queue_left = if c.times.queue_expires {
            self.queue_left.max(2 * presence)
        } else {
            FOREVER
        };
    }

    /// Whether no more tickets may wait. The dead don't count, and are removed. The script checks a part of a long queue only; here no
    /// queue is longer than that part.
    fn is_full(&mut self, c: &Config, most: usize) -> bool {
        if self.queue.len() >= most {
            let present = &self.present;
            self.queue
                .retain(|waiter| present[usize::from(c.process(waiter.ticket))] > 0);
            self.check_empty();
        }
        self.queue.len() >= most
    }

    /// Gives the free lock to the first ticket. `by`: the process that releases it.
    fn give(&mut self, c: &Config, by: Option<Process>) -> Released {
        let Some(first) = self.queue.first().copied() else {
            return Released::Free;
        };
        let process = c.process(first.ticket);
        self.gave_to_dead |= !self.is_alive(c, &first);
        let is_here = by == Some(process);
        let left = if is_here {
            c.times.lease
        } else if c.rules.handoff_ends_with_presence {
            // only a run without `drops_dead` gives it to a dead ticket
            self.present[usize::from(process)].clamp(1, c.times.lease)
        } else {
            c.times.presence.min(c.times.lease)
        };
        self.remove(first.ticket);
        let handoff = Handoff {
            ticket: first.ticket,
            number: first.number,
            token: self.put(first.ticket, left),
        };
        if is_here {
            return Released::HandedOffHere(handoff);
        }
        self.messages.push(handoff);
        Released::HandedOff
    }

    fn remove(&mut self, me: Ticket) {
        self.queue.retain(|waiter| waiter.ticket != me);
        self.check_empty();
    }

    /// Without a queue nobody needs a presence.
    fn forget_presences(&mut self) {
        if self.queue.is_empty() {
            self.present.fill(0);
        }
    }

    fn check_empty(&mut self) {
        if self.queue.is_empty() {
            self.queue_left = 0;
        }
    }

    fn put(&mut self, ticket: Ticket, left: u8) -> Number {
        let token = self.number();
        self.owner = Some(Owner {
            ticket,
            token,
            left,
            is_used: false,
        });
        token
    }

    fn number(&mut self) -> Number {
        self.last += 1;
        self.last
    }

    /// Removes dead tickets from the front, but only so many. True: it removed that many, so there may be more.
    fn drop_dead(&mut self, c: &Config) -> bool {
        if !c.rules.drops_dead {
            return false;
        }
        let first = self.queue.iter().take(c.times.drops);
        let dead = first.take_while(|waiter| !self.is_alive(c, waiter)).count();
        self.queue.drain(..dead);
        self.check_empty();
        dead == c.times.drops
    }
}

fn count(tickets: usize) -> u8 {
    u8::try_from(tickets).unwrap()
}
