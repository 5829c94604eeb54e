use lockruntime::distributed_lock;

type PayError = Box<dyn std::error::Error + Send + Sync>;

#[distributed_lock(key = "boleto:<id>", once = "forever", transaction = tx, pool = db)]
pub(crate) async fn pay(db: &deadpool_postgres::Pool, id: i64) -> Result<i64, PayError> {
    let insert = tx
        .prepare_cached("INSERT INTO ledger (boleto) VALUES ($1) RETURNING id")
        .await?;
    Ok(tx.query_one(&insert, &[&id]).await?.get(0))
}
