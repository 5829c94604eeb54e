//! The reference algorithm of the [contract](crate::backend). It does no I/O, and each request is one method of [`Store`].
//!
//! A [`Lock`] has holders, a queue of tickets, and the time until which each waiting process counts as alive. There are no timers, so each
//! request that may free the lock takes the same steps:
//!
//! 1. It removes the holders whose leases are over: [`Lock::expire`].
//! 2. It makes its own change.
//! 3. It removes dead tickets from the front of the queue, and gives the lock to the living ones that fit: [`Granter::advance`].
//!
//! If a holder dies, the next request is a heartbeat of a waiter. Results and marks are in [`attempts`](super::attempts).

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use super::attempts::{AllAttempts, Waiters};
use crate::backend::{
    AcquireReply, AcquireRequest, Acquired, AttemptEnd, Handoff, HeartbeatReply, HeartbeatRequest,
    Held, Holder, InterruptedKey, Listed, Listing, LockState, Notifier, ReleaseRequest, Released,
    RenewRequest, Renewed, Replaced, Replacement, Snapshot, WaitingTicket, WithdrawRequest, export,
};
use crate::options::{Mode, Sharing};
use crate::os::clock::{self, Moment};
use crate::token::{ByToken, FencingToken, OwnerToken, ProcessId};

/// How many dead tickets one request removes at most, so that no request takes long.
const DROPS: usize = 64;
const SHOWN: usize = 1_000;

/// All locks, results and marks.
#[derive(Default)]
pub(crate) struct Store {
    locks: HashMap<Arc<str>, Lock>,
    attempts: AllAttempts,
    granter: Granter,
}

/// Gives locks to tickets.
#[derive(Default)]
struct Granter {
    channels: HashMap<Arc<str>, Notifier>,
    /// The last number, of places and tokens alike.
    last: u64,
}

#[derive(Default)]
struct Lock {
    /// One holder, or several that share the lock. Those whose lease is over are removed with the next request.
    owners: Vec<Owner>,
    /// By arrival number.
    queue: BTreeMap<u64, Ticket>,
    numbers: ByToken<u64>,
    /// Until when each process counts as alive here.
    presence: HashMap<ProcessId, Moment>,
}

struct Owner {
    ticket: OwnerToken,
    token: FencingToken,
    sharing: Sharing,
    until: Moment,
    lease: Duration,
    holder: Holder,
}

impl Owner {
    fn held(&self, now: Moment) -> Held {
        Held {
            sharing: self.sharing,
            holder: Some(self.holder.clone()),
            lease: Some(self.lease),
            age: since(self.token.get()),
            ..Held::new(self.ticket, self.token, self.until.since(now))
        }
    }
}

/// How long ago a number was assigned. Numbers are timestamps of the wall clock.
fn since(number: u64) -> Duration {
    Duration::from_micros(clock::wall_micros().saturating_sub(number))
}

struct Ticket {
    ticket: OwnerToken,
    sharing: Sharing,
    lease: Duration,
    channel: Arc<str>,
    once: bool,
    holder: Holder,
}

impl Store {
    pub(crate) fn acquire(&mut self, request: &AcquireRequest, now: Moment) -> AcquireReply {
        if request.once
            && let Some(result) = self.attempts.result_for(request, now)
        {
            return AcquireReply::new(Ok(Acquired::Done { result }), 0);
        }
        let acquired = self.change(&request.record, |granter, lock| {
            granter.acquire(lock, request, now)
        });
        let mut reply = AcquireReply::new(Ok(acquired), 0);
        if let (Some(lasts), Ok(Acquired::Held { .. })) = (request.mark, &reply.outcome) {
            let attempts = self.attempts.of(&request.record, now);
            (reply.interrupted, reply.header) =
                attempts.mark(request.ticket, now + lasts, request.label.clone());
        }
        reply
    }

    /// The ticket that holds a lock alone, or one of several.
    fn holder(&self, record: &str, now: Moment) -> Option<OwnerToken> {
        let mut owners = self.locks.get(record)?.owners.iter();
        owners
            .find(|owner| owner.until > now)
            .map(|owner| owner.ticket)
    }

