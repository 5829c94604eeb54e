//! The layer for axum.

use std::future::ready;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum_core::body::Body;
use axum_core::extract::Request;
use axum_core::response::{IntoResponse, Response};
use http::request::Parts;
use http::{HeaderName, HeaderValue, StatusCode};
use http_body::Body as _;
use http_body_util::{BodyExt, Limited};
use tower_layer::Layer;
use tower_service::Service;

use super::{
    HEADER, IdempotencyKeys, LARGEST_REQUEST, REPLAYED, RunToCompletion, StoredResponse, TOO_LARGE,
    hash, is_final, rest, to_bytes, to_text,
};
use crate::manager::Done;
use crate::web::axum::respond;

/// A service that replays the response to a repeated request, see [`IdempotencyKeys`].
#[derive(Clone, Debug)]
pub struct IdempotencyService<S, U> {
    inner: S,
    keys: IdempotencyKeys<U>,
}

impl<S, U: Clone> Layer<S> for IdempotencyKeys<U> {
    type Service = IdempotencyService<S, U>;

    fn layer(&self, inner: S) -> Self::Service {
        let keys = self.clone();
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
        let (parts, body) = request.into_parts();
        let header = parts.headers.get(HEADER).map(HeaderValue::as_bytes);
        let key = (self.keys).key(parts.method.as_str(), header, |user| user(&parts));
        let request = Request::from_parts(parts, body);
        let keys = self.keys.clone();
        match key {
            Ok(None) => Box::pin(async move { inner.call(request).await }),
            Ok(Some(key)) => {
                let response = run_once(keys, key, inner, request);
                #[expect(clippy::disallowed_methods, reason = "the rest has its manager")]
                let spawn = |handler, locks| drop(tokio::spawn(rest(handler, locks)));
                Box::pin(RunToCompletion::new(response, spawn))
            }
            Err(refusal) => Box::pin(ready(Ok(respond(&refusal, None)))),
        }
    }
}

async fn run_once<S, U>(
    keys: IdempotencyKeys<U>,
    key: String,
    mut inner: S,
    request: Request,
) -> Result<Response, S::Error>
where
    S: Service<Request, Response = Response>,
{
    let (parts, body) = request.into_parts();
    let Ok(content) = Limited::new(body, LARGEST_REQUEST).collect().await else {
        return Ok(respond(&TOO_LARGE, None));
    };
    let content = content.to_bytes();
    let address = parts
        .uri
        .path_and_query()
        .map_or("", |address| address.as_str());
    let fingerprint = hash([
        parts.method.as_str().as_bytes(),
        address.as_bytes(),
        &content,
    ]);
    let request = Request::from_parts(parts, Body::from(content));
    // the first response is sent as the handler made it
    let mut first = None;
    let handler = async {
        let response = inner.call(request).await.map_err(Err)?;
        let (stored, response) = store(response).await?;
        first = Some(response);
        Ok(stored)
    };
    let lock = keys.locks.lock(&key).template("idempotency:<user>:<key>");
    let once = lock.once(keys.keep).fingerprint(&fingerprint);
    match once.try_run(handler).await {
        Ok(Ok(Done { value, .. })) => Ok(first.unwrap_or_else(|| replay(value))),
        Ok(Err(not_stored)) => not_stored,
        Err(error) => Ok(error.into_response()),
    }
}

/// Reads a response in order to store it. Returns it as an error if it isn't stored.
async fn store<E>(response: Response) -> Result<(StoredResponse, Response), Result<Response, E>> {
    let (status, length) = (response.status(), response.body().size_hint().exact());
    let header = |name| {
        let value = response.headers().get(name)?;
        Some(to_text(value.as_bytes()))
    };
    if !is_final(status.as_u16(), header, length) {
        return Err(Ok(response));
    }
    let (parts, body) = response.into_parts();
    let Ok(content) = body.collect().await else {
        return Err(Ok(StatusCode::INTERNAL_SERVER_ERROR.into_response()));
    };
    let content = content.to_bytes();
    let headers = parts.headers.iter();
    let stored = StoredResponse {
        status: parts.status.as_u16(),
        headers: headers
            .map(|(name, value)| (name.to_string(), to_text(value.as_bytes())))
            .collect(),
        content: to_text(&content),
    };
    Ok((stored, Response::from_parts(parts, Body::from(content))))
}

fn replay(stored: StoredResponse) -> Response {
    let mut response = Response::new(Body::from(to_bytes(&stored.content)));
    *response.status_mut() = StatusCode::from_u16(stored.status).unwrap_or_default();
    for (name, value) in &stored.headers {
        if let (Ok(name), Ok(value)) = (
            HeaderName::from_bytes(name.as_bytes()),
            HeaderValue::from_bytes(&to_bytes(value)),
        ) {
            response.headers_mut().append(name, value);
        }
    }
    let headers = response.headers_mut();
    headers.insert(REPLAYED, HeaderValue::from_static("true"));
    response
}
