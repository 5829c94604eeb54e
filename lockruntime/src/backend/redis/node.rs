//! One Redis as a node of a quorum.

use std::sync::Arc;
use std::time::Duration;

use redis::{Cmd, RedisWrite, Value};

use super::connect::{Connection, Route};
use super::operating::{self, trial};
use super::record;
use super::script::{Script, Scripts};
use super::script_texts as texts;
use super::text::Text;
use super::{CORRECTIONS, RedisBackend, arguments, clock_jumps, keys, no_reply, reply};
use crate::backend::patience::MinWait;
use crate::backend::{AcquireRequest, Backend, BackendError, Renewed};
use crate::os::clock::{self, Moment, millis_up};
use crate::token::{FencingToken, OwnerToken};

/// One Redis of a quorum. Heartbeats, renewals and the requests of operators work like on a single Redis.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) backend: Arc<RedisBackend>,
    scripts: Arc<NodeScripts>,
}

struct NodeScripts {
    acquire: Script,
    release: Script,
    keep: Script,
    establish: Script,
    quarantine: Script,
}

/// One node's reply to an acquire request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeReply {
    /// The ticket has the lock here.
    Held,
    /// The token isn't greater than `last`, the node's last one.
    Old { last: u64 },
    /// The node has no data, and may have lost a lock. It counts again after `left`.
    Empty { left: Duration },
    /// Another ticket has the lock on this node, or is before this one in the queue.
    Taken {
        left: Duration,
        owner: Option<OwnerToken>,
        rank: u64,
    },
    /// Too many tickets wait, so this one can't join the queue.
    Full { left: Duration, waiting: u64 },
}

/// One node's reply to the copy of a held lock.
#[derive(Clone, Copy)]
pub(crate) enum CopyReply {
    Stored,
    /// Another attempt has this node's vote.
    Taken,
    /// The node has lost its data, and counts again after `left`.
    Empty {
        left: Duration,
    },
}

/// What a release removes of one ticket on a node.
#[derive(Clone)]
pub(crate) struct Removal {
    pub(crate) record: Arc<str>,
    pub(crate) ticket: OwnerToken,
    pub(crate) lock: RemoveLock,
    pub(crate) place: RemovePlace,
}

/// Whether a release removes the ticket's lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RemoveLock {
    No,
    /// Only if the ticket has acquired it under this token.
    WithToken(FencingToken),
    Always,
}

/// Whether a release removes the ticket's place in the queue.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum RemovePlace {
    No,
    /// Only at the front, where the script can find the ticket without its name.
    IfFirst,
    /// Anywhere. This is the ticket's name in the queue.
    Named(String),
}

impl Removal {
    /// Adds the first two arguments of `release.lua`.
    fn write(&self, command: &mut Cmd) {
        let owned_by = |token| record::owned_by(self.ticket, token);
        match self.lock {
            // No lock has this token.
            RemoveLock::No => command.write_arg(owned_by(FencingToken::new(0)).as_bytes()),
            RemoveLock::WithToken(token) => command.write_arg(owned_by(token).as_bytes()),
            RemoveLock::Always => arguments::ticket(self.ticket, command),
        }
        match &self.place {
            RemovePlace::No => command.write_arg(b""),
            RemovePlace::IfFirst => arguments::ticket(self.ticket, command),
            RemovePlace::Named(name) => command.write_arg(name.as_bytes()),
        }
    }
}

impl RedisBackend {
    /// This server as a node of a quorum.
    pub(crate) fn into_node(mut self) -> Node {
        // nothing else has a reference yet
        if let Some(shared) = Arc::get_mut(&mut self.shared) {
            shared.topology.join_quorum();
            shared.scripts = Scripts::of_node();
        }
        let scripts = NodeScripts {
            acquire: Script::new(texts::NODE_ACQUIRE),
            release: Script::new(texts::NODE_RELEASE),
            keep: Script::new(texts::NODE_KEEP),
            establish: Script::new(texts::NODE_ESTABLISH),
            quarantine: Script::new(texts::NODE_QUARANTINE),
        };
        Node {
            backend: Arc::new(self),
            scripts: Arc::new(scripts),
        }
    }
}

