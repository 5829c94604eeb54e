//! Notices when the host name in the URL leads to another master, while the old one still answers.
//!
//! New instances then lock on the other server. So the name is looked up again and again, and an
//! answer that lacks the open connection's address is checked, as `comparison.rs` describes:
//!
//! 1. One Redis only moves to a promoted replica of its own server. Any other master may lack all
//!    locks, and may be a mistake that no other instance has seen yet. So the manager stays and
//!    warns, as it does for each master of a quorum.
//! 2. After a move, it connects to the address that it has checked, and not to the name.
//! 3. A cached answer can lead to the old master for a long time. The manager only accepts that
//!    server again if it was promoted, or if the new one is a replica or has been down for
//!    [`RETURN_AFTER`].
//! 4. Each connection has one lookup or check at a time, and nothing waits for it.
//!
//! Dropping [`follow_name`](Supervisor::follow_name) is safe at any point, because a move is
//! recorded in the same step that retires the connection.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{self, BoxFuture};

use super::Supervisor;
use super::comparison::{self, Identity, Relation};
use super::handshake::Connected;
use crate::backend::redis::connect::connection::Connection;
use crate::backend::redis::connect::endpoint::Endpoint;
use crate::backend::redis::connect::failure::Failure;
use crate::backend::redis::{keys, trial};
use crate::backoff::Backoff;
use crate::clock::{self, Moment};
use crate::health::Finding;
use crate::io_thread::lookup_host;
use crate::mutex::lock;
use crate::telemetry::{self, Event};

const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
/// The pauses before an address is checked again, because a replica there may be promoted later.
const CHECK_PAUSES: Backoff = Backoff::new(LOOKUP_INTERVAL, Duration::from_secs(60));
/// An address is forgotten when its check has been due for this long, because no answer had it.
const FORGET_AFTER: Duration = Duration::from_secs(600);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Invariant 3. The operator may have pointed the name back, because the new server has failed. This
/// outlasts a restart, and leaves time to renew a default lease.
const RETURN_AFTER: Duration = Duration::from_secs(10);

/// What a supervisor has found out about its host name.
#[derive(Default)]
pub(super) struct NameState {
    /// Set while the name leads to another master than the open connection's.
    split: Mutex<Option<Finding>>,
    moved: Mutex<Option<Move>>,
}

impl NameState {
    pub(super) fn finding(&self) -> Option<Finding> {
        lock(&self.split).clone()
    }
}

/// The manager has followed its name to a promoted replica.
#[derive(Clone, Default)]
struct Move {
    /// Where the current master is.
    addresses: Vec<SocketAddr>,
    /// No attempt has gone there yet (invariant 2).
    is_pending: bool,
    /// The masters that the manager has left (invariant 3), with their addresses.
    left: Vec<(Identity, Vec<SocketAddr>)>,
}

impl Move {
    /// Whether this connection has reached a master that the manager has left, even if that has
    /// restarted since.
    async fn is_undone_by(&self, connection: &Connection, peer: &[SocketAddr]) -> bool {
        let Some(found) = Identity::of(connection).await else {
            return false;
        };
        self.left.iter().any(|(old, addresses)| {
            let has_address = peer.iter().any(|address| addresses.contains(address));
            (has_address || found.is_same_process(old)) && !found.was_promoted_since(old)
        })
    }
}

/// The latest check of an address that isn't the open connection's.
struct Check {
    relation: Relation,
    due: Moment,
    pauses: Backoff,
}

impl Supervisor {
    /// Watches the name for as long as `connection` is open, and retires it to move.
    pub(super) async fn follow_name(&self, connection: &Connection, peer: &[SocketAddr]) {
        let endpoint = self.endpoint().filter(|_| self.is_in_url());
        let Some(endpoint) = endpoint.filter(|_| !clock::is_virtual()) else {
            return;
        };
        let Some((host, port)) = endpoint.host_name() else {
            return;
        };
        *lock(&self.name_state.split) = None;
        if let Some(moved) = &mut *lock(&self.name_state.moved) {
            moved.addresses = peer.to_vec();
        }
        let mut checks = HashMap::new();
        let mut next_warning = Moment::ZERO;
        loop {
            clock::sleep(LOOKUP_INTERVAL).await;
            let Ok(answer) = lookup_host(host, port).await else {
                continue;
            };
            let mut answer: Vec<_> = answer.collect();
            if peer.iter().all(|address| answer.contains(address)) {
                answer.clear();
            }
            let own = self
                .check_addresses(endpoint, connection, &answer, &mut checks)
                .await;
            let find = |wanted: &[Relation]| {
                answer.iter().copied().find(|address| {
                    let check = checks.get(address);
                    check.is_some_and(|check| wanted.contains(&check.relation))
                })
            };
            if let (Some(own), Some(promoted)) = (own, find(&[Relation::Promoted]))
                && !self.is_node
            {
                return self.move_to(promoted, (own, peer.to_vec()), connection);
            }
            let other = find(&[Relation::Promoted, Relation::OtherMaster]);
            let split = other.map(|other| self.describe_split(other, peer));
            lock(&self.name_state.split).clone_from(&split);
            if let Some(split) = split.filter(|_| clock::now() >= next_warning) {
                next_warning = clock::now() + WARNING_INTERVAL;
                self.warn_of_name(&split);
            }
        }
    }

