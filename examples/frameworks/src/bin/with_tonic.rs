//! A sign-up behind tonic. gRPC's health service stands in for your generated service.

use frameworks::users;
use tonic::transport::{Server, server::TcpIncoming};
use tonic::{Request, Response};
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

struct Users;

#[tonic::async_trait]
impl Health for Users {
    type WatchStream = tonic::codegen::BoxStream<HealthCheckResponse>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> tonic::Result<Response<HealthCheckResponse>> {
        let name = request.into_inner().service;
        users::sign_up(name).await.map_err(to_status)?;
        Ok(Response::new(HealthCheckResponse::default()))
    }

    async fn watch(
        &self,
        _: Request<HealthCheckRequest>,
    ) -> tonic::Result<Response<Self::WatchStream>> {
        Err(tonic::Status::unimplemented("use Check"))
    }
}

// Begin frameworks.md
fn to_status(error: users::Error) -> tonic::Status {
    match users::to_http(error) {
        (409, message) => tonic::Status::aborted(message),
        (422, message) => tonic::Status::invalid_argument(message),
        (503, message) => tonic::Status::unavailable(message),
        (504, message) => tonic::Status::deadline_exceeded(message),
        (_, message) => tonic::Status::internal(message),
    }
}
// End frameworks.md

#[tokio::main]
async fn main() -> Result<(), users::Error> {
    tracing_subscriber::fmt().init();
    let incoming = TcpIncoming::bind(frameworks::address().parse()?)?.with_nodelay(Some(true));
    println!("listening on {}", incoming.local_addr()?);
    let service = HealthServer::new(Users);

    // Begin frameworks.md
    let locks = lockruntime::LockManager::from_env()?;
    let layer = lockruntime::web::RunToEnd::new(locks.clone());
    let router = Server::builder().layer(layer).add_service(service);
    let server = |stop| router.serve_with_incoming_shutdown(incoming, stop);
    let signal = lockruntime::web::shutdown_signal();
    let budget = std::time::Duration::from_secs(20);
    locks.serve(signal, budget, server).await?;
    // End frameworks.md
    Ok(())
}
