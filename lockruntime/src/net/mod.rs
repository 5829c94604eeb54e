//! What the network backends share: their URLs, credentials and TLS.

pub(crate) mod credentials;
pub(crate) mod lock_url;
#[cfg(any(feature = "postgres-no-provider", feature = "tls-no-provider"))]
pub(crate) mod tls;
