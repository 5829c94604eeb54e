//! Lock backends: the requests of the queue protocol, and the contract that every backend must
//! meet.
//!
//! # Writing a backend
//!
//! 1. Read the contract below, and the `custom_backend` example in the repository. For permits,
//!    readers and `once`, the reference is `backend/memory/store.rs`.
//! 2. Implement [`Backend`], and give it to
//!    [`LockManagerBuilder::backend`](crate::LockManagerBuilder::backend). Start with
//!    [`Capabilities::new`]: the manager refuses calls that need a capability which you haven't
//!    set.
//! 3. Report handoffs, outages and server problems through the [`Notifier`].
//! 4. Run the conformance suite, the `lockconformance` crate in the repository's
//!    `tests/conformance`. It needs one hook and one macro. For your own tests, build requests with
//!    [`AcquireRequest::new`].
//!
//! To wrap a built-in backend, get it from [`backend_from_url`](crate::backend_from_url), and
//! forward every method, including those with a default.
//!
//! # The contract
//!
//! A *ticket* is one attempt to get a lock. The ticket waits in the queue, and later owns the lock.
//! A ticket is *alive* if its process has recently sent a heartbeat or an acquire request (see
//! below), and *dead* otherwise. Every request is atomic, and can safely be executed twice or late:
//!
//! * **acquire** gives the ticket the lock if the lock is free and no live ticket is ahead in the
//!   queue. Otherwise, in queue mode, the ticket joins the queue, or keeps its place. The ticket
//!   doesn't join if the queue already has [`AcquireRequest::max_waiters`] live tickets. Dead
//!   tickets may count towards this limit too, because one request may remove only some of them
//!   from the queue. In reject mode a ticket never joins the queue: the backend refuses a ticket
//!   that can't get the lock. If the ticket holds the lock already, its lease is extended, never
//!   shortened. [`AcquireRequest::valid`] says how long the request is valid after it was sent. An
//!   expired request changes nothing.
//! * **heartbeat** keeps one process's tickets alive in one queue. If the lock is free, the
//!   heartbeat gives it to the first live ticket.
//! * **renew** extends the lease of a ticket that holds the lock under the request's fencing token.
//!   A renewal never creates a lock.
//! * **release** gives the lock to the first live ticket, or frees the lock. Only the holder's
//!   ticket can release a lock. A release never changes another ticket's lock. If
//!   [`ReleaseRequest::keep`] is set, the release doesn't hand off or free the lock. The key stays
//!   locked for the time in `keep`, and then the lock expires.
//! * **withdraw** removes the ticket from the queue. If the ticket has acquired the lock in the
//!   meantime, the backend releases that lock.
//!
//! If [`Capabilities::once`] is set, a release can store a result ([`ReleaseRequest::result`])
//! atomically. From then on until the result expires, no ticket with [`AcquireRequest::once`] waits
//! for this lock or gets it. The calls that were waiting get the result even if it expires before
//! they ask for it again; see [`AcquireRequest::waited_as`]. A release also stores its result after
//! its lease has expired, if the lock is free. It doesn't replace a stored result.
//! [Marks](self#marks) extend these two rules.
//!
//! For each queue, the backend records which processes count as alive. After each heartbeat and
//! each acquire request in queue mode, the sending process counts as alive for
//! [`AcquireRequest::presence_timeout`], by the backend's clock. During that time, all of the
//! process's tickets in that queue are alive. Its tickets in other queues need their own
//! heartbeats.
//!
//! A lock may be shared, depending on [`AcquireRequest::sharing`]: by any number of readers, or by
//! as many holders as there are permits. All tickets wait in one queue. With each release,
//! withdrawal, heartbeat and acquire request, the backend goes through the queue from the front.
//! Each ticket that may share the lock with the holders becomes a holder too. The backend stops at
//! the first ticket that may not share the lock. So readers don't overtake a waiting writer, and a
//! writer doesn't overtake waiting readers. Each holder has its own fencing token and lease. If a
//! request and the holders want to share the lock in different ways (for example, 3 permits and 5
//! permits), the backend refuses the request with [`Acquired::SharingDiffers`].
//!
//! ## Numbers
//!
//! * Arrival numbers (places in the queue) and fencing tokens come from **one counter** for each
//!   key. The manager compares an arrival number with a token to tell whether its ticket joined the
//!   queue before or after it got the lock.
//! * The counter is strictly increasing, and no number is used twice, even if the backend lost its
//!   data. No number is 0 or above `i64::MAX`.
//! * A number is the backend's time in **microseconds since 1970**, or the last number plus one if
//!   that is greater. So the counter needn't be stored forever. [`Held::since`] reads a token as a
//!   time.
//! * A ticket keeps its arrival number while it is in the queue, and its token while it holds the
//!   lock. If it joins the queue again, or gets the lock again, it gets a new number.
//!
//! ## Time
//!
//! * Leases and presence timeouts count from when the backend executes the request, by the
//!   backend's clock. They may expire later, but **never earlier**, so round up. The manager counts
//!   from when it sent the request, and allows for 1% of clock drift.
//! * No acquire request, renewal or heartbeat shortens a lease or a presence timeout.
//! * If nobody renews a lock, the lock expires when its lease ends. All other data expires too.
//!
//! ## Handoffs
//!
//! Each manager listens to its own channel, and names this channel in every acquire request
//! ([`AcquireRequest::channel`]). A waiting ticket can get the lock through a request from another
//! process, such as a release. The backend then sends a handoff message to the channel of the
//! ticket's manager. The backend reports the message through the [`Notifier`], and the manager
//! repeats the ticket's acquire request. If the message is lost, the next heartbeat shows that the
//! ticket has left the queue, with the same effect.
//!
//! This handoff only reserves the lock, because the ticket's process may have died. The reservation
//! lasts as long as that process still counts as alive, but no longer than the requested lease. The
//! acquire request extends it to the whole lease, while a heartbeat doesn't extend it.
//!
//! A release may instead reply [`Released::HandedOffHere`] if the next ticket belongs to the same
//! process and doesn't share the lock. That ticket must then have its full lease, and needs no
//! message.
//!
//! Tickets get the lock only from the front of the queue. So if [`HeartbeatReply::first`] isn't
//! greater than a ticket's number, the manager concludes that the ticket is still waiting.
//!
//! A backend without [`Capabilities::fifo`] may order its queue by other numbers, and needn't hand
//! off. It can leave the lock free, and send the first ticket a message with the fencing token 0.
//! It may also give a greater token to a holder that repeats its acquire request.
//!
//! ## Failures
//!
//! Every method returns within its request's timeout, plus the time to connect if there is no
//! connection. After an error the outcome is unknown, so the manager retries the request or undoes
//! it. If an acquire request fails, set [`AcquireReply::last`] to the latest time at which the
//! backend may still execute the request. Set the field to 0 if the request wasn't sent, or can't
//! be executed any more.
//!
//! Any other request may be executed arbitrarily late, and the manager doesn't wait for renewals
//! and heartbeats before it releases. These rules make that safe:
//!
//! * A ticket belongs to one attempt. Once the manager has started to release or withdraw a ticket,
//!   it sends no new acquire request for it.
//! * A release or a withdrawal of an unknown ticket isn't an error: the reply is
//!   [`Released::NotHeld`].
//! * A heartbeat never brings a ticket back.
//! * [`Withdrawn::now`] is on the same clock as [`AcquireReply::last`], and isn't later than the
//!   moment of the withdrawal. The manager withdraws again until `now` is greater than `last`.
//!
//! The manager retries an acquire request after an error that
//! [is transient](BackendErrorKind::is_transient). Any other error ends the call. Reply only when
//! the change is stored. Call [`Notifier::reconnected`] whenever the backend may have lost data or
//! messages. The manager then ignores the replies to earlier renewals, and repeats them.
//!
//! # Marks
//!
//! If [`Capabilities::marks`] is set, the backend records every `once` attempt that hasn't
//! finished. Each has a *mark*:
//!
//! * An acquire request with [`AcquireRequest::mark`] atomically sets its ticket's mark if that
//!   ticket is, or becomes, the holder. [`AcquireReply::interrupted`] says whether another ticket
//!   has a mark. A handoff sets none: the manager sends an acquire request after it.
//! * A release with [`AttemptEnd::Failed`], and a withdrawal with [`WithdrawRequest::unmark`],
//!   remove the ticket's own mark. They do so even if the ticket has lost the lock.
//! * A release with [`AttemptEnd::Succeeded`] removes all marks, if the ticket holds the lock. It
//!   also does so if the lock is free and the ticket still has its mark. If another ticket holds
//!   the lock, the release only removes its own ticket's mark.
//! * If a ticket still has its mark, its release stores its result even while another ticket holds
//!   the lock. That holder keeps the lock. If the holder has a mark and succeeds too, its result
//!   replaces the late one.
//! * A release with [`AttemptEnd::Interrupted`] leaves the mark. If the ticket holds the lock and
//!   others are waiting, the mark lasts at least as long as they count as alive.
//! * The holder's mark belongs to a running attempt until that release. [`Backend::mark`] doesn't
//!   report it, and [`Backend::result`] doesn't delete it.
//! * A mark keeps the [`MarkLabel`] of its acquire request. But if the key has other marks, it
//!   gets their header, or none if they have none, and [`AcquireReply::header`] returns that. A
//!   holder's release with [`AttemptEnd::Interrupted`] sets the label again, because the mark may
//!   have expired. A backend that ignores labels can't refuse another request at a mark, and no
//!   call with a fingerprint gets the value of a mark that you resolve.

