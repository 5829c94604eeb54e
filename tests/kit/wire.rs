//! The lock's protocol with Redis: the names of its keys, and the meaning of its commands.

use crate::fault::Request;
use crate::server::Seen;

/// The application that the tests' locks belong to.
pub const APP: &str = "tests";
/// The environment that the tests' locks belong to.
pub const ENVIRONMENT: &str = "kit";

/// The owner in the record of a lock with several holders.
const NOBODY: &str = r#""owner":"00000000000000000000000000000000""#;

/// The full key of a lock's record.
#[must_use]
pub fn record(key: &str) -> String {
    format!("lib_lock:{APP}:{ENVIRONMENT}:{key}")
}

/// The sorted set of a lock's waiting tickets.
#[must_use]
pub fn queue(key: &str) -> String {
    format!("lib_mutex_queue:{{{}}}", record(key))
}

/// The key that declares one Redis for the tests' calls that refuse.
#[must_use]
pub fn declaration() -> String {
    queue("") + ":k"
}

/// Owner and fencing token of a record.
///
/// # Panics
/// If it isn't a record.
#[must_use]
pub fn owner_of(record: &str) -> (String, u64) {
    let fields: serde_json::Value =
        serde_json::from_str(record).unwrap_or_else(|error| panic!("{record}: {error}"));
    let owner = fields
        .get("owner")
        .and_then(serde_json::Value::as_str)
        .expect("a record names its owner");
    let token = fields
        .get("fencingToken")
        .and_then(serde_json::Value::as_u64)
        .expect("a record has a fencing token");
    (owner.to_owned(), token)
}

/// The kind of a script's call. It is detected by the arguments, because commands only contain the script's hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Acquires the lock, or joins its queue.
    Acquire,
    /// Keeps a process's waiters alive.
    Heartbeat,
    /// Renews a lease.
    Renew,
    /// Releases the lock.
    Release,
    /// Leaves the queue.
    Withdraw,
    /// Reads.
    Snapshot,
    /// Several acquire requests and releases.
    Group,
}

impl Verb {
    /// The kind of a request. `None` if the lock didn't send it.
    #[must_use]
    pub fn of(request: &Request) -> Option<Self> {
        match request.function() {
            Some("acquire" | "acquire_batch") => Some(Self::Acquire),
            Some("heartbeat") => Some(Self::Heartbeat),
            Some("renew") => Some(Self::Renew),
            // also for withdrawals
            Some("release" | "release_batch") => Some(Self::Release),
            None if request.is_script() => Self::of_arguments(&request.arguments()),
            Some(_) | None => None,
        }
    }

    /// The kind of an executed command. `None` if the lock didn't send it.
    #[must_use]
    pub fn of_seen(seen: &Seen) -> Option<Self> {
        if ["evalsha", "eval"].contains(&seen.name()) {
            Self::of_arguments(seen.words.get(1..)?)
        } else {
            None
        }
    }

    /// The kind of a script's call, from all that follows `EVALSHA`: script, number of keys, the keys, the script's own arguments.
    #[must_use]
    pub fn of_arguments(arguments: &[String]) -> Option<Self> {
        let keys: usize = arguments.get(1)?.parse().ok()?;
        // a script of one line finds out what the server allows
        if !arguments.get(2)?.starts_with("lib_lock:") || arguments.first()?.starts_with("return ")
        {
            return None;
        }
        let records = arguments.iter().skip(2).take(keys);
        let many = keys > 1 && records.into_iter().all(|key| key.starts_with("lib_lock:"));
        match (keys, arguments.get(2 + keys..)?) {
            // the length, and the owner of each
            (_, own) if many && own.len() == keys + 1 => Some(Self::Renew),
            (1, [_, _]) => Some(Self::Renew),
            // its name, and how many acquire requests it has
            (_, [name, count, ticket, ..])
                if name.len() < 16 && count.len() < 3 && begins_with_ticket(ticket) =>
            {
                Some(Self::Group)
            }
            // only a renewal needs three of a shared lock's keys
            (3, [_ticket, _token, _lease]) => Some(Self::Renew),
            (_, [most]) if !begins_with_ticket(most) => Some(Self::Snapshot),
            // a process id is half as long as a ticket
            (_, [process, _presence]) if process.len() == 16 => Some(Self::Heartbeat),
            // on a node of a quorum, the token comes before the rest of the record
            (_, [_, rest, ..] | [_, _, rest, ..]) if rest.starts_with(",\"") => Some(Self::Acquire),
            (_, [_ticket, name]) if name.contains(':') => Some(Self::Withdraw),
            (_, [ticket, ..]) if begins_with_ticket(ticket) => Some(Self::Release),
            _ => None,
        }
    }
}

