//! Reads the replies of the scripts.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "the client's enums grow, and all other values have one meaning"
)]

use std::time::Duration;

use redis::Value;

use super::record;
use crate::backend::{
    Acquired, Handoff, HeartbeatReply, Held, Listed, LockState, Released, Renewed, Snapshot,
    WaitingTicket,
};
use crate::options::Sharing;
use crate::token::{Digits, FencingToken, OwnerToken};

/// The reply to this ticket's acquire request with this lease: the server's clock, and what happened to the ticket. The inner `None` means
/// that the request was too late and did nothing. A lock for another ticket can't be read.
pub(super) fn acquired(
    value: &Value,
    ticket: OwnerToken,
    lease: Duration,
) -> Option<(u64, Option<Acquired>)> {
    let mut digits = Digits::new();
    let ticket = ticket.digits(&mut digits).as_bytes();
    // usually the lock was free: then the reply is the record, whose token is also the server's clock in microseconds
    if let Value::BulkString(record) = value {
        let (owner, token) = (record.get(10..42)?, record.get(59..75)?);
        let add = |number: u64, digit: &u8| {
            (digit.is_ascii_digit()).then(|| number * 10 + u64::from(digit - b'0'))
        };
        let micros = token.iter().try_fold(0, add).filter(|_| owner == ticket)?;
        let token = FencingToken::new(micros);
        return Some((micros / 1_000, Some(Acquired::Held { token, lease })));
    }
    let parts = sequence(value)?;
    let is_ours = || parts.last().and_then(bytes) == Some(ticket);
    let now = number(parts.get(1)?)?;
    let acquired = match text(parts.first()?)? {
        "STALE" => return Some((now, None)),
        "DIFFERS" if is_ours() => Acquired::SharingDiffers {
            present: match u32::try_from(number(parts.get(2)?)?).ok()? {
                0 => Sharing::Read,
                permits => Sharing::Permits(permits),
            },
        },
        "HELD" if is_ours() => Acquired::Held {
            token: token(parts.get(2)?)?,
            lease,
        },
        "WAIT" if is_ours() => Acquired::Queued {
            number: number(parts.get(2)?)?,
            rank: number(parts.get(3)?)?,
            left: Duration::from_millis(number(parts.get(4)?)?),
        },
        // negative: unknown
        "BUSY" if is_ours() => Acquired::Busy {
            left: number(parts.get(2)?).map(Duration::from_millis),
            waiting: parts.get(3).and_then(number),
        },
        _ => return None,
    };
    Some((now, Some(acquired)))
}

/// The stored result, if that is the reply to this ticket's acquire request. It lacks the server's
/// clock, because reading that would be a tenth of a replay's cost.
pub(super) fn replayed(value: &Value, ticket: OwnerToken) -> Option<Acquired> {
    let [word, result, owner] = sequence(value)? else {
        return None;
    };
    let is_ours = bytes(owner)? == ticket.digits(&mut Digits::new()).as_bytes();
    let result = bytes(result)?.into();
    (text(word)? == "DONE" && is_ours).then_some(Acquired::Done { result })
}

/// The part of a heartbeat's reply about one lock.
#[derive(Debug, PartialEq)]
pub(super) enum HeartbeatPart {
    Reply(HeartbeatReply),
    /// The script for shared locks has to be called.
    Shared,
}

/// The reply to a heartbeat for several locks.
pub(super) fn heartbeat(value: &Value) -> Option<(u64, Vec<HeartbeatPart>)> {
    let (now, locks) = sequence(value)?.split_first()?;
    let lock = |lock: &Value| match sequence(lock)? {
        [first, left, more, ticket @ ..] => {
            let left = number(left).unwrap_or_default();
            Some(HeartbeatPart::Reply(HeartbeatReply {
                first: Some(number(first)?).filter(|first| *first > 0),
                left: Duration::from_millis(left),
                more: number(more)? == 1,
                first_ticket: ticket.first().and_then(text).and_then(OwnerToken::parse),
            }))
        }
        [word] if text(word)? == "SHARED" => Some(HeartbeatPart::Shared),
        // reported as an empty queue, so that each ticket sends a request and gets the error
        [word] if text(word)? == "ERROR" => {
            let nothing = HeartbeatReply::new(None, Duration::ZERO, false);
            Some(HeartbeatPart::Reply(nothing))
        }
        _ => None,
    };
    Some((number(now)?, locks.iter().map(lock).collect::<Option<_>>()?))
}