/// The key that stores since when a node has its data. There is one for each app and environment. Locks can't have an empty key, so this name
/// is free. It has the prefix of the locks' keys, so a user with rights to the locks has the right to it.
fn marker(record: &str) -> String {
    let mut words = record.split(':').skip(1);
    let (app, env) = (words.next().unwrap_or(""), words.next().unwrap_or(""));
    format!("lib_mutex_queue:{{lib_lock:{app}:{env}:}}:q")
}

impl Node {
    pub(crate) fn name(&self) -> &str {
        self.backend.shared.topology.name()
    }

    pub(crate) fn min_wait(&self) -> MinWait {
        self.backend.shared.topology.min_wait()
    }

    /// A lower and an upper bound of the server's clock, in microseconds.
    pub(crate) fn server_micros(&self) -> Option<(u64, u64)> {
        let connection = self.backend.shared.topology.single()?.current()?;
        let (least, most) = (connection.clock.now(), connection.clock.at_most());
        Some((least * 1_000, most * 1_000))
    }

    pub(crate) fn is_connected(&self) -> bool {
        let supervisor = self.backend.shared.topology.single();
        supervisor.is_some_and(|supervisor| supervisor.current().is_some())
    }

    /// Whether a request would be sent now.
    pub(crate) fn takes_requests(&self) -> bool {
        let supervisor = self.backend.shared.topology.single();
        let connection = supervisor.and_then(|supervisor| supervisor.current());
        connection.is_some_and(|connection| !connection.has_backlog())
    }

    /// The route of a request whose reply is late after `timeout`, but awaited until `reply_by`.
    fn route<'a>(&'a self, record: &'a str, timeout: Duration, reply_by: Moment) -> Route<'a> {
        let mut route = self.backend.shared.short_route(record, timeout);
        route.reply_by = reply_by;
        route
    }

    /// Waits for a connection.
    pub(crate) async fn connected(&self, limit: Duration) -> Result<(), BackendError> {
        self.backend
            .shared
            .short_route("", limit)
            .connection()
            .await?;
        Ok(())
    }

    /// Calls `connected` whenever a new connection is open, forever.
    pub(crate) async fn watch_connections(&self, connected: impl Fn()) {
        let mut opened = Moment::ZERO;
        while let Some(supervisor) = self.backend.shared.topology.single() {
            opened = supervisor.await_connection_after(opened).await;
            connected();
        }
    }

    /// The `run_id` of the connected server.
    pub(crate) fn run_id(&self) -> Option<String> {
        let connection = self.backend.shared.topology.single()?.current()?;
        Some(connection.run.0.clone())
    }

    /// Tries a lock on the quorum that these nodes belong to.
    pub(crate) async fn try_lock(
        nodes: &[Self],
        quorum: &dyn Backend,
        min_wait: MinWait,
    ) -> Result<(), BackendError> {
        let supervisors = || {
            nodes
                .iter()
                .filter_map(|node| node.backend.shared.topology.single())
        };
        let Some(record) = supervisors().find_map(|it| it.unused_record(&trial::name())) else {
            return Ok(());
        };
        let tried = trial::run(quorum, &record, min_wait).await;
        let connections: Vec<_> = supervisors().filter_map(|it| it.current()).collect();
        let each = connections
            .iter()
            .map(|it| operating::forget_counter(it, &record));
        futures_util::future::join_all(each).await;
        tried
    }

