//! Requests over the connections of the callers' own runtimes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use redis::{Cmd, RedisError, Value};

use super::connect::{Connection, Endpoint, RuntimeConnections, Supervisor, is_same};
use super::recent::RecentRelease;
use super::{RedisShared, arguments, keys, reply, server_error};
use crate::backend::{
    AcquireReply, AcquireRequest, BackendError, CallerConnection, CallerConnections,
    FindConnection, Pending, ReleaseRequest, Released,
};
use crate::clock::{self, millis_up};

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

/// The one server that has all keys.
struct Server(Arc<RedisShared>);

impl AsRef<Endpoint> for Server {
    fn as_ref(&self) -> &Endpoint {
        let endpoint = self.0.endpoint();
        endpoint.expect("callers have connections only if there is one server")
    }
}

impl RedisShared {
    fn endpoint(&self) -> Option<&Endpoint> {
        self.topology.single()?.endpoint()
    }

    /// `None` for a cluster, or if replicas must confirm grants.
    pub(super) fn caller_connections(self: &Arc<Self>) -> Option<CallerConnections> {
        let one = self.replicas.is_none() && self.endpoint().is_some();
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
}

impl RedisCallerConnection {
    /// The error of a request that wasn't executed. `None` if the server may have executed it.
    fn failed(&self, error: RedisError) -> Option<BackendError> {
        let settled = !server_error::may_have_run(&error);
        settled.then(|| server_error::failed(self.connection.address(), error))
    }

    /// `None`, so that the watchdog repeats the request: the lock is shared and needs another script. Any other reply here belongs to
    /// another request, so the connection is replaced.
    fn not_for_us<T>(&self, value: &Value) -> Option<T> {
        if !reply::is_shared(value) {
            drop(self.connection.unreadable_reply());
        }
        None
    }

    /// Whether the watchdog still has the connection that this one was compared with. Otherwise it may use another server by now.
    fn is_current(&self) -> bool {
        let main = self.shared.topology.single().and_then(Supervisor::current);
        main.is_some_and(|main| is_same(&self.main, &main))
    }
}

impl CallerConnection for RedisCallerConnection {
    fn last_execution(&self, valid: Duration) -> u64 {
        self.connection.clock.now() + millis_up(valid)
    }

    fn acquire(self: Arc<Self>, request: AcquireRequest, last: u64) -> Pending<AcquireReply> {
        Pending::Later(Box::pin(async move {
            let (script, connection) = (&self.shared.scripts.acquire.alone, &*self.connection);
            let write = |command: &mut Cmd| {
                keys::write(&request.record, keys::ALONE, command);
                arguments::acquire(&request, connection, last, command);
            };
            let value = script.call(connection, false, keys::ALONE, write);
            let value = match value.await {
                Ok(value) => value,
                Err(error) => return Some(AcquireReply::new(Err(self.failed(error)?), 0)),
            };
            if !self.is_current() {
                return None;
            }
            let Some((now, acquired)) = reply::acquired(&value, request.ticket, request.lease)
            else {
                return self.not_for_us(&value);
            };
            // if the request came too late, the watchdog sends it again
            connection.clock.set(now, clock::now());
            Some(AcquireReply::new(Ok(acquired?), 0))
        }))
    }

    fn release(
        self: Arc<Self>,
        request: ReleaseRequest,
    ) -> Pending<Result<Released, BackendError>> {
        Pending::Later(Box::pin(async move {
            let scripts = &self.shared.scripts.release;
            let (mut script, mut count) = (&scripts.alone, keys::ALONE);
            let value = loop {
                let write = |command: &mut Cmd| {
                    keys::write(&request.record, count, command);
                    arguments::release(&request, command);
                };
                match script.call(&self.connection, false, count, write).await {
                    // not by the watchdog, which assumes that the request before its own may have released the lock
                    Ok(value) if count == keys::ALONE && reply::is_shared(&value) => {
                        (script, count) = (&scripts.shared, keys::SHARED);
                    }
                    value => break value,
                }
            };
            let released = match value {
                Ok(value) => match reply::released(&value) {
                    Some(released) => released,
                    None => return self.not_for_us(&value),
                },
                Err(error) => return Some(Err(self.failed(error)?)),
            };
            // a server that is no longer the master can't hand the lock off
            if !self.is_current() {
                return None;
            }
            self.shared.recent.add(RecentRelease::Lock(request));
            Some(Ok(released))
        }))
    }

    fn timed_out(&self) {
        self.connection.timed_out();
    }
}
