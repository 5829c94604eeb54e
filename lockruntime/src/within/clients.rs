//! The clients that come with this crate.

#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
macro_rules! sqlx_client {
    ($sqlx:ident, $driver:ident) => {
        mod $driver {
            use $sqlx::{Connection, PgConnection, Postgres, Row, Transaction};

            use crate::transaction::drivers::sqlx::$driver::failed;
            use crate::within::{LockStatement, Reply, TransactionClient};

            fn fetch<'a>(
                connection: &'a mut PgConnection,
                statement: LockStatement<'a>,
            ) -> Reply<'a, Option<Vec<u8>>> {
                Box::pin(async move {
                    let mut query = $sqlx::query(statement.sql).persistent(statement.may_cache);
                    for parameter in statement.parameters {
                        query = query.bind(*parameter);
                    }
                    let row = query.fetch_optional(connection).await.map_err(failed)?;
                    row.map(|row| row.try_get("reply").map_err(failed))
                        .transpose()
                })
            }

            impl TransactionClient for &mut PgConnection {
                fn fetch_reply<'a>(
                    &'a mut self,
                    statement: LockStatement<'a>,
                ) -> Reply<'a, Option<Vec<u8>>> {
                    fetch(self, statement)
                }

                fn is_transaction_open(&mut self) -> bool {
                    self.is_in_transaction()
                }
            }

            impl TransactionClient for &mut Transaction<'_, Postgres> {
                fn fetch_reply<'a>(
                    &'a mut self,
                    statement: LockStatement<'a>,
                ) -> Reply<'a, Option<Vec<u8>>> {
                    fetch(self, statement)
                }

                // sqlx rolls the whole transaction back if a savepoint is dropped while it begins
                fn is_transaction_open(&mut self) -> bool {
                    self.is_in_transaction()
                }
            }
        }
    };
}

#[cfg(feature = "sqlx-0_8")]
sqlx_client!(sqlx_0_8, v0_8);
#[cfg(feature = "sqlx-0_9")]
sqlx_client!(sqlx, v0_9);

#[cfg(feature = "tokio-postgres-0_7")]
pub(super) mod tokio_postgres_0_7 {
    use tokio_postgres::types::Type;
    use tokio_postgres::{Client, Error, Row, Transaction};

    use crate::transaction::drivers::tokio_postgres::failed;
    use crate::within::{DriverError, LockStatement, Reply, TransactionClient};

    /// tokio-postgres has no cache of statements, so each is sent without a name, in one round trip.
    pub(crate) fn fetch<'a>(
        client: &'a Client,
        statement: LockStatement<'a>,
    ) -> Reply<'a, Option<Vec<u8>>> {
        Box::pin(async move {
            let parameters = statement.parameters.iter();
            let parameters = Vec::from_iter(parameters.map(|it| (it as _, Type::BYTEA)));
            read_reply(client.query_typed(statement.sql, &parameters).await)
        })
    }

    pub(crate) fn read_reply(
        rows: Result<Vec<Row>, Error>,
    ) -> Result<Option<Vec<u8>>, DriverError> {
        let reply = rows.map_err(failed)?.pop().map(|row| row.try_get("reply"));
        reply.transpose().map_err(failed)
    }

    impl TransactionClient for &Transaction<'_> {
        fn fetch_reply<'a>(
            &'a mut self,
            statement: LockStatement<'a>,
        ) -> Reply<'a, Option<Vec<u8>>> {
            fetch(self.client(), statement)
        }

        fn pipelined<'a>(
            &'a self,
            statement: LockStatement<'a>,
        ) -> Option<Reply<'a, Option<Vec<u8>>>> {
            Some(fetch(self.client(), statement))
        }
    }
}
