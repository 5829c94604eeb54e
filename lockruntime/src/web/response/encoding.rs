//! Compressed responses, whose replay may go to a client that can't read them.

use std::io::{Cursor, Read};

use bytes::Bytes;
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};

/// The encodings that a replay can undo.
const DECODABLE: [&str; 3] = ["gzip", "x-gzip", "deflate"];

pub(super) type Decoder = Box<dyn Read + Send>;

/// Undoes a `Content-Encoding`, piece by piece. `None` if it can't.
pub(super) fn decoder(encoding: &str, content: Bytes) -> Option<Decoder> {
    let content = Cursor::new(content);
    match encoding {
        "gzip" | "x-gzip" => Some(Box::new(MultiGzDecoder::new(content))),
        "deflate" => Some(Box::new(ZlibDecoder::new(content))),
        _ => None,
    }
}

/// The entries of a request's `Accept-Encoding`, such as `gzip;q=0.5`, in lower case.
#[derive(Debug)]
pub(in crate::web) struct Accepted(Vec<String>);

impl Accepted {
    pub(in crate::web) fn new(values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let mut entries = Vec::new();
        for value in values {
            let value = String::from_utf8_lossy(value.as_ref()).to_ascii_lowercase();
            entries.extend(value.split(',').map(|entry| entry.trim().to_owned()));
        }
        Self(entries)
    }

    /// The header for the handler, if the client's has encodings that a replay couldn't undo.
    pub(in crate::web) fn narrowed(&self) -> Option<String> {
        let entries = self.0.iter().map(String::as_str);
        let kept: Vec<_> = (entries.filter(|entry| DECODABLE.contains(&name(entry)))).collect();
        match kept.len() {
            all if all == self.0.len() => None,
            0 => Some("identity".to_owned()),
            _ => Some(kept.join(", ")),
        }
    }

    pub(super) fn allows(&self, encoding: &str) -> bool {
        let entry = |wanted| self.0.iter().find(|entry| name(entry) == wanted);
        entry(encoding).or_else(|| entry("*")).is_some_and(|entry| {
            let weight = entry.split_once("q=").map(|(_, weight)| weight.parse());
            weight != Some(Ok(0.0_f32))
        })
    }
}

fn name(entry: &str) -> &str {
    entry.split(';').next().unwrap_or_default().trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoding_is_allowed_by_its_name_or_a_star_unless_its_weight_is_zero() {
        for (header, allowed) in [
            ("br, GZIP", true),
            ("gzip ; q=0.1", true),
            ("*", true),
            ("*, gzip;q=0.000", false),
            ("*;q=0", false),
            ("identity", false),
            ("", false),
        ] {
            assert_eq!(Accepted::new([header]).allows("gzip"), allowed, "{header}");
        }
    }

    #[test]
    fn a_handler_is_only_offered_what_a_replay_can_undo() {
        let narrowed = |headers: &[&str]| Accepted::new(headers).narrowed();
        assert_eq!(narrowed(&[]), None);
        assert_eq!(narrowed(&["gzip, deflate"]), None);
        assert_eq!(narrowed(&["zstd", "gzip;q=0.5, *"]).unwrap(), "gzip;q=0.5");
        assert_eq!(narrowed(&["br, identity;q=0"]).unwrap(), "identity");
    }
}