    /// Checks those of the addresses that are due. Returns the open connection's server if it was
    /// compared with any.
    async fn check_addresses(
        &self,
        endpoint: &Endpoint,
        connection: &Connection,
        addresses: &[SocketAddr],
        checks: &mut HashMap<SocketAddr, Check>,
    ) -> Option<Identity> {
        let now = clock::now();
        checks.retain(|_, check| now.since(check.due) < FORGET_AFTER);
        let mut due = addresses.to_vec();
        due.retain(|address| checks.get(address).is_none_or(|check| check.due <= now));
        if due.is_empty() {
            return None;
        }
        let own = Identity::of(connection).await;
        let compare = async |address: &SocketAddr| {
            let other = endpoint.pinned_to(&[*address]);
            // Lists would show a record as a lock, but they skip counters.
            let [.., key, _] = keys::of(&self.unused_record(&trial::name())?);
            comparison::compare(connection, own.as_ref()?, &other, &key).await
        };
        let relations = future::join_all(due.iter().map(compare)).await;
        for (address, relation) in due.into_iter().zip(relations) {
            let check = checks.entry(address).or_insert(Check {
                relation: Relation::Harmless,
                due: now,
                pauses: CHECK_PAUSES,
            });
            check.relation = relation.unwrap_or(Relation::Harmless);
            check.due = now + check.pauses.advance();
        }
        own
    }

    fn move_to(
        &self,
        address: SocketAddr,
        old: (Identity, Vec<SocketAddr>),
        connection: &Connection,
    ) {
        // After `FAILOVER`, nothing is lost, and the old server refuses locks by itself.
        let has_handed_over = !old.0.is_master;
        {
            let mut moved = lock(&self.name_state.moved);
            let moved = moved.get_or_insert_default();
            moved.addresses = vec![address];
            moved.is_pending = true;
            moved.left.extend((!has_handed_over).then_some(old));
        }
        connection.retire();
        if has_handed_over {
            return;
        }
        self.warn_of_name(&Finding::other(format!(
            "the host name now leads to {address}, a promoted replica of the server that this \
             instance has used, so it moves there; locks and results that the new server lacks \
             are lost, so calls may have overlapped or may run again"
        )));
    }

    fn describe_split(&self, other: SocketAddr, peer: &[SocketAddr]) -> Finding {
        let peer: Vec<_> = peer.iter().map(SocketAddr::to_string).collect();
        // A quorum may need both servers, if an address has gone from one master to another.
        let advice = if self.is_node {
            "correct the name if it is wrong, and restart the instances that use the wrong server"
        } else {
            "correct the name if it is wrong, and stop the server that shouldn't have the locks"
        };
        Finding::other(format!(
            "{} now leads to another master, {other}, while this instance stays on {}; new \
             instances lock elsewhere, so calls can overlap and run twice; {advice}",
            self.name(),
            peer.join(" or ")
        ))
    }

    fn warn_of_name(&self, finding: &Finding) {
        let address = self.name();
        telemetry::emit(&Event::Found { address, finding });
    }

    /// Connects with `connect` to the server of `endpoint`, unless the manager has moved away from
    /// that one (invariants 2 and 3).
    pub(super) async fn connect_by_name<'a>(
        &self,
        endpoint: &Endpoint,
        connect: impl Fn(Endpoint) -> BoxFuture<'a, Result<Connected, Failure>>,
    ) -> Result<Connected, Failure> {
        let Some(moved) = self.take_move() else {
            return connect(endpoint.clone()).await;
        };
        let checked = endpoint.pinned_to(&moved.addresses);
        if moved.is_pending {
            return connect(checked).await;
        }
        let by_name = connect(endpoint.clone()).await?;
        if !moved.is_undone_by(&by_name.connection, &by_name.peer).await {
            return Ok(by_name);
        }
        match connect(checked).await {
            // The operator has undone the move.
            Err(Failure::Replica(_)) => {
                *lock(&self.name_state.moved) = None;
                Ok(by_name)
            }
            outcome => outcome,
        }
    }

    /// The move that the next attempt must respect. It is only pending for one attempt.
    fn take_move(&self) -> Option<Move> {
        let down_since = Moment::from_nanos(self.down_since.load(Ordering::Relaxed));
        let mut moved = lock(&self.name_state.moved);
        if down_since > Moment::ZERO && clock::now().since(down_since) >= RETURN_AFTER {
            *moved = None;
        }
        let moved = moved.as_mut()?;
        let taken = moved.clone();
        moved.is_pending = false;
        Some(taken)
    }
}
