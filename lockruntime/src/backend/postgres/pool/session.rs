//! One connection of the pool, until it ends. It turns each batch into a statement, and the rows into replies.

use std::pin::pin;
use std::time::Duration;

use tokio_postgres::types::{ToSql, Type};

use super::silence::{Dead, Statement};
use super::{CLOCK, IDLE_CHECKS, Pool};
use crate::backend::Notifier;
use crate::backend::patience::{IDLE, SHORT_SILENCE_LIMIT, SILENCE_LIMIT};
use crate::backend::postgres::activity::STILL_WORKING;
use crate::backend::postgres::connection::{Connection, show_warnings};
use crate::backend::postgres::failure::Failure;
use crate::backend::postgres::grants::server_id;
use crate::backend::postgres::lineage::{self, Lineage};
use crate::backend::postgres::queue::{Job, Kind};
use crate::backend::postgres::value::{Row, Value};
use crate::error::BackendErrorKind;
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;
use crate::stored::LARGE_RESULT;
use crate::timing::transfer_time;

/// What the pool's `Grants` need to know of a grant.
const ORIGIN: &str = concat!(
    server_id!(),
    " AS server, current_setting('synchronous_standby_names') <> '' AS is_synchronous, "
);

pub(super) struct Session<'a> {
    pool: &'a Pool,
    connection: Connection,
    tag: &'a str,
    notifier: &'a Notifier,
    /// An acquire request has checked the role's rights.
    has_rights: bool,
    last_reply: Moment,
    /// How many connections the pool had lost when this one was last checked.
    losses: u64,
    /// When the connection must ask for its lineage again, even if it is busy.
    lineage_due: Option<Moment>,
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
            lineage_due: plan_next_question(&connection),
            connection,
            tag,
            notifier,
            has_rights: false,
            last_reply: clock::now(),
            losses: pool.state.borrow().losses,
        }
    }

    /// Returns when the connection is of no more use.
    pub(super) async fn serve(&mut self, place: usize) {
        let (pool, connector) = (self.pool, &self.pool.connector);
        // the first connection tries a new user, and the others follow if that works
        let is_outdated = |own: &Connection| {
            !connector.is_current(own) || place == 0 && connector.has_other_user(own)
        };
        while !is_outdated(&self.connection) {
            let work = pool.work.notified();
            if self.losses != pool.state.borrow().losses {
                // what broke one connection has probably broken the others
                self.losses = pool.state.borrow().losses;
                if !self.check().await {
                    return;
                }
                continue;
            }
            if self.lineage_due.is_some_and(|due| due <= clock::now()) {
                if !self.check().await {
                    return;
                }
                continue;
            }
            let is_reserved = place == pool.size && pool.state.borrow().open > 1;
            let now = clock::now();
            let (batch, gathers_until) = {
                let mut queue = lock(&pool.queue);
                (queue.take(is_reserved, now), queue.gathers_until(now))
            };
            let works = if !batch.is_empty() {
                self.execute(batch).await
            } else {
                let pause = gathers_until.map_or(IDLE_CHECKS, |until| until.since(now));
                match self.connection.idle(clock::within(pause, work)).await {
                    Ok(Some(())) => true,
                    Ok(None) if gathers_until.is_some() => true,
                    Ok(None) => self.check().await,
                    Err(_) => false,
                }
            };
            if !works {
                return;
            }
        }
    }

    /// Returns whether the connection still works.
    async fn check(&mut self) -> bool {
        let statement = self.statement(SHORT_SILENCE_LIMIT);
        let asks_lineage = self.lineage_due.is_some();
        let question = if asks_lineage {
            lineage::QUESTION
        } else {
            CLOCK
        };
        let sql = format!("{} {question}", self.tag);
        let reply = self.connection.query(&sql, &[]);
        let rows = match self.pool.await_reply(statement, reply, self.notifier).await {
            Ok(rows) => rows.unwrap_or_default(),
            Err(dead) => return self.replace(dead),
        };
        let Some(Ok(now)) = rows.last().map(|row| row.number("now")) else {
            return false;
        };
        self.last_reply = clock::now();
        self.pool.replied(now, statement.sent, Some(self.notifier));
        if asks_lineage {
            self.connection.lineage = rows.last().and_then(Lineage::read);
            self.lineage_due = plan_next_question(&self.connection);
            if let Some(lineage) = self.connection.lineage {
                let home = &self.pool.connector.home;
                home.note_answer(&self.connection.peer.address, lineage);
            }
        }
        true
    }

    /// Makes this connection's server the manager's home if a row grants or renews a lock.
    fn note_grants(&mut self, kind: Kind, rows: &[Row]) {
        let is_grant = |row: &&Row| match kind {
            Kind::Acquire => matches!(row.get("outcome"), Ok("held")),
            Kind::Release => matches!(row.get("outcome"), Ok("here")),
            Kind::Renew => matches!(row.get("renewed"), Ok(true)),
            Kind::Heartbeat | Kind::Probe | Kind::Single(_) | Kind::Look(_) => false,
        };
        let Some(grant) = rows.iter().find(is_grant) else {
            return;
        };
        let lineage = self.connection.lineage;
        let home = &self.pool.connector.home;
        home.note_grant(&self.connection.peer.address, lineage);
        // A pooler has moved this connection to another server.
        if kind == Kind::Acquire
            && let Some(lineage) = lineage
            && grant.get("server").ok() != Some(lineage.server)
        {
            self.lineage_due = Some(clock::now());
        }
    }

    fn statement(&self, limit: Duration) -> Statement<'a> {
        Statement {
            tag: self.tag,
            sent: clock::now(),
            limit,
            is_probe: false,
        }
    }

    /// Continues with the spare. Returns false if there is none.
    fn replace(&mut self, Dead(spare): Dead) -> bool {
        let Some(spare) = spare else {
            return false;
        };
        *self = Self::new(self.pool, *spare, self.tag, self.notifier);
        self.pool.lost();
        self.pool.opened(self.notifier);
        self.losses = self.pool.state.borrow().losses;
        true
    }

    /// For how long this batch may have no reply before the connection is silent.
    fn silence_limit(&self, batch: &[Job]) -> Duration {
        // The server doesn't show a statement that it is still receiving, or has answered.
        let transfer = transfer_time(batch.iter().map(|job| job.size() as u64).sum());
        let is_large =
            |job: &&Job| matches!(job.kind, Kind::Single(_)) || job.size() > LARGE_RESULT;
        if let Some(timeout) = batch.iter().filter(is_large).map(|job| job.timeout).max() {
            // This timeout allows for the reply, and for other large results on the same link.
            timeout + transfer
        } else if clock::now().since(self.last_reply) >= IDLE {
            SHORT_SILENCE_LIMIT + transfer
        } else {
            SILENCE_LIMIT + transfer
        }
    }

    /// Sends a batch, and passes the replies on. Returns whether the connection still works.
    async fn execute(&mut self, batch: Vec<Job>) -> bool {
        let pool = self.pool;
        let notifier = self.notifier;
        let Some(kind) = batch.first().map(|job| job.kind) else {
            return true;
        };
        let mut statement = self.statement(self.silence_limit(&batch));
        statement.is_probe = kind == Kind::Probe;
        let sent = statement.sent;
        let late_at = batch.iter().map(|job| job.late_at(sent)).max();
        let reply = {
            let mut reply = pin!(pool.await_reply(statement, self.send(kind, &batch), notifier));
            let in_time = clock::within(late_at.unwrap_or(sent).since(sent), &mut reply).await;
            let queue_has_more = || {
                let mut queue = lock(&pool.queue);
                queue.done(&batch);
                !queue.is_empty()
            };
            if queue_has_more() {
                pool.work.notify_waiters();
            }
            match in_time {
                Some(reply) => reply,
                None => reply.await,
            }
        };
        self.last_reply = clock::now();
        match reply {
            Ok(Ok(rows)) => {
                self.deliver(kind, batch, rows, sent);
                true
            }
            Ok(Err(failure)) => {
                for job in batch {
                    drop(job.reply.send(Err(failure.again())));
                }
                // another host may be the primary now
                !failure.in_doubt && failure.error.kind() != BackendErrorKind::ReadOnly
            }
            // Dropping the batch tells its callers that their requests are in doubt.
            Err(dead) => self.replace(dead),
        }
    }

    async fn send(&mut self, kind: Kind, batch: &[Job]) -> Result<Vec<Row>, Failure> {
        let first = batch.first().map_or(&[][..], |job| &job.values);
        let function = match kind {
            Kind::Single(sql) => {
                let sql = format!("{} {sql}", self.tag);
                return self.connection.query(&sql, first).await;
            }
            Kind::Look(sql) => {
                let sql = format!("{} {sql}", self.tag);
                return (self.connection.send(&sql, &[], Some(&self.pool.names_work))).await;
            }
            Kind::Probe => {
                let sql = format!("{} {STILL_WORKING}", self.tag);
                return self.connection.query(&sql, first).await;
            }
            Kind::Renew => "renew",
            Kind::Heartbeat => "heartbeat",
            Kind::Release => "release_batch",
            Kind::Acquire => "acquire_batch",
        };
        let rights = if kind == Kind::Acquire && !self.has_rights {
            " AND lockruntime.check_rights()"
        } else {
            ""
        };
        let origin = if kind == Kind::Acquire { ORIGIN } else { "" };
        let column = |place| batch.iter().map(|job| job.values.get(place)).collect();
        let columns: Vec<Vec<Option<&Value>>> = (0..first.len()).map(column).collect();
        let mutex_wait = Value::time(mutex_wait(batch, clock::now()));
        let mut arguments: Vec<(&(dyn ToSql + Sync), _)> = vec![(&mutex_wait, Type::INT8)];
        let tag = self.tag;
        let mut sql = format!(
            "{tag} SELECT {origin}* FROM lockruntime.{function}(CASE WHEN {}{rights} THEN $1 END",
            show_warnings!()
        );
        for (column, value) in columns.iter().zip(first) {
            arguments.push((column, value.types().1));
            sql.extend([", $", itoa::Buffer::new().format(arguments.len())]);
        }
        sql.push(')');
        // The statement that checks the rights only runs once.
        let names_work = rights.is_empty().then_some(&self.pool.names_work);
        self.connection.send(&sql, &arguments, names_work).await
    }

    fn deliver(&mut self, kind: Kind, batch: Vec<Job>, mut rows: Vec<Row>, sent: Moment) {
        self.has_rights |= kind == Kind::Acquire;
        if !self.pool.connector.has_one_host() {
            self.note_grants(kind, &rows);
        }
        let is_single = kind.is_single();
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

/// Rule 5 of [`lineage`].
fn plan_next_question(connection: &Connection) -> Option<Moment> {
    let can_change = connection.lineage.is_some() && connection.may_have_pooler();
    can_change.then(|| clock::now() + IDLE_CHECKS)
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
