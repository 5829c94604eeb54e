//! Collects what an operator wants to know about one server: version, memory, persistence, replicas, clock, rights, and keys of
//! locks that never expire.

use std::fmt::Display;
use std::time::Duration;

use redis::{FromRedisValue, Value};

use super::scan;
use crate::backend::CheckState::{Bad, Good, Unknown, Warning};
use crate::backend::redis::connect::{Connection, SideConnection};
use crate::backend::redis::durability::fsync::{Fsync, SET_BOTH, SHOW_OR_STATE};
use crate::backend::redis::durability::permissions::{WAIT_IS_REFUSED, may_wait};
use crate::backend::redis::durability::promotion::is_watcher;
use crate::backend::redis::durability::verdict::{
    File, REFUSALS, RETIRE_FIRST, RETRY_REWRITE, STOP_EVICTION, TURN_ON, Verdict, WAIT,
};
use crate::backend::redis::info::{self, MEMORY, ROLE, VERSION};
use crate::backend::redis::{keys, reply, server_error};
use crate::backend::{BackendErrorKind, Check, CheckState, Listing, ServerInfo};
use crate::health::Finding;
use crate::os::clock;

const LIMIT: Duration = Duration::from_secs(1);
/// A larger difference is a warning, because people compare times of different machines.
const SKEW: Duration = Duration::from_secs(2);
/// In seconds. A replica that lags more lacks the latest locks.
const LAG: u64 = 2;
const SHOW: &str = "Ask your provider to show it";
/// How many times the round trip is measured.
const PINGS: u32 = 5;

/// Checks one server. `has_once`: it may store results, as a node of a quorum doesn't.
pub(super) async fn collect(
    connection: &Connection,
    listing: &Listing,
    has_once: bool,
) -> ServerInfo {
    let mut info = ServerInfo::of(connection.address());
    if connection.has_strict_proxy().await != Some(false) {
        let result = format!(
            "version, memory, replicas, clock and keys can't be read: a second connection got no \
             reply to INFO; run this against the server behind the proxy, or use a proxy that \
             passes INFO on. {REFUSALS}"
        );
        info.add("server", Unknown, result);
        rights(&mut info, connection);
        return info;
    }
    match read_info(connection).await {
        Ok(text) => {
            add_info(&mut info, &text);
            if has_once {
                add_evictions(&mut info, &text);
            }
            if has_once && info::field(&text, "aof_enabled") == Some("1") {
                let mut side = SideConnection::beside(connection);
                add_fsync(&mut info, &mut side).await;
                add_wait(&mut info, &mut side).await;
            }
        }
        Err(message) => info.add("server", Unknown, format!("{message}. {REFUSALS}")),
    }
    rights(&mut info, connection);
    clock(&mut info, connection).await;
    let (state, result) = match scan::endless(connection, listing).await {
        Ok(None) => (Good, "every lock key has a TTL".to_owned()),
        Ok(Some((count, first))) => (
            Warning,
            format!(
                "{count} keys have no TTL, such as {first}; locks always set one, but some \
                 migration tools drop it. Don't delete them, but give each a TTL with EXPIRE: a \
                 name that ends in :d or :m stops retries, so it needs the TTL of `once`"
            ),
        ),
        Err(_) => (
            Unknown,
            "failed to list the keys; the user needs +scan".to_owned(),
        ),
    };
    info.add("expiry", state, result);
    info
}

/// Adds a note. Its state is `Good`, so that no script or program takes it for a problem.
pub(super) fn add_note(info: &mut ServerInfo, topic: &'static str, text: String) {
    info.checks.push(Check {
        is_note: true,
        ..Check::new(topic, Good, text)
    });
}

pub(super) async fn read_info(connection: &Connection) -> Result<String, String> {
    match connection
        .within(LIMIT, connection.send(&redis::cmd("INFO")))
        .await
    {
        Some(Ok(value)) => String::from_redis_value(value)
            .map_err(|_unreadable| "failed to parse the reply to INFO".to_owned()),
        Some(Err(error)) if server_error::kind_of(&error) == BackendErrorKind::Permission => {
            Err("version, memory and replicas can't be read; the user needs +info".to_owned())
        }
        Some(Err(error)) => Err(error.to_string()),
        None => Err("timed out waiting for a reply to INFO".to_owned()),
    }
}

