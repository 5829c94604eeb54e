//! Checks a server's certificate. Even if nothing of it is verified, the server must prove that it has the key: channel binding relies on that.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, SignatureScheme, crypto};

use super::certificate::Certificate;

/// What is checked of a server's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scrutiny {
    /// The connection is encrypted, but the server may be anybody.
    Nothing,
    /// A trusted authority has signed the certificate.
    Authority,
    /// It is also for the server's name.
    Name,
}

/// Accepts certificates from the authorities, and any certificate that is itself in `tls_ca`.
///
/// `openssl req -x509` makes self-signed certificates that are authorities and often lack the server's name. Rustls rejects those as
/// server certificates. If the user trusts exactly this certificate, neither matters: the handshake proves that the server has its key.
#[derive(Clone, Debug)]
pub(super) struct Verifier {
    pub(super) scrutiny: Scrutiny,
    pub(super) algorithms: crypto::WebPkiSupportedAlgorithms,
    /// `None` with [`Scrutiny::Nothing`].
    pub(super) authorities: Option<Arc<WebPkiServerVerifier>>,
    /// The certificates in `tls_ca`.
    pub(super) given: Vec<CertificateDer<'static>>,
    /// Other names for which the certificate may be.
    pub(super) others: Vec<ServerName<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        server: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(authorities) = &self.authorities else {
            return Ok(ServerCertVerified::assertion());
        };
        let verify = |name: &ServerName<'_>| {
            authorities.verify_server_cert(server, intermediates, name, ocsp, now)
        };
        let verified = verify(name).or_else(|error| {
            let mut others = self.others.iter();
            others.find_map(|other| verify(other).ok()).ok_or(error)
        });
        match verified {
            // rustls checks the dates first, so they are wrong even if the certificate is in `tls_ca`
            Err(rustls::Error::InvalidCertificate(
                CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. },
            )) => verified,
            // rustls checks the name last
            Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if self.scrutiny == Scrutiny::Authority => Ok(ServerCertVerified::assertion()),
            // of version 1, rustls hasn't read the dates
            Err(_) if self.given.contains(server) && !read(server)?.is_version_1 => {
                Ok(ServerCertVerified::assertion())
            }
            _ => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if self.scrutiny != Scrutiny::Nothing {
            return crypto::verify_tls12_signature(message, server, signature, &self.algorithms);
        }
        // rustls has no function for a bare key in TLS 1.2
        let Certificate {
            key, key_algorithm, ..
        } = read(server)?;
        let schemes = self.algorithms.mapping.iter();
        let is_valid = (schemes.filter(|(scheme, _)| *scheme == signature.scheme))
            .flat_map(|(_, algorithms)| *algorithms)
            .filter(|it| *it.public_key_alg_id() == *key_algorithm)
            .any(|it| {
                it.verify_signature(key, message, signature.signature())
                    .is_ok()
            });
        let valid = is_valid.then(HandshakeSignatureValid::assertion);
        valid.ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if self.scrutiny != Scrutiny::Nothing {
            return crypto::verify_tls13_signature(message, server, signature, &self.algorithms);
        }
        let key = read(server)?.key_info.into();
        crypto::verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn read(der: &[u8]) -> Result<Certificate<'_>, rustls::Error> {
    Certificate::read(der).ok_or(CertificateError::BadEncoding.into())
}
