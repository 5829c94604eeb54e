//! Waits until replicas have what was written.
//!
//! `WAIT` blocks its connection, so it has one of its own. One `WAIT` confirms everything that was written before it on that
//! connection. Callers that arrive while it runs therefore form a batch, and the next `WAIT` confirms the whole batch:
//!
//! ```text
//! caller ──► batch ──► all commands, then one WAIT ──► each caller gets its replies
//! ```
//!
//! The caller that gets the `turn` lock sends the batch for all. If that caller is dropped, the others see their channel close and
//! send their commands again. This is safe because the commands may run twice.
//!
//! Payments don't use this type. Its callers bring their own deadlines and a fixed count, while
//! `confirmations.rs` decides its count after each wait, in a task of its own.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::{self, Either};
use redis::aio::MultiplexedConnection;
use redis::{Cmd, Pipeline, RedisError, Value};
use tokio::sync::oneshot;

use crate::os::clock::{self, Moment, millis_up};
use crate::os::mutex::lock;

/// The replies to a caller's commands, and how many replicas have what they wrote.
pub(crate) type Confirmed = (Vec<Value>, u64);

/// A connection for `WAIT`.
pub(crate) struct WaitConnection {
    connection: MultiplexedConnection,
    /// The callers that the next `WAIT` confirms.
    batch: Mutex<Vec<WaitRequest>>,
    /// Held by the caller that sends a batch.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct WaitRequest {
    commands: Vec<Cmd>,
    limit: Duration,
    until: Moment,
    /// `None` if the server isn't a master.
    sender: oneshot::Sender<Result<Option<Confirmed>, RedisError>>,
}

impl WaitConnection {
    pub(crate) fn new(connection: MultiplexedConnection) -> Self {
        Self {
            connection,
            batch: Mutex::default(),
            turn: tokio::sync::Mutex::new(()),
        }
    }

    /// Sends the commands, then waits for the replicas for at most `limit`. An earlier batch may take its time first.
    pub(crate) async fn confirm(
        &self,
        commands: &[Cmd],
        replicas: usize,
        limit: Duration,
    ) -> Result<Option<Confirmed>, RedisError> {
        let until = clock::now() + limit * 2;
        loop {
            let (sender, mut receiver) = oneshot::channel();
            lock(&self.batch).push(WaitRequest {
                commands: commands.to_vec(),
                limit,
                until,
                sender,
            });
            loop {
                match future::select(&mut receiver, Box::pin(self.turn.lock())).await {
                    Either::Left((Ok(reply), _)) => return reply,
                    // the caller that sent the batch was dropped
                    Either::Left((Err(_), _)) => break,
                    Either::Right((_turn, _)) => {
                        let callers = std::mem::take(&mut *lock(&self.batch));
                        self.send(callers, replicas).await;
                    }
                }
            }
        }
    }

    async fn send(&self, callers: Vec<WaitRequest>, replicas: usize) {
        let now = clock::now();
        let left = |caller: &WaitRequest| caller.limit.min(caller.until.since(now));
        let Some(limit) = callers.iter().map(left).max() else {
            return;
        };
        let mut all = Pipeline::new();
        for command in callers.iter().flat_map(|caller| &caller.commands) {
            all.add_command(command.clone());
        }
        // a timeout of 0 would mean forever
        all.cmd("WAIT").arg(replicas).arg(millis_up(limit).max(1));
        let count = all.len();
        let sent = self
            .connection
            .clone()
            .send_packed_commands(&all, 0, count)
            .await;
        match sent {
            Ok(replies) => {
                let mut replies = replies.into_iter();
                let have = match replies.next_back() {
                    Some(Value::Int(have)) => u64::try_from(have).ok(),
                    _ => None,
                };
                for caller in callers {
                    let own = replies.by_ref().take(caller.commands.len()).collect();
                    // fails if the caller is gone
                    drop(caller.sender.send(Ok(have.map(|have| (own, have)))));
                }
            }
            Err(error) => {
                for caller in callers {
                    drop(caller.sender.send(Err(error.clone())));
                }
            }
        }
    }
}
