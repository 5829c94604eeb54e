//! `within` on an `AsyncPgConnection`.

use diesel::QueryResult;
use diesel::pg::Pg;
use diesel::query_builder::{AstPass, Query, QueryFragment, QueryId};
use diesel::sql_types::Binary;
use diesel_async::methods::LoadQuery;
use diesel_async::{AnsiTransactionManager, AsyncPgConnection, TransactionManager};
use futures_util::TryStreamExt;
use lockruntime::within::{LockStatement, Reply, TransactionClient};

use crate::errors::failed;

/// The marker type of the [`TransactionClient`] implementation for `AsyncPgConnection`. The
/// compiler infers it.
#[derive(Debug)]
pub enum DieselAsync {}

impl TransactionClient<DieselAsync> for &mut AsyncPgConnection {
    fn fetch_reply<'a>(&'a mut self, statement: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>> {
        let rows = LoadQuery::<_, Vec<u8>>::internal_load(Cached(statement), &mut **self);
        Box::pin(async move {
            let rows = rows.await.map_err(failed)?.try_collect::<Vec<_>>().await;
            Ok(rows.map_err(failed)?.pop())
        })
    }

    fn is_transaction_open(&mut self) -> bool {
        let status = AnsiTransactionManager::transaction_manager_status_mut(&mut **self);
        matches!(status.transaction_depth(), Ok(Some(_)))
    }
}

/// A statement that diesel keeps prepared by its text. It would prepare a `sql_query` again for each call.
struct Cached<'a>(LockStatement<'a>);

impl QueryFragment<Pg> for Cached<'_> {
    fn walk_ast<'b>(&'b self, mut out: AstPass<'_, 'b, Pg>) -> QueryResult<()> {
        if !self.0.may_cache {
            out.unsafe_to_cache_prepared();
        }
        out.push_sql(self.0.sql);
        let mut parameters = self.0.parameters.iter();
        parameters.try_for_each(|value| out.push_bind_param_value_only::<Binary, _>(value))
    }
}

impl QueryId for Cached<'_> {
    type QueryId = ();

    const HAS_STATIC_QUERY_ID: bool = false;
}

impl Query for Cached<'_> {
    type SqlType = Binary;
}

// `connection.transaction(…)` lends the pool's own type, which must keep the check after the body.
#[cfg(feature = "deadpool")]
impl lockruntime::__private::Pointer<DieselAsync>
    for diesel_async::pooled_connection::deadpool::Object<AsyncPgConnection>
{
}
#[cfg(feature = "bb8")]
impl lockruntime::__private::Pointer<DieselAsync>
    for diesel_async::pooled_connection::bb8::PooledConnection<'_, AsyncPgConnection>
{
}
