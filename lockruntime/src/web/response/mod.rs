//! HTTP responses as stored results, for both frameworks: which ones are stored, how they are recorded, and how they are replayed.
//!
//! Call [`Recordable::is_final`], then [`record`] and [`Recording::read`]. Store the [`StoredResponse`], and turn it into a response
//! again with [`Replay`].

#[cfg(feature = "actix")]
mod actix;
#[cfg(feature = "axum")]
mod axum;
mod encoding;
mod recording;
mod replay;
mod stored;

use std::task::{Context, Poll};

use bytes::Bytes;

use crate::error::LockError;
pub(in crate::web) use encoding::Accepted;
pub(in crate::web) use recording::{Recording, record};
pub(in crate::web) use replay::Replay;
pub(in crate::web) use stored::{Head, Headers, StoredResponse};

/// The largest body that is stored unless the user sets a limit, in bytes.
pub(in crate::web) const LARGEST_BODY: usize = 256 * 1_024;

/// A response of one of the frameworks.
pub(in crate::web) trait Recordable: Sized {
    type Body: Content;

    fn head(&self) -> Head;

    fn content(&self) -> &Self::Body;

    /// The error that this response was made from.
    fn lock_error(&self) -> Option<&LockError>;

    /// Puts a relay in the place of the body.
    fn relay(self, wrap: impl FnOnce(Self::Body) -> recording::Relay<Self::Body>) -> Self;

    /// Whether the response is the outcome of its request. If not, the handler runs again when the request is repeated.
    fn is_final(&self) -> bool {
        self.is_final_by(&|_, by_default| by_default)
    }

    /// The same with a service's own rule, which gets the status and our verdict on it.
    fn is_final_by(&self, rule: &dyn Fn(u16, bool) -> bool) -> bool {
        let head = self.head();
        // A client of an event stream reconnects in order to get new events.
        !is_event_stream(&head, self.content().length())
            && rule(head.status, !invites_a_retry(&head))
    }
}

/// The body of a response.
pub(in crate::web) trait Content: Unpin {
    type Error;

    /// How many bytes are left, if that is known.
    fn length(&self) -> Option<u64>;

    fn poll_piece(&mut self, context: &mut Context<'_>)
    -> Poll<Option<Result<Piece, Self::Error>>>;
}

/// A part of a body.
pub(in crate::web) enum Piece {
    Data(Bytes),
    Trailers(Headers),
}

/// Makes a [`Content`] a body of either framework.
struct AsBody<C>(C);

/// Whether a response with this status, and without further headers, is the outcome of its request.
pub(in crate::web) fn is_final_status(status: u16) -> bool {
    let headers = Headers::default();
    !invites_a_retry(&Head { status, headers })
}

fn invites_a_retry(head: &Head) -> bool {
    match head.status {
        // at another address, or over another connection
        307 | 308 | 421 | 426 => true,
        // with credentials
        401 | 407 => true,
        // in another form
        405 | 406 | 411..=415 | 417 | 428 | 431 => true,
        // later
        408 | 409 | 423 | 425 | 429 | 500.. => true,
        400.. => head.headers.get("retry-after").is_some(),
        _ => false,
    }
}

fn is_event_stream(head: &Head, length: Option<u64>) -> bool {
    let kind = head.headers.get("content-type").unwrap_or_default();
    let kind = kind.split(';').next().unwrap_or_default().trim();
    length.is_none() && kind.eq_ignore_ascii_case("text/event-stream")
}
