//! Chooses the cryptography for rustls.
//!
//! This is the only file that tests the features `postgres` and `tls`. All others test those that end in `-no-provider`, which these enable.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

use crate::error::ConfigError;

/// Ring, for our connections alone: the application's choice for its process stays as it is.
#[cfg(any(feature = "postgres", feature = "tls"))]
pub(super) fn provider() -> Result<Arc<CryptoProvider>, ConfigError> {
    #![allow(
        deprecated,
        reason = "new versions of rustls deprecate ring, and these features promise it"
    )]
    Ok(Arc::new(rustls::crypto::ring::default_provider()))
}

#[cfg(not(any(feature = "postgres", feature = "tls")))]
pub(super) use installed as provider;

/// The provider of the process. Rustls can also choose one by its features, but panics if they name none, or two.
#[cfg(any(test, not(any(feature = "postgres", feature = "tls"))))]
pub(super) fn installed() -> Result<Arc<CryptoProvider>, ConfigError> {
    CryptoProvider::get_default().cloned().ok_or_else(|| {
        ConfigError::new(
            "TLS requires a rustls crypto provider, but none is installed; first call \
             `rustls::crypto::aws_lc_rs::default_provider().install_default()` or your provider's \
             equivalent, or enable lockruntime's feature `postgres` or `tls`, which include ring. \
             PostgreSQL with sslmode=disable needs no provider",
        )
    })
}

#[cfg(test)]
#[cfg(any(feature = "postgres", feature = "tls"))]
mod tests {
    use super::*;

    #[test]
    fn the_provider_of_the_process_is_only_there_once_the_application_installs_it() {
        let ring = CryptoProvider::clone(&provider().unwrap());
        assert!(
            installed()
                .unwrap_err()
                .to_string()
                .contains("install_default")
        );
        ring.install_default().unwrap();
        assert!(Arc::ptr_eq(
            &installed().unwrap(),
            CryptoProvider::get_default().unwrap()
        ));
    }
}
