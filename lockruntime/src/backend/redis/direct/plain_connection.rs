//! A connection for the requests of one tokio runtime. It does less than the client library's connection, and saves a tenth of the time of
//! a lock that is free. If several callers wait, their requests go to the server as one [group](super::group).
//!
//! ```text
//! caller ── request ──► output ── by the caller, or by the driver if many wait ──► server
//! caller ◄── reply ──── waiting ◄─────────────────────────────────────── driver ◄── server
//! ```
//!
//! 1. The server replies in the order of the requests, so the first reply belongs to the first caller in `waiting`.
//! 2. Only the driver, a task of its own, receives. A caller that isn't polled holds up nobody.
//! 3. If a caller is dropped, its place in `waiting` remains, and the reply is ignored.
//! 4. When the driver ends, or is dropped with its runtime, all callers get an error.
//! 5. The open groups are sent before any other request, when one is full, and at the driver's next turn. There is no timer.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};

use futures_util::future;
use redis::{Cmd, RedisError, Value};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadHalf, WriteHalf};
use tokio::sync::oneshot;

use super::group::{Member, OpenGroup, Outcome, SentGroup};
use crate::backend::redis::connect::Framing;
use crate::os::mutex::lock;

/// Room for the replies that usually arrive together.
const INPUT: usize = 4_096;
/// Up to this many callers send their own requests. If more wait, the driver sends several with one system call.
const SENDERS: usize = 8;
/// A caller also sends if this many bytes are waiting, so that the server has work while other callers still write their requests.
const BATCH: usize = 4_096;
/// If this many callers wait, the next ones form a group.
const CROWD: usize = 2;

/// TCP, TLS, or a Unix socket.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

pub(crate) struct PlainConnection(Arc<Mutex<Pipeline>>);

#[derive(Default)]
struct Pipeline {
    /// `None` when the connection is closed. Dropping it doesn't shut the socket down, which a forked process shares with another one.
    writer: Option<WriteHalf<Box<dyn Socket>>>,
    /// Requests that aren't sent yet.
    output: Vec<u8>,
    /// TLS may have kept a part of what was written.
    needs_flush: bool,
    /// For plain locks, and for calls with `once`.
    groups: [OpenGroup; 2],
    last_group_name: u64,
    /// Who waits for each reply.
    waiting: VecDeque<Waiting>,
    /// How many callers wait, also in `groups`.
    callers: usize,
    driver: Option<Waker>,
}

enum Waiting {
    One(oneshot::Sender<Result<Value, RedisError>>),
    Group(SentGroup),
}

impl PlainConnection {
    /// Starts the driver on the current runtime.
    pub(crate) fn new(socket: Box<dyn Socket>) -> Self {
        let (reader, writer) = tokio::io::split(socket);
        let pipeline = Arc::new(Mutex::new(Pipeline {
            writer: Some(writer),
            ..Pipeline::default()
        }));
        let driver = Driver(Arc::clone(&pipeline));
        #[expect(
            clippy::disallowed_methods,
            reason = "it ends with its connection, or with the runtime"
        )]
        drop(tokio::spawn(driver.run(reader)));
        Self(pipeline)
    }

    /// Sends a command, and waits for its reply. An error of the server is a [`Value::ServerError`].
    pub(crate) async fn send(&self, command: &Cmd) -> Result<Value, RedisError> {
        let (reply, received) = oneshot::channel();
        self.add(|pipeline| {
            pipeline.close_groups();
            command.write_packed_command(&mut pipeline.output);
            pipeline.waiting.push_back(Waiting::One(reply));
            pipeline.callers <= SENDERS || pipeline.output.len() >= BATCH
        });
        received.await.unwrap_or_else(|_| Err(closed()))
    }

    /// Whether the next request should join a group.
    pub(crate) fn is_crowded(&self) -> bool {
        lock(&self.0).callers >= CROWD
    }

    /// Adds a request to the open group. The future doesn't borrow the request.
    pub(crate) fn join(&self, member: &Member<'_>) -> impl Future<Output = Outcome> + use<> {
        let (reply, received) = oneshot::channel();
        self.add(|pipeline| {
            if pipeline.group_for(member).has(member) {
                pipeline.close_groups();
            }
            let callers = pipeline.callers;
            let group = pipeline.group_for(member);
            group.add(member, reply);
            let is_full = group.is_full(callers);
            if is_full {
                pipeline.close_groups();
            }
            is_full
        });
        async { received.await.unwrap_or_else(|_| Outcome::Failed(closed())) }
    }

    /// Adds one caller with `add`, which returns whether to send at once. Drops `add` if the connection is closed.
    fn add(&self, add: impl FnOnce(&mut Pipeline) -> bool) {
        let mut pipeline = lock(&self.0);
        if pipeline.writer.is_none() {
            return;
        }
        pipeline.callers += 1;
        if add(&mut pipeline) {
            // the driver sends the rest, and finds the errors
            let _ = pipeline.poll_write(&mut Context::from_waker(Waker::noop()));
        }
        let driver = pipeline.has_unsent().then(|| pipeline.driver.take());
        drop(pipeline);
        if let Some(driver) = driver.flatten() {
            driver.wake();
        }
    }
}

impl Drop for PlainConnection {
    fn drop(&mut self) {
        close(&self.0);
    }
}

fn closed() -> RedisError {
    io::Error::from(io::ErrorKind::ConnectionReset).into()
}

