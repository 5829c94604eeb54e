//! Locks on a quorum of independent masters (Redlock). A ticket holds a lock if a majority of the masters has granted the lock.
//!
//! Each master, called a node here, stores locks in the same format as a single Redis. A quorum differs from a single Redis in four ways:
//!
//! 1. **The caller chooses the fencing token.** The token is greater than all tokens that the caller knows, and the same on all nodes. A
//!    node refuses a token that isn't greater than the node's last token. Two majorities always share a node, so each holder's token is
//!    greater than the previous holder's token, even if clocks are wrong.
//! 2. **Every node has the whole queue**, sorted by the time at which the calls began. A node never hands a lock off. When the lock is
//!    free, each node sends a message to the first ticket. The ticket tries to acquire the lock once a majority of the nodes has sent this
//!    message. If the messages are lost or the queues differ, a heartbeat wakes the ticket: see `heartbeat.rs`.
//! 3. **If only a minority grants the lock, the ticket releases the lock at once** on those nodes. If the release fails or the process
//!    dies, the lock soon expires there, because the first lease is at most the presence timeout. With a majority, a second request sets
//!    the full lease before the function starts.
//! 4. **A node that lost its data doesn't count toward a majority** until the longest possible lease has passed, because the node may have
//!    lost a lock. Together with the nodes that never had that lock, this node could form a second majority. The waiting period begins with
//!    the first request that finds the node without data.
//!
//! A call returns as soon as enough nodes have replied. Requests to the other nodes continue in the background.

mod acquire;
mod background;
mod cleaner;
mod heartbeat;
mod inspection;
mod notifications;
mod round;
mod tally;
mod watch;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;

