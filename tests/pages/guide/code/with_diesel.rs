use diesel::ExpressionMethods;
use diesel_async::pooled_connection::deadpool::Pool;
use diesel_async::{AsyncPgConnection, RunQueryDsl};
use lockruntime::distributed_lock;
use lockruntime_diesel_async as _; // the compiler only sees a crate that is named

type PayError = Box<dyn std::error::Error + Send + Sync>;

diesel::table! { ledger (id) { id -> BigInt, boleto -> BigInt } }

#[distributed_lock(key = "boleto:<id>", once = "forever", transaction = tx, pool = db)]
pub(crate) async fn pay(db: &Pool<AsyncPgConnection>, id: i64) -> Result<i64, PayError> {
    let insert = diesel::insert_into(ledger::table).values(ledger::boleto.eq(id));
    Ok(insert.returning(ledger::id).get_result(tx).await?)
}
