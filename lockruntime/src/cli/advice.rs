//! Commands that `lockctl` advises. People paste them, so each must act on the lock that it is about, or on none.

use std::io;

use super::Screen;
use super::args::StorageArguments;
use crate::backend::InterruptedKey;
use crate::key::is_deceptive;
use crate::net::lock_url::slipped;
use crate::report;
pub(super) use crate::report::word;

/// Stands for a URL that may have a password. A command that is pasted with it fails.
const SAME_URL: &str = "THE_SAME_URL";

/// The options that select the storage and the system of this run.
#[derive(Clone, Default)]
pub(super) struct Advice {
    url: String,
    system: String,
}

impl Advice {
    pub(super) fn new(storage: &StorageArguments, (app, environment): (&str, &str)) -> Self {
        let url = url_option("--url", "LOCK_URL", storage.url.as_deref());
        let system = String::new();
        Self { url, system }.in_system(app, environment)
    }

    pub(super) fn in_system(&self, app: &str, environment: &str) -> Self {
        let option = |name: &str, value: &str| match value.starts_with('-') {
            true => format!(" {name}={}", word(value)),
            false => format!(" {name} {}", word(value)),
        };
        Self {
            url: self.url.clone(),
            system: option("--app", app) + &option("--env", environment),
        }
    }

    /// The command that clears this mark, and no later one.
    pub(super) fn not_done(&self, mark: &InterruptedKey) -> String {
        let options = format!(" --not-done --expires {}", report::expiry(mark.ends));
        self.command("resolve", &mark.key, &options)
    }

    /// `options` is empty, or begins with a space.
    pub(super) fn command(&self, verb: &str, key: &str, options: &str) -> String {
        let Self { url, system } = self;
        match key.starts_with('-') {
            true => format!("lockctl{url}{system} {verb}{options} -- {}", word(key)),
            false => format!("lockctl{url}{system} {verb} {}{options}", word(key)),
        }
    }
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
        _ => return Ok(()),
    };
    let command = advice.command(verb, clean, options);
    writeln!(
        screen.complaints,
        "lockctl: this key {what}; did you mean: {command}"
    )
}