/// Adds the checks that need nothing but the reply to `INFO`.
fn add_info(info: &mut ServerInfo, text: &str) {
    let field = |name| info::field(text, name).unwrap_or_default();
    let health = info::read(text);
    let finding = |is: fn(&Finding) -> bool| health.findings.iter().find(|found| is(found));
    let unchecked = |check: &str| {
        let mut findings = health.findings.iter();
        findings.find(|found| matches!(found, Finding::NotChecked { what, .. } if what == check))
    };
    let mut add = |topic, check, (problem, state): (Option<&Finding>, _), good: String| match (
        problem,
        unchecked(check),
    ) {
        (Some(found), _) => info.add(topic, state, found.to_string()),
        (None, Some(found)) => info.add(topic, Unknown, found.to_string()),
        (None, None) => info.add(topic, Good, good),
    };
    let old = finding(|found| {
        matches!(
            found,
            Finding::TooOld { .. } | Finding::IgnoresMinReplicas { .. }
        )
    });
    add(
        "version",
        VERSION,
        (old, Bad),
        health.server.clone().unwrap_or_default(),
    );
    let replica = finding(|found| matches!(found, Finding::Replica));
    add("role", ROLE, (replica, Bad), "master".to_owned());
    let limit = match field("maxmemory_human") {
        "" => "limit unknown".to_owned(),
        "0B" => "no limit".to_owned(),
        limit => format!("of {limit}"),
    };
    let (used, policy) = (field("used_memory_human"), field("maxmemory_policy"));
    let evicts = finding(|found| matches!(found, Finding::Evicts { .. }));
    let usage = format!("{used} used, {limit}, {policy}");
    let bytes = |name| field(name).parse::<u64>().unwrap_or(0);
    // This is only a warning, because Redis doesn't count its replicas' buffers toward the limit.
    // The test lock shows whether writes fail.
    let is_full = (1..bytes("used_memory")).contains(&bytes("maxmemory"));
    let full = is_full.then(|| {
        Finding::other(format!(
            "{usage}: the server is above its limit, so it may reject new locks; raise its \
             maxmemory, or free some memory. Don't turn eviction on, which deletes results"
        ))
    });
    let Some(verdict) = Verdict::read(text, None) else {
        return info.add("persistence", Unknown, "the server is loading its data");
    };
    let evicts = verdict.evicting_policy().map(|policy| {
        let risk = match evicts {
            Some(_) => format!(
                "maxmemory-policy {policy} evicts keys, including held locks, results and marks, \
                 when the memory is full"
            ),
            None => format!("maxmemory-policy {policy} evicts keys once the server has a limit"),
        };
        Finding::other(format!(
            "{risk}. {RETIRE_FIRST}. To correct it, {STOP_EVICTION}, and then change the \
             configuration file. {REFUSALS}"
        ))
    });
    match unchecked(MEMORY) {
        Some(hidden) => info.add("memory", Unknown, format!("{hidden}. {SHOW}. {REFUSALS}")),
        None => add("memory", MEMORY, (evicts.or(full).as_ref(), Warning), usage),
    }
    let (state, result) = describe_persistence(text, verdict.file);
    info.add("persistence", state, result);
    replicas(info, text, field("connected_slaves"));
}

/// The count outlasts the policy, so it still shows a loss after somebody has corrected that.
fn add_evictions(info: &mut ServerInfo, text: &str) {
    let (state, result) = match info::field(text, "evicted_keys") {
        Some("0") => (
            Good,
            "none since its start, or since CONFIG RESETSTAT".to_owned(),
        ),
        Some(count) => (
            Warning,
            format!(
                "the server has evicted {count} keys, which may include results and marks of any \
                 age. If your service has paid on it, their retries pay again, so run `lockctl \
                 retire`, or on a cluster stop your service, and follow \"Redis has lost its data\" \
                 in `lockruntime::guide::recovery`. Afterwards, CONFIG RESETSTAT ends this warning"
            ),
        ),
        None => (Unknown, format!("INFO doesn't show evicted_keys. {SHOW}")),
    };
    info.add("evictions", state, result);
}

