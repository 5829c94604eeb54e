//! Storage for locks: the requests of the queue protocol, and the contract of every backend.
//!
//! # The contract
//!
//! A *ticket* is one attempt to get a lock: it waits in the queue, and later owns the lock. Every request is atomic, and can safely be
//! executed twice or late:
//!
//! * **acquire** gives the ticket the lock if the lock is free and no living ticket waits before it. Otherwise, in queue mode, the ticket
//!   joins the queue, or keeps its place. It doesn't join if [`AcquireRequest::max_waiters`] living tickets wait already (dead tickets may
//!   still be counted, until the next few requests have removed them). In reject mode the ticket is refused, and the storage keeps nothing
//!   of it. If the ticket holds the lock already, its lease is lengthened, never shortened. [`AcquireRequest::valid`] says how long the
//!   request is valid after it was sent. An expired request changes nothing.
//! * **heartbeat** keeps all tickets of one process alive in one queue. It gives a free lock to the first living ticket.
//! * **renew** lengthens the lease of a ticket that holds the lock under this fencing token. It never creates a lock.
//! * **release** gives the lock of this ticket to the first living ticket, or frees it. Somebody else's lock is untouched. With
//!   [`ReleaseRequest::keep`], the key stays locked instead, and the lock expires after that time.
//! * **withdraw** removes the ticket from the queue. If the ticket got the lock meanwhile, the storage releases that lock.
//!
//! If [`Capabilities::once`] is set, a release can store a result ([`ReleaseRequest::result`]), in the same step. From then on until the
//! result expires, no ticket with [`AcquireRequest::once`] waits for this lock or gets it.
//!
//! A ticket is *alive* while its process counts as alive on that lock. After each heartbeat and each acquire request in queue mode, the
//! process counts as alive for [`AcquireRequest::presence`], by the storage's clock.
//!
//! A lock may be shared, depending on [`AcquireRequest::sharing`]: by any number of readers, or by as many holders as there are permits.
//! All tickets wait in one queue. With each release, withdrawal, heartbeat and acquire request, the storage goes through the queue from the
//! front. It gives the lock to each ticket that may share it with the holders, and stops at the first one that may not. So readers don't
//! overtake a waiting writer, and a writer doesn't overtake waiting readers. Each holder has its own token and lease. A request that would
//! share the lock in another way than its holders do is refused with [`Acquired::SharingDiffers`].
//!
//! Numbers (places in the queue and fencing tokens) grow strictly per key and are never used twice, even if the storage lost its data. A
//! lock that nobody renews ends with its lease, and all other data expires too.
//!
//! If another process's request gives a ticket the lock, the storage sends a handoff message to the channel in the ticket's acquire
//! request, and the backend reports it through the [`Notifier`]. If the message is lost, the next heartbeat shows that the ticket has left
//! the queue, and the manager repeats the acquire request.
//!
//! After this handoff the first lease is short, whether the message arrives or not. Its length is the time for which the new holder's
//! process still counts as alive, or the requested lease if that is shorter. A renewal or an acquire request extends the lease; a heartbeat
//! doesn't.
//!
//! Every call returns within its request's timeout, plus the time to connect if there is no connection. After an error the outcome is
//! unknown, so the manager repeats the request or undoes it. If an acquire request fails, set [`AcquireReply::last`] to the latest time at
//! which the storage may still execute it. Set the field to 0 if the request wasn't sent, or can't be executed any more.
//!
//! The conformance suite in `tests/conformance` runs over every backend.

mod caller_route;
mod capability;
mod listing;
pub mod memory;
mod notifier;
#[cfg(feature = "quorum")]
pub mod quorum;
#[cfg(feature = "redis")]
pub mod redis;
mod reply;
mod request;
mod snapshot;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

pub use caller_route::CallerRoutes;
pub(crate) use caller_route::{CallerRoute, FindRoute, Pending};
pub use capability::Capabilities;
pub use listing::{Check, CheckState, Inventory, Listed, Listing, LockState, ServerInfo};
pub(crate) use notifier::Notification;
pub use notifier::{Handoff, Notifier};
pub use reply::{AcquireReply, Acquired, HeartbeatReply, Released, Renewed, Withdrawn};
pub use request::{
    AcquireRequest, HeartbeatRequest, ReleaseRequest, RenewRequest, Replies, WithdrawRequest,
};
pub(crate) use snapshot::RECORD_VERSION;
pub use snapshot::{Held, Holder, RenewalState, Snapshot, WaitingTicket};

