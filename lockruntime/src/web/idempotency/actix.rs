//! The middleware for actix-web.

use std::cell::Cell;
use std::future::{Ready, ready};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::{Payload, Service, ServiceRequest, ServiceResponse, Transform};
use actix_web::http::header::{ACCEPT_ENCODING, CONTENT_TYPE, HeaderValue};
use actix_web::{Error, HttpMessage, HttpRequest, HttpResponse};

use super::attempt::{Answer, Attempt};
use super::choice::StatesOnInterrupted;
use super::completion::{RunToCompletion, rest};
use super::fingerprint::Fingerprint;
use super::problem::Problem;
use super::request::read_body;
use super::{IdempotencyKeys, Settings};
use crate::call::nesting;
use crate::web::response::Accepted;

/// A service that replays the response to a retry; see [`IdempotencyKeys`].
#[derive(Debug)]
pub struct IdempotencyMiddleware<S, U> {
    inner: Rc<S>,
    keys: Rc<IdempotencyKeys<U>>,
}

impl<S, B, U, I> Transform<S, ServiceRequest> for IdempotencyKeys<U, I>
where
    I: StatesOnInterrupted,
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
        let inner = Rc::new(inner);
        let keys = Rc::new(self.clone().into_stated());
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
        let name = &*keys.settings.header;
        let header = request.headers().get(name).map(HeaderValue::as_bytes);
        let method = request.method().as_str();
        let user = |user: &U| user(request.request());
        let mut admitted = request.extensions_mut().remove().unwrap_or_default();
        let key = keys.admit(method, header, user, &mut admitted);
        request.extensions_mut().insert(admitted);
        match key {
            Ok(None) => {
                Box::pin(async move { Ok(inner.call(request).await?.map_into_boxed_body()) })
            }
            Ok(Some(key)) => Box::pin(run_once(keys.settings.clone(), key, inner, request)),
            Err(problem) => Box::pin(ready(Ok(refuse(request, problem, name)))),
        }
    }
}

fn refuse(request: ServiceRequest, problem: Problem, header: &str) -> ServiceResponse {
    request.into_response(problem.reject(header).respond::<HttpResponse>())
}

async fn run_once<S, B>(
    settings: Settings,
    key: String,
    inner: Rc<S>,
    mut request: ServiceRequest,
) -> Result<ServiceResponse, Error>
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error> + 'static,
    B: MessageBody + 'static,
{
    let content = match read_body(request.take_payload(), settings.largest_request).await {
        Ok(content) => content,
        Err(problem) => return Ok(refuse(request, problem, &settings.header)),
    };
    let address = request.uri().path_and_query();
    let fingerprint = Fingerprint::new(
        request.method().as_str(),
        address.map_or("", |address| address.as_str()),
        request.uri().path(),
        (request.headers().get(CONTENT_TYPE)).map_or(&[], HeaderValue::as_bytes),
        &content,
    );
    request.set_payload(Payload::from(content));
    let accepted = Accepted::new(request.headers().get_all(ACCEPT_ENCODING));
    let narrowed = accepted.narrowed().map(HeaderValue::try_from);
    // the handler takes the request when it starts; a clone isn't allowed then
    let request = Rc::new(Cell::new(Some(request)));
    let for_handler = Rc::clone(&request);
    let handler = async move {
        let mut request = for_handler.take().expect("it starts once");
        if let Some(Ok(narrowed)) = narrowed {
            request.headers_mut().insert(ACCEPT_ENCODING, narrowed);
        }
        if let Some(lock) = nesting::current() {
            request.extensions_mut().insert(lock);
        }
        Ok(inner.call(request).await?.map_into_boxed_body())
    };
    let attempt = Attempt {
        settings,
        key,
        fingerprint,
        accepted,
    };
    let status_of = |error: &Error| Some(error.as_response_error().status_code().as_u16());
    let spawn = |attempt, locks| drop(actix_web::rt::spawn(rest(attempt, locks)));
    let answer =
        RunToCompletion::new(|client| attempt.run(handler, status_of, client), spawn).await;
    match (answer, request.take()) {
        (Answer::Handled(response), _) => response,
        (Answer::Replayed(replay), request) => {
            let request = request.expect("the handler didn't run");
            Ok(request.into_response(HttpResponse::from(replay)))
        }
        (Answer::Failed(error), Some(request)) => Ok(request.error_response(error)),
        (Answer::Failed(error), None) => Err(error.into()),
    }
}
