//! Requests over the connections of the callers' own runtimes.

pub(super) mod group;
mod once;
pub(super) mod plain_connection;
mod runtime_connections;

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::TryFutureExt;
use redis::{Cmd, RedisError, Value};

use super::connect::{Connection, Supervisor};
use super::recent::RecentRelease;
use super::script::{ARGUMENTS, SIZE, Script};
use super::{RedisShared, arguments, keys, reply, server_error};
use crate::backend::{
    AcquireReply, AcquireRequest, Acquired, BackendError, CallerConnection, CallerConnections,
    FindConnection, Pending, ReleaseRequest, Released, Repeat,
};
use crate::os::clock::{self, Moment, millis_up};
use crate::token::FencingToken;
use group::{GroupScript, Member, Outcome};
use runtime_connections::{RuntimeConnections, is_same};

struct RedisCallerConnections {
    shared: Arc<RedisShared>,
    connections: Arc<RuntimeConnections<Arc<RedisCallerConnection>>>,
}

struct RedisCallerConnection {
    shared: Arc<RedisShared>,
    connection: Arc<Connection>,
    /// The watchdog's connection when this one was made.
    main: Weak<Connection>,
}

/// How a request is sent, alone or in a group.
#[derive(Clone, Copy)]
struct Sending<'a> {
    script: &'a Script,
    group: &'a Arc<GroupScript>,
    is_release: bool,
    keys: usize,
}

impl Sending<'_> {
    /// What is left of a request that the server has answered with an error. A release may have
    /// freed its lock. A failed acquire request has set no mark (`once/acquire_fast.lua`), and at
    /// worst a lock that ends with its lease. It isn't withdrawn, because a server that refuses
    /// writes would refuse that too, for as long as a shutdown waits.
    fn repeat_after_error(self) -> Repeat {
        if self.is_release {
            Repeat::Answered
        } else {
            Repeat::Untouched
        }
    }
}

/// The reply to a request that was sent alone or in a group.
enum Reply {
    /// See [`Outcome::Usual`].
    Usual(u64),
    /// The request's own part of its group's reply.
    Part(Value),
    Value(Value),
}

/// The one server that has all keys.
struct Server(Arc<RedisShared>);

impl AsRef<Supervisor> for Server {
    fn as_ref(&self) -> &Supervisor {
        let supervisor = self.0.topology.single();
        supervisor.expect("callers have connections only if there is one server")
    }
}

impl RedisShared {
    /// `None` for a cluster, or if replicas must confirm grants.
    pub(super) fn caller_connections(self: &Arc<Self>) -> Option<CallerConnections> {
        let one = self.replicas.is_none()
            && self
                .topology
                .single()
                .and_then(Supervisor::endpoint)
                .is_some();
        one.then(|| {
            CallerConnections(Arc::new(RedisCallerConnections {
                shared: Arc::clone(self),
                connections: RuntimeConnections::new(),
            }))
        })
    }
}

impl FindConnection for RedisCallerConnections {
    fn here(&self) -> Option<Arc<dyn CallerConnection>> {
        let main = self.shared.topology.single()?.current()?;
        let server = || Server(Arc::clone(&self.shared));
        let connection = (self.connections).current(main, server, |server, connection, main| {
            let shared = Arc::clone(&server.0);
            Arc::new(RedisCallerConnection {
                shared,
                connection,
                main,
            })
        })?;
        Some(connection)
    }

    fn takes_once(&self) -> bool {
        true
    }

    fn is_stuck(&self, sent: Moment) -> bool {
        // Without the watchdog's connection, no reply on another one counts.
        let Some(main) = self.shared.topology.single().and_then(Supervisor::current) else {
            return true;
        };
        // Nor does a reply on a connection that belongs to an earlier one. Other callers' replies
        // soon end, because a late request keeps new ones away from these connections.
        main.opened > sent || main.overtakes(sent.max(self.connections.last_reply()))
    }
}

impl RedisCallerConnection {
    /// The error of a request that wasn't executed. If the server may have executed it, it is repeated.
    fn failed(&self, error: RedisError) -> Result<BackendError, Repeat> {
        if server_error::may_have_run(&error) {
            return Err(Repeat::InDoubt);
        }
        Ok(server_error::failed(self.connection.address(), error))
    }

    /// The watchdog repeats the request, because the lock is shared and needs another script. Any other
    /// reply here belongs to another request, so the connection is replaced.
    fn not_for_us(&self, value: &Value) -> Repeat {
        if reply::is_shared(value) {
            return Repeat::Answered;
        }
        drop(self.connection.unreadable_reply());
        Repeat::InDoubt
    }

    /// How many keys a request names: `few` if the server allows that.
    fn keys(&self, few: usize) -> usize {
        if self.connection.takes_few_keys {
            few
        } else {
            keys::ALONE
        }
    }

    /// For a plain lock's request with this many keys.
    fn plain<'a>(&'a self, script: &'a Script, keys: usize) -> Sending<'a> {
        Sending {
            script,
            group: &self.shared.scripts.group,
            is_release: keys == keys::TO_RELEASE,
            keys,
        }
    }

