//! Locks on a quorum of independent masters (Redlock). A ticket holds a lock if a majority of the masters has granted the lock.
//!
//! Each master, called a node here, stores locks in the same format as a single Redis. A quorum differs from a single Redis in five ways:
//!
//! 1. **The caller chooses the fencing token.** The token is greater than all tokens that the caller knows, and the same on all nodes. A
//!    node refuses a token that isn't greater than the node's last token. Two majorities always share a node, so each holder's token is
//!    greater than the previous holder's token, even if clocks are wrong.
//! 2. **Every node has the whole queue**, sorted by the time at which the calls began. A node never hands a lock off. When the lock is
//!    free, each node sends a message to the first ticket. The ticket tries to acquire the lock once a majority of the nodes has sent this
//!    message. If the messages are lost or the queues differ, a heartbeat wakes the ticket: see `heartbeat.rs`.
//! 3. **If only a minority grants the lock, the ticket returns these votes at once.** While all
//!    nodes work, the votes carry the whole lease, so a free lock takes one round trip. While a node
//!    fails or doesn't count, and after a split, each vote matters to the other callers. The votes
//!    then only last for the presence timeout, in case their caller dies or is cut off, and a
//!    second round sets the whole lease before the function starts.
//! 4. **A node that lost its data doesn't count toward a majority** until the longest possible lease has passed, because the node may have
//!    lost a lock. Together with the nodes that never had that lock, this node could form a second majority. The waiting period begins with
//!    the first request that finds the node without data.
//! 5. **Until its call has left, a cleanup names one attempt's token.** Cleanups are repeated and can
//!    be late, so one that only named the ticket could delete the winning vote of a later attempt.
//!
//! A call returns as soon as enough nodes have replied, and `round.rs` says how long it waits for
//! them. `acquire.rs` makes the attempts, and `attempt.rs` cleans up after each.

mod acquire;
mod attempt;
mod background;
mod cleaner;
mod clocks;
mod health;
mod heartbeat;
mod inspection;
mod late_votes;
mod new_quorum;
mod notifications;
mod release;
mod renew;
mod round;
mod tally;
mod votes;
mod watch;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;

use crate::backend::patience::MinWait;
use crate::backend::redis::{Node, NodeReply};
use crate::backend::{
    AcquireReply, AcquireRequest, Backend, BackendError, BackendErrorKind, BoxFuture, Capabilities,
    HeartbeatReply, HeartbeatRequest, InterruptedList, Inventory, Listing, Notifier,
    ReleaseRequest, Released, RenewRequest, Renewed, Replies, ServerInfo, Snapshot,
    WithdrawRequest, Withdrawn,
};
use crate::clock::{self, Moment};
use crate::error::ConfigError;
use crate::health::Health;
use background::Background;
use cleaner::{Cleaner, Leftover};
use late_votes::LateVotes;
use notifications::Notifications;
use release::Release;
use tally::Tally;
use watch::Watch;

/// The longest lease on a quorum.
pub(crate) const LONGEST_LEASE: Duration = Duration::from_secs(60);
/// For how long a node that lost its data doesn't count. After that, all locks that it may have forgotten have ended. This is two seconds
/// longer than the longest lease, because after a restart the time begins up to two seconds early: see `quarantine_left` in
/// `scripts/quorum/prelude.lua`, and servers report whole seconds.
const FORGETS: Duration = Duration::from_secs(62);

/// How long an operator's request may take.
const SNAPSHOT: Duration = Duration::from_secs(1);

/// A backend that locks on a majority of independent masters (Redlock).
///
/// Locks stay exclusive as long as only a minority of the masters fails. If a master loses its
/// data, it doesn't count toward a majority for 62 s. This rule needs no configuration. Callers get
/// the lock in roughly FIFO order.
pub struct QuorumBackend {
    shared: Arc<Quorum>,
}

struct Quorum {
    nodes: Vec<Node>,
    watches: Vec<Watch>,
    cleaners: Vec<Arc<Cleaner>>,
    late_votes: LateVotes,
    background: Background,
    notifications: Arc<Notifications>,
    /// The notifier of this backend's only manager. `run` sets it before the first request.
    notifier: OnceLock<Notifier>,
    /// The greatest token that this process has used or seen.
    greatest: AtomicU64,
    /// The nodes' clocks minus this process's clock, in microseconds.
    ahead: AtomicI64,
    /// Whether this process has seen a node with data. Until then the quorum may be new.
    has_seen_data: AtomicBool,
}

