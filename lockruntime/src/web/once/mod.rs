//! What handlers return, as the value of a function with `once`.
//!
//! `Json<T>` is stored as its `T`, a status as its number, and a status with a value as a list of the two. A whole response is stored as
//! [`IdempotencyKeys`](super::IdempotencyKeys) stores it. A status that the layer wouldn't store counts as an error.

#[cfg(feature = "actix")]
mod actix;
#[cfg(feature = "axum")]
mod axum;

use std::sync::Arc;
use std::time::Duration;

use serde::de::Error as _;
use serde_json::{Error, Result};

use super::response::{LARGEST_BODY, Recordable, Replay, StoredResponse, is_final_status, record};
use crate::call::once::{Responded, Storable, Written};
use crate::clock;

/// How long a body may take to end. The client gets nothing meanwhile, and the function keeps its lock.
const LONGEST_BODY: Duration = Duration::from_secs(10);

/// The kind of `Json<T>`, and of a status.
#[derive(Debug)]
pub struct Web;

/// The kind of a whole response. Its body is read before it can be stored.
#[derive(Debug)]
pub struct Whole<Output>(Output);

/// What [`read_body`] has found, in the response's extensions.
#[derive(Clone)]
enum Recorded {
    NotFinal,
    /// The body is too large, broke or didn't end. The function has succeeded all the same.
    Incomplete,
    Whole(Arc<StoredResponse>),
}

/// Reads the body up to its limit. The returned response has the same body as before.
async fn read_body<R: Recordable>(response: R) -> (R, Recorded) {
    if !response.is_final() {
        return (response, Recorded::NotFinal);
    }
    let responded = Responded::new(None);
    let (response, mut recording) = record(response, LARGEST_BODY);
    // only a body that makes us wait needs a timer, and so a runtime
    let stored = match recording.waits().await {
        true => clock::within(LONGEST_BODY, recording.read())
            .await
            .flatten(),
        false => recording.read().await,
    };
    responded.end();
    (
        response,
        stored.map_or(Recorded::Incomplete, |stored| {
            Recorded::Whole(Arc::new(stored))
        }),
    )
}

fn write_response(recorded: Option<&Recorded>) -> Written {
    match recorded {
        Some(Recorded::NotFinal) => None,
        Some(Recorded::Whole(stored)) => Some(serde_json::to_vec(&**stored)),
        Some(Recorded::Incomplete) | None => Some(Err(Error::custom(
            "the response body wasn't read completely",
        ))),
    }
}

fn read_response<R: From<Replay>>(json: &[u8]) -> Result<R> {
    serde_json::from_slice::<StoredResponse>(json).map(|stored| Replay::from(stored).into())
}

fn write_status(status: u16) -> Written {
    is_final_status(status).then(|| serde_json::to_vec(&status))
}

fn read_status<S: TryFrom<u16>>(json: &[u8]) -> Result<S> {
    let number: u16 = serde_json::from_slice(json)?;
    S::try_from(number).map_err(|_invalid| Error::custom("invalid HTTP status code"))
}

fn write_with_status<K>(status: u16, value: &impl Storable<K>) -> Written {
    let (status, value) = (write_status(status)?, value.write()?);
    Some(status.and_then(|status| Ok([b"[", &status[..], b",", &value?[..], b"]"].concat())))
}

fn read_with_status<S: TryFrom<u16>, T: Storable<K>, K>(json: &[u8]) -> Result<(S, T)> {
    let parts =
        (json.strip_prefix(b"[")).and_then(|rest| rest.strip_suffix(b"]")?.split_at_checked(3));
    let Some((status, [b',', value @ ..])) = parts else {
        return Err(Error::custom("expected an HTTP status code and a value"));
    };
    Ok((read_status(status)?, T::read(value)?))
}

/// Implements the traits of `once` for one framework's `Json`, its status, and its response, whose futures are boxed as `$boxed`.
macro_rules! outputs {
    ($json:ident, $status:ty, $response:ty, $boxed:ident) => {
        /// The kind of a status with a value of the kind `K`.
        #[derive(Debug)]
        pub struct WithStatus<K>(K);

        #[diagnostic::do_not_recommend]
        impl<T: Storable> Storable<Web> for $json<T> {
            fn write(&self) -> Written {
                self.0.write()
            }

            fn read(json: &[u8]) -> serde_json::Result<Self> {
                T::read(json).map(Self)
            }
        }

        #[diagnostic::do_not_recommend]
        impl<T: Storable> OnceOutput<Value<Web>> for $json<T> {
            fn format() -> (Format<Self>, PhantomData<Value<Web>>) {
                Format::of_value()
            }
        }

        #[diagnostic::do_not_recommend]
        impl Storable<Web> for $status {
            fn write(&self) -> Written {
                super::write_status(self.as_u16())
            }

            fn read(json: &[u8]) -> serde_json::Result<Self> {
                super::read_status(json)
            }
        }

        #[diagnostic::do_not_recommend]
        impl OnceOutput<Value<Web>> for $status {
            fn format() -> (Format<Self>, PhantomData<Value<Web>>) {
                Format::of_value()
            }
        }

        #[diagnostic::do_not_recommend]
        impl OnceOutput<Whole<$response>> for $response {
            fn format() -> (Format<Self>, PhantomData<Whole<$response>>) {
                let format = Format {
                    write: |response: &Self| super::write_response(response.extensions().get()),
                    read: super::read_response,
                    succeeds: |response| response.status().is_success(),
                    largest: usize::MAX,
                };
                (format, PhantomData)
            }
        }

        #[diagnostic::do_not_recommend]
        impl<E> OnceOutput<Whole<Result<$response, ()>>> for Result<$response, E> {
            fn format() -> (Format<Self>, PhantomData<Whole<Result<$response, ()>>>) {
                let format = Format {
                    write: |output: &Self| {
                        super::write_response(output.as_ref().ok()?.extensions().get())
                    },
                    read: |json| super::read_response(json).map(Ok),
                    succeeds: |output| output.as_ref().is_ok_and(|ok| ok.status().is_success()),
                    largest: usize::MAX,
                };
                (format, PhantomData)
            }
        }

        type Reading = $boxed<'static, $response>;

        fn reading(response: $response) -> Reading {
            Box::pin(async move {
                let (mut response, recorded) = super::read_body(response).await;
                response.extensions_mut().insert(recorded);
                response
            })
        }

        impl<F: Future<Output = $response>> Complete<F> for Whole<$response> {
            type Function = Then<F, Reading, fn($response) -> Reading>;

            fn complete(function: F) -> Self::Function {
                function.then(reading)
            }
        }

        type ReadingOk<E> = Map<Reading, fn($response) -> Result<$response, E>>;

        impl<E, F: Future<Output = Result<$response, E>>> Complete<F>
            for Whole<Result<$response, ()>>
        {
            type Function = AndThen<F, ReadingOk<E>, fn($response) -> ReadingOk<E>>;

            fn complete(function: F) -> Self::Function {
                function.and_then(|response| reading(response).map(Ok as fn(_) -> _))
            }
        }
    };
}
use outputs;
