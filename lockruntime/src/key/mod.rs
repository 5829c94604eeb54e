//! Keys. A program names a lock with a [`Key`], which a manager turns into a [`LockKey`] by applying
//! its limit and its redaction.
//!
//! Values are escaped, so that different values give different keys, and long keys are shortened.

mod escape;
mod filling;
mod given;
mod placeholder;

use std::cmp::Ordering;
use std::fmt::{self, Display};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use sha2::{Digest, Sha256};

use crate::deceptive::escape_deceptive;
use crate::redact::{Redact, Shown};
pub(crate) use escape::decode;
use escape::{HASH_DIGITS, SHORTENED};
pub(crate) use filling::Filling;
pub(crate) use given::ListedMark;
pub use given::{IntoKey, Key, KeyText, raw};

/// The template of a key that has none.
pub(crate) const NO_TEMPLATE: &str = "(none)";

/// Longer keys, in bytes after escaping, are shortened to a prefix and a hash.
pub(crate) const DEFAULT_LIMIT: usize = 512;

/// The name of one lock within an application and environment, for example `boleto:42`.
///
/// Braces, `%` and control characters are percent-encoded (`%7B`). In the value of a placeholder,
/// `:` is escaped too, so (`"a:b"`, `"c"`) and (`"a"`, `"b:c"`) are different keys. A key of more
/// than 512 bytes (by default) is shortened to a prefix and the SHA-256 of the whole key.
///
/// [The attribute's page](crate::distributed_lock#the-key) says how to choose a key's values.
///
/// `Display` writes the key. `Debug` writes only what [`Redact`](crate::Redact) allows. Error
/// messages use `Debug`.
#[derive(Clone)]
pub struct LockKey {
    key: Arc<str>,
    /// What to show, if that isn't simply the key.
    shown: Option<Arc<Shown>>,
}

impl LockKey {
    fn of_escaped(key: Arc<str>) -> Self {
        Self { key, shown: None }
    }

    /// The key that [`raw`] gives for this text.
    pub(crate) fn from_text(text: &str, limit: usize) -> Result<Self, InvalidKey> {
        let mut key = Filling::default();
        key.text(text);
        key.finish(limit)
    }

    /// A template in place of a key, for the errors of a call that has no key.
    #[cfg(feature = "transaction")]
    pub(crate) fn unfilled(template: &str) -> Self {
        let (key, shown) = (template.into(), None);
        Self { key, shown }
    }

    /// Whether this is the key `whole`, or what a manager's limit has made of it.
    pub(crate) fn stands_for(&self, whole: &Self) -> bool {
        let hash = || const_hex::encode(Sha256::digest(whole.as_str()));
        let shortened = self.as_str().rsplit_once(SHORTENED);
        self == whole || shortened.is_some_and(|(_, digits)| digits == hash())
    }

    /// Reads a key as `lockctl` lists it, or as [`as_str`](Self::as_str) returns it, for any method
    /// that takes a key. Such a text is already escaped and shortened, so [`raw`] would make another
    /// key of it. Returns `None` if no key has this text.
    ///
    /// ```
    /// let key = lockruntime::LockKey::from_listed("boleto:INV%3A42").unwrap();
    /// assert_eq!(key.as_str(), "boleto:INV%3A42");
    /// ```
    #[must_use]
    pub fn from_listed(text: &str) -> Option<Self> {
        Self::as_listed(text)
    }

    /// A key from its escaped text on the server, as lists show it. `None` if this isn't the text of a key.
    pub(crate) fn as_listed(text: &str) -> Option<Self> {
        let is_digit = |digit: u8| matches!(digit, b'0'..=b'9' | b'A'..=b'F');
        let is_escape = |rest: &str| match *rest.as_bytes() {
            [first, second, ..] => is_digit(first) && is_digit(second),
            _ => false,
        };
        let is_hash = |digits: &str| {
            digits.len() == HASH_DIGITS
                && digits
                    .bytes()
                    .all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
        };
        let escaped = match text.rsplit_once(SHORTENED) {
            Some((prefix, digits)) if is_hash(digits) => prefix,
            Some(_) | None => text,
        };
        let stands = !text.is_empty()
            && !text.contains(|c: char| c.is_control() || matches!(c, '{' | '}'))
            && escaped.split('%').skip(1).all(is_escape);
        stands.then(|| Self::of_escaped(text.into()))
    }

