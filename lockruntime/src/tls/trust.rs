//! TLS connections by rustls, with a crypto provider of their own: the application's choice for its process stays as it is.
//!
//! Files with certificates are read again for each connection. While they don't fit together, the ones before stay in use: a certificate
//! and its key are rarely replaced in one step.

use std::io;
use std::sync::{Arc, Mutex};

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::{
    self, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    crypto,
};

use super::{TlsFiles, TlsSettings};
use crate::error::ConfigError;
use crate::mutex::lock;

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

/// The trusted certificates and our own, for any server.
#[derive(Clone)]
pub(crate) struct Trust {
    loaded: Arc<Mutex<Loaded>>,
    files: Option<Arc<TlsFiles>>,
    /// The host names in the URL.
    names: Arc<[ServerName<'static>]>,
}

/// Certificates, and what rustls made of them.
#[derive(Clone)]
struct Loaded {
    settings: Arc<TlsSettings>,
    config: Arc<ClientConfig>,
    verifier: Arc<Verifier>,
}

/// One server that speaks TLS.
#[derive(Clone)]
pub(crate) struct Tls {
    /// The name that the handshake asks for.
    name: ServerName<'static>,
    /// Other names for which its certificate may be.
    others: Vec<ServerName<'static>>,
    trust: Trust,
}

impl Loaded {
    fn new(scrutiny: Scrutiny, settings: TlsSettings) -> Result<Self, ConfigError> {
        let unusable = |error: &dyn std::fmt::Display| {
            ConfigError::new(format!("TLS can't be set up: {error}"))
        };
        let provider = Arc::new(crypto::ring::default_provider());
        let (mut authorities, mut given) = (None, Vec::new());
        if scrutiny != Scrutiny::Nothing {
            let roots;
            (roots, given) = self::roots(&settings)?;
            let builder =
                WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
            authorities = Some(builder.build().map_err(|error| unusable(&error))?);
        }
        let verifier = Arc::new(Verifier {
            scrutiny,
            algorithms: provider.signature_verification_algorithms,
            authorities,
            given,
            others: Vec::new(),
        });
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| unusable(&error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&verifier) as _);
        let config = match &settings.client {
            None => builder.with_no_client_auth(),
            Some((certificates, key)) => {
                let key = PrivateKeyDer::from_pem_slice(&tidy(key)).map_err(|_may_show_the_key| {
                    ConfigError::new(
                        "the TLS client key can't be read; give it as PEM, unencrypted, from -----BEGIN to the end of the -----END line",
                    )
                })?;
                builder
                    .with_client_auth_cert(read("client certificate", certificates)?, key)
                    .map_err(|error| {
                        ConfigError::new(format!(
                            "the TLS client certificate can't be used with its key: {error}"
                        ))
                    })?
            }
        };
        Ok(Self {
            settings: Arc::new(settings),
            config: Arc::new(config),
            verifier,
        })
    }
}

impl Trust {
    /// `files`: where `settings` came from, if they can change. `hosts` are those of the URL.
    pub(crate) fn new<'a>(
        settings: TlsSettings,
        files: Option<TlsFiles>,
        hosts: impl Iterator<Item = &'a str>,
    ) -> Result<Self, ConfigError> {
        let names = hosts.filter_map(|host| name_of(host).ok());
        Ok(Self {
            names: names.filter(is_host_name).collect(),
            ..Self::with(Scrutiny::Name, settings, files)?
        })
    }

    /// For servers that nobody announces.
    pub(crate) fn with(
        scrutiny: Scrutiny,
        settings: TlsSettings,
        files: Option<TlsFiles>,
    ) -> Result<Self, ConfigError> {
        Ok(Self {
            loaded: Arc::new(Mutex::new(Loaded::new(scrutiny, settings)?)),
            files: files.map(Arc::new),
            names: Arc::new([]),
        })
    }

    /// A server of the URL.
    pub(crate) fn server(&self, host: &str) -> Result<Tls, ConfigError> {
        Ok(Tls {
            name: name_of(host)?,
            others: Vec::new(),
            trust: self.clone(),
        })
    }

    /// The certificates that the files have now.
    async fn current(&self) -> Loaded {
        if let Some(files) = self.files.clone() {
            let loaded = Arc::clone(&self.loaded);
            let read = move || {
                let settings = files.read().ok()?;
                let Loaded {
                    settings: before,
                    verifier,
                    ..
                } = lock(&loaded).clone();
                if (&settings.ca, &settings.client) != (&before.ca, &before.client) {
                    let new = Loaded::new(verifier.scrutiny, settings).ok()?;
                    *lock(&loaded) = new;
                }
                Some(())
            };
            // on another thread, because a mounted volume can be slow
            drop(tokio::task::spawn_blocking(read).await);
        }
        lock(&self.loaded).clone()
    }
}

