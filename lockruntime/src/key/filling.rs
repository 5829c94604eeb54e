//! Fills a template with its values.

use std::fmt::{self, Display, Write};

use super::escape::{Escaping, push_escaped, shorten};
use super::{InvalidKey, LockKey};

/// How the `Debug` output of a `Key` ends. No character of it is escaped in a key.
pub(super) const END_OF_DEBUG: &str = ", values hidden)";

/// A key that is being created from a template, part by part.
#[derive(Debug)]
pub(crate) struct Filling {
    key: String,
    wrong: Option<InvalidKey>,
}

impl Default for Filling {
    fn default() -> Self {
        // room for a name and a UUID
        let key = String::with_capacity(64);
        Self { key, wrong: None }
    }
}

impl Filling {
    /// Adds text of the template. `:` isn't escaped.
    pub(crate) fn text(&mut self, text: &str) {
        push_escaped(&mut self.key, text, false);
    }

    /// Adds the value of a placeholder.
    pub(crate) fn value(&mut self, name: &str, value: &dyn Display) {
        let before = self.key.len();
        let failed = write!(Escaping(&mut self.key), "{value}").is_err();
        if failed {
            self.wrong = Some(InvalidKey::Display(name.to_owned()));
        } else if self.wrong.is_none() && self.key.len() == before {
            self.wrong = Some(InvalidKey::EmptyValue(name.to_owned()));
        }
    }

    /// A fingerprint that is complete already.
    pub(crate) fn exactly(text: Result<String, fmt::Error>) -> Self {
        let wrong = text.is_err().then_some(InvalidKey::Serialize);
        let key = text.unwrap_or_default();
        Self { key, wrong }
    }

    /// The text for a fingerprint: of any length, and its values may be empty.
    pub(crate) fn into_text(self) -> Result<String, InvalidKey> {
        match self.wrong {
            Some(wrong @ (InvalidKey::Display(_) | InvalidKey::Serialize)) => Err(wrong),
            Some(_) | None => Ok(self.key),
        }
    }

    pub(crate) fn finish(self, limit: usize) -> Result<LockKey, InvalidKey> {
        let key = self.into_whole_key()?;
        let key = if key.len() > limit {
            shorten(&key, limit)
        } else {
            key
        };
        Ok(LockKey::of_escaped(key.into()))
    }

    /// The escaped key, which no limit has shortened yet.
    pub(super) fn into_whole_key(self) -> Result<String, InvalidKey> {
        match self.wrong {
            Some(wrong) => Err(wrong),
            None if self.key.is_empty() => Err(InvalidKey::Empty),
            // For a `Key` in `format!`, the compiler suggests `{:?}`, which leaves out its values.
            None if self.key.contains(END_OF_DEBUG) => Err(InvalidKey::Debug),
            None => Ok(self.key),
        }
    }
}
