mod payments;

use lockruntime::web::{RunToEnd, shutdown_signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init(); // shows the library's warnings
    let db = sqlx::PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
    let address = std::env::var("ADDRESS").unwrap_or("127.0.0.1:3000".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    let app = payments::routes(db).layer(RunToEnd::new(payments::LOCKS.clone()));
    let budget = std::time::Duration::from_secs(20); // your supervisor must wait longer
    payments::LOCKS.serve(shutdown_signal(), budget, |stop| axum::serve(listener, app).with_graceful_shutdown(stop)).await?;
    Ok(())
}
