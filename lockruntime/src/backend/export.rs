//! The requests that read results. Only [`Entry`] and [`Content`] can be named outside the crate.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc::Sender;

use super::{Listing, MarkLabel, StoredResult};
use crate::health::Finding;
use crate::os::clock::{self, Moment};
use crate::stored::FOREVER;

/// A request for the results of one `app` and `env`.
#[derive(Debug)]
pub struct Export {
    /// Selects the keys.
    pub listing: Listing,
    /// What to read of them.
    pub scope: Scope,
    /// Gets the entries. No key is twice in one page, but a later page may repeat it.
    pub pages: Sender<Vec<Entry>>,
}

/// What an [`Export`] reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The start of each result, which has its header and shows whether a value follows.
    Headers,
    /// Whole results.
    Results,
    /// Whole results, and marks. Only Redis supports this.
    ResultsAndMarks,
}

impl Scope {
    /// How many bytes of a result are read at most.
    #[allow(
        dead_code,
        clippy::allow_attributes,
        reason = "a build may have no backend that exports"
    )]
    pub(crate) fn byte_limit(self) -> Option<usize> {
        (self == Self::Headers).then_some(1_024)
    }
}

/// What an [`Export`] has left out.
#[derive(Debug, Default)]
pub struct Exported {
    /// Why entries may be missing, with one sentence for each reason.
    pub gaps: Vec<String>,
    /// How many results have no key's name, so that they may belong to any `app` and `env`. A gap
    /// says why.
    pub unnamed: u64,
    /// Why later results won't have a name either.
    pub warning: Option<String>,
}

/// What one key has stored.
#[derive(Debug)]
pub struct Entry {
    /// The key without its prefix, escaped and shortened as the backend stores it. The entry of
    /// a single read has the whole record.
    pub key: String,
    /// The key's result, or else its mark.
    pub content: Content,
    /// What a mark remembers. A result has none.
    pub label: MarkLabel,
    /// The holder of the key has an attempt that hasn't finished.
    pub is_running: bool,
    pub(crate) ends: Moment,
}

impl Entry {
    /// Creates the entry of a stored result, whose TTL counts from now.
    #[must_use]
    pub fn result(record: &str, result: StoredResult) -> Self {
        Self::of_result(record, result.text, clock::now() + result.keep)
    }

    /// Creates the entry of a lock that has marks, and no result. `remaining` is the time until the
    /// last of them expires. Set `is_running` if one of them is the holder's, and `label` if you
    /// keep labels.
    #[must_use]
    pub fn mark(record: &str, remaining: Duration) -> Self {
        Self {
            key: record.to_owned(),
            content: Content::Mark,
            label: MarkLabel::default(),
            is_running: false,
            ends: clock::now() + remaining,
        }
    }

    pub(crate) fn of_result(key: &str, text: Arc<[u8]>, ends: Moment) -> Self {
        Self {
            key: key.to_owned(),
            content: Content::Stored(text),
            label: MarkLabel::default(),
            is_running: false,
            ends,
        }
    }

    /// The entry's result. One that has lost its TTL counts as `"forever"`.
    pub(crate) fn to_result(&self) -> Option<StoredResult> {
        let (text, keep) = match &self.content {
            Content::Stored(text) => (text, self.remaining()),
            Content::WithoutTtl(text) => (text, FOREVER),
            Content::Mark | Content::Foreign => return None,
        };
        let text = Arc::clone(text);
        Some(StoredResult { text, keep })
    }

    /// The time until the content expires.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.ends.since(clock::now())
    }
}

/// The content of an [`Entry`].
#[derive(Debug)]
#[non_exhaustive]
pub enum Content {
    /// A result, with its function's name and its fingerprint.
    // With the name `Result`, rustc would spell out `std::result::Result` in our users' errors.
    Stored(Arc<[u8]>),
    /// The mark that ends last.
    Mark,
    /// A result that has lost its TTL, as some migration tools leave it. It still stops retries.
    WithoutTtl(Arc<[u8]>),
    /// Data of a type that no lock writes.
    Foreign,
}

/// One server that stores results.
#[derive(Debug)]
pub struct Server {
    /// The address that led to the server.
    pub address: String,
    /// Identifies the server under any address, if it tells that.
    pub run_id: Option<String>,
    /// The server follows another one, and so may have dropped its own data.
    pub is_replica: bool,
    /// The URL names this server alone, but it is a node of a cluster, with only some of its keys.
    pub is_lone_node: bool,
    /// The server has evicted keys since it started.
    pub has_evicted: bool,
    /// Says that the server evicts keys, or that this couldn't be checked.
    pub eviction: Option<Finding>,
}

/// Splits items into batches that may be in flight at once. A larger item gets its own batch.
///
/// Redis closes a connection whose replies pile up, or that sends a value above its
/// `proto-max-bulk-len`. That is at least 1 MiB, so a refused value fails no other request.
pub(crate) fn split_by_size<T>(
    items: impl IntoIterator<Item = T>,
    size_of: impl Fn(&T) -> usize,
) -> impl Iterator<Item = Vec<T>> {
    #![allow(dead_code, reason = "a build may have no backend that exports")]
    const MAX_BYTES: usize = 1_024 * 1_024;
    const MAX_ITEMS: usize = 2_048;

    let mut items = items.into_iter().peekable();
    std::iter::from_fn(move || {
        let first = items.next()?;
        let mut bytes = size_of(&first);
        let mut batch = vec![first];
        while batch.len() < MAX_ITEMS
            && let Some(item) = items.next_if(|item| bytes + size_of(item) <= MAX_BYTES)
        {
            bytes += size_of(&item);
            batch.push(item);
        }
        Some(batch)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_at_most_one_mebibyte_or_a_single_item() {
        let kibibytes = [600, 424, 1, 4_096, 0, 1_024];
        let batches: Vec<_> = split_by_size(kibibytes, |size| size * 1_024).collect();
        assert_eq!(batches, [&[600, 424][..], &[1], &[4_096], &[0, 1_024]]);
    }
}
