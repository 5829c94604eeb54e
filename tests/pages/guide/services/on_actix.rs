//! A `main` for actix-web, set up as in the guide, with a test's routes.

use actix_web::web::ServiceConfig;
use lockruntime::LockManager;

use crate::Outcome;
use crate::steps::seconds;

#[actix_web::main]
pub(crate) async fn run(routes: fn(&mut ServiceConfig, &LockManager)) -> Outcome {
    let locks = lockruntime::LockManager::from_env()?;
    let layer = lockruntime::web::RunToEnd::new(locks.clone());
    let data = actix_web::web::Data::new(locks.clone());
    let app = move || {
        let routes = |config: &mut ServiceConfig| routes(config, &data);
        actix_web::App::new()
            .app_data(data.clone())
            .configure(routes)
            .wrap(layer.clone())
    };
    let server = actix_web::HttpServer::new(app)
        .workers(2) // A test needs a second worker, also on a machine with one core.
        .h1_allow_half_closed(false) // a waiting request ends when its client disconnects
        .bind(std::env::var("ADDRESS").unwrap_or("127.0.0.1:3000".into()))?;
    crate::background::spawn_recipe(&locks);
    let budget = seconds(20);
    locks
        .serve(lockruntime::web::shutdown_signal(), budget, |stop| {
            server.shutdown_signal(stop).run()
        })
        .await?;
    Ok(())
}
