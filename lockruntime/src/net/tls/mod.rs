//! Certificates for storages with TLS.

mod certificate;
mod pem;
mod provider;
mod trust;
mod verifier;

use std::fmt;

use crate::error::ConfigError;
use crate::net::lock_url::slipped;
pub(crate) use trust::{Tls, Trust, refusal};
#[cfg(feature = "postgres-no-provider")]
pub(crate) use {certificate::Certificate, verifier::Scrutiny};

/// PEM certificates for `rediss://` and `postgres://` URLs, to pass to
/// [`LockManagerBuilder::tls`](crate::LockManagerBuilder::tls).
///
/// You can also name files in the URL:
/// `rediss://host:6380?tls_ca=/etc/ca.pem&tls_cert=/etc/client.pem&tls_key=/etc/client.key`. The
/// manager rereads these files for each new connection, so use them for certificates that are
/// rotated.
///
/// The PEM text can contain a literal `\n` in place of each line break, as in an environment
/// variable.
///
/// The server's certificate and host name are verified, with one exception. If the server
/// has a self-signed certificate (for example, from `openssl req -x509`), use that certificate
/// itself as `ca` or `tls_ca`. Then the host name isn't verified. `Debug` doesn't show the private
/// key.
///
/// A manager that reconnects can resume its TLS session without a new verification. So it may keep
/// working after the certificate has expired, until the server restarts, while new instances fail.
///
/// In a `postgres://` URL, an `sslmode` other than `verify-full` weakens this verification.
///
/// Cluster nodes, and servers discovered through Sentinel, can have a certificate for their own
/// address or for a host name in the URL.
///
/// ```
/// # fn settings(ca: &str, certificate: &str, key: &str) -> lockruntime::TlsSettings {
/// lockruntime::TlsSettings::new().ca(ca).client(certificate, key)
/// # }
/// ```
#[derive(Clone, Default)]
#[must_use = "pass these settings to LockManagerBuilder::tls"]
pub struct TlsSettings {
    pub(crate) ca: Option<Vec<u8>>,
    pub(crate) client: Option<(Vec<u8>, Vec<u8>)>,
}

impl TlsSettings {
    /// Creates settings that trust the system's CAs, and use no client certificate.
    pub fn new() -> Self {
        Self::default()
    }

    /// Trusts the CAs in `pem` instead of the system's. A server is also trusted if its own
    /// certificate is in `pem`.
    pub fn ca(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.ca = Some(pem.into());
        self
    }

    /// Uses this client certificate and its private key. Include the intermediate certificates.
    pub fn client(mut self, certificates: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        self.client = Some((certificates.into(), key.into()));
        self
    }
}

impl fmt::Debug for TlsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsSettings")
            .field("ca", &self.ca.is_some())
            .field("client", &self.client.is_some())
            .finish()
    }
}

/// The files with certificates that a URL names.
#[derive(Clone, Debug)]
pub(crate) struct TlsFiles {
    pub(crate) ca: Option<String>,
    /// Certificate and key.
    pub(crate) client: Option<(String, String)>,
    /// The URL's parameters for the three, for errors.
    pub(crate) names: [&'static str; 3],
}

impl TlsFiles {
    pub(crate) fn read(&self) -> Result<TlsSettings, ConfigError> {
        let file = |name: &str, path: &str| {
            slipped::refuse_password_in_path(&format!("lock URL's {name}"), path.as_ref())?;
            std::fs::read(path).map_err(|error| {
                // a text that was meant as the file's content may be a key
                if path.contains("-----BEGIN") {
                    return ConfigError::new(format!(
                        "{name} must be a file path; to use PEM text, pass it to \
                         LockManagerBuilder::tls"
                    ));
                }
                ConfigError::new(format!("failed to read the {name} file {path:?}: {error}"))
            })
        };
        let (mut settings, [of_ca, of_certificate, of_key]) = (TlsSettings::new(), self.names);
        if let Some(path) = &self.ca {
            settings = settings.ca(file(of_ca, path)?);
        }
        if let Some((certificate, key)) = &self.client {
            settings = settings.client(file(of_certificate, certificate)?, file(of_key, key)?);
        }
        Ok(settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn its_debug_shows_no_key() {
        let settings = TlsSettings::new().ca("public").client("public", "SECRET");
        assert_eq!(
            format!("{settings:?}"),
            "TlsSettings { ca: true, client: true }"
        );
    }
}
