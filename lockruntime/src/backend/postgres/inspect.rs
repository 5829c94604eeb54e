//! Requests of operators: lists, snapshots, results and marks. Only forgetting writes.
//!
//! Each statement reads the clock once. It takes no mutex, because its snapshot is consistent.

use std::time::{Duration, SystemTime};

use super::caller;
use super::connection::show_warnings;
use super::grants::server_id;
use super::interrupted::newest_start;
use super::pool::Pool;
use super::value::{Id, Row, Value};
use crate::backend::export::Server;
use crate::backend::{
    Held, Holder, Inventory, Listed, Listing, LockState, RECORD_VERSION, Snapshot, WaitingTicket,
};
use crate::error::BackendError;
use crate::token::{FencingToken, OwnerToken};

/// How many keys one step of a list looks at.
const PAGE: usize = 1_000;

/// Tickets stay until the next request or sweep, so a queue is hidden when all its processes have been dead for five seconds.
const SNAPSHOT: &str = "
    WITH c AS (SELECT lockruntime.clock() AS now)
    (SELECT true AS holds, until AS place, now, ticket, token, sharing, until - now AS remaining, lease, caller
     FROM lockruntime.holders, c WHERE id = $1 AND until > now ORDER BY until LIMIT 1000)
    UNION ALL
    (SELECT false, number, now, ticket, NULL, sharing, lockruntime.alive_until(id, ticket) - now, lease, caller
     FROM lockruntime.waiters, c
     WHERE id = $1 AND (SELECT max(until) FROM lockruntime.presence WHERE id = $1) > now - 5000000 ORDER BY number LIMIT 1000)
    ORDER BY place";

/// The next keys after the id `$1`. The key is NULL unless it begins with `$2`. A shared lock shows its latest holder.
const LIST: &str = "
    WITH c AS (SELECT lockruntime.clock() AS now), page AS (
        (SELECT DISTINCT id FROM lockruntime.holders WHERE id > $1 ORDER BY id LIMIT $3) UNION
        (SELECT DISTINCT id FROM lockruntime.presence WHERE id > $1 ORDER BY id LIMIT $3) ORDER BY id LIMIT $3)
    SELECT page.id, now, h.*, w.*,
           (SELECT key FROM lockruntime.locks l WHERE l.id = page.id AND substr(key, 1, length($2)) = $2) AS key
    FROM page CROSS JOIN c
    LEFT JOIN LATERAL (
        SELECT ticket, token, sharing, max(until) OVER () - now AS remaining, lease, caller
        FROM lockruntime.holders WHERE id = page.id AND until > now ORDER BY token DESC LIMIT 1) h ON true
    LEFT JOIN LATERAL (
        SELECT (SELECT count(*) FROM lockruntime.waiters WHERE id = page.id) AS waiting,
               ARRAY(SELECT now - number FROM lockruntime.waiters WHERE id = page.id ORDER BY number LIMIT 50) AS waits
        WHERE (SELECT max(until) FROM lockruntime.presence WHERE id = page.id) > now - 5000000) w ON true
    ORDER BY page.id";

const RESULT: &str = "SELECT (SELECT until FROM lockruntime.results WHERE id = $1) - now AS remaining, now FROM lockruntime.clock() now";
const FORGET: &str = concat!(
    "SELECT * FROM lockruntime.forget(2000000, $1) WHERE ",
    show_warnings!()
);
const MARK: &str = concat!(
    "SELECT max(expires - now) AS remaining, ",
    newest_start!(),
    " AS started FROM lockruntime.marks m, lockruntime.clock() now WHERE id = $1 AND expires + 0 > now
    AND (ended OR NOT EXISTS (SELECT FROM lockruntime.holders h WHERE h.id = $1 AND h.ticket = m.ticket AND until > now))"
);

pub(super) async fn snapshot(pool: &Pool, id: Id) -> Result<Snapshot, BackendError> {
    let mut snapshot = Snapshot::default();
    for row in pool.fetch(SNAPSHOT, vec![Value::bytes(id)], 0).await? {
        if !row.get::<bool>("holds")? {
            snapshot.waiting.push(waiting(&row)?);
        } else if snapshot.held.is_none() {
            snapshot.held = Some(held(&row)?);
        } else {
            snapshot.other_holders.push(held(&row)?);
        }
    }
    Ok(snapshot)
}

