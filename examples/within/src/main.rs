mod payments;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt::init(); // shows the library's warnings
    let db = sqlx::PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
    let address = std::env::var("ADDRESS").unwrap_or("127.0.0.1:3000".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    axum::serve(listener, payments::routes(db)).await?;
    Ok(())
}
