//! A sign-up behind Rocket, which reads its port from `ROCKET_PORT`.
//!
//! This `main` replaces `#[launch]`. Rocket runs each handler in its own task, which survives a
//! disconnect, so it needs no layer. End your event streams at Rocket's `Shutdown`, or they delay
//! the exit for the whole budget. A release build needs `ROCKET_LOG_LEVEL=normal` to show `info`.

use frameworks::users;
use rocket::response::stream::{Event, EventStream};

#[rocket::post("/users/<name>")]
async fn sign_up(name: &str) -> Result<(), (rocket::http::Status, String)> {
    let result = users::sign_up(name.into()).await.map_err(users::to_http);
    result.map_err(|(code, message)| (rocket::http::Status::new(code), message))
}

#[rocket::main]
async fn main() -> Result<(), users::Error> {
    let budget = std::time::Duration::from_secs(20);
    // By default, Rocket starts to close connections 2 s after the signal.
    let config = rocket::Config::figment().merge(("shutdown.grace", budget.as_secs()));
    let rocket = rocket::custom(config).mount("/", rocket::routes![sign_up]);
    let rocket = rocket.mount("/", rocket::routes![events]);
    let locks = lockruntime::LockManager::from_env()?;
    locks.install()?;
    let rocket = rocket.ignite().await?;
    let signal = rocket.shutdown();
    let server = |_| async { rocket.launch().await.map(drop) };
    Ok(locks.serve(signal, budget, server).await?)
}

/// With `?endless`, the stream ignores the shutdown, which then takes its whole budget.
#[rocket::get("/events?<endless>")]
fn events(endless: bool, shutdown: rocket::Shutdown) -> EventStream![] {
    EventStream! {
        yield Event::data("hello");
        if endless {
            std::future::pending::<()>().await;
        }
        shutdown.await;
    }
}