fn describe_persistence(text: &str, file: Option<File>) -> (CheckState, String) {
    let field = |name| info::field(text, name);
    match (file, field("aof_last_write_status")) {
        (Some(File::Missing), _) => (
            Warning,
            format!(
                "no append-only file (last snapshot: {}); the server loses its locks when it \
                 restarts, so two calls may run at the same time. It also loses the results and \
                 marks of `once` since its last snapshot, so a retry may pay again. \
                 {RETIRE_FIRST}. To keep them, {TURN_ON}, and for payments {SET_BOTH}. Then {WAIT}. {REFUSALS}",
                field("rdb_last_bgsave_status").unwrap_or_default()
            ),
        ),
        (_, Some(status)) if status != "ok" => (
            Bad,
            format!("the append-only file can't be written: {status}"),
        ),
        (None, _) => (
            Unknown,
            format!(
                "INFO doesn't show aof_enabled, or the state of its rewrite. {SHOW}. {REFUSALS}"
            ),
        ),
        (Some(File::Unfinished), _) => (
            Warning,
            format!("the append-only file isn't finished; {WAIT}. {REFUSALS}. {RETRY_REWRITE}"),
        ),
        // This is no warning, because it loses nothing, and `doctor` would fail on a new server.
        (Some(File::Finished), Some(_)) if field("aof_base_size") == Some("0") => (
            Good,
            "append-only file, never rewritten. Run BGREWRITEAOF once, or an instance that starts \
             during the first rewrite has to wait for its end to run calls with \"refuse\""
                .to_owned(),
        ),
        (Some(File::Finished), Some(_)) => (Good, "append-only file".to_owned()),
        (Some(File::Finished), None) => (
            Unknown,
            "INFO doesn't show aof_last_write_status".to_owned(),
        ),
    }
}

/// Says whether a power failure can lose a write that the server has confirmed.
async fn add_fsync(info: &mut ServerInfo, side: &mut SideConnection) {
    let (state, result) = match Fsync::read(side).await {
        Some(Fsync::Always) => (Good, "appendfsync always".to_owned()),
        Some(Fsync::Stated) => (
            Good,
            "appendfsync always, as you have stated; the server doesn't show it".to_owned(),
        ),
        Some(Fsync::Later(settings)) => (
            Warning,
            format!(
                "{settings}: a power failure can lose the latest results and marks, so a retry may \
                 pay again. {RETIRE_FIRST}. On each master and replica, {SET_BOTH}, and then change \
                 the configuration file. {REFUSALS}"
            ),
        ),
        Some(Fsync::Hidden) => (
            Unknown,
            format!("CONFIG GET doesn't show appendfsync; {SHOW_OR_STATE}. {REFUSALS}"),
        ),
        None => (
            Unknown,
            format!(
                "a second connection got no reply to CONFIG GET; check maxclients, and any proxy. \
                 {REFUSALS}"
            ),
        ),
    };
    info.add("fsync", state, result);
}

/// Reports a missing permission also without replicas, because the first one would stop payments.
async fn add_wait(info: &mut ServerInfo, side: &mut SideConnection) {
    match may_wait(side).await {
        Some(true) => {}
        Some(false) => info.add("wait", Warning, WAIT_IS_REFUSED),
        None => info.add("wait", Unknown, "a second connection got no reply to WAIT"),
    }
}

