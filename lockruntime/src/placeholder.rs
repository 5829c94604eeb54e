//! Recognizes a key that was meant as a template, such as `lock("boleto:<id>")`. Only debug builds
//! look for one.

use std::collections::BTreeSet;
use std::sync::Mutex;

use crate::os::mutex::lock;

/// Bounds [`FILLED`], because clients may choose the values of keys. The check ends once it is full.
const MOST_FILLED: usize = 1_000;

/// The texts from `key!` that only look like templates. They are plain strings, which programs
/// compare and store, so they can't carry a marker.
static FILLED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Remembers that `key!` has built this text.
pub(crate) fn note_filled(text: &str) {
    if cfg!(debug_assertions) && has_placeholder(text) {
        let mut filled = lock(&FILLED);
        if filled.len() < MOST_FILLED {
            filled.insert(text.to_owned());
        }
    }
}

/// Whether the text has a placeholder, and certainly doesn't come from `key!`.
#[inline]
pub(crate) fn is_unfilled(text: &str) -> bool {
    cfg!(debug_assertions) && has_placeholder(text) && {
        let filled = lock(&FILLED);
        filled.len() < MOST_FILLED && !filled.contains(text)
    }
}

fn has_placeholder(text: &str) -> bool {
    text.match_indices(['<', '{']).any(|(start, open)| {
        let (before, rest) = text.split_at(start);
        let is_in_name = |c: char| c.is_ascii_alphanumeric() || "_.()".contains(c);
        let inside = rest.split_at(1).1;
        let after = inside.trim_start_matches(is_in_name);
        let is_name = inside.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
        if open == "{" {
            // Keys for Redis Cluster are often spelled `lock:{tenant}:42` or `orders:{user42}`.
            let is_hash_tag = after != "}" || inside.contains(|c: char| c.is_ascii_digit());
            is_name && after.starts_with('}') && !is_hash_tag
        } else {
            let word = before.rsplit(|c: char| !c.is_alphanumeric()).next();
            let is_generic_type = word.is_some_and(|word| word.starts_with(char::is_uppercase));
            is_name && after.starts_with('>') && !is_generic_type
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_in_brackets_is_a_placeholder() {
        for key in [
            "<id>",
            "{id}",
            "a:<req.id>:b",
            "ç{id}",
            "v2:{id}",
            "line:<line2>",
            "{a}:{b}",
            "v<user.id()>",
        ] {
            assert!(has_placeholder(key), "{key}");
        }
        for key in [
            "mail:<a1.b@example.com>",
            "cache:Vec<u8>",
            "{orders}:42",
            "lock:{acme}:42",
            "account:{7}",
            "orders:{user42}",
            "job:{a1b2c3}",
            "guid:{a1b2c3d4-0000}",
            "query:{\"id\":1}",
            "a<b",
            "<>",
            "<id}",
            "<",
        ] {
            assert!(!has_placeholder(key), "{key}");
        }
    }
}