pub use crate::error::{BackendError, BackendErrorKind};
use crate::health::Health;
pub use crate::stored::StoredResult;

/// The future that a backend's methods return. It is boxed and owns its data.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send + 'static>>;

/// A storage for locks. The module's documentation has the contract for implementations.
///
/// All methods are called on the thread of the manager's watchdog, inside its tokio runtime (with time and I/O), and their futures are
/// polled and dropped there. A future that is dropped before it is ready counts as one that ended with an error: its outcome is unknown.
/// The example `custom_backend` of the repository shows a backend that wraps another backend.
pub trait Backend: fmt::Debug + Send + Sync + 'static {
    /// What this backend can do.
    fn capabilities(&self) -> Capabilities;

    /// A name for logs: the servers' addresses, without user and password.
    fn name(&self) -> String {
        "a backend of the application".to_owned()
    }

    /// Runs the backend's own work: it connects, and listens to the `channel` of this process. Called once, before any request. The
    /// watchdog polls the future until the manager ends, and then drops it.
    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()>;

    /// Returns which part of the storage has this lock, as a number from 0 to 15.
    ///
    /// If your storage spreads its locks over several servers, you can divide the locks into up to 16 parts. For example, in a Redis
    /// Cluster each part is a range of 1,024 slots. The manager limits the pending requests for each part separately, so a part that
    /// doesn't reply can't delay the others. By default, there is only one part.
    fn part(&self, record: &str) -> usize {
        let _ = record;
        0
    }

    /// Acquires the lock, or joins its queue.
    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply>;

    /// Keeps the tickets of this process alive, with one request for each queue. Report each reply as soon as you have it, so that a slow
    /// server doesn't delay the others.
    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()>;

    /// Renews leases. Report each reply as soon as you have it.
    fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()>;

    /// Hands the lock to the next ticket, or frees it.
    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>>;

    /// Removes the ticket from the queue, and releases the lock if the ticket got it meanwhile.
    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>>;

    /// Checks whether the storage can hold locks, and will keep them. By default there are no findings.
    ///
    /// An error means that the storage could not be checked.
    fn health(&self) -> BoxFuture<Result<Health, BackendError>> {
        Box::pin(std::future::ready(Ok(Health::new())))
    }

    /// Completes when all background work for earlier requests is done. Called when the manager ends. Backends without background work
    /// don't need it.
    fn finish(&self) -> BoxFuture<()> {
        Box::pin(std::future::ready(()))
    }

    /// Lists the locks that somebody holds or waits for, sorted by key. Only read, in small steps, so that no request has to wait. If some
    /// servers don't reply, say so in [`Inventory::gaps`]. Return an error if no server replies.
    fn list(&self, listing: Listing) -> BoxFuture<Result<Inventory, BackendError>> {
        drop(listing);
        Box::pin(std::future::ready(Err(unsupported("list of its locks"))))
    }

    /// Checks each server, for operators. The default implementation returns an empty list.
    ///
    /// If a check reads keys, `listing` selects the locks whose keys it reads. For example, the Redis backend checks that these keys
    /// expire.
    fn server_info(&self, listing: Listing) -> BoxFuture<Result<Vec<ServerInfo>, BackendError>> {
        drop(listing);
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// How long the stored result of this lock is still kept; `None` if there is none. `forget` deletes it.
    fn result(
        &self,
        record: &str,
        forget: bool,
    ) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        let _ = (record, forget);
        Box::pin(std::future::ready(Ok(None)))
    }

    /// The connections of the callers' own runtimes. Only for backends of this crate.
    #[doc(hidden)]
    fn caller_routes(&self) -> Option<CallerRoutes> {
        None
    }

    /// Returns who holds a key and who waits for it. Only reads.
    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>>;
}

fn unsupported(what: &str) -> BackendError {
    let message = format!("this storage has no {what}");
    BackendError::new(BackendErrorKind::Unsupported, message)
}
