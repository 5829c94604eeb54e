//! The checks at the end of every test.

use std::time::Duration;

use crate::server::Raw;
use crate::{RedisServer, logs, timing};

/// The suffix of the marker key, which shows that a node of a quorum has data. It stays for a month.
pub const MARKER: &str = ":}:q";

/// Whether this key is a quorum's marker, or a server's declaration.
#[must_use]
pub fn is_marker(key: &str) -> bool {
    key.ends_with(MARKER) || key.ends_with(":}:k")
}

/// Whether this key is the tombstone that `forget` leaves for a while.
#[must_use]
pub fn is_tombstone(raw: &Raw, key: &str) -> bool {
    let is_zeros = |text: String| text == "0".repeat(16);
    key.ends_with(":l") && raw.attempt(&["GET", key]).is_ok_and(is_zeros)
}

/// The locks' keys on a server, except for counters, markers and tombstones, which stay longer on purpose.
#[must_use]
pub fn left_behind(raw: &Raw) -> Vec<String> {
    let mut keys = raw.keys("lib_*");
    keys.retain(|key| !key.ends_with(":n") && !is_marker(key) && !is_tombstone(raw, key));
    keys
}

/// Waits until no keys of locks are left on the server. To show that they were removed and didn't expire, use a
/// [`patient`](crate::calls::patient) manager.
pub async fn gone(server: &RedisServer) {
    gone_within(server, timing::timeout()).await;
}

/// How long to wait for what expires after `lease`, or after two presence timeouts. Much less than a [`timing::long_lease`] is added.
fn expiry(lease: Duration) -> Duration {
    lease.max(timing::presence() * 2) + timing::timeout() / 4
}

/// Waits until no keys of locks are left on the server, for at most `limit`.
pub async fn gone_within(server: &RedisServer, limit: Duration) {
    let raw = server.raw();
    let start = std::time::Instant::now();
    loop {
        let keys = left_behind(&raw);
        if keys.is_empty() {
            return;
        }
        assert!(
            start.elapsed() < limit,
            "still there after {limit:?}: {keys:?}"
        );
        timing::pass(Duration::from_millis(1)).await;
    }
}

/// The checks at the end of a test:
///
/// - No lock, ticket or queue is left after one lease or two presence timeouts, whichever is longer.
/// - All other keys expire.
/// - The lock's code didn't panic, and logged exactly `warnings` warnings about this server or `id`.
pub async fn end(server: &RedisServer, id: &str, lease: Duration, warnings: usize) {
    gone_within(server, expiry(lease)).await;
    let raw = server.raw();
    let mut keys = raw.keys("lib_*");
    keys.retain(|key| !is_marker(key));
    for key in keys {
        // a lock that was acquired and released after its call was dropped may be gone by now
        assert!(
            raw.left(&key)
                .is_none_or(|left| left <= Duration::from_secs(3_601)),
            "{key} stays too long"
        );
    }
    gone_within(server, expiry(lease)).await;
    end_of_process(&[id, &server.address()], warnings);
}

/// The same for the locks of one environment, on servers that several tests share. Some of the servers may be down.
pub async fn end_of_environment(
    servers: &[Raw],
    environment: &str,
    words: &[&str],
    lease: Duration,
    warnings: usize,
) {
    let limit = expiry(lease);
    let start = std::time::Instant::now();
    let ours = |raw: &Raw| {
        let mut keys = raw.keys(&format!("lib_*:{environment}:*"));
        keys.retain(|key| !is_marker(key));
        keys
    };
    for raw in servers {
        loop {
            let mut keys = ours(raw);
            keys.retain(|key| !key.ends_with(":n") && !is_tombstone(raw, key));
            if keys.is_empty() {
                break;
            }
            assert!(
                start.elapsed() < limit,
                "still there after {limit:?}: {keys:?}"
            );
            timing::pass(Duration::from_millis(1)).await;
        }
        for key in ours(raw) {
            // replicas only delete expired keys when their master does
            assert!(
                raw.left(&key)
                    .is_none_or(|left| left <= Duration::from_secs(3_601)),
                "{key} stays too long"
            );
        }
    }
    end_of_process(words, warnings);
}

/// The checks of this process's logs: panics, and warnings that contain one of `words`.
#[track_caller]
pub fn end_of_process(words: &[&str], warnings: usize) {
    assert_eq!(logs::panics(), Vec::<String>::new());
    // the watchdog's thread may log after the call has returned
    let start = std::time::Instant::now();
    while logs::warnings_about(words).len() < warnings && start.elapsed() < timing::timeout() {
        timing::block(Duration::from_millis(1));
    }
    let seen = logs::warnings_about(words);
    assert_eq!(seen.len(), warnings, "warnings: {seen:#?}");
}
