//! The key of a request, as an argument of its handler.

use std::fmt;
use std::ops::Deref;
use std::str::FromStr;

use super::admission::Admitted;
use super::problem::{IdempotencyKeyRejection, Problem};
use super::{HEADER, key};

/// Extracts the `Idempotency-Key` header, in axum and actix-web.
///
/// Any value that isn't empty is a key. The quotes of the IETF draft are optional, so `"8e03"` and
/// `8e03` are the same key. If the header is missing or empty, the client gets a 400 that says what
/// is wrong. Under [`IdempotencyKeys`](super::IdempotencyKeys),
/// you get the layer's key, whichever [header](super::IdempotencyKeys::header) it reads.
///
/// Clients choose their keys, so **always put the authenticated user into the lock's key too**.
/// Otherwise one user can get another's result. If user ids repeat across tenants, add
/// [the tenant](crate::guide::service#choosing-the-key) as well.
///
/// For an optional header, use [`OptionalIdempotencyKey`].
///
/// # Examples
///
/// You can use the key in a template, or pass `&key` as a `&str`. In a test, create one with
/// `"8e03".parse()`.
#[cfg_attr(feature = "axum", doc = "```")]
#[cfg_attr(not(feature = "axum"), doc = "```ignore")]
/// use axum::{Extension, Json};
/// use lockruntime::{LockError, distributed_lock, web::IdempotencyKey};
///
/// #[derive(Clone)]
/// struct User(u64);
///
/// #[distributed_lock(key = "payment:<user>:<key>", once = "24h", on_interrupted = "run", fingerprint = cents)]
/// async fn pay(
///     Extension(User(user)): Extension<User>,
///     key: IdempotencyKey,
///     Json(cents): Json<u32>,
/// ) -> Result<String, LockError> {
///     Ok(format!("paid {cents}"))
/// }
/// # let _: axum::routing::MethodRouter = axum::routing::post(pay);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IdempotencyKey(String);

impl IdempotencyKey {
    /// The key, without its quotes.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The key that a layer has found, or else the one in the header that `read` looks up.
    fn extract<'a>(
        layer: Option<&Admitted>,
        read: impl FnOnce(&str) -> Option<&'a [u8]>,
    ) -> Result<Self, IdempotencyKeyRejection> {
        if let Some(key) = layer.and_then(|layer| layer.key.clone()) {
            return Ok(Self(key));
        }
        let name = layer.map_or(HEADER, |layer| &layer.header);
        let key = read(name).ok_or(Problem::NoKey).and_then(key::parse);
        key.map(Self).map_err(|problem| problem.reject(name))
    }
}

impl Deref for IdempotencyKey {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for IdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Parses the value of a header.
impl FromStr for IdempotencyKey {
    type Err = IdempotencyKeyRejection;

    fn from_str(value: &str) -> Result<Self, Self::Err> {
        Self::extract(None, |_| Some(value.as_bytes()))
    }
}

/// Extracts an [`IdempotencyKey`] if the request has the header. An empty key is still a 400.
///
/// Use it with `when`, so that a request without a key runs without a lock. If you forget `when`,
/// such a request fails with [`InvalidKey`](crate::LockError::InvalidKey), because a missing key
/// displays as an empty string.
///
/// ```
/// use lockruntime::{LockError, distributed_lock, web::OptionalIdempotencyKey};
///
/// #[distributed_lock(
///     key = "payment:<user>:<key>",
///     when = key.is_some(),
///     once = "24h",
///     on_interrupted = "run",
///     fingerprint = cents
/// )]
/// async fn pay(user: u64, key: OptionalIdempotencyKey, cents: u32) -> Result<String, LockError> {
///     Ok(format!("paid {cents}"))
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OptionalIdempotencyKey(pub Option<IdempotencyKey>);

impl OptionalIdempotencyKey {
    fn allow_missing(
        key: Result<IdempotencyKey, IdempotencyKeyRejection>,
    ) -> Result<Self, IdempotencyKeyRejection> {
        match key {
            Err(rejection) if rejection.problem == Problem::NoKey => Ok(Self(None)),
            key => key.map(Some).map(Self),
        }
    }
}

impl Deref for OptionalIdempotencyKey {
    type Target = Option<IdempotencyKey>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl fmt::Display for OptionalIdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_deref().unwrap_or_default().fmt(f)
    }
}

#[cfg(feature = "axum")]
mod axum {
    use axum_core::extract::{FromRequestParts, OptionalFromRequestParts};
    use http::request::Parts;

    use super::{IdempotencyKey, IdempotencyKeyRejection as Rejection, OptionalIdempotencyKey};

    fn extract(parts: &Parts) -> Result<IdempotencyKey, Rejection> {
        let read = |name: &str| Some(parts.headers.get(name)?.as_bytes());
        IdempotencyKey::extract(parts.extensions.get(), read)
    }

    impl<S: Sync> FromRequestParts<S> for IdempotencyKey {
        type Rejection = Rejection;

        async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Rejection> {
            extract(parts)
        }
    }

    impl<S: Sync> FromRequestParts<S> for OptionalIdempotencyKey {
        type Rejection = Rejection;

        async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Rejection> {
            Self::allow_missing(extract(parts))
        }
    }

    impl<S: Sync> OptionalFromRequestParts<S> for IdempotencyKey {
        type Rejection = Rejection;

        async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Option<Self>, Rejection> {
            Ok(OptionalIdempotencyKey::allow_missing(extract(parts))?.0)
        }
    }
}

#[cfg(feature = "actix")]
mod actix {
    use std::future::{Ready, ready};

    use actix_web::dev::Payload;
    use actix_web::{FromRequest, HttpMessage, HttpRequest};

    use super::{IdempotencyKey, IdempotencyKeyRejection as Rejection, OptionalIdempotencyKey};

    fn extract(request: &HttpRequest) -> Result<IdempotencyKey, Rejection> {
        let read = |name: &str| Some(request.headers().get(name)?.as_bytes());
        IdempotencyKey::extract(request.extensions().get(), read)
    }

    impl FromRequest for IdempotencyKey {
        type Error = Rejection;
        type Future = Ready<Result<Self, Rejection>>;

        fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
            ready(extract(request))
        }
    }

    impl FromRequest for OptionalIdempotencyKey {
        type Error = Rejection;
        type Future = Ready<Result<Self, Rejection>>;

        fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
            ready(Self::allow_missing(extract(request)))
        }
    }
}
