//! Stores a [`ValueOrResponse`]. Its JSON doesn't say which of the two it is, so a replay tries the
//! value first, and a response that would pass for a value isn't stored.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;
use serde::Deserialize;
use serde::ser::Error as _;
use serde_json::Error;

use crate::call::once::{ValueOrResponse, Written, read_without_lending};
use crate::stored::LARGEST_VALUE;
use crate::web::response::Replay;

/// The kind of a [`ValueOrResponse`] with the response `R`.
#[derive(Debug)]
pub struct Either<R>(R);

pub(super) fn write<T: Deserialize<'static>, R>(
    output: &ValueOrResponse<T, R>,
    write_response: fn(&R) -> Written,
) -> Written {
    let json = match output {
        ValueOrResponse::Value(_, json) if json.len() <= LARGEST_VALUE => Some(json.clone()),
        ValueOrResponse::Value(..) | ValueOrResponse::Replayed(_) => None,
        ValueOrResponse::Response(response) => {
            let json = write_response(response)?.ok();
            json.filter(|json| read_without_lending::<T>(json).is_err())
        }
    };
    Some(json.ok_or_else(|| Error::custom("this value can't be stored")))
}

pub(super) fn read<T: Deserialize<'static>, R: From<Replay>>(
    json: &[u8],
) -> serde_json::Result<ValueOrResponse<T, R>> {
    match read_without_lending(json) {
        Ok(value) => Ok(ValueOrResponse::Replayed(value)),
        Err(_) => super::read_response(json).map(ValueOrResponse::Response),
    }
}

/// Runs the function `F`. If that returns a response `R`, this reads its body with the future `B`.
///
/// A chain of combinators would name the hidden type twice, and the compiler can't prove that such a
/// future is `Send` if the type has a lifetime.
#[derive(Debug)]
pub struct ReadsResponse<F, R, B> {
    function: Pin<Box<F>>,
    start_reading: fn(R) -> B,
    reading: Option<B>,
}

impl<F, R, B> ReadsResponse<F, R, B> {
    pub(super) fn new(function: F, start_reading: fn(R) -> B) -> Self {
        Self {
            function: Box::pin(function),
            start_reading,
            reading: None,
        }
    }
}

impl<T, E, F, R, B> Future for ReadsResponse<F, R, B>
where
    F: Future<Output = Result<ValueOrResponse<T, R>, E>>,
    B: Future<Output = R> + Unpin,
{
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        loop {
            if let Some(reading) = &mut self.reading {
                let response = ready!(reading.poll_unpin(context));
                return Poll::Ready(Ok(ValueOrResponse::Response(response)));
            }
            match ready!(self.function.poll_unpin(context)) {
                Ok(ValueOrResponse::Response(response)) => {
                    self.reading = Some((self.start_reading)(response));
                }
                output => return Poll::Ready(output),
            }
        }
    }
}
