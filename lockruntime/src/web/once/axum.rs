//! What handlers of axum return.

use std::marker::PhantomData;

use axum::Json;
use axum_core::response::{IntoResponse, Response};
use futures_util::future::{AndThen, BoxFuture, FutureExt, Map, Then, TryFutureExt};
use http::StatusCode;
use http::header::SET_COOKIE;
use serde::Deserialize;

use super::either::{self, Either, ReadsResponse};
use super::{Web, Whole};
use crate::call::once::{
    Axum, Complete, Format, Framework, OnceOutput, Storable, StoredIn, Value, ValueOrResponse,
    Written,
};

super::outputs!(Json, StatusCode, Response, BoxFuture);

#[diagnostic::do_not_recommend]
impl<T: Storable<K>, K> Storable<WithStatus<K>> for (StatusCode, T) {
    fn write(&self) -> Written {
        let (status, value) = self;
        super::write_with_status(status.as_u16(), value)
    }

    fn read(json: &[u8]) -> serde_json::Result<Self> {
        super::read_with_status(json)
    }

    fn has_error_status(&self) -> bool {
        super::is_error(self.0.as_u16())
    }
}

#[diagnostic::do_not_recommend]
impl<T: Storable<K>, K> OnceOutput<Value<WithStatus<K>>> for (StatusCode, T) {
    fn format() -> (Format<Self>, PhantomData<Value<WithStatus<K>>>) {
        let (mut format, kind) = Format::<Self>::of_value();
        format.write = |pair, place| super::write_bare(pair.0.as_u16(), pair, place);
        (format, kind)
    }
}

impl<T: IntoResponse> Framework<T> for Axum {
    type Response = Response;

    fn respond(self, value: T) -> Response {
        value.into_response()
    }
}

#[diagnostic::do_not_recommend]
impl<T: IntoResponse> IntoResponse for ValueOrResponse<T, Response> {
    fn into_response(self) -> Response {
        match self {
            Self::Value(value, _) => value.into_response(),
            Self::Replayed(value) => {
                let mut response = value.into_response();
                response.headers_mut().remove(SET_COOKIE);
                response
            }
            Self::Response(response) => response,
        }
    }
}
