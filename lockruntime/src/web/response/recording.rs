//! Records the body of a response, while the client gets it.
//!
//! A [`Recording`] reads the handler's body into a buffer, and the client's [`Relay`] reads that buffer. The recording stops at the body's
//! end, at the limit, at an error or a panic, or some time after the client has left. When it is dropped, the relay takes over whatever is
//! left of the body.
//!
//! 1. The buffer never exceeds the limit, and the recording never waits for the client.
//! 2. The client gets the same bytes, errors and panics as without a recording, whenever the recording is dropped.
//! 3. The client doesn't see the body's end before the recording is dropped. So drop it after the response is stored: then a client that
//!    has its whole response and repeats the request gets a replay.

use std::any::Any;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use tokio::sync::oneshot;

use super::stored::to_text;
use super::{Content, Head, Headers, Piece, Recordable, StoredResponse};
use crate::os::clock;
use crate::os::mutex::lock;

/// How long a body is recorded after its client has left. A slow body without an end would otherwise keep its lock for ever.
const WITHOUT_CLIENT: Duration = Duration::from_secs(30);

/// Starts to record a body of up to `limit` bytes. The body of the returned response only gets as far as the recording has read, until the
/// recording is dropped.
pub(in crate::web) fn record<R: Recordable>(response: R, limit: usize) -> (R, Recording<R::Body>) {
    let (head, length) = (response.head(), response.content().length());
    let announced = length.or_else(|| head.headers.get("content-length")?.parse().ok());
    let is_too_large = announced.is_some_and(|length| length > limit as u64);
    let mut recording = Recording {
        head,
        limit,
        buffer: Arc::default(),
        trailers: Headers::default(),
        rest: Rest::Nothing,
        relay: None,
        is_whole: !is_too_large,
    };
    if is_too_large || length == Some(0) {
        return (response, recording);
    }
    let response = response.relay(|body| {
        let (relay, handover) = oneshot::channel();
        (recording.rest, recording.relay) = (Rest::Body(body), Some(relay));
        Relay {
            buffer: Arc::clone(&recording.buffer),
            sent: 0,
            length,
            announced,
            handover: Some(handover),
            rest: Rest::Nothing,
        }
    });
    (response, recording)
}

#[derive(Default)]
struct Buffer {
    content: Mutex<Vec<u8>>,
    relay: AtomicWaker,
}

/// What comes after the buffer's content.
enum Rest<B: Content> {
    Body(B),
    /// This piece didn't fit into the buffer. The body goes on after it.
    Overflow(Bytes, Box<Self>),
    Trailers(Headers),
    Error(B::Error),
    Panic(Box<dyn Any + Send>),
    Nothing,
}

impl<B: Content> Rest<B> {
    fn take(&mut self) -> Self {
        std::mem::replace(self, Self::Nothing)
    }
}

/// Reads a body in order to store it.
pub(in crate::web) struct Recording<B: Content> {
    head: Head,
    limit: usize,
    buffer: Arc<Buffer>,
    trailers: Headers,
    rest: Rest<B>,
    relay: Option<oneshot::Sender<Rest<B>>>,
    /// False as soon as a part of the body is known to be missing from the buffer.
    is_whole: bool,
}

impl<B: Content> Recording<B> {
    /// Reads what the body has ready. Returns true if the recording has to wait for more.
    pub(in crate::web) async fn waits(&mut self) -> bool {
        poll_fn(|context| Poll::Ready(self.poll_read(context).is_pending())).await
    }