/// The reply to the renewal of the lock with this token.
pub(super) fn renewed(value: &Value, token: FencingToken) -> Option<Renewed> {
    match *value {
        Value::Int(number) if number.unsigned_abs() != token.get() => None,
        Value::Int(1..) => Some(Renewed::Renewed),
        Value::Int(_) => Some(Renewed::Lost),
        _ => None,
    }
}

/// Whether the script for shared locks has to be called instead.
pub(super) fn is_shared(value: &Value) -> bool {
    let mut words = sequence(value).unwrap_or_default().iter().take(2);
    words.any(|word| text(word) == Some("SHARED"))
}

pub(super) fn released(value: &Value) -> Option<Released> {
    // usually nobody waits, and the reply is only one word
    released_parts(sequence(value).unwrap_or(std::slice::from_ref(value)))
}

pub(super) fn withdrawn(value: &Value) -> Option<(u64, Released)> {
    let (now, rest) = sequence(value)?.split_first()?;
    Some((number(now)?, released_parts(rest)?))
}

fn released_parts(parts: &[Value]) -> Option<Released> {
    match text(parts.first()?)? {
        "FREE" => Some(Released::Free),
        "HANDOFF" => Some(Released::HandedOff),
        "KEPT" => Some(Released::Kept),
        "ABSENT" | "OTHER" => Some(Released::NotHeld),
        "HANDOFF_HERE" => Some(Released::HandedOffHere(Handoff::new(
            OwnerToken::parse(text(parts.get(1)?)?)?,
            number(parts.get(2)?)?,
            token(parts.get(3)?)?,
        ))),
        _ => None,
    }
}

/// A handoff message: `ticket number token`.
pub(super) fn handoff(message: &[u8]) -> Option<Handoff> {
    let mut words = std::str::from_utf8(message).ok()?.split(' ');
    let handoff = Handoff::new(
        OwnerToken::parse(words.next()?)?,
        words.next()?.parse().ok()?,
        FencingToken::new(words.next()?.parse().ok()?),
    );
    words.next().is_none().then_some(handoff)
}

/// Reads a snapshot. `Err` if the key contains something else than a lock.
pub(super) fn snapshot(value: &Value) -> Option<Result<Snapshot, ()>> {
    let [now, json, left, holds, tickets @ ..] = sequence(value)? else {
        return None;
    };
    let micros = number(now)?;
    let json = bytes(json)?;
    let mut holders = match (json, number(left)) {
        // No lock is empty or lacks a TTL, and calls can't get a key that has such a value.
        _ if *left == Value::Int(-1) => return Some(Err(())),
        (b"", Some(_)) => return Some(Err(())),
        // expired, or about to expire within this millisecond
        (_, None) => Vec::new(),
        (json, Some(left)) => match held(json, left, micros) {
            // this record stands for several holders
            Some(held) if held.owner == OwnerToken::ALL => several(sequence(holds)?, micros)?,
            Some(held) => vec![held],
            None => return Some(Err(())),
        },
    }
    .into_iter();
    let held = holders.next();
    let other_holders = holders.collect();
    let (tickets, _) = tickets.as_chunks();
    let waiting = tickets
        .iter()
        .map(|[name, place, dies, words]| {
            let dies = number(dies)?.checked_sub(micros / 1_000);
            let place = number(place)?;
            // a newer version may write something else here
            let holder = text(words)
                .and_then(|words| record::holder_of(words.split_at_checked(words.find(',')?)?.1));
            Some(WaitingTicket {
                name: text(name)?.to_owned(),
                number: place,
                alive_for: dies.map(Duration::from_millis),
                waited: since(place, micros),
                holder,
            })
        })
        .collect::<Option<_>>()?;
    Some(Ok(Snapshot {
        held,
        other_holders,
        waiting,
    }))
}

/// The holders of a shared lock whose lease isn't over. `holds` has three values for each: ticket, end of the lease, and the record without
/// its beginning.
fn several(holds: &[Value], micros: u64) -> Option<Vec<Held>> {
    let mut several = Vec::with_capacity(holds.len() / 3);
    for [ticket, ends, rest] in holds.as_chunks().0 {
        let left = number(ends)?.saturating_sub(micros / 1_000);
        if left == 0 {
            continue;
        }
        let json = format!(
            "{{\"owner\":\"{}\",\"fencingToken\":{}",
            text(ticket)?,
            text(rest)?
        );
        several.extend(held(json.as_bytes(), left, micros));
    }
    Some(several)
}

