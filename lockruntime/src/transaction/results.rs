//! Reads, replaces and forgets stored results, outside of any call's transaction.

use std::time::Duration;

use sha2::{Digest, Sha256};

use super::driver::{Connection, Driver, DriverError};
use super::errors::{Step, StepError};
use super::limits::in_time;
use super::{Database, request, sql};
use crate::backend::Replacement;
use crate::error::BackendError;
use crate::schema::row::RowId;
use crate::stored::StoredResult;

/// How long an operator waits. An open transaction can have locked the row.
const TIMEOUT: Duration = Duration::from_secs(10);

const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL lock_timeout = '5s'; \
     SET LOCAL idle_in_transaction_session_timeout = '5s'";

/// `$1` has the row's id and the hash of the old result, in hex. A driver returns no rows for a
/// statement with parameters, so this divides by zero if the row has changed.
const REPLACE: &str = "\
WITH replaced AS (
    UPDATE lockruntime.commits SET result = $2
    WHERE id = decode(($1::text[])[1], 'hex') AND result_until > clock_timestamp() AND sha256(result) = decode($1[2], 'hex')
    RETURNING id)
SELECT 1 / count(*) FROM replaced";

async fn swap(
    connection: &mut dyn Connection,
    id: RowId,
    replacement: &Replacement,
) -> Result<bool, DriverError> {
    let old_hash = Sha256::digest(&replacement.old);
    let arguments = [const_hex::encode(id), const_hex::encode(old_hash)];
    let before = format!("{BEGIN}; SELECT {}", sql::DURABLE);
    let new = Some(&*replacement.new);
    match connection.execute(&before, REPLACE, &arguments, new).await {
        Ok(()) => connection.run("COMMIT").await.map(|()| true),
        Err(error) if error.code() == sql::DIVISION_BY_ZERO => {
            connection.run(sql::ROLLBACK).await.map(|()| false)
        }
        Err(error) => Err(error),
    }
}

impl<D: Driver> Database<D> {
    /// Replaces a result, and keeps its TTL. Returns `false` if it has changed, or is gone.
    pub(crate) async fn replace_result(
        &self,
        record: &str,
        replacement: &Replacement,
    ) -> Result<bool, BackendError> {
        let replace = async {
            let mut borrowed = request::committing::<D>(&self.pool).await?;
            let (connection, info) = borrowed.without_transaction();
            let is_replaced = swap(connection, RowId::of(record), replacement).await?;
            info.is_fit = true;
            borrowed.give_back();
            Ok(is_replaced)
        };
        match in_time(TIMEOUT, replace).await {
            Ok(is_replaced) => Ok(is_replaced),
            Err(error) => {
                Err(request::explain::<D>(&self.pool, StepError::new(Step::Result, error)).await)
            }
        }
    }

    /// Whether an open transaction has the key's gate.
    pub(crate) async fn is_gate_held(&self, record: &str) -> Result<bool, BackendError> {
        let request = sql::is_gate_held(RowId::of(record));
        let reply = async {
            let reply = request::send::<D, bool>(&self.pool, request).await?;
            reply.ok_or_else(sql::unexpected)
        };
        match in_time(TIMEOUT, reply).await {
            Ok(is_held) => Ok(is_held),
            Err(error) => {
                Err(request::explain::<D>(&self.pool, StepError::new(Step::Read, error)).await)
            }
        }
    }

    /// For how long the result of the lock with this full name is still kept. With `forget`, deletes the result.
    pub(crate) async fn result(
        &self,
        record: &str,
        forget: bool,
    ) -> Result<Option<StoredResult>, BackendError> {
        match in_time(TIMEOUT, self.stored_result(record, forget)).await {
            Ok(result) => Ok(result),
            Err(error) => {
                let step = if forget { Step::Result } else { Step::Read };
                Err(request::explain::<D>(&self.pool, StepError::new(step, error)).await)
            }
        }
    }

    pub(super) async fn stored_result(
        &self,
        record: &str,
        forget: bool,
    ) -> Result<Option<StoredResult>, DriverError> {
        let result = sql::result(RowId::of(record), forget);
        let reply = request::send::<D, String>(&self.pool, result).await?;
        reply.as_deref().map(sql::read_result).transpose()
    }
}
