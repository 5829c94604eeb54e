//! Reads the header `Idempotency-Key`.

use super::problem::Problem;

/// The key in a header's value. The draft wants a string of RFC 8941, which has quotes. Many clients send none.
pub(super) fn parse(header: &[u8]) -> Result<String, Problem> {
    let header = header.trim_ascii();
    if let Some(at) = header.iter().position(|byte| !(b' '..=b'~').contains(byte)) {
        let rest = header.get(at..).unwrap_or_default();
        return Err(Problem::Character(describe_first(rest), at + 1));
    }
    let text = String::from_utf8_lossy(header);
    let key = match text.strip_prefix('"') {
        Some(quoted) => unquote(quoted).ok_or(Problem::Quotes)?,
        None => text.into_owned(),
    };
    if key.is_empty() {
        return Err(Problem::EmptyKey);
    }
    Ok(key)
}

/// Reads what follows the opening quote.
fn unquote(quoted: &str) -> Option<String> {
    let (mut key, mut characters) = (String::new(), quoted.chars());
    loop {
        match characters.next()? {
            '\\' => key.push(characters.next().filter(|c| matches!(c, '"' | '\\'))?),
            // parameters may follow, and the draft gives them no meaning
            '"' => return matches!(characters.next(), None | Some(';')).then_some(key),
            other => key.push(other),
        }
    }
}

fn describe_first(bytes: &[u8]) -> String {
    let text = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    match (text.chars().next(), bytes.first()) {
        (Some(first), _) => format!("the character {first:?} (U+{:04X})", u32::from(first)),
        (None, first) => format!("the byte 0x{:02X}", first.unwrap_or(&0)),
    }
}
