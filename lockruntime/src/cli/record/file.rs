//! Reads the file of `record` into memory.

use std::borrow::Cow;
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

/// A byte order mark selects UTF-16. Invalid bytes become U+FFFD, which no used cell may have.
pub(super) fn read(path: &Path) -> Result<String, String> {
    let mut bytes = read_to_limit(path).map_err(|error| format!("can't be read: {error}"))?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err("it has more than 1 GiB; split it, with the header in each part".to_owned());
    }
    // Either way, the file stays in memory only once.
    match encoding_rs::UTF_8.decode(&bytes).0 {
        Cow::Owned(mut text) => {
            text.shrink_to_fit();
            Ok(text)
        }
        Cow::Borrowed(text) => {
            bytes.drain(..bytes.len() - text.len());
            String::from_utf8(bytes).map_err(|error| error.to_string())
        }
    }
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
