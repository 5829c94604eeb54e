//! Reads the file of `record` into memory.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use crate::cli::render::hide_login;

/// The largest file, which is about ten million rows of a bank's statement.
const MAX_BYTES: u64 = 1 << 30;

fn is_stdin(path: &Path) -> bool {
    path.as_os_str() == "-"
}

pub(super) fn name_of(path: &Path) -> String {
    if is_stdin(path) {
        "standard input".to_owned()
    } else {
        hide_login(&path.to_string_lossy())
    }
}

/// Returns the file without its byte order mark, and UTF-16 as UTF-8. Other bytes stay as they are,
/// because only the cells that are used must be UTF-8.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, String> {
    let bytes = read_to_limit(path).map_err(|error| format!("can't be read: {error}"))?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err("it has more than 1 GiB; split it, with the header in each part".to_owned());
    }
    decode(bytes)
}

fn read_to_limit(path: &Path) -> io::Result<Vec<u8>> {
    let input: Box<dyn Read> = if is_stdin(path) {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(path)?)
    };
    let mut bytes = Vec::new();
    input.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn decode(mut bytes: Vec<u8>) -> Result<Vec<u8>, String> {
    match bytes.as_slice() {
        [0xef, 0xbb, 0xbf, ..] => drop(bytes.drain(..3)),
        [0xff, 0xfe, rest @ ..] => bytes = decode_utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => bytes = decode_utf16(rest, u16::from_be_bytes)?,
        _ => {}
    }
    // This puts a line break into a cell that was cut off inside its quotes, which is then refused.
    bytes.push(b'\n');
    Ok(bytes)
}

fn decode_utf16(bytes: &[u8], to_unit: fn([u8; 2]) -> u16) -> Result<Vec<u8>, String> {
    let (pairs, []) = bytes.as_chunks() else {
        return Err("its UTF-16 ends within a character, so it was cut off".to_owned());
    };
    let units: Vec<_> = pairs.iter().copied().map(to_unit).collect();
    // A cell that is used is refused if it has the replacement character.
    Ok(String::from_utf16_lossy(&units).into_bytes())
}