/// Ends the driver, and the callers that wait.
fn close(pipeline: &Mutex<Pipeline>) {
    let mut closed = std::mem::take(&mut *lock(pipeline));
    // not under the lock, and neither is dropping the rest, because both wake tasks
    if let Some(driver) = closed.driver.take() {
        driver.wake();
    }
}

impl Pipeline {
    fn has_unsent(&self) -> bool {
        !self.output.is_empty() || self.needs_flush || self.groups.iter().any(|it| it.len() > 0)
    }

    fn group_for(&mut self, member: &Member<'_>) -> &mut OpenGroup {
        let [plain, once] = &mut self.groups;
        if member.script.is_once { once } else { plain }
    }

    /// Invariant 5.
    fn close_groups(&mut self) {
        for group in &mut self.groups {
            if group.len() > 0
                && let Some(sent) = group.close(&mut self.last_group_name, &mut self.output)
            {
                self.waiting.push_back(Waiting::Group(sent));
            }
        }
    }

    /// Sends what the socket takes. `None` if the connection is broken or closed.
    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<Option<()>> {
        let Some(writer) = &mut self.writer else {
            return Poll::Ready(None);
        };
        while !self.output.is_empty() {
            let Ok(sent @ 1..) = ready!(Pin::new(&mut *writer).poll_write(context, &self.output))
            else {
                return Poll::Ready(None);
            };
            self.output.drain(..sent);
            self.needs_flush = true;
        }
        if self.needs_flush {
            self.needs_flush = ready!(Pin::new(writer).poll_flush(context)).is_err();
        }
        Poll::Ready((!self.needs_flush).then_some(()))
    }
}

struct Driver(Arc<Mutex<Pipeline>>);

impl Drop for Driver {
    fn drop(&mut self) {
        close(&self.0);
    }
}

impl Driver {
    /// Sends and receives until the connection breaks or is closed.
    async fn run(self, mut reader: ReadHalf<Box<dyn Socket>>) {
        let receiving = pin!(async {
            let mut input = Vec::with_capacity(INPUT);
            let mut framing = Framing::default();
            while let Ok(read @ 1..) = reader.read_buf(&mut input).await {
                if self.deliver(&mut framing, &mut input, read).is_none() {
                    return;
                }
            }
        });
        let mut has_yielded = false;
        let sending = pin!(poll_fn(|context| self.poll_send(&mut has_yielded, context)));
        future::select(receiving, sending).await;
    }

    /// Sends all requests that callers have left. Completes when the connection is closed.
    fn poll_send(&self, has_yielded: &mut bool, context: &mut Context<'_>) -> Poll<()> {
        let mut pipeline = lock(&self.0);
        // tokio runs a task right after the task that woke it. Waking itself puts the driver behind the other callers that are ready.
        if pipeline.has_unsent() && !std::mem::replace(has_yielded, true) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        *has_yielded = false;
        pipeline.driver = Some(context.waker().clone());
        pipeline.close_groups();
        match pipeline.poll_write(context) {
            Poll::Ready(None) => Poll::Ready(()),
            Poll::Ready(Some(())) | Poll::Pending => Poll::Pending,
        }
    }

    /// Gives all complete replies to their callers. The last `new` bytes of `input` have just arrived. `None` if the input isn't what a
    /// Redis sends, or beyond the limits.
    fn deliver(&self, framing: &mut Framing, input: &mut Vec<u8>, new: usize) -> Option<()> {
        let (mut start, mut end) = (0, input.len() - new);
        while end < input.len()
            && let Some(length) = framing.advance(input.get(end..)?).ok()?
        {
            end += length;
            let reply = input.get(start..end)?;
            match self.next_waiting(reply)? {
                // fails if the caller has gone
                Waiting::One(caller) => drop(caller.send(read_reply(reply))),
                Waiting::Group(group) => group.deliver(read_reply(reply)),
            }
            start = end;
        }
        input.drain(..start);
        Some(())
    }

    /// Who waits for this reply (invariant 1).
    fn next_waiting(&self, reply: &[u8]) -> Option<Waiting> {
        let mut pipeline = lock(&self.0);
        let waiting = pipeline.waiting.pop_front()?;
        pipeline.callers -= match &waiting {
            Waiting::One(_) => 1,
            Waiting::Group(group) => group.len(),
        };
        if reply.starts_with(b"-NOSCRIPT") {
            for group in &mut pipeline.groups {
                group.server_has_script = false;
            }
        }
        Some(waiting)
    }
}

/// Reads one complete reply.
fn read_reply(reply: &[u8]) -> Result<Value, RedisError> {
    // a free lock's replies are single strings, and the client library's parser clears 8 KiB for each reply
    if let Some(b'$') = reply.first()
        && let Some(line) = reply.iter().position(|byte| *byte == b'\n')
        && let Some(text) = reply.get(line + 1..reply.len() - 2)
    {
        return Ok(Value::BulkString(text.into()));
    }
    redis::parse_redis_value(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_read_like_the_client_library_does() {
        for reply in ["+OK\r\n", "$-1\r\n", "$0\r\n\r\n", "$5\r\na\r\nb\n\r\n"] {
            let read = redis::parse_redis_value(reply.as_bytes());
            assert_eq!(read_reply(reply.as_bytes()).unwrap(), read.unwrap());
        }
    }
}