/// The reply of a node.
type IndexedReply<T> = (usize, Result<T, BackendError>);

impl QuorumBackend {
    /// Creates the backend for these masters, which must be different servers.
    pub(crate) fn of(nodes: Vec<Node>) -> Result<Self, ConfigError> {
        for (index, node) in nodes.iter().enumerate() {
            let others = nodes.iter().skip(index + 1);
            if others.into_iter().any(|other| other.name() == node.name()) {
                return Err(ConfigError::new(format!(
                    "the quorum lists {} twice; list each master once",
                    node.name()
                )));
            }
        }
        if nodes.len() < 3 {
            return Err(ConfigError::new(format!(
                "a quorum requires at least three masters (five is typical), found {}",
                nodes.len()
            )));
        }
        let cleaners = nodes
            .iter()
            .map(|node| Arc::new(Cleaner::new(node.clone())));
        let background = Background::default();
        Ok(Self {
            shared: Arc::new(Quorum {
                cleaners: cleaners.collect(),
                watches: nodes.iter().map(|_| Watch::default()).collect(),
                late_votes: LateVotes::default(),
                notifications: Arc::new(Notifications::new(nodes.len(), background.clone())),
                nodes,
                background,
                notifier: OnceLock::new(),
                greatest: AtomicU64::new(0),
                ahead: AtomicI64::new(0),
                has_seen_data: AtomicBool::new(false),
            }),
        })
    }
}

impl Quorum {
    fn min_wait(&self) -> MinWait {
        self.nodes.first().map(Node::min_wait).unwrap_or_default()
    }

    /// Whether all nodes work and count, as far as this process knows (rule 3).
    fn is_healthy(&self) -> bool {
        self.watches.iter().all(Watch::works) && self.nodes.iter().all(Node::is_connected)
    }

    /// Records how a request of a [`Round`](round::Round) has ended on one node.
    fn request_ended(&self, index: usize, error: Option<&BackendError>) {
        self.follow_round_trip(index, error.is_some());
        if let Some((node, watch)) = self.nodes.get(index).zip(self.watches.get(index))
            && let Some(error) = error
        {
            watch.failed(node.name(), error);
        }
    }

    /// Records whether a request to this node has failed, so that the timeouts follow the nodes
    /// that work.
    fn follow_round_trip(&self, node: usize, has_failed: bool) {
        let changed = self.notifications.request_ended(node, has_failed);
        if let Some((round_trip, notifier)) = changed.zip(self.notifier.get()) {
            notifier.round_trip(round_trip);
        }
    }

    fn record_vote(&self, index: usize, reply: NodeReply) {
        if let Some((node, watch)) = self.nodes.get(index).zip(self.watches.get(index)) {
            watch.record_vote(node.name(), reply);
        }
    }

    fn no_quorum(&self, tally: &Tally) -> BackendError {
        tally.no_quorum(|node| self.nodes.get(node).map_or("?", Node::name))
    }

    /// Releases this on one node, in the background.
    fn clean(&self, node: usize, leftover: Leftover) {
        if let Some(cleaner) = self.cleaners.get(node) {
            cleaner.add(leftover, &self.background);
        }
    }