    /// Changes one lock. The store only keeps it if somebody holds it or waits for it afterwards.
    fn change<T>(
        &mut self,
        record: &Arc<str>,
        change: impl FnOnce(&mut Granter, &mut Lock) -> T,
    ) -> T {
        let mut entry = match self.locks.entry(Arc::clone(record)) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) => entry.insert_entry(Lock::default()),
        };
        let lock = entry.get_mut();
        let result = change(&mut self.granter, lock);
        if lock.owners.is_empty() && lock.queue.is_empty() {
            entry.remove();
        }
        result
    }

    pub(crate) fn heartbeat(&mut self, request: &HeartbeatRequest, now: Moment) -> HeartbeatReply {
        self.change(&request.record, |granter, lock| {
            lock.expire(now);
            let mut more = false;
            if !lock.queue.is_empty() {
                lock.extend_presence(request.process, request.presence_timeout, now);
                let (_, head) = granter.advance(lock, now, None, None);
                more = matches!(head, Head::More);
            }
            let first = lock.queue.first_key_value().map(|(number, _)| *number);
            let ends = lock.owners.iter().map(|owner| owner.until).min();
            let left = ends.map_or(Duration::ZERO, |until| until.since(now));
            HeartbeatReply::new(first, left, more)
        })
    }

    pub(crate) fn renew(&mut self, request: &RenewRequest, now: Moment) -> Renewed {
        let Some(lock) = self.locks.get_mut(&request.record) else {
            return Renewed::Lost;
        };
        lock.expire(now);
        match lock.owner(request.ticket) {
            Some(owner) if owner.token == request.token => {
                owner.until = owner.until.max(now + request.lease);
                Renewed::Renewed
            }
            _ => Renewed::Lost,
        }
    }

    pub(crate) fn release(&mut self, request: &ReleaseRequest, now: Moment) -> Released {
        let ReleaseRequest {
            record,
            ticket,
            sharing,
            keep,
            ..
        } = request;
        if request.result.is_some() || request.attempt.is_some() {
            self.end_attempt(request, now);
        }
        self.release_ticket(record, *ticket, *sharing, *keep, now)
    }

    /// Settles the ticket's mark, and stores its result. Waiting tickets with `once` then leave the queue. If another ticket holds the
    /// lock by now, the result is only stored if its ticket still has its mark.
    fn end_attempt(&mut self, request: &ReleaseRequest, now: Moment) {
        let (ticket, holder) = (request.ticket, self.holder(&request.record, now));
        let (holds, others) = (
            holder == Some(ticket),
            holder.is_some_and(|of| of != ticket),
        );
        let mut nobody = Lock::default();
        let lock = self.locks.get_mut(&request.record).unwrap_or(&mut nobody);
        let waiters = lock.queue.last_key_value().map(|(last, _)| Waiters {
            last: *last,
            until: lock.presence.values().copied().max().unwrap_or(now),
        });
        let attempts = self.attempts.of(&request.record, now);
        let marked = attempts.has_mark(ticket);
        match request.attempt {
            Some(AttemptEnd::Interrupted) if holds => {
                attempts.interrupt(ticket, waiters, &request.label)
            }
            Some(AttemptEnd::Succeeded) if holds || !others && marked => attempts.clear_marks(),
            Some(AttemptEnd::Succeeded | AttemptEnd::Failed) => attempts.unmark(ticket),
            Some(AttemptEnd::Interrupted) | None => {}
        }
        let Some(result) = request.result.as_ref().filter(|_| !others || marked) else {
            return;
        };
        // a result that came while the holder's function ran is that of an earlier attempt
        if holds && marked {
            attempts.clear_result();
        }
        attempts.store(result, waiters, now);
        let mut informed = HashSet::new();
        let once = |(number, waiting): (&u64, &Ticket)| waiting.once.then_some(*number);
        for number in lock.queue.iter().filter_map(once).collect::<Vec<_>>() {
            let Some(waiting) = lock.queue.remove(&number) else {
                continue;
            };
            lock.numbers.remove(&waiting.ticket);
            if let Some(channel) = self.granter.channels.get(&waiting.channel)
                && informed.insert(waiting.channel)
            {
                let nothing = FencingToken::new(0);
                channel.handoff(Handoff::new(waiting.ticket, number, nothing));
            }
        }
    }

    pub(crate) fn withdraw(&mut self, request: &WithdrawRequest, now: Moment) -> Released {
        if let Some(lock) = self.locks.get_mut(&request.record) {
            lock.remove(request.ticket);
        }
        if request.unmark {
            (self.attempts.of(&request.record, now)).unmark(request.ticket);
        }
        self.release_ticket(&request.record, request.ticket, request.sharing, None, now)
    }

    fn release_ticket(
        &mut self,
        record: &Arc<str>,
        ticket: OwnerToken,
        sharing: Sharing,
        keep: Option<Duration>,
        now: Moment,
    ) -> Released {
        self.change(record, |granter, lock| {
            lock.expire(now);
            match (lock.owner(ticket), keep) {
                (Some(owner), Some(keep)) => {
                    owner.until = now + keep;
                    Released::Kept
                }
                (held, _) => {
                    let held = held.is_some();
                    lock.owners.retain(|owner| owner.ticket != ticket);
                    // even if there was nothing to release: the ticket may have been in front of others
                    let by = (held && sharing.is_alone()).then_some(ticket.process());
                    let (released, _) = granter.advance(lock, now, None, by);
                    if held { released } else { Released::NotHeld }
                }
            }
        })
    }
}

