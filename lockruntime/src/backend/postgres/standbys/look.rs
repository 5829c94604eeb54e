//! Asks the primary who receives its log, and how far each receiver has come.
//!
//! An ordinary role sees each receiver's name and slot, and a slot's `restart_lsn` is the position
//! that its standby has flushed. Only `pg_read_all_stats` shows a position without a slot.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use crate::backend::postgres::failure::ONLY_PRIMARY;
use crate::backend::postgres::grants::{ServerId, server_id};
use crate::backend::postgres::pool::Pool;
use crate::backend::postgres::value::{Row, odd};
use crate::error::{BackendError, BackendErrorKind};
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;

/// One row for each receiver or unused slot, or one row without any.
///
/// Aurora rejects the functions of the log, so only a physical receiver causes that call. A slot
/// has no `inactive_since` before PostgreSQL 17, so the statement reads it from JSON. One that
/// `idle_replication_slot_timeout` has invalidated keeps its position, although its log is lost.
macro_rules! look {
    ($activity:literal, $backups:literal) => {
        concat!(
            "SELECT ", server_id!(), " AS server, pg_is_in_recovery() AS is_replica, current_user::text AS role,
                    current_setting('synchronous_standby_names') AS synchronous_names,
                    current_setting('server_version_num')::integer >= 170000 AS dates_slots,
                    CASE WHEN is_physical AND NOT pg_is_in_recovery() THEN (pg_current_wal_flush_lsn() - '0/0')::bigint END AS position,
                    receivers.*
             FROM (SELECT) nothing LEFT JOIN (
                 SELECT w.pid AS process, w.application_name AS name, s.slot_name::text AS slot, s.temporary IS FALSE AS keeps_slot,
                        w.datid IS NULL AND s.datoid IS NULL AS is_physical, w.state IS NOT NULL AS shows_details,
                        coalesce(w.pid IN (", $backups, ") OR w.write_lsn IS NOT NULL AND w.replay_lsn IS NULL, false) AS only_copies,
                        (coalesce(w.flush_lsn, CASE WHEN s.wal_status IS DISTINCT FROM 'lost' THEN s.restart_lsn END) - '0/0')::bigint AS flushed,
                        CASE WHEN w.pid IS NULL THEN (date_part('epoch', clock_timestamp() - (to_jsonb(s) ->> 'inactive_since')::timestamptz)
                                                      * 1000000)::bigint END AS unused_for
                 FROM (SELECT w.*, a.application_name, a.datid FROM pg_stat_get_wal_senders() w LEFT JOIN LATERAL ", $activity, " a ON true
                       WHERE w.state IS DISTINCT FROM 'startup') w
                 FULL JOIN pg_get_replication_slots() s ON s.active_pid = w.pid
                 WHERE w.pid IS NOT NULL OR s.datoid IS NULL AND NOT s.temporary) receivers ON true"
        )
    };
}

const WITH_NAMES: &str = look!(
    "pg_stat_get_activity(w.pid)",
    "SELECT pid FROM pg_stat_get_progress_info('BASEBACKUP')"
);
/// For a role that may not see other sessions at all. Its receivers only differ by their slots.
const WITHOUT_NAMES: &str = look!(
    "(SELECT NULL::text AS application_name, NULL::oid AS datid)",
    "0"
);

/// Where this server's own log begins, if it was promoted since its start. Recovery from a crash
/// also sets the position of replay, but only a standby has received anything.
///
/// It is no part of a look, because Aurora rejects both functions, and a role may lack them.
const PROMOTION: &str = concat!(
    "SELECT ",
    server_id!(),
    " AS server, CASE WHEN pg_last_wal_receive_lsn() IS NOT NULL
                      THEN (pg_last_wal_replay_lsn() - '0/0')::bigint END AS promotion"
);

/// What the primary has shown.
#[derive(Default)]
pub(in crate::backend::postgres) struct Look {
    pub(in crate::backend::postgres) server: ServerId,
    /// When the reply has arrived.
    pub(in crate::backend::postgres) time: Moment,
    pub(in crate::backend::postgres) role: String,
    /// The setting `synchronous_standby_names`.
    pub(in crate::backend::postgres) synchronous_names: String,
    /// Whether the server knows since when a slot is unused.
    pub(in crate::backend::postgres) dates_slots: bool,
    /// How far the primary has flushed its log. It is only read for a physical receiver.
    pub(in crate::backend::postgres) position: u64,
    pub(in crate::backend::postgres) receivers: Vec<Receiver>,
}

