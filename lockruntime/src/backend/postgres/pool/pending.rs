//! One request, from the pool's queue to its reply. If it is dropped in the queue, it is never sent.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::oneshot;

use super::Pool;
use crate::backend::Patience;
use crate::backend::postgres::failure::Failure;
use crate::backend::postgres::queue::{Job, Kind};
use crate::backend::postgres::value::{Id, Row, Value, odd};
use crate::error::BackendErrorKind;
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;

/// How one request waits for its reply.
#[derive(Clone, Copy)]
pub(in crate::backend::postgres) struct Wait {
    /// After this time the reply is late.
    timeout: Duration,
    /// A late reply is still awaited until then.
    reply_by: Moment,
}

impl Wait {
    /// A wait that ends with its timeout.
    pub(in crate::backend::postgres) fn new(timeout: Duration) -> Self {
        Self::patient(timeout, Patience::default())
    }

    pub(in crate::backend::postgres) fn patient(timeout: Duration, patience: Patience) -> Self {
        let reply_by = patience.reply_by;
        Self { timeout, reply_by }
    }
}

pub(in crate::backend::postgres) struct Pending<'a> {
    pool: &'a Pool,
    queued: Moment,
    limit: Duration,
    sent: Arc<AtomicBool>,
    reply: oneshot::Receiver<Result<Vec<Row>, Failure>>,
}

impl<'a> Pending<'a> {
    pub(super) fn new(pool: &'a Pool, kind: Kind, id: Id, values: Vec<Value>, wait: Wait) -> Self {
        let (sender, reply) = oneshot::channel();
        let sent = Arc::default();
        let queued = clock::now();
        let limit = wait.timeout.max(wait.reply_by.since(queued));
        let limit = pool.min_wait.raise(limit);
        lock(&pool.queue).push(Job {
            kind,
            id,
            values,
            queued,
            deadline: queued + limit,
            timeout: wait.timeout,
            sent: Arc::clone(&sent),
            reply: sender,
        });
        pool.work.notify_waiters();
        Self {
            pool,
            queued,
            limit,
            sent,
            reply,
        }
    }

    /// Whether it was sent, and its reply can still arrive.
    pub(in crate::backend::postgres) fn is_at_server(&self) -> bool {
        self.sent.load(Ordering::Relaxed) && !self.reply.is_terminated()
    }

    /// Allows another call of [`row`](Self::row) if the request [is at the server](Self::is_at_server).
    pub(in crate::backend::postgres) fn wait_longer(&mut self, time: Duration) {
        self.limit += time;
    }

    pub(super) async fn rows(&mut self) -> Result<Vec<Row>, Failure> {
        let left = (self.queued + self.limit).since(clock::now());
        if let Some(Ok(reply)) = clock::within(left, &mut self.reply).await {
            return reply;
        }
        let waited = clock::now().since(self.queued).min(self.limit);
        let message = format!("no reply within {} ms", waited.as_millis());
        Err(Failure {
            error: self.pool.error(BackendErrorKind::Timeout, &message),
            in_doubt: self.sent.load(Ordering::Relaxed),
        })
    }

    /// The reply to a request in a batch.
    pub(in crate::backend::postgres) async fn row(&mut self) -> Result<Row, Failure> {
        let row = self.rows().await?.pop().ok_or_else(|| Failure {
            error: odd("row"),
            in_doubt: true,
        })?;
        if let Ok(None) = row.optional("now") {
            return Err(Failure::unexecuted(self.pool.key_is_busy()));
        }
        Ok(row)
    }
}