impl Granter {
    fn number(&mut self) -> u64 {
        self.last = (self.last + 1).max(clock::wall_micros());
        self.last
    }

    fn acquire(&mut self, lock: &mut Lock, request: &AcquireRequest, now: Moment) -> Acquired {
        let (ticket, lease) = (request.ticket, request.lease);
        lock.expire(now);
        if let Some(owner) = lock.owner(ticket) {
            owner.until = owner.until.max(now + lease);
            let token = owner.token;
            return Acquired::Held { token, lease };
        }
        if let Some(present) = lock.differs(request.sharing) {
            lock.remove(ticket);
            _ = self.advance(lock, now, None, None);
            return Acquired::SharingDiffers { present };
        }
        // before any ticket is removed: a process that was paused keeps the places that it still has
        let alone = lock.queue.is_empty() && lock.fits(request.sharing);
        if request.mode == Mode::Queue && !alone {
            lock.extend_presence(ticket.process(), request.presence_timeout, now);
        }
        let mine = lock.numbers.get(&ticket).copied();
        let (_, head) = self.advance(lock, now, mine, None);
        let my_turn = match head {
            Head::More => false,
            Head::None => true,
            Head::Live(number) => Some(number) == mine,
        };
        if my_turn && lock.fits(request.sharing) {
            lock.remove(ticket);
            let token = FencingToken::new(self.number());
            lock.owners.push(Owner {
                ticket,
                token,
                sharing: request.sharing,
                until: now + lease,
                lease,
                holder: request.holder.clone(),
            });
            // the next tickets may be able to share the lock
            _ = self.advance(lock, now, None, None);
            return Acquired::Held { token, lease };
        }
        let left = lock.left(request.sharing).map(|until| until.since(now));
        if request.mode != Mode::Queue {
            let waiting = None;
            return Acquired::Busy { left, waiting };
        }
        if mine.is_none()
            && let Some(most) = request.max_waiters
            && lock.queue.len() as u64 >= u64::from(most)
            && lock.living(now) >= u64::from(most)
        {
            let waiting = Some(lock.queue.len() as u64);
            return Acquired::Busy { left, waiting };
        }
        let number = mine.unwrap_or_else(|| self.number());
        lock.queue.entry(number).or_insert_with(|| Ticket {
            ticket,
            sharing: request.sharing,
            lease,
            channel: Arc::clone(&request.channel),
            once: request.once,
            holder: request.holder.clone(),
        });
        lock.numbers.insert(ticket, number);
        // counting stops at SHOWN, because counting thousands takes long
        let rank = lock.queue.range(..number).take(SHOWN).count() as u64;
        Acquired::Queued {
            number,
            rank,
            left: left.unwrap_or_default(),
        }
    }

    /// Gives the lock to the next tickets, as many as may share it, up to a limit a call. Stops at the ticket with the number `but`. `by`:
    /// the process that releases the lock. Returns what happened to the lock, and the first ticket after that.
    fn advance(
        &mut self,
        lock: &mut Lock,
        now: Moment,
        but: Option<u64>,
        by: Option<ProcessId>,
    ) -> (Released, Head) {
        let mut released = Released::Free;
        for _ in 0..DROPS {
            let head = lock.head(now);
            let Head::Live(number) = head else {
                return (released, head);
            };
            let next = lock.queue.get(&number);
            let next = next.filter(|_| Some(number) != but);
            let Some((ticket, sharing)) = next.map(|next| (next.ticket, next.sharing)) else {
                return (released, head);
            };
            if lock.differs(sharing).is_some() {
                // its next heartbeat shows that it left the queue; it then sends another request, which returns the reason
                lock.remove(ticket);
            } else if lock.fits(sharing) {
                released = self.grant(lock, now, by).unwrap_or(released);
            } else {
                return (released, head);
            }
        }
        (released, Head::More)
    }

