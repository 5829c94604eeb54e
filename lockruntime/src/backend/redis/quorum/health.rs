//! The checks of `health` and `lockctl doctor`: each node alone, and then the quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;

use super::inspection::LIST;
use super::round::Round;
use super::tally::{Tally, majority};
use super::votes::not_counted;
use super::{FORGETS, Quorum, QuorumBackend, SNAPSHOT};
use crate::backend::redis::Node;
use crate::backend::redis::operating::trial;
use crate::backend::{Backend, BackendError, CheckState, Listing, ServerInfo};
use crate::health::{Finding, Health};
use crate::os::clock;
use crate::os::mutex::lock;
use crate::telemetry::{self, Event};

impl Quorum {
    /// The findings of all nodes, without duplicates, and of a lock on the quorum. An error if less than a majority could be checked.
    pub(super) async fn health(self: &Arc<Self>) -> Result<Health, BackendError> {
        let mut round = Round::new(self, |_, node| node.backend.health());
        let mut tally = Tally::new(self.nodes.len());
        let mut results = Vec::new();
        let mut working = Vec::new();
        while let Some((node, reply)) = round.rest().await {
            let failed = reply.as_ref().err().map(|error| Finding::MasterFails {
                reason: error.to_string(),
            });
            let mut found = tally.count(node, reply).unwrap_or_default();
            if failed.is_none() && !found.findings.iter().any(Finding::is_fatal) {
                working.push(node);
            }
            found.findings.extend(failed);
            results.push((node, found));
        }
        if !tally.is_quorate() {
            return Err(self.no_quorum(&tally));
        }
        let has_majority = working.len() >= majority(self.nodes.len());
        let mut health = Health::new();
        for (node, mut found) in results {
            for finding in &mut found.findings {
                // The quorum's own test lock decides whether locks fail.
                if let Finding::LockFails { reason } = finding {
                    let reason = std::mem::take(reason);
                    *finding = Finding::MasterFails { reason };
                } else if has_majority && finding.is_fatal() {
                    let reason = format!("{}: {finding}", self.name_of(node));
                    *finding = Finding::MasterFails { reason };
                }
            }
            health.add(found);
        }
        for (_, problem) in self.find_duplicates() {
            health.findings.push(Finding::other(problem));
        }
        let mut named = Vec::new();
        if let Err(error) = self.try_lock().await {
            named.extend_from_slice(error.failed_nodes());
            health.findings.push(trial::finding(error)?);
        }
        for (node, error) in self.find_left_out(&working).await {
            if !named.contains(&node) {
                let reason = format!("{}: {error}", self.name_of(node));
                health.findings.push(Finding::MasterFails { reason });
            }
        }
        Ok(health)
    }

    /// The checks of each node, including those that don't reply.
    pub(super) async fn server_info(self: &Arc<Self>, listing: &Listing) -> Vec<ServerInfo> {
        let until = clock::now() + LIST + self.min_wait().0;
        let mut round = Round::new(self, |_, node| node.backend.server_info(listing.clone()));
        let mut replies = BTreeMap::new();
        while let Some((node, reply)) = round.next(until).await {
            replies.insert(node, reply);
        }
        let info = |(index, node): (usize, &Node)| match replies.remove(&index) {
            // there is exactly one server
            Some(Ok(servers)) => servers,
            Some(Err(error)) => vec![ServerInfo::silent(node.name(), error.to_string())],
            None => vec![ServerInfo::silent(
                node.name(),
                "timed out waiting for a reply",
            )],
        };
        let mut servers: Vec<_> = self.nodes.iter().enumerate().flat_map(info).collect();
        let failure = self
            .try_lock()
            .await
            .err()
            .map(|error| match trial::finding(error) {
                Ok(finding) => finding.to_string(),
                Err(error) => error.to_string(),
            });
        let can_lock = |server: &ServerInfo| {
            let mut checks = server.checks.iter();
            checks.any(|check| check.topic == "lock" && check.state == CheckState::Good)
        };
        let working: Vec<_> = (servers.iter().enumerate())
            .filter_map(|(index, server)| can_lock(server).then_some(index))
            .collect();
        let left_out = self.find_left_out(&working).await.into_iter();
        let left_out = left_out.map(|(node, error)| (node, error.to_string()));
        for (node, problem) in left_out.chain(self.find_duplicates()) {
            let address = self.name_of(node);
            if let Some(server) = servers.iter_mut().find(|it| it.address == address) {
                server.add("quorum", CheckState::Warning, problem);
            }
        }
        if let (Some(failure), Some(last)) = (failure, servers.last_mut()) {
            last.add("quorum", CheckState::Bad, failure);
        }
        servers
    }

    /// Runs forever, and logs one line for each pair of addresses that lead to the same server.
    /// Such a pair can keep calls from getting a majority, and they wait instead of failing, so no
    /// error would tell the operator.
    pub(super) async fn report_duplicates(&self) {
        let reported = Mutex::new(BTreeSet::new());
        let report = || {
            for (node, problem) in self.find_duplicates() {
                if lock(&reported).insert(problem.clone()) {
                    let address = self.name_of(node);
                    let finding = &Finding::other(problem);
                    telemetry::emit(&Event::Found { address, finding });
                }
            }
        };
        let watching = self.nodes.iter().map(|node| node.watch_connections(report));
        join_all(watching).await;
    }

    /// Finds the nodes that are another address of an earlier node's server, and describes each.
    fn find_duplicates(&self) -> Vec<(usize, String)> {
        let mut names = BTreeMap::new();
        let mut duplicates = Vec::new();
        for (index, node) in self.nodes.iter().enumerate() {
            let Some(run_id) = node.run_id() else {
                continue;
            };
            let name = node.name();
            let first = *names.entry(run_id).or_insert(name);
            if first != name {
                let problem = format!(
                    "{first} and {name} are the same server, which has only one vote, so the \
                     quorum survives fewer failures, or grants no lock at all; replace one of them \
                     with another master, or correct a proxy that routes both to one server"
                );
                duplicates.push((index, problem));
            }
        }
        duplicates
    }

    /// Tries a lock on the quorum. It can fail although each node works, because nodes that lost their data don't count.
    async fn try_lock(self: &Arc<Self>) -> Result<(), BackendError> {
        let shared = Arc::clone(self);
        Node::try_lock(&self.nodes, &QuorumBackend { shared }, self.min_wait()).await
    }

    /// Finds those of these nodes that don't count, each with the reason. A test lock can't tell,
    /// because it only waits for a majority. But it must come first, to establish a new quorum.
    async fn find_left_out(&self, nodes: &[usize]) -> Vec<(usize, BackendError)> {
        // The check starts a node's time without data, so it would spoil a new quorum.
        if nodes.len() < majority(self.nodes.len()) {
            return Vec::new();
        }
        let timeout = self.min_wait().raise(SNAPSHOT);
        let checks = nodes.iter().map(async |&index| {
            let asked = clock::now();
            match self.nodes.get(index)?.counts_in(FORGETS, timeout).await {
                Ok(left) if left.is_zero() => {
                    self.record_counting(index);
                    None
                }
                Ok(left) => {
                    self.record_quarantine(index, left, asked);
                    Some((index, not_counted(left)))
                }
                Err(error) => Some((index, error)),
            }
        });
        join_all(checks).await.into_iter().flatten().collect()
    }
}
