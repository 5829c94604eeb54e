//! Who holds a key, for how long, and who waits for it.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::RECORD_VERSION;
use crate::options::Sharing;
use crate::token::{Digits, FencingToken, OwnerToken};

/// Information about a caller, for people who read the record. The protocol doesn't use this information.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The ID of the tokio task, or 0 outside a task.
    pub thread_id: u64,
    /// The host name.
    pub host_name: Arc<str>,
    /// The program's name.
    pub process_name: Arc<str>,
    /// The process ID.
    pub process_id: u32,
    /// The annotated function, or the name that the caller gave.
    pub name_of: Cow<'static, str>,
    /// When the call started, by the caller's clock.
    pub created: SystemTime,
    /// Whether this call is expected to hold or wait for its lock indefinitely.
    pub endless: bool,
}

impl Default for Holder {
    /// Empty fields, if nothing is known about the caller.
    fn default() -> Self {
        Self {
            thread_id: 0,
            host_name: Arc::default(),
            process_name: Arc::default(),
            process_id: 0,
            endless: false,
            name_of: Cow::default(),
            created: SystemTime::UNIX_EPOCH,
        }
    }
}

impl Holder {
    /// The name of this caller's ticket in the queue, `host:thread:process:ticket`.
    #[must_use]
    pub fn ticket_name(&self, ticket: OwnerToken) -> String {
        let mut name = String::new();
        self.write_caller(&mut name);
        name.push_str(ticket.digits(&mut Digits::new()));
        name
    }

    /// The ticket's name without the ticket.
    pub(crate) fn write_caller(&self, to: &mut String) {
        to.push_str(&self.host_name);
        to.push(':');
        to.push_str(itoa::Buffer::new().format(self.thread_id));
        to.push(':');
        to.push_str(itoa::Buffer::new().format(self.process_id));
        to.push(':');
    }
}

/// The holders and waiters of a key at one point in time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Snapshot {
    /// The holder, if there is one. If the lock is shared, this is the holder whose lease expires
    /// first.
    pub held: Option<Held>,
    /// The other holders if the lock is shared; at most the first thousand.
    pub other_holders: Vec<Held>,
    /// The waiting tickets in order; at most the first thousand.
    pub waiting: Vec<WaitingTicket>,
}

impl Snapshot {
    /// Creates a snapshot. The holders can be in any order, but the tickets must be in queue order.
    #[must_use]
    pub fn new(
        holders: impl IntoIterator<Item = Held>,
        waiting: impl IntoIterator<Item = WaitingTicket>,
    ) -> Self {
        let mut holders: Vec<_> = holders.into_iter().collect();
        holders.sort_by_key(|held| held.left);
        let mut holders = holders.into_iter();
        Self {
            held: holders.next(),
            other_holders: holders.collect(),
            waiting: waiting.into_iter().collect(),
        }
    }
}

/// The holder part of a [`Snapshot`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Held {
    /// The owner token.
    pub owner: OwnerToken,
    /// The fencing token.
    pub token: FencingToken,
    /// Who may hold the lock at the same time.
    pub sharing: Sharing,
    /// The time left on the lease.
    pub left: Duration,
    /// Information about the holder, if the record could be read.
    pub holder: Option<Holder>,
    /// The full length of the lease, if the record contains the length.
    pub lease: Option<Duration>,
    /// How long ago the lock was granted, by the backend's clock.
    pub age: Duration,
    /// The version of the record's format. This crate writes version 1. The number is greater than 1 if a newer release of this crate wrote
    /// the record. It is also greater than 1 if this crate doesn't understand the value of the record's field `permits` or `access`.
    pub version: u32,
}

/// By this age, the new holder of a handoff has sent the acquire request that sets its whole lease.
const SETTLED: Duration = Duration::from_secs(10);

impl Held {
    /// Creates an exclusive holder. Set the other fields if the backend knows them.
    #[must_use]
    pub fn new(owner: OwnerToken, token: FencingToken, left: Duration) -> Self {
        Self {
            owner,
            token,
            sharing: Sharing::Alone,
            left,
            holder: None,
            lease: None,
            age: Duration::ZERO,
            version: RECORD_VERSION,
        }
    }

    /// When the lock was granted, by the backend's clock: RFC 3339 in UTC. The time is computed
    /// from the fencing token, which is roughly the backend's time in microseconds.
    #[must_use]
    pub fn since(&self) -> String {
        let since = std::time::UNIX_EPOCH + Duration::from_micros(self.token.get());
        humantime::format_rfc3339_millis(since).to_string()
    }

    /// Whether this entry represents several holders.
    /// [`LockManager::list`](crate::LockManager::list) returns one entry for all holders of a
    /// shared lock. That entry's owner token belongs to none of the holders.
    /// [`LockManager::snapshot`](crate::LockManager::snapshot) returns each holder.
    #[must_use]
    pub fn is_of_several(&self) -> bool {
        self.owner == OwnerToken::ALL
    }

    /// Whether the holder still renews its lease.
    #[must_use]
    pub fn renewal_state(&self) -> RenewalState {
        let Some(lease) = self.lease.filter(|_| !self.is_of_several()) else {
            return RenewalState::Unknown;
        };
        // A handoff's lease is short until the new holder's next acquire request.
        let settled = self.age >= (lease / 2).min(SETTLED);
        if settled && self.left < lease / 2 {
            RenewalState::Overdue {
                unrenewed: lease - self.left,
            }
        } else {
            RenewalState::Renewed
        }
    }
}

/// Whether a holder still renews its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RenewalState {
    /// The lock was acquired or renewed less than half a lease ago, so the process was alive then.
    Renewed,
    /// The lock wasn't renewed for more than half of its lease. For example, a lease of 30 s should
    /// be renewed every 10 s, and is overdue after 15 s. The process is dead, paused or
    /// disconnected. A lock also isn't renewed if it has `watchdog = false`, or if its call has
    /// finished and `min_hold` still keeps the key locked.
    #[non_exhaustive]
    Overdue {
        /// Time since the last renewal.
        unrenewed: Duration,
    },
    /// The record doesn't contain the length of the lease, or represents
    /// [several holders](Held::is_of_several).
    Unknown,
}

/// One waiting ticket of a [`Snapshot`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WaitingTicket {
    /// The ticket's name, `host:thread:process:ticket`.
    pub name: String,
    /// The ticket's arrival number.
    pub number: u64,
    /// How long the ticket's process still counts as alive without another heartbeat. `None` if the process counts as dead.
    pub alive_for: Option<Duration>,
    /// How long the ticket has waited, by the backend's clock.
    pub waited: Duration,
    /// Information about the caller, if the backend has it.
    pub holder: Option<Holder>,
}

impl WaitingTicket {
    /// Creates a waiting ticket. `name` is
    /// [`AcquireRequest::ticket_name`](super::AcquireRequest::ticket_name). Set the other fields if
    /// the backend knows them.
    #[must_use]
    pub fn new(name: String, number: u64, alive_for: Option<Duration>) -> Self {
        Self {
            name,
            number,
            alive_for,
            waited: Duration::ZERO,
            holder: None,
        }
    }
}
