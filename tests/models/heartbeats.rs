//! The heartbeat of one process, and what it proves about the tickets that wait there: `lockruntime/src/watchdog/key_queue.rs`.

use crate::acquisition::Proof;
use crate::rules::{Config, Rules};
use crate::server::Number;

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Heartbeats {
    /// Ticks until the next one.
    pub(crate) timer: u8,
    /// The latest request with a reply, and the smallest number that it proves to wait.
    pub(crate) confirmed: Proof,
    pub(crate) first: Number,
    /// The presence that the process requests now.
    pub(crate) presence: u8,
    /// A runtime of this process didn't poll a caller in time, and has polled none since.
    pub(crate) is_blocked: bool,
}

impl Heartbeats {
    pub(crate) fn new(c: &Config) -> Self {
        Self {
            presence: c.times.presence,
            ..Self::default()
        }
    }

    /// A ticket waits under this number. `is_first`: no other one of this process does.
    pub(crate) fn join(&mut self, c: &Config, number: Number, proof: Proof, is_first: bool) {
        if is_first {
            self.confirmed = proof;
            self.first = if c.rules.proof_needs_number {
                number
            } else {
                0
            };
            self.timer = c.times.interval;
        }
    }

    /// Plans the next heartbeat after the reply to a request that was sent `age` ticks ago. `ours`: a ticket of this process is the first, so
    /// the next heartbeat is due when the holder's lease may be over. `more`: there may be more dead tickets.
    pub(crate) fn plan(&mut self, c: &Config, age: u8, (ours, more): (bool, bool), left: u8) {
        let mut next = c.times.interval.saturating_sub(age);
        if ours {
            next = next.min(left.max(1));
        }
        if more && c.rules.repeats_after_more {
            next = next.min(left);
        }
        self.timer = self.timer.min(next);
    }

    /// A heartbeat brought this number as the first in the queue.
    pub(crate) fn confirm(&mut self, rules: &Rules, proof: Proof, first: Number) {
        if proof.age <= self.confirmed.age {
            self.confirmed = proof;
            if !rules.proof_from_send {
                self.confirmed.age = 0;
            }
            self.first = first;
        }
    }

    /// For how long a lock lasts at least that was handed to a ticket of this process, and for how much of that already.
    pub(crate) fn lasts(&self, c: &Config, number: Number, own: Proof) -> (u8, u8) {
        let length = |proof: Proof| {
            let presence = if c.rules.proof_keeps_presence {
                proof.presence
            } else {
                self.presence
            };
            (presence.min(c.times.lease), proof.age)
        };
        let (own, confirmed) = (length(own), length(self.confirmed));
        let left = |(length, age): (u8, u8)| length.saturating_sub(age);
        if number >= self.first && left(confirmed) > left(own) {
            confirmed
        } else {
            own
        }
    }

    pub(crate) fn tick(&mut self, top: u8) {
        self.timer = self.timer.saturating_sub(1);
        self.confirmed.age = (self.confirmed.age + 1).min(top);
    }
}