    /// Sends a batch to all nodes. `read` counts each node's reply to a request, and returns a result if there is one to report.
    /// What `read` needs of the earlier replies is in `S`.
    async fn batch<T: Send + 'static, S: Default>(
        self: &Arc<Self>,
        count: usize,
        replies: Replies<T>,
        send: impl Fn(Node, Replies<T>) -> BoxFuture<()>,
        read: impl Fn(usize, IndexedReply<T>, &mut Tally, &mut S) -> Option<Result<T, BackendError>>,
    ) {
        let (sender, mut received) = tokio::sync::mpsc::unbounded_channel();
        let sent = self.nodes.iter().enumerate().map(|(index, node)| {
            let sender = sender.clone();
            let quorum = Arc::clone(self);
            let report = move |request, reply: Result<T, BackendError>| {
                quorum.follow_round_trip(index, reply.is_err());
                // fails if the caller already has its result
                drop(sender.send((request, (index, reply))));
            };
            send(node.clone(), Replies::new(report))
        });
        let sent = join_all(sent.collect::<Vec<_>>());
        drop(sender);
        // requests to slow nodes continue in the background, and their replies still count
        self.background.add(async move { drop(sent.await) });
        let open = || (Tally::new(self.nodes.len()), S::default());
        let mut requests: Vec<_> = std::iter::repeat_with(open).take(count).collect();
        let mut replied = BTreeSet::new();
        // A node's late reply follows its timeout, and can still complete a majority.
        let mut failed = BTreeSet::new();
        while (replied.len() < count * self.nodes.len() || !failed.is_empty())
            && let Some((request, reply)) = received.recv().await
        {
            replied.insert((request, reply.0));
            if let Some((tally, seen)) = requests.get_mut(request)
                && let Some(result) = read(request, reply, tally, seen)
            {
                if result.is_err() {
                    failed.insert(request);
                } else {
                    failed.remove(&request);
                }
                replies.report(request, result);
            }
        }
    }
}

impl Backend for QuorumBackend {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            across_processes: true,
            fifo: false,
            handoff_messages: true,
            shares: false,
            once: false,
            marks: false,
            longest_lease: LONGEST_LEASE,
        }
    }

    fn name(&self) -> String {
        let names: Vec<_> = self.shared.nodes.iter().map(Node::name).collect();
        names.join(",")
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        self.shared.notifier.get_or_init(|| notifier.clone());
        let notifications = &self.shared.notifications;
        let nodes: Vec<_> = (self.shared.nodes.iter().enumerate())
            .map(|(index, node)| {
                let notifier = notifications.notifier_of(index, notifier.clone());
                node.backend.run(channel, notifier)
            })
            .collect();
        Box::pin(async move { drop(join_all(nodes).await) })
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.acquire(&request).await })
    }

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.heartbeat(batch, replies).await })
    }

    fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.renew(batch, replies).await })
    }

    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        let shared = Arc::clone(&self.shared);
        let release = Release {
            record: request.record,
            ticket: request.ticket,
            name: String::new(),
            keep: request.keep,
            timeout: request.timeout,
            reply_by: request.patience.reply_by,
        };
        Box::pin(async move { shared.release(release).await })
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        let shared = Arc::clone(&self.shared);
        let release = Release {
            name: request.ticket_name(),
            record: request.record,
            ticket: request.ticket,
            keep: None,
            timeout: request.timeout,
            reply_by: request.patience.reply_by,
        };
        Box::pin(async move {
            let sent = clock::millis_up(clock::now().since(Moment::ZERO));
            Ok(Withdrawn::new(shared.release(release).await?, sent))
        })
    }

    fn health(&self) -> BoxFuture<Result<Health, BackendError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.health().await })
    }

    fn finish(&self) -> BoxFuture<()> {
        Box::pin(self.shared.background.idle())
    }

    fn list(&self, listing: Listing) -> BoxFuture<Result<Inventory, BackendError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { Ok(shared.list(&listing).await?.into()) })
    }

    fn list_interrupted(&self, _: Listing) -> BoxFuture<Result<InterruptedList, BackendError>> {
        let message = "a quorum doesn't store the marks of interrupted attempts, so it can't list \
                       them; use one Redis, Sentinel, Cluster or PostgreSQL for calls with `once`";
        let error = BackendError::new(BackendErrorKind::Unsupported, message);
        Box::pin(std::future::ready(Err(error)))
    }

    fn server_info(&self, listing: Listing) -> BoxFuture<Result<Vec<ServerInfo>, BackendError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { Ok(shared.server_info(&listing).await) })
    }

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        let (shared, record) = (Arc::clone(&self.shared), record.to_owned());
        Box::pin(async move { shared.snapshot(record).await })
    }
}

impl fmt::Debug for QuorumBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.shared.nodes.iter().map(Node::name);
        f.debug_tuple("QuorumBackend")
            .field(&names.collect::<Vec<_>>())
            .finish()
    }
}
