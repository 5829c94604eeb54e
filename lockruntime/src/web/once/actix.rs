//! What handlers of actix-web return.

use std::marker::PhantomData;

use actix_web::http::StatusCode;
use actix_web::test::TestRequest;
use actix_web::web::Json;
use actix_web::{HttpRequest, HttpResponse, Responder};
use futures_util::future::{AndThen, FutureExt, LocalBoxFuture, Map, Then, TryFutureExt};

use super::{Web, Whole};
use crate::call::once::{Actix, Complete, Format, Framework, OnceOutput, Storable, Value, Written};

super::outputs!(Json, StatusCode, HttpResponse, LocalBoxFuture);

#[diagnostic::do_not_recommend]
impl<T: Storable<K>, K> Storable<WithStatus<K>> for (T, StatusCode) {
    fn write(&self) -> Written {
        let (value, status) = self;
        super::write_with_status(status.as_u16(), value)
    }

    fn read(json: &[u8]) -> serde_json::Result<Self> {
        super::read_with_status(json).map(|(status, value)| (value, status))
    }
}

#[diagnostic::do_not_recommend]
impl<T: Storable<K>, K> OnceOutput<Value<WithStatus<K>>> for (T, StatusCode) {
    fn format() -> (Format<Self>, PhantomData<Value<WithStatus<K>>>) {
        Format::of_value()
    }
}

impl<T: Responder> Framework<T> for HttpRequest {
    type Response = HttpResponse;

    fn respond(self, value: T) -> HttpResponse {
        value.respond_to(&self).map_into_boxed_body()
    }
}

impl<T: Responder> Framework<T> for Actix {
    type Response = HttpResponse;

    /// A responder needs a request, and few of them read it.
    fn respond(self, value: T) -> HttpResponse {
        thread_local! {
            static EMPTY: HttpRequest = TestRequest::default().to_http_request();
        }
        EMPTY.with(HttpRequest::clone).respond(value)
    }
}
