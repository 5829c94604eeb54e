//! A mark's label as the scripts store it: its start in ms since 1970, a space, and its header.
//! Either may be empty.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use redis::Value;

use super::reply;
use crate::backend::MarkLabel;

pub(super) fn write(label: &MarkLabel) -> Vec<u8> {
    let mut digits = itoa::Buffer::new();
    let start = match label.started.map(|start| start.duration_since(UNIX_EPOCH)) {
        Some(Ok(start)) => digits.format(start.as_millis()),
        Some(Err(_)) | None => "",
    };
    [
        start.as_bytes(),
        label.header.as_deref().unwrap_or_default(),
    ]
    .join(&b' ')
}

/// Reads a start from a script's reply, where 0 means that it is unknown.
pub(super) fn read_start(value: &Value) -> Option<SystemTime> {
    match reply::number(value)? {
        0 => None,
        millis => UNIX_EPOCH.checked_add(Duration::from_millis(millis)),
    }
}

/// Reads a header from a script's reply, where it is empty if the marks have none.
pub(super) fn read_header(value: &Value) -> Option<std::sync::Arc<[u8]>> {
    let Value::BulkString(header) = value else {
        return None;
    };
    (!header.is_empty()).then(|| header.as_slice().into())
}
