//! Owner tokens, which say who holds a lock, and fencing tokens, which order its holders.
//!
//! The storage assigns fencing tokens from its clock, in microseconds. In Redis, that is `next_number` in `scripts/prelude.lua`, and
//! `scripts/acquire_fast.lua` does the same for free locks. In memory it is `Granter::number`. On a quorum the caller chooses the token.

use std::collections::HashMap;
use std::fmt;
use std::hash::{BuildHasherDefault, Hasher};

use crate::os::identity;

/// Identifies a lock manager of one process. The owner tokens of all the manager's calls begin with this id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProcessId(u64);

impl ProcessId {
    /// Generates a new manager ID, for backend tests.
    #[must_use]
    pub fn random() -> Self {
        Self(identity::random())
    }

    /// Parses the 16 hexadecimal digits that `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        (text.len() == 16 && text.bytes().all(|b| b.is_ascii_hexdigit()))
            .then(|| u64::from_str_radix(text, 16).ok())?
            .map(Self)
    }
}

impl fmt::Display for ProcessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(const_hex::Buffer::<8>::new().format(&self.0.to_be_bytes()))
    }
}

impl fmt::Debug for ProcessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ProcessId({self})")
    }
}

/// Identifies the holder of a lock. The token has 32 hexadecimal digits, and the first 16 identify
/// the lock manager. Each acquisition gets a new token.
///
/// The server checks the token for each renewal and release, so one caller can't release another's
/// lock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
// without the padding that an alignment of 16 adds to each timer and table entry
#[repr(Rust, packed(8))]
pub struct OwnerToken(u128);

/// Where [`OwnerToken::digits`] writes them.
pub(crate) type Digits = const_hex::Buffer<16>;

/// A map whose keys are owner tokens of this process. Their second half is evenly spread, so it is its own hash.
pub(crate) type ByToken<T> = HashMap<OwnerToken, T, BuildHasherDefault<SecondHalf>>;

#[derive(Default)]
pub(crate) struct SecondHalf(u64);

impl Hasher for SecondHalf {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, token: &[u8]) {
        if let Some(token) = token.first_chunk() {
            self.write_u128(u128::from_ne_bytes(*token));
        }
    }

    #[expect(
        clippy::cast_possible_truncation,
        reason = "the second half is what is wanted"
    )]
    fn write_u128(&mut self, token: u128) {
        self.0 = token as u64;
    }
}

impl OwnerToken {
    /// Generates a new token for this manager, for backend tests.
    #[must_use]
    pub fn new(process: ProcessId) -> Self {
        Self(u128::from(process.0) << 64 | u128::from(identity::random()))
    }

    /// The same without a system call, for locks that stay in this process.
    pub(crate) fn counted(process: ProcessId, count: u64) -> Self {
        // an odd factor keeps the numbers distinct, and mixes their bits for `ByToken`
        let mixed = count.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Self(u128::from(process.0) << 64 | u128::from(mixed))
    }

    /// The placeholder owner that a backend lists for all holders of a shared lock.
    pub const ALL: Self = Self(0);

    /// The lock manager that this token belongs to.
    #[must_use]
    pub const fn process(self) -> ProcessId {
        ProcessId((self.0 >> 64) as u64)
    }

    /// The 32 digits, without an allocation.
    pub(crate) fn digits(self, to: &mut Digits) -> &str {
        to.format(&self.0.to_be_bytes())
    }

    /// A number from 0 to less than 1 that differs between tokens. It spreads the retries of callers that failed at the same time.
    pub(crate) fn share(self) -> f64 {
        f64::from((self.0 & 0xff) as u8) / 256.0
    }

    /// Parses the 32 hexadecimal digits that `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        (text.len() == 32 && text.bytes().all(|b| b.is_ascii_hexdigit()))
            .then(|| u128::from_str_radix(text, 16).ok())?
            .map(Self)
    }
}

impl fmt::Display for OwnerToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.digits(&mut Digits::new()))
    }
}

impl fmt::Debug for OwnerToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OwnerToken({self})")
    }
}

