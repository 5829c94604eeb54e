//! Finds the master that sentinels name, and notices when another server becomes the master.
//!
//! All sentinels are queried at once, because a frozen one would cost its whole timeout. They also announce a failover:
//!
//! ```text
//! +selected-slave   the leading sentinel has chosen a replica; what is written to the old master from now on is lost
//! +switch-master    the replica has been promoted
//! ```
//!
//! Any sentinel may lead the failover. So those that the URL doesn't name are found too: each sentinel knows the others.
//!
//! Each failover increases the master's epoch, and the highest epoch wins:
//!
//! 1. A master with a lower epoch than the known one is never connected to, whatever it says about itself.
//! 2. Only if most sentinels agree on a lower epoch in [`AGREED`] checks in a row, they were redeployed and count from 0. "Most" refers
//!    to the group that the replying sentinels know, so those of earlier deployments don't count.
//! 3. A sentinel that was found is forgotten when it doesn't reply and no other one names it any more.
//! 4. Its address may go to another installation. So it only counts if the others have named its id,
//!    or if it names the known master, as one does that has just restarted with a new id.

use std::collections::HashSet;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{self, BoxFuture, Either, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use redis::{Msg, Pipeline, RedisError, Value};
use tokio::sync::{Notify, watch};

use super::denials::Denials;
use super::endpoint::CONNECT_TIMEOUT;
use super::endpoint::Endpoint;
use super::failure::Failure;
use super::group_ids::GroupIds;
use super::queries::Queries;
use super::subscriber;
use crate::backend::BackendErrorKind;
use crate::backend::redis::durability::permissions::{HIDES_REPLICAS, IS_DEAF};
use crate::backend::redis::durability::promotion::Replica;
use crate::backend::redis::durability::replica_views::{Poll, ReplicaViews, View};
use crate::backend::redis::reply::{self, field};
use crate::backend::redis::server_error;
use crate::net::lock_url::slipped::hide_password;
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;

/// How long the rest may still take once most have replied.
const STRAGGLERS: Duration = Duration::from_millis(50);
/// How often the sentinels are queried, in case an announcement was missed, and pinged.
const CHECK: Duration = Duration::from_secs(2);
/// Pause before listening to a sentinel again.
const PAUSE: Duration = Duration::from_millis(500);
/// Invariant 2. After a failover, sentinels need some seconds to inform each other.
const AGREED: u32 = 3;
/// How long to wait for the promotion of a chosen replica.
const PROMOTION: Duration = Duration::from_secs(2);

/// The sentinels of one master.
pub(crate) struct Sentinels {
    master: String,
    /// Master and sentinels, for logs and errors.
    name: String,
    /// Those in the URL, and those that were found and have replied.
    sentinels: Mutex<Vec<Arc<Endpoint>>>,
    /// An endpoint with the user and settings of the sentinels.
    sentinel: Endpoint,
    /// The addresses in the URL.
    in_url: Vec<Arc<str>>,
    /// Sentinels that others name.
    found: Mutex<HashSet<Address>>,
    /// Invariant 4.
    ids: GroupIds,
    /// Another sentinel was found.
    more: Notify,
    /// An endpoint with the user and settings of the servers.
    server: Endpoint,
    known: watch::Sender<Known>,
    pub(crate) replicas: ReplicaViews,
    pub(crate) denials: Denials,
    /// An announcement should be checked soon.
    check: Notify,
    queries: Queries,
}

/// What is known about the master.
#[derive(Clone, Default)]
struct Known {
    /// The replica that a running failover has chosen, and when.
    chosen: Option<(Address, Moment)>,
    master: Option<Address>,
    epoch: u64,
    /// In how many checks in a row most sentinels agreed on another master with a lower epoch.
    against: u32,
}

type Address = (String, u16);

impl Known {
    /// The replica that is about to become the master.
    fn next(&self) -> Option<&Address> {
        let (address, since) = self.chosen.as_ref()?;
        (clock::now().since(*since) < PROMOTION).then_some(address)
    }

    /// Whether the server at this address is no longer the master.
    fn is_over(&self, address: &str) -> bool {
        let now = self.next().or(self.master.as_ref());
        now.is_some_and(|(host, port)| format!("{host}:{port}") != address)
    }

    fn master(&self) -> Option<Master> {
        Some(Master {
            address: self.master.clone()?,
            epoch: self.epoch,
        })
    }

    fn set(&mut self, master: Master) {
        self.master = Some(master.address);
        self.epoch = master.epoch;
        self.against = 0;
    }

    /// Takes the replies of some of the `sentinels`. Returns whether the master is another one now.
    fn learn(&mut self, replies: Vec<Master>, sentinels: usize) -> bool {
        let before = self.master.clone();
        let most = replies.len() > sentinels / 2;
        let mut newest = newest(replies.iter().cloned());
        let Some(first) = (newest.len() == 1).then(|| newest.remove(0)) else {
            return false;
        };
        let agree = replies.iter().all(|one| one.address == first.address);
        if first.epoch > self.epoch {
            self.set(first);
        } else if most && agree && before.as_ref() != Some(&first.address) {
            // invariant 2
            self.against += 1;
            if self.against >= AGREED {
                self.set(first);
            }
        } else {
            self.against = 0;
        }
        self.master != before
    }
}

/// The masters with the highest epoch, each once (invariant 1).
fn newest(masters: impl Iterator<Item = Master>) -> Vec<Master> {
    let mut newest: Vec<Master> = Vec::new();
    for one in masters {
        let highest = newest.first().map_or(0, |first| first.epoch);
        if one.epoch > highest {
            newest.clear();
        }
        if one.epoch >= highest && newest.iter().all(|other| other.address != one.address) {
            newest.push(one);
        }
    }
    newest
}

/// The master that one sentinel names.
#[derive(Clone)]
struct Master {
    address: Address,
    /// Grows with each failover.
    epoch: u64,
}

/// The reply of one sentinel.
struct Reply {
    master: Master,
    /// The same for all addresses of this sentinel.
    id: String,
    others: Vec<Address>,
    /// The ids that it has shown: its own, and those of the others.
    ids: Vec<String>,
    /// How many sentinels its group has, at least.
    group: usize,
    /// The master's `run_id`, which is the same however a sentinel spells its address.
    run_id: Option<String>,
    view: View,
}

impl Reply {
    /// Whether both name one server. The epoch matters, because the leader of a failover already
    /// gives the new master's address while it shows the old one's id.
    fn agrees_with(&self, other: &Self) -> bool {
        let has_same_id = self.run_id.is_some() && self.run_id == other.run_id;
        self.master.address == other.master.address
            || (has_same_id && self.master.epoch == other.master.epoch)
    }
}

/// The masters that different sentinels name, and how many sentinels there are (invariant 2). `addresses`: how many were queried.
fn votes(replies: &[Reply], addresses: usize) -> (Vec<Master>, usize) {
    let mut ids = HashSet::new();
    let different = replies.iter().filter(|reply| ids.insert(&reply.id));
    let masters: Vec<_> = different.map(|reply| reply.master.clone()).collect();
    let known = addresses.saturating_sub(replies.len() - masters.len());
    let group = replies.iter().map(|reply| reply.group).max();
    (masters, known.min(group.unwrap_or(known)))
}

impl Sentinels {
    /// `sentinel` and `server` have the users and settings of the sentinels and of the servers, at any address.
    pub(crate) fn new(
        master: &str,
        sentinels: Vec<Endpoint>,
        [sentinel, server]: [Endpoint; 2],
    ) -> Self {
        let addresses: Vec<_> = sentinels.iter().map(|one| &*one.address).collect();
        Self {
            master: master.to_owned(),
            name: format!("{}@{}", hide_password(master), addresses.join(",")),
            in_url: addresses.iter().map(|&address| address.into()).collect(),
            sentinels: Mutex::new(sentinels.into_iter().map(Arc::new).collect()),
            sentinel,
            found: Mutex::default(),
            ids: GroupIds::new("an unknown sentinel with another master"),
            more: Notify::new(),
            server,
            known: watch::Sender::default(),
            replicas: ReplicaViews::default(),
            denials: Denials::default(),
            check: Notify::new(),
            queries: Queries::default(),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// The endpoints with the users of the sentinels and of the servers.
    pub(super) fn logins(&self) -> [&Endpoint; 2] {
        [&self.sentinel, &self.server]
    }

    fn sentinels(&self) -> Vec<Arc<Endpoint>> {
        lock(&self.sentinels).clone()
    }

    /// The failure that the master's name, or that of every sentinel, is still being looked up.
    pub(super) fn awaits_lookup(&self) -> Option<Failure> {
        let sentinels = self.sentinels();
        let lookups: Option<Vec<_>> = sentinels.iter().map(|one| one.awaits_lookup()).collect();
        let of_sentinels = lookups.and_then(|mut lookups| lookups.pop());
        of_sentinels.or_else(|| self.server.awaits_any_lookup())
    }

    /// Connects to the master. Starts again if another one is announced meanwhile.
    pub(super) async fn connect<'a, T>(
        &self,
        connect: impl Fn(Endpoint) -> BoxFuture<'a, Result<T, Failure>> + Send + Sync,
    ) -> Result<T, Failure> {
        let mut changes = self.known.subscribe();
        loop {
            let known = changes.borrow_and_update().clone();
            let attempt = pin!(self.attempt(&known, &connect));
            match future::select(attempt, pin!(changes.changed())).await {
                Either::Left((result, _)) => return result,
                Either::Right(_) => {}
            }
        }
    }

    async fn attempt<'a, T>(
        &self,
        known: &Known,
        connect: &(impl Fn(Endpoint) -> BoxFuture<'a, Result<T, Failure>> + Sync),
    ) -> Result<T, Failure> {
        let mut candidates = match known.next() {
            // not the old master: it still accepts writes, but they are lost
            Some(next) => vec![Master {
                address: next.clone(),
                epoch: known.epoch + 1,
            }],
            None => self.candidates(known).await?,
        };
        let mut failure = Failure::NoMaster;
        let mut attempts = FuturesUnordered::new();
        for (rank, candidate) in candidates.iter().enumerate() {
            let (host, port) = &candidate.address;
            let endpoint = self.server.at(host, *port)?;
            let connecting = connect(endpoint);
            attempts.push(async move { (rank, connecting.await) });
        }
        let mut best: Option<(usize, T)> = None;
        loop {
            let next = match &best {
                Some((0, _)) => None,
                // a likelier candidate may only be a little slower
                Some(_) => clock::within(STRAGGLERS, attempts.next()).await.flatten(),
                None => attempts.next().await,
            };
            match next {
                Some((rank, Ok(connected))) => {
                    if best.as_ref().is_none_or(|(held, _)| rank < *held) {
                        best = Some((rank, connected));
                    }
                }
                Some((_, Err(error))) => failure = more_specific(failure, error),
                None => break,
            }
        }
        let (rank, connected) = best.ok_or(failure)?;
        self.accept(known, candidates.swap_remove(rank));
        Ok(connected)
    }

    /// Remembers the master that was connected to, or [`replaced`](Self::replaced) would end the connection at once. Does nothing if
    /// something changed since `known`.
    fn accept(&self, known: &Known, master: Master) {
        self.known.send_if_modified(|now| {
            let unchanged = (&now.chosen, &now.master, now.epoch)
                == (&known.chosen, &known.master, known.epoch);
            if unchanged && now.master.as_ref() != Some(&master.address) {
                now.set(master);
            }
            // this must not wake `connect`, which would start again
            false
        });
    }

    /// The possible masters, the likeliest first.
    async fn candidates(&self, known: &Known) -> Result<Vec<Master>, Failure> {
        let remembered = known.master();
        let replies = match self.query_all().await {
            Ok(replies) => replies,
            Err(_) if remembered.is_some() => Vec::new(),
            Err(failure) => return Err(failure),
        };
        let named = replies.into_iter().map(|reply| reply.master);
        Ok(newest(remembered.into_iter().chain(named)))
    }

    /// Queries all sentinels at once.
    async fn query_all(&self) -> Result<Vec<Reply>, Failure> {
        let sentinels = self.sentinels();
        let queries = sentinels.iter().map(|one| self.query(one)).collect();
        let min_wait = self.sentinel.min_wait;
        let asked_at = clock::now();
        let (replies, failure) = self.queries.run(queries, STRAGGLERS, min_wait).await;
        let replied = replies.len();
        let masters: Vec<_> = replies.into_iter().flatten().collect();
        let ids = masters.iter().flat_map(|reply| &reply.ids);
        self.ids.learn(ids.cloned());
        self.ids.report_strangers(&self.name);
        self.learn_replicas(&masters, asked_at);
        if masters.is_empty() {
            return Err(match failure {
                _ if replied > 0 => Failure::UnknownMaster,
                Some(Failure::Redis(error)) => Failure::NoSentinel(Some(error)),
                Some(failure) => failure,
                None => self
                    .sentinel
                    .awaits_credentials()
                    .or_else(|| sentinels.iter().find_map(|one| one.awaits_lookup()))
                    .unwrap_or(Failure::NoSentinel(None)),
            });
        }
        self.find(&masters);
        Ok(masters)
    }

    /// Keeps what these replies say about the replicas of the newest master.
    fn learn_replicas(&self, replies: &[Reply], asked_at: Moment) {
        let known = self.known.borrow().master();
        let named = replies.iter().map(|reply| reply.master.clone());
        // If the newest master has several spellings, the first is the one that we connect to.
        let masters = newest(known.into_iter().chain(named));
        let Some(Master { address, .. }) = masters.first() else {
            return;
        };
        let first = replies.iter().find(|it| it.master.address == *address);
        let agrees = |reply: &&Reply| first.is_some_and(|first| first.agrees_with(reply));
        let agreeing = replies.iter().filter(agrees);
        let all: HashSet<_> = replies.iter().map(|reply| &reply.id).collect();
        let voters: HashSet<_> = agreeing.clone().map(|reply| &reply.id).collect();
        // Sentinels that we have never reached can elect a master too, so the whole group counts.
        let group = replies.iter().map(|reply| reply.group).max();
        let poll = Poll {
            asked_at,
            votes: voters.len(),
            against: all.len() - voters.len(),
            has_majority: group.is_some_and(|group| voters.len() > group / 2),
        };
        let views = agreeing.map(|reply| reply.view.clone()).collect();
        let (host, port) = address;
        self.replicas.learn(format!("{host}:{port}"), views, poll);
    }

    async fn query(&self, sentinel: &Endpoint) -> Result<Option<Reply>, Failure> {
        let (mut connection, _) = sentinel.connect().await?;
        let mut all = Pipeline::new();
        // during a failover, the leading sentinel already names the new master
        all.cmd("SENTINEL")
            .arg("GET-MASTER-ADDR-BY-NAME")
            .arg(&self.master);
        all.cmd("SENTINEL").arg("MASTER").arg(&self.master);
        all.cmd("SENTINEL").arg("SENTINELS").arg(&self.master);
        all.cmd("SENTINEL").arg("MYID");
        all.cmd("SENTINEL").arg("REPLICAS").arg(&self.master);
        all.ignore_errors();
        let replies = connection.send_packed_commands(&all, 0, 5).await?;
        let [master, fields, others, id, replicas] = replies.as_slice() else {
            return Ok(None);
        };
        if let Value::ServerError(error) = master {
            return Err(RedisError::from(error.clone()).into());
        }
        let master = reply::sequence(master).and_then(|master| match master {
            [host, port] => address(reply::text(host)?, reply::text(port)?),
            _ => None,
        });
        let number = |name| field(fields, name).and_then(reply::number).unwrap_or(0);
        let own_id = reply::text(id).map(str::to_owned);
        let other_ids = reply::sequence(others).unwrap_or_default().iter();
        let mut ids: Vec<_> = other_ids
            .filter_map(|other| Some(reply::text(field(other, "runid")?)?.to_owned()))
            .collect();
        // A user who may not ask for a sentinel's id can still recognize it by its peers.
        let evidence = own_id.as_ref().map_or(&*ids, std::slice::from_ref);
        if let Some(master) = &master
            && !self.admits(sentinel, master, evidence)
        {
            return Err(Failure::NoSentinel(None));
        }
        ids.extend(own_id);
        let is_denied =
            server_error::in_reply(replicas).is_some_and(|it| server_error::is_withheld(&it));
        (self.denials).note(&sentinel.address, HIDES_REPLICAS, is_denied);
        let others = reply::sequence(others).map(|others| {
            let addresses = others.iter().filter_map(|other| {
                let text = |name| field(other, name).and_then(reply::text);
                address(text("ip")?, text("port")?)
            });
            addresses.collect::<Vec<_>>()
        });
        // a sentinel that has just started knows no others, but its quorum shows that there are some
        let quorum = usize::try_from(number("quorum")).unwrap_or(usize::MAX);
        // A user who may not list the others still sees their number.
        let counted = field(fields, "num-other-sentinels").and_then(reply::number);
        let counted = counted.and_then(|count| usize::try_from(count).ok());
        let peers = others.as_ref().map(Vec::len).or(counted);
        let group = peers.map_or(usize::MAX, |peers| quorum.max(peers + 1));
        let text = |name| field(fields, name).and_then(reply::text);
        let view = View {
            replicas: Replica::read_all(replicas, number("num-slaves")),
            // A process that has just started or reconnected has missed `+selected-slave`.
            is_promoting: matches!(
                text("failover-state"),
                Some("select_slave" | "send_slaveof_noone" | "wait_promotion")
            ),
            down_after: Duration::from_millis(number("down-after-milliseconds")),
        };
        Ok(master.map(|address| Reply {
            master: Master {
                address,
                epoch: number("config-epoch"),
            },
            id: reply::text(id).unwrap_or(&sentinel.address).to_owned(),
            others: others.unwrap_or_default(),
            ids,
            group,
            run_id: text("runid").filter(|id| !id.is_empty()).map(str::to_owned),
            view,
        }))
    }

    /// Whether a sentinel that names `master` and shows these ids counts (invariant 4).
    fn admits(&self, sentinel: &Endpoint, master: &Address, ids: &[String]) -> bool {
        if self.in_url.contains(&sentinel.address) || self.is_master(master) {
            self.ids.admit(&sentinel.address);
            return true;
        }
        self.ids.admits(&sentinel.address, ids)
    }

    fn is_master(&self, address: &Address) -> bool {
        self.known.borrow().master.as_ref() == Some(address)
    }

    /// Takes the sentinels that others name now.
    fn find(&self, replies: &[Reply]) {
        let named = replies.iter().flat_map(|reply| &reply.others);
        *lock(&self.found) = named.cloned().collect();
        self.more.notify_one();
    }

    /// Queries the sentinels without waiting for the next regular check.
    pub(crate) fn check_soon(&self) {
        self.check.notify_one();
    }

    /// Completes when the server at `address` is no longer the master.
    pub(super) async fn replaced(&self, address: &str) {
        let mut changes = self.known.subscribe();
        let over = |known: &Known| known.is_over(address);
        if changes.wait_for(over).await.is_err() {
            future::pending().await
        }
    }

    /// Listens to all sentinels and renews the credentials, forever.
    pub(super) async fn watch(&self) {
        let mut heard = HashSet::new();
        let mut listening = FuturesUnordered::new();
        for sentinel in self.sentinels() {
            heard.insert(Arc::clone(&sentinel.address));
            listening.push(self.listen(sentinel, None).boxed());
        }
        let listening = async {
            loop {
                let more = pin!(self.more.notified());
                if let Either::Right((Some(gone), _)) = future::select(more, listening.next()).await
                {
                    heard.remove(&gone);
                }
                for found in lock(&self.found).iter() {
                    if let Ok(sentinel) = self.sentinel.at(&found.0, found.1)
                        && heard.insert(Arc::clone(&sentinel.address))
                    {
                        listening
                            .push(self.listen(Arc::new(sentinel), Some(found.clone())).boxed());
                    }
                }
            }
        };
        let [sentinels, servers] = self
            .logins()
            .map(|it| it.keep_credentials_fresh(&self.name));
        future::join4(listening, self.verify(), sentinels, servers).await;
    }

    /// Adds a sentinel that was found, once it has replied: the address that the others use may not be reachable from here.
    fn add(&self, sentinel: &Arc<Endpoint>) {
        let mut sentinels = lock(&self.sentinels);
        if sentinels.iter().all(|one| one.address != sentinel.address) {
            sentinels.push(Arc::clone(sentinel));
            // Its vote may complete the majority that a payment waits for.
            self.check_soon();
        }
    }

    /// Listens to a sentinel of the URL forever, and to one that was `found` until it is forgotten. Returns its address.
    async fn listen(&self, sentinel: Arc<Endpoint>, found: Option<Address>) -> Arc<str> {
        let is_named = || {
            let found = found.as_ref();
            found.is_none_or(|found| lock(&self.found).contains(found))
        };
        // A stranger keeps replying, so invariant 3 alone would never forget it.
        let until_forgotten = async || {
            while is_named() || !self.ids.is_stranger(&sentinel.address) {
                clock::sleep(CHECK).await;
            }
        };
        while is_named() {
            let mut is_denied = false;
            let connecting = async {
                let (mut connection, session) = sentinel.listen().await?;
                let channels = ["+switch-master", "+selected-slave"];
                let subscribed = connection.subscribe(&channels).await;
                is_denied = subscribed.as_ref().is_err_and(server_error::is_withheld);
                subscribed?;
                Ok::<_, Failure>((connection, session))
            };
            let limit = CONNECT_TIMEOUT.max(self.queries.timeout());
            let connected = clock::within(limit, connecting).await;
            // A sentinel that is gone denies nothing, or its last denial would stop payments for good.
            self.denials.note(&sentinel.address, IS_DEAF, is_denied);
            if let Some(Ok((connection, session))) = connected {
                self.add(&sentinel);
                let each = |message: &Msg| self.receive(message, found.is_none());
                let listening = pin!(subscriber::listen(
                    connection,
                    Some((CHECK, subscriber::SILENCE)),
                    each
                ));
                // RESP2 allows no AUTH after SUBSCRIBE, so other credentials need a new connection
                let outdated = pin!(session.outdated());
                let forgotten = pin!(until_forgotten());
                let is_over = future::select(outdated, forgotten);
                if let Either::Right(_) = future::select(listening, is_over).await {
                    continue;
                }
            }
            clock::sleep(PAUSE).await;
        }
        // invariant 3
        self.denials.forget(&sentinel.address);
        lock(&self.sentinels).retain(|one| one.address != sentinel.address);
        Arc::clone(&sentinel.address)
    }

    fn receive(&self, message: &Msg, is_in_url: bool) {
        let text = String::from_utf8_lossy(message.get_payload_bytes()).into_owned();
        let words: Vec<_> = text.split(' ').collect();
        match (message.get_channel_name(), words.as_slice()) {
            ("+switch-master", [name, old_host, old_port, host, port]) if *name == self.master => {
                let (old, new) = (address(old_host, old_port), address(host, port));
                self.known.send_if_modified(|known| {
                    // every sentinel announces this, some so late that the next failover is already over
                    let is_next = known.master.is_none() || known.master == old;
                    if let (true, Some(address)) = (is_next, new) {
                        // higher than the epoch of the sentinels that don't know it yet
                        let epoch = known.epoch + 1;
                        known.set(Master { address, epoch });
                    }
                    known.chosen = None;
                    is_next
                });
                self.check.notify_one();
            }
            ("+selected-slave", ["slave", _, host, port, "@", name, old_host, old_port, ..])
                if *name == self.master =>
            {
                // Invariant 4: a stranger announces the failovers of its own master.
                let is_ours = address(old_host, old_port).is_some_and(|old| self.is_master(&old));
                if !is_in_url && !is_ours {
                    return;
                }
                self.known.send_modify(|known| {
                    known.chosen = address(host, port).zip(Some(clock::now()))
                });
            }
            _ => {}
        }
    }

    /// Queries the sentinels again and again: an announcement may be missed, and doesn't contain the epoch.
    async fn verify(&self) {
        loop {
            let _ = clock::within(CHECK, self.check.notified()).await;
            let Ok(replies) = self.query_all().await else {
                continue;
            };
            let (masters, sentinels) = votes(&replies, self.sentinels().len());
            self.known
                .send_if_modified(|known| known.learn(masters, sentinels));
        }
    }
}

/// The failure that helps more to find the cause.
fn more_specific(known: Failure, new: Failure) -> Failure {
    match (&known, &new) {
        (Failure::Rights(_) | Failure::Credentials(..), _) => known,
        (_, Failure::Rights(_) | Failure::Credentials(..)) => new,
        (Failure::Redis(error), _)
            if server_error::kind_of(error) == BackendErrorKind::Permission =>
        {
            known
        }
        (Failure::NoMaster, _) | (_, Failure::Redis(_)) => new,
        _ => known,
    }
}

fn address(host: &str, port: &str) -> Option<Address> {
    Some((host.to_owned(), port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn master(host: &str, epoch: u64) -> Master {
        Master {
            address: (host.to_owned(), 6379),
            epoch,
        }
    }

    fn knowing(host: &str, epoch: u64) -> Known {
        let mut known = Known::default();
        known.set(master(host, epoch));
        known
    }

    #[test]
    fn redeployed_sentinels_win_after_some_checks() {
        let mut known = knowing("old", 5);
        let replies = || vec![master("new", 0), master("new", 0)];
        assert!(!known.learn(replies(), 3));
        assert!(!known.learn(replies(), 3));
        assert!(known.learn(replies(), 3));
        assert!(known.is_over("old:6379"));
        assert!(!known.is_over("new:6379"));
    }

    #[test]
    fn most_sentinels_are_most_of_the_group_that_replies() {
        let reply = |id: &str| Reply {
            master: master("new", 0),
            id: id.to_owned(),
            others: Vec::new(),
            ids: Vec::new(),
            group: 3,
            run_id: None,
            view: View::default(),
        };
        let count = |replies: &[Reply], addresses| {
            let (masters, sentinels) = votes(replies, addresses);
            (masters.len(), sentinels)
        };
        // four addresses of earlier deployments
        assert_eq!(count(&["a", "b", "c"].map(reply), 7), (3, 3));
        // one sentinel with two addresses, which is cut off from its group
        assert_eq!(count(&["a", "a"].map(reply), 6), (1, 3));
        // only the URL's address can be reached from here
        assert_eq!(count(&["a"].map(reply), 1), (1, 1));
    }

    #[test]
    fn sentinels_that_missed_a_failover_lose() {
        let mut known = knowing("new", 6);
        let late = || vec![master("old", 5), master("old", 5)];
        assert!(!known.learn(late(), 3));
        assert!(!known.learn(late(), 3));
        // now they know it
        assert!(!known.learn(vec![master("new", 6), master("new", 6)], 3));
        assert!(!known.learn(late(), 3));
        let one_knows = || vec![master("old", 5), master("old", 5), master("new", 6)];
        let few = || vec![master("old", 5)];
        for _ in 0..9 {
            assert!(!known.learn(one_knows(), 3));
            assert!(!known.learn(few(), 3));
        }
        assert!(
            known.learn(vec![master("third", 7)], 3),
            "a later one at once"
        );
    }

    /// A master that was frozen still reports that it is one.
    #[test]
    fn a_lower_epoch_is_no_candidate() {
        let hosts = |masters: &[Master]| -> Vec<String> {
            let mut newest = newest(masters.iter().cloned()).into_iter();
            newest.by_ref().map(|one| one.address.0).collect()
        };
        let all = [master("old", 5), master("new", 6), master("old", 5)];
        assert_eq!(hosts(&all), ["new"]);
        assert_eq!(hosts(&[master("new", 6), master("old", 5)]), ["new"]);
        assert_eq!(
            hosts(&[master("a", 0), master("b", 0), master("a", 0)]),
            ["a", "b"]
        );
        assert_eq!(hosts(&[]), Vec::<String>::new());
    }
}
