//! All decoders of data from a server, for the fuzzer.

use std::time::Duration;

use super::{record, reply};
use crate::token::{FencingToken, OwnerToken};

/// Decodes a record.
pub fn record(json: &[u8]) {
    if let Some(record) = record::decode(json, Duration::ZERO) {
        let owner = record.owner;
        assert_eq!(OwnerToken::parse(&owner.to_string()), Some(owner));
    }
}

/// Decodes a reply in every way.
pub fn reply(bytes: &[u8]) {
    if let Ok(value) = redis::parse_redis_value(bytes) {
        drop(reply::replayed(&value, OwnerToken::ALL));
        drop(reply::acquired(
            &value,
            OwnerToken::ALL,
            Duration::from_secs(30),
        ));
        drop(reply::heartbeat(&value));
        let _ = reply::renewed(&value, FencingToken::new(1));
        let _ = reply::released(&value);
        let _ = reply::withdrawn(&value);
        drop(reply::snapshot(&value));
    }
}

/// Decodes a handoff message, and checks that encoding it gives the same message.
pub fn handoff_message(message: &[u8]) {
    if let Some(handoff) = reply::handoff(message) {
        let again = format!("{} {} {}", handoff.ticket, handoff.number, handoff.token);
        assert_eq!(reply::handoff(again.as_bytes()), Some(handoff));
    }
}