pub(super) async fn list(pool: &Pool, listing: &Listing) -> Result<Inventory, BackendError> {
    let (mut locks, mut after) = (Vec::new(), Vec::new());
    loop {
        let prefix = Value::bytes(&*listing.prefix);
        let values = vec![Value::bytes(&after), prefix, Value::number(PAGE as u64)];
        let rows = pool.fetch(LIST, values, 0).await?;
        for row in &rows {
            after = row.get("id")?;
            locks.extend(listed(row, listing)?);
        }
        if rows.len() < PAGE {
            locks.sort_by(|one: &Listed, other| one.key.cmp(&other.key));
            return Ok(locks.into());
        }
    }
}

fn listed(row: &Row, listing: &Listing) -> Result<Option<Listed>, BackendError> {
    let record = row
        .get::<Option<&[u8]>>("key")?
        .map(String::from_utf8_lossy);
    let Some(key) = record.as_deref().and_then(|record| listing.key_of(record)) else {
        return Ok(None);
    };
    let waiting = row.optional("waiting")?.unwrap_or(0);
    let state = match row.optional("token")? {
        None if waiting == 0 => return Ok(None),
        None => LockState::Free,
        Some(_) => {
            let mut held = held(row)?;
            if !held.sharing.is_alone() {
                held.owner = OwnerToken::ALL;
            }
            LockState::Held(held)
        }
    };
    let waits = row.get::<Option<Vec<i64>>>("waits")?.into_iter().flatten();
    let waits = waits.map(|micros| Duration::from_micros(micros.try_into().unwrap_or(0)));
    Ok(Some(Listed {
        key: key.to_owned(),
        state,
        waiting,
        waits: waits.collect(),
    }))
}

fn held(row: &Row) -> Result<Held, BackendError> {
    Ok(Held {
        owner: row.ticket("ticket")?,
        token: FencingToken::new(row.number("token")?),
        sharing: row.sharing("sharing")?,
        left: row.left("remaining")?.unwrap_or_default(),
        holder: caller::read(row.get("caller")?),
        lease: row.left("lease")?,
        age: since(row, "token")?,
        version: RECORD_VERSION,
    })
}

fn waiting(row: &Row) -> Result<WaitingTicket, BackendError> {
    let (holder, ticket) = (caller::read(row.get("caller")?), row.ticket("ticket")?);
    Ok(WaitingTicket {
        name: (holder.as_ref().unwrap_or(&Holder::default())).ticket_name(ticket),
        number: row.number("place")?,
        alive_for: row.left("remaining")?,
        waited: since(row, "place")?,
        holder,
    })
}

/// How long ago a number was assigned. Numbers are times of the server's clock.
fn since(row: &Row, column: &str) -> Result<Duration, BackendError> {
    let micros = row.number("now")?.saturating_sub(row.number(column)?);
    Ok(Duration::from_micros(micros))
}

pub(super) async fn result(
    pool: &Pool,
    id: Id,
    forget: bool,
) -> Result<Option<Duration>, BackendError> {
    let sql = if forget { FORGET } else { RESULT };
    let row = pool.row(sql, vec![Value::bytes(id)]).await?;
    row.optional("now")?.ok_or_else(|| pool.key_is_busy())?;
    row.left("remaining")
}

pub(super) async fn mark(pool: &Pool, id: Id) -> Result<Option<Duration>, BackendError> {
    pool.row(MARK, vec![Value::bytes(id)])
        .await?
        .left("remaining")
}

pub(super) async fn mark_start(pool: &Pool, id: Id) -> Result<Option<SystemTime>, BackendError> {
    pool.row(MARK, vec![Value::bytes(id)])
        .await?
        .date("started")
}

/// Also fails if the schema is missing.
pub(super) async fn describe_server(pool: &Pool) -> Result<Server, BackendError> {
    const SQL: &str = concat!(
        "SELECT lockruntime.clock(), pg_is_in_recovery() AS is_replica, ",
        server_id!(),
        "::text AS server, EXISTS (SELECT FROM lockruntime.marks WHERE false)"
    );
    let row = pool.row(SQL, Vec::new()).await?;
    Ok(Server {
        address: pool.connector().name().to_owned(),
        run_id: row.get("server")?,
        is_replica: row.get("is_replica")?,
        is_lone_node: false,
        has_evicted: false,
        eviction: None,
    })
}
