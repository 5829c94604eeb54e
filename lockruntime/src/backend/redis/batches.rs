//! Heartbeats and renewals: many in one call if one server has all keys.
//!
//! A sharded service behind one address looks like one server until it refuses such a call. From then on, each lock has its own call.

use std::future::Future;
use std::pin::pin;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use redis::{Cmd, RedisWrite, Value};

use super::connect::{Connection, Wait};
use super::reply::{self, HeartbeatPart};
use super::{RedisShared, keys, no_reply, record, server_error};
use crate::backend::{
    BackendError, BackendErrorKind, HeartbeatReply, HeartbeatRequest, RenewRequest, Renewed,
    Replies,
};
use crate::os::clock::{self, millis_up};

/// The largest batch for one call. The server can't do anything else meanwhile.
const MANY: usize = 100;
/// How many unfinished batches are tried for a renewal.
const OPEN: usize = 4;

/// Requests for one call, each with its index in the batch.
type Together<'a, T> = Vec<(usize, &'a T)>;

/// Groups renewals into calls.
fn together(batch: &[RenewRequest]) -> Vec<Together<'_, RenewRequest>> {
    let mut calls: Vec<Together<'_, RenewRequest>> = Vec::new();
    for (index, renew) in batch.iter().enumerate() {
        let fits = |call: &&mut Together<'_, RenewRequest>| {
            call.len() < MANY
                && call
                    .first()
                    .is_some_and(|(_, first)| goes_with(renew, first))
        };
        match calls.iter_mut().rev().take(OPEN).find(fits) {
            Some(call) => call.push((index, renew)),
            None => calls.push(vec![(index, renew)]),
        }
    }
    calls
}

fn goes_with(one: &RenewRequest, other: &RenewRequest) -> bool {
    one.sharing.is_alone()
        && other.sharing.is_alone()
        && one.lease == other.lease
        && one.timeout == other.timeout
}

impl RedisShared {
    /// Whether one call may have the keys of several locks.
    pub(super) fn takes_batches(&self) -> bool {
        let single = self.topology.single();
        single.is_some_and(|server| !server.is_sharded.load(Ordering::Relaxed))
    }

    /// Takes the error of a call for several locks. Returns whether the server refuses all such calls.
    pub(super) fn refuses_batches(&self, kind: BackendErrorKind) -> bool {
        let server = self.topology.single();
        let server = server.filter(|_| kind == BackendErrorKind::Unsupported);
        server
            .inspect(|server| server.is_sharded.store(true, Ordering::Relaxed))
            .is_some()
    }

    pub(super) async fn heartbeats(
        &self,
        batch: &[HeartbeatRequest],
        replies: &Replies<HeartbeatReply>,
    ) {
        let (shared, alone): (Together<'_, _>, Together<'_, _>) = batch
            .iter()
            .enumerate()
            .partition(|(_, request)| request.shares);
        // a cluster needs no batches: its connections send requests together if they are written at the same time
        let many = if self.takes_batches() { MANY } else { 1 };
        let calls = alone.chunks(many).chain(shared.chunks(many));
        all(calls.map(async |requests| {
            let shares = requests.iter().any(|(_, request)| request.shares);
            let rest = self.heartbeat_all(requests, shares, replies).await;
            self.heartbeat_all(&rest, true, replies).await;
        }))
        .await;
    }

    /// Like [`heartbeat_together`](Self::heartbeat_together), but one by one if the server refuses them together.
    async fn heartbeat_all<'a>(
        &self,
        requests: &[(usize, &'a HeartbeatRequest)],
        shares: bool,
        replies: &Replies<HeartbeatReply>,
    ) -> Together<'a, HeartbeatRequest> {
        if let Some(rest) = self.heartbeat_together(requests, shares, replies).await {
            return rest;
        }
        let each = requests.chunks(1);
        let each = each.map(|one| self.heartbeat_together(one, shares, replies));
        join_all(each)
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }

    /// Sends heartbeats in one call, with the script for shared locks if `shares`. The other script skips shared locks: this returns
    /// their requests. `None` if the server takes no calls for several locks.
    async fn heartbeat_together<'a>(
        &self,
        requests: &[(usize, &'a HeartbeatRequest)],
        shares: bool,
        replies: &Replies<HeartbeatReply>,
    ) -> Option<Together<'a, HeartbeatRequest>> {
        let mut rest = Vec::new();
        // a waiter with a short lease must not shorten the timeout of the others
        let Some((_, longest)) = requests.iter().max_by_key(|(_, request)| request.timeout) else {
            return Some(rest);
        };
        let mut route = self.short_route(&longest.record, longest.timeout);
        let (script, count) = if shares {
            (&self.scripts.heartbeat.shared, keys::SHARED)
        } else {
            (&self.scripts.heartbeat.alone, keys::ALONE)
        };
        let write = |_: &Connection, command: &mut Cmd| {
            for (_, request) in requests {
                keys::write(&request.record, count, command);
            }
            command.write_arg_fmt(longest.process);
            command.write_arg_fmt(millis_up(longest.presence_timeout));
        };
        let called = self.call(&mut route, script, count * requests.len(), write);
        let parts = (called.await.map_err(|no| no.error)).and_then(|(connection, value)| {
            let read = reply::heartbeat(&value).filter(|(_, parts)| parts.len() == requests.len());
            let (now, parts) = read.ok_or_else(|| connection.unreadable_reply())?;
            connection.clock.set(now, clock::now());
            Ok(parts)
        });
        if let Err(error) = &parts
            && requests.len() > 1
            && self.refuses_batches(error.kind())
        {
            return None;
        }
        let parts = parts.inspect_err(|error| fail(requests, replies, || error.again()));
        for (&(index, request), part) in requests.iter().zip(parts.unwrap_or_default()) {
            match part {
                HeartbeatPart::Reply(reply) => replies.report(index, Ok(reply)),
                HeartbeatPart::Shared => rest.push((index, request)),
            }
        }
        Some(rest)
    }

