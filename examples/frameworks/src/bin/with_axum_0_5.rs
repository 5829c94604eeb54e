//! A sign-up behind axum 0.5.

use axum::{Router, extract::Path, http::StatusCode, routing::post};
use axum_0_5 as axum;
use frameworks::users;

async fn sign_up(Path(name): Path<String>) -> Result<(), (StatusCode, String)> {
    let result = users::sign_up(name).await.map_err(users::to_http);
    result.map_err(|(code, message)| (code.try_into().expect("a valid status"), message))
}

#[tokio::main]
async fn main() -> Result<(), users::Error> {
    tracing_subscriber::fmt().init();
    let listener = std::net::TcpListener::bind(frameworks::address())?;
    println!("listening on {}", listener.local_addr()?);
    let app = Router::new().route("/users/:name", post(sign_up));

    let locks = lockruntime::LockManager::from_env()?;
    let app = app.layer(lockruntime::web::RunToEnd::new(locks.clone()));
    let http = axum::Server::from_tcp(listener)?.serve(app.into_make_service());
    let server = |stop| http.with_graceful_shutdown(stop);
    let signal = lockruntime::web::shutdown_signal();
    let budget = std::time::Duration::from_secs(20);
    locks.serve(signal, budget, server).await?;
    Ok(())
}
