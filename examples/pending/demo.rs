//! What only the example needs: a temporary database, a bank, and requests to itself.

#![expect(clippy::print_stdout, reason = "the program shows what happens")]

use std::net::SocketAddr;
use std::time::Duration;

use axum::{Json, Router};
use examples::{Call, Response, Server};
use lockruntime::LockManager;
use sqlx::{PgPool, query_scalar, raw_sql};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::Error;
use super::bank::Status;
use super::payments::{State, decide};

pub async fn run() -> Result<(), Error> {
    let postgres = Server::postgres(Server::free_port()?, &[])?;
    let url = format!("postgres://postgres@127.0.0.1:{}", postgres.port());
    let db = PgPool::connect(&url).await?;
    raw_sql(include_str!("schema.sql")).execute(&db).await?;
    let open_account = raw_sql("INSERT INTO accounts VALUES (1, 1000)");
    open_account.execute(&db).await?;

    // This bank gives the same answer to every request.
    let (bank, answer) = watch::channel(Status::Pending);
    let app = Router::new().fallback(async move |_body: String| Json(*answer.borrow()));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let bank_url = format!("http://{}", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, app).into_future());

    let locks = LockManager::from_url(&format!("{url}?app=pending&env=demo"))?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let mut outcome = Ok(());
    let requests = async { outcome = send_requests(address, &db, &bank).await };
    super::serve(listener, locks, db.clone(), bank_url, requests).await?;
    outcome
}

async fn send_requests(
    address: SocketAddr,
    db: &PgPool,
    bank: &watch::Sender<Status>,
) -> Result<(), Error> {
    let post = async |path: &str, headers: &[&str], json: &str| {
        let call = Call::post_with(address, path, headers, json).await?;
        call.response().await
    };
    let check = async |response: Response, expected: (u16, i64)| {
        let balance = query_scalar("SELECT balance FROM accounts");
        let balance: i64 = balance.fetch_one(db).await?;
        println!(
            "  {} {} (balance: {balance})",
            response.status, response.content
        );
        if (response.status, balance) != expected {
            return Err(format!("the status and the balance should be {expected:?}").into());
        }
        Ok::<(), Error>(())
    };
    let withdraw = async |key: &str, expected| {
        let header = format!("Idempotency-Key: {key}");
        let json = r#"{"cents": 300}"#;
        let response = post("/accounts/1/payments", &[&header], json).await?;
        check(response, expected).await
    };
    // While the job checks a payment, its webhook answers 503, and a bank then repeats the event.
    let notify = async |event: &str, expected| {
        let mut response = post("/webhook", &[], event).await?;
        for _ in 0..5 {
            if response.status != 503 {
                break;
            }
            println!("  503 {}, so the bank repeats its event", response.content);
            tokio::time::sleep(Duration::from_secs(1)).await;
            response = post("/webhook", &[], event).await?;
        }
        check(response, expected).await
    };

    println!("A withdrawal reserves its money, and the bank answers \"pending\".");
    withdraw("first", (202, 700)).await?;
    println!("Meanwhile, a second withdrawal is refused.");
    withdraw("second", (409, 700)).await?;

    let select = query_scalar("SELECT id FROM payments");
    let id: String = select.fetch_one(db).await?;
    let event = format!(r#"{{"id": "{id}"}}"#);
    println!("The payment fails, and its webhook frees the money.");
    bank.send(Status::Failed)?;
    notify(&event, (200, 1000)).await?;

    println!("The bank pays after all, so a dispute blocks the account.");
    bank.send(Status::Paid)?;
    notify(&event, (200, 1000)).await?;
    withdraw("second", (409, 1000)).await?;

    println!("A person confirms the payment, and a retry sees that.");
    decide(db, &id, State::Failed, State::Paid).await?;
    withdraw("first", (202, 700)).await
}
