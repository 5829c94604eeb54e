//! The requests to a backend.

use std::fmt;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use super::{BackendError, Holder, Patience};
use crate::options::{Defaults, Mode, Sharing};
use crate::os::clock::{self, Moment};
use crate::stored::{AttemptEnd, MarkLabel, StoredResult};
use crate::token::{FencingToken, OwnerToken, ProcessId};

/// Acquires the lock, or joins its queue.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct AcquireRequest {
    /// The record's full key, `lib_lock:app:env:key`.
    pub record: Arc<str>,
    /// The ticket: the name of this acquisition. When the ticket gets the lock, this value is the lock's owner token.
    pub ticket: OwnerToken,
    /// [`Mode::Queue`] or [`Mode::Reject`]. Calls in skip mode, and calls that don't wait, send `Reject`.
    pub mode: Mode,
    /// Who may hold the lock at the same time.
    pub sharing: Sharing,
    /// In queue mode: refuse this ticket if this many live tickets are already waiting.
    pub max_waiters: Option<u32>,
    /// The call has `once`: if a result is stored for this lock, the reply is that result, and the
    /// backend doesn't store this ticket.
    pub once: bool,
    /// With `once`: the arrival number that the call first had in the queue. If a result was stored
    /// while that number was queued, the reply is that result, even if it has expired since. The
    /// backend keeps it for this purpose as long as the waiters count as alive.
    pub waited_as: Option<u64>,
    /// The TTL of the [mark](super#marks) to set if the ticket holds the lock after this request.
    pub mark: Option<Duration>,
    /// What that mark remembers.
    pub label: MarkLabel,
    /// How long the lock lasts without a renewal.
    pub lease: Duration,
    /// In queue mode: how long this process's tickets in this queue stay alive without a heartbeat, counted from now.
    pub presence_timeout: Duration,
    /// The timeout for the reply, counted from when the request is sent. If the backend executes
    /// the request after this time, the request must not change anything.
    pub valid: Duration,
    /// The channel for handoff messages to this ticket.
    pub channel: Arc<str>,
    /// Information about the caller, for people who read the record.
    pub holder: Holder,
    #[allow(
        dead_code,
        clippy::allow_attributes,
        reason = "only optional backends read it"
    )]
    pub(crate) patience: Patience,
    /// The size of the key's result, if a direct request has just found it to be large.
    #[allow(
        dead_code,
        clippy::allow_attributes,
        reason = "only optional backends read it"
    )]
    pub(crate) large_result: Option<NonZeroU32>,
}

impl AcquireRequest {
    /// Creates a request for backend tests: an exclusive lock in queue mode, with a manager's
    /// default timeouts.
    ///
    /// Derive the ticket's other requests from this one, for example with [`ReleaseRequest::of`].
    /// They use its `valid` as their timeout.
    #[must_use]
    pub fn new(record: &str, ticket: OwnerToken, channel: &str) -> Self {
        let Defaults { lease, timing, .. } = Defaults::default();
        Self {
            record: record.into(),
            ticket,
            mode: Mode::Queue,
            sharing: Sharing::Alone,
            max_waiters: None,
            once: false,
            waited_as: None,
            mark: None,
            label: MarkLabel::default(),
            lease,
            presence_timeout: timing.presence(),
            valid: timing.waiting_request_timeout(lease),
            channel: channel.into(),
            holder: Holder {
                created: clock::wall_time(),
                ..Holder::default()
            },
            patience: Patience::default(),
            large_result: None,
        }
    }

    /// The ticket's name in the queue, `host:thread:process:ticket`.
    #[must_use]
    pub fn ticket_name(&self) -> String {
        self.holder.ticket_name(self.ticket)
    }
}

/// Keeps a process's tickets alive in the queue of one lock.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HeartbeatRequest {
    /// The record's full key.
    pub record: Arc<str>,
    /// The process that owns the waiting tickets.
    pub process: ProcessId,
    /// Whether one of the tickets wants to share the lock.
    pub shares: bool,
    /// How long the process's tickets in this queue stay alive without another heartbeat, counted from now.
    pub presence_timeout: Duration,
    /// The timeout for the reply.
    pub timeout: Duration,
}

impl HeartbeatRequest {
    /// For backend tests: a heartbeat of the process that sent `acquire`.
    #[must_use]
    pub fn of(acquire: &AcquireRequest) -> Self {
        Self {
            record: Arc::clone(&acquire.record),
            process: acquire.ticket.process(),
            shares: !acquire.sharing.is_alone(),
            presence_timeout: acquire.presence_timeout,
            timeout: acquire.valid,
        }
    }
}

/// Renews the lease of one holder.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RenewRequest {
    /// The record's full key.
    pub record: Arc<str>,
    /// The holder's ticket.
    pub ticket: OwnerToken,
    /// The same value as in the ticket's acquire request.
    pub sharing: Sharing,
    /// The fencing token under which the ticket holds the lock.
    pub token: FencingToken,
    /// The minimum time that the lease must last from now.
    pub lease: Duration,
    /// The timeout for the reply.
    pub timeout: Duration,
}

impl RenewRequest {
    /// For backend tests: renews the lease that `acquire` got with this fencing token.
    #[must_use]
    pub fn of(acquire: &AcquireRequest, token: FencingToken) -> Self {
        Self {
            record: Arc::clone(&acquire.record),
            ticket: acquire.ticket,
            sharing: acquire.sharing,
            token,
            lease: acquire.lease,
            timeout: acquire.valid,
        }
    }
}