    /// Gives the lock to the first ticket: for the full lease if the ticket belongs to the releasing process and doesn't share the lock.
    fn grant(&mut self, lock: &mut Lock, now: Moment, by: Option<ProcessId>) -> Option<Released> {
        let (number, first) = lock.queue.pop_first()?;
        lock.numbers.remove(&first.ticket);
        let token = FencingToken::new(self.number());
        let here = first.sharing.is_alone() && by == Some(first.ticket.process());
        let whole = now + first.lease;
        let until = if here {
            whole
        } else {
            whole.min(lock.presence_of(first.ticket))
        };
        lock.owners.push(Owner {
            ticket: first.ticket,
            token,
            sharing: first.sharing,
            until,
            lease: first.lease,
            holder: first.holder,
        });
        let handoff = Handoff::new(first.ticket, number, token);
        if here {
            return Some(Released::HandedOffHere(handoff));
        }
        if let Some(channel) = self.channels.get(&first.channel) {
            channel.handoff(handoff);
        }
        Some(Released::HandedOff)
    }
}

enum Head {
    Live(u64),
    None,
    /// The limit of removed dead tickets was reached. The next call continues.
    More,
}

impl Lock {
    fn expire(&mut self, now: Moment) {
        self.owners.retain(|owner| owner.until > now);
    }

    fn owner(&mut self, ticket: OwnerToken) -> Option<&mut Owner> {
        self.owners.iter_mut().find(|owner| owner.ticket == ticket)
    }

    /// The lock's entry in a list: a shared lock has no single owner, and the other fields describe its latest holder.
    fn record(&self, now: Moment) -> Option<Held> {
        let owners = || self.owners.iter().filter(|owner| owner.until > now);
        let mut held = owners().next_back()?.held(now);
        if !held.sharing.is_alone() {
            held.owner = OwnerToken::ALL;
            held.left = owners().map(|owner| owner.until).max()?.since(now);
        }
        Some(held)
    }

    /// Whether one more ticket with this `sharing` may hold the lock.
    fn fits(&self, sharing: Sharing) -> bool {
        self.owners.first().is_none_or(|owner| {
            sharing.shares_with(owner.sharing) && self.owners.len() < sharing.most()
        })
    }

    /// How the holders share the lock, if that differs from `sharing`.
    fn differs(&self, sharing: Sharing) -> Option<Sharing> {
        let present = self.owners.first()?.sharing;
        let differs = !present.is_alone() && !sharing.is_alone() && present != sharing;
        differs.then_some(present)
    }

    /// When the lock may be free for this `sharing`: when one permit is free, or else the whole lock.
    fn left(&self, sharing: Sharing) -> Option<Moment> {
        let ends = self.owners.iter().map(|owner| owner.until);
        let first = self.owners.first()?;
        if sharing.shares_with(first.sharing) {
            ends.min()
        } else {
            ends.max()
        }
    }

    /// The process counts as alive for `presence` from now on.
    fn extend_presence(&mut self, process: ProcessId, presence: Duration, now: Moment) {
        self.presence.retain(|_, until| *until > now);
        let until = self.presence.entry(process).or_default();
        // a late request shortens no presence
        *until = (*until).max(now + presence);
    }

    fn presence_of(&self, ticket: OwnerToken) -> Moment {
        let until = self.presence.get(&ticket.process());
        until.copied().unwrap_or_default()
    }

    /// The first living ticket. Removes the dead tickets before it, up to a limit.
    fn head(&mut self, now: Moment) -> Head {
        for _ in 0..DROPS {
            match self.queue.first_key_value() {
                None => return Head::None,
                Some((number, first)) if self.presence_of(first.ticket) > now => {
                    return Head::Live(*number);
                }
                Some((_, dead)) => self.remove(dead.ticket),
            }
        }
        Head::More
    }

    /// How many living tickets wait. Removes all dead ones.
    fn living(&mut self, now: Moment) -> u64 {
        let (numbers, presence) = (&mut self.numbers, &self.presence);
        self.queue.retain(|_, ticket| {
            let until = presence.get(&ticket.ticket.process());
            let lives = until.is_some_and(|until| *until > now);
            if !lives {
                numbers.remove(&ticket.ticket);
            }
            lives
        });
        self.queue.len() as u64
    }

    fn remove(&mut self, ticket: OwnerToken) {
        if let Some(number) = self.numbers.remove(&ticket) {
            self.queue.remove(&number);
        }
    }
}

/// Channels, and the requests of operators.
impl Store {
    pub(crate) fn listen(&mut self, channel: &Arc<str>, notifier: Notifier) {
        self.granter.channels.insert(Arc::clone(channel), notifier);
    }

