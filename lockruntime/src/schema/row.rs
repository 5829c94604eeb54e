//! The row of a key in `lockruntime.commits`, which `transaction` and `within` share.
//!
//! While a function with `once` runs, the row's `result` is a *claim*: the word `claim`, the id of the transaction and a random text, with a
//! `-` between them and a line break at the end. The function's result replaces it before the commit. If a claim commits, every release
//! reads it as a result without a value, so the function doesn't run again.

use std::time::Duration;

use sha2::{Digest, Sha256};

use crate::os::clock::millis_up;

/// How the full name of a lock begins if its manager has neither `app` nor `env`.
pub(crate) const UNNAMED: &str = "lib_lock:app:prod:";

/// The primary key of a key's row.
#[derive(Clone, Copy)]
pub(crate) struct RowId([u8; 32]);

impl RowId {
    /// `record` is the lock's full name.
    pub(crate) fn of(record: &str) -> Self {
        Self(Sha256::digest(record).into())
    }

    /// The number of the key's advisory lock, as `lockruntime.gate` computes it.
    #[cfg(feature = "cli")]
    pub(crate) fn gate(self) -> i64 {
        i64::from_be_bytes(*self.0.first_chunk().expect("an id has 32 bytes"))
    }
}

impl AsRef<[u8]> for RowId {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// The text of an `interval`.
pub(crate) fn interval(time: Duration) -> String {
    // PostgreSQL before 15 refuses more than 2^31 of one unit
    let millis = millis_up(time);
    let hours = millis / 3_600_000;
    let seconds = millis / 1_000 % 3_600;
    format!("{hours} hours {seconds}.{:03} seconds", millis % 1_000)
}
