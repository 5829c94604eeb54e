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
pub(crate) fn unquoted(mut text: &str) -> &str {
    loop {
        text = text.trim_matches(|it: char| it.is_whitespace() || is_invisible(it));
        let inner = |(open, close): &(char, char)| text.strip_prefix(*open)?.strip_suffix(*close);
        match QUOTES.iter().find_map(inner) {
            Some(inner) => text = inner,
            None => return text,
        }
    }
}

/// The text without the start of a line that was copied whole: `NAME=`, `export NAME=`, or one of `commands`.
pub(crate) fn url_alone<'a>(text: &'a str, commands: &[&str]) -> &'a str {
    let text = unquoted(text);
    if let Some(url) = commands.iter().find_map(|it| text.strip_prefix(it)) {
        return unquoted(url);
    }
    let is_name = |name: &str| {
        name.chars()
            .all(|it| it.is_ascii_alphanumeric() || it == '_')
    };
    let assignment = text.strip_prefix("export ").unwrap_or(text).split_once('=');
    assignment
        .filter(|(name, _)| is_name(name))
        .map_or(text, |(_, url)| unquoted(url))
}

/// The scheme in lower case. `examples`: URLs that work.
pub(super) fn scheme(text: &str, examples: &str) -> Result<String, ConfigError> {
    let what = if text.contains(is_quote) {
        "an opening quote but no closing one; remove the quote".to_owned()
    } else if !(text.chars()).all(|it| it.is_ascii_alphanumeric() || "+-.".contains(it)) {
        format!("unexpected text before its scheme; use {examples}")
    } else {
        return Ok(text.to_ascii_lowercase());
    };
    Err(ConfigError::new(format!("the lock URL has {what}")))
}

/// Refuses hosts that would only fail later, as names that can't be found.
pub(super) fn check_hosts(hosts: &str) -> Result<(), ConfigError> {
    let what = if hosts.contains(['$', '<', '{']) {
        "an unexpanded placeholder for its host or port; replace it with the actual value"
            .to_owned()
    } else if hosts.contains(is_quote) {
        "a quote after its host; remove the quote".to_owned()
    } else if let Some(odd) = hosts
        .chars()
        .find(|it| it.is_whitespace() || is_invisible(*it))
    {
        format!(
            "the character U+{:04X} in its host; remove it",
            u32::from(odd)
        )
    } else {
        return Ok(());
    };
    Err(ConfigError::new(format!("the lock URL has {what}")))
}
