//! Lets a handler run on when its client disconnects, if its locked work has started.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use tokio::runtime::Handle;

use super::moved::{Movable, explained};
use crate::call::run_to_end::RunsToEnd;
use crate::manager::{self, LockManager};
use crate::telemetry::in_current_span;

/// A tower layer and actix-web middleware that gives handlers their manager, and lets a handler
/// that has acquired a lock finish when its client disconnects.
///
/// The tower layer needs our feature `axum`, but it also works with tonic and with axum before 0.8.
/// See [Other frameworks](crate::guide::frameworks).
///
/// The guide explains
/// [what a disconnect does without it](crate::guide::cancellation#a-client-that-disconnects).
///
/// | When the client disconnects | The handler |
/// |---|---|
/// | it hasn't acquired a lock yet | is dropped, and its calls leave their queues |
/// | it has acquired one of any kind, or [`IdempotencyKeys`](super::IdempotencyKeys) has read a request with a key | runs to completion in a new task |
///
/// Over HTTP/2, actix-web never drops a handler, so even one that is still waiting runs to
/// completion.
///
/// A timeout outside this layer doesn't end a handler that has started, so **the handler needs
/// [deadlines of its own](crate::guide::cancellation#a-function-that-hangs)**: `wait` for its
/// later locks, `max_hold` for their functions, and a timeout for anything else, such as a long
/// poll. With `within`, use PostgreSQL's `statement_timeout` and
/// `idle_in_transaction_session_timeout`.
///
/// **Run your server in [`LockManager::serve`], on this layer's manager.** A server's own graceful
/// shutdown doesn't wait for a handler without a client, but `serve` does, even if the function
/// names another manager. With actix-web, wrap the whole `App`, because `serve` only knows the
/// requests that pass this layer. `max_hold`, a lost lock and the end of its own manager's
/// [shutdown](crate::guide::cancellation#shutting-down-a-service) still cancel a function.
///
/// **Put this layer outside all others except timeouts**; see [the order of
/// layers](crate::guide::idempotency#the-order-of-layers). In its new task, the handler keeps its
/// manager and its tracing span, but loses the task-local values of outer layers.
///
/// A timeout, `select!` or `try_join` inside the layer still drops the function, so await
/// concurrent calls with `join!` or `join_all`. Neither the manager nor the protection reaches a
/// streamed body, or a task that a handler spawns: see [`LockManager::run_to_end`] for those.
#[cfg_attr(feature = "axum", doc = "```")]
#[cfg_attr(not(feature = "axum"), doc = "```ignore")]
/// use axum::{Router, extract::Path, routing::post};
/// use lockruntime::web::RunToEnd;
/// use lockruntime::{LockError, LockManager, distributed_lock};
///
/// #[distributed_lock(key = "boleto:<id>", once = "forever", on_interrupted = "run")]
/// async fn pay(Path(id): Path<u64>) -> Result<String, LockError> {
///     Ok(format!("boleto {id} is paid"))
/// }
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = LockManager::from_url("memory://")?;
/// let router: Router = Router::new()
///     .route("/boletos/{id}/pay", post(pay))
///     .layer(RunToEnd::new(locks));
/// # Ok(()) }
/// ```
#[cfg_attr(feature = "actix", doc = "```")]
#[cfg_attr(not(feature = "actix"), doc = "```ignore")]
/// use actix_web::App;
/// use lockruntime::LockManager;
/// use lockruntime::web::RunToEnd;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = LockManager::from_url("memory://")?;
/// let app = App::new().wrap(RunToEnd::new(locks));
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct RunToEnd {
    locks: LockManager,
}

impl RunToEnd {
    /// Uses `locks` for every request.
    #[must_use]
    pub fn new(locks: LockManager) -> Self {
        Self { locks }
    }

    fn around<S>(&self, inner: S) -> RunToEndService<S> {
        let locks = self.locks.clone();
        RunToEndService { inner, locks }
    }
}

/// The service that [`RunToEnd`] wraps handlers in.
#[derive(Clone, Debug)]
pub struct RunToEndService<S> {
    inner: S,
    locks: LockManager,
}

#[cfg(feature = "axum")]
mod axum {
    use tower_layer::Layer;
    use tower_service::Service;

    use super::*;

    impl<S> Layer<S> for RunToEnd {
        type Service = RunToEndService<S>;

        fn layer(&self, inner: S) -> Self::Service {
            self.around(inner)
        }
    }

    impl<S: Service<R, Future: Send + 'static>, R> Service<R> for RunToEndService<S> {
        type Response = S::Response;
        type Error = S::Error;
        type Future = Pin<Box<dyn Future<Output = Result<S::Response, S::Error>> + Send>>;

        fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
            self.inner.poll_ready(context)
        }

        fn call(&mut self, request: R) -> Self::Future {
            // Beside actix-web, `serve` can't wait for this server to return, so it needs to know
            // the server's requests.
            let drain = self.locks.watchdog().drain();
            let in_flight = drain.stops_server_last().then(|| drain.track());
            let handler = manager::scoped(&self.locks, || self.inner.call(request));
            let handler = handler.inspect(move |_| drop(in_flight));
            let request =
                RunsToEnd::new(in_current_span(handler), self.locks.watchdog(), |running| {
                    match Handle::try_current() {
                        Ok(runtime) => drop(runtime.spawn(explained(running.rest()))),
                        Err(_) => crate::call::run_to_end::spawn(running),
                    }
                });
            Box::pin(Movable::new(request, |request| {
                drop(Handle::current().spawn(explained(request)));
            }))
        }
    }
}

#[cfg(feature = "actix")]
mod actix {
    use std::future::{Ready, ready};

    use actix_web::dev::{Service, Transform};

    use super::*;

    impl<S: Service<R, Future: 'static>, R> Transform<S, R> for RunToEnd {
        type Response = S::Response;
        type Error = S::Error;
        type Transform = RunToEndService<S>;
        type InitError = ();
        type Future = Ready<Result<Self::Transform, Self::InitError>>;

        fn new_transform(&self, service: S) -> Self::Future {
            self.locks.watchdog().drain().stop_server_last();
            ready(Ok(self.around(service)))
        }
    }

    impl<S: Service<R, Future: 'static>, R> Service<R> for RunToEndService<S> {
        type Response = S::Response;
        type Error = S::Error;
        type Future = Pin<Box<dyn Future<Output = Result<S::Response, S::Error>>>>;

        fn poll_ready(&self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
            self.inner.poll_ready(context)
        }

        fn call(&self, request: R) -> Self::Future {
            let in_flight = self.locks.watchdog().drain().track();
            let handler = manager::scoped(&self.locks, || self.inner.call(request));
            let handler = handler.inspect(move |_| drop(in_flight));
            let request =
                RunsToEnd::new(in_current_span(handler), self.locks.watchdog(), |running| {
                    // without a runtime, the worker has ended
                    if Handle::try_current().is_ok() {
                        drop(actix_web::rt::spawn(explained(running.rest())));
                    }
                });
            Box::pin(Movable::new(request, |request| {
                drop(actix_web::rt::spawn(explained(request)));
            }))
        }
    }
}