/// Adds a warning if the default user may not write a lock's keys. Some versions check that user's
/// permissions when they load the append-only file. Only Redis 7.0 and later know `ACL DRYRUN`.
pub(super) async fn check_default_user(
    info: &mut ServerInfo,
    connection: &Connection,
    record: &str,
) {
    if connection.has_strict_proxy().await != Some(false) {
        return;
    }
    let [record, queue, ..] = keys::of(record);
    let writes: [&[&str]; 7] = [
        &["SET", &record, "1"],
        &["DEL", &record],
        &["PEXPIREAT", &record, "1"],
        &["ZADD", &queue, "1", "1"],
        &["ZREM", &queue, "1"],
        &["HSET", &queue, "1", "1"],
        &["HDEL", &queue, "1"],
    ];
    for write in writes {
        let mut dry_run = redis::cmd("ACL");
        dry_run.arg("DRYRUN").arg("default").arg(write);
        match connection.within(LIMIT, connection.send(&dry_run)).await {
            Some(Ok(Value::Okay)) => {}
            Some(Ok(_)) => {
                let result = "the user `default` may not write the locks' keys. Redis 7.0 and some \
                              other versions check that user's permissions when they load the \
                              append-only file, so a restart drops locks and results, and a retry \
                              pays again. On each master and replica, give it `~* &* +@all`, and \
                              keep it `off` so that nobody can log in with it";
                return info.add("default user", Warning, result);
            }
            Some(Err(error)) => return add_unchecked_default_user(info, connection, &error).await,
            None => return add_unchecked_default_user(info, connection, &"no reply").await,
        }
    }
}

/// Says that the default user wasn't checked, unless that can't cost a result.
async fn add_unchecked_default_user(
    info: &mut ServerInfo,
    connection: &Connection,
    cause: &(dyn Display + Sync),
) {
    // The test lock checks the connection's own user.
    if SideConnection::beside(connection).is_of_default_user() {
        return;
    }
    // Without INFO, another check has already said that nothing is known of the file.
    let text = read_info(connection).await.unwrap_or_default();
    let is_before_7 = info::field(&text, "redis_version").is_some_and(|it| it.starts_with("6."));
    if info::field(&text, "aof_enabled") == Some("1") && !is_before_7 {
        let result = format!(
            "couldn't check that the user `default` may write the locks' keys ({cause}). If it may \
             not, Redis 7.0 and some other versions drop locks and results in a restart, and a retry \
             pays again. Give this user +acl|dryrun, or run this command as an administrator"
        );
        info.add("default user", Unknown, result);
    }
}

fn replicas(info: &mut ServerInfo, text: &str, count: &str) {
    let is_replica = |line: &&str| line.starts_with("slave") && line.contains("state=");
    let (mut all, mut late) = (0, Vec::new());
    let has_watcher = text.lines().any(is_watcher);
    for line in text.lines().filter(is_replica).filter(|it| !is_watcher(it)) {
        let parts = line.trim().split([',', ':']);
        let part = |name| parts.clone().find_map(|part| part.strip_prefix(name));
        let lag = part("lag=").and_then(|lag| lag.parse::<u64>().ok());
        if lag.is_none_or(|lag| lag > LAG) {
            late.push(part("ip=").unwrap_or("?"));
        }
        all += 1;
    }
    if all == 0 && count != "0" && !has_watcher {
        info.add("replicas", Unknown, "INFO doesn't show the replicas");
    } else if all == 0 {
        let result = "0: no server can take over if this one fails";
        info.add("replicas", Good, result);
    } else if late.is_empty() {
        let result = format!("{all}, none lagging by more than {LAG} s");
        info.add("replicas", Good, result);
    } else {
        let (count, late) = (late.len(), late.join(", "));
        let result = format!(
            "{count} lagging by more than {LAG} s: {late}; if this server fails, the most recent \
             locks and results can be lost, and calls with \"refuse\" may \
             pause. Check the replicas' load and their network"
        );
        info.add("replicas", Warning, result);
    }
}

/// Adds the rights that were found missing while connecting. If a lock couldn't work without one, there would be no connection.
fn rights(info: &mut ServerInfo, connection: &Connection) {
    let mut findings = connection.findings.iter();
    match findings.find(|found| matches!(found, Finding::NoHandoffMessages { .. })) {
        Some(found) => info.add("rights", Warning, found.to_string()),
        None => info.add(
            "rights",
            Good,
            "the user has every permission that locks need",
        ),
    }
    for found in &connection.findings {
        if matches!(found, Finding::Other { .. }) {
            info.add("handoff messages", Warning, found.to_string());
        }
    }
}

