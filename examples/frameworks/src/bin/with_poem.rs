//! A sign-up behind poem. Spawning the call in `scope` needs no support from the framework.

use frameworks::users;
use poem::web::{Data, Path};
use poem::{EndpointExt, Route, Server, listener::TcpListener, post};

// Begin frameworks.md
#[poem::handler]
async fn sign_up(
    Path(name): Path<String>,
    locks: Data<&lockruntime::LockManager>,
) -> poem::Result<()> {
    // `to_http` runs in the task, so that it also logs an error after a disconnect.
    let call = async { users::sign_up(name).await.map_err(users::to_http) };
    let joined = tokio::spawn(locks.scope(call)).await;
    let result = joined.unwrap_or_else(|panic| Err(users::to_http(panic.into())));
    result.map_err(|(code, message)| {
        poem::Error::from_string(message, code.try_into().expect("a valid status"))
    })
}
// End frameworks.md

#[tokio::main]
async fn main() -> Result<(), users::Error> {
    tracing_subscriber::fmt().init();
    let listener = TcpListener::bind(frameworks::address());
    let app = Route::new().at("/users/:name", post(sign_up));

    let locks = lockruntime::LockManager::from_env()?;
    let app = app.data(locks.clone());
    let server = |stop| Server::new(listener).run_with_graceful_shutdown(app, stop, None);
    let signal = lockruntime::web::shutdown_signal();
    let budget = std::time::Duration::from_secs(20);
    locks.serve(signal, budget, server).await?;
    Ok(())
}