/// Combines a record with the server's clock. Tokens are timestamps of that clock in microseconds. If there were several in the same
/// microsecond, they are a little later.
fn held(json: &[u8], left: u64, micros: u64) -> Option<Held> {
    let held = record::decode(json, Duration::from_millis(left))?;
    let age = since(held.token.get(), micros);
    Some(Held { age, ..held })
}

fn since(number: u64, micros: u64) -> Duration {
    Duration::from_micros(micros.saturating_sub(number))
}

/// One lock of a list. The inner `None` means that it is gone by now.
pub(super) fn listed(key: &str, value: &Value) -> Option<Option<Listed>> {
    let [now, record, left, waiting, places @ ..] = sequence(value)? else {
        return None;
    };
    let (micros, waiting) = (number(now)?, number(waiting)?);
    // The key is missing, or has expired within this millisecond.
    let is_gone = *left == Value::Int(-2);
    let left = number(left);
    let broken = |what: &str| LockState::Broken {
        what: format!("calls can't get this lock, because {what}"),
        left: left.map(Duration::from_millis),
    };
    let state = match (bytes(record), left) {
        _ if is_gone => LockState::Free,
        (None, _) => broken("its value isn't a string, so it isn't a lock record"),
        (Some(json), left) => match held(json, left.unwrap_or(0), micros) {
            Some(_) if left.is_none() => broken("its record has no TTL, so it never expires"),
            Some(held) => LockState::Held(held),
            None => broken("its value isn't a lock record that this version can read"),
        },
    };
    if state == LockState::Free && waiting == 0 {
        return Some(None);
    }
    let waits = places
        .iter()
        .map(|place| Some(since(number(place)?, micros)));
    Some(Some(Listed {
        key: key.to_owned(),
        state,
        waiting,
        waits: waits.collect::<Option<_>>()?,
    }))
}

pub(super) fn sequence(value: &Value) -> Option<&[Value]> {
    value.as_sequence()
}

/// A value by its name, in a sentinel's reply.
#[cfg(feature = "sentinel")]
pub(super) fn field<'a>(fields: &'a Value, name: &str) -> Option<&'a Value> {
    let mut pairs = sequence(fields)?.as_chunks().0.iter();
    pairs.find_map(|[key, value]| (text(key) == Some(name)).then_some(value))
}

fn bytes(value: &Value) -> Option<&[u8]> {
    match value {
        Value::BulkString(bytes) => Some(bytes),
        Value::SimpleString(text) => Some(text.as_bytes()),
        _ => None,
    }
}

pub(super) fn text(value: &Value) -> Option<&str> {
    std::str::from_utf8(bytes(value)?).ok()
}

/// A number that isn't negative, from an integer or a string of digits.
pub(super) fn number(value: &Value) -> Option<u64> {
    match value {
        Value::Int(number) => u64::try_from(*number).ok(),
        other => text(other)?.parse().ok(),
    }
}

fn token(value: &Value) -> Option<FencingToken> {
    number(value).map(FencingToken::new)
}

/// The reply of the script that checks the user's rights.
#[derive(Default)]
pub(super) struct Refusals {
    /// The server's clock in milliseconds, if the user may read it.
    pub(super) now: Option<u64>,
    /// Each command that failed, with the server's message.
    pub(super) refused: Vec<(String, String)>,
}

