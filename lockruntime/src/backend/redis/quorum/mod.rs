//! Locks on a quorum of independent masters (Redlock), which are called nodes here. Each node stores
//! locks in the same format as a single Redis. A node that grants a lock gives a *vote*, and a
//! ticket holds the lock while it has a majority of them.
//!
//! # How it differs from a single Redis
//!
//! 1. **The caller chooses the fencing token**, which is the same on all nodes (`clocks.rs`).
//! 2. **Every node has the whole queue**, sorted by the time at which the calls began. A node never
//!    hands a lock off, but sends a message to its first ticket, which tries to acquire the lock
//!    once a majority has sent one (`notifications.rs`). If the messages are lost or the queues
//!    differ, a heartbeat wakes the ticket (`heartbeat.rs`).
//! 3. **A ticket that only gets a minority returns its votes at once** (`attempt.rs`). While all
//!    nodes work, votes carry the whole lease, so a free lock takes one round trip. While a node
//!    fails or doesn't count, and after a split, each vote matters to the other callers. Votes are
//!    then *short*: they only last for the presence timeout, in case their caller dies or is cut off.
//! 4. **A renewal goes to all nodes.** When it has won, the holder copies its lock to the nodes that
//!    lack it, so that the lock survives the loss of any minority (`copies.rs`).
//!
//! A call returns as soon as enough nodes have replied, and `round.rs` says how long it waits for
//! them. `acquire.rs` makes the attempts, `retry.rs` decides whether another one follows, and
//! `node_states.rs` knows which nodes work.
//!
//! # Safety rules
//!
//! Any two majorities share a node. With these rules, that node keeps two tickets from holding a
//! lock together, and makes each holder's token greater than the last one's. The model in
//! `tests/deep/models/quorum.rs` fails without any one of them.
//!
//! | | rule | where |
//! |---|---|---|
//! | S1 | A node refuses a vote whose token isn't greater than its counter for the key | `acquire.lua` |
//! | S2 | A vote only counts in its own attempt, and an attempt that has returned its votes never wins | `attempt.rs` |
//! | S3 | Until its call has left, a cleanup names one attempt's token. Cleanups are repeated and can be late, so one that only named the ticket could delete the winning vote of a later attempt | `attempt.rs` |
//! | S4 | Short votes need a second round, which sets the whole lease on a majority before the function starts | `acquire.rs` |
//! | S5 | A lease counts from when its request was sent, and a renewal needs a majority | `acquisition/lease.rs`, `renew.rs` |
//! | S6 | A node that has restarted or lost its data neither votes nor takes a copy until the longest lease has passed, counted from the first request that finds it so. Otherwise it could form a second majority with the nodes that never had the lock | `prelude.lua` |
//! | S7 | Tokens follow the nodes' clocks, which stand in for a counter that is lost or has expired | `clocks.rs` |
//! | S8 | A copy only goes to a node on which the lock is free, and no request ever lowers a counter | `keep.lua`, `acquire.lua` |

mod acquire;
mod attempt;
mod background;
mod cleaner;
mod clocks;
mod copies;
mod health;
mod heartbeat;
mod inspection;
mod late_votes;
mod new_quorum;
mod node_states;
mod notifications;
mod release;
mod renew;
mod retriers;
mod retry;
mod round;
mod tally;
mod votes;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::{join, join_all};

use crate::backend::patience::MinWait;
use crate::backend::redis::{Node, Removal, RemoveLock, RemovePlace};
use crate::backend::{
    AcquireReply, AcquireRequest, Backend, BackendError, BackendErrorKind, BoxFuture, Capabilities,
    Entry, HeartbeatReply, HeartbeatRequest, InterruptedList, Inventory, Listing, Notifier,
    ReleaseRequest, Released, RenewRequest, Renewed, Replaced, Replacement, Replies, ServerInfo,
    Snapshot, WithdrawRequest, Withdrawn, refuse_results,
};
use crate::error::ConfigError;
use crate::health::Health;
use crate::os::clock::{self, Moment};
use crate::telemetry;
use background::Background;
use cleaner::{Cleaner, Leftover};
use copies::CopyTurns;
use late_votes::LateVotes;
use node_states::NodeStates;
use notifications::Notifications;
use release::Release;
use retriers::Retriers;
use tally::{Tally, majority};

/// The longest lease on a quorum.
pub(crate) const LONGEST_LEASE: Duration = super::LONGEST_QUORUM_LEASE;
/// For how long a node that lost its data doesn't count. After that, all locks that it may have forgotten have ended. This is two seconds
/// longer than the longest lease, because after a restart the time begins up to two seconds early: see `quarantine_left` in
/// `scripts/quorum/prelude.lua`, and servers report whole seconds.
const FORGETS: Duration = Duration::from_secs(62);

/// How long an operator's request may take.
const SNAPSHOT: Duration = Duration::from_secs(1);

/// A backend that locks on a majority of independent masters (Redlock).
///
/// Locks stay exclusive as long as only a minority of the masters fails. If a master restarts or
/// loses its data, it doesn't count toward a majority for 62 s. To notice that, the manager needs
/// the permission `+info`. Callers get the lock in roughly FIFO order.
pub(crate) struct QuorumBackend {
    shared: Arc<Quorum>,
}

struct Quorum {
    nodes: Vec<Node>,
    states: Arc<NodeStates>,
    cleaners: Vec<Arc<Cleaner>>,
    late_votes: LateVotes,
    retriers: Retriers,
    copy_turns: CopyTurns,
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
        let states = Arc::new(NodeStates::new(nodes.len()));
        let notifications =
            Notifications::new(nodes.len(), Arc::clone(&states), background.clone());
        Ok(Self {
            shared: Arc::new(Quorum {
                cleaners: cleaners.collect(),
                states,
                late_votes: LateVotes::default(),
                retriers: Retriers::default(),
                copy_turns: CopyTurns::new(nodes.len()),
                notifications: Arc::new(notifications),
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

    fn name_of(&self, node: usize) -> &str {
        self.nodes.get(node).map_or("?", Node::name)
    }

    fn no_quorum(&self, tally: &Tally) -> BackendError {
        let lookup = self.nodes.iter().find_map(Node::awaits_lookup);
        tally.no_quorum(|node| self.name_of(node), lookup.as_ref())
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
                quorum.record_request(index, reply.as_ref().err());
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
            ..Capabilities::new()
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
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            telemetry::expect_masters(majority(nodes.len()));
            join(join_all(nodes), shared.report_duplicates()).await;
        })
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
            removal: Removal {
                record: request.record,
                ticket: request.ticket,
                lock: RemoveLock::Always,
                place: RemovePlace::No,
            },
            keep: request.keep,
            timeout: request.timeout,
            reply_by: request.patience.reply_by,
        };
        Box::pin(async move { shared.release(release).await })
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        let shared = Arc::clone(&self.shared);
        let release = Release {
            removal: Removal {
                place: RemovePlace::Named(request.ticket_name()),
                record: request.record,
                ticket: request.ticket,
                lock: RemoveLock::Always,
            },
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

    fn read_result(&self, _: &str) -> BoxFuture<Result<Option<Entry>, BackendError>> {
        refuse_results()
    }

    fn replace_result(&self, _: &str, _: Replacement) -> BoxFuture<Result<Replaced, BackendError>> {
        refuse_results()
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
