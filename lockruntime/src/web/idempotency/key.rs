//! Reads the header `Idempotency-Key`.

use super::problem::Problem;

/// The key in a header's value. The draft wants a string of RFC 8941, which has quotes. Many clients send none.
///
/// Any other value is a key too. actix-web's `Option<IdempotencyKey>` would turn its rejection into
/// `None`, so each retry would run again.
pub(super) fn parse(header: &[u8]) -> Result<String, Problem> {
    let header = header.trim_ascii();
    let text = match str::from_utf8(header) {
        Ok(text) => text.to_owned(),
        // This is Latin-1. A lossy conversion would give different headers the same key.
        Err(_) => header.iter().copied().map(char::from).collect(),
    };
    let key = text.strip_prefix('"').and_then(unquote).unwrap_or(text);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_value_that_is_not_empty_is_a_key_of_its_own() {
        for (header, key) in [
            (&b" 8e03 "[..], "8e03"),
            (br#""a\"b";x=1"#, "a\"b"),
            (b"\"8e03", "\"8e03"),
            (b"a\tb", "a\tb"),
            ("\"cobrança\"".as_bytes(), "cobrança"),
            (b"\xe7", "ç"),
            (b"\xe8", "è"),
        ] {
            assert_eq!(parse(header).unwrap(), key);
        }
    }
}
