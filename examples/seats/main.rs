//! A ticket shop whose holds expire. Its bank times out, and the seat still isn't sold twice.
//!
//! ```text
//! cargo run -p examples --features seats --example seats
//! ```
//!
//! That starts a temporary PostgreSQL and a bank, and ends by itself. For your own service, copy
//! the other files of this folder, and `boletos/bank.rs`. Call `orders` from handlers behind
//! `RunToEnd`, with the user from your authentication, and run `expire_holds` with
//! `LockManager::every`.

#![expect(clippy::print_stdout, reason = "the program shows what happens")]
#![expect(unreachable_pub, reason = "the files are those of the guide")]

#[path = "../boletos/bank.rs"]
mod bank;
mod orders;
mod shop;

use std::time::Duration;

use examples::{Behavior, FakeBank, Server};
use lockruntime::LockManager;
use sqlx::{PgPool, raw_sql};

use orders::{cancel, confirm, expire_holds, pay};
use shop::{Error, Shop};

const ANA: u64 = 1;
const BOB: u64 = 2;
const SHOW: u64 = 1;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let postgres = Server::postgres(Server::free_port()?, &[])?;
    let url = format!("postgres://postgres@127.0.0.1:{}", postgres.port());
    let fake_bank = FakeBank::start("127.0.0.1:0", Duration::ZERO).await?;
    let shop = Shop {
        db: PgPool::connect(&url).await?,
        bank: bank::Bank::new(fake_bank.url(), Duration::from_secs(2))?,
        locks: LockManager::from_url(&format!("{url}?app=seats&env=demo"))?,
    };
    shop.locks.migrate().await?;
    shop.locks.install()?;
    raw_sql(include_str!("schema.sql"))
        .execute(&shop.db)
        .await?;
    raw_sql("INSERT INTO shows VALUES (1, 4500, 1)")
        .execute(&shop.db)
        .await?;

    println!("Ana holds the last seat. The bank charges her, and times out.");
    shop.hold(ANA, 1, SHOW).await?;
    fake_bank.plan(Behavior::NeverAnswer);
    expect_refusal("pay", pay(&shop, ANA, 1).await)?;

    println!("Her hold expires, but the job skips it, and nobody can cancel it.");
    raw_sql("UPDATE orders SET expires = now()")
        .execute(&shop.db)
        .await?;
    expire_holds(&shop).await?;
    expect_refusal("cancel", cancel(&shop, ANA, 1).await)?;
    expect_refusal("Bob's hold", shop.hold(BOB, 2, SHOW).await)?;

    println!("The bank's webhook confirms the charge, so her retry gets its receipt.");
    confirm(&shop, 1).await?;
    println!("  pay: {:?}", pay(&shop, ANA, 1).await?);
    Ok(())
}

fn expect_refusal<T>(what: &str, outcome: Result<T, Error>) -> Result<(), Error> {
    let error = outcome
        .err()
        .ok_or_else(|| format!("{what} should have failed"))?;
    println!("  {what}: {error}");
    Ok(())
}
