//! Tells a repeated request from another request with the same key.

use sha2::{Digest, Sha256};

pub(super) struct Fingerprint {
    /// The hash of method, address and body. Releases compare each other's, so it must not change.
    pub(super) exact: String,
    /// For a multipart body, the same hash without the boundary. Clients choose a new boundary each time that they send a form.
    pub(super) form: Option<String>,
    /// The hash of the path that the client sent. Inside axum's `nest`, the address in the other
    /// hashes lacks its prefix, so they are the same for `/boletos/1/pay` and `/boletos/2/pay`.
    pub(super) path: String,
}

impl Fingerprint {
    pub(super) fn new(
        method: &str,
        address: &str,
        path: &str,
        content_type: &[u8],
        body: &[u8],
    ) -> Self {
        let start = [method.as_bytes(), address.as_bytes()];
        let form = boundary(content_type).map(|boundary| parts(body, boundary));
        Self {
            exact: hash(start.into_iter().chain([body])),
            form: form.map(|parts| hash(start.into_iter().chain(parts))),
            path: hash([path.as_bytes()]),
        }
    }
}

fn boundary(content_type: &[u8]) -> Option<&str> {
    let mut fields = std::str::from_utf8(content_type).ok()?.split(';');
    let (kind, _) = fields.next()?.split_once('/')?;
    let (_, boundary) = fields
        .filter_map(|field| field.split_once('='))
        .find(|(name, _)| name.trim().eq_ignore_ascii_case("boundary"))?;
    let boundary = boundary.trim().trim_matches('"');
    (kind.trim().eq_ignore_ascii_case("multipart") && !boundary.is_empty()).then_some(boundary)
}

/// All that is before, between and after the boundaries. A boundary begins a line.
fn parts<'a>(body: &'a [u8], boundary: &str) -> Vec<&'a [u8]> {
    let delimiter = format!("--{boundary}");
    let (mut parts, mut start, mut at) = (Vec::new(), 0, 0);
    for line in body.split_inclusive(|byte| *byte == b'\n') {
        if line.starts_with(delimiter.as_bytes()) {
            parts.extend(body.get(start..at));
            start = at + delimiter.len();
        }
        at += line.len();
    }
    parts.extend(body.get(start..));
    parts
}

/// A hash of several parts, in hexadecimal.
pub(super) fn hash<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> String {
    let mut hash = Sha256::new();
    for part in parts {
        // the same bytes in 32-bit and 64-bit processes
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    let mut digits = const_hex::encode(hash.finalize());
    digits.truncate(32);
    digits
}
