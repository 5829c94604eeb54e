//! The heartbeat of one process: `lockruntime/src/watchdog/key_queue.rs`.

use crate::rules::Config;

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Heartbeats {
    /// Ticks until the next one.
    pub(crate) timer: u8,
    /// How many ticks ago the latest request with a reply was sent.
    pub(crate) confirmed: u8,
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

    /// The first ticket of this process has joined the queue, by a request sent `age` ticks ago.
    pub(crate) fn start(&mut self, c: &Config, age: u8) {
        self.confirmed = age;
        self.timer = c.times.interval;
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

    /// A heartbeat that was sent `age` ticks ago got its reply.
    pub(crate) fn confirm(&mut self, age: u8) {
        self.confirmed = self.confirmed.min(age);
    }

    /// `top`: from this age on all ages are the same.
    pub(crate) fn tick(&mut self, top: u8) {
        self.timer = self.timer.saturating_sub(1);
        self.confirmed = (self.confirmed + 1).min(top);
    }
}
