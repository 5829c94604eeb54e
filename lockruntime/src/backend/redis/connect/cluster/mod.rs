//! The masters of a cluster.
//!
//! The client library's own cluster client doesn't refresh its map after timeouts, and keeps sending to a frozen master. So this
//! module has one supervisor per master, and reads the map from all servers at once:
//!
//! ```text
//! TopologyProbe ──► map of slots ──► master of a key ──► its Supervisor
//!       ▲                                                    │
//!       └── refresh: MOVED, a timeout, a lost connection ────┘
//! ```
//!
//! A supervisor starts with the first call to its server. It ends when the server has no slots any more, which also retires its
//! connection: a former master can't grant a lock that the new one grants too.
//!
//! Dropping `run` at any point is safe. Calls then time out by themselves.

mod probe_key;
mod slots;
mod topology_probe;

use std::collections::HashMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{self, BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::{Notify, mpsc, watch};

use super::connection::Addressed;
use super::connection::Connection;
use super::endpoint::Endpoint;
use super::failure::Failure;
use super::supervisor::{Source, Supervisor};
use super::watchers::Watchers;
use crate::backend::patience::MinWait;
use crate::backend::{BackendError, BackendErrorKind, Notification, Notifier};
use crate::health::{Finding, Health};
use crate::os::backoff::Backoff;
use crate::os::clock;
use crate::os::mutex::lock;
use slots::Slots;
pub(crate) use slots::slot_of;
use topology_probe::TopologyProbe;

/// How often to read the map: while something is wrong, and otherwise.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LAST_PAUSE: Duration = Duration::from_millis(250);
const QUIET_PAUSE: Duration = Duration::from_secs(10);
/// How often `lockctl` checks whether the first query for the map has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A cluster. See the [module](self).
pub(crate) struct Cluster {
    name: String,
    /// An endpoint with the user and settings of all servers.
    server: Endpoint,
    slots: Arc<watch::Sender<Slots>>,
    watchers: Watchers,
    /// Why the latest attempt to read the map failed.
    failure: Mutex<Option<Failure>>,
    members: Mutex<HashMap<Arc<str>, Member>>,
    new: mpsc::UnboundedSender<Member>,
    /// `run` takes this once.
    made: Mutex<Option<mpsc::UnboundedReceiver<Member>>>,
    /// Requests a new map.
    refresh: Arc<Notify>,
    probe: TopologyProbe,
}

/// One server of the cluster.
#[derive(Clone)]
struct Member {
    supervisor: Arc<Supervisor>,
    end: Arc<Notify>,
    /// Whether a call used it since the last check.
    used: Arc<AtomicBool>,
}

impl Cluster {
    /// `seeds` are host and port of some of the servers. `server` has the user and settings of all, at any address.
    pub(crate) fn new(seeds: Vec<Arc<str>>, server: Endpoint) -> Self {
        let (new, made) = mpsc::unbounded_channel();
        Self {
            name: seeds.join(","),
            slots: Arc::new(watch::Sender::default()),
            watchers: Watchers::default(),
            failure: Mutex::new(None),
            members: Mutex::default(),
            new,
            made: Mutex::new(Some(made)),
            refresh: Arc::new(Notify::new()),
            probe: TopologyProbe::new(seeds),
            server,
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn min_wait(&self) -> MinWait {
        self.server.min_wait
    }

    /// The slot's range of 1,024. Where another master begins within a range, its slots go with the
    /// next one, because requests to a silent master would keep that range's window full.
    pub(super) fn part(&self, slot: u16) -> usize {
        let slots = self.slots.borrow();
        let begins_here = slots.master_of(slot) != slots.master_of(slot - slot % 1_024);
        (usize::from(slot / 1_024) + usize::from(begins_here)).min(15)
    }

    pub(super) fn is_master(&self, address: &str) -> bool {
        self.slots.borrow().masters().contains(address)
    }

    /// The connection to the master of a slot.
    pub(super) async fn connection(
        &self,
        slot: u16,
        limit: Duration,
    ) -> Result<Arc<Connection>, BackendError> {
        let until = clock::now() + limit;
        let master_of = |slots: &Slots| slots.master_of(slot).cloned();
        let known = master_of(&self.slots.borrow());
        let master = match known {
            Some(master) => master,
            None => {
                self.await_first_query().await;
                let found = async {
                    let mut found = pin!(self.watchers.find(&self.slots, master_of));
                    loop {
                        self.refresh();
                        if let Some(master) = clock::within(LAST_PAUSE, &mut found).await {
                            return master;
                        }
                    }
                };
                let found = clock::within(until.since(clock::now()), found).await;
                found.ok_or_else(|| self.no_master(slot))?
            }
        };
        self.connection_to(&master, until.since(clock::now())).await
    }

    /// Gives the first query for the map the time of [`MinWait`] to succeed or fail.
    async fn await_first_query(&self) {
        let until = clock::now() + self.min_wait().0;
        while clock::now() < until
            && lock(&self.failure).is_none()
            && self.slots.borrow().masters().is_empty()
        {
            clock::sleep(POLL_INTERVAL).await;
        }
    }

    /// The connection to one server.
    pub(super) async fn connection_to(
        &self,
        address: &str,
        limit: Duration,
    ) -> Result<Arc<Connection>, BackendError> {
        let connecting = match self.supervisor(address) {
            Ok(supervisor) => supervisor.try_connection(limit).await,
            Err(failure) => Err(failure),
        };
        connecting.map_err(|failure| {
            self.refresh();
            failure.into_error(address)
        })
    }

    pub(super) fn supervisor(&self, address: &str) -> Result<Arc<Supervisor>, Failure> {
        let mut members = lock(&self.members);
        if let Some(member) = members.get(address) {
            member.used.store(true, Ordering::Relaxed);
            return Ok(Arc::clone(&member.supervisor));
        }
        let endpoint = endpoint_at(address, &self.server)?;
        let own = Arc::clone(&endpoint.address);
        let slots = Arc::clone(&self.slots);
        let ids = (!self.probe.is_seed(address)).then(|| Arc::clone(&self.probe.ids));
        let supervisor = Supervisor::new(Source::Server(Box::new(endpoint))).of_cluster(
            Box::new(move |prefix| probe_key::build(&slots.borrow(), &own, prefix)),
            Arc::clone(&self.refresh),
            ids,
        );
        let member = Member {
            supervisor: Arc::new(supervisor),
            end: Arc::new(Notify::new()),
            used: Arc::new(AtomicBool::new(true)),
        };
        members.insert(address.into(), member.clone());
        // fails if `run` has ended, together with the manager
        drop(self.new.send(member.clone()));
        Ok(member.supervisor)
    }

    pub(super) fn supervisor_of(&self, slot: u16) -> Option<Arc<Supervisor>> {
        let master = self.slots.borrow().master_of(slot).cloned()?;
        self.supervisor(&master).ok()
    }

    pub(super) fn supervisors(&self) -> Vec<Arc<Supervisor>> {
        let masters = self.slots.borrow().masters();
        masters.iter().flat_map(|it| self.supervisor(it)).collect()
    }

    /// See [`Supervisor::unused_record`].
    pub(super) fn unused_record(&self, address: &str, name: &str) -> Option<String> {
        self.supervisor(address).ok()?.unused_record(name)
    }

    /// Requests a new map, because the current one may be old.
    pub(super) fn refresh(&self) {
        self.refresh.notify_one();
    }

    /// Takes a `MOVED` reply.
    pub(super) fn moved(&self, slot: u16, to: &str) {
        self.slots.send_modify(|slots| slots.moved(slot, to));
        self.refresh();
    }

    fn no_master(&self, slot: u16) -> BackendError {
        let failure = || lock(&self.failure).clone();
        let awaited = self.server.awaits_credentials().or_else(failure);
        if let Some(failure) = awaited.or_else(|| self.server.awaits_any_lookup()) {
            return failure.into_error(&self.name);
        }
        BackendError::new(
            BackendErrorKind::NotReady,
            format!(
                "the cluster at {} currently has no master for slot {slot}; either a failover is \
                 in progress, or the slot is unassigned",
                self.name
            ),
        )
    }

    /// Keeps the connections open and the map up to date, forever.
    pub(super) async fn run(&self, channel: &str, notifier: &Notifier) {
        let made = lock(&self.made).take();
        let members = async {
            if let Some(made) = made {
                run_all(made, channel, notifier).await;
            }
        };
        let credentials = self.server.keep_credentials_fresh(&self.name);
        future::join3(members, self.keep_map(notifier), credentials).await;
    }

    async fn keep_map(&self, notifier: &Notifier) {
        let mut pauses = Backoff::new(FIRST_PAUSE, LAST_PAUSE);
        loop {
            let known = self.slots.borrow().servers();
            match self.probe.query(&known, &self.server).await {
                Ok(found) => {
                    *lock(&self.failure) = None;
                    if self.learn(found, notifier) {
                        pauses.reset();
                    }
                }
                Err(failure) => *lock(&self.failure) = Some(failure),
            }
            self.probe.ids.report_strangers(&self.name);
            let late_answer = pin!(self.await_late_answer());
            clock::sleep(pauses.advance()).await;
            // read it often only while a call requested it or a master is unreachable: waiters of that master depend on it
            let masters = self.slots.borrow().masters();
            let is_down = lock(&self.members)
                .iter()
                .any(|(address, member)| masters.contains(address) && member.supervisor.is_down());
            let limit = if is_down { LAST_PAUSE } else { QUIET_PAUSE };
            let refresh = pin!(self.refresh.notified());
            let requested = clock::within(limit, future::select(refresh, late_answer))
                .await
                .is_some();
            if !requested && !is_down {
                self.stop_unused();
                pauses.reset();
            }
        }
    }

    /// Completes when the answer arrives for which the latest query has failed. It would expire
    /// during a quiet pause, so a manager with few calls would never get a map.
    fn await_late_answer(&self) -> impl Future<Output = ()> {
        let answer = self.server.resolver.next_late_answer();
        let has_failed = lock(&self.failure).is_some();
        async move {
            if has_failed {
                answer.await;
            } else {
                future::pending().await
            }
        }
    }

    /// Takes a new map. Returns whether it differs.
    fn learn(&self, found: Slots, notifier: &Notifier) -> bool {
        let mut gone = Vec::new();
        let changed = self.slots.send_if_modified(|slots| {
            let before = slots.masters();
            let changed = slots.learn(found);
            gone.extend(before.difference(&slots.masters()).cloned());
            changed
        });
        let mut members = lock(&self.members);
        for address in &gone {
            if let Some(member) = members.remove(address) {
                member.end.notify_one();
            }
        }
        drop(members);
        if !gone.is_empty() {
            // the new masters may lack the latest writes, so everything is sent again
            notifier.reconnected();
        }
        changed
    }

    /// Stops the supervisors of servers that have no slots. Calls only used them while a key moved there.
    fn stop_unused(&self) {
        let masters = self.slots.borrow().masters();
        lock(&self.members).retain(|address, member| {
            let stays = member.used.swap(false, Ordering::Relaxed) || masters.contains(address);
            if !stays {
                member.end.notify_one();
            }
            stays
        });
    }

    /// The connections to all masters, or why there is none.
    pub(super) async fn connections(
        &self,
        limit: Duration,
    ) -> Result<Vec<Addressed>, BackendError> {
        self.find(limit).await?;
        let masters = self.slots.borrow().masters();
        let connections = masters.into_iter().map(|master| async move {
            let connection = self.connection_to(&master, limit).await;
            (master, connection)
        });
        Ok(future::join_all(connections).await)
    }

    /// Waits for the first map.
    async fn find(&self, limit: Duration) -> Result<(), BackendError> {
        match self.connection(0, limit).await {
            Err(error) if self.slots.borrow().masters().is_empty() => Err(error),
            _ => Ok(()),
        }
    }

    /// The findings of all masters together.
    pub(super) async fn health(&self, limit: Duration) -> Result<Health, BackendError> {
        self.find(limit).await?;
        let (masters, uncovered) = {
            let slots = self.slots.borrow();
            (slots.masters(), slots.uncovered())
        };
        let checks = masters.iter().map(|master| async move {
            match self.supervisor(master) {
                Ok(supervisor) => supervisor.health(limit).await,
                Err(failure) => Err(failure.into_error(master)),
            }
        });
        let mut health = Health::new();
        for check in future::join_all(checks).await {
            health.add(check?);
        }
        if uncovered > 0 {
            health
                .findings
                .push(Finding::Uncovered { slots: uncovered });
        }
        Ok(health)
    }
}

/// Runs each supervisor until its server leaves the cluster.
async fn run_all(mut made: mpsc::UnboundedReceiver<Member>, channel: &str, notifier: &Notifier) {
    let round_trips = &RoundTrips::default();
    let mut running: FuturesUnordered<BoxFuture<'_, ()>> = FuturesUnordered::new();
    // so that the stream never ends
    running.push(future::pending().boxed());
    loop {
        let next = pin!(made.recv());
        match future::select(next, running.select_next_some()).await {
            future::Either::Left((Some(member), _)) => running.push(
                async move {
                    let notifier = round_trips.notifier(member.supervisor.name(), notifier.clone());
                    let run = pin!(member.supervisor.run(channel, &notifier));
                    future::select(run, pin!(member.end.notified())).await;
                    member.supervisor.stopped();
                    notifier.round_trip(Duration::ZERO);
                }
                .boxed(),
            ),
            future::Either::Left((None, _)) => return,
            future::Either::Right(_) => {}
        }
    }
}

/// The round trips to slow servers, by address. A manager has the same timeouts for all keys, so the longest round trip counts.
#[derive(Default)]
struct RoundTrips(Arc<Mutex<HashMap<String, Duration>>>);

impl RoundTrips {
    /// The notifier for the supervisor of one server.
    fn notifier(&self, address: &str, manager: Notifier) -> Notifier {
        let (all, address) = (Arc::clone(&self.0), address.to_owned());
        Notifier::new(move |notification| {
            let Notification::RoundTrip(time) = notification else {
                return manager.notify(notification);
            };
            let mut all = lock(&all);
            all.insert(address.clone(), time);
            all.retain(|_, time| !time.is_zero());
            manager.round_trip(all.values().copied().max().unwrap_or_default());
        })
    }
}

/// The server at `host:port`, with the user and settings of `server`. The host can contain colons too.
fn endpoint_at(address: &str, server: &Endpoint) -> Result<Endpoint, Failure> {
    let parts = address.rsplit_once(':');
    let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parts.ok_or(Failure::NoReply { tls: false })?;
    if port == 0 {
        return Err(Failure::NoAddress);
    }
    server.at(host, port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_round_trip_counts() {
        let (sender, reported) = std::sync::mpsc::channel();
        let manager = Notifier::new(move |notification| {
            if let Notification::RoundTrip(time) = notification {
                sender.send(time.as_millis()).unwrap();
            }
        });
        let all = RoundTrips::default();
        let [far, near] = ["a:1", "b:1"].map(|address| all.notifier(address, manager.clone()));
        far.round_trip(Duration::from_millis(600));
        near.round_trip(Duration::from_millis(15));
        far.round_trip(Duration::ZERO);
        assert_eq!(Vec::from_iter(reported.try_iter()), [600, 600, 15]);
    }
}