    pub(super) async fn renewals(&self, batch: &[RenewRequest], replies: &Replies<Renewed>) {
        let one_server = self.takes_batches() && self.replicas.is_none();
        if !one_server {
            // each request has its own route, so a blocked or missing server doesn't delay the others
            let each = batch.iter().enumerate();
            return all(each.map(|(index, renew)| self.renew(index, renew, replies))).await;
        }
        let calls = together(batch).into_iter();
        all(calls.map(|renewals| self.renew_together(renewals, replies))).await;
    }

    async fn renew_together(
        &self,
        renewals: Together<'_, RenewRequest>,
        replies: &Replies<Renewed>,
    ) {
        let renewed = match renewals[..] {
            [] | [_] => false,
            [(_, first), ..] => self.renew_at_once(first, &renewals, replies).await,
        };
        if !renewed {
            let each = renewals.into_iter();
            all(each.map(|(index, renew)| self.renew(index, renew, replies))).await;
        }
    }

    /// Reports like [`renew`](RedisShared::renew). Returns false if the server replies with an error, which may concern only one of the locks.
    async fn renew_at_once(
        &self,
        first: &RenewRequest,
        renewals: &[(usize, &RenewRequest)],
        replies: &Replies<Renewed>,
    ) -> bool {
        let mut route = self.short_route(&first.record, first.timeout);
        let connection = match route.connection_to_renew().await {
            Ok(connection) => connection,
            Err(error) => {
                fail(renewals, replies, || error.again());
                return true;
            }
        };
        let write = |command: &mut Cmd| {
            for (_, renew) in renewals {
                command.arg(&*renew.record);
            }
            command.arg(millis_up(first.lease));
            for (_, renew) in renewals {
                command.arg(record::owned_by(renew.ticket, renew.token));
            }
        };
        let script = &self.scripts.renew_many;
        let mut call = pin!(script.call(&connection, false, renewals.len(), write));
        let wait = Wait::new(first.timeout);
        match connection.await_reply(wait, &mut call, || {}).await {
            Some(Ok(value)) => report(&connection, &value, renewals, replies),
            Some(Err(error)) => {
                self.refuses_batches(server_error::kind_of(&error));
                return false;
            }
            None => {
                fail(renewals, replies, || no_reply(&connection, first.timeout));
                if let Some(Ok(value)) = connection.await_late_reply(first.lease, call).await {
                    report(&connection, &value, renewals, replies);
                }
            }
        }
        true
    }
}

/// Reports an error for each request of a call.
fn fail<R, T>(requests: &[(usize, R)], replies: &Replies<T>, error: impl Fn() -> BackendError) {
    for (index, _) in requests {
        replies.report(*index, Err(error()));
    }
}

fn report(
    connection: &Connection,
    reply: &Value,
    renewals: &[(usize, &RenewRequest)],
    replies: &Replies<Renewed>,
) {
    // a reply of another length belongs to another request
    let values = reply::sequence(reply).filter(|values| values.len() == renewals.len());
    let values = values.unwrap_or_default();
    for (place, (index, request)) in renewals.iter().enumerate() {
        let renewed = values
            .get(place)
            .and_then(|value| reply::renewed(value, request.token));
        let renewed = renewed.ok_or_else(|| connection.unreadable_reply());
        replies.report(*index, renewed);
    }
}

/// Runs futures concurrently.
async fn all(futures: impl Iterator<Item = impl Future<Output = ()>>) {
    let mut running: FuturesUnordered<_> = futures.collect();
    while running.next().await.is_some() {}
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::options::Sharing;
    use crate::token::{FencingToken, OwnerToken, ProcessId};

    fn renew(lease: u64, sharing: Sharing) -> RenewRequest {
        RenewRequest {
            record: "r".into(),
            ticket: OwnerToken::new(ProcessId::random()),
            sharing,
            token: FencingToken::new(1),
            lease: Duration::from_secs(lease),
            timeout: Duration::from_secs(1),
        }
    }

    #[test]
    fn those_alike_go_together_and_each_goes_once() {
        let alone = |lease| renew(lease, Sharing::Alone);
        let mut batch: Vec<_> = (0..250).map(|number| alone(10 + number % 2)).collect();
        batch.push(renew(10, Sharing::Read));
        batch.push(renew(10, Sharing::Read));
        let calls = together(&batch);
        let lengths: Vec<_> = calls.iter().map(Vec::len).collect();
        assert_eq!(lengths, [100, 100, 25, 25, 1, 1]);
        let mut places: Vec<_> = calls.iter().flatten().map(|(index, _)| *index).collect();
        places.sort_unstable();
        assert!(places.into_iter().eq(0..batch.len()));
    }
}
