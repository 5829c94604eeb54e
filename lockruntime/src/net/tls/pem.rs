//! Reads PEM as people save it. No message shows any of the text.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::error::ConfigError;

pub(super) fn key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, ConfigError> {
    PrivateKeyDer::from_pem_slice(&tidy(pem)).map_err(|_may_show_the_key| {
        ConfigError::new(
            "failed to parse the TLS client key; it must be unencrypted PEM, including the full \
             -----BEGIN and -----END lines",
        )
    })
}

pub(super) fn certificates(
    what: &str,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(&tidy(pem))
        .collect::<Result<_, _>>()
        .map_err(|_shows_bytes| {
            ConfigError::new(format!(
                "the TLS {what} isn't PEM, or is truncated; include everything from -----BEGIN \
                 CERTIFICATE----- to -----END CERTIFICATE-----"
            ))
        })?;
    if certificates.is_empty() {
        return Err(ConfigError::new(format!(
            "the TLS {what} contains no certificate; it must be PEM that starts with -----BEGIN \
             CERTIFICATE-----"
        )));
    }
    Ok(certificates)
}

/// PEM with its line breaks. An environment variable often has `\n` written out instead, or spaces, and quotes around it.
fn tidy(pem: &[u8]) -> Vec<u8> {
    // PEM is ASCII, so this also reads UTF-16, which PowerShell writes
    let text = String::from_utf8_lossy(pem).replace('\0', "");
    let text = text.replace('\\', "\n\\");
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pem_in_utf_16_is_the_same_certificate() {
        let text = "\u{feff}-----BEGIN CERTIFICATE-----\r\nAQID\r\n-----END CERTIFICATE-----\r\n";
        for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let file: Vec<_> = text.encode_utf16().flat_map(bytes).collect();
            assert_eq!(*certificates("CA", &file).unwrap()[0], [1, 2, 3]);
        }
    }
}
