//! The work that the pages leave to their reader. It reads, pauses at the table `payments`, and
//! then writes, so calls that overlap lose an update.

use sqlx::{PgConnection, query, query_scalar};

pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

pub(crate) async fn connect() -> PgConnection {
    tests_postgres::connect(&std::env::var("DATABASE_URL").unwrap()).await
}

async fn book(db: &mut PgConnection) -> sqlx::Result<i64> {
    query_scalar("INSERT INTO payments DEFAULT VALUES RETURNING id")
        .fetch_one(db)
        .await
}

/// Like work in `spawn_blocking`, this goes on if its caller is dropped.
pub(crate) async fn pay(id: u64) {
    let id = i64::try_from(id).unwrap();
    let work = tokio::spawn(async move {
        let db = &mut connect().await;
        query("INSERT INTO charges VALUES ($1)")
            .bind(id)
            .execute(&mut *db)
            .await?;
        let read = query_scalar("SELECT payments FROM boletos WHERE id = $1").bind(id);
        let before: i64 = read.fetch_optional(&mut *db).await?.unwrap_or(0);
        book(db).await?;
        let write =
            "INSERT INTO boletos VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET payments = $2";
        query(write).bind(id).bind(before + 1).execute(db).await
    });
    work.await.unwrap().unwrap();
}

pub(crate) async fn balance(account: i64) -> sqlx::Result<i64> {
    let read = query_scalar("SELECT balance FROM accounts WHERE id = $1").bind(account);
    read.fetch_one(&mut connect().await).await
}

pub(crate) async fn move_money(from: i64, to: i64, cents: u32) -> Result<i64, Failure> {
    let payer = balance(from).await? - i64::from(cents);
    let payee = balance(to).await? + i64::from(cents);
    let db = &mut connect().await;
    let receipt = book(db).await?;
    for (account, balance) in [(from, payer), (to, payee)] {
        let write = query("UPDATE accounts SET balance = $2 WHERE id = $1");
        write.bind(account).bind(balance).execute(&mut *db).await?;
    }
    Ok(receipt)
}
