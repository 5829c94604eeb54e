//! Cleans a URL of what editors, env files and copying add, and names what can't be cleaned. No message shows any part of the URL.

use crate::error::ConfigError;

/// Opening and closing quotes.
const QUOTES: [(char, char); 5] = [
    ('"', '"'),
    ('\'', '\''),
    ('`', '`'),
    ('\u{201c}', '\u{201d}'),
    ('\u{2018}', '\u{2019}'),
];

/// A byte order mark, or a character without width.
fn is_invisible(character: char) -> bool {
    matches!(character, '\u{feff}' | '\u{200b}'..='\u{200f}' | '\u{2060}')
}

fn is_quote(character: char) -> bool {
    (QUOTES.iter()).any(|(open, close)| [*open, *close].contains(&character))
}

/// The text without white space and quotes around it. `docker --env-file` and `set` of Windows keep the quotes.
pub(in crate::manager) fn unquoted(mut text: &str) -> &str {
    loop {
        text = text.trim_matches(|it: char| it.is_whitespace() || is_invisible(it));
        let inner = |(open, close): &(char, char)| text.strip_prefix(*open)?.strip_suffix(*close);
        match QUOTES.iter().find_map(inner) {
            Some(inner) => text = inner,
            None => return text,
        }
    }
}

/// The URL alone, with the scheme that this crate uses.
pub(super) fn clean_url(text: &str) -> Result<String, ConfigError> {
    let text = unquoted(without_command(unquoted(text)));
    let wrong = |what: &str| Err(ConfigError::new(format!("the lock URL {what}")));
    let Some((scheme, rest)) = text.split_once("://") else {
        if text.to_lowercase().contains(",password=") {
            return wrong("is a connection string of .NET; write rediss://:password@host:port");
        }
        return Ok(text.to_owned());
    };
    if scheme.contains(is_quote) {
        return wrong("has a quote before it, and none at its end; remove the quote");
    }
    if scheme.contains("--tls") {
        return wrong("is a command with --tls; write only the URL, and begin it with rediss://");
    }
    if !(scheme.chars()).all(|it| it.is_ascii_alphanumeric() || "+-.".contains(it)) {
        return wrong("has other text before its scheme; begin it with redis://, for example");
    }
    let scheme = match scheme.to_ascii_lowercase() {
        scheme if scheme == "unix" => "redis+unix".to_owned(),
        scheme => scheme.replacen("valkey", "redis", 1),
    };
    // a list of hosts is often written with spaces
    let end = rest.find(['/', '?']).unwrap_or(rest.len());
    let (authority, place) = rest.split_at(end);
    let (login, hosts) = authority.split_at(authority.rfind('@').unwrap_or(0));
    let hosts = hosts.replace(", ", ",");
    Ok(format!("{scheme}://{login}{hosts}{place}"))
}

/// The text after the start of a line that was copied whole: `NAME=`, `export NAME=`, or `redis-cli -u`.
fn without_command(text: &str) -> &str {
    let commands = ["redis-cli -u ", "valkey-cli -u "];
    if let Some(url) = commands.iter().find_map(|it| text.strip_prefix(it)) {
        return url;
    }
    let is_name = |name: &str| {
        name.chars()
            .all(|it| it.is_ascii_alphanumeric() || it == '_')
    };
    let assignment = text.strip_prefix("export ").unwrap_or(text).split_once('=');
    assignment
        .filter(|(name, _)| is_name(name))
        .map_or(text, |(_, url)| url)
}

/// Refuses hosts that would only fail later, as names that can't be found. `is_several`: the scheme takes a list of them.
pub(super) fn check_hosts(hosts: &str, is_several: bool) -> Result<(), ConfigError> {
    let what = if hosts.contains(['$', '<', '{']) {
        "a placeholder for its host or port; nothing has replaced it".to_owned()
    } else if hosts.contains(is_quote) {
        "a quote behind its host; remove the quote".to_owned()
    } else if let Some(odd) = hosts
        .chars()
        .find(|it| it.is_whitespace() || is_invisible(*it))
    {
        format!(
            "the character U+{:04X} in its host; remove it",
            u32::from(odd)
        )
    } else if hosts.contains(',') && !is_several {
        "several hosts; begin it with redis+cluster://, redis+sentinel:// or redlock://".to_owned()
    } else {
        return Ok(());
    };
    Err(ConfigError::new(format!("the lock URL has {what}")))
}
