//! Reads the body of a request, because its fingerprint is needed before the handler starts.

use std::pin::pin;

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt};

use super::problem::Problem;

pub(super) async fn read_body<E>(
    body: impl Stream<Item = Result<Bytes, E>>,
    limit: usize,
) -> Result<Bytes, Problem> {
    let (mut body, mut content) = (pin!(body), BytesMut::new());
    while let Some(piece) = body.next().await {
        let piece = piece.or(Err(Problem::EndedEarly))?;
        if piece.len() > limit - content.len() {
            return Err(Problem::TooLarge(limit));
        }
        content.extend_from_slice(&piece);
    }
    Ok(content.freeze())
}
