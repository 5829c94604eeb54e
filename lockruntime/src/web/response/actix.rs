//! The responses of actix-web.

use std::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use actix_web::HttpResponse;
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::ServiceResponse;
use actix_web::http::StatusCode;
use bytes::Bytes;

use super::recording::Relay;
use super::{AsBody, Content, Head, Headers, Piece, Recordable, Replay};
use crate::error::LockError;

impl Recordable for HttpResponse {
    type Body = BoxBody;

    fn head(&self) -> Head {
        Head {
            status: self.status().as_u16(),
            headers: Headers::new(self.headers()),
        }
    }

    fn content(&self) -> &BoxBody {
        self.body()
    }

    fn lock_error(&self) -> Option<&LockError> {
        self.error()?.as_error()
    }

    fn relay(self, wrap: impl FnOnce(BoxBody) -> Relay<BoxBody>) -> Self {
        self.map_body(|_, body| BoxBody::new(AsBody(wrap(body))))
    }
}

impl Recordable for ServiceResponse {
    type Body = BoxBody;

    fn head(&self) -> Head {
        Recordable::head(self.response())
    }

    fn content(&self) -> &BoxBody {
        self.response().body()
    }

    fn lock_error(&self) -> Option<&LockError> {
        self.response().lock_error()
    }

    fn relay(self, wrap: impl FnOnce(BoxBody) -> Relay<BoxBody>) -> Self {
        let (request, response) = self.into_parts();
        Self::new(request, response.relay(wrap))
    }
}

impl From<Replay> for HttpResponse {
    fn from(Replay { head, body }: Replay) -> Self {
        let body = match body.length() {
            Some(_) => BoxBody::new(body.start),
            None => BoxBody::new(AsBody(body)),
        };
        let status = StatusCode::from_u16(head.status).unwrap_or_default();
        let mut response = Self::with_body(status, body);
        for (name, value) in head.headers.parse() {
            response.headers_mut().append(name, value);
        }
        response
    }
}

impl Content for BoxBody {
    type Error = Box<dyn Error>;

    fn length(&self) -> Option<u64> {
        match self.size() {
            BodySize::None => Some(0),
            BodySize::Sized(length) => Some(length),
            BodySize::Stream => None,
        }
    }

    fn poll_piece(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Piece, Self::Error>>> {
        Pin::new(self).poll_next(context).map_ok(Piece::Data)
    }
}

impl<C: Content<Error: Into<Box<dyn Error>>>> MessageBody for AsBody<C> {
    type Error = C::Error;

    fn size(&self) -> BodySize {
        self.0.length().map_or(BodySize::Stream, BodySize::Sized)
    }

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, C::Error>>> {
        Poll::Ready(match ready!(self.0.poll_piece(context)?) {
            Some(Piece::Data(data)) => Some(Ok(data)),
            // actix-web sends no trailers
            Some(Piece::Trailers(_)) | None => None,
        })
    }
}
