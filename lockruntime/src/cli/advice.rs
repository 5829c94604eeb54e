//! The parts of advised commands that depend on how `lockctl` was called.

use std::io;

use super::Screen;
use super::args::StorageArguments;
use crate::deceptive::is_deceptive;
use crate::net::lock_url::slipped;
use crate::report::Advice;
pub(super) use crate::report::word;

/// Stands for a URL that may have a password. A command that is pasted with it fails.
const SAME_URL: &str = "THE_SAME_URL";

/// For a command that has only looked into the backend.
pub(super) const ADD_DATABASE: &str = "if the function uses `within` or `transaction`, its result is in PostgreSQL: add --database URL";

/// Advises commands for the backend, the `app` and the `env` of this run.
pub(super) fn for_run(storage: &StorageArguments, system: (&str, &str)) -> Advice {
    Advice::new(
        url_option("--url", "LOCK_URL", storage.url.as_deref()),
        system,
    )
}

/// The option for the database of this run, if it has one.
pub(super) fn database(url: Option<&str>) -> String {
    url_option("--database", "LOCK_DATABASE_URL", url)
}

/// Nothing if the URL comes from the variable.
fn url_option(option: &str, variable: &str, url: Option<&str>) -> String {
    match url.filter(|url| std::env::var(variable).ok().as_deref() != Some(url)) {
        None => String::new(),
        Some(url)
            if url.contains(['@', '%'])
                || url.to_lowercase().contains("pass")
                || slipped::contains_password(url) =>
        {
            format!(" {option} {SAME_URL}")
        }
        Some(url) => format!(" {option} {}", word(url)),
    }
}

/// Nothing was found for this key. If it looks pasted from a log, a file or `redis-cli`, says how to write it. The text itself is a valid
/// key too, so `lockctl` never acts on a guess.
pub(super) fn about_pasted(
    key: &str,
    verb: &str,
    options: &str,
    screen: &mut Screen<'_>,
) -> io::Result<()> {
    let is_around =
        |c: char| c.is_whitespace() || is_deceptive(c) || "\"'`‘’“”\u{200b}".contains(c);
    let bare = key.trim_matches(is_around);
    let queue =
        (bare.strip_prefix("lib_mutex_queue:{")).and_then(|rest| Some(rest.rsplit_once('}')?.0));
    let record = queue.unwrap_or(bare).strip_prefix("lib_lock:");
    let (advice, clean, what) = match record
        .map(|record| record.splitn(3, ':').collect::<Vec<_>>())
        .as_deref()
    {
        Some(&[app, environment, key]) => (
            screen.advice.in_system(app, environment),
            key,
            "looks like a raw Redis key",
        ),
        _ if bare != key && !bare.is_empty() => (
            screen.advice.clone(),
            bare,
            "is surrounded by quotes, spaces or a line break",
        ),
        _ if key.contains('*') => return about_pattern(key, verb, options, screen),
        _ => return Ok(()),
    };
    let command = advice.command(verb, clean, options);
    writeln!(
        screen.complaints,
        "lockctl: this key {what}; did you mean: {command}"
    )
}

/// For a command that takes one key, names the list that takes this pattern.
fn about_pattern(
    pattern: &str,
    verb: &str,
    options: &str,
    screen: &mut Screen<'_>,
) -> io::Result<()> {
    let (list, options) = match verb {
        "forget" => ("results", options),
        "resolve" => ("ls", " --interrupted"),
        "release" | "show" => ("ls", ""),
        _ => return Ok(()),
    };
    let command = screen.advice.command(list, pattern, options);
    writeln!(
        screen.complaints,
        "lockctl: `{verb}` takes one key, not a pattern; this lists the keys: {command}"
    )
}
