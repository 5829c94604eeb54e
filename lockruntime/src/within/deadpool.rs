//! The client for deadpool-postgres, which keeps our statements in its connection's cache.
//!
//! # Invariants
//!
//! 1. **The cache is only used after `cache_statements(true)`**, and if the service uses it on this
//!    connection. tokio-postgres numbers its statements per process, so behind a pooler without
//!    prepared statements, one of our names can run a statement of another process.
//! 2. **A statement is sent at the first poll.** On a cache miss it goes out unprepared, right
//!    behind the request to prepare it. So joined calls keep their order and their round trips.
//! 3. **A call never waits for another call's prepare**, as deadpool would make it do, because that
//!    call may never be polled again. It sends its statement unprepared instead.
//!
//! If a call is dropped while it prepares, the next call prepares the statement again.

use std::mem::DropGuard;
use std::pin::pin;
use std::sync::Mutex;

use deadpool_postgres::{StatementCache, Transaction};
use futures_util::FutureExt;
use futures_util::future::join;
use tokio::task::coop::unconstrained;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

use super::clients::tokio_postgres_0_7::{fetch, read_reply};
use super::{DriverError, LockStatement, Reply, TransactionClient};
use crate::os::mutex::lock;
use crate::transaction::drivers::tokio_postgres::failed;

impl TransactionClient for &Transaction<'_> {
    fn fetch_reply<'a>(&'a mut self, statement: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>> {
        let may_cache = statement.may_cache && statement.is_cache_requested;
        // a statement without parameters has nothing to plan
        if may_cache && !statement.parameters.is_empty() && self.statement_cache.size() > 0 {
            Box::pin(fetch_cached(
                self.client(),
                &self.statement_cache,
                statement,
            ))
        } else {
            fetch(self.client(), statement)
        }
    }

    fn pipelined<'a>(&'a self, statement: LockStatement<'a>) -> Option<Reply<'a, Option<Vec<u8>>>> {
        Some(fetch(self.client(), statement))
    }
}

async fn fetch_cached(
    client: &Client,
    cache: &StatementCache,
    statement: LockStatement<'_>,
) -> Result<Option<Vec<u8>>, DriverError> {
    let Some(guard) = try_reserve(cache) else {
        return fetch(client, statement).await;
    };
    // tokio's budget could otherwise delay the prepare until after the statement
    let mut prepare = pin!(unconstrained(async move {
        let _guard = guard;
        let types = vec![Type::BYTEA; statement.parameters.len()];
        cache
            .prepare_typed(client, statement.sql, &types)
            .await
            .map_err(failed)
    }));
    if let Some(prepared) = prepare.as_mut().now_or_never() {
        let parameters: Vec<_> = statement.parameters.iter().map(|it| it as _).collect();
        let rows = client.query(&prepared?, &parameters).await;
        if rows
            .as_ref()
            .is_err_and(|error| error.code() == Some(&SqlState::UNDEFINED_PSTATEMENT))
        {
            // A pooler or `DISCARD ALL` has dropped it. Otherwise every later call would fail too.
            cache.clear();
        }
        return read_reply(rows);
    }
    match join(prepare, fetch(client, statement)).await {
        // the second error only says that the first has aborted the transaction
        (Err(cause), Err(_)) => Err(cause),
        (_, reply) => reply,
    }
}

/// The addresses of the caches in which a call is looking up or preparing a statement.
static CACHES_IN_USE: Mutex<Vec<usize>> = Mutex::new(Vec::new());

/// Keeps other calls out of a connection's cache until the guard is dropped (invariant 3).
fn try_reserve(cache: &StatementCache) -> Option<impl Drop + use<>> {
    let address = std::ptr::from_ref(cache).addr();
    let mut in_use = lock(&CACHES_IN_USE);
    if in_use.contains(&address) {
        return None;
    }
    in_use.push(address);
    Some(DropGuard::new(address, |address| {
        lock(&CACHES_IN_USE).retain(|other| *other != address);
    }))
}
