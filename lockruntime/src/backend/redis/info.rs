//! Reads a server's reply to `INFO`.

use std::time::Duration;

use crate::health::{Finding, Health};

const OLDEST: (u32, u32) = (6, 2);

pub(super) fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
        .map(str::trim)
}

/// The server's `run_id`, and for how long it has had its data, if it may have forgotten locks before: it has no append-only file, or was a
/// replica.
pub(super) fn run(text: &str) -> (String, Option<Duration>) {
    let run = field(text, "run_id").unwrap_or_default().to_owned();
    let uptime = field(text, "uptime_in_seconds").and_then(|seconds| seconds.parse().ok());
    let forgets = field(text, "aof_enabled") == Some("0");
    // not all zeros: it was promoted, nobody knows when
    let before = field(text, "master_replid2").unwrap_or_default();
    let had_data = if before.bytes().any(|digit| digit != b'0') {
        Some(0)
    } else {
        uptime.filter(|_| forgets)
    };
    (run, had_data.map(Duration::from_secs))
}

/// Checks version, role and memory.
pub(super) fn read(text: &str) -> Health {
    let field = |name: &str| field(text, name);
    let mut health = Health::new();
    if let Some(version) = field("valkey_version") {
        health.server = Some(format!("Valkey {version}"));
    } else if let Some(version) = field("redis_version") {
        health.server = Some(format!("Redis {version}"));
    }
    // Valkey reports the Redis version that it is compatible with here
    if let Some(version) = field("redis_version")
        && is_too_old(version)
    {
        let version = version.to_owned();
        health.findings.push(Finding::TooOld { version });
    }
    if field("role").is_some_and(|role| role != "master") {
        health.findings.push(Finding::Replica);
    }
    // without a limit Redis evicts nothing
    let limited = field("maxmemory").is_some_and(|limit| limit != "0");
    if let Some(policy) = field("maxmemory_policy")
        && limited
        && policy != "noeviction"
    {
        let policy = policy.to_owned();
        health.findings.push(Finding::Evicts { policy });
    }
    health
}

fn is_too_old(version: &str) -> bool {
    let mut numbers = version.split('.').map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) => (major, minor) < OLDEST,
        // a version without numbers can't be compared
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        for (version, old) in [
            ("5.0.7", true),
            ("6.0.16", true),
            ("6.2.0", false),
            ("7.0.15", false),
            ("10.1", false),
            ("unstable", false),
        ] {
            let health = read(&format!("# Server\r\nredis_version:{version}\r\n"));
            assert_eq!(health.is_sound(), !old, "{version}");
            assert_eq!(health.server, Some(format!("Redis {version}")));
        }
    }

    #[test]
    fn a_server_that_may_have_forgotten_locks_is_known() {
        for (aof, before, expected) in [(0, "000", Some(7)), (1, "000", None), (1, "0a0", Some(0))]
        {
            let text = format!(
                "run_id:ab\r\nuptime_in_seconds:7\r\naof_enabled:{aof}\r\nmaster_replid2:{before}\r\n"
            );
            let expected = expected.map(Duration::from_secs);
            assert_eq!(run(&text), ("ab".to_owned(), expected), "{text}");
        }
        assert_eq!(run(""), (String::new(), None));
    }

    #[test]
    fn an_evicting_policy_counts_with_a_limit_only() {
        let of = |limit: &str, policy: &str| {
            read(&format!(
                "maxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\nrole:master\r\n"
            ))
        };
        assert!(of("0", "allkeys-lru").is_sound());
        assert!(of("1048576", "noeviction").is_sound());
        // every key of a lock has an expiry, so `volatile-*` evicts it too
        for policy in ["allkeys-lru", "volatile-ttl"] {
            let policy_of = Finding::Evicts {
                policy: policy.to_owned(),
            };
            assert_eq!(of("1048576", policy).findings, [policy_of]);
        }
    }

    #[test]
    fn a_replica_is_found() {
        assert_eq!(read("role:slave\r\n").findings, [Finding::Replica]);
    }
}
