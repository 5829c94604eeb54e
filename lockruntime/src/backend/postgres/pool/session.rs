//! One connection of the pool, until it ends. It turns each batch into a statement, and the rows into replies.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{self, Either};
use tokio_postgres::types::{ToSql, Type};

use super::spare::Late;
use super::{IDLE_CHECKS, Pool};
use crate::backend::Notifier;
use crate::backend::patience::{IDLE, LONGEST_SILENCE, Stake};
use crate::backend::postgres::connection::{Connection, show_warnings};
use crate::backend::postgres::failure::Failure;
use crate::backend::postgres::queue::{Job, Kind};
use crate::backend::postgres::value::{Row, Value};
use crate::clock::{self, Moment};
use crate::error::BackendErrorKind;
use crate::mutex::lock;
use crate::timing::transfer_time;

/// How long the check of an idle connection may take. Dropping it leaves no request in doubt.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Session<'a> {
    pool: &'a Pool,
    connection: Connection,
    tag: &'a str,
    notifier: &'a Notifier,
    /// An acquire request has checked the role's rights.
    has_rights: bool,
    last_reply: Moment,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        pool: &'a Pool,
        connection: Connection,
        tag: &'a str,
        notifier: &'a Notifier,
    ) -> Self {
        Self {
            pool,
            connection,
            tag,
            notifier,
            has_rights: false,
            last_reply: clock::now(),
        }
    }

    /// Returns when the connection is of no more use.
    pub(super) async fn serve(&mut self, place: usize) {
        let (pool, connector) = (self.pool, &self.pool.connector);
        let mut losses = pool.state.borrow().losses;
        // the first connection tries a new user, and the others follow if that works
        let is_outdated = |own: &Connection| {
            !connector.is_current(own) || place == 0 && connector.has_other_user(own)
        };
        while !is_outdated(&self.connection) {
            let work = pool.work.notified();
            let is_reserved = place == pool.size && pool.state.borrow().open > 1;
            let batch = lock(&pool.queue).take(is_reserved);
            let works = if !batch.is_empty() {
                self.execute(batch).await
            } else if losses != pool.state.borrow().losses {
                // what broke one connection has probably broken the others
                losses = pool.state.borrow().losses;
                self.check().await
            } else {
                match self.connection.idle(clock::within(IDLE_CHECKS, work)).await {
                    Ok(Some(())) => true,
                    Ok(None) => self.check().await,
                    Err(_) => false,
                }
            };
            if !works {
                return;
            }
        }
    }

    async fn check(&mut self) -> bool {
        let checked = (self.pool).read_clock(&mut self.connection, CHECK_TIMEOUT, self.notifier);
        checked.await.is_ok()
    }

    /// Sends a batch, and passes the replies on. Returns whether the connection still works.
    async fn execute(&mut self, batch: Vec<Job>) -> bool {
        let (pool, sent) = (self.pool, clock::now());
        let Some(kind) = batch.first().map(|job| job.kind) else {
            return true;
        };
        let late_at = batch
            .iter()
            .map(|job| job.late_at(sent))
            .max()
            .unwrap_or(sent);
        let losses = pool.state.borrow().losses;
        let was_idle = sent.since(self.last_reply) >= IDLE;
        let tag = self.tag;
        let notifier = self.notifier;
        let reply = {
            let mut reply = pin!(self.send(kind, &batch));
            let in_time = clock::within(late_at.since(sent), &mut reply).await;
            let queue_has_more = || {
                let mut queue = lock(&pool.queue);
                queue.done(&batch);
                !queue.is_empty()
            };
            if queue_has_more() {
                pool.work.notify_waiters();
            }
            match in_time {
                Some(reply) => Some(Ok(reply)),
                None => {
                    let stakes = batch.iter().map(|job| job.stake);
                    let idle = was_idle.then_some(Stake::Within(Duration::ZERO));
                    let late = Late {
                        tag,
                        sent,
                        stakes: stakes.chain(idle).collect(),
                        losses,
                    };
                    Box::pin(await_late(pool, &late, &batch, reply, notifier)).await
                }
            }
        };
        self.last_reply = clock::now();
        let reply = match reply {
            Some(Ok(reply)) => Some(reply),
            Some(Err(spare)) => {
                *self = Self::new(pool, spare, tag, notifier);
                pool.lost();
                pool.opened(notifier);
                // Dropping the batch tells its callers that their requests are in doubt.
                return true;
            }
            None => None,
        };
        match reply {
            Some(Ok(rows)) => {
                self.deliver(kind, batch, rows, sent);
                true
            }
            Some(Err(failure)) => {
                for job in batch {
                    drop(job.reply.send(Err(failure.again())));
                }
                // another host may be the primary now
                !failure.in_doubt && failure.error.kind() != BackendErrorKind::ReadOnly
            }
            None => false,
        }
    }

    async fn send(&mut self, kind: Kind, batch: &[Job]) -> Result<Vec<Row>, Failure> {
        let first = batch.first().map_or(&[][..], |job| &job.values);
        let function = match kind {
            Kind::Single(sql) => {
                let sql = format!("{} {sql}", self.tag);
                return self.connection.query(&sql, first).await;
            }
            Kind::Renew => "renew",
            Kind::Heartbeat => "heartbeat",
            Kind::Release => "release",
            Kind::Acquire => "acquire",
        };
        let rights = if kind == Kind::Acquire && !self.has_rights {
            " AND lockruntime.check_rights()"
        } else {
            ""
        };
        let column = |place| batch.iter().map(|job| job.values.get(place)).collect();
        let columns: Vec<Vec<Option<&Value>>> = (0..first.len()).map(column).collect();
        let mutex_wait = Value::time(mutex_wait(batch, clock::now()));
        let mut arguments: Vec<(&(dyn ToSql + Sync), _)> = vec![(&mutex_wait, Type::INT8)];
        let tag = self.tag;
        let mut sql = format!(
            "{tag} SELECT * FROM lockruntime.{function}(CASE WHEN {}{rights} THEN $1 END",
            show_warnings!()
        );
        for (column, value) in columns.iter().zip(first) {
            arguments.push((column, value.types().1));
            sql.extend([", $", itoa::Buffer::new().format(arguments.len())]);
        }
        sql.push(')');
        self.connection.send(&sql, &arguments).await
    }

    fn deliver(&mut self, kind: Kind, batch: Vec<Job>, mut rows: Vec<Row>, sent: Moment) {
        self.has_rights |= kind == Kind::Acquire;
        let is_single = matches!(kind, Kind::Single(_));
        if let Some(Ok(Some(now))) = rows
            .last()
            .filter(|_| !is_single)
            .map(|row| row.optional("now"))
        {
            // timeouts must allow for the disk, and these are the requests that usually wait for it
            let is_durable = matches!(kind, Kind::Acquire | Kind::Renew);
            (self.pool).replied(now, sent, is_durable.then_some(self.notifier));
        }
        if !is_single && rows.len() != batch.len() {
            rows.clear();
        }
        let mut rows = rows.into_iter();
        for job in batch {
            let own = rows.by_ref().take(if is_single { usize::MAX } else { 1 });
            drop(job.reply.send(Ok(own.collect())));
        }
    }
}