/// A connection that receives the log, or a physical slot that has none.
#[derive(Debug, Default)]
pub(in crate::backend::postgres) struct Receiver {
    /// The server process that sends it the log. `None` for an unused slot.
    pub(in crate::backend::postgres) process: Option<i32>,
    /// Its `application_name`.
    pub(in crate::backend::postgres) name: Option<String>,
    pub(in crate::backend::postgres) slot: Option<String>,
    /// Its slot stays when it disconnects.
    pub(in crate::backend::postgres) keeps_slot: bool,
    /// It is no reader of logical changes.
    pub(in crate::backend::postgres) is_physical: bool,
    /// The server shows that it takes a backup, or replays nothing.
    pub(in crate::backend::postgres) only_copies: bool,
    /// The role has `pg_read_all_stats`.
    pub(in crate::backend::postgres) shows_details: bool,
    /// `None` if that is hidden, or if its slot was never used or has lost its log.
    pub(in crate::backend::postgres) flushed: Option<u64>,
    /// For how long the slot has been unused, by the server's date.
    pub(in crate::backend::postgres) unused_for: Option<Duration>,
    /// Since when this process has missed the slot's standby.
    pub(in crate::backend::postgres) away_since: Option<Moment>,
    /// The slot's standby hasn't followed this server since its promotion.
    pub(in crate::backend::postgres) predates_promotion: bool,
}

impl Receiver {
    /// Whether it has the log up to `target`, of a primary that is at `position`. A position beyond
    /// the primary's belongs to another timeline.
    pub(super) fn has_flushed(&self, target: u64, position: u64) -> bool {
        self.flushed
            .is_some_and(|it| it >= target && it <= position)
    }
}

#[derive(Default)]
pub(in crate::backend::postgres) struct Looker {
    /// The server has denied [`WITH_NAMES`], and would log each further attempt.
    is_denied_names: AtomicBool,
    /// The latest reply to [`PROMOTION`], which never changes for one server.
    promotion: Mutex<Option<(ServerId, Option<u64>)>>,
}

impl Looker {
    pub(in crate::backend::postgres) async fn look(
        &self,
        pool: &Pool,
    ) -> Result<Look, BackendError> {
        let mut look = self.list_receivers(pool).await?;
        if look.receivers.iter().any(|it| it.process.is_none())
            && let Some(promotion) = self.find_promotion(pool, look.server).await?
        {
            for slot in look.receivers.iter_mut().filter(|it| it.process.is_none()) {
                slot.predates_promotion = !slot.has_flushed(promotion + 1, look.position);
            }
        }
        Ok(look)
    }

    /// A server that doesn't tell counts as never promoted, which only makes payments wait longer.
    async fn find_promotion(
        &self,
        pool: &Pool,
        server: ServerId,
    ) -> Result<Option<u64>, BackendError> {
        if let Some((known, promotion)) = *lock(&self.promotion)
            && known == server
        {
            return Ok(promotion);
        }
        let promotion = match pool.look(PROMOTION).await {
            Ok(rows) => {
                let row = rows.first().ok_or_else(|| odd("row"))?;
                if row.get::<ServerId>("server")? != server {
                    return Ok(None);
                }
                row.optional("promotion")?
            }
            Err(error) if error.kind().is_transient() => return Err(error),
            Err(_) => None,
        };
        *lock(&self.promotion) = Some((server, promotion));
        Ok(promotion)
    }

    async fn list_receivers(&self, pool: &Pool) -> Result<Look, BackendError> {
        let is_denied = |error: &BackendError| error.kind() == BackendErrorKind::Permission;
        if !self.is_denied_names.load(Relaxed) {
            match pool.look(WITH_NAMES).await {
                Err(error) if is_denied(&error) => self.is_denied_names.store(true, Relaxed),
                rows => return read(pool, &rows?),
            }
        }
        match pool.look(WITHOUT_NAMES).await {
            Err(error) if is_denied(&error) => {
                self.is_denied_names.store(false, Relaxed);
                let message = format!(
                    "{error} payments need that to see the standbys. If no failover promotes any, \
                     you can set LOCK_NEVER_PROMOTED='*' instead, but after a promotion, retries \
                     could then pay twice"
                );
                Err(BackendError::new(BackendErrorKind::Unsupported, message))
            }
            rows => read(pool, &rows?),
        }
    }
}

fn read(pool: &Pool, rows: &[Row]) -> Result<Look, BackendError> {
    let first = rows.first().ok_or_else(|| odd("row"))?;
    if first.get("is_replica")? {
        let message = format!("a statement was routed to a replica; {ONLY_PRIMARY}");
        return Err(pool.error(BackendErrorKind::ReadOnly, &message));
    }
    let mut look = Look {
        server: first.get("server")?,
        time: clock::now(),
        role: first.get("role")?,
        synchronous_names: first.get("synchronous_names")?,
        dates_slots: first.get("dates_slots")?,
        position: 0,
        receivers: Vec::new(),
    };
    for row in rows {
        let Some(is_physical) = row.get("is_physical")? else {
            continue;
        };
        look.position = look.position.max(row.optional("position")?.unwrap_or(0));
        look.receivers.push(Receiver {
            process: row.get("process")?,
            name: row.get("name")?,
            slot: row.get("slot")?,
            keeps_slot: row.get("keeps_slot")?,
            is_physical,
            only_copies: row.get("only_copies")?,
            shows_details: row.get("shows_details")?,
            flushed: row.optional("flushed")?,
            unused_for: row.left("unused_for")?,
            away_since: None,
            predates_promotion: false,
        });
    }
    Ok(look)
}
