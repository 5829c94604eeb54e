use lockruntime::distributed_lock;
use sqlx::PgPool;

type PayError = Box<dyn std::error::Error + Send + Sync>;

#[distributed_lock(key = "boleto:<id>", once = "forever", transaction = tx, pool = db)]
pub(crate) async fn pay(db: &PgPool, id: i64) -> Result<i64, PayError> {
    let insert = sqlx::query_scalar("INSERT INTO ledger (boleto) VALUES ($1) RETURNING id");
    Ok(insert.bind(id).fetch_one(&mut *tx).await?)
}
