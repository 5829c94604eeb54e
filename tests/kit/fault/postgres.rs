//! Splits the protocol of PostgreSQL into messages.

use std::collections::HashMap;

use super::resp::Malformed;

/// A client's request for TLS. What follows can't be read.
const ASKS_FOR_TLS: &[u8] = &[0, 0, 0, 8, 4, 210, 22, 47];

/// Whether a client that begins with these bytes speaks this protocol. Its first message begins with a length below 65,536.
pub(super) fn is_spoken(start: &[u8]) -> bool {
    start.starts_with(&[0, 0])
}

/// The length of the first complete message. `None` if more bytes are needed.
pub(super) fn first_message(bytes: &[u8]) -> Result<Option<usize>, Malformed> {
    if bytes.starts_with(ASKS_FOR_TLS) {
        return Err(Malformed);
    }
    // only the first message has no byte for its kind
    let kind = usize::from(bytes.first() != Some(&0));
    let length = bytes.get(kind..).and_then(<[u8]>::first_chunk);
    let end = length.map(|length| kind + u32::from_be_bytes(*length) as usize);
    Ok(end.filter(|end| *end <= bytes.len()))
}

/// The statements that the backend has prepared on one connection, by their names.
#[derive(Default)]
pub(super) struct Statements(HashMap<Vec<u8>, Vec<u8>>);

impl Statements {
    /// The SQL of a client's message that begins a request: nothing for the login, and `PREPARE`
    /// if the backend only prepares a statement. The server ends each reply with [`ends_a_reply`].
    pub(super) fn find<'a>(&'a mut self, message: &'a [u8]) -> Option<&'a [u8]> {
        let mut texts = message.get(5..)?.split(|byte| *byte == 0);
        match (message.first()?, texts.next(), texts.next()) {
            (0, ..) => Some(b""),
            (b'P', Some(name @ [_, ..]), Some(sql)) if sql.starts_with(b"/* lockruntime ") => {
                self.0.insert(name.to_vec(), sql.to_vec());
                Some(b"PREPARE")
            }
            (b'B', _, Some(name)) => self.0.get(name).map(Vec::as_slice),
            (b'P' | b'Q', ..) => message.get(5..),
            _ => None,
        }
    }
}

pub(super) fn ends_a_reply(message: &[u8]) -> bool {
    message.first() == Some(&b'Z')
}

/// Whether this is a handoff message. The listener's test message has no content.
pub(super) fn is_handoff(message: &[u8]) -> bool {
    message.first() == Some(&b'A') && !message.ends_with(b"\0\0")
}