pub(super) fn refusals(value: &Value) -> Option<Refusals> {
    let [seconds, micros, refused @ ..] = sequence(value)? else {
        return None;
    };
    let now = number(seconds)?
        .checked_mul(1_000)?
        .checked_add(number(micros)? / 1_000)?;
    let (refused, _) = refused.as_chunks();
    let refused = refused
        .iter()
        .map(|[command, message]| Some((text(command)?.to_owned(), text(message)?.to_owned())))
        .collect::<Option<_>>()?;
    Some(Refusals {
        now: (now > 0).then_some(now),
        refused,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bulk(text: &str) -> Value {
        Value::BulkString(text.as_bytes().to_vec())
    }

    #[test]
    fn replies_to_acquire_requests() {
        let lease = Duration::from_secs(30);
        let [ticket, other] = [(), ()].map(|()| OwnerToken::new(crate::token::ProcessId::random()));
        let name = |ticket: OwnerToken| bulk(&ticket.to_string());
        let read = |value: &Value| acquired(value, ticket, lease);
        let held = |token| Acquired::Held {
            token: FencingToken::new(token),
            lease,
        };
        let busy = |left: Option<u64>, waiting| Acquired::Busy {
            left: left.map(Duration::from_millis),
            waiting,
        };
        let present = Sharing::Permits(3);
        for (words, expected) in [
            (
                vec![
                    bulk("HELD"),
                    Value::Int(5),
                    bulk("1796000000000000"),
                    name(ticket),
                ],
                Some(held(1_796_000_000_000_000)),
            ),
            (
                vec![
                    bulk("BUSY"),
                    Value::Int(5),
                    Value::Int(-1),
                    Value::Int(-1),
                    name(ticket),
                ],
                Some(busy(None, None)),
            ),
            (
                vec![
                    bulk("BUSY"),
                    Value::Int(5),
                    Value::Int(7),
                    Value::Int(3),
                    name(ticket),
                ],
                Some(busy(Some(7), Some(3))),
            ),
            (
                vec![bulk("DIFFERS"), Value::Int(5), Value::Int(3), name(ticket)],
                Some(Acquired::SharingDiffers { present }),
            ),
            (vec![bulk("STALE"), Value::Int(5)], None),
        ] {
            assert_eq!(read(&Value::Array(words)), Some((5, expected)));
        }
        let record = |owner| {
            bulk(&format!(
                r#"{{"owner":"{owner}","fencingToken":1796000000005006}}"#
            ))
        };
        let alone = record(ticket);
        let token = held(1_796_000_000_005_006);
        assert_eq!(read(&alone), Some((1_796_000_000_005, Some(token))));
        for odd in [
            record(other),
            Value::Array(vec![
                bulk("BUSY"),
                Value::Int(5),
                Value::Int(7),
                Value::Int(-1),
                name(other),
            ]),
            Value::Array(vec![bulk("HELD"), Value::Int(5), bulk("7"), name(other)]),
            Value::Array(vec![bulk("DONE"), bulk("result"), name(other)]),
            Value::Nil,
            bulk("HELD"),
            Value::Int(1),
            Value::Array(vec![]),
            Value::Array(vec![bulk("HELD")]),
            Value::Array(vec![bulk("X"), Value::Int(1)]),
        ] {
            assert_eq!(read(&odd), None);
            assert_eq!(replayed(&odd, ticket), None);
        }
    }

    #[test]
    fn replies_to_heartbeats() {
        let array = |parts: &[Value]| Value::Array(parts.to_vec());
        let value = array(&[
            Value::Int(5),
            array(&[bulk("1796000000000000"), Value::Int(7), Value::Int(1)]),
            array(&[bulk("0"), Value::Int(-2), Value::Int(0)]),
            array(&[bulk("SHARED")]),
            array(&[bulk("ERROR")]),
        ]);
        let reply = |first, left, more| {
            HeartbeatPart::Reply(HeartbeatReply::new(
                first,
                Duration::from_millis(left),
                more,
            ))
        };
        let nothing = || reply(None, 0, false);
        let expected = vec![
            reply(Some(1_796_000_000_000_000), 7, true),
            nothing(),
            HeartbeatPart::Shared,
            nothing(),
        ];
        assert_eq!(heartbeat(&value), Some((5, expected)));
        assert_eq!(heartbeat(&array(&[Value::Int(5), bulk("x")])), None);
    }

    #[test]
    fn handoff_messages_are_read_whole_or_not_at_all() {
        let ticket = OwnerToken::new(crate::token::ProcessId::random());
        let read = handoff(format!("{ticket} 7 9").as_bytes());
        assert_eq!(read, Some(Handoff::new(ticket, 7, FencingToken::new(9))));
        for odd in [
            "",
            "x 1 2",
            &format!("{ticket} 7"),
            &format!("{ticket} 7 9 1"),
            &format!("{ticket} -1 9"),
        ] {
            assert_eq!(handoff(odd.as_bytes()), None, "{odd}");
        }
    }
}
