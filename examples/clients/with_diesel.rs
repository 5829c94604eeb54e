//! `within` for the blocking `PgConnection` of diesel. `DATABASE_URL` names an empty database.
//!
//! The client runs each statement on the calling thread, so its futures are ready at once, and need no tokio. In an async service, run the
//! whole transaction in `spawn_blocking`.

use std::error::Error;

use diesel::prelude::*;
use lockruntime::{LockManager, distributed_lock, within};
// It can be nested, as when one locked function calls another. That of `futures` panics then.
use pollster::block_on;

/// The client: copy this module.
mod client {
    use std::future::ready;

    use diesel::connection::{AnsiTransactionManager, TransactionManager};
    use diesel::prelude::*;
    use diesel::sql_types::Binary;
    use lockruntime::BackendErrorKind;
    use lockruntime::within::{DriverError, LockStatement, Reply, TransactionClient};

    /// Rust only lets you implement the trait for a type of diesel if the marker is yours. It must be visible wherever you use `within`.
    pub enum Diesel {}

    #[derive(QueryableByName)]
    struct Row {
        #[diesel(sql_type = Binary)]
        reply: Vec<u8>,
    }

    /// diesel never keeps a `sql_query` prepared, so this client ignores `may_cache`.
    impl TransactionClient<Diesel> for &mut PgConnection {
        fn fetch_reply<'a>(
            &'a mut self,
            statement: LockStatement<'a>,
        ) -> Reply<'a, Option<Vec<u8>>> {
            let mut query = diesel::sql_query(statement.sql).into_boxed();
            for parameter in statement.parameters {
                query = query.bind::<Binary, _>(*parameter);
            }
            let row = query.get_result::<Row>(*self).optional().map_err(failed);
            Box::pin(ready(row.map(|row| row.map(|row| row.reply))))
        }

        /// diesel has the same type for a connection and for a transaction.
        fn is_transaction_open(&mut self) -> bool {
            let status = AnsiTransactionManager::transaction_manager_status_mut(*self);
            matches!(status.transaction_depth(), Ok(Some(_)))
        }
    }

    /// The library needs the SQLSTATE to tell you whether a retry can help.
    fn failed(error: diesel::result::Error) -> DriverError {
        let diesel::result::Error::DatabaseError(_, details) = &error else {
            return DriverError::of_client(BackendErrorKind::Protocol, error.to_string());
        };
        match details.sqlstate() {
            Some(code) => DriverError::of_server(code.to_string(), details.message()),
            None => DriverError::of_client(BackendErrorKind::Unreachable, details.message()),
        }
    }
}

type Failure = Box<dyn Error + Send + Sync>;

diesel::table! {
    payments (receipt) {
        receipt -> BigInt,
        boleto -> BigInt,
    }
}

#[distributed_lock(key = "boleto:<id>", once = "forever", wait = "5s", within = tx, manager = locks)]
async fn pay(locks: &LockManager, tx: &mut PgConnection, id: i64) -> Result<i64, Failure> {
    let insert = diesel::insert_into(payments::table).values(payments::boleto.eq(id));
    Ok(insert.returning(payments::receipt).get_result(tx)?)
}

/// Blocking code under one lock calls another locked function.
#[distributed_lock(key = "account:<user>", wait = "5s", within = tx, manager = locks)]
async fn checkout(locks: &LockManager, tx: &mut PgConnection, user: i64) -> Result<i64, Failure> {
    tx.transaction(|tx| block_on(pay(locks, tx, 42)))
}

fn main() -> Result<(), Failure> {
    let locks = LockManager::without_storage("billing", "demo")?;
    let mut db = PgConnection::establish(&std::env::var("DATABASE_URL")?)?;
    db.transaction(|tx| {
        block_on(within::migrate(&mut *tx))?;
        diesel::sql_query("CREATE TABLE payments (receipt bigserial, boleto bigint)")
            .execute(tx)?;
        Ok::<_, Failure>(())
    })?;

    for _ in 0..2 {
        let receipt = db.transaction(|tx| block_on(checkout(&locks, tx, 7)))?;
        println!("diesel: boleto 42 has receipt {receipt}");
        assert_eq!(receipt, 1);
    }
    assert_eq!(payments::table.count().get_result::<i64>(&mut db)?, 1);
    Ok(())
}