    /// Sends a request: in a group if several callers wait, or else alone.
    async fn send(
        &self,
        sending: Sending<'_>,
        write: impl Fn(&mut Cmd),
    ) -> Result<Result<Reply, BackendError>, Repeat> {
        let connection = &*self.connection;
        let Sending { script, keys, .. } = sending;
        if keys < keys::ALONE && connection.is_crowded() && self.shared.takes_batches() {
            let joined = {
                let mut words = Cmd::with_capacity(ARGUMENTS, SIZE);
                write(&mut words);
                connection.join(&Member {
                    script: sending.group,
                    is_release: sending.is_release,
                    words: &words,
                    keys,
                })
            };
            match joined.await {
                Outcome::Usual(micros) => return Ok(Ok(Reply::Usual(micros))),
                Outcome::Own(value) => return Ok(Ok(Reply::Part(value))),
                // not by the watchdog, which assumes that the request before its own may have released the lock
                Outcome::Failed(error) if server_error::is_before_a_script(&error) => {
                    self.shared.refuses_batches(server_error::kind_of(&error));
                }
                Outcome::Again => return Err(sending.repeat_after_error()),
                Outcome::Failed(error) => {
                    self.failed(error)?;
                    return Err(sending.repeat_after_error());
                }
                Outcome::Unreadable => return Err(self.not_for_us(&Value::Nil)),
            }
        }
        Ok(match script.call(connection, false, keys, write).await {
            Ok(value) => Ok(Reply::Value(value)),
            Err(error) => Err(self.failed(error)?),
        })
    }

    /// The watchdog's connection, if it is still the one that this one was compared with. Otherwise
    /// the watchdog may use another server by now.
    fn current_main(&self) -> Option<Arc<Connection>> {
        let main = self.shared.topology.single().and_then(Supervisor::current);
        main.filter(|main| is_same(&self.main, main))
    }
}

impl CallerConnection for RedisCallerConnection {
    fn last_execution(&self, valid: Duration) -> u64 {
        self.connection.clock.now() + millis_up(valid)
    }

    fn acquire(self: Arc<Self>, request: AcquireRequest, last: u64) -> Pending<AcquireReply> {
        if request.once {
            return Pending::Later(Box::pin(self.acquire_once(request, last)));
        }
        Pending::Later(Box::pin(async move {
            let (script, connection) = (&self.shared.scripts.acquire.alone, &*self.connection);
            let count = self.keys(keys::TO_ACQUIRE);
            let write = |command: &mut Cmd| {
                keys::write(&request.record, count, command);
                arguments::acquire(&request, connection, last, command);
            };
            let reply = match self.send(self.plain(script, count), write).await? {
                Ok(reply) => reply,
                Err(error) => return Ok(AcquireReply::new(Err(error), 0)),
            };
            if self.current_main().is_none() {
                return Err(Repeat::Answered);
            }
            let (now, acquired) = match reply {
                Reply::Usual(micros) => {
                    let (token, lease) = (FencingToken::new(micros), request.lease);
                    (micros / 1_000, Some(Acquired::Held { token, lease }))
                }
                Reply::Part(value) | Reply::Value(value) => {
                    reply::acquired(&value, request.ticket, request.lease)
                        .ok_or_else(|| self.not_for_us(&value))?
                }
            };
            // if the request came too late, the watchdog sends it again
            connection.clock.set(now, clock::now());
            Ok(AcquireReply::new(Ok(acquired.ok_or(Repeat::Answered)?), 0))
        }))
    }

    fn release(
        self: Arc<Self>,
        request: ReleaseRequest,
    ) -> Pending<Result<Released, BackendError>> {
        if request.result.is_some() {
            return Pending::Later(Box::pin(self.store(request).map_ok(Ok)));
        }
        Pending::Later(Box::pin(async move {
            let scripts = &self.shared.scripts.release;
            // a group has no room for the time to keep the lock
            let count = request
                .keep
                .map_or(self.keys(keys::TO_RELEASE), |_| keys::ALONE);
            let (mut script, mut count) = (&scripts.alone, count);
            let released = loop {
                let write = |command: &mut Cmd| {
                    keys::write(&request.record, count, command);
                    arguments::release(&request, command);
                };
                match self.send(self.plain(script, count), write).await? {
                    // not by the watchdog, which assumes that the request before its own may have released the lock
                    Ok(Reply::Part(value) | Reply::Value(value))
                        if count < keys::SHARED && reply::is_shared(&value) =>
                    {
                        (script, count) = (&scripts.shared, keys::SHARED);
                    }
                    Ok(Reply::Part(value) | Reply::Value(value)) => {
                        break reply::released(&value).ok_or_else(|| self.not_for_us(&value))?;
                    }
                    Ok(Reply::Usual(_)) => break Released::Free,
                    Err(error) => return Ok(Err(error)),
                }
            };
            // a server that is no longer the master can't hand the lock off
            let main = self.current_main().ok_or(Repeat::Answered)?;
            self.shared.remember(&main, RecentRelease::Lock(request));
            Ok(Ok(released))
        }))
    }

    fn timed_out(&self) {
        self.connection.timed_out();
    }
}
