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

pub(super) fn read(path: &Path) -> Result<Vec<u8>, String> {
    let bytes = read_to_limit(path).map_err(|error| format!("can't be read: {error}"))?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err("it has more than 1 GiB; split it, with the header in each part".to_owned());
    }
    Ok(bytes)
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
