//! What handlers of actix-web return.

use std::marker::PhantomData;

use actix_web::body::BoxBody;
use actix_web::http::StatusCode;
use actix_web::http::header::SET_COOKIE;
use actix_web::test::TestRequest;
use actix_web::web::Json;
use actix_web::{HttpRequest, HttpResponse, Responder};
use futures_util::future::{AndThen, FutureExt, LocalBoxFuture, Map, Then, TryFutureExt};
use serde::Deserialize;

use super::either::{self, Either, ReadsResponse};
use super::{Web, Whole};
use crate::call::once::{
    Actix, Complete, Format, Framework, OnceOutput, Storable, StoredIn, Value, ValueOrResponse,
    Written,
};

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

    fn has_error_status(&self) -> bool {
        super::is_error(self.1.as_u16())
    }
}

#[diagnostic::do_not_recommend]
impl<T: Storable<K>, K> OnceOutput<Value<WithStatus<K>>> for (T, StatusCode) {
    fn format() -> (Format<Self>, PhantomData<Value<WithStatus<K>>>) {
        let (mut format, kind) = Format::<Self>::of_value();
        format.write = |pair, place| super::write_bare(pair.1.as_u16(), pair, place);
        (format, kind)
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

#[diagnostic::do_not_recommend]
impl<T: Responder> Responder for ValueOrResponse<T, HttpResponse> {
    type Body = BoxBody;

    fn respond_to(self, request: &HttpRequest) -> HttpResponse {
        match self {
            Self::Value(value, _) => value.respond_to(request).map_into_boxed_body(),
            Self::Replayed(value) => {
                let mut response = value.respond_to(request).map_into_boxed_body();
                response.headers_mut().remove(SET_COOKIE);
                response
            }
            Self::Response(response) => response,
        }
    }
}