    /// The escaped text of the key, as it appears on the server after the prefix `lib_lock:app:env:`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.key
    }

    /// The key as it appears in logs, spans and errors.
    #[must_use]
    pub fn shown(&self) -> &str {
        self.shown.as_ref().map_or(&self.key, |shown| &shown.text)
    }

    /// The same for a log line, which the key must not be able to end or to turn around.
    pub(crate) fn logged(&self) -> impl Display {
        struct Logged<'a>(&'a str);
        impl Display for Logged<'_> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&escape_deceptive(self.0))
            }
        }
        Logged(self.shown())
    }

    /// What HTTP responses show.
    #[cfg(feature = "web")]
    pub(crate) fn in_problems(&self) -> Option<&str> {
        let shown = self.shown.as_ref().filter(|shown| shown.in_problems)?;
        Some(&shown.text)
    }

    /// Replaces the key in a text by what may be shown. `None` if the whole key may be shown.
    pub(crate) fn redacted(&self, text: &str) -> Option<String> {
        let shown = self.shown.as_ref().filter(|shown| shown.hides)?;
        Some(text.replace(&*self.key, &shown.text))
    }

    pub(crate) fn redact(mut self, redact: Redact, template: &str) -> Self {
        self.shown = redact.shown(&self.key, template);
        self
    }
}

// two keys are equal even if they show something else
impl PartialEq for LockKey {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl Eq for LockKey {}

impl PartialOrd for LockKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for LockKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key.cmp(&other.key)
    }
}

impl Hash for LockKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key.hash(state);
    }
}

impl Display for LockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.key.fmt(f)
    }
}

impl fmt::Debug for LockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.shown(), f)
    }
}

/// Why a key can't be used.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum InvalidKey {
    Empty,
    EmptyValue(String),
    Display(String),
    Serialize,
    /// A literal was meant as a template.
    Placeholder,
    Marker,
    /// The text has the `Debug` output of a [`Key`].
    Debug,
    NotListed,
}

impl Display for InvalidKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => {
                f.write_str("the key is empty; give the lock a name such as \"boleto:42\"")
            }
            Self::EmptyValue(name) => write!(
                f,
                "the value of <{name}> is empty, so unrelated callers would share a key; validate \
                 it first: for a web handler, in an extractor or in an unlocked handler around \
                 this function"
            ),
            Self::Display(name) => write!(
                f,
                "the Display implementation of <{name}> returned an error"
            ),
            Self::Serialize => f.write_str("failed to serialize the fingerprint"),
            Self::Placeholder => f.write_str(
                "a plain string isn't filled in, so all values would share one lock and one stored \
                 result; build the key with `lockruntime::key!`, as in `key!(\"boleto:<id>\")`. If \
                 the brackets are part of the key, keep it with `lockruntime::raw(text)`",
            ),
            Self::Marker => f.write_str(
                "this text has the hidden marker with which `key!` started its strings before 0.7, \
                 so it would name another lock; build the key with `key!` from its values, and \
                 pass that `Key` on",
            ),
            Self::Debug => f.write_str(
                "this text has the `Debug` output of a `Key`, which is the same for all values; put \
                 the whole key into one `key!`, as in `key!(\"order:<id>:refund\")`",
            ),
            Self::NotListed => f.write_str("no list contains this key; pass an unchanged entry"),
        }
    }
}

