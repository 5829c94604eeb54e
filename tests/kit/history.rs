//! Histories: which function entered and left which lock, in the order in which the register recorded it.

use std::time::Duration;

/// An event that a function recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum What {
    /// Its first statement.
    Entered,
    /// It still runs.
    Ticked,
    /// Its last statement.
    Left,
}

impl What {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Entered => "entered",
            Self::Ticked => "ticked",
            Self::Left => "left",
        }
    }

    pub(crate) fn parse(word: &str) -> Option<Self> {
        [Self::Entered, Self::Ticked, Self::Left]
            .into_iter()
            .find(|what| what.word() == word)
    }
}

/// One event of a history. Histories are sorted by time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The kind of event.
    pub what: What,
    /// The lock.
    pub key: String,
    /// The unique id of the call, such as its owner token.
    pub body: String,
    /// The fencing token; 0 without a lock.
    pub token: u64,
    /// The register's time, since 1970.
    pub at: Duration,
}

/// The events of one key.
pub fn of_key<'a>(events: &'a [Event], key: &'a str) -> impl Iterator<Item = &'a Event> {
    events.iter().filter(move |event| event.key == key)
}

/// The bodies that entered `key`, in order.
#[must_use]
pub fn entries<'a>(events: &'a [Event], key: &'a str) -> Vec<&'a Event> {
    of_key(events, key)
        .filter(|event| event.what == What::Entered)
        .collect()
}

/// All keys of a history.
#[must_use]
pub fn keys(events: &[Event]) -> Vec<&str> {
    let mut keys: Vec<_> = events.iter().map(|event| event.key.as_str()).collect();
    keys.sort_unstable();
    keys.dedup();
    keys
}
