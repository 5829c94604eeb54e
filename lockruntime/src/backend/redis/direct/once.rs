//! The requests of calls with `once` over a caller's connection. They carry money, so they only
//! take the cases whose replies mean the same however late they are polled. The watchdog sends the rest.
//!
//! 1. An acquire request only grants a new key, or returns a small result. A key with a holder, a
//!    queue or a mark stays untouched, because the manager's own release may have changed those by
//!    the time that the reply is polled.
//! 2. A store only writes while its ticket holds the lock, so a delayed one can't undo a `forget`.
//!    It also serves the waiters, who would otherwise depend on this runtime.
//! 3. A reply only counts while the watchdog has the connection that this one was compared with,
//!    because the server of a later one may lack the lock and its mark.
//! 4. A confirmed store is remembered, so that it is repeated after a failover.
//! 5. After any error, the watchdog repeats the request, and reports what its own reply says. An
//!    acquire request that the server has refused has left no mark, because `once/acquire_fast.lua`
//!    writes that last. Without a reply, or with one that doesn't count, it may have set one.
//!
//! Both futures can be dropped at any point, because the watchdog repeats a request without a reply.

use std::sync::Arc;

use redis::{Cmd, Value};

use super::{RedisCallerConnection, Reply, Sending};
use crate::backend::redis::connect::Connection;
use crate::backend::redis::recent::RecentRelease;
use crate::backend::redis::script::Script;
use crate::backend::redis::{arguments, keys, once, reply};
use crate::backend::{AcquireReply, AcquireRequest, Acquired, ReleaseRequest, Released, Repeat};
use crate::os::clock;
use crate::token::{FencingToken, OwnerToken};

impl RedisCallerConnection {
    pub(super) async fn acquire_once(
        self: Arc<Self>,
        request: AcquireRequest,
        last: u64,
    ) -> Result<AcquireReply, Repeat> {
        let connection = &*self.connection;
        let write = |command: &mut Cmd| {
            self.write_once_keys(&request.record, command);
            arguments::acquire(&request, connection, last, command);
            once::acquire_arguments(&request, command);
        };
        let script = &self.shared.scripts.acquire_once_directly;
        let (reply, main) = self.send_once(script, false, write).await?;
        let (now, acquired) = match reply {
            Reply::Usual(micros) => {
                let token = FencingToken::new(micros);
                let lease = request.lease;
                (micros / 1_000, Acquired::Held { token, lease })
            }
            Reply::Part(Value::BulkString(result)) => {
                let result = result.into();
                return Ok(AcquireReply::new(Ok(Acquired::Done { result }), 0));
            }
            Reply::Part(value) | Reply::Value(value) => {
                if let Some(done) = reply::replayed(&value, request.ticket) {
                    return Ok(AcquireReply::new(Ok(done), 0));
                }
                if let Some(size) = once::large_size(&value) {
                    return Err(Repeat::LargeResult(size));
                }
                if is_untouched(&value, request.ticket) {
                    // The request may have been too late, if the server's clock has jumped.
                    connection.clock.set_like(&main.clock);
                    return Err(Repeat::Untouched);
                }
                match reply::acquired(&value, request.ticket, request.lease) {
                    Some((now, Some(held @ Acquired::Held { .. }))) => (now, held),
                    Some(_) | None => return Err(self.not_for_us(&value)),
                }
            }
        };
        connection.clock.set(now, clock::now());
        Ok(AcquireReply::new(Ok(acquired), 0))
    }

    pub(super) async fn store(
        self: Arc<Self>,
        request: ReleaseRequest,
    ) -> Result<Released, Repeat> {
        let write = |command: &mut Cmd| {
            self.write_once_keys(&request.record, command);
            once::store_arguments(&request, 0, command);
        };
        let script = &self.shared.scripts.store_directly;
        let (reply, main) = self.send_once(script, true, write).await?;
        let released = match reply {
            Reply::Usual(_) => Released::Free,
            Reply::Part(value) | Reply::Value(value) if is_untouched(&value, request.ticket) => {
                return Err(Repeat::Untouched);
            }
            // The result is stored, and the watchdog searches the rest of a long queue.
            Reply::Part(value) | Reply::Value(value) if once::searched_until(&value).is_some() => {
                return Err(Repeat::Answered);
            }
            Reply::Part(value) | Reply::Value(value) => {
                reply::released(&value).ok_or_else(|| self.not_for_us(&value))?
            }
        };
        // Rule 4.
        self.shared.remember(&main, RecentRelease::Lock(request));
        Ok(released)
    }

    fn write_once_keys(&self, record: &str, command: &mut Cmd) {
        let count = self.keys(keys::TO_RELEASE);
        keys::write_with(record, count, count == keys::ALONE, command);
    }

    /// Also returns the watchdog's connection.
    async fn send_once(
        &self,
        script: &Script,
        is_release: bool,
        write: impl Fn(&mut Cmd),
    ) -> Result<(Reply, Arc<Connection>), Repeat> {
        let sending = Sending {
            script,
            group: &self.shared.scripts.group_once,
            is_release,
            keys: match self.keys(keys::TO_RELEASE) {
                keys::ALONE => keys::ALONE + keys::ONCE,
                few => few,
            },
        };
        // Rule 5.
        let reply = self.send(sending, write).await?;
        let reply = reply.map_err(|_refusal| sending.repeat_after_error())?;
        // Rule 3.
        let main = self.current_main().ok_or(Repeat::Answered)?;
        Ok((reply, main))
    }
}

fn is_untouched(value: &Value, ticket: OwnerToken) -> bool {
    matches!(reply::sequence(value), Some([word, owner])
        if reply::text(word) == Some("UNTOUCHED")
            && reply::text(owner).and_then(OwnerToken::parse) == Some(ticket))
}