mod caller_connection;
mod capability;
#[cfg_attr(
    not(feature = "cli"),
    expect(dead_code, reason = "only `lockctl` uses all of it")
)]
pub(crate) mod declaration;
mod durability;
pub(crate) mod export;
mod interrupted;
mod listing;
pub mod memory;
pub(crate) mod none;
mod notifier;
pub(crate) mod patience;
#[cfg(feature = "postgres-no-provider")]
pub mod postgres;
#[cfg(feature = "redis")]
pub(crate) mod redis;
mod replacement;
mod reply;
mod request;
mod shared;
mod snapshot;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::{Duration, SystemTime};

pub use caller_connection::CallerConnections;
pub(crate) use caller_connection::{CallerConnection, FindConnection, Pending, Repeat};
pub use capability::Capabilities;
pub(crate) use capability::{FirstUse, NameHash, UrlNames};
pub use durability::DurabilityProof;
pub(crate) use durability::Proof;
pub use export::{Content, Entry};
use export::{Export, Exported};
pub use interrupted::{InterruptedKey, InterruptedList};
pub use listing::{Check, CheckState, Inventory, Listed, Listing, LockState, ServerInfo};
pub use notifier::{Handoff, Notification, Notifier};
pub(crate) use patience::Patience;
pub use replacement::{Replaced, Replacement};
pub use reply::{AcquireReply, Acquired, HeartbeatReply, Released, Renewed, Withdrawn};
pub(crate) use request::StoreDate;
pub use request::{
    AcquireRequest, HeartbeatRequest, ReleaseRequest, RenewRequest, Replies, WithdrawRequest,
};
pub(crate) use shared::Named;
pub use snapshot::{Held, Holder, RenewalState, Snapshot, WaitingTicket};

