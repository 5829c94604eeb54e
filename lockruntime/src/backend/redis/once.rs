//! The requests of calls with `once`: they also set and settle marks, and store results. See the scripts in `scripts/once/`.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use redis::{Cmd, RedisWrite, Value};
use tokio::sync::SemaphorePermit;

use super::connect::Connection;
use super::{NoReply, RedisShared, arguments, keys, label, reply, server_error};
use crate::backend::{AcquireReply, AcquireRequest, AttemptEnd, BackendError, ReleaseRequest};
use crate::os::clock::millis_up;
use crate::stored::LARGE_RESULT;
use crate::token::OwnerToken;

/// How many bytes of large results may be on their way at once; a larger one goes alone. Redis closes a connection with a subscription if
/// 8 MB wait in its output buffer for a minute, or 32 MB at any time, and that connection renews the leases too. The largest window of small
/// results is 4 MB.
pub(super) const LARGE_AT_ONCE: u32 = 2 * 1_024 * 1_024;

/// How long a lock's result and its last mark of an interrupted attempt are still kept.
pub(super) struct Left {
    pub(super) result: Option<Duration>,
    pub(super) mark: Option<Duration>,
    pub(super) mark_start: Option<SystemTime>,
}

/// The arguments that follow those of an acquire request.
pub(super) fn acquire_arguments(request: &AcquireRequest, command: &mut Cmd) {
    for number in [request.mark.map(millis_up), request.waited_as] {
        match number {
            Some(number) => arguments::number(number, command),
            None => command.write_arg(b""),
        }
    }
    command.write_arg(&label::write(&request.label));
}

/// The arguments of `store.lua`.
pub(super) fn store_arguments(request: &ReleaseRequest, searched: u64, command: &mut Cmd) {
    arguments::release(request, command);
    match (request.attempt, request.date) {
        (Some(AttemptEnd::Succeeded), Some(date)) if date.is_repeated => {
            command.write_arg_fmt(format_args!("repeated {}", date.micros / 1_000));
        }
        (Some(AttemptEnd::Succeeded), _) => command.write_arg(b"succeeded"),
        (Some(AttemptEnd::Failed), _) => command.write_arg(b"failed"),
        (Some(AttemptEnd::Interrupted), _) => {
            command.write_arg(&[&b"interrupted "[..], &label::write(&request.label)].concat());
        }
        (None, _) => command.write_arg(b""),
    }
    let result = request.result.as_ref();
    command.write_arg(result.map_or(&[], |result| &result.text));
    arguments::number(result.map_or(0, |result| millis_up(result.keep)), command);
    arguments::number(searched, command);
}

/// The size of a result, if the reply to an acquire request says that it is large.
pub(super) fn large_size(value: &Value) -> Option<NonZeroU32> {
    match reply::sequence(value)? {
        [word, size] if reply::text(word) == Some("LARGE") => {
            NonZeroU32::new(reply::number(size)?.try_into().ok()?)
        }
        _ => None,
    }
}

/// Converts a reply that has no outcome. Unless the script has failed after its grant, it belongs
/// to another request, and the server may execute ours until `last`.
pub(super) fn read_failure(
    connection: &Connection,
    value: &Value,
    ticket: OwnerToken,
    last: u64,
) -> AcquireReply {
    if let Some([word, error, owner]) = reply::sequence(value)
        && reply::text(word) == Some("FAILED")
        && reply::text(owner).and_then(OwnerToken::parse) == Some(ticket)
    {
        let text = reply::text(error).unwrap_or_default();
        let error = server_error::replied(connection.address(), text);
        return AcquireReply {
            was_granted: true,
            ..AcquireReply::new(Err(error), 0)
        };
    }
    AcquireReply::new(Err(connection.unreadable_reply()), last)
}

/// The last arrival number that a release has searched, if it replies that the queue is longer.
pub(super) fn searched_until(value: &Value) -> Option<u64> {
    match reply::sequence(value)? {
        [word, number] if reply::text(word) == Some("MORE") => reply::number(number),
        _ => None,
    }
}

/// Whether the reply to an acquire request says that the ticket holds the lock, and that another one has a mark.
/// Also returns the header of that mark.
pub(super) fn found_mark(value: &Value) -> (bool, Option<Arc<[u8]>>) {
    match reply::sequence(value) {
        Some([word, _, _, Value::Int(1), header, _]) if reply::text(word) == Some("HELD") => {
            (true, label::read_header(header))
        }
        Some(_) | None => (false, None),
    }
}

impl RedisShared {
    /// Waits until this many bytes of a large result may be on their way.
    pub(super) async fn reserve_room(
        &self,
        size: impl TryInto<u32>,
    ) -> Option<SemaphorePermit<'_>> {
        let room = size.try_into().unwrap_or(u32::MAX).min(LARGE_AT_ONCE);
        // the semaphore is never closed
        self.large_results.acquire_many(room).await.ok()
    }

    /// Sends an acquire request with these `arguments` when there is room for a large result.
    pub(super) async fn acquire_large(
        &self,
        request: &AcquireRequest,
        size: NonZeroU32,
        arguments: impl Fn(&Connection, &mut Cmd),
    ) -> Result<(Arc<Connection>, Value), NoReply> {
        let _room = self.reserve_room(size.get()).await;
        let mut route = self.route(&request.record, request.valid, request.patience);
        route.large_result = size.get().into();
        let write = |connection: &Connection, command: &mut Cmd| {
            arguments(connection, command);
            command.arg("large");
        };
        self.call_either(
            &mut route,
            &self.scripts.acquire_once,
            request.sharing,
            write,
        )
        .await
    }

    /// Releases a lock, and ends its attempt. A long queue takes several calls, so that none keeps the server busy for long.
    pub(super) async fn end_attempt(
        &self,
        request: &ReleaseRequest,
    ) -> Result<(Arc<Connection>, Value), BackendError> {
        let size = (request.result.as_ref()).map_or(0, |result| result.text.len());
        let mut searched = 0;
        loop {
            let mut route = self.route(&request.record, request.timeout, request.patience);
            if size > LARGE_RESULT {
                route.large_result = size as u64;
            }
            let write = |_: &Connection, command: &mut Cmd| {
                store_arguments(request, searched, command);
            };
            let called = self.call_either(
                &mut route,
                &self.scripts.release_once,
                request.sharing,
                write,
            );
            let (connection, value) = called.await.map_err(|no| no.error)?;
            match searched_until(&value) {
                Some(number) if number > searched => searched = number,
                Some(_) => return Err(connection.unreadable_reply()),
                None => return Ok((connection, value)),
            }
        }
    }

    /// Reads what is kept of a lock's attempts, and with `forget` deletes it.
    pub(super) async fn left(&self, record: &str, forget: bool) -> Result<Left, BackendError> {
        // The tombstone can miss a repetition if `forget` follows its result at once.
        if forget {
            self.recent.forget_results(record);
        }
        let mut route = self.query_route(record);
        let write = |_: &Connection, command: &mut Cmd| {
            keys::write_with(record, keys::ALONE, true, command);
            command.arg(if forget { "forget" } else { "" });
        };
        let called = self.call(
            &mut route,
            &self.scripts.result,
            keys::ALONE + keys::ONCE,
            write,
        );
        let (connection, value) = called.await.map_err(|no| no.error)?;
        let Some([result, mark, start]) = reply::sequence(&value) else {
            return Err(connection.unreadable_reply());
        };
        let [result, mark] =
            [result, mark].map(|left| reply::number(left).map(Duration::from_millis));
        Ok(Left {
            result,
            mark,
            mark_start: label::read_start(start),
        })
    }
}