fn name_of(host: &str) -> Result<ServerName<'static>, ConfigError> {
    ServerName::try_from(host.to_owned()).map_err(|error| {
        ConfigError::new(format!(
            "the host {host:?} can't be in a certificate: {error}"
        ))
    })
}

fn is_host_name(name: &ServerName<'_>) -> bool {
    matches!(name, ServerName::DnsName(_))
}

impl Tls {
    /// A server that a cluster or a sentinel announces. Its certificate may be for `host`, or for a host name in the URL: services announce
    /// IP addresses, and have certificates only for their names.
    pub(crate) fn announced(&self, host: &str) -> Result<Self, ConfigError> {
        let mut tls = self.trust.server(host)?;
        let others = self.trust.names.iter().filter(|name| **name != tls.name);
        tls.others = others.cloned().collect();
        // the handshake can only ask for a host name, and some services choose their certificate by it
        if let Some(first) = tls.others.first_mut().filter(|_| !is_host_name(&tls.name)) {
            std::mem::swap(first, &mut tls.name);
        }
        Ok(tls)
    }

    pub(crate) async fn secure(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let Loaded {
            mut config,
            verifier,
            ..
        } = self.trust.current().await;
        if !self.others.is_empty() {
            let verifier = Verifier {
                others: self.others.clone(),
                ..Verifier::clone(&verifier)
            };
            (Arc::make_mut(&mut config).dangerous()).set_certificate_verifier(Arc::new(verifier));
        }
        TlsConnector::from(config)
            .connect(self.name.clone(), stream)
            .await
    }
}

/// Why rustls refused the handshake. `None` if the error is one of the network.
pub(crate) fn refusal(error: &io::Error) -> Option<String> {
    Some(
        error
            .get_ref()?
            .downcast_ref::<rustls::Error>()?
            .to_string(),
    )
}

/// Accepts certificates from the authorities, and any certificate that is itself in `tls_ca`.
///
/// `openssl req -x509` makes self-signed certificates that are authorities and often lack the server's name. Rustls rejects those as
/// server certificates. If the user trusts exactly this certificate, neither matters: the handshake proves that the server has its key.
#[derive(Clone, Debug)]
struct Verifier {
    scrutiny: Scrutiny,
    algorithms: crypto::WebPkiSupportedAlgorithms,
    /// `None` with [`Scrutiny::Nothing`].
    authorities: Option<Arc<WebPkiServerVerifier>>,
    /// The certificates in `tls_ca`.
    given: Vec<CertificateDer<'static>>,
    /// See [`Tls::others`].
    others: Vec<ServerName<'static>>,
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
            Err(_) if self.given.contains(server) => Ok(ServerCertVerified::assertion()),
            _ => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, server, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, server, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The authorities, and the certificates in `tls_ca`.
fn roots(
    settings: &TlsSettings,
) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), ConfigError> {
    let mut roots = RootCertStore::empty();
    let mut given = Vec::new();
    match &settings.ca {
        Some(pem) => {
            given = read("CA", pem)?;
            for certificate in &given {
                roots.add(certificate.clone()).map_err(|error| {
                    ConfigError::new(format!(
                        "a certificate of the TLS CA can't be used: {error}"
                    ))
                })?;
            }
        }
        None => {
            // a machine has hundreds, so skip those that can't be read
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            if roots.is_empty() {
                return Err(ConfigError::new(
                    "this machine has no trusted certificates; give the server's own with tls_ca=/path/ca.pem (sslrootcert for \
                     PostgreSQL), or install ca-certificates",
                ));
            }
        }
    }
    Ok((roots, given))
}

fn read(what: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(&tidy(pem))
        .collect::<Result<_, _>>()
        .map_err(|_shows_bytes| {
            ConfigError::new(format!(
                "the TLS {what} isn't PEM, or is cut off; give it from -----BEGIN CERTIFICATE----- to -----END CERTIFICATE-----"
            ))
        })?;
    if certificates.is_empty() {
        return Err(ConfigError::new(format!(
            "the TLS {what} has no certificate; give PEM that begins with -----BEGIN CERTIFICATE-----"
        )));
    }
    Ok(certificates)
}

/// PEM with its line breaks. An environment variable often has `\n` written out instead, or spaces, and quotes around it.
fn tidy(pem: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(pem).replace('\\', "\n\\");
    let text = text.replace("\\n", "").replace("\\r", "").replace('\\', "");
    let mut tidy = String::new();
    let mut rest = text.as_str();
    while let Some((_, section)) = rest.split_once("-----BEGIN ")
        && let Some((label, section)) = section.split_once("-----")
        && let end = format!("-----END {label}-----")
        && let Some((content, after)) = section.split_once(&end)
    {
        let content: String = content.split_whitespace().collect();
        tidy.extend(["-----BEGIN ", label, "-----\n", &content, "\n", &end, "\n"]);
        rest = after;
    }
    // what is left may be a section without an end, which is an error
    (tidy + rest).into_bytes()
}
