//! One lock, and what each request does to it. `now` is the storage's time since 1970.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use lockruntime::backend::{
    AcquireRequest, Acquired, Handoff, HeartbeatReply, HeartbeatRequest, Held, ProcessId, Released,
    RenewRequest, Renewed, Snapshot, WaitingTicket,
};
use lockruntime::{FencingToken, Mode, OwnerToken};

struct Holder {
    ticket: OwnerToken,
    token: FencingToken,
    until: Duration,
}

#[derive(Default)]
pub(crate) struct Row {
    holder: Option<Holder>,
    /// The waiting tickets by their arrival numbers.
    queue: BTreeMap<u64, AcquireRequest>,
    /// Until when each waiting process counts as alive.
    presence: HashMap<ProcessId, Duration>,
    /// The last arrival number or fencing token.
    last: u64,
    /// Messages to send when the change is stored, with their channels.
    pub(crate) handoffs: Vec<(Arc<str>, Handoff)>,
}

impl Row {
    pub(crate) fn acquire(&mut self, request: &AcquireRequest, now: Duration) -> Acquired {
        let (ticket, lease) = (request.ticket, request.lease);
        if request.mode == Mode::Queue {
            self.keep_alive(ticket.process(), now + request.presence_timeout);
        }
        self.advance(now);
        // after `advance`, a lock is only free if nobody waits
        if self.holder.is_none() {
            self.grant(ticket, now + lease, now);
        }
        if let Some(holder) = self.held_by(ticket, now) {
            holder.until = holder.until.max(now + lease);
            let token = holder.token;
            return Acquired::Held { token, lease };
        }
        let (left, waiting) = (self.left(now), self.queue.len() as u64);
        let busy = |waiting| Acquired::Busy {
            left: Some(left),
            waiting,
        };
        let place = self.queue.iter().find(|(_, other)| other.ticket == ticket);
        let number = match place {
            _ if request.mode != Mode::Queue => return busy(None),
            Some((number, _)) => *number,
            None if request
                .max_waiters
                .is_some_and(|most| waiting >= most.into()) =>
            {
                return busy(Some(waiting));
            }
            None => self.next_number(now),
        };
        self.queue.insert(number, request.clone());
        let rank = self.queue.range(..number).count() as u64;
        Acquired::Queued { number, rank, left }
    }

    pub(crate) fn heartbeat(
        &mut self,
        request: &HeartbeatRequest,
        now: Duration,
    ) -> HeartbeatReply {
        self.keep_alive(request.process, now + request.presence_timeout);
        self.advance(now);
        HeartbeatReply::new(self.queue.keys().next().copied(), self.left(now), false)
    }

    pub(crate) fn renew(&mut self, request: &RenewRequest, now: Duration) -> Renewed {
        match self.held_by(request.ticket, now) {
            Some(holder) if holder.token == request.token => {
                holder.until = holder.until.max(now + request.lease);
                Renewed::Renewed
            }
            _ => Renewed::Lost,
        }
    }

    /// Releases the ticket's lock, or takes the ticket out of the queue.
    pub(crate) fn leave(
        &mut self,
        ticket: OwnerToken,
        keep: Option<Duration>,
        now: Duration,
    ) -> Released {
        self.queue.retain(|_, waiting| waiting.ticket != ticket);
        let Some(holder) = self.held_by(ticket, now) else {
            self.advance(now);
            return Released::NotHeld;
        };
        holder.until = now + keep.unwrap_or_default();
        self.advance(now);
        match (keep, &self.holder) {
            (Some(_), _) => Released::Kept,
            (None, Some(_)) => Released::HandedOff,
            (None, None) => Released::Free,
        }
    }

    pub(crate) fn snapshot(&self, now: Duration) -> Snapshot {
        let holder = self.holder.as_ref().filter(|holder| holder.until > now);
        let held = holder.map(|holder| Held::new(holder.ticket, holder.token, self.left(now)));
        let waiting = self.queue.iter().map(|(number, request)| {
            let until = self.presence.get(&request.ticket.process());
            let alive_for = until.and_then(|until| until.checked_sub(now));
            WaitingTicket::new(request.ticket_name(), *number, alive_for)
        });
        Snapshot::new(held, waiting)
    }

    /// Whether the row can be deleted. Its counter is only needed until the clock has passed it.
    pub(crate) fn is_over(&self, now: Duration) -> bool {
        let waits = !self.queue.is_empty() && self.presence.values().any(|until| *until > now);
        self.left(now).is_zero() && !waits && self.last < micros(now)
    }

    /// Removes what has expired, and gives a free lock to the first ticket.
    fn advance(&mut self, now: Duration) {
        self.holder.take_if(|holder| holder.until <= now);
        self.presence.retain(|_, until| *until > now);
        (self.queue).retain(|_, waiting| self.presence.contains_key(&waiting.ticket.process()));
        if self.holder.is_none()
            && let Some((number, first)) = self.queue.pop_first()
            && let Some(&alive_until) = self.presence.get(&first.ticket.process())
        {
            // its process may have died a moment ago, so the first lease is short
            let token = self.grant(first.ticket, alive_until.min(now + first.lease), now);
            let handoff = Handoff::new(first.ticket, number, token);
            self.handoffs.push((first.channel, handoff));
        }
    }

    fn grant(&mut self, ticket: OwnerToken, until: Duration, now: Duration) -> FencingToken {
        let token = FencingToken::new(self.next_number(now));
        self.holder = Some(Holder {
            ticket,
            token,
            until,
        });
        token
    }

    fn next_number(&mut self, now: Duration) -> u64 {
        self.last = micros(now).max(self.last + 1);
        self.last
    }

    fn keep_alive(&mut self, process: ProcessId, until: Duration) {
        let known = self.presence.entry(process).or_default();
        *known = until.max(*known);
    }

    fn held_by(&mut self, ticket: OwnerToken, now: Duration) -> Option<&mut Holder> {
        (self.holder.as_mut()).filter(|holder| holder.ticket == ticket && holder.until > now)
    }

    fn left(&self, now: Duration) -> Duration {
        (self.holder.as_ref()).map_or(Duration::ZERO, |holder| holder.until.saturating_sub(now))
    }
}

fn micros(time: Duration) -> u64 {
    time.as_secs() * 1_000_000 + u64::from(time.subsec_micros())
}
