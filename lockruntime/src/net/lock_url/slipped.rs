//! Finds a password parameter that a wrong separator has made part of something else, as in
//! `/shop&password=X` or `?app=x;password=X`.
//!
//! Logs, errors and servers quote hosts and names, so a URL with such a parameter in one of them is
//! refused. A path may contain anything, so it is only refused if it doesn't exist. Other values,
//! such as `options`, are never refused, and a message that quotes one is cut off.
//!
//! `;auth=X` and `&password:X` only look like such a parameter. A database, a user or a master may
//! really have such a name, so those aren't refused for it, but are cut off where we show them.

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

/// Returns where the value of the first lookalike starts. Only a word after a separator counts,
/// because `auth:6379` is a host, and `wrong password: …` a message.
fn find_lookalike(text: &str) -> Option<usize> {
    let text = text.to_ascii_lowercase();
    let find_value = |(start, ending): (usize, &str)| {
        let (before, rest) = text.split_at(start);
        let rest = rest.strip_prefix(ending)?;
        let value = (["=", ":", "%3d", "%3a"].iter()).find_map(|sign| rest.strip_prefix(sign))?;
        let word = before.trim_end_matches(|c: char| c.is_ascii_alphabetic() || c == '_');
        let follows = |separators: &[&str]| {
            (separators.iter()).any(|it| before.ends_with(it) || word.ends_with(it))
        };
        // Lists of hosts have commas and spaces too.
        let may_be_host =
            rest.starts_with(':') && !value.starts_with(|c: char| c.is_ascii_alphabetic());
        let is_slipped = follows(&["&", ";", "?", "%26", "%3b", "%3f"])
            || follows(&[",", " ", "%20"]) && !may_be_host;
        is_slipped.then_some(text.len() - value.len())
    };
    let endings = ENDINGS.into_iter().chain(["auth"]);
    let words = endings.flat_map(|ending| text.match_indices(ending));
    words.filter_map(find_value).min()
}

/// Returns where the first value starts that may be a password.
fn find_secret(text: &str) -> Option<usize> {
    let values = find_parameters(text).into_iter().map(|it| it.value);
    values.chain(find_lookalike(text)).min()
}

/// The text may still be percent-encoded.
pub(crate) fn contains_password(text: &str) -> bool {
    // As the name of a single parameter, it is decoded as a whole.
    let name = text.replace('&', "%26").replace('=', "%3D");
    form_urlencoded::parse(name.as_bytes()).any(|(text, _)| find_secret(&text).is_some())
}

/// Cuts a message off at its first password, because nothing shows where that ends.
pub(crate) fn hide_password(message: &str) -> Cow<'_, str> {
    match find_secret(message) {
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
    fn a_lookalike_is_hidden_but_refuses_no_name() {
        for text in [
            "x;auth=SECRET",
            "x;password:SECRET",
            "shop&PWD:SECRET",
            "shop?redis_auth:SECRET",
            "a%26auth%3DSECRET",
            "a auth=SECRET",
            "a,pass:SECRET",
        ] {
            assert!(contains_password(text), "{text}");
            assert!(!hide_password(text).contains("SECRET"), "{text}");
            assert!(refuse_password_in_name("user", text).is_ok(), "{text}");
        }
    }

    #[test]
    fn hosts_names_and_messages_are_no_lookalikes() {
        for text in [
            "auth:6379",
            "a:1,auth:6379,pass:6379",
            "a,redis-auth:6379",
            "auth:prod",
            "oauth=1",
            "/run/auth:1/redis.sock",
            "PostgreSQL at auth:5432: wrong password: try again",
        ] {
            assert!(!contains_password(text), "{text}");
            assert_eq!(hide_password(text), text);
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