/// Compares the clocks, and measures the round trip.
async fn clock(info: &mut ServerInfo, connection: &Connection) {
    let mut best: Option<(Duration, i128)> = None;
    for _ in 0..PINGS {
        let sent = clock::now();
        let before = clock::wall_micros();
        let Some(Ok(value)) = connection
            .within(LIMIT, connection.send(&redis::cmd("TIME")))
            .await
        else {
            break;
        };
        let round_trip = clock::now().since(sent);
        let Some(server) = micros(&value) else { break };
        let middle = i128::from(before) + i128::try_from(round_trip.as_micros() / 2).unwrap_or(0);
        let ahead = i128::from(server) - middle;
        if best.is_none_or(|(shortest, _)| round_trip < shortest) {
            best = Some((round_trip, ahead));
        }
    }
    let Some((round_trip, ahead)) = best else {
        info.add(
            "clock",
            Unknown,
            "failed to read the server's clock; the user needs +time",
        );
        return;
    };
    let off = Duration::from_micros(u64::try_from(ahead.unsigned_abs()).unwrap_or(u64::MAX));
    let side = if ahead < 0 { "behind" } else { "ahead of" };
    let says = format!("{} ms {side} this machine's", off.as_millis());
    if off > SKEW {
        let says = format!(
            "{says}: locks still work, but timestamps in lock records and logs won't line up; set \
             up NTP"
        );
        info.add("clock", Warning, says);
    } else {
        info.add("clock", Good, says);
    }
    info.add(
        "round trip",
        Good,
        format!("{:.2} ms", round_trip.as_secs_f64() * 1_000.0),
    );
}

fn micros(time: &Value) -> Option<u64> {
    let [seconds, micros] = reply::sequence(time)? else {
        return None;
    };
    reply::number(seconds)?
        .checked_mul(1_000_000)?
        .checked_add(reply::number(micros)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(text: &str, topic: &str) -> CheckState {
        let mut info = ServerInfo::of("here");
        add_info(&mut info, text);
        add_evictions(&mut info, text);
        info.checks
            .iter()
            .find(|point| point.topic == topic)
            .unwrap()
            .state
    }

    #[test]
    fn replicas_that_lag_are_a_warning() {
        let info = |lag: u32| {
            format!(
                "connected_slaves:1\r\nslave0:ip=10.0.0.2,port=6379,state=online,offset=1,lag={lag}\r\n"
            )
        };
        assert_eq!(
            state("connected_slaves:0\r\n", "replicas"),
            CheckState::Good
        );
        assert_eq!(state(&info(1), "replicas"), CheckState::Good);
        assert_eq!(state(&info(9), "replicas"), CheckState::Warning);
    }

    #[test]
    fn memory_above_its_limit_is_a_warning() {
        for (limit, policy, expected) in [
            (0, "noeviction", Good),
            (99, "noeviction", Warning),
            (99, "allkeys-lru", Warning),
            (100, "noeviction", Good),
            (0, "volatile-lru", Warning),
        ] {
            let text =
                format!("used_memory:100\r\nmaxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\n");
            assert_eq!(state(&text, "memory"), expected, "{text}");
        }
    }

    #[test]
    fn nothing_that_info_hides_is_good() {
        for topic in [
            "version",
            "role",
            "memory",
            "persistence",
            "replicas",
            "evictions",
        ] {
            assert_eq!(state("uptime_in_seconds:7\r\n", topic), CheckState::Unknown);
        }
    }

    #[test]
    fn a_server_that_forgets_is_a_warning() {
        assert_eq!(
            state("aof_enabled:0\r\n", "persistence"),
            CheckState::Warning
        );
        assert_eq!(
            state(
                "aof_enabled:1\r\naof_base_size:9\r\naof_last_write_status:ok\r\nrole:master\r\n\
                 master_replid2:0\r\naof_last_bgrewrite_status:ok\r\n",
                "persistence"
            ),
            CheckState::Good
        );
        assert_eq!(
            state(
                "aof_enabled:1\r\naof_last_write_status:err\r\n",
                "persistence"
            ),
            CheckState::Bad
        );
    }
}
