//! Locks as JSON, for `lockctl --json` and the dashboard. Times are in milliseconds, dates are RFC 3339 in UTC. Scripts depend on these names.

mod commands;
mod holders;
pub(crate) mod jobs;
mod marks;
#[cfg(feature = "cli")]
mod results;
mod why;

use std::error::Error;
use std::fmt::Write;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

#[cfg(feature = "cli")]
use crate::backend::ServerInfo;
use crate::backend::{Held, Holder, Listed, LockState, RenewalState, Snapshot, WaitingTicket};
use crate::deceptive::is_deceptive;
use crate::error::{BackendError, BackendErrorKind, LockError};
use crate::key::decode;
use crate::os::clock::{self, Moment};
pub(crate) use commands::Advice;
#[cfg(feature = "dashboard")]
pub(crate) use holders::is_overdue;
pub(crate) use holders::{Holders, LockList};
pub(crate) use marks::interrupted;
#[cfg(feature = "cli")]
pub(crate) use marks::{is_forever, start, values};
#[cfg(feature = "cli")]
pub(crate) use results::{ResultReport, UNKNOWN_REQUEST, one_line, with_raw_field};
pub(crate) use why::why;

/// An error with its sources, which have the address and the advice.
pub(crate) fn explain(mut error: &(dyn Error + 'static)) -> String {
    let mut text = format!("{error:#}");
    // A backend's error has quoted the client library's already, without what must stay hidden.
    while !error.is::<BackendError>()
        && let Some(source) = error.source()
    {
        let cause = source.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
        error = source;
    }
    text
}

/// The date of a moment, by this machine's clock.
pub(crate) fn date(moment: Moment) -> SystemTime {
    let now = clock::now();
    clock::wall_time() + moment.since(now) - now.since(moment)
}

/// When a mark ends, in the form that `--expires` takes: `2027-01-07T14:03:09Z`.
pub(crate) fn expiry(ends: Moment) -> String {
    humantime::format_rfc3339_seconds(date(ends)).to_string()
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn holder(holder: Option<&Holder>) -> Value {
    holder.map_or(Value::Null, |holder| {
        json!({
            "host": &*holder.host_name,
            "process": &*holder.process_name,
            "pid": holder.process_id,
            "task": holder.thread_id,
            "function": holder.name_of,
            "endless": holder.endless,
        })
    })
}

/// The process of a waiter. If the storage doesn't have it, what the ticket's name contains.
pub(crate) fn waiter(ticket: &WaitingTicket) -> Option<Holder> {
    ticket.holder.clone().or_else(|| {
        let mut parts = ticket.name.rsplitn(4, ':').skip(1);
        Some(Holder {
            process_id: parts.next()?.parse().ok()?,
            thread_id: parts.next()?.parse().ok()?,
            host_name: parts.next()?.into(),
            ..Holder::default()
        })
    })
}

/// `oldest` differs from `held` in the entry that a list has for all holders of a shared lock.
fn held(held: &Held, oldest: &Held) -> Value {
    let one = !held.is_of_several();
    json!({
        "owner": one.then(|| held.owner.to_string()),
        "sharing": (!held.sharing.is_alone()).then(|| held.sharing.to_string()),
        "fencingToken": held.token.get(),
        "since": oldest.since(),
        "ageMs": millis(oldest.age),
        "remainingMs": millis(held.left),
        "leaseMs": held.lease.map(millis),
        "renewed": match held.renewal_state() {
            RenewalState::Renewed => json!(true),
            RenewalState::Overdue { .. } => json!(false),
            RenewalState::Unknown => Value::Null,
        },
        "recordVersion": held.version,
        "holder": holder(held.holder.as_ref().filter(|_| one)),
    })
}

/// One lock of a list.
fn listed(lock: &Listed, shared: Option<&Holders>) -> Value {
    let (state, by, broken) = match &lock.state {
        LockState::Held(by) => ("held", Some(by), None),
        LockState::Free => ("free", None, None),
        LockState::Broken { what, left } => ("broken", None, Some((what, left))),
    };
    json!({
        "key": lock.key,
        "label": label(&lock.key),
        "values": decode(&lock.key),
        "state": state,
        "held": by.map(|by| held(by, shared.map_or(by, |shared| &shared.oldest))),
        "shared": shared.map(|shared| json!({
            "holders": shared.all.len(),
            "overdue": shared.count_overdue(),
            "complete": shared.is_complete(),
        })),
        "broken": broken.map(|(what, left)| json!({ "what": what, "remainingMs": left.map(millis) })),
        "waiting": lock.waiting,
        "waitsMs": lock.waits.iter().copied().map(millis).collect::<Vec<_>>(),
    })
}

/// A list of locks, and which servers are missing.
pub(crate) fn list(LockList { inventory, shared }: &LockList) -> Value {
    let describe = |lock: &Listed| listed(lock, shared.get(&lock.key));
    let locks: Vec<_> = inventory.locks.iter().map(describe).collect();
    json!({ "locks": locks, "gaps": inventory.gaps })
}

/// One lock and its queue.
pub(crate) fn snapshot(key: &str, snapshot: &Snapshot) -> Value {
    let waiting = snapshot.waiting.iter().enumerate().map(|(rank, ticket)| {
        json!({
            "rank": rank,
            "ticket": ticket.name,
            "waitedMs": millis(ticket.waited),
            "aliveForMs": ticket.alive_for.map(millis),
            "alive": ticket.alive_for.is_some(),
            "waiter": holder(waiter(ticket).as_ref()),
        })
    });
    json!({
        "key": key,
        "state": if snapshot.held.is_some() { "held" } else { "free" },
        "held": snapshot.held.as_ref().map(|it| held(it, it)),
        "otherHolders": snapshot.other_holders.iter().map(|it| held(it, it)).collect::<Vec<_>>(),
        "waiting": waiting.collect::<Vec<_>>(),
        "why": why(snapshot),
    })
}

/// Why calls fail, if a snapshot's error says that its key has something else than a lock.
pub(crate) fn explain_broken(error: &LockError) -> Option<String> {
    let source = error.backend_failure()?;
    (source.kind() == BackendErrorKind::Foreign).then(|| {
        format!(
            "calls can't get this lock: {}. Find out what wrote that value before you delete it",
            explain(source)
        )
    })
}

/// Stands in for the snapshot of such a key.
pub(crate) fn broken(key: &str, what: &str) -> Value {
    json!({ "key": key, "state": "broken", "what": what })
}

/// What was checked on each server.
#[cfg(feature = "cli")]
pub(crate) fn servers(servers: &[ServerInfo]) -> Value {
    let server = |server: &ServerInfo| {
        let checks = server.checks.iter().map(|check| {
            json!({
                "topic": check.topic,
                "state": format!("{:?}", check.state).to_lowercase(),
                "result": check.result,
                "isNote": check.is_note,
            })
        });
        json!({ "address": server.address, "checks": checks.collect::<Vec<_>>() })
    };
    json!({ "servers": servers.iter().map(server).collect::<Vec<_>>() })
}

/// A short text for a duration: `8.7 s`, `4 min 10 s`, `2 h 5 min`, `3 d 4 h`.
pub(crate) fn time(time: Duration) -> String {
    let millis = time.as_millis();
    let seconds = time.as_secs();
    match seconds {
        0 if millis < 1_000 => format!("{millis} ms"),
        0..60 => format!("{}.{} s", seconds, time.subsec_millis() / 100),
        60..3_600 => format!("{} min {} s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{} h {} min", seconds / 3_600, seconds % 3_600 / 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds % 86_400 / 3_600),
    }
}

/// Whether a reader can't see this character, or can't tell it from a space.
fn is_hidden(c: char) -> bool {
    is_deceptive(c) || (c.is_whitespace() && c != ' ')
}

/// A key or a value for people to read. It is quoted for a shell if it could look like another.
pub(crate) fn label(text: &str) -> String {
    if text.contains(|c| c == ' ' || is_hidden(c)) || text.starts_with(['\'', '$']) {
        word(text)
    } else {
        text.to_owned()
    }
}

/// Quotes a text for a shell.
pub(crate) fn word(text: &str) -> String {
    let plain = |c: char| c.is_alphanumeric() && !is_deceptive(c) || "_-:./@%+,=".contains(c);
    // zsh expands a word that starts with `=`.
    if !text.is_empty() && !text.starts_with('=') && text.chars().all(plain) {
        return text.to_owned();
    }
    if !text.contains(is_hidden) {
        return format!("'{}'", text.replace('\'', "'\\''"));
    }
    // Hidden characters must neither reach the terminal nor get lost, so they become bytes. A quote
    // does too, because `\'` would end the word in a shell that lacks this form of quoting.
    let mut quoted = "$'".to_owned();
    for c in text.chars() {
        if c == '\\' {
            quoted.push_str("\\\\");
        } else if c != '\'' && !is_hidden(c) {
            quoted.push(c);
        } else {
            for byte in c.encode_utf8(&mut [0; 4]).bytes() {
                write!(quoted, "\\x{byte:02x}").expect("writing to a string never fails");
            }
        }
    }
    quoted + "'"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_short() {
        for (millis, text) in [
            (0, "0 ms"),
            (999, "999 ms"),
            (8_749, "8.7 s"),
            (250_000, "4 min 10 s"),
            (7_500_000, "2 h 5 min"),
            (273_600_000, "3 d 4 h"),
        ] {
            assert_eq!(time(Duration::from_millis(millis)), text);
        }
    }

    #[test]
    fn a_key_is_one_word_for_a_shell() {
        for (key, expected) in [
            ("boleto:42", "boleto:42"),
            ("operação:1", "operação:1"),
            ("a b", "'a b'"),
            ("$(reboot)", "'$(reboot)'"),
            ("it's;x", "'it'\\''s;x'"),
            ("a\u{202e}", "$'a\\xe2\\x80\\xae'"),
            ("a\u{3164}", "$'a\\xe3\\x85\\xa4'"),
            ("a\u{a0}b", "$'a\\xc2\\xa0b'"),
            ("pay (é) #1 😀\u{200b}", r"$'pay (é) #1 😀\xe2\x80\x8b'"),
            ("❤\u{fe0f} & $x", r"$'❤\xef\xb8\x8f & $x'"),
            ("it's\\n\u{a0}", r"$'it\x27s\\n\xc2\xa0'"),
            ("=ls", "'=ls'"),
            ("", "''"),
        ] {
            assert_eq!(word(key), expected);
        }
    }
}
