//! Finds a password parameter that a wrong separator has made part of something else, as in
//! `/shop&password=X` or `?app=x;password=X`.
//!
//! Logs, errors and servers quote hosts and names, so a URL with such a parameter in one of them is
//! refused. A path may contain anything, so it is only refused if it doesn't exist. Other values,
//! such as `options`, are never refused, and a message that quotes one is cut off.

#![allow(dead_code, reason = "a build without backends has no paths or options")]

use std::borrow::Cow;
use std::path::Path;

use crate::error::ConfigError;

/// How the names of password parameters end, including `sslpassword` and `sentinel_password`.
const ENDINGS: [&str; 4] = ["password", "passwd", "pwd", "pass"];

/// A password parameter in a text.
struct Parameter {
    ending: &'static str,
    /// The offsets of that ending and of the value.
    start: usize,
    value: usize,
}

/// Ignores the case, and also accepts a percent-encoded `=`.
fn find_parameters(text: &str) -> Vec<Parameter> {
    let text = text.to_ascii_lowercase();
    let mut found = Vec::new();
    for ending in ENDINGS {
        for (start, _) in text.match_indices(ending) {
            let rest = text.split_at(start + ending.len()).1.trim_start();
            if let Some(value) = rest.strip_prefix('=').or(rest.strip_prefix("%3d")) {
                let value = text.len() - value.len();
                found.push(Parameter {
                    ending,
                    start,
                    value,
                });
            }
        }
    }
    found
}

/// The text may still be percent-encoded.
pub(crate) fn contains_password(text: &str) -> bool {
    // As the name of a single parameter, it is decoded as a whole.
    let name = text.replace('&', "%26").replace('=', "%3D");
    form_urlencoded::parse(name.as_bytes()).any(|(text, _)| !find_parameters(&text).is_empty())
}

/// Cuts a message off at its first password, because nothing shows where that ends.
pub(crate) fn hide_password(message: &str) -> Cow<'_, str> {
    match find_parameters(message).iter().map(|it| it.value).min() {
        Some(value) => format!("{}<password>", message.split_at(value).0).into(),
        None => message.into(),
    }
}

/// Checks a text in which `=` is never valid, such as a host. `what` names it in the error.
pub(crate) fn refuse_password(what: &str, text: &str) -> Result<(), ConfigError> {
    if !contains_password(text) {
        return Ok(());
    }
    Err(ConfigError::new(format!(
        "the {what} contains a password parameter, so a separator is probably wrong; a password \
         belongs before the host (user:password@host), the first parameter after a ?, and each \
         further one after an &"
    )))
}

/// Checks the name of a database, a user or a master, which may well be `bypass=1`.
pub(crate) fn refuse_password_in_name(what: &str, name: &str) -> Result<(), ConfigError> {
    let is_word = |before: &[u8]| match before {
        [.., b'%', _, _] => false,
        [.., last] => last.is_ascii_alphabetic(),
        [] => false,
    };
    let is_innocent = |found: &Parameter| {
        found.ending == "pass" && name.as_bytes().get(..found.start).is_some_and(is_word)
    };
    if find_parameters(name).iter().all(is_innocent) {
        return Ok(());
    }
    refuse_password(what, name)
}

/// Checks the path of a file or a socket, but not the part of it that exists. A server may create
/// its socket later.
pub(crate) fn refuse_password_in_path(what: &str, path: &Path) -> Result<(), ConfigError> {
    if !contains_password(&path.to_string_lossy()) {
        return Ok(());
    }
    let existing = path.ancestors().find(|part| part.exists());
    let missing = existing.and_then(|part| path.strip_prefix(part).ok());
    refuse_password(what, &missing.unwrap_or(path).to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_only_refused_for_a_password_parameter() {
        for name in [
            "a&password=x",
            "apassword=x",
            "a;SSLPASSWORD=x",
            "a Pwd = x",
            "a%3Bpass%3Dx",
            "pass=x",
            "bypass=1,pass=x",
            "ç;passwd=ç",
        ] {
            assert!(refuse_password_in_name("user", name).is_err(), "{name}");
        }
        for name in [
            "password",
            "a=b",
            "passwords=1",
            "bypass=1",
            "a&password_file=x",
        ] {
            assert!(refuse_password_in_name("user", name).is_ok(), "{name}");
        }
    }

    #[test]
    fn a_message_ends_at_its_first_password() {
        assert_eq!(
            hide_password("İ \"a;PWD=x password=y\""),
            "İ \"a;PWD=<password>"
        );
        assert_eq!(hide_password("wrong password"), "wrong password");
    }
}
