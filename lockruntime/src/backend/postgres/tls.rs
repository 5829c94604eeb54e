//! TLS as PostgreSQL has it: what `sslmode` means, how a connection asks for TLS, and channel binding.

use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use sha2::{Digest, Sha256, Sha384, Sha512};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};

use super::url::{SslMode, TlsParameters};
use crate::error::ConfigError;
use crate::tls::{Scrutiny, TlsFiles, TlsSettings, Trust};

/// The mode, and the certificates unless TLS is disabled. `given`: those of the builder.
pub(super) fn trust(
    url: &TlsParameters,
    given: Option<&TlsSettings>,
) -> Result<(SslMode, Option<Trust>), ConfigError> {
    let wrong = |message: &str| Err(ConfigError::new(message));
    let of_system = url.root.as_deref() == Some("system");
    let has_files = url.root.is_some() || url.certificate.is_some() || url.key.is_some();
    let mode = url
        .mode
        .unwrap_or(match (of_system || given.is_some(), has_files) {
            (true, _) => SslMode::VerifyFull,
            (false, true) => SslMode::Require,
            (false, false) => SslMode::Prefer,
        });
    if given.is_some() && (has_files || mode == SslMode::Disable) {
        return wrong(
            "with LockManagerBuilder::tls, the lock URL can't name certificates or have sslmode=disable",
        );
    } else if mode == SslMode::Disable {
        return Ok((mode, None));
    } else if url.certificate.is_some() != url.key.is_some() {
        return wrong("the lock URL needs both sslcert and sslkey, or neither");
    }
    let files = TlsFiles {
        ca: url.root.clone().filter(|_| !of_system),
        client: url.certificate.clone().zip(url.key.clone()),
        names: ["sslrootcert", "sslcert", "sslkey"],
    };
    let settings = given.cloned().map_or_else(|| files.read(), Ok)?;
    let scrutiny = if mode == SslMode::VerifyFull {
        Scrutiny::Name
    } else if settings.ca.is_some() {
        Scrutiny::Authority
    } else if of_system || mode == SslMode::VerifyCa {
        return wrong(
            "anybody can get a certificate from this machine's authorities; use sslmode=verify-full, or name your own with sslrootcert=/path/ca.pem",
        );
    } else {
        Scrutiny::Nothing
    };
    let trust = Trust::with(scrutiny, settings, has_files.then_some(files))?;
    Ok((mode, Some(trust)))
}

/// Whether the first attempt has TLS, and whether a second one may do the opposite.
pub(super) fn attempts(mode: SslMode) -> (bool, bool) {
    (
        mode >= SslMode::Prefer,
        matches!(mode, SslMode::Allow | SslMode::Prefer),
    )
}

/// Asks the server for TLS, and returns whether it agrees. Reads only that one byte, so nothing unencrypted can pass for a later reply.
pub(super) async fn offer(stream: &mut TcpStream) -> io::Result<bool> {
    stream.write_all(&[0, 0, 0, 8, 4, 210, 22, 47]).await?;
    match stream.read_u8().await? {
        b'S' => Ok(true),
        b'N' => Ok(false),
        _ => Err(io::Error::other(
            "the reply isn't PostgreSQL's; check the port, and whether the server can start processes",
        )),
    }
}

/// A connection whose handshake is done.
pub(super) struct Secured(pub(super) tokio_rustls::client::TlsStream<TcpStream>);

/// Hands a [`Secured`] to the driver.
pub(super) struct Done;

impl TlsConnect<Secured> for Done {
    type Stream = Secured;
    type Error = io::Error;
    type Future = Ready<io::Result<Secured>>;

    fn connect(self, stream: Secured) -> Self::Future {
        ready(Ok(stream))
    }
}

impl TlsStream for Secured {
    fn channel_binding(&self) -> ChannelBinding {
        let certificates = self.0.get_ref().1.peer_certificates();
        let hash = certificates.and_then(|all| end_point(all.first()?));
        hash.map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

/// The certificate's hash by the function of its signature, as RFC 5929 defines it. `None` for other signatures than RSA and ECDSA.
fn end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    let (content, _) = element(certificate)?;
    let (_signed, rest) = element(content)?;
    let (algorithm, _) = element(element(rest)?.0)?;
    let of_rsa = algorithm.strip_prefix(b"\x2a\x86\x48\x86\xf7\x0d\x01\x01");
    let of_ecdsa = algorithm.strip_prefix(b"\x2a\x86\x48\xce\x3d\x04");
    match (of_rsa, of_ecdsa) {
        // SHA-256 also stands in for MD5 and SHA-1
        (Some([4 | 5 | 11]), _) | (_, Some([1] | [3, 2])) => {
            Some(Sha256::digest(certificate).to_vec())
        }
        (Some([12]), _) | (_, Some([3, 3])) => Some(Sha384::digest(certificate).to_vec()),
        (Some([13]), _) | (_, Some([3, 4])) => Some(Sha512::digest(certificate).to_vec()),
        _ => None,
    }
}

/// The content of the first element in DER, and what follows the element.
fn element(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let ([_tag, first], rest) = der.split_first_chunk()?;
    if *first < 0x80 {
        return rest.split_at_checked(usize::from(*first));
    }
    let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
    let add = |length: usize, digit: &u8| Some(length.checked_mul(256)? | usize::from(*digit));
    rest.split_at_checked(digits.iter().try_fold(0, add)?)
}

impl AsyncRead for Secured {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, to)
    }
}

impl AsyncWrite for Secured {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