pub use crate::error::{BackendError, BackendErrorKind};
use crate::health::Health;
pub use crate::stored::{AttemptEnd, MarkLabel, StoredResult};
pub use crate::token::ProcessId;

/// The version of the record that this library writes. Records of newer versions are shown and never deleted.
pub(crate) const RECORD_VERSION: u32 = 1;

/// The future that a backend's methods return. It is boxed and owns its data.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send + 'static>>;

/// A store for locks. Implementations must meet [the contract](self#the-contract).
///
/// All methods are called on the manager's watchdog thread, inside its tokio runtime (with timers
/// and I/O enabled). The returned futures are polled and dropped there. If a future is dropped
/// before it is ready, the outcome of its request is unknown, as after an error. The
/// `custom_backend` example in the repository is a complete backend.
pub trait Backend: fmt::Debug + Send + Sync + 'static {
    /// Returns the features that this backend supports.
    fn capabilities(&self) -> Capabilities;

    /// Returns a name for logs: the servers' addresses, without credentials.
    fn name(&self) -> String {
        "a backend of the application".to_owned()
    }

    /// Runs the backend's background work, which connects and subscribes to this process's
    /// `channel`.
    ///
    /// This is called once, before any request. The watchdog polls the future until the manager
    /// stops, and then drops it.
    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()>;

    /// Returns the partition that this lock belongs to, as a number from 0 to 15.
    ///
    /// If your backend spreads its locks over several servers, you can divide the locks into up to
    /// 16 partitions. For example, in a Redis Cluster each partition is a range of 1,024 slots. The
    /// manager limits the pending requests for each partition separately, so one that doesn't reply
    /// can't delay the others. By default, there is only one partition.
    fn part(&self, record: &str) -> usize {
        let _ = record;
        0
    }

    /// Acquires the lock, or joins its queue.
    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply>;

    /// Keeps the tickets of this process alive, with one request for each queue. Report each reply as soon as you have it, so that a slow
    /// server doesn't delay the other replies.
    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()>;

    /// Renews leases. Report each reply as soon as you have it.
    fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()>;

    /// Hands the lock to the next ticket, or frees the lock.
    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>>;

    /// Removes the ticket from the queue, and releases the lock if the ticket has acquired it in
    /// the meantime.
    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>>;

    /// Checks whether the backend can grant locks, and will keep them. By default there are no
    /// findings.
    ///
    /// An error means that the backend could not be checked.
    fn health(&self) -> BoxFuture<Result<Health, BackendError>> {
        Box::pin(std::future::ready(Ok(Health::new())))
    }

    /// Checks whether the server that has this lock keeps its results and marks, which calls with
    /// `on_interrupted = "refuse"` rely on. With [`Capabilities::marks`], you must implement it,
    /// or those calls fail. A wrapper forwards it, and a backend that always keeps its data returns
    /// `DurabilityProof::new(|_| true)`.
    ///
    /// Return [`BackendErrorKind::Unsupported`] if the server can lose them, and say what to change.
    /// The call fails with any error that you return. If you have no answer yet, you may wait for
    /// one: the manager drops the future in time, and the call's error is then temporary.
    ///
    /// Each call that the latest proof doesn't cover runs this check, while it holds its lock.
    fn check_durability(&self, record: &str) -> BoxFuture<Result<DurabilityProof, BackendError>> {
        let _ = record;
        let proof =
            require_no_marks(self, "check_durability").map(|()| DurabilityProof::new(|_| true));
        Box::pin(std::future::ready(proof))
    }

    /// Fails if the backend may have lost its data, so that a key without a mark proves nothing.
    /// Each call with `on_mark = "refuse"` asks this after it has found no mark, unless its manager
    /// has `Durability::Off`, and with `Durability::Provider`, so does each call with
    /// `on_interrupted = "refuse"`. With [`Capabilities::marks`], you must implement it. If you
    /// can't notice a loss, return `Ok`.
    fn check_data_loss(&self) -> BoxFuture<Result<(), BackendError>> {
        Box::pin(std::future::ready(require_no_marks(
            self,
            "check_data_loss",
        )))
    }

    /// Creates or upgrades what the backend needs, such as tables, and returns how many steps that
    /// took. By default there are none.
    fn migrate(&self) -> BoxFuture<Result<usize, BackendError>> {
        Box::pin(std::future::ready(Ok(0)))
    }

    /// Completes when all background work for earlier requests is done. Called when the manager
    /// stops. Backends without background work don't need to implement this method.
    fn finish(&self) -> BoxFuture<()> {
        Box::pin(std::future::ready(()))
    }

    /// Lists the locks that are held or have waiters, sorted by key. Don't write to the backend.
    /// Read incrementally, so that you don't block other requests. If some servers don't reply, say
    /// so in [`Inventory::gaps`]. Return an error if no server replies.
    fn list(&self, listing: Listing) -> BoxFuture<Result<Inventory, BackendError>> {
        drop(listing);
        Box::pin(std::future::ready(Err(unsupported("listing locks"))))
    }

    /// Lists the keys that have the [mark](self#marks) of an interrupted attempt, but no result and
    /// no running attempt, sorted by key. The rules of [`list`](Self::list) apply.
    ///
    /// The default returns [`BackendErrorKind::Unsupported`], because an empty list would tell the
    /// caller that no payment needs a decision.
    fn list_interrupted(
        &self,
        listing: Listing,
    ) -> BoxFuture<Result<InterruptedList, BackendError>> {
        drop(listing);
        let error = unsupported("listing interrupted attempts");
        Box::pin(std::future::ready(Err(error)))
    }

    /// Checks each server, for operators. The default implementation returns an empty list.
    ///
    /// Some checks examine stored locks, and `listing` selects those locks. For example, the Redis backend checks that their Redis keys
    /// expire.
    fn server_info(&self, listing: Listing) -> BoxFuture<Result<Vec<ServerInfo>, BackendError>> {
        drop(listing);
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Returns the remaining TTL of this lock's stored result, or `None` if no result is stored. If
    /// `forget` is `true`, also deletes the result, and the [marks](self#marks) of interrupted
    /// attempts. With [`Capabilities::once`], you must implement it.
    fn result(
        &self,
        record: &str,
        forget: bool,
    ) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        let _ = (record, forget);
        if self.capabilities().once {
            return Box::pin(std::future::ready(Err(lacks_method("`once`", "result"))));
        }
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Returns the time until the last [mark](self#marks) of an interrupted attempt expires, or
    /// `None` if there is none. This must be read-only. With [`Capabilities::marks`], you must
    /// implement it.
    fn mark(&self, record: &str) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        let _ = record;
        let mark = require_no_marks(self, "mark").map(|()| None);
        Box::pin(std::future::ready(mark))
    }

    /// Reads what a list has as [`InterruptedKey::started`]. Only for backends of this crate.
    #[doc(hidden)]
    fn mark_start(&self, record: &str) -> BoxFuture<Result<Option<SystemTime>, BackendError>> {
        let _ = record;
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Returns this lock's stored result, or else its [marks](self#marks), or `None` if it has
    /// neither. [`LockManager::result`](crate::LockManager::result) and the status of jobs rely on
    /// it.
    ///
    /// This must be read-only, and see the result and the marks at one moment, whoever holds the
    /// lock. Unlike [`mark`](Self::mark), it includes the mark of a running attempt. Build the reply
    /// with [`Entry::result`] or [`Entry::mark`]. A wrapper forwards it, and a backend without
    /// [`Capabilities::once`] returns [`BackendErrorKind::Unsupported`].
    fn read_result(&self, record: &str) -> BoxFuture<Result<Option<Entry>, BackendError>>;

    /// Replaces this lock's stored result atomically, if it still has the bytes of
    /// [`Replacement::old`] and nobody holds the lock.
    /// [`LockManager::update_result`](crate::LockManager::update_result) relies on it.
    ///
    /// The result keeps its TTL, and a missing one is never created. Reply only when the change is
    /// stored. A wrapper forwards it, and a backend without [`Capabilities::once`] returns
    /// [`BackendErrorKind::Unsupported`].
    fn replace_result(
        &self,
        record: &str,
        replacement: Replacement,
    ) -> BoxFuture<Result<Replaced, BackendError>>;

    /// Waits until a failover would keep all that is stored, whether or not
    /// [`check_durability`](Self::check_durability) has passed. Tools that restore results rely on
    /// it. With [`Capabilities::marks`], you must implement it. Without replicas, return `Ok`.
    fn confirm_writes(&self) -> BoxFuture<Result<(), BackendError>> {
        Box::pin(std::future::ready(require_no_marks(self, "confirm_writes")))
    }

    /// Describes the servers that store results. Only for backends of this crate.
    #[doc(hidden)]
    fn describe_servers(&self) -> BoxFuture<Result<Vec<export::Server>, BackendError>> {
        Box::pin(std::future::ready(Err(unsupported("listing results"))))
    }

    /// Says what each host of the URL is to the primary in use. A check is `Bad` if its host has
    /// replaced that primary. Only for backends of this crate.
    #[doc(hidden)]
    fn check_hosts(&self) -> BoxFuture<Result<Vec<Check>, BackendError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Reads all results. This must be read-only. Only for backends of this crate.
    #[doc(hidden)]
    fn export_results(&self, export: Export) -> BoxFuture<Result<Exported, BackendError>> {
        drop(export);
        Box::pin(std::future::ready(Err(unsupported("listing results"))))
    }

    /// Reads or changes the server's declaration, or returns `None` if this backend needs none.
    /// Only for backends of this crate.
    #[doc(hidden)]
    fn request_declaration(
        &self,
        _request: declaration::DeclarationRequest,
    ) -> BoxFuture<Result<Option<declaration::DeclarationState>, BackendError>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// The connections of the callers' own runtimes. Only for backends of this crate.
    #[doc(hidden)]
    fn caller_connections(&self) -> Option<CallerConnections> {
        None
    }

    /// Returns the holders and waiters of a key. This must be read-only.
    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>>;
}

fn unsupported(what: &str) -> BackendError {
    let message = format!("this backend doesn't support {what}");
    BackendError::new(BackendErrorKind::Unsupported, message)
}

/// The reply of a backend that stores no results to a request about one.
fn refuse_results<T: Send + 'static>() -> BoxFuture<Result<T, BackendError>> {
    let what = "reading results, which needs one Redis, Sentinel, Cluster, PostgreSQL or memory; \
                for `within` and `transaction`, use the methods that end with `_in`";
    Box::pin(std::future::ready(Err(unsupported(what))))
}

/// For a default that would tell a caller that its payment is safe.
fn require_no_marks(backend: &(impl Backend + ?Sized), method: &str) -> Result<(), BackendError> {
    if !backend.capabilities().marks {
        return Ok(());
    }
    Err(lacks_method("marks", method))
}

fn lacks_method(capability: &str, method: &str) -> BackendError {
    let message = format!(
        "this backend declares {capability}, but lacks Backend::{method}; implement that method, or in a \
         wrapper, forward it to the inner backend"
    );
    BackendError::new(BackendErrorKind::Unsupported, message)
}
