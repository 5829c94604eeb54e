//! The layer for axum.

use std::any::Any;
use std::future::ready;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::extract::OriginalUri;
use axum_core::BoxError;
use axum_core::body::Body;
use axum_core::extract::Request;
use axum_core::response::{IntoResponse, Response};
use http::HeaderValue;
use http::header::{ACCEPT_ENCODING, CONTENT_TYPE};
use http::request::Parts;
use tower_layer::Layer;
use tower_service::Service;

use super::attempt::{Answer, Attempt};
use super::choice::StatesOnInterrupted;
use super::completion::{RunToCompletion, rest};
use super::fingerprint::Fingerprint;
use super::request::read_body;
use super::{IdempotencyKeys, Settings};
use crate::call::nesting;
use crate::error::LockError;
use crate::web::refusal::Refusal;
use crate::web::response::Accepted;

/// A service that replays the response to a retry; see [`IdempotencyKeys`].
#[derive(Clone, Debug)]
pub struct IdempotencyService<S, U> {
    inner: S,
    keys: IdempotencyKeys<U>,
}

impl<S, U: Clone, I: StatesOnInterrupted> Layer<S> for IdempotencyKeys<U, I> {
    type Service = IdempotencyService<S, U>;

    fn layer(&self, inner: S) -> Self::Service {
        let keys = self.clone().into_stated();
        IdempotencyService { inner, keys }
    }
}

impl<S, U> Service<Request> for IdempotencyService<S, U>
where
    S: Service<Request, Response = Response> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send + 'static,
    U: Fn(&Parts) -> String + Clone + Send + Sync + 'static,
{
    type Response = Response;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        // the clone isn't ready yet, and this one is
        let next = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, next);
        let (mut parts, body) = request.into_parts();
        let keys = &self.keys;
        let name = &*keys.settings.header;
        let header = parts.headers.get(name).map(HeaderValue::as_bytes);
        let method = parts.method.as_str();
        let mut admitted = parts.extensions.remove().unwrap_or_default();
        let key = keys.admit(method, header, |user| user(&parts), &mut admitted);
        parts.extensions.insert(admitted);
        let request = Request::from_parts(parts, body);
        match key {
            Ok(None) => Box::pin(async move { inner.call(request).await }),
            Ok(Some(key)) => Box::pin(run_once(keys.settings.clone(), key, inner, request)),
            Err(problem) => Box::pin(ready(Ok(problem.reject(name).respond()))),
        }
    }
}

/// The status of an inner service's error, if that is a `LockError`.
fn status_of<E: 'static>(error: &E) -> Option<u16> {
    let error: &dyn Any = error;
    let error: &LockError = match error.downcast_ref::<BoxError>() {
        Some(boxed) => boxed.downcast_ref()?,
        None => error.downcast_ref()?,
    };
    Some(Refusal::of(error).status)
}

async fn run_once<S>(
    settings: Settings,
    key: String,
    mut inner: S,
    request: Request,
) -> Result<Response, S::Error>
where
    S: Service<Request, Response = Response, Future: Send, Error: Send + 'static> + Send + 'static,
{
    let (mut parts, body) = request.into_parts();
    let content = match read_body(body.into_data_stream(), settings.largest_request).await {
        Ok(content) => content,
        Err(problem) => return Ok(problem.reject(&settings.header).respond()),
    };
    let address = parts.uri.path_and_query();
    let original = parts.extensions.get().map(|OriginalUri(uri)| uri);
    let fingerprint = Fingerprint::new(
        parts.method.as_str(),
        address.map_or("", |address| address.as_str()),
        original.unwrap_or(&parts.uri).path(),
        (parts.headers.get(CONTENT_TYPE)).map_or(&[], HeaderValue::as_bytes),
        &content,
    );
    let accepted = Accepted::new(parts.headers.get_all(ACCEPT_ENCODING));
    if let Some(Ok(narrowed)) = accepted.narrowed().map(HeaderValue::try_from) {
        parts.headers.insert(ACCEPT_ENCODING, narrowed);
    }
    let handler = async move {
        if let Some(lock) = nesting::current() {
            parts.extensions.insert(lock);
        }
        inner
            .call(Request::from_parts(parts, Body::from(content)))
            .await
    };
    let attempt = Attempt {
        settings,
        key,
        fingerprint,
        accepted,
    };
    #[expect(clippy::disallowed_methods, reason = "the rest has its manager")]
    let spawn = |attempt, locks| drop(tokio::spawn(rest(attempt, locks)));
    match RunToCompletion::new(|client| attempt.run(handler, status_of, client), spawn).await {
        Answer::Handled(response) => response,
        Answer::Replayed(replay) => Ok(replay.into()),
        Answer::Failed(error) => Ok(error.into_response()),
    }
}
