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
//! 2. Only if most sentinels agree on a lower epoch in [`AGREED`] checks in a row, they were redeployed and count from 0.

use std::collections::HashSet;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{self, BoxFuture, Either, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use redis::{Msg, Pipeline, RedisError, Value};
use tokio::sync::{Notify, watch};

use super::endpoint::{self, Endpoint};
use super::failure::Failure;
use super::queries::Queries;
use super::subscriber;
use super::supervisor::CONNECT_TIMEOUT;
use crate::backend::BackendErrorKind;
use crate::backend::redis::{reply, server_error};
use crate::clock::{self, Moment};
use crate::mutex::lock;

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
pub(in crate::backend::redis) struct Sentinels {
    master: String,
    /// Master and sentinels, for logs and errors.
    name: String,
    /// Those in the URL, and those that were found and have replied.
    sentinels: Mutex<Vec<Arc<Endpoint>>>,
    /// Sentinels that others named. Each is tried once.
    found: Mutex<HashSet<Address>>,
    /// Another sentinel was found.
    more: Notify,
    /// An endpoint with the user and settings of the servers.
    server: Endpoint,
    known: watch::Sender<Known>,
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

impl Sentinels {
    /// `server` has the user and settings of the servers, at any address.
    pub(in crate::backend::redis) fn new(
        master: &str,
        sentinels: Vec<Endpoint>,
        server: Endpoint,
    ) -> Self {
        let addresses: Vec<_> = sentinels.iter().map(|one| &*one.address).collect();
        Self {
            master: master.to_owned(),
            name: format!("{master}@{}", addresses.join(",")),
            sentinels: Mutex::new(sentinels.into_iter().map(Arc::new).collect()),
            found: Mutex::default(),
            more: Notify::new(),
            server,
            known: watch::Sender::default(),
            check: Notify::new(),
            queries: Queries::default(),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    fn sentinels(&self) -> Vec<Arc<Endpoint>> {
        lock(&self.sentinels).clone()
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
        Ok(newest(remembered.into_iter().chain(replies)))
    }

    /// Queries all sentinels at once.
    async fn query_all(&self) -> Result<Vec<Master>, Failure> {
        let sentinels = self.sentinels();
        let queries = sentinels.iter().map(|one| self.query(one)).collect();
        let (replies, failure) = self.queries.run(queries, STRAGGLERS).await;
        let replied = replies.len();
        let masters: Vec<_> = replies.into_iter().flatten().collect();
        if masters.is_empty() {
            return Err(match failure {
                _ if replied > 0 => Failure::UnknownMaster,
                Some(Failure::Redis(error)) => Failure::NoSentinel(Some(error)),
                Some(failure) => failure,
                None => Failure::NoSentinel(None),
            });
        }
        Ok(masters)
    }

    async fn query(&self, sentinel: &Endpoint) -> Result<Option<Master>, Failure> {
        let mut connection = sentinel.connect(endpoint::without_timeouts()).await?;
        let mut all = Pipeline::new();
        // during a failover, the leading sentinel already names the new master
        all.cmd("SENTINEL")
            .arg("GET-MASTER-ADDR-BY-NAME")
            .arg(&self.master);
        all.cmd("SENTINEL").arg("MASTER").arg(&self.master);
        all.cmd("SENTINEL").arg("SENTINELS").arg(&self.master);
        all.ignore_errors();
        let replies = connection.send_packed_commands(&all, 0, 3).await?;
        let [master, fields, others] = replies.as_slice() else {
            return Ok(None);
        };
        self.find(others);
        if let Value::ServerError(error) = master {
            return Err(RedisError::from(error.clone()).into());
        }
        let master = reply::sequence(master).and_then(|master| match master {
            [host, port] => address(reply::text(host)?, reply::text(port)?),
            _ => None,
        });
        Ok(master.map(|address| Master {
            address,
            epoch: field(fields, "config-epoch")
                .and_then(reply::number)
                .unwrap_or(0),
        }))
    }

    /// Takes the sentinels that another one names.
    fn find(&self, others: &Value) {
        let known = self.sentinels();
        let mut found = lock(&self.found);
        for other in reply::sequence(others).unwrap_or_default() {
            let text = |name| field(other, name).and_then(reply::text).unwrap_or_default();
            let Some((host, port)) = address(text("ip"), text("port")) else {
                continue;
            };
            let name = format!("{host}:{port}");
            if known.iter().all(|one| *one.address != *name) && found.insert((host, port)) {
                self.more.notify_one();
            }
        }
    }

    /// Completes when the server at `address` is no longer the master.
    pub(super) async fn replaced(&self, address: &str) {
        let mut changes = self.known.subscribe();
        let over = |known: &Known| known.is_over(address);
        if changes.wait_for(over).await.is_err() {
            future::pending().await
        }
    }

    /// Listens to all sentinels, forever.
    pub(super) async fn watch(&self) {
        let mut listening: FuturesUnordered<_> = (self.sentinels().into_iter())
            .map(|one| self.listen(one).boxed())
            .collect();
        let listening = async {
            let mut tried = HashSet::new();
            loop {
                let more = pin!(self.more.notified());
                future::select(more, listening.next()).await;
                let new: Vec<_> = lock(&self.found).difference(&tried).cloned().collect();
                for (host, port) in &new {
                    let endpoint = self.sentinels().first().map(|one| one.at(host, *port));
                    if let Some(Ok(endpoint)) = endpoint {
                        listening.push(self.listen(Arc::new(endpoint)).boxed());
                    }
                }
                tried.extend(new);
            }
        };
        future::join(listening, self.verify()).await;
    }

    /// Adds a sentinel that was found, once it has replied: the address that the others use may not be reachable from here.
    fn add(&self, sentinel: &Arc<Endpoint>) {
        let mut sentinels = lock(&self.sentinels);
        if sentinels.iter().all(|one| one.address != sentinel.address) {
            sentinels.push(Arc::clone(sentinel));
        }
    }

    async fn listen(&self, sentinel: Arc<Endpoint>) {
        loop {
            let connecting = async {
                let mut connection = sentinel.listen().await?;
                connection
                    .subscribe(&["+switch-master", "+selected-slave"])
                    .await?;
                Ok::<_, Failure>(connection)
            };
            let limit = CONNECT_TIMEOUT.max(self.queries.timeout());
            if let Some(Ok(connection)) = clock::within(limit, connecting).await {
                self.add(&sentinel);
                subscriber::listen(connection, Some(CHECK), |message| self.receive(message)).await;
            }
            clock::sleep(PAUSE).await;
        }
    }

    fn receive(&self, message: &Msg) {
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
            ("+selected-slave", ["slave", _, host, port, "@", name, ..])
                if *name == self.master =>
            {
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
            self.known
                .send_if_modified(|known| known.learn(replies, self.sentinels().len()));
        }
    }
}

/// The failure that helps more to find the cause.
fn more_specific(known: Failure, new: Failure) -> Failure {
    match (&known, &new) {
        (Failure::Rights(_), _) => known,
        (_, Failure::Rights(_)) => new,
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

/// A value by its name.
fn field<'a>(fields: &'a Value, name: &str) -> Option<&'a Value> {
    let mut pairs = reply::sequence(fields)?.as_chunks().0.iter();
    pairs.find_map(|[key, value]| (reply::text(key) == Some(name)).then_some(value))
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