fn begins_with_ticket(text: &str) -> bool {
    let digits = text.bytes().take_while(u8::is_ascii_hexdigit);
    digits.count() >= 32
}

/// The sorted set and the member, if a script adds a ticket to one.
fn added(seen: &Seen) -> Option<(&str, &str)> {
    match &seen.words[..] {
        _ if !seen.by_script || seen.name() != "zadd" => None,
        [_, set, _, member] => Some((set, member)),
        [_, set, option, _, member] if option == "NX" => Some((set, member)),
        _ => None,
    }
}

/// The ticket that a command puts into a queue, and the id of the process that it belongs to.
#[must_use]
pub fn queues(seen: &Seen) -> Option<(String, u32)> {
    let (_, member) = added(seen)?;
    let mut parts = member.rsplit(':');
    let ticket = parts.next()?.to_owned();
    Some((ticket, parts.next()?.parse().ok()?))
}

/// Key and ticket of every call, in the order in which they joined the queue or got the lock at once.
///
/// Acquire requests themselves don't count, because the server may not know the script yet, or may find the request too late.
#[must_use]
pub fn arrivals(seen: &[Seen]) -> Vec<(String, String)> {
    let (records, queues) = (record(""), queue(""));
    let queues = queues.trim_end_matches('}');
    let mut arrived = std::collections::HashSet::new();
    let mut arrivals = Vec::new();
    for command in seen.iter().filter(|command| command.by_script) {
        let arrival = match (command.name(), command.words.get(1..).unwrap_or_default()) {
            // a ticket joins the queue, or the holders of a shared lock
            ("zadd", _) => added(command).and_then(|(queue, member)| {
                let key = queue.strip_prefix(queues)?.trim_end_matches(":h");
                key.strip_suffix('}').zip(member.rsplit(':').next())
            }),
            // ignore the record of a shared lock, which has no owner
            ("set", [key, value, ..]) if !value.contains(NOBODY) => key.strip_prefix(&records).zip(
                value
                    .strip_prefix(r#"{"owner":""#)
                    .and_then(|rest| rest.get(..32)),
            ),
            _ => None,
        };
        if let Some((key, ticket)) = arrival
            && arrived.insert((key, ticket))
        {
            arrivals.push((key.to_owned(), ticket.to_owned()));
        }
    }
    arrivals
}

/// Whether a command gives the lock to a ticket, exclusive or shared.
#[must_use]
pub fn is_grant(seen: &Seen) -> bool {
    seen.name() == "set" || seen.words.get(1).is_some_and(|key| key.ends_with("}:h"))
}

/// How often the server executed this kind of call. If the server doesn't know a script yet, it refuses the call, and the script is sent
/// again with its text.
#[must_use]
pub fn executed(seen: &[Seen], verb: Verb) -> usize {
    let calls = seen.iter().zip(seen.iter().skip(1));
    calls
        .filter(|(call, next)| Verb::of_seen(call) == Some(verb) && next.by_script)
        .count()
}

/// How often the server renewed the lease of `key`.
#[must_use]
pub fn renewals(seen: &[Seen], key: &str) -> usize {
    let record = record(key);
    seen.iter()
        .filter(|command| command.by_script && command.name() == "pexpire" && command.has(&record))
        .count()
}