    /// Reads the body. `None` if it is too large, breaks, or doesn't end in time after its client has left.
    pub(in crate::web) async fn read(&mut self) -> Option<StoredResponse> {
        // its time begins with its first poll
        let mut without_client = pin!(clock::sleep(WITHOUT_CLIENT));
        poll_fn(|context| {
            if self.poll_read(context).is_pending() {
                if let Some(relay) = &mut self.relay {
                    ready!(relay.poll_closed(context));
                }
                ready!(without_client.as_mut().poll(context));
                self.is_whole = false;
            }
            Poll::Ready(())
        })
        .await;
        self.is_whole.then(|| StoredResponse {
            status: self.head.status,
            headers: self.head.headers.clone(),
            content: to_text(&lock(&self.buffer.content)),
            trailers: self.trailers.clone(),
        })
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while let Rest::Body(body) = &mut self.rest {
            let polled = catch_unwind(AssertUnwindSafe(|| body.poll_piece(context)));
            self.rest = match polled {
                Ok(Poll::Pending) => return Poll::Pending,
                // Empty pieces never reach the limit, so a body full of them would keep the thread.
                Ok(Poll::Ready(Some(Ok(Piece::Data(data))))) if data.is_empty() => {
                    context.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Ok(Poll::Ready(Some(Ok(Piece::Data(data))))) => {
                    if self.append(&data) {
                        continue;
                    }
                    Rest::Overflow(data, Box::new(self.rest.take()))
                }
                Ok(Poll::Ready(Some(Ok(Piece::Trailers(trailers))))) => {
                    self.trailers = trailers.clone();
                    Rest::Trailers(trailers)
                }
                Ok(Poll::Ready(Some(Err(error)))) => Rest::Error(error),
                Ok(Poll::Ready(None)) => Rest::Nothing,
                Err(panic) => Rest::Panic(panic),
            };
            self.is_whole = matches!(self.rest, Rest::Nothing | Rest::Trailers(_));
        }
        Poll::Ready(())
    }

    /// Returns false if `data` doesn't fit.
    fn append(&self, data: &[u8]) -> bool {
        let mut content = lock(&self.buffer.content);
        if data.len() > self.limit - content.len() {
            return false;
        }
        content.extend_from_slice(data);
        drop(content);
        self.buffer.relay.wake();
        true
    }
}

impl<B: Content> Drop for Recording<B> {
    fn drop(&mut self) {
        if let Some(relay) = self.relay.take() {
            // an error means that the client has left
            drop(relay.send(self.rest.take()));
        }
    }
}

/// The body that the client gets while the original is recorded.
pub(in crate::web) struct Relay<B: Content> {
    buffer: Arc<Buffer>,
    /// How many bytes of the buffer the client has got.
    sent: usize,
    /// How many bytes are left, if the original knew its length.
    length: Option<u64>,
    /// The length after which the client takes the body for complete.
    announced: Option<u64>,
    handover: Option<oneshot::Receiver<Rest<B>>>,
    rest: Rest<B>,
}

// Nothing in a relay is pinned.
impl<B: Content> Unpin for Relay<B> {}

impl<B: Content> Relay<B> {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Piece, B::Error>>> {
        self.buffer.relay.register(context.waker());
        // before the buffer is read, because the buffer is complete once the rest is here
        if let Some(handover) = &mut self.handover
            && let Poll::Ready(rest) = Pin::new(handover).poll(context)
        {
            (self.handover, self.rest) = (None, rest.unwrap_or(Rest::Nothing));
        }
        let is_recording = self.handover.is_some();
        let content = lock(&self.buffer.content);
        // invariant 3
        let is_held_back = is_recording && self.announced == Some(content.len() as u64);
        let unsent = content.get(self.sent..).unwrap_or_default();
        if !unsent.is_empty() && !is_held_back {
            self.sent = content.len();
            return Poll::Ready(Some(Ok(Piece::Data(Bytes::copy_from_slice(unsent)))));
        }
        drop(content);
        if is_recording {
            return Poll::Pending;
        }
        Poll::Ready(match self.rest.take() {
            Rest::Body(mut body) => {
                let polled = body.poll_piece(context);
                self.rest = Rest::Body(body);
                return polled;
            }
            Rest::Overflow(data, rest) => {
                self.rest = *rest;
                Some(Ok(Piece::Data(data)))
            }
            Rest::Trailers(trailers) => Some(Ok(Piece::Trailers(trailers))),
            Rest::Error(error) => Some(Err(error)),
            Rest::Panic(panic) => resume_unwind(panic),
            Rest::Nothing => None,
        })
    }
}

impl<B: Content> Content for Relay<B> {
    type Error = B::Error;

    fn length(&self) -> Option<u64> {
        self.length
    }

    fn poll_piece(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Piece, B::Error>>> {
        let piece = ready!(self.poll_next(context));
        if let (Some(Ok(Piece::Data(data))), Some(left)) = (&piece, &mut self.length) {
            *left = left.saturating_sub(data.len() as u64);
        }
        Poll::Ready(piece)
    }
}
