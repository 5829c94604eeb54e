//! TLS connections by rustls.
//!
//! Files with certificates are read again for each connection. While they don't fit together, the ones before stay in use: a certificate
//! and its key are rarely replaced in one step.

use std::io;
use std::sync::{Arc, Mutex};

use rustls::client::{ResolvesClientCert, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::certificate::Certificate;
use super::provider::provider;
use super::verifier::{Scrutiny, Verifier};
use super::{TlsFiles, TlsSettings, pem};
use crate::error::ConfigError;
use crate::os::io_thread::run_on_thread;
use crate::os::mutex::lock;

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
            ConfigError::new(format!("failed to set up TLS: {error}"))
        };
        let provider = provider()?;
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
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| unusable(&error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&verifier) as _);
        let config = match &settings.client {
            None => builder.with_no_client_auth(),
            Some((certificates, key)) => {
                let identity = Identity::new(certificates, key, &provider)?;
                builder.with_client_cert_resolver(Arc::new(identity))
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

    /// Like [`new`](Self::new), but each certificate is only checked against its own server's host. That suits PostgreSQL, where the URL
    /// names all servers. Only a cluster or a sentinel announces further ones.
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
            // A mounted volume can be slow. Without a thread, the loaded certificates stay in use.
            drop(run_on_thread("read the certificates", read).await);
        }
        lock(&self.loaded).clone()
    }
}

fn name_of(host: &str) -> Result<ServerName<'static>, ConfigError> {
    ServerName::try_from(host.to_owned()).map_err(|error| {
        ConfigError::new(format!(
            "the host {host:?} isn't a valid TLS server name: {error}"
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

    #[cfg(feature = "postgres-no-provider")]
    pub(crate) fn scrutiny(&self) -> Scrutiny {
        lock(&self.trust.loaded).verifier.scrutiny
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

/// Why rustls refused the handshake, and the cure if the reason doesn't show it. `None` if the error is one of the network.
pub(crate) fn refusal(error: &io::Error) -> Option<String> {
    let error = error
        .get_ref()?
        .downcast_ref::<rustls::Error>()?
        .to_string();
    let cure = CURES
        .iter()
        .find(|(words, _)| words.iter().any(|it| error.contains(it)));
    Some(match cure {
        Some((_, cure)) => format!("{error}: {cure}"),
        None => error,
    })
}

/// By the text of the error, because rustls hides the type of most of these reasons.
const CURES: [(&[&str], &str); 5] = [
    (
        &["UnsupportedCertVersion"],
        "an X.509 version 1 certificate can't be verified; reissue it with a subjectAltName, as \
         in `openssl x509 -req -extfile`",
    ),
    (
        &["not valid for any names"],
        "a Common Name isn't enough; reissue the certificate with the host as its subjectAltName",
    ),
    (
        &["CaUsedAsEndEntity"],
        "the server presents a CA certificate as its own; configure that same certificate as the \
         trusted CA",
    ),
    (
        &[
            "HandshakeFailure",
            "ProtocolVersion",
            "peer is incompatible",
        ],
        "the server may share no TLS version or cipher suite with rustls; configure TLS 1.2 or \
         later with ECDHE, and an RSA, P-256 or P-384 key, not P-521",
    ),
    (
        &["BadSignature", "UnsupportedSignatureAlgorithm"],
        "a signature is invalid or too weak; RSA needs 2048 bits or more, and SHA-1 isn't accepted",
    ),
];

/// Our own certificate. Rustls' resolver refuses X.509 version 1, which servers accept.
#[derive(Debug)]
struct Identity(Arc<CertifiedKey>);

impl Identity {
    fn new(
        certificates: &[u8],
        key: &[u8],
        provider: &CryptoProvider,
    ) -> Result<Self, ConfigError> {
        let key = provider.key_provider.load_private_key(pem::key(key)?);
        let key = key.map_err(|_only_says_that_it_failed| {
            ConfigError::new(
                "the TLS client key is corrupt, or has an unsupported type such as P-521; use RSA \
                 with 2048 to 4096 bits, P-256, P-384 or Ed25519",
            )
        })?;
        let chain = pem::certificates("client certificate", certificates)?;
        let own = chain.first().and_then(|der| Certificate::read(der));
        if own.is_none_or(|own| key.public_key().is_some_and(|it| *it != *own.key_info)) {
            return Err(ConfigError::new(
                "the TLS client certificate can't be used with its key; put the certificate that \
                 matches the key first, followed by any intermediates",
            ));
        }
        Ok(Self(Arc::new(CertifiedKey::new(chain, key))))
    }
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// The authorities, and the certificates in `tls_ca`.
fn roots(
    settings: &TlsSettings,
) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), ConfigError> {
    let mut roots = RootCertStore::empty();
    let mut given = Vec::new();
    match &settings.ca {
        Some(text) => {
            given = pem::certificates("CA", text)?;
            for certificate in &given {
                roots.add(certificate.clone()).map_err(|error| {
                    ConfigError::new(format!("invalid TLS CA certificate: {error}"))
                })?;
            }
        }
        None => {
            // a machine has hundreds, so skip those that can't be read
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            if roots.is_empty() {
                return Err(ConfigError::new(
                    "this machine has no trusted CA certificates; specify the server's CA with \
                     tls_ca=/path/ca.pem (sslrootcert for PostgreSQL), or install ca-certificates",
                ));
            }
        }
    }
    Ok((roots, given))
}