/// Whether the key has the form of the layer's keys: `idempotency:HASH:HASH`, with any suffix.
pub(crate) fn is_layer_key(key: &str) -> bool {
    let is_hash = |part: &str| part.len() == 32 && part.bytes().all(|it| it.is_ascii_hexdigit());
    matches!(
        *key.split(':').collect::<Vec<_>>(),
        ["idempotency", user, key, ..] if is_hash(user) && is_hash(key)
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn invisible_characters_are_escaped_in_logs_and_stay_in_the_key() {
        let text = "a\u{200b}é\u{ad}\u{e0041}";
        let key = LockKey::from_text(text, DEFAULT_LIMIT).unwrap();
        assert_eq!(key.logged().to_string(), r"a\u200bé\u00ad\udb40\udc41");
        assert_eq!(key.as_str(), text);
    }

    fn key(values: &[&str]) -> String {
        let mut filling = Filling::default();
        for (index, value) in values.iter().enumerate() {
            if index > 0 {
                filling.text(":");
            }
            filling.value("value", value);
        }
        filling.finish(DEFAULT_LIMIT).unwrap().to_string()
    }

    /// Undoes the escaping of one value.
    fn unescaped(text: &str) -> String {
        let mut bytes = Vec::new();
        let mut rest = text.bytes();
        while let Some(byte) = rest.next() {
            if byte == b'%' {
                let digits = [rest.next().unwrap(), rest.next().unwrap()];
                bytes.push(u8::from_str_radix(std::str::from_utf8(&digits).unwrap(), 16).unwrap());
            } else {
                bytes.push(byte);
            }
        }
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn separators_in_values_do_not_mix() {
        assert_eq!(key(&["a:b", "c"]), "a%3Ab:c");
        assert_eq!(key(&["a", "b:c"]), "a:b%3Ac");
        assert_eq!(key(&["42"]), "42");
    }

    #[test]
    fn braces_and_controls_are_escaped_in_text_too() {
        let key = LockKey::from_text("a{b}c\n%\u{85}:d", DEFAULT_LIMIT).unwrap();
        assert_eq!(key.as_str(), "a%7Bb%7Dc%0A%25%C2%85:d");
    }

    #[test]
    fn what_a_list_shows_is_the_same_key() {
        let mut filling = Filling::default();
        filling.text("boleto:");
        filling.value("id", &"a:{b}%é\u{85}");
        let key = filling.finish(DEFAULT_LIMIT).unwrap();
        assert_eq!(LockKey::as_listed(key.as_str()), Some(key));
        let shortened = LockKey::from_text(&"{é".repeat(200), DEFAULT_LIMIT).unwrap();
        assert_eq!(LockKey::as_listed(shortened.as_str()), Some(shortened));
        for none in ["", "a%~b", "50%", "50%2", "%3a", "{b}", "a\nb"] {
            assert_eq!(LockKey::as_listed(none), None, "{none:?}");
        }
    }

    #[test]
    fn empty_keys_and_values_are_refused() {
        assert_eq!(
            LockKey::from_text("", DEFAULT_LIMIT),
            Err(InvalidKey::Empty)
        );
        let mut filling = Filling::default();
        filling.text("boleto:");
        filling.value("id", &"");
        assert_eq!(
            filling.finish(DEFAULT_LIMIT),
            Err(InvalidKey::EmptyValue("id".to_owned()))
        );
    }

    #[test]
    fn a_failing_display_is_refused() {
        struct Fails;
        impl Display for Fails {
            fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
                Err(fmt::Error)
            }
        }
        let mut filling = Filling::default();
        filling.value("id", &Fails);
        assert_eq!(
            filling.finish(DEFAULT_LIMIT),
            Err(InvalidKey::Display("id".to_owned()))
        );
    }

    #[test]
    fn long_keys_are_cut_outside_of_escapes_and_characters() {
        for filler in ["x", "{", "é", "%"] {
            for extra in 0..4 {
                let text = format!("{}{}", "a".repeat(extra), filler.repeat(600));
                let key = LockKey::from_text(&text, DEFAULT_LIMIT).unwrap();
                assert!(key.as_str().len() <= DEFAULT_LIMIT, "{key}");
                let (prefix, hash) = key.as_str().split_once(SHORTENED).unwrap();
                assert_eq!(hash.len(), HASH_DIGITS);
                assert!(text.starts_with(&unescaped(prefix)));
            }
        }
    }

    proptest! {
        #[test]
        fn keys_are_injective(a in prop::collection::vec(".{1,6}", 1..4), b in prop::collection::vec("[a:%{}\\x00]{1,4}", 1..4)) {
            let (a, b): (Vec<_>, Vec<_>) = (a.iter().map(String::as_str).collect(), b.iter().map(String::as_str).collect());
            // every value can be read back, so no two lists share a key
            for values in [&a, &b] {
                let filled = key(values);
                let back: Vec<_> = filled.split(':').map(unescaped).collect();
                prop_assert_eq!(&back, values);
                let raw = filled.contains(['{', '}']) || filled.chars().any(char::is_control);
                prop_assert!(!raw, "unescaped in {}", filled);
            }
        }

        #[test]
        fn long_keys_stay_distinct_and_bounded(a in "[a-z:{}%é]{500,700}", b in "[a-z:{}%é]{500,700}") {
            let (x, y) = (LockKey::from_text(&a, DEFAULT_LIMIT).unwrap(), LockKey::from_text(&b, DEFAULT_LIMIT).unwrap());
            prop_assert!(x.as_str().len() <= DEFAULT_LIMIT && y.as_str().len() <= DEFAULT_LIMIT);
            prop_assert_eq!(a == b, x == y);
        }
    }
}