    /// Calls a script that must not run after `until`, and awaits its reply for as long. If `until`
    /// is `None`, each request is valid for `valid` after it is sent. `write` gets that deadline by
    /// the server's clock, and adds the arguments between the keys and the server's run.
    async fn timed<T>(
        &self,
        script: &Script,
        record: &str,
        (valid, until): (Duration, Option<Moment>),
        write: impl Fn(&Connection, u64, &mut Cmd),
        read: impl Fn(&str, &[Value]) -> Option<T>,
    ) -> Result<T, BackendError> {
        let write = |connection: &Connection, command: &mut Cmd| {
            let last = match until {
                Some(until) => connection.clock.before(until),
                None => connection.clock.now() + millis_up(valid),
            };
            keys::write(record, keys::ALONE, command);
            command.write_arg(marker(record).as_bytes());
            write(connection, last, command);
            let (run, started) = &connection.run;
            command.write_arg(run.as_bytes());
            arguments::number(*started, command);
        };
        let shared = &self.backend.shared;
        for _ in 0..=CORRECTIONS {
            let mut route = self.route(record, valid, until.unwrap_or_default());
            let sent = clock::now();
            let called = shared.call(&mut route, script, keys::ALONE + 1, &write);
            let (connection, value) = called.await.map_err(|no| no.error)?;
            let unknown = || connection.unreadable_reply();
            let [word, now, rest @ ..] = reply::sequence(&value).ok_or_else(unknown)? else {
                return Err(unknown());
            };
            let (word, now) = (reply::text(word), reply::number(now));
            let (word, now) = word.zip(now).ok_or_else(unknown)?;
            connection.clock.set(now, clock::now());
            connection.clock.bound(now, sent);
            if word != "STALE" {
                return read(word, rest).ok_or_else(unknown);
            }
            if until.is_some_and(|until| until <= clock::now()) {
                return Err(no_reply(&connection, valid));
            }
        }
        Err(clock_jumps(self.name()))
    }

    /// Acquires the lock on this node under `token`, or joins its queue with the number `arrival`. `forgets`: how long a node that lost its
    /// data doesn't count.
    ///
    /// Each repetition of the request has the same deadline: `until`, by our estimate of the server's clock. A later deadline would let a
    /// repetition run after the withdrawal.
    pub(crate) async fn acquire(
        &self,
        request: &AcquireRequest,
        until: Moment,
        token: FencingToken,
        arrival: u64,
        forgets: Duration,
    ) -> Result<NodeReply, BackendError> {
        let write = |connection: &Connection, last: u64, command: &mut Cmd| {
            arguments::acquire(request, connection, last, command);
            command.write_arg(record::digits(token).as_bytes());
            arguments::number(arrival, command);
            arguments::number(millis_up(forgets), command);
        };
        let read = |word: &str, rest: &[Value]| {
            let number = |place: usize| reply::number(rest.get(place)?);
            let left = || number(0).map(Duration::from_millis);
            Some(match word {
                // with another token, it is the reply to another request
                "HELD" if number(0)? == token.get() => NodeReply::Held,
                "OLD" => NodeReply::Old { last: number(0)? },
                "EMPTY" => NodeReply::Empty { left: left()? },
                "TAKEN" => NodeReply::Taken {
                    left: left()?,
                    owner: OwnerToken::parse(reply::text(rest.get(1)?)?),
                    rank: number(2)?,
                },
                "FULL" => NodeReply::Full {
                    left: left()?,
                    waiting: number(1)?,
                },
                _ => return None,
            })
        };
        let (script, record) = (&self.scripts.acquire, &request.record);
        self.timed(script, record, (request.valid, Some(until)), write, read)
            .await
    }

    /// Gives a lock that was just acquired its whole `lease`. Returns whether the ticket has the lock here.
    pub(crate) async fn extend(
        &self,
        request: &AcquireRequest,
        token: FencingToken,
        lease: Duration,
        reply_by: Moment,
    ) -> Result<bool, BackendError> {
        let shared = &self.backend.shared;
        let mut route = self.route(&request.record, request.valid, reply_by);
        let write = |_: &Connection, command: &mut Cmd| {
            command.write_arg(request.record.as_bytes());
            command.write_arg(record::owned_by(request.ticket, token).as_bytes());
            arguments::number(millis_up(lease), command);
        };
        let called = shared.call(&mut route, &shared.scripts.renew.alone, 1, write);
        let (connection, value) = called.await.map_err(|no| no.error)?;
        let renewed = reply::renewed(&value, token).ok_or_else(|| connection.unreadable_reply())?;
        Ok(renewed == Renewed::Renewed)
    }

    /// The error of a node that isn't connected because it waits for its credentials.
    pub(crate) fn awaits_credentials(&self) -> Option<BackendError> {
        let supervisor = self.backend.shared.topology.single()?;
        Some((supervisor.endpoint()?.awaits_credentials()?).into_error(supervisor.name()))
    }