/// A number that increases with each new holder of a key.
///
/// It keeps increasing even after the server has lost its data, but it relies on the server's
/// clock: see *Fencing* in the [guarantees](crate::guide::guarantees).
///
/// A holder can [lose its lock while it still
/// writes](crate::guide::guarantees#what-is-not-guaranteed). If your database checks the token,
/// that holder can't overwrite the data of a later one.
///
/// ```
/// # async fn example() -> Result<(), lockruntime::LockError> {
/// let locks = lockruntime::LockManager::memory();
/// let first = locks.lock("boleto:42").acquire().await?.fencing_token();
/// let second = locks.lock("boleto:42").acquire().await?.fencing_token();
/// assert!(second > first);
/// # Ok(()) }
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(example()).unwrap();
/// ```
///
/// The token converts to `u64` and `i64` for a database column, to a number in JSON (feature
/// `serde`), and to a `HeaderValue` (features `axum` and `actix`).
///
/// A bank or a mail server can't compare tokens, so send those an idempotency key instead. Never
/// use the token as that key, because it changes with each attempt.
///
/// # Rejecting late writes
///
/// With PostgreSQL, add [`transaction`](crate::transaction#without-once), and the library checks
/// the tokens for you. With another database or client, store the token in each row. `guard = lock`
/// in the attribute gives you `lock.fencing_token().as_i64()`.
///
/// ```sql
/// CREATE TABLE account (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL, token BIGINT NOT NULL DEFAULT 0);
/// ```
///
/// **Write your token when you read.** From then on, the row refuses all earlier holders. `$1` is
/// the id, and `$2` the token:
///
/// ```sql
/// UPDATE account SET token = $2 WHERE id = $1 AND token <= $2 RETURNING balance;
/// ```
///
/// Then write only if the token is still yours:
///
/// ```sql
/// UPDATE account SET balance = $3 WHERE id = $1 AND token = $2;
/// ```
///
/// - If a statement finds no row, a later holder has been there, or the row doesn't exist. Return
///   an error, and don't retry under this lock.
/// - **Write all rows in one transaction**, and roll it back if one of them refuses. Otherwise a
///   transfer can lose its lock between its two writes.
/// - A plain `SELECT` isn't enough for the read. Suppose that A reads and loses its lock, and B
///   reads. The row doesn't know B's token yet, so it accepts A's write. Then it accepts B's write
///   too, which is based on the old balance.
/// - A write that depends on no read needs only one statement:
///   `UPDATE boleto SET paid_by = $3, token = $2 WHERE id = $1 AND token <= $2`.
/// - Each key has its own tokens, so a row that is written under several keys needs a column for
///   each.
///
/// The examples `transfer` and `fencing` in our repository show both kinds of write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(transparent)
)]
pub struct FencingToken(u64);

impl FencingToken {
    /// Creates a token, for custom backends.
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// Returns the number. It is roughly the server's time in microseconds, so it fits into a
    /// signed 64-bit column.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the number for a signed column. A number that doesn't fit becomes `i64::MAX`. The
    /// built-in backends never return a number that large.
    #[must_use]
    pub const fn as_i64(self) -> i64 {
        if self.0 > i64::MAX as u64 {
            i64::MAX
        } else {
            self.0.cast_signed()
        }
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<FencingToken> for u64 {
    fn from(token: FencingToken) -> Self {
        token.0
    }
}

impl From<FencingToken> for i64 {
    fn from(token: FencingToken) -> Self {
        token.as_i64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_tokens_read_back_and_differ() {
        let process = ProcessId::random();
        let token = OwnerToken::new(process);
        assert_eq!(OwnerToken::parse(&token.to_string()), Some(token));
        assert_ne!(token, OwnerToken::new(process));
        assert_eq!(token.process(), process);
        assert!(token.to_string().starts_with(&process.to_string()));
        assert_eq!(ProcessId::parse(&process.to_string()), Some(process));
        assert_eq!(ProcessId::parse(&"+7".repeat(8)), None);
        assert_eq!(OwnerToken(7).to_string().len(), 32);
        assert_eq!(OwnerToken::parse("7"), None);
        assert_eq!(OwnerToken::parse(&"+".repeat(32)), None);
    }

    #[test]
    fn fencing_tokens_fit_every_column_in_their_order() {
        let token = FencingToken::new(1_796_000_000_000_000);
        assert_eq!(u64::from(token), 1_796_000_000_000_000);
        assert_eq!(i64::from(token), 1_796_000_000_000_000);
        assert_eq!(token.to_string(), "1796000000000000");
        assert_eq!(FencingToken::new(u64::MAX).as_i64(), i64::MAX);
    }

    #[cfg(feature = "serde")]
    #[test]
    fn fencing_tokens_are_numbers_in_json() {
        let token = FencingToken::new(1_796_000_000_000_000);
        let json = serde_json::to_string(&token).unwrap();
        assert_eq!(json, "1796000000000000");
        assert_eq!(serde_json::from_str::<FencingToken>(&json).unwrap(), token);
    }
}
