//! A connection over plain TCP for the requests of one tokio runtime. It does less than the client library's connection, and saves a tenth
//! of the time of a lock that is free.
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

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use futures_util::future;
use redis::{Cmd, RedisError, Value};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::oneshot;

use super::framing::Framing;
use crate::mutex::lock;

/// Room for the replies that usually arrive together.
const INPUT: usize = 4_096;
/// Up to this many callers send their own requests. If more wait, the driver sends several with one system call.
const SENDERS: usize = 8;
/// A caller also sends if this many bytes are waiting, so that the server has work while other callers still write their requests.
const BATCH: usize = 4_096;

pub(super) struct PlainConnection(Arc<Mutex<Pipeline>>);

struct Pipeline {
    /// `None` when the connection is closed.
    writer: Option<OwnedWriteHalf>,
    /// Requests that aren't sent yet.
    output: Vec<u8>,
    /// The callers that wait for replies.
    waiting: VecDeque<oneshot::Sender<Result<Value, RedisError>>>,
    driver: Option<Waker>,
}

impl PlainConnection {
    /// Starts the driver on the current runtime.
    pub(super) fn new(stream: TcpStream) -> Self {
        let (reader, writer) = stream.into_split();
        let pipeline = Arc::new(Mutex::new(Pipeline {
            writer: Some(writer),
            output: Vec::new(),
            waiting: VecDeque::new(),
            driver: None,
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
    pub(super) async fn send(&self, command: &Cmd) -> Result<Value, RedisError> {
        let (reply, received) = oneshot::channel();
        let driver = {
            let mut pipeline = lock(&self.0);
            if pipeline.writer.is_none() {
                return Err(closed());
            }
            command.write_packed_command(&mut pipeline.output);
            pipeline.waiting.push_back(reply);
            if pipeline.waiting.len() <= SENDERS || pipeline.output.len() >= BATCH {
                pipeline.write_now();
            }
            let unsent = !pipeline.output.is_empty();
            unsent.then(|| pipeline.driver.take()).flatten()
        };
        if let Some(driver) = driver {
            driver.wake();
        }
        received.await.unwrap_or_else(|_| Err(closed()))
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
    let (writer, waiting, driver) = {
        let mut pipeline = lock(pipeline);
        let waiting = std::mem::take(&mut pipeline.waiting);
        (pipeline.writer.take(), waiting, pipeline.driver.take())
    };
    if let Some(writer) = writer {
        // don't shut the socket down: in a forked process, it belongs to the other process
        writer.forget();
    }
    // not under the lock, because this wakes the callers
    drop(waiting);
    if let Some(driver) = driver {
        driver.wake();
    }
}

impl Pipeline {
    /// Sends what the socket takes at once. The driver sends the rest, and finds the errors.
    fn write_now(&mut self) {
        if let Some(writer) = &self.writer
            && let Ok(sent) = writer.try_write(&self.output)
        {
            self.output.drain(..sent);
        }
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
    async fn run(self, mut reader: OwnedReadHalf) {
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
        let Pipeline {
            writer: Some(writer),
            output,
            driver,
            ..
        } = &mut *pipeline
        else {
            return Poll::Ready(());
        };
        // tokio runs a task right after the task that woke it. Waking itself puts the driver behind the other callers that are ready.
        if !output.is_empty() && !std::mem::replace(has_yielded, true) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        *has_yielded = false;
        *driver = Some(context.waker().clone());
        while !output.is_empty() {
            match Pin::new(&mut *writer).poll_write(context, output) {
                Poll::Ready(Ok(sent)) if sent > 0 => drop(output.drain(..sent)),
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => break,
            }
        }
        Poll::Pending
    }

    /// Gives all complete replies to their callers. The last `new` bytes of `input` have just arrived. `None` if the input isn't what a
    /// Redis sends, or beyond the limits.
    fn deliver(&self, framing: &mut Framing, input: &mut Vec<u8>, new: usize) -> Option<()> {
        let (mut start, mut end) = (0, input.len() - new);
        while end < input.len()
            && let Some(length) = framing.advance(input.get(end..)?).ok()?
        {
            end += length;
            let caller = lock(&self.0).waiting.pop_front()?;
            // fails if the caller has gone
            drop(caller.send(read_reply(input.get(start..end)?)));
            start = end;
        }
        input.drain(..start);
        Some(())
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
