//! Tells the sentinels or cluster nodes that a manager knows from strangers at their addresses.
//!
//! An address that was only learned from other servers can go to another installation, as those of
//! pods do. Its id normally can't, so the manager remembers the ids that its own servers have named.

#[cfg(feature = "cluster")]
use std::collections::BTreeSet;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[cfg(feature = "cluster")]
use redis::Value;

#[cfg(feature = "cluster")]
use crate::backend::redis::reply;
use crate::health::Finding;
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;
use crate::telemetry::{self, Event};

/// An id is forgotten when the group has replied for this long without naming it.
const ID_LIFE: Duration = Duration::from_secs(600);
/// A server that restarts with a new id is a stranger until the others name it, so the warning
/// waits for this long.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// The ids of all nodes in a reply to `CLUSTER SLOTS`.
#[cfg(feature = "cluster")]
pub(super) fn node_ids(reply: &Value) -> Vec<String> {
    let ranges = reply::sequence(reply).unwrap_or_default().iter();
    let nodes = ranges.filter_map(reply::sequence).flatten();
    let ids = nodes.filter_map(|node| reply::text(reply::sequence(node)?.get(2)?));
    // A node is listed for each of its ranges.
    let ids: BTreeSet<_> = ids.filter(|id| !id.is_empty()).collect();
    ids.into_iter().map(str::to_owned).collect()
}

/// The ids of one group of sentinels, or of one cluster. See the [module](self).
pub(super) struct GroupIds {
    /// What a stranger is, for the warning.
    stranger_kind: &'static str,
    /// When each id was last named.
    named: Mutex<HashMap<String, Moment>>,
    strangers: Mutex<HashMap<Arc<str>, Stranger>>,
}

struct Stranger {
    ids: Vec<String>,
    since: Moment,
    is_reported: bool,
}

impl GroupIds {
    pub(super) fn new(stranger_kind: &'static str) -> Self {
        Self {
            stranger_kind,
            named: Mutex::default(),
            strangers: Mutex::default(),
        }
    }

    /// Whether the server at `address`, which has shown these ids, belongs to the group. If the
    /// group hides its ids, there is nothing to compare, and it does.
    pub(super) fn admits(&self, address: &Arc<str>, ids: &[String]) -> bool {
        let can_compare = !lock(&self.named).is_empty();
        if !can_compare || self.knows_any(ids) {
            self.admit(address);
            return true;
        }
        let mut strangers = lock(&self.strangers);
        let stranger = strangers.entry(Arc::clone(address)).or_insert(Stranger {
            ids: Vec::new(),
            since: clock::now(),
            is_reported: false,
        });
        stranger.ids = ids.to_vec();
        false
    }

    /// The server at `address` belongs to the group, whatever its id.
    pub(super) fn admit(&self, address: &str) {
        lock(&self.strangers).remove(address);
    }

    #[cfg(feature = "sentinel")]
    pub(super) fn is_stranger(&self, address: &str) -> bool {
        lock(&self.strangers).contains_key(address)
    }

    fn knows_any(&self, ids: &[String]) -> bool {
        let named = lock(&self.named);
        ids.iter().any(|id| named.contains_key(id))
    }

    /// Takes the ids that the group's own servers have just named.
    pub(super) fn learn(&self, ids: impl IntoIterator<Item = String>) {
        let now = clock::now();
        let mut named = lock(&self.named);
        let mut ids = ids.into_iter().peekable();
        // An outage must not make the manager forget its group.
        if ids.peek().is_some() {
            named.extend(ids.map(|id| (id, now)));
            named.retain(|_, last| now.since(*last) < ID_LIFE);
        }
    }

    /// Warns once of each stranger that the group still hasn't named. Events have `name` as their
    /// address.
    pub(super) fn report_strangers(&self, name: &str) {
        let mut due = Vec::new();
        lock(&self.strangers).retain(|address, stranger| {
            if self.knows_any(&stranger.ids) {
                return false;
            }
            if !stranger.is_reported && clock::now().since(stranger.since) >= WARN_AFTER {
                stranger.is_reported = true;
                due.push(Arc::clone(address));
            }
            true
        });
        for address in due {
            let problem = format!(
                "{address} was one of this backend's addresses, but {} has answered there, so \
                 this instance ignores it; if it is yours, name it in the URL, and otherwise \
                 give each installation its own password",
                self.stranger_kind
            );
            telemetry::emit(&Event::Found {
                address: name,
                finding: &Finding::other(problem),
            });
        }
    }
}
