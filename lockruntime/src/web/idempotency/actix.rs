//! The middleware for actix-web.

use std::cell::Cell;
use std::future::{Ready, ready};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::{Payload, Service, ServiceRequest, ServiceResponse, Transform};
use actix_web::http::StatusCode;
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::web::{Bytes, BytesMut};
use actix_web::{Error, HttpMessage, HttpRequest, HttpResponse, ResponseError};
use futures_util::StreamExt;

use super::{
    HEADER, IdempotencyKeys, LARGEST_REQUEST, REPLAYED, RunToCompletion, StoredResponse, TOO_LARGE,
    hash, is_final, rest, to_bytes, to_text,
};
use crate::manager::Done;
use crate::web::actix::respond;

/// A service that replays the response to a repeated request, see [`IdempotencyKeys`].
#[derive(Debug)]
pub struct IdempotencyMiddleware<S, U> {
    inner: Rc<S>,
    keys: Rc<IdempotencyKeys<U>>,
}

impl<S, B, U> Transform<S, ServiceRequest> for IdempotencyKeys<U>
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error> + 'static,
    B: MessageBody + 'static,
    U: Fn(&HttpRequest) -> String + Clone + 'static,
{
    type Response = ServiceResponse<BoxBody>;
    type Error = Error;
    type Transform = IdempotencyMiddleware<S, U>;
    type InitError = ();
    type Future = Ready<Result<Self::Transform, Self::InitError>>;

    fn new_transform(&self, inner: S) -> Self::Future {
        let (inner, keys) = (Rc::new(inner), Rc::new(self.clone()));
        ready(Ok(IdempotencyMiddleware { inner, keys }))
    }
}

impl<S, B, U> Service<ServiceRequest> for IdempotencyMiddleware<S, U>
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error> + 'static,
    B: MessageBody + 'static,
    U: Fn(&HttpRequest) -> String + 'static,
{
    type Response = ServiceResponse<BoxBody>;
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Error>>>>;

    fn poll_ready(&self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&self, request: ServiceRequest) -> Self::Future {
        let (keys, inner) = (Rc::clone(&self.keys), Rc::clone(&self.inner));
        let header = request.headers().get(HEADER).map(HeaderValue::as_bytes);
        let method = request.method().as_str();
        let key = keys.key(method, header, |user| user(request.request()));
        match key {
            Ok(None) => {
                Box::pin(async move { Ok(inner.call(request).await?.map_into_boxed_body()) })
            }
            Ok(Some(key)) => {
                let response = run_once(keys, key, inner, request);
                let spawn = |handler, locks| drop(actix_web::rt::spawn(rest(handler, locks)));
                Box::pin(RunToCompletion::new(response, spawn))
            }
            Err(refusal) => Box::pin(ready(Ok(request.into_response(respond(&refusal, None))))),
        }
    }
}

async fn run_once<S, B, U>(
    keys: Rc<IdempotencyKeys<U>>,
    key: String,
    inner: Rc<S>,
    mut request: ServiceRequest,
) -> Result<ServiceResponse<BoxBody>, Error>
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error>,
    B: MessageBody + 'static,
{
    let Some(content) = content_of(request.take_payload()).await else {
        return Ok(request.into_response(respond(&TOO_LARGE, None)));
    };
    let address = request
        .uri()
        .path_and_query()
        .map_or("", |address| address.as_str());
    let fingerprint = hash([
        request.method().as_str().as_bytes(),
        address.as_bytes(),
        &content,
    ]);
    request.set_payload(Payload::from(content));
    // the handler takes the request when it starts; a clone isn't allowed then
    let mut request = Cell::new(Some(request));
    // the first response is sent as the handler made it
    let mut first = None;
    let handler = async {
        let request = request.take().expect("it starts once");
        let response = inner.call(request).await.map_err(Err)?;
        let (stored, response) = store(response.map_into_boxed_body()).await?;
        first = Some(response);
        Ok(stored)
    };
    let lock = keys.locks.lock(&key).template("idempotency:<user>:<key>");
    let once = lock.once(keys.keep).fingerprint(&fingerprint);
    let response = match once.try_run(handler).await {
        Ok(Ok(Done { value, .. })) => match first {
            Some(first) => return Ok(first),
            None => replay(&value),
        },
        Ok(Err(not_stored)) => return not_stored,
        Err(error) if request.get_mut().is_none() => return Err(error.into()),
        Err(error) => error.error_response(),
    };
    let request = request.into_inner().expect("the handler didn't run");
    Ok(request.into_response(response))
}

/// The content of a request. `None` if it is too large, or ends early.
async fn content_of(mut payload: Payload) -> Option<Bytes> {
    let mut content = BytesMut::new();
    while let Some(part) = payload.next().await {
        content.extend_from_slice(&part.ok()?);
        if content.len() > LARGEST_REQUEST {
            return None;
        }
    }
    Some(content.freeze())
}

type Response = ServiceResponse<BoxBody>;

/// Reads a response in order to store it. Returns it as an error if it isn't stored.
async fn store(response: Response) -> Result<(StoredResponse, Response), Result<Response, Error>> {
    let length = match response.response().body().size() {
        BodySize::None => Some(0),
        BodySize::Sized(length) => Some(length),
        BodySize::Stream => None,
    };
    let header = |name| {
        let value = response.headers().get(name)?;
        Some(to_text(value.as_bytes()))
    };
    if !is_final(response.status().as_u16(), header, length) {
        return Err(Ok(response));
    }
    let (request, response) = response.into_parts();
    let (head, body) = response.into_parts();
    let content = actix_web::body::to_bytes(body).await;
    let content = content.map_err(|error| Err(Error::from(error)))?;
    let stored = StoredResponse {
        status: head.status().as_u16(),
        headers: (head.headers().iter())
            .map(|(name, value)| (name.to_string(), to_text(value.as_bytes())))
            .collect(),
        content: to_text(&content),
    };
    let response = head.set_body(BoxBody::new(content));
    Ok((stored, ServiceResponse::new(request, response)))
}

fn replay(stored: &StoredResponse) -> HttpResponse {
    let status = StatusCode::from_u16(stored.status).unwrap_or_default();
    let mut response = HttpResponse::build(status);
    for (name, value) in &stored.headers {
        if let (Ok(name), Ok(value)) = (
            HeaderName::from_bytes(name.as_bytes()),
            HeaderValue::from_bytes(&to_bytes(value)),
        ) {
            response.append_header((name, value));
        }
    }
    response.insert_header((REPLAYED, "true"));
    response.body(to_bytes(&stored.content))
}