use crate::backend::patience::MinWait;
use crate::backend::redis::Node;
use crate::backend::{
    AcquireReply, AcquireRequest, Backend, BackendError, BackendErrorKind, BoxFuture, Capabilities,
    HeartbeatReply, HeartbeatRequest, Holder, InterruptedList, Inventory, Listing, Notifier,
    Patience, ReleaseRequest, Released, RenewRequest, Renewed, Replies, ServerInfo, Snapshot,
    WithdrawRequest, Withdrawn,
};
use crate::clock::{self, Moment};
use crate::error::ConfigError;
use crate::health::{Finding, Health};
use crate::options::{Mode, Sharing};
use crate::token::{FencingToken, OwnerToken};
use background::Background;
use cleaner::{Cleaner, Leftover};
use notifications::Notifications;
use round::Round;
use tally::{Tally, Verdict, majority};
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
    watches: Vec<Arc<Watch>>,
    cleaners: Vec<Arc<Cleaner>>,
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
                watches: nodes.iter().map(|_| Arc::default()).collect(),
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

    /// Calls all nodes.
    fn all<T, F>(&self, call: impl Fn(Node) -> F) -> Round<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, BackendError>> + Send + 'static,
    {
        Round::new(self.nodes.iter().enumerate().map(|(index, node)| {
            let (reply, node) = (call(node.clone()), node.clone());
            let watch = self.watches.get(index).cloned().unwrap_or_default();
            let note_outcome = self.outcome_recorder(index);
            let watched: BoxFuture<_> = Box::pin(async move {
                let reply = reply.await;
                note_outcome(reply.is_err());
                if let Err(error) = &reply {
                    watch.failed(node.name(), error);
                }
                (index, reply)
            });
            watched
        }))
    }

    /// Returns a function that records whether a request to this node has failed, so that the
    /// timeouts follow the nodes that work.
    fn outcome_recorder(&self, node: usize) -> impl Fn(bool) + use<> {
        let notifications = Arc::clone(&self.notifications);
        let notifier = self.notifier.get().cloned();
        move |has_failed| {
            let changed = notifications.request_ended(node, has_failed);
            if let (Some(round_trip), Some(notifier)) = (changed, &notifier) {
                notifier.round_trip(round_trip);
            }
        }
    }

    /// Waits for the replies of all nodes. An error if less than a majority replies.
    async fn collect<T: Send + 'static>(
        &self,
        mut round: Round<T>,
        until: Moment,
    ) -> Result<Vec<T>, BackendError> {
        let mut tally = Tally::new(self.nodes.len());
        let mut replies = Vec::new();
        while let Some((node, reply)) = round.next(until).await {
            replies.extend(tally.count(node, reply));
        }
        if tally.is_quorate() {
            Ok(replies)
        } else {
            Err(self.no_quorum(&tally))
        }
    }

    /// Records that a node has executed a write.
    fn wrote(&self, node: usize) {
        if let (Some(node), Some(watch)) = (self.nodes.get(node), self.watches.get(node)) {
            watch.wrote(node.name());
        }
    }

    fn no_quorum(&self, tally: &Tally) -> BackendError {
        tally.no_quorum(|node| self.nodes.get(node).map_or("?", Node::name))
    }

    /// Releases this on these nodes, in the background.
    fn clean(&self, leftover: &Leftover, nodes: impl IntoIterator<Item = usize>) {
        for index in nodes {
            if let Some(cleaner) = self.cleaners.get(index) {
                cleaner.add(leftover.clone(), &self.background);
            }
        }
    }

    /// Releases the lock on all nodes. With `name`, also removes the ticket from their queues.
    async fn release(
        self: &Arc<Self>,
        record: &Arc<str>,
        ticket: OwnerToken,
        name: String,
        keep: Option<Duration>,
        timeout: Duration,
    ) -> Result<Released, BackendError> {
        let timeout = self.min_wait().raise(timeout);
        let until = clock::now() + timeout;
        let mut round = self.all(|node| {
            let (record, name) = (Arc::clone(record), name.clone());
            async move {
                let owner = (ticket, None);
                node.release(&record, owner, &name, keep, timeout).await
            }
        });
        let mut tally = Tally::new(self.nodes.len());
        let mut was_ours = false;
        while tally.verdict() == Verdict::Open
            && let Some((node, reply)) = round.next(until).await
        {
            was_ours |= tally.count(node, reply) == Some(true);
        }
        let mut missing: Vec<_> = tally.failures().collect();
        let leftover = Leftover {
            record: Arc::clone(record),
            ticket,
            token: None,
            name,
            valid: timeout,
            lease: LONGEST_LEASE,
        };
        let shared = Arc::clone(self);
        self.background.add(async move {
            while let Some((node, reply)) = round.rest().await {
                missing.extend(reply.is_err().then_some(node));
            }
            if keep.is_none() {
                shared.clean(&leftover, missing);
            }
        });
        if tally.verdict() != Verdict::Won {
            return Err(self.no_quorum(&tally));
        }
        Ok(match (was_ours, keep) {
            (true, Some(_)) => Released::Kept,
            (true, None) => Released::Free,
            (false, _) => Released::NotHeld,
        })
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
            let note_outcome = self.outcome_recorder(index);
            let report = move |request, reply: Result<T, BackendError>| {
                note_outcome(reply.is_err());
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

    async fn renew(self: &Arc<Self>, batch: Vec<RenewRequest>, replies: Replies<Renewed>) {
        let send = |node: Node, replies| node.backend.renew(batch.clone(), replies);
        let read = |request: usize, (node, reply), tally: &mut Tally, free: &mut Vec<usize>| {
            // too many nodes refused, so the others don't matter
            let is_lost =
                |tally: &Tally| tally.refusals() > self.nodes.len() - majority(self.nodes.len());
            let verdict = tally.verdict();
            if verdict == Verdict::Won || verdict == Verdict::Failed && is_lost(tally) {
                return None;
            }
            tally.forget_failure(node);
            match reply {
                Ok(Renewed::Renewed) => tally.yes(node),
                Ok(Renewed::Lost) => {
                    tally.no(Duration::ZERO);
                    free.push(node);
                }
                Err(error) => tally.failed(node, error),
            }
            match tally.verdict() {
                Verdict::Open => None,
                Verdict::Won => {
                    if let Some(renew) = batch.get(request) {
                        self.take_along(renew, std::mem::take(free));
                    }
                    Some(Ok(Renewed::Renewed))
                }
                Verdict::Failed if is_lost(tally) => Some(Ok(Renewed::Lost)),
                Verdict::Failed => Some(Err(self.no_quorum(tally))),
            }
        };
        self.batch(batch.len(), replies, send, read).await;
    }

    /// Also stores the lock on nodes that don't have it, for a ticket that has it on a majority. Then it survives more failures.
    fn take_along(self: &Arc<Self>, renew: &RenewRequest, nodes: Vec<usize>) {
        if nodes.is_empty() {
            return;
        }
        let request = AcquireRequest {
            record: Arc::clone(&renew.record),
            ticket: renew.ticket,
            mode: Mode::Reject,
            sharing: Sharing::Alone,
            once: false,
            waited_as: None,
            mark: None,
            max_waiters: None,
            // a short lease: if the lock is released meanwhile, these few nodes keep it for at most this time
            lease: renew.lease.min(renew.timeout * 4),
            presence_timeout: Duration::ZERO,
            valid: renew.timeout,
            channel: "".into(),
            holder: Holder::default(),
            patience: Patience::default(),
        };
        let (shared, token) = (Arc::clone(self), renew.token);
        self.background.add(async move {
            let nodes = nodes.iter().filter_map(|node| shared.nodes.get(*node));
            drop(join_all(nodes.map(|node| node.keep(&request, token, FORGETS))).await);
        });
    }

    /// The findings of all nodes, without duplicates, and of a lock on the quorum. An error if less than a majority could be checked.
    async fn health(self: &Arc<Self>) -> Result<Health, BackendError> {
        let mut round = self.all(|node| node.backend.health());
        let (mut tally, mut health) = (Tally::new(self.nodes.len()), Health::new());
        while let Some((node, reply)) = round.rest().await {
            let failed = reply.as_ref().err().map(|error| Finding::MasterFails {
                reason: error.to_string(),
            });
            let mut found = tally.count(node, reply).unwrap_or_default();
            for finding in &mut found.findings {
                if let Finding::LockFails { reason } = finding {
                    let reason = std::mem::take(reason);
                    *finding = Finding::MasterFails { reason };
                }
            }
            found.findings.extend(failed);
            health.add(found);
        }
        if !tally.is_quorate() {
            return Err(self.no_quorum(&tally));
        }
        health.findings.extend(self.try_lock().await?);
        Ok(health)
    }

    /// Tries a lock on the quorum. It can fail although each node works, because nodes that lost their data don't count.
    async fn try_lock(self: &Arc<Self>) -> Result<Option<Finding>, BackendError> {
        let shared = Arc::clone(self);
        Node::try_lock(&self.nodes, &QuorumBackend { shared }, self.min_wait()).await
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
        Box::pin(async move {
            let (record, ticket, name) = (&request.record, request.ticket, String::new());
            let released = shared.release(record, ticket, name, request.keep, request.timeout);
            released.await
        })
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            let sent = clock::millis_up(clock::now().since(Moment::ZERO));
            let (record, ticket, name) = (&request.record, request.ticket, request.ticket_name());
            let released = shared.release(record, ticket, name, None, request.timeout);
            Ok(Withdrawn::new(released.await?, sent))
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

/// A token of at least `least`, greater than all that this process has used.
#[allow(
    deprecated,
    clippy::allow_attributes,
    reason = "Rust 1.99 prefers `try_update`, which our oldest compiler lacks"
)]
fn next_token(greatest: &AtomicU64, least: u64) -> FencingToken {
    let next = |greatest: u64| Some(least.max(greatest + 1));
    let before = greatest.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next);
    FencingToken::new(least.max(before.unwrap_or_default() + 1))
}