    /// The error of a node that isn't connected because it waits for the lookup of its name.
    pub(crate) fn awaits_lookup(&self) -> Option<BackendError> {
        let supervisor = self.backend.shared.topology.single()?;
        let failure = supervisor.endpoint()?.awaits_lookup()?;
        Some(failure.into_error(supervisor.name()))
    }

    /// Copies the lock to this node, for a ticket that has it on a majority.
    pub(crate) async fn keep(
        &self,
        request: &AcquireRequest,
        token: FencingToken,
        forgets: Duration,
    ) -> Result<CopyReply, BackendError> {
        let write = |_: &Connection, last: u64, command: &mut Cmd| {
            arguments::ticket(request.ticket, command);
            command.write_arg(record::digits(token).as_bytes());
            let mut text = Text::default();
            record::rest(request, &mut text);
            text.end(command);
            command.write_arg_fmt(millis_up(request.lease));
            command.write_arg_fmt(last);
            command.write_arg_fmt(millis_up(forgets));
        };
        let read = |word: &str, rest: &[Value]| match word {
            "DONE" => Some(CopyReply::Stored),
            "TAKEN" => Some(CopyReply::Taken),
            "EMPTY" => {
                let left = Duration::from_millis(reply::number(rest.first()?)?);
                Some(CopyReply::Empty { left })
            }
            _ => None,
        };
        let (script, record) = (&self.scripts.keep, &request.record);
        self.timed(script, record, (request.valid, None), write, read)
            .await
    }

    /// Removes a ticket's lock or its place in the queue. With `keep`, the lock stays for that long.
    /// Returns whether the ticket had the lock.
    pub(crate) async fn release(
        &self,
        removal: &Removal,
        keep: Option<Duration>,
        (timeout, reply_by): (Duration, Moment),
    ) -> Result<bool, BackendError> {
        let shared = &self.backend.shared;
        let mut route = self.route(&removal.record, timeout, reply_by);
        let write = |_: &Connection, command: &mut Cmd| {
            keys::write(&removal.record, keys::ALONE, command);
            removal.write(command);
            if let Some(keep) = keep {
                command.write_arg_fmt(millis_up(keep));
            }
        };
        let called = shared.call(&mut route, &self.scripts.release, keys::ALONE, write);
        let (connection, value) = called.await.map_err(|no| no.error)?;
        match reply::text(&value) {
            Some("HAD") => Ok(true),
            Some("HAD_NOT") => Ok(false),
            _ => Err(connection.unreadable_reply()),
        }
    }

    /// For how long this node doesn't count yet for the manager's app and environment. If the node
    /// has lost its data, the first request starts that time.
    pub(crate) async fn counts_in(
        &self,
        forgets: Duration,
        timeout: Duration,
    ) -> Result<Duration, BackendError> {
        let supervisor = self.backend.shared.topology.single();
        let Some(record) = supervisor.and_then(|it| it.unused_record(&trial::name())) else {
            return Ok(Duration::ZERO);
        };
        let write = |_: &Connection, _, command: &mut Cmd| {
            arguments::number(millis_up(forgets), command);
        };
        let read = |word: &str, rest: &[Value]| {
            let left = reply::number(rest.first()?).filter(|_| word == "LEFT");
            left.map(Duration::from_millis)
        };
        let script = &self.scripts.quarantine;
        self.timed(script, &record, (timeout, None), write, read)
            .await
    }

    /// Counts this node from now on if it has been without data for less than `young`. Only for a new quorum: no node has any data, so
    /// nothing was lost. Returns whether it counts.
    pub(crate) async fn establish(
        &self,
        record: &str,
        (young, forgets): (Duration, Duration),
        timeout: Duration,
    ) -> Result<bool, BackendError> {
        let write = |_: &Connection, last: u64, command: &mut Cmd| {
            command.write_arg_fmt(last);
            command.write_arg_fmt(millis_up(forgets));
            command.write_arg_fmt(millis_up(young));
        };
        let script = &self.scripts.establish;
        self.timed(script, record, (timeout, None), write, |word, _| {
            Some(word == "DONE")
        })
        .await
    }
}
