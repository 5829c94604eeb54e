//! Requests of operators: list all locks, and check the servers.

use std::sync::Arc;
use std::time::Duration;

use super::Held;
use crate::key::{IntoKey, Key};

/// Which locks to list.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Listing {
    /// The prefix of the records' keys: `lib_lock:app:env:`.
    pub prefix: Arc<str>,
    /// The pattern for the rest of the key: `*` stands for any text, `?` for one character.
    pub pattern: Arc<str>,
}

impl Listing {
    /// Creates a listing, for backend tests.
    #[must_use]
    pub fn new(prefix: &str, pattern: &str) -> Self {
        Self {
            prefix: prefix.into(),
            pattern: pattern.into(),
        }
    }

    /// Removes `prefix` from a record's full key, and returns the rest. `None` if the prefix differs, or the rest doesn't match `pattern`.
    #[must_use]
    pub fn key_of<'a>(&self, record: &'a str) -> Option<&'a str> {
        let key = record.strip_prefix(&*self.prefix)?;
        fits(&self.pattern, key).then_some(key)
    }

    /// The text that all matching records start with. A server doesn't get the wildcards, because
    /// its `?` matches one byte, while ours matches one character.
    #[allow(
        dead_code,
        clippy::allow_attributes,
        reason = "only optional backends search by it"
    )]
    pub(crate) fn literal_start(&self) -> String {
        let literal = self.pattern.split(['*', '?']).next();
        [&*self.prefix, literal.unwrap_or_default()].concat()
    }
}

/// Whether a text fits a pattern of `*` and `?`.
fn fits(pattern: &str, text: &str) -> bool {
    let (pattern, text): (Vec<char>, Vec<char>) =
        (pattern.chars().collect(), text.chars().collect());
    let (mut p, mut t) = (0, 0);
    // where the last star is, and how much text it has matched so far
    let mut star = None;
    while let Some(&c) = text.get(t) {
        match pattern.get(p) {
            Some('*') => {
                star = Some((p, t));
                p += 1;
            }
            Some('?') => (p, t) = (p + 1, t + 1),
            Some(&literal) if literal == c => (p, t) = (p + 1, t + 1),
            _ => match &mut star {
                Some((at, swallowed)) => {
                    *swallowed += 1;
                    (p, t) = (*at + 1, *swallowed);
                }
                None => return false,
            },
        }
    }
    pattern.iter().skip(p).all(|c| *c == '*')
}

/// The locks of all servers that replied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inventory {
    /// Sorted by key.
    pub locks: Vec<Listed>,
    /// Why locks may be missing, with one sentence for each server.
    ///
    /// Even if this is empty, a cluster's list can miss a slot that is moving or has just moved.
    pub gaps: Vec<String>,
}

impl From<Vec<Listed>> for Inventory {
    /// A complete list.
    fn from(locks: Vec<Listed>) -> Self {
        let gaps = Vec::new();
        Self { locks, gaps }
    }
}

/// One lock in an [`Inventory`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listed {
    /// The key, without the record's prefix. It is already escaped, so pass the whole entry to a
    /// method that takes a key.
    pub key: String,
    /// Who holds the lock.
    pub state: LockState,
    /// The number of waiting tickets, including dead ones.
    pub waiting: u64,
    /// How long each of the first fifty tickets has waited, with the longest wait first.
    pub waits: Vec<Duration>,
}

#[diagnostic::do_not_recommend]
impl IntoKey for Listed {
    fn into_key(self) -> Key {
        Key::of_entry(&self.key, None)
    }
}

impl Listed {
    /// Creates an entry without waiters. Set `waiting` and `waits` if the lock has any.
    #[must_use]
    pub fn new(key: impl Into<String>, state: LockState) -> Self {
        Self {
            key: key.into(),
            state,
            waiting: 0,
            waits: Vec::new(),
        }
    }
}

/// The state of a [`Listed`] lock: held, free or broken.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockState {
    /// The lock is held. A newer version of this crate may have written the record; see
    /// [`Held::version`](super::Held::version).
    Held(Held),
    /// The lock is currently free, but has waiters.
    Free,
    /// The lock's key contains an unreadable record, a record without a TTL, or data that isn't a
    /// record. This crate never deletes that key.
    Broken {
        /// A description of the content.
        what: String,
        /// The key's remaining TTL, or `None` if it never expires.
        left: Option<Duration>,
    },
}

/// The results of checking one server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerInfo {
    /// The server's address.
    pub address: String,
    /// What was checked.
    pub checks: Vec<Check>,
}

/// One check of a [`ServerInfo`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Check {
    /// What was checked.
    pub topic: &'static str,
    /// The severity of the result.
    pub state: CheckState,
    /// The result, and what to do.
    pub result: String,
    /// It is no problem, but `doctor` doesn't call it `ok`, because it may be one for some services.
    pub(crate) is_note: bool,
}

impl Check {
    /// Creates a check result.
    #[must_use]
    pub fn new(topic: &'static str, state: CheckState, result: impl Into<String>) -> Self {
        Self {
            topic,
            state,
            result: result.into(),
            is_note: false,
        }
    }
}

/// The severity of a [`Check`]'s result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CheckState {
    /// No problem.
    Good,
    /// A problem that an operator should look at.
    Warning,
    /// A serious problem: calls can't acquire locks, or the server can lose locks.
    Bad,
    /// The check couldn't be run, for example because the Redis user lacks a permission.
    Unknown,
}

impl ServerInfo {
    /// Creates an entry for a server, with no checks yet.
    #[must_use]
    pub fn of(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            checks: Vec::new(),
        }
    }

    /// Creates an entry for a server that didn't reply. `result` says why.
    #[must_use]
    pub fn silent(address: &str, result: impl Into<String>) -> Self {
        let mut info = Self::of(address);
        info.add("connection", CheckState::Bad, result);
        info
    }

    /// Adds the result of a check.
    pub fn add(&mut self, topic: &'static str, state: CheckState, result: impl Into<String>) {
        self.checks.push(Check::new(topic, state, result));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_stars_and_question_marks() {
        for (pattern, text, expected) in [
            ("*", "boleto:42", true),
            ("*", "", true),
            ("boleto:*", "boleto:42", true),
            ("boleto:*", "pix:42", false),
            ("*:4?", "boleto:42", true),
            ("*:4?", "boleto:4", false),
            ("b*o*2", "boleto:42", true),
            ("boleto:42", "boleto:42", true),
            ("boleto:42", "boleto:421", false),
            ("boleto:[42]", "boleto:[42]", true),
            ("*ção:?", "operação:é", true),
        ] {
            assert_eq!(fits(pattern, text), expected, "{pattern} {text}");
        }
    }
}
