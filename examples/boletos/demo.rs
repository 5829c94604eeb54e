//! The service of `guide::payments`, against a bank that charges and then times out.
//!
//! ```text
//! cargo run -p examples --features boletos --example boletos
//! ```
//!
//! That needs no server, and ends by itself. To send your own requests, start Redis and the
//! bank, and then the service in either framework. For PostgreSQL, add the feature `postgres`:
//!
//! ```text
//! redis-server --appendonly yes --appendfsync always
//! cargo run -p examples --features boletos --example boletos -- --bank
//! export BANK_URL=http://127.0.0.1:4000 LOCK_URL='redis://127.0.0.1:6379?app=boletos&env=dev'
//! lockctl init   # only once, for this new Redis
//! cargo run -p examples --features boletos --example boletos_axum
//! cargo run -p examples --features boletos,actix --example boletos_actix
//! ```

#![expect(clippy::print_stdout, reason = "the program shows what happens")]
#![expect(unreachable_pub, reason = "the files are those of the guide")]

mod bank;
mod payments;
#[expect(dead_code, reason = "the demo doesn't wait for the job")]
mod reconcile;
#[path = "axum_routes.rs"]
mod routes;

use std::net::SocketAddr;
use std::time::Duration;

use bank::{Bank, BankError};
use examples::{Behavior, Call, FakeBank};
use lockruntime::LockManager;
use lockruntime::web::{RunToEnd, shutdown_signal};

#[tokio::main]
async fn main() -> Result<(), BankError> {
    match std::env::args().nth(1).as_deref() {
        None => run_demo().await,
        Some("--bank") => serve_bank().await,
        Some(other) => Err(format!("unknown argument {other}; the only one is --bank").into()),
    }
}

async fn serve_bank() -> Result<(), BankError> {
    let address = std::env::var("ADDRESS").unwrap_or("127.0.0.1:4000".into());
    let url = FakeBank::start(&address, Duration::from_secs(10))
        .await?
        .url();
    println!("The bank listens on {url} until Ctrl-C. To spoil its next charge, run:");
    for behavior in ["decline", "fail", "charge-late", "never-answer"] {
        println!("  curl -X POST {url}/next/{behavior}");
    }
    println!("To see the charges for boleto 42, run:\n  curl {url}/charges/42");
    shutdown_signal().await;
    Ok(())
}

async fn run_demo() -> Result<(), BankError> {
    let fake_bank = FakeBank::start("127.0.0.1:0", Duration::ZERO).await?;
    let bank = Bank::new(fake_bank.url(), Duration::from_secs(3))?;
    let locks = LockManager::memory();
    let app = routes::routes(bank.clone()).layer(RunToEnd::new(locks.clone()));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(axum::serve(listener, app).into_future());

    println!("The bank charges boleto 42, but its reply times out.");
    fake_bank.plan(Behavior::NeverAnswer);
    request_payment(address, 990, 504).await?;

    println!("\nThe client retries. The outcome is unknown, so the retry is refused.");
    request_payment(address, 990, 409).await?;

    println!("\nThe job lists the marked keys, and asks the bank about each.");
    for entry in locks.list_interrupted("boleto:*").await?.keys {
        let outcome = reconcile::resolve(&locks, &bank, &entry).await?;
        println!("  {}: {outcome:?}", entry.key);
    }

    println!("\nNow a retry gets the receipt, unless it has changed the amount.");
    request_payment(address, 990, 200).await?;
    request_payment(address, 5, 422).await?;

    let charges = fake_bank.charges_of(42).len();
    println!("\nCharges for boleto 42: {charges}");
    if charges != 1 {
        return Err("the boleto should have been charged once".into());
    }
    Ok(())
}

async fn request_payment(address: SocketAddr, cents: u64, expected: u16) -> Result<(), BankError> {
    let json = format!(r#"{{"cents": {cents}}}"#);
    let call = Call::post(address, "/boletos/42/pay", &json).await?;
    let response = call.response().await?;
    println!("  POST /boletos/42/pay {json}");
    println!("  {} {}", response.status, response.content);
    if response.status != expected {
        return Err(format!("the status should have been {expected}").into());
    }
    Ok(())
}
