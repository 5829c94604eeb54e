//! What handlers of axum return.

use std::marker::PhantomData;

use axum::Json;
use axum_core::response::{IntoResponse, Response};
use futures_util::future::{AndThen, BoxFuture, FutureExt, Map, Then, TryFutureExt};
use http::StatusCode;

use super::{Web, Whole};
use crate::call::once::{Axum, Complete, Format, Framework, OnceOutput, Storable, Value, Written};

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
}

#[diagnostic::do_not_recommend]
impl<T: Storable<K>, K> OnceOutput<Value<WithStatus<K>>> for (StatusCode, T) {
    fn format() -> (Format<Self>, PhantomData<Value<WithStatus<K>>>) {
        Format::of_value()
    }
}

impl<T: IntoResponse> Framework<T> for Axum {
    type Response = Response;

    fn respond(self, value: T) -> Response {
        value.into_response()
    }
}
