//! What handlers return, as the value of a function with `once`.
//!
//! `Json<T>` is stored as its `T`, a status as its number, and a status with a value as a list of the two. A whole response is stored as
//! [`IdempotencyKeys`](super::IdempotencyKeys) stores it, without its cookies. A status that the layer wouldn't store
//! counts as an error, and so does [a refusal outside a `Result`](is_bare_error). Inside an `Ok`, a
//! refusal only counts as one if the function has declared that it did nothing.

#[cfg(feature = "actix")]
mod actix;
#[cfg(feature = "axum")]
mod axum;
mod either;

use std::sync::Arc;
use std::time::Duration;

use serde::de::Error as _;
use serde_json::{Error, Result};

use super::response::{LARGEST_BODY, Recordable, Replay, StoredResponse, is_final_status, record};
use crate::call::once::{Responded, Storable, StoredIn, Written};
use crate::os::clock;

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

fn is_error(status: u16) -> bool {
    status >= 400
}

/// Whether the status of a function without a `Result` stands for its `Err`. Storing it would let a
/// stranger's 403 lock the owner out. In a transaction, an `Err` would roll back rows that the
/// function has written on purpose, or with `within`, let a retry write them again.
fn is_bare_error(status: u16, place: StoredIn) -> bool {
    is_error(status) && place == StoredIn::Backend
}

/// Reads the body up to its limit. The returned response has the same body as before.
///
/// `is_success`: the function counts as successful, even if it is stopped while its body is read.
async fn read_body<R: Recordable>(response: R, status: u16, is_success: bool) -> (R, Recorded) {
    if !response.is_final() {
        return (response, Recorded::NotFinal);
    }
    let responded = is_success.then(|| Responded::new(None).with_error_status(is_error(status)));
    let (response, mut recording) = record(response, LARGEST_BODY);
    // only a body that makes us wait needs a timer, and so a runtime
    let stored = match recording.waits().await {
        true => clock::within(LONGEST_BODY, recording.read())
            .await
            .flatten(),
        false => recording.read().await,
    };
    if let Some(responded) = responded {
        responded.end();
    }
    (
        response,
        stored.map_or(Recorded::Incomplete, |stored| {
            Recorded::Whole(Arc::new(stored.without_cookies()))
        }),
    )
}

fn write_response(recorded: Option<&Recorded>) -> Written {
    match recorded {
        Some(Recorded::NotFinal) => None,
        Some(Recorded::Whole(stored)) => Some(serde_json::to_vec(&**stored)),
        Some(Recorded::Incomplete) | None => {
            let cause = "the body was larger than 256 KiB, broke off or didn't end in time";
            crate::call::once::warn_of_lost_value("response", cause);
            Some(Err(Error::custom(cause)))
        }
    }
}

fn read_response<R: From<Replay>>(json: &[u8]) -> Result<R> {
    let stored: StoredResponse = serde_json::from_slice(json)?;
    // A stored response can contain cookies, which only its first client may get.
    Ok(Replay::from(stored.without_cookies()).into())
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

/// Writes a function's whole output, which has this status.
fn write_bare<K>(status: u16, output: &impl Storable<K>, place: StoredIn) -> Written {
    if is_bare_error(status, place) {
        return None;
    }
    output.write()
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

            fn has_error_status(&self) -> bool {
                super::is_error(self.as_u16())
            }
        }

        #[diagnostic::do_not_recommend]
        impl OnceOutput<Value<Web>> for $status {
            fn format() -> (Format<Self>, PhantomData<Value<Web>>) {
                let (mut format, kind) = Format::<Self>::of_value();
                format.write = |status, place| super::write_bare(status.as_u16(), status, place);
                (format, kind)
            }
        }

        #[diagnostic::do_not_recommend]
        impl OnceOutput<Whole<$response>> for $response {
            fn format() -> (Format<Self>, PhantomData<Whole<$response>>) {
                let format = Format {
                    write: |response: &Self, place| {
                        if super::is_bare_error(response.status().as_u16(), place) {
                            return None;
                        }
                        super::write_response(response.extensions().get())
                    },
                    read: super::read_response,
                    succeeds: |response| response.status().is_success(),
                    has_error_status: |_| false,
                    largest: usize::MAX,
                };
                (format, PhantomData)
            }
        }

        #[diagnostic::do_not_recommend]
        impl<E> OnceOutput<Whole<Result<$response, ()>>> for Result<$response, E> {
            fn format() -> (Format<Self>, PhantomData<Whole<Result<$response, ()>>>) {
                let format = Format {
                    write: |output: &Self, _| {
                        super::write_response(output.as_ref().ok()?.extensions().get())
                    },
                    read: |json| super::read_response(json).map(Ok),
                    succeeds: |output| output.as_ref().is_ok_and(|ok| ok.status().is_success()),
                    has_error_status: |output| {
                        matches!(output, Ok(ok) if ok.status().has_error_status())
                    },
                    largest: usize::MAX,
                };
                (format, PhantomData)
            }
        }

        type Reading = $boxed<'static, $response>;

        fn reading(response: $response, is_success: bool) -> Reading {
            Box::pin(async move {
                let status = response.status().as_u16();
                let (mut response, recorded) = super::read_body(response, status, is_success).await;
                response.extensions_mut().insert(recorded);
                response
            })
        }

        impl<F: Future<Output = $response>> Complete<F> for Whole<$response> {
            type Function = Then<F, Reading, fn($response) -> Reading>;

            fn complete(function: F) -> Self::Function {
                function.then(|response| {
                    // Only the backend stores the success of a function that is stopped.
                    let status = response.status().as_u16();
                    reading(response, !super::is_bare_error(status, StoredIn::Backend))
                })
            }
        }

        type ReadingOk<E> = Map<Reading, fn($response) -> Result<$response, E>>;

        impl<E, F: Future<Output = Result<$response, E>>> Complete<F>
            for Whole<Result<$response, ()>>
        {
            type Function = AndThen<F, ReadingOk<E>, fn($response) -> ReadingOk<E>>;

            fn complete(function: F) -> Self::Function {
                function.and_then(|response| reading(response, true).map(Ok as fn(_) -> _))
            }
        }

        #[diagnostic::do_not_recommend]
        impl<T: Deserialize<'static>, E> OnceOutput<Either<$response>>
            for Result<ValueOrResponse<T, $response>, E>
        {
            fn format() -> (Format<Self>, PhantomData<Either<$response>>) {
                let format = Format {
                    write: |output: &Self, _| {
                        either::write(output.as_ref().ok()?, |response| {
                            super::write_response(response.extensions().get())
                        })
                    },
                    read: |json| either::read(json).map(Ok),
                    succeeds: |output| {
                        matches!(output, Ok(ValueOrResponse::Response(ok)) if ok.status().is_success())
                    },
                    has_error_status: |output| {
                        matches!(output, Ok(ValueOrResponse::Response(ok)) if ok.status().has_error_status())
                    },
                    largest: usize::MAX,
                };
                (format, PhantomData)
            }
        }

        impl<F> Complete<F> for Either<$response> {
            type Function = ReadsResponse<F, $response, Reading>;

            fn complete(function: F) -> Self::Function {
                ReadsResponse::new(function, |response| reading(response, true))
            }
        }
    };
}
use outputs;
