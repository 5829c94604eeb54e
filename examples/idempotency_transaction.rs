//! The header `Idempotency-Key` for writes in PostgreSQL, in actix-web. It serves until Ctrl-C.
//!
//! ```text
//! DATABASE_URL=postgres://user@host/database cargo run -p examples --features actix,postgres --example idempotency_transaction
//! curl -i localhost:3000/orders -H 'Authorization: Bearer 7' -H 'Idempotency-Key: 8e03' --json '{"cents": 990}'
//! ```
//!
//! The order and its response are one commit, so no retry and no crash makes a second row. The locks are in the same database.

#![expect(clippy::print_stdout, reason = "it is what the example shows")]

use std::error::Error;

use actix_web::error::{ErrorInternalServerError, ErrorUnauthorized};
use actix_web::web::{Data, Json};
use actix_web::{App, HttpRequest, HttpResponse, HttpServer, post};
use examples::Start;
use lockruntime::web::{IdempotencyKey, RunToEnd, shutdown_signal};
use lockruntime::{LockManager, distributed_lock};
use serde::Deserialize;
use sqlx::PgPool;

#[derive(Deserialize)]
struct Order {
    cents: u32,
}

/// A replay skips the function with `once`, so the checks are here, where they run for every request.
#[post("/orders")]
async fn order(
    request: HttpRequest,
    key: IdempotencyKey,
    db: Data<PgPool>,
    order: Json<Order>,
) -> actix_web::Result<HttpResponse> {
    // stands for your authentication, and takes any token for the user's id
    let token = request.headers().get("authorization");
    let user = token.and_then(|token| token.to_str().ok()?.strip_prefix("Bearer ")?.parse().ok());
    let user = user.ok_or_else(|| ErrorUnauthorized("send Authorization: Bearer and your id"))?;
    let id = insert(&db, user, &key, order.cents).await?;
    Ok(HttpResponse::Created().body(format!("order {id}\n")))
}

/// Each user has keys of their own. The same key with another amount gets status 422.
#[distributed_lock(key = "order:<user>:<key>", once = "24h", fingerprint = "<cents>", transaction = tx, pool = db)]
async fn insert(db: &PgPool, user: i64, key: &str, cents: u32) -> actix_web::Result<i64> {
    let insert =
        sqlx::query_scalar("INSERT INTO orders (buyer, cents) VALUES ($1, $2) RETURNING id");
    let id = insert.bind(user).bind(i64::from(cents)).fetch_one(tx).await;
    id.map_err(|error| {
        eprintln!("{error:#}");
        ErrorInternalServerError("the order wasn't stored")
    })
}

#[actix_web::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let start = Start::from_args()?;
    let url = std::env::var("DATABASE_URL").ok();
    let url = url.ok_or("set DATABASE_URL to postgres://user@host/database")?;
    let db = PgPool::connect(&url).await?;
    lockruntime::transaction::migrate(&db).await?;
    let table = "CREATE TABLE IF NOT EXISTS orders (id bigserial PRIMARY KEY, buyer bigint NOT NULL, cents bigint NOT NULL)";
    sqlx::query(table).execute(&db).await?;
    let locks = LockManager::builder()
        .url(&url)
        .app("orders")
        .environment("example")
        .build()?;

    let layer = RunToEnd::new(locks.clone());
    // Wrap your other middleware before `RunToEnd`, and only timeouts after it: a handler whose client has left loses the task-local
    // values of the layers there.
    let app = move || {
        App::new()
            .app_data(Data::new(db.clone()))
            .service(order)
            .wrap(layer.clone())
    };
    let server = HttpServer::new(app).bind(start.address)?;
    println!("listening on http://{}", start.address);
    let server = |stop| server.shutdown_signal(stop).run();
    Ok(locks
        .serve(shutdown_signal(), examples::budget(), server)
        .await?)
}