/// Releases the lock.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReleaseRequest {
    /// The record's full key.
    pub record: Arc<str>,
    /// The holder's ticket.
    pub ticket: OwnerToken,
    /// The same value as in the ticket's acquire request. If an operator releases the lock, the real value isn't known, and this field is
    /// [`Sharing::Read`]. So a request with `Read` must release the ticket's lock even if the ticket isn't a reader.
    pub sharing: Sharing,
    /// Keeps the key locked for exactly this time, because the lock was held for less than `min_hold`.
    pub keep: Option<Duration>,
    /// The result of a call with `once`. The result is stored even if this ticket's lease has ended, but not if another ticket has the lock
    /// by now.
    ///
    /// When you store the result, remove all tickets with `once` from the queue. Then send one handoff message with the fencing token 0 to
    /// the channel of each manager whose tickets you removed. The message can name any of that manager's removed tickets. The manager then
    /// gets the result, and passes it to its other waiting calls.
    pub result: Option<StoredResult>,
    /// How the attempt finished, if the ticket may have a [mark](super#marks).
    pub attempt: Option<AttemptEnd>,
    /// With [`AttemptEnd::Interrupted`]: what the ticket's mark remembers.
    pub label: MarkLabel,
    /// The timeout for the reply.
    pub timeout: Duration,
    #[allow(
        dead_code,
        clippy::allow_attributes,
        reason = "only optional backends read it"
    )]
    pub(crate) patience: Patience,
    /// If the ticket has waited: what names it in the queue, where a new master may still have it.
    /// It is boxed so that the other releases stay small.
    #[allow(
        dead_code,
        clippy::allow_attributes,
        reason = "only optional backends read it"
    )]
    pub(crate) queued_as: Option<Box<Holder>>,
    /// The date of `result`, if a manager has made this request.
    #[allow(
        dead_code,
        clippy::allow_attributes,
        reason = "only optional backends read it"
    )]
    pub(crate) date: Option<StoreDate>,
}

/// What tells a repeated result that was forgotten from that of a later call. The acquisition sets
/// it, and no sender takes a time of its own, because a reply can be read arbitrarily late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(
    dead_code,
    clippy::allow_attributes,
    reason = "only optional backends read it"
)]
pub(crate) struct StoreDate {
    /// The fencing token, plus the microseconds for which the lock was held. On Redis, this is a
    /// time of the server's clock between the grant and the store.
    pub(crate) micros: u64,
    /// The moment from which the request's times to keep count.
    pub(crate) counts_from: Moment,
    /// Whether a ticket without its mark has stored this result before.
    pub(crate) is_repeated: bool,
}

impl ReleaseRequest {
    /// For backend tests: releases the lock that `acquire` got, without a result.
    #[must_use]
    pub fn of(acquire: &AcquireRequest) -> Self {
        Self {
            record: Arc::clone(&acquire.record),
            ticket: acquire.ticket,
            sharing: acquire.sharing,
            keep: None,
            result: None,
            attempt: None,
            label: acquire.label.clone(),
            queued_as: None,
            date: None,
            timeout: acquire.valid,
            patience: Patience::default(),
        }
    }
}

/// Removes a ticket from the queue, and releases the lock if the ticket has acquired it in the
/// meantime.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WithdrawRequest {
    /// The record's full key.
    pub record: Arc<str>,
    /// The ticket.
    pub ticket: OwnerToken,
    /// The same value as in the ticket's acquire request.
    pub sharing: Sharing,
    /// Remove the ticket's [mark](super#marks), if it has one.
    pub unmark: bool,
    /// The timeout for the reply.
    pub timeout: Duration,
    /// The same value as in the ticket's acquire request. The ticket's name is built from this value.
    pub holder: Holder,
    #[allow(
        dead_code,
        clippy::allow_attributes,
        reason = "only optional backends read it"
    )]
    pub(crate) patience: Patience,
}

impl WithdrawRequest {
    /// For backend tests: undoes `acquire`, with its mark.
    #[must_use]
    pub fn of(acquire: &AcquireRequest) -> Self {
        Self {
            record: Arc::clone(&acquire.record),
            ticket: acquire.ticket,
            sharing: acquire.sharing,
            unmark: acquire.mark.is_some(),
            timeout: acquire.valid,
            holder: acquire.holder.clone(),
            patience: Patience::default(),
        }
    }

    /// The ticket's name in the queue.
    #[must_use]
    pub fn ticket_name(&self) -> String {
        self.holder.ticket_name(self.ticket)
    }
}

/// Receives the replies to a batch of requests, one by one.
pub struct Replies<T>(Box<dyn Fn(usize, Result<T, BackendError>) + Send + Sync>);

impl<T> Replies<T> {
    /// For the tests of a backend, and for a backend that wraps another: `report` gets each reply with its index.
    pub fn new(report: impl Fn(usize, Result<T, BackendError>) + Send + Sync + 'static) -> Self {
        Self(Box::new(report))
    }

    /// Reports the reply to the request at this index of the batch. A request without a report counts as timed out. If a reply arrives
    /// after you have reported a timeout, you may still report the reply. For a heartbeat, you may also report a better reply later.
    pub fn report(&self, index: usize, reply: Result<T, BackendError>) {
        (self.0)(index, reply);
    }
}

impl<T> fmt::Debug for Replies<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Replies")
    }
}
