//! The responses of axum.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum_core::body::Body;
use axum_core::response::Response;
use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode};
use http_body::{Body as HttpBody, Frame, SizeHint};

use super::recording::Relay;
use super::{AsBody, Content, Head, Headers, Piece, Recordable, Replay};
use crate::error::LockError;

impl Recordable for Response {
    type Body = Body;

    fn head(&self) -> Head {
        Head {
            status: self.status().as_u16(),
            headers: Headers::new(self.headers()),
        }
    }

    fn content(&self) -> &Body {
        self.body()
    }

    fn lock_error(&self) -> Option<&LockError> {
        self.extensions().get::<Arc<LockError>>().map(Arc::as_ref)
    }

    fn relay(self, wrap: impl FnOnce(Body) -> Relay<Body>) -> Self {
        self.map(|body| Body::new(AsBody(wrap(body))))
    }
}

impl From<Replay> for Response {
    fn from(Replay { head, body }: Replay) -> Self {
        let mut response = Self::new(match body.length() {
            Some(_) => Body::from(body.start),
            None => Body::new(AsBody(body)),
        });
        *response.status_mut() = StatusCode::from_u16(head.status).unwrap_or_default();
        *response.headers_mut() = head.headers.parse::<HeaderName, HeaderValue>().collect();
        response
    }
}

impl Content for Body {
    type Error = axum_core::Error;

    fn length(&self) -> Option<u64> {
        self.size_hint().exact()
    }

    fn poll_piece(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Piece, Self::Error>>> {
        let polled = Pin::new(self).poll_frame(context);
        polled.map_ok(|frame| match frame.into_data() {
            Ok(data) => Piece::Data(data),
            Err(frame) => Piece::Trailers(Headers::new(frame.trailers_ref().into_iter().flatten())),
        })
    }
}

impl<C: Content> HttpBody for AsBody<C> {
    type Data = Bytes;
    type Error = C::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, C::Error>>> {
        self.0.poll_piece(context).map_ok(|piece| match piece {
            Piece::Data(data) => Frame::data(data),
            Piece::Trailers(trailers) => {
                Frame::trailers(trailers.parse::<HeaderName, HeaderValue>().collect())
            }
        })
    }

    fn size_hint(&self) -> SizeHint {
        self.0
            .length()
            .map(SizeHint::with_exact)
            .unwrap_or_default()
    }
}
