//! Reads the process id that the server, or a pooler, has sent with the login.
//!
//! The driver keeps that id private, but writes it into a request to cancel a statement. So that
//! request goes into a buffer here, and never to a server.

use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::Client;
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};

/// Follows the length of a `CancelRequest`, and precedes its process id.
const CANCEL_CODE: [u8; 4] = 80_877_102_u32.to_be_bytes();

/// `None` if the driver has written anything else than the protocol's `CancelRequest`.
pub(super) fn read(client: &Client) -> Option<i32> {
    let mut request = Vec::new();
    let token = client.cancel_token();
    let written = token.cancel_query_raw(Buffer(&mut request), PassThrough);
    written.now_or_never()?.ok()?;
    let id = request
        .get(4..)?
        .strip_prefix(&CANCEL_CODE)?
        .first_chunk()?;
    Some(i32::from_be_bytes(*id))
}

/// A stream that keeps what is written, and has nothing to read.
struct Buffer<'a>(&'a mut Vec<u8>);

/// Stands in for TLS, on which the driver insists if the login had it.
struct PassThrough;

impl<'a> TlsConnect<Buffer<'a>> for PassThrough {
    type Stream = Buffer<'a>;
    type Error = io::Error;
    type Future = Ready<io::Result<Buffer<'a>>>;

    fn connect(self, stream: Buffer<'a>) -> Self::Future {
        ready(Ok(stream))
    }
}

impl TlsStream for Buffer<'_> {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}

impl AsyncRead for Buffer<'_> {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Buffer<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
