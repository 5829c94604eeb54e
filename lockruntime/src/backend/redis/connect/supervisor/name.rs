//! Notices when the host name in the URL leads to another master, while the old one still answers.
//!
//! New instances then lock on the other server. So the name is looked up again and again, and an
//! answer that lacks the open connection's address is checked, as `verdict.rs` describes:
//!
//! 1. A manager never leaves a working master because of its name. It can't know whether the other
//!    instances get the same answer, so a move could split instances that still agree. It stays,
//!    and warns.
//! 2. It only reconnects if its own server has become a replica, as its next write would make it do.
//! 3. Each connection has one lookup or check at a time, and nothing waits for it.
//!
//! Dropping [`watch_name`](Supervisor::watch_name) is safe at any point, because its only state is
//! the finding, which the next connection resets.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future;

use super::Supervisor;
use super::comparison;
use super::verdict::{LastVerdict, Verdict};
use crate::backend::redis::connect::connection::Connection;
use crate::backend::redis::connect::endpoint::Endpoint;
use crate::backend::redis::keys;
use crate::backend::redis::operating::trial;
use crate::health::Finding;
use crate::os::backoff::Backoff;
use crate::os::clock::{self, Moment};
use crate::os::io_thread::lookup_host;
use crate::os::mutex::lock;
use crate::telemetry::{self, Event};

const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
/// The pauses before an address is checked again, because a replica there may be promoted later.
const CHECK_PAUSES: Backoff = Backoff::new(LOOKUP_INTERVAL, Duration::from_secs(60));
/// An address is forgotten when its check has been due for this long, because no answer had it.
const FORGET_AFTER: Duration = Duration::from_secs(600);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// What a supervisor has found out about its host name.
#[derive(Default)]
pub(super) struct NameState {
    /// Set while the name leads to another master than the open connection's.
    split: Mutex<Option<Finding>>,
}

impl NameState {
    pub(super) fn finding(&self) -> Option<Finding> {
        lock(&self.split).clone()
    }
}

/// The latest check of an address that isn't the open connection's.
struct Check {
    last: LastVerdict,
    due: Moment,
    pauses: Backoff,
}

impl Supervisor {
    /// Watches the name for as long as `connection` is open.
    pub(super) async fn watch_name(&self, connection: &Connection, peer: &[SocketAddr]) {
        let endpoint = self.endpoint().filter(|_| self.is_in_url());
        let Some(endpoint) = endpoint.filter(|_| !clock::is_virtual()) else {
            return;
        };
        let Some((host, port)) = endpoint.host_name() else {
            return;
        };
        *lock(&self.name_state.split) = None;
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
            self.check_addresses(endpoint, connection, &answer, &mut checks)
                .await;
            let find = |wanted: Verdict| {
                answer.iter().copied().find(|address| {
                    let check = checks.get(address);
                    check.is_some_and(|check| check.last.verdict == wanted)
                })
            };
            // Invariant 2. Without calls, a readiness probe would otherwise fail for good.
            if find(Verdict::Successor).is_some() {
                return connection.retire();
            }
            let split = find(Verdict::OtherMaster).map(|other| self.describe_split(other, peer));
            lock(&self.name_state.split).clone_from(&split);
            if let Some(finding) = &split
                && clock::now() >= next_warning
            {
                next_warning = clock::now() + WARNING_INTERVAL;
                let address = self.name();
                telemetry::emit(&Event::Found { address, finding });
            }
        }
    }

    /// Checks those of the addresses that are due.
    async fn check_addresses(
        &self,
        endpoint: &Endpoint,
        connection: &Connection,
        addresses: &[SocketAddr],
        checks: &mut HashMap<SocketAddr, Check>,
    ) {
        let now = clock::now();
        checks.retain(|_, check| now.since(check.due) < FORGET_AFTER);
        let mut due = addresses.to_vec();
        due.retain(|address| checks.get(address).is_none_or(|check| check.due <= now));
        if due.is_empty() {
            return;
        }
        let own = comparison::identify(connection).await;
        let compare = async |address: &SocketAddr| {
            let other = endpoint.pinned_to(&[*address]);
            // Lists would show a record as a lock, but they skip counters.
            let [.., key, _] = keys::of(&self.unused_record(&trial::name())?);
            let outcome = match &own {
                Ok(own) => comparison::compare(connection, own, &other, &key).await,
                Err(cause) => Err(cause.clone()),
            };
            #[cfg(feature = "tracing")]
            if let Err(cause) = &outcome {
                telemetry::log_line!(
                    debug,
                    address = self.name(),
                    other = %address,
                    cause,
                    "couldn't compare the servers of a host name"
                );
            }
            outcome.ok()
        };
        let comparisons = future::join_all(due.iter().map(compare)).await;
        for (address, comparison) in due.into_iter().zip(comparisons) {
            let check = checks.entry(address).or_insert(Check {
                last: LastVerdict::default(),
                due: now,
                pauses: CHECK_PAUSES,
            });
            check.last = check.last.after(comparison);
            check.due = now + check.pauses.advance();
        }
    }

    fn describe_split(&self, other: SocketAddr, peer: &[SocketAddr]) -> Finding {
        let peer: Vec<_> = peer.iter().map(SocketAddr::to_string).collect();
        Finding::other(format!(
            "{} now leads to another master, {other}, while this instance stays on {}; new \
             instances lock elsewhere, so calls can overlap and run twice; before you change or \
             stop anything, follow \"The name leads to another master\" in \
             `guide::recovery`",
            self.name(),
            peer.join(" or ")
        ))
    }
}
