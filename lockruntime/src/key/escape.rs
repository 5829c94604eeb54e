//! Escapes and shortens keys. Services that did this differently wouldn't exclude each other.

use std::fmt::{self, Write};

use percent_encoding::percent_decode_str;
use sha2::{Digest, Sha256};

/// Marks a shortened key. In an escaped text, two hexadecimal digits follow every `%`.
pub(super) const SHORTENED: &str = "%~";
pub(super) const HASH_DIGITS: usize = 64;

/// A writer that escapes the value of a placeholder.
pub(super) struct Escaping<'a>(pub(super) &'a mut String);

impl Write for Escaping<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        push_escaped(self.0, text, true);
        Ok(())
    }
}

pub(super) fn push_escaped(out: &mut String, text: &str, separator: bool) {
    // most texts need no escapes
    let plain = |byte: u8| {
        (b' '..=b'~').contains(&byte)
            && !matches!(byte, b'{' | b'}' | b'%')
            && (byte != b':' || !separator)
    };
    if text.bytes().all(plain) {
        return out.push_str(text);
    }
    for c in text.chars() {
        if c.is_control() || matches!(c, '{' | '}' | '%') || (separator && c == ':') {
            let mut bytes = [0; 4];
            for byte in c.encode_utf8(&mut bytes).bytes() {
                write!(out, "%{byte:02X}").expect("writing to a string never fails");
            }
        } else {
            out.push(c);
        }
    }
}

/// Splits an escaped key at its colons, and undoes the escapes. `None` if the key is shortened.
pub(crate) fn decode(key: &str) -> Option<Vec<String>> {
    if key.contains(SHORTENED) {
        return None;
    }
    let decode_part = |part| Some(percent_decode_str(part).decode_utf8().ok()?.into_owned());
    key.split(':').map(decode_part).collect()
}

/// Shortens a long key to a prefix and the hash of the whole key. Doesn't cut an escape in two.
pub(super) fn shorten(key: &str, limit: usize) -> String {
    let hash = Sha256::digest(key.as_bytes());
    let room = limit.saturating_sub(SHORTENED.len() + HASH_DIGITS);
    let mut cut = key.floor_char_boundary(room);
    if let Some(escape) = key.get(..cut).and_then(|prefix| prefix.rfind('%'))
        && escape + 3 > cut
    {
        cut = escape;
    }
    let mut short = key[..cut].to_owned();
    short.push_str(SHORTENED);
    short.push_str(&const_hex::encode(hash));
    short
}