    pub(super) fn stop_listening(&mut self, channel: &str) {
        self.granter.channels.remove(channel);
    }

    pub(super) fn snapshot(&self, record: &str, now: Moment) -> Snapshot {
        let Some(lock) = self.locks.get(record) else {
            return Snapshot::default();
        };
        let owners = lock.owners.iter().filter(|owner| owner.until > now);
        let waiting = lock.queue.iter().take(SHOWN).map(|(number, ticket)| {
            let alive_until = lock.presence_of(ticket.ticket);
            WaitingTicket {
                name: ticket.holder.ticket_name(ticket.ticket),
                number: *number,
                alive_for: (alive_until > now).then(|| alive_until.since(now)),
                waited: since(*number),
                holder: Some(ticket.holder.clone()),
            }
        });
        let mut owners: Vec<_> = owners.collect();
        owners.sort_by_key(|owner| owner.until);
        let holders = owners.into_iter().take(SHOWN).map(|owner| owner.held(now));
        Snapshot::new(holders, waiting)
    }

    /// Not sorted.
    pub(super) fn list(&self, listing: &Listing, now: Moment) -> Vec<Listed> {
        let listed = |(record, lock): (&Arc<str>, &Lock)| {
            let key = listing.key_of(record)?.to_owned();
            let state = lock.record(now).map_or(LockState::Free, LockState::Held);
            let waiting = lock.queue.len() as u64;
            let waits = lock.queue.keys().take(50).map(|number| since(*number));
            (state != LockState::Free || waiting > 0).then(|| Listed {
                key,
                state,
                waiting,
                waits: waits.collect(),
            })
        };
        self.locks.iter().filter_map(listed).collect()
    }

    /// The keys aren't sorted.
    pub(super) fn list_interrupted(&self, listing: &Listing, now: Moment) -> Vec<InterruptedKey> {
        let entry = |record| {
            let key = listing.key_of(record)?;
            let is_running = self.attempts.is_running(record, self.holder(record, now));
            let has_result = self.attempts.result_left(record, now).is_some();
            if is_running || has_result {
                return None;
            }
            let mut entry = InterruptedKey::new(key, self.mark(record, now)?);
            entry.started = self.attempts.newest_start(record, now);
            Some(entry)
        };
        self.attempts.marked().filter_map(entry).collect()
    }

    pub(super) fn result(&mut self, record: &str, forget: bool, now: Moment) -> Option<Duration> {
        let left = self.attempts.result_left(record, now);
        if forget {
            let holder = self.holder(record, now);
            self.attempts.forget(record, holder);
        }
        left
    }

    pub(super) fn read_result(&self, record: &str, now: Moment) -> Option<export::Entry> {
        self.attempts.read(record, self.holder(record, now), now)
    }

    pub(super) fn list_results(&self, listing: &Listing, now: Moment) -> Vec<export::Entry> {
        self.attempts.list_results(listing, now)
    }

    pub(super) fn replace_result(
        &mut self,
        record: &str,
        replacement: Replacement,
        now: Moment,
    ) -> Replaced {
        if self.holder(record, now).is_some() {
            return Replaced::Held;
        }
        self.attempts.replace(record, replacement, now)
    }

    pub(super) fn mark(&self, record: &str, now: Moment) -> Option<Duration> {
        let holder = self.holder(record, now);
        self.attempts.mark_left(record, holder, now)
    }

    /// Deletes one lock, or all data. Numbers are still never used twice.
    #[cfg(feature = "testing")]
    pub(super) fn forget(&mut self, record: Option<&str>) {
        match record {
            Some(record) => drop(self.locks.remove(record)),
            None => {
                self.locks.clear();
                self.attempts = AllAttempts::default();
            }
        }
    }
}

#[cfg(test)]
impl Store {
    pub(crate) fn has_result(&self, record: &str, now: Moment) -> bool {
        self.attempts.result_left(record, now).is_some()
    }

    /// Whether the lock has no holder, queue or mark.
    pub(crate) fn is_new(&self, record: &str, now: Moment) -> bool {
        let snapshot = self.snapshot(record, now);
        snapshot.held.is_none() && snapshot.waiting.is_empty() && self.mark(record, now).is_none()
    }

    pub(crate) fn owners(&self, record: &str, now: Moment) -> Vec<(OwnerToken, FencingToken)> {
        let owners = self.locks.get(record).map(|lock| lock.owners.iter());
        let owners = owners.into_iter().flatten();
        owners
            .filter(|owner| owner.until > now)
            .map(|owner| (owner.ticket, owner.token))
            .collect()
    }
}