/// Waits for a late reply (rule 1 of `backend/patience.rs`). Returns a spare connection as the error
/// if this one is dead, and `None` if the server has answered neither for too long.
async fn await_late<T>(
    pool: &Pool,
    late: &Late<'_>,
    batch: &[Job],
    reply: impl Future<Output = T> + Unpin,
    notifier: &Notifier,
) -> Option<Result<T, Connection>> {
    let transfer = transfer_time(batch.iter().map(|job| job.size() as u64).sum());
    let deadlines = batch.iter().map(|job| job.deadline);
    let until = deadlines.fold(late.sent + LONGEST_SILENCE, Moment::max) + transfer;
    let spare = pin!(async {
        // The server doesn't show a statement that it is still receiving.
        clock::sleep(transfer).await;
        Box::pin(pool.spare_for(late, notifier)).await
    });
    let first = future::select(reply, spare);
    Some(
        match clock::within(until.since(clock::now()), first).await? {
            Either::Left((reply, _)) => {
                pool.answered(notifier);
                Ok(reply)
            }
            Either::Right((spare, _)) => Err(spare),
        },
    )
}

/// How long a batch may wait for mutexes (invariant 5); the SQL calls this argument `patience`. With several keys, one that is stuck
/// leaves time for the others.
fn mutex_wait(batch: &[Job], now: Moment) -> Duration {
    let deadlines = batch.iter().map(|job| job.late_at(now));
    if batch.first().map(|job| job.id) == batch.last().map(|job| job.id) {
        deadlines.max().unwrap_or(now).since(now)
    } else {
        deadlines.min().unwrap_or(now).since(now) / 2
    }
}
